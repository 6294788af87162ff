//! Repairs and purges one zone, by giving orders to the agents of its servers.
//!
//! An attempt keeps no durable progress. A repair or a read could copy a tombstone from a server
//! that was not compacted to one that was, so after any failure the next attempt starts afresh.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{bail, ensure};
use compliance::upkeep::{
    LAST_REPAIR, LEADER_FAILED, PURGE_COMPACTED, PURGE_REQUESTED, PURGE_SETTLED, server_seen,
};
use store_cql::schema::{Grace, Server};
use tasks::Backoff;
use tokio::time::{Instant, sleep};
use topology::world::Zone;

use super::follower::RETURNED;
use super::orders::{Mailbox, Outcome, Task};
use super::site::{Site, now};

/// Tombstones are kept for at least ten days, which leaves time for two failures and an alert.
const REPAIR_INTERVAL_S: u64 = 3 * 24 * 3600;
/// Interval between the renewals of a claim. Each resets the time before which tombstones expire.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);
/// The number of polls between a purge's last tombstone and its repair. That is longer than a claim,
/// so a tombstone that the repair has missed is never dropped.
const SETTLING_POLLS: u32 = 30;
/// A failed attempt may have repaired the whole zone, so retries become rare.
const RETRY_MAX: Duration = Duration::from_secs(6 * 3600);

pub(super) async fn run(site: &Site, zone: &Zone) -> Infallible {
    let (marks, mut backoff) = (site.marks(zone), Backoff::new(site.interval * 6, RETRY_MAX));
    loop {
        let request = marks.read(PURGE_REQUESTED).await.ok();
        let mut attempt =
            Attempt { site, zone, servers: Vec::new(), claim: None, has_begun: false };
        let Err(error) = Box::pin(attempt.run()).await else {
            backoff.reset();
            site.pause().await;
            continue;
        };
        let error = format!("{error:#}");
        tracing::warn!(zone = zone.name, error, "cannot repair or purge the zone, retrying");
        if !attempt.servers.is_empty() {
            _ = marks.set_time(LEADER_FAILED, now()).await;
        }
        let pause = if attempt.has_begun { backoff.next_pause() } else { site.interval * 6 };
        let retry_at = Instant::now() + pause;
        // An operator who has removed the cause requests another purge.
        while Instant::now() < retry_at && marks.read(PURGE_REQUESTED).await.ok() == request {
            site.pause().await;
        }
    }
}

struct Attempt<'a> {
    site: &'a Site,
    zone: &'a Zone,
    /// Empty unless this agent leads.
    servers: Vec<Server>,
    claim: Option<Claim>,
    has_begun: bool,
}

/// The lowered grace periods of the zone's tables.
#[derive(Clone, Copy)]
struct Claim {
    /// The Unix time before which tombstones may be dropped.
    before: u64,
    grace: Grace,
    renewed_at: Instant,
}

impl Attempt<'_> {
    /// Does what is due, if this agent leads.
    async fn run(&mut self) -> anyhow::Result<()> {
        let Self { site, zone, .. } = *self;
        let (servers, marks) = (site.servers(zone).await?, site.marks(zone));
        if !servers.first().is_some_and(|first| site.is_own(first)) {
            return Ok(());
        }
        self.servers = servers;
        let request = marks.read(PURGE_REQUESTED).await?;
        if request > marks.read(PURGE_COMPACTED).await? {
            // Read second, because it is written first. A clock that was ahead must not delay this.
            let settled = marks.time(PURGE_SETTLED).await?.unwrap_or_default().min(now() + 2);
            self.check_servers().await?;
            let age = Duration::from_secs(now().saturating_sub(settled));
            sleep((site.interval * SETTLING_POLLS).saturating_sub(age)).await;
            Box::pin(self.purge(settled)).await?;
            marks.write(PURGE_COMPACTED, request).await?;
            tracing::info!(zone = zone.name, "purged the zone");
        } else if is_due(marks.time(LAST_REPAIR).await?, marks.time(RETURNED).await?, now()) {
            self.check_servers().await?;
            Box::pin(self.repair()).await?;
        }
        Ok(())
    }

    /// Checks that the zone still has the same servers, and that they and their agents are running.
    async fn check_servers(&self) -> anyhow::Result<()> {
        let present = self.site.running_servers(self.zone).await?;
        let is_same =
            present.iter().map(Server::host_id).eq(self.servers.iter().map(Server::host_id));
        ensure!(is_same, "a server has joined or left");
        for server in &present {
            let seen = server_seen(&server.host_id());
            let has_agent = self.site.marks(self.zone).is_recent(&seen).await?;
            ensure!(has_agent, "`hearth upkeep` is not running for server {server}");
        }
        Ok(())
    }

    async fn repair(&mut self) -> anyhow::Result<()> {
        self.has_begun = true;
        let started = now();
        self.order_in_turn(Task::Repair).await?;
        self.check_servers().await?;
        self.site.marks(self.zone).set_time(LAST_REPAIR, started).await?;
        tracing::info!(zone = self.zone.name, "repaired the zone");
        Ok(())
    }

    async fn purge(&mut self, before: u64) -> anyhow::Result<()> {
        let Self { site, zone, .. } = *self;
        self.repair().await?;
        let all = self.servers.clone();
        self.order(Task::Prepare, &all).await?;
        // One claim spans all compactions, because reads do not repair a tombstone that has expired.
        self.check_claim().await?;
        let compacted = Box::pin(self.compact(before, &all)).await;
        // Another purge may have taken the tables over.
        if site.graces(zone).await?.contains(&Grace::Manual) {
            bail!("an operator is purging the zone");
        }
        compacted.and(site.restore_settings(zone).await)?;
        self.claim = None;
        if site.tools.is_scylladb {
            self.order_in_turn(Task::Finish).await?;
        } else {
            Box::pin(site.cluster.schema().discard_commit_logs(zone.id)).await?;
            self.order(Task::Finish, &all).await?;
        }
        self.check_servers().await
    }

    async fn compact(&mut self, before: u64, servers: &[Server]) -> anyhow::Result<()> {
        self.site.tools.set_balancing(false).await?;
        self.claim_tables(before).await?;
        self.order(Task::Compact, servers).await?;
        self.check_claim().await
    }

    async fn claim_tables(&mut self, before: u64) -> anyhow::Result<()> {
        let renewed_at = Instant::now();
        let grace = Box::pin(self.site.cluster.schema().lower_graces(self.zone.id, before)).await?;
        self.claim = Some(Claim { before, grace, renewed_at });
        Ok(())
    }

    /// Checks that the tables are as this attempt has left them.
    async fn check_claim(&self) -> anyhow::Result<()> {
        let expected = self.claim.map_or(Grace::Normal, |claim| claim.grace);
        ensure!(
            self.site.graces(self.zone).await?.iter().all(|grace| *grace == expected),
            "another purge has changed gc_grace_seconds: see `hearth admin schema check`"
        );
        Ok(())
    }

    async fn order_in_turn(&mut self, task: Task) -> anyhow::Result<()> {
        for server in self.servers.clone() {
            self.order(task, &[server]).await?;
        }
        Ok(())
    }

    /// Has these servers execute a task at the same time, and waits until all have succeeded.
    async fn order(&mut self, task: Task, servers: &[Server]) -> anyhow::Result<()> {
        let marks = self.site.marks(self.zone);
        let mut orders = Vec::new();
        for server in servers {
            let mailbox = Mailbox::new(marks, &server.host_id());
            orders.push((server, mailbox.send(task).await?, mailbox));
        }
        while let Some((server, order, mailbox)) = orders.last() {
            if let Some(claim) = self.claim.filter(|it| it.renewed_at.elapsed() > RENEWAL_INTERVAL)
            {
                self.check_claim().await?;
                self.claim_tables(claim.before).await?;
            }
            let outcome = mailbox.outcome(*order).await;
            match outcome {
                Ok(Outcome::Succeeded) => _ = orders.pop(),
                Ok(Outcome::Failed) => bail!("{task:?} failed on {server}: see its agent's log"),
                Ok(Outcome::Replaced) => bail!("another agent gives orders to {server}"),
                // The store is unavailable while its only server restarts.
                Ok(Outcome::Open) | Err(_) => {
                    let has_agent = marks.is_recent(&server_seen(&server.host_id())).await;
                    ensure!(has_agent.unwrap_or(true), "server {server} or its agent has stopped");
                    self.site.pause().await;
                }
            }
        }
        Ok(())
    }
}

/// A time in the future comes from a wrong clock. It must neither postpone nor repeat a repair.
fn is_due(last_repair: Option<u64>, returned: Option<u64>, now: u64) -> bool {
    last_repair.is_none_or(|last| {
        last > now + 3600
            || now >= last + REPAIR_INTERVAL_S
            || returned.is_some_and(|it| last < it && it <= now)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_is_due_at_first_after_the_interval_after_an_absence_and_after_a_wrong_clock() {
        let now = 10 * REPAIR_INTERVAL_S;
        for (last, returned, expected) in [
            (None, None, true),
            (Some(now - REPAIR_INTERVAL_S + 1), None, false),
            (Some(now - REPAIR_INTERVAL_S), None, true),
            (Some(now - 10), Some(now - 20), false),
            (Some(now - 10), Some(now - 5), true),
            (Some(now - 10), Some(2 * now), false),
            (Some(2 * now), None, true),
        ] {
            assert_eq!(is_due(last, returned, now), expected, "{last:?} {returned:?}");
        }
    }
}
