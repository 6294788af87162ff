//! Starts purges often enough for `purge_days` to hold.
//!
//! Purging twice within that period leaves time to retry. The time of the last purge is a file in
//! the service folder, so an idle mesh writes nothing to the store. It is compared with the wall
//! clock, which counts downtime too.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use service::jobs::{self, Job, Next};
use tasks::Backoff;
use tasks::clock::unix_ms;
use topology::world::Zone;
use wire::Position;

use super::run::Run;
use super::{call_in, compaction, last_success, tenants};
use crate::Shared;
use crate::upkeep::{Marks, PURGE_COMPACTED, PURGE_UNDONE};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const COMPACTION_INTERVAL: Duration = Duration::from_secs(60);
/// Even an incomplete purge rewrites the store, so retries become rare.
const RETRY_MAX: Duration = Duration::from_secs(3600);

/// The reply to `purge.status`.
#[derive(Serialize, Deserialize)]
pub(super) struct Status {
    node: String,
    last_ms: Option<u64>,
}

/// Starts the schedules of this node's zones.
pub(crate) fn start(shared: &Arc<Shared>) {
    let context = &shared.context;
    jobs::sweep(
        &context.tasks,
        "purge of an older copy",
        Duration::ZERO,
        OlderCopy(shared.clone()),
    );
    for zone in context.world.zones_of(context.node.region) {
        let schedule = Schedule { shared: shared.clone(), zone: zone.clone(), last_ms: None };
        jobs::sweep(&context.tasks, "purge schedule", Duration::ZERO, schedule);
        let attesting =
            Attesting { shared: shared.clone(), zone: zone.clone(), done: Position::default() };
        jobs::sweep(&context.tasks, "compacted purges", COMPACTION_INTERVAL, attesting);
        let watch = last_success::watch(shared.clone(), zone.clone());
        context.tasks.spawn_until_stop("purge metrics", watch);
    }
}

pub(super) async fn status(shared: &Shared, zone: &Zone) -> Status {
    let text = tokio::fs::read_to_string(file(shared, zone)).await.unwrap_or_default();
    Status { node: shared.context.node.to_string(), last_ms: text.trim().parse().ok() }
}

/// Purges this region's files again whenever the store has found its directory to be an older copy.
struct OlderCopy(Arc<Shared>);

#[boxed_async]
impl Job for OlderCopy {
    async fn run(&mut self) -> Next {
        let context = &self.0.context;
        let marker = context.older_copy_marker();
        if marker.exists() {
            let zones: Vec<_> =
                context.world.zones_of(context.node.region).map(|it| it.id).collect();
            let mut result = Ok(());
            for zone in zones {
                if !tenants(&self.0, zone).is_empty() {
                    result = result.and(Box::pin(context.purge_services(zone)).await);
                    result = result.and(Box::pin(context.purge_indexes(zone)).await);
                }
            }
            if let Err(error) = result {
                tracing::warn!(%error, "failed to purge the files of an older copy, retrying");
                return Next::Retry;
            }
            // Another core of the region may have been first.
            _ = tokio::fs::remove_file(&marker).await;
        }
        Next::After(CHECK_INTERVAL)
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(Duration::from_millis(250), CHECK_INTERVAL * 12)
    }
}

struct Schedule {
    shared: Arc<Shared>,
    zone: Zone,
    /// The start of the last purge. `None` until the file has been read.
    last_ms: Option<u64>,
}

#[boxed_async]
impl Job for Schedule {
    async fn run(&mut self) -> Next {
        let Self { shared, zone, last_ms } = self;
        let interval_ms = zone.purge_within.as_millis() as u64 / 2;
        match *last_ms {
            None => {
                *last_ms = status(shared, zone).await.last_ms;
                if last_ms.is_none() {
                    // A restore leaves the folder empty.
                    let marks = Marks { store: &*shared.context.store, zone };
                    let Ok(undone) = marks.time(PURGE_UNDONE).await else { return Next::Retry };
                    let start_ms = if undone.is_some() { 0 } else { unix_ms() };
                    *last_ms = Some(save(shared, zone, start_ms).await);
                }
            }
            Some(previous_ms) if is_due(previous_ms, unix_ms(), interval_ms) => {
                let Some(purged_ms) = Box::pin(purge(shared, zone, interval_ms)).await else {
                    return Next::Retry;
                };
                *last_ms = Some(save(shared, zone, purged_ms).await);
            }
            Some(_) => {}
        }
        Next::After(CHECK_INTERVAL)
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(CHECK_INTERVAL * 2, RETRY_MAX)
    }
}

/// Completes each purge that `hearth upkeep` has compacted.
struct Attesting {
    shared: Arc<Shared>,
    zone: Zone,
    /// The last compaction for which nothing is left to do.
    done: Position,
}

#[boxed_async]
impl Job for Attesting {
    async fn run(&mut self) -> Next {
        let (shared, zone) = (&self.shared, &self.zone);
        let marks = Marks { store: &*shared.context.store, zone };
        if let Ok(at) = marks.read(PURGE_COMPACTED).await
            && at != self.done
            && let Ok(compacted) = Box::pin(compaction::compacted(shared, marks)).await
        {
            let is_own = |first: Status| first.node == shared.context.node.to_string();
            if compacted.is_none() {
                self.done = at;
            } else if first_responder(shared, zone).await.is_none_or(is_own) {
                let _running = shared.purges.running.lock().await;
                Box::pin(Run::new(shared, zone).finish_compacted()).await;
            }
        }
        Next::After(COMPACTION_INTERVAL)
    }
}

/// A time far in the future means that the clock was set back, and must not postpone the purge.
fn is_due(last_ms: u64, now_ms: u64, interval_ms: u64) -> bool {
    now_ms.saturating_sub(last_ms) >= interval_ms || last_ms > now_ms + interval_ms / 4
}

/// Runs the purge if this node is the first of the zone that responds. Returns the start of the
/// latest purge, or `None` if one is still due.
async fn purge(shared: &Arc<Shared>, zone: &Zone, interval_ms: u64) -> Option<u64> {
    if let Some(first) = first_responder(shared, zone).await
        && first.node != shared.context.node.to_string()
    {
        return first.last_ms.filter(|&last_ms| !is_due(last_ms, unix_ms(), interval_ms));
    }
    let _running = shared.purges.running.lock().await;
    let started_ms = unix_ms();
    let report = Run::new(shared, zone).scheduled().await;
    if !report.waiting_for.is_empty() && report.commands.is_empty() {
        tracing::warn!(zone = zone.name, problems = ?report.problems, "purge is incomplete, retrying");
        return None;
    }
    Some(started_ms)
}

async fn first_responder(shared: &Shared, zone: &Zone) -> Option<Status> {
    let tenant = tenants(shared, zone.id).pop()?;
    for &region in &zone.regions {
        if let Ok(reply) = call_in(shared, (&tenant, region), "purge.status", &Value::Null).await {
            return serde_json::from_slice(&reply).ok();
        }
    }
    None
}

async fn save(shared: &Shared, zone: &Zone, last_ms: u64) -> u64 {
    let write = async {
        shared.archives.check_directory().await?;
        tokio::fs::write(file(shared, zone), format!("{last_ms}\n")).await
    };
    if let Err(error) = write.await {
        tracing::warn!(%error, zone = zone.name, "failed to record the time of the last purge");
    }
    last_ms
}

fn file(shared: &Shared, zone: &Zone) -> PathBuf {
    shared.context.dir.join(format!("last-purge-{}", zone.id.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_purge_is_due_after_the_interval_and_after_the_clock_was_set_back() {
        for (now_ms, expected) in [(1099, false), (1100, true), (990, false), (900, true)] {
            assert_eq!(is_due(1000, now_ms, 100), expected, "{now_ms}");
        }
    }
}
