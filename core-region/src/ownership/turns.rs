//! Spreads a change of ownership of many shards over rounds of the scheduler.
//!
//! The mesh's heartbeats share the runtime's queue with the shards. If hundreds of shards started
//! at once on a busy machine, the core would appear dead, and its peers would take them over and
//! stall in the same way. A turn takes no time on a runtime that has nothing else to do.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// With fewer, the last shard of a failover would wait for many rounds on a busy core.
const SHARDS_PER_TURN: usize = 8;

/// Each shard's runner waits for at most one turn at a time. Cheap to clone.
#[derive(Clone)]
pub(super) struct Turns(Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(SHARDS_PER_TURN)))
    }
}

impl Turns {
    /// Waits until the other runnable tasks have been polled since the previous turn. Cancel safe.
    pub(super) async fn wait(&self) {
        // The semaphore is never closed.
        let _turn = self.0.acquire().await;
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn other_tasks_run_between_turns_and_no_time_passes() {
        let (turns, started) = (Turns::default(), Instant::now());
        let spawn = |turns: Turns| tokio::spawn(async move { turns.wait().await });
        let mut shards: Vec<_> = std::iter::repeat_n(turns, 64).map(spawn).collect();
        let mut rounds = 0;
        while !shards.is_empty() {
            rounds += 1;
            tokio::task::yield_now().await;
            assert!(shards.extract_if(.., |shard| shard.is_finished()).count() <= SHARDS_PER_TURN);
        }
        assert!(rounds <= 2 * 64 / SHARDS_PER_TURN + 1, "{rounds}");
        assert_eq!(Instant::now(), started);
    }
}
