//! The work of every agent: it shows that it is running, executes the orders for its server, and
//! cleans up after a leader that has stopped.

use std::collections::BTreeSet;
use std::convert::Infallible;

use anyhow::{Context as _, anyhow, ensure};
use compliance::upkeep::{LEADER_SEEN, server_seen};
use store_cql::schema::{Grace, Server};
use topology::world::Zone;

use super::orders::{Mailbox, Order, Task};
use super::site::{Site, now};

/// The time at which a server returned from a long absence.
pub(super) const RETURNED: &str = "upkeep-returned";
/// After this many seconds, a server may have missed writes that no hint makes up for. The others
/// keep hints for three hours by default.
const ABSENCE_MAX_S: u64 = 3_600;
/// The number of polls for which a step waits until the server has caught up.
const POLLS_MAX: u32 = 90;

/// Returns only if the server has no replicas, which means that it has been replaced.
pub(super) async fn report_presence(site: &Site) -> anyhow::Error {
    loop {
        let mut may_be_replica = false;
        for zone in &site.zones {
            let reported = Box::pin(report_in(site, zone)).await.inspect_err(|error| {
                let (zone, error) = (&zone.name, format!("{error:#}"));
                tracing::warn!(zone, error, "cannot reach the server or a majority of its zone");
            });
            may_be_replica |= reported.unwrap_or(true);
        }
        if !may_be_replica {
            return anyhow!("server {} holds no zone of the configured region", site.host_id);
        }
        site.pause().await;
    }
}

/// Returns whether the server has replicas of the zone.
async fn report_in(site: &Site, zone: &Zone) -> anyhow::Result<bool> {
    let Some(rank) = site.servers(zone).await?.iter().position(|it| site.is_own(it)) else {
        return Ok(false);
    };
    // This fails while the server is down, which therefore counts as an absence.
    if site.graces(zone).await?.into_iter().any(Grace::is_abandoned) {
        tracing::warn!(zone = zone.name, "restoring the tables after an interrupted purge");
        site.restore_settings(zone).await?;
    }
    let (marks, seen) = (site.marks(zone), server_seen(&site.host_id));
    if marks.time(&seen).await?.is_none_or(|last| last.abs_diff(now()) > ABSENCE_MAX_S) {
        marks.set_time(RETURNED, now()).await?;
    }
    marks.set_time(&seen, now()).await?;
    if rank == 0 {
        marks.set_time(LEADER_SEEN, now()).await?;
    }
    Ok(true)
}

/// Executes one order at a time.
pub(super) async fn run(site: &Site) -> Infallible {
    let of_zone = |zone| Follower { site, zone, old_segments: None };
    let mut followers: Vec<_> = site.zones.iter().map(of_zone).collect();
    loop {
        for follower in &mut followers {
            let mailbox = Mailbox::new(site.marks(follower.zone), &site.host_id);
            let Ok(Some(order)) = mailbox.open_order().await else { continue };
            let (zone, task) = (&follower.zone.name, order.task());
            tracing::info!(zone, ?task, "starting a step");
            let result = Box::pin(follower.execute(task)).await;
            if let Err(error) = &result {
                tracing::error!(zone, ?task, error = format!("{error:#}"), "a step failed");
            }
            while mailbox.answer(order, result.is_ok()).await.is_err() {
                site.pause().await;
            }
        }
        site.pause().await;
    }
}

struct Follower<'a> {
    site: &'a Site,
    zone: &'a Zone,
    /// The commit log from before the last compaction.
    old_segments: Option<BTreeSet<String>>,
}

impl Follower<'_> {
    async fn execute(&mut self, task: Task) -> anyhow::Result<()> {
        let tools = &self.site.tools;
        ensure!(tools.host_id().await? == self.site.host_id, "nodetool reaches another server");
        match task {
            Task::Repair => Box::pin(self.repair()).await,
            Task::Prepare => {
                tools.check_ring().await?;
                Box::pin(self.eventually(|| tools.check_hints())).await
            }
            Task::Compact => Box::pin(self.compact()).await,
            Task::Finish if tools.is_scylladb => Box::pin(self.restart()).await,
            Task::Finish => Box::pin(self.check_commit_log()).await,
        }
    }

    async fn repair(&self) -> anyhow::Result<()> {
        let Self { site, zone, .. } = *self;
        let is_first = site.servers(zone).await?.first().is_some_and(|it| site.is_own(it));
        for command in Box::pin(site.cluster.schema().repair_commands(zone.id)).await? {
            if command.is_for_every_server || is_first {
                site.tools.run(&command.line).await?;
            }
        }
        Ok(())
    }

    async fn compact(&mut self) -> anyhow::Result<()> {
        let Self { site, zone, .. } = *self;
        self.old_segments = None;
        // This server may have missed the leader's change of the schema.
        let is_claimed = |grace: &Grace| matches!(grace, Grace::ClaimedUntil(_));
        ensure!(
            site.graces(zone).await?.iter().all(is_claimed),
            "the tables keep their tombstones"
        );
        let segments =
            if site.tools.is_scylladb { None } else { Some(site.tools.segments().await?) };
        site.tools.compact(&site.cluster.schema().data_keyspace(zone.id)).await?;
        self.old_segments = segments;
        Ok(())
    }

    async fn check_commit_log(&self) -> anyhow::Result<()> {
        let old =
            self.old_segments.as_ref().context("this agent has restarted during the purge")?;
        let tools = &self.site.tools;
        let is_gone = || async move {
            ensure!(tools.segments().await?.is_disjoint(old), "the old commit log is still in use");
            Ok(())
        };
        self.eventually(is_gone).await?;
        tools.check_ring().await
    }

    /// Restarts the server while all others are up, and waits for its return.
    async fn restart(&self) -> anyhow::Result<()> {
        let site = self.site;
        for zone in &site.zones {
            // The leaders of two zones may order a restart at the same time. Each order is written
            // before this check, so at most one passes it.
            let is_other = |server: &&Server| !site.is_own(server);
            for other in site.running_servers(zone).await?.iter().filter(is_other) {
                let order = Mailbox::new(site.marks(zone), &other.host_id()).open_order().await?;
                ensure!(order.map(Order::task) != Some(Task::Finish), "{other} is restarting");
            }
        }
        site.tools.restart().await?;
        // The driver notices a closed connection within this time.
        site.pause().await;
        self.eventually(|| async move { site.running_servers(self.zone).await.map(drop) }).await?;
        site.tools.check_ring().await
    }

    async fn eventually<F>(&self, check: impl Fn() -> F) -> anyhow::Result<()>
    where
        F: Future<Output = anyhow::Result<()>>,
    {
        for _ in 1..POLLS_MAX {
            if check().await.is_ok() {
                return Ok(());
            }
            self.site.pause().await;
        }
        check().await
    }
}
