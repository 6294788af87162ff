//! Bounds the checks that one tenant has open at a node. Tenants share shards, so a tenant whose
//! checks hang must not hold a shard's cursor.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tasks::Tasks;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::timeout;

/// Full: the consumer waits. Full while a check is overdue: further messages pass unchecked.
const OPEN_MAX: usize = 2_048;
/// After this a check is overdue. It goes on, but the cursor passes it, so a crash loses it.
const OVERDUE_AFTER: Duration = Duration::from_secs(15);
/// An overdue check is given up after this.
const OVERDUE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Resolves when the cursor may pass a check; to false when the node stops first.
pub(crate) type Passed = BoxFuture<'static, bool>;

pub(crate) struct Checks {
    permits: Arc<Semaphore>,
    overdue: watch::Sender<usize>,
}

impl Checks {
    pub(super) fn new() -> Self {
        Self { permits: Arc::new(Semaphore::new(OPEN_MAX)), overdue: watch::Sender::new(0) }
    }

    /// Starts a check once there is room. None: the check was shed.
    pub(crate) async fn start<F: Future<Output = ()> + Send + 'static>(
        &self,
        tasks: &Tasks,
        check: F,
    ) -> Option<Passed> {
        let mut overdue = self.overdue.subscribe();
        let permit = tokio::select! {
            biased;
            permit = self.permits.clone().acquire_owned() => permit.ok()?,
            _ = overdue.wait_for(|count| *count > 0) => {
                count_unchecked("shed");
                return None;
            }
        };
        let (overdue, (pass, passed)) = (self.overdue.clone(), oneshot::channel());
        let mut check = Box::pin(check);
        tasks.spawn_until_stop("moderation check", async move {
            let is_done = timeout(OVERDUE_AFTER, &mut check).await.is_ok();
            // The shard's term may be over.
            _ = pass.send(());
            if !is_done {
                overdue.send_modify(|count| *count += 1);
                if timeout(OVERDUE_TIMEOUT, check).await.is_err() {
                    count_unchecked("timeout");
                }
                overdue.send_modify(|count| *count -= 1);
            }
            drop(permit);
        });
        Some(Box::pin(async { passed.await.is_ok() }))
    }
}

pub(crate) fn count_unchecked(why: &'static str) {
    metrics::counter!("hearth_moderation_unchecked_total", "why" => why).increment(1);
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_busy_tenant_loses_no_check() {
        let (checks, tasks) = (Checks::new(), Tasks::new("test"));
        for _ in 0..3 * OPEN_MAX {
            let check = async { sleep(OVERDUE_AFTER / 2).await };
            assert!(checks.start(&tasks, check).await.is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn checks_that_hang_hold_the_consumer_once() {
        let (checks, tasks, began) = (Checks::new(), Tasks::new("test"), Instant::now());
        let mut started = Vec::new();
        for _ in 0..3 * OPEN_MAX {
            started.extend(checks.start(&tasks, std::future::pending()).await);
        }
        assert_eq!(futures_util::future::join_all(started).await, [true; OPEN_MAX]);
        assert!(began.elapsed() < 2 * OVERDUE_AFTER);
    }

    #[tokio::test]
    async fn the_cursor_does_not_pass_a_check_that_a_stop_cut_short() {
        let (checks, tasks) = (Checks::new(), Tasks::new("test"));
        let passed = checks.start(&tasks, std::future::pending()).await.unwrap();
        tasks.begin_stop();
        assert!(!passed.await);
    }
}
