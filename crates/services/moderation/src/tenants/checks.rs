//! Limits the number of concurrent checks per tenant on a node. Tenants share shards, so one
//! tenant's hanging checks must not block a shard's cursor.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use service::pools::queue;
use tasks::Tasks;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::timeout;

/// Maximum number of concurrent checks. At the limit, the consumer waits, unless a check is
/// overdue, in which case further messages pass unchecked.
const RUNNING_MAX: usize = 2_048;
/// Time after which a check is overdue. It keeps running, but the cursor advances past it, so it is
/// lost in a crash.
const OVERDUE_AFTER: Duration = Duration::from_secs(15);
/// Time after which an overdue check is abandoned.
const OVERDUE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Resolves to `true` when the cursor may advance past a check, or to `false` if the node stops
/// first.
pub(crate) type CheckDone = BoxFuture<'static, bool>;

pub(crate) struct Checks {
    permits: Arc<Semaphore>,
    overdue: watch::Sender<usize>,
}

impl Checks {
    pub(super) fn new() -> Self {
        Self {
            permits: queue::semaphore("moderation_checks", RUNNING_MAX),
            overdue: watch::Sender::new(0),
        }
    }

    /// Starts a check as soon as a permit is available. Returns `None` if the check was shed.
    pub(crate) async fn start<F: Future<Output = ()> + Send + 'static>(
        &self,
        tasks: &Tasks,
        check: F,
    ) -> Option<CheckDone> {
        let mut overdue = self.overdue.subscribe();
        let permit = tokio::select! {
                    biased;
                    permit = self.permits.clone().acquire_owned() => permit.ok()?,
                    _ = overdue.wait_for(|count| *count > 0) => {
                        queue::dropped("moderation_checks");
        count_unchecked("shed");
                        return None;
                    }
                };
        let (overdue, (done_tx, done)) = (self.overdue.clone(), oneshot::channel());
        let mut check = Box::pin(check);
        tasks.spawn_unboxed_until_stop("moderation check", async move {
            let is_done = timeout(OVERDUE_AFTER, &mut check).await.is_ok();
            // The receiver is gone if the shard's term has ended.
            _ = done_tx.send(());
            if !is_done {
                overdue.send_modify(|count| *count += 1);
                if timeout(OVERDUE_TIMEOUT, check).await.is_err() {
                    count_unchecked("timeout");
                }
                overdue.send_modify(|count| *count -= 1);
            }
            drop(permit);
        });
        Some(Box::pin(async { done.await.is_ok() }))
    }
}

pub(crate) fn count_unchecked(reason: &'static str) {
    metrics::counter!("hearth_moderation_unchecked_total", "reason" => reason).increment(1);
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_busy_tenant_loses_no_check() {
        let (checks, tasks) = (Checks::new(), Tasks::new("test"));
        for _ in 0..3 * RUNNING_MAX {
            let check = async { sleep(OVERDUE_AFTER / 2).await };
            assert!(checks.start(&tasks, check).await.is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_checks_delay_the_consumer_only_once() {
        let (checks, tasks, start) = (Checks::new(), Tasks::new("test"), Instant::now());
        let mut started = Vec::new();
        for _ in 0..3 * RUNNING_MAX {
            started.extend(checks.start(&tasks, std::future::pending()).await);
        }
        assert_eq!(futures_util::future::join_all(started).await, [true; RUNNING_MAX]);
        assert!(start.elapsed() < 2 * OVERDUE_AFTER);
    }

    #[tokio::test]
    async fn the_cursor_does_not_pass_a_check_cancelled_by_shutdown() {
        let (checks, tasks) = (Checks::new(), Tasks::new("test"));
        let done = checks.start(&tasks, std::future::pending()).await.unwrap();
        tasks.begin_stop();
        assert!(!done.await);
    }
}
