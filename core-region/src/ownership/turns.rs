//! Spreads a change of ownership of many shards over rounds of the scheduler.
//!
//! The mesh's heartbeats share the runtime's queue with the shards. If hundreds of shards started
//! at once on a busy machine, the core would appear dead, and its peers would take them over and
//! stall in the same way. A turn takes no time on a runtime that has nothing else to do.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

/// With fewer, the last shard of a failover would wait for many rounds on a busy core.
const SHARDS_PER_TURN: usize = 8;
/// After a round this long, shards start one at a time, because a heartbeat takes several rounds.
const SLOW_ROUND: Duration = Duration::from_millis(50);

/// Each shard's runner waits for at most one turn at a time. Cheap to clone.
#[derive(Clone)]
pub(super) struct Turns {
    shared: Arc<Semaphore>,
    exclusive: Arc<Mutex<()>>,
}

impl Default for Turns {
    fn default() -> Self {
        Self { shared: Arc::new(Semaphore::new(SHARDS_PER_TURN)), exclusive: Arc::default() }
    }
}

impl Turns {
    /// Waits until the other runnable tasks have been polled since the previous turn. Cancel safe.
    pub(super) async fn wait(&self) {
        // The semaphore is never closed.
        let _turn = self.shared.acquire().await;
        let started = Instant::now();
        tokio::task::yield_now().await;
        if started.elapsed() >= SLOW_ROUND {
            let _exclusive = self.exclusive.lock().await;
            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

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

    #[tokio::test(start_paused = true)]
    async fn slow_rounds_start_one_shard_each() {
        let turns = Turns::default();
        let mut shards: Vec<_> = (0..32).map(|_| Box::pin(turns.wait())).collect();
        while !shards.is_empty() {
            assert!(shards.extract_if(.., |shard| shard.now_or_never().is_some()).count() <= 1);
            tokio::time::advance(SLOW_ROUND).await;
        }
    }
}
