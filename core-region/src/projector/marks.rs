//! Periodically writes the progress marks of one term, which record how far the shard is committed
//! and projected.

use std::sync::Arc;

use consumer::log_tail::skip_missed_tick;
use store::{Mark, Store, StoreError};
use tokio::sync::{oneshot, watch};
use tokio::time::Interval;
use wire::{Epoch, Position, RegionId, ShardId, Slot};

use super::{Projected, RETRY_DELAY};

pub(super) struct Marks {
    pub(super) store: Arc<dyn Store>,
    pub(super) shard: ShardId,
    /// For a single-region shard, the region in which it is projected.
    pub(super) local_region: Option<RegionId>,
    pub(super) epoch: Epoch,
    /// The last checkpoint that was written.
    pub(super) checkpoint: Option<Slot>,
    /// The last committed mark that was written.
    pub(super) committed: Option<Slot>,
}

impl Marks {
    pub(super) async fn run(
        mut self,
        mut committed: watch::Receiver<Slot>,
        mut projected: Projected,
        mut finish: oneshot::Receiver<oneshot::Sender<()>>,
        [mut checkpoint_tick, mut committed_tick]: [Interval; 2],
    ) {
        loop {
            // The timers are paused while both marks are at the end of the log.
            let end = Some(*committed.borrow_and_update());
            let is_idle = self.checkpoint == end && self.committed == end;
            tokio::select! {
                biased;
                done = &mut finish => {
                    // The term ended without draining.
                    let Ok(done) = done else { return };
                    let end = *committed.borrow();
                    let is_fully_projected = projected.wait_for(end).await.is_ok();
                    while is_fully_projected && !done.is_closed() && self.write(Some(end), end).await.is_err() {
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                    let _ = done.send(());
                    return;
                }
                Ok(()) = committed.changed(), if is_idle => {
                    skip_missed_tick(&mut checkpoint_tick);
                    skip_missed_tick(&mut committed_tick);
                }
                _ = checkpoint_tick.tick(), if !is_idle => {
                    let (checkpoint, committed) = (projected.slot(), *committed.borrow());
                    self.write_or_log(Some(checkpoint), committed).await;
                }
                _ = committed_tick.tick(), if !is_idle => {
                    let committed = *committed.borrow();
                    self.write_or_log(None, committed).await;
                }
            }
        }
    }

    /// Writes the progress marks. A failed write is retried at the next tick.
    async fn write_or_log(&mut self, checkpoint: Option<Slot>, committed: Slot) {
        if let Err(error) = self.write(checkpoint, committed).await {
            tracing::debug!(%error, "failed to write a shard mark");
        }
    }

    async fn write(&mut self, checkpoint: Option<Slot>, committed: Slot) -> Result<(), StoreError> {
        let position = |slot| Position { epoch: self.epoch, slot };
        let is_newer =
            |written: Option<Slot>, slot: Slot| written.is_none_or(|written| written < slot);
        let committed = Some(committed).filter(|slot| is_newer(self.committed, *slot));
        let checkpoint = checkpoint.filter(|slot| is_newer(self.checkpoint, *slot));
        let write = async |mark: Mark, slot: Option<Slot>| match slot {
            Some(slot) => self.store.write_mark(self.shard, &mark, position(slot)).await,
            None => Ok(()),
        };
        let follower = async {
            let Some(region) = self.local_region else { return Ok(()) };
            write(Mark::Follower(region), checkpoint).await
        };
        tokio::try_join!(
            write(Mark::Committed, committed),
            write(Mark::Checkpoint, checkpoint),
            follower
        )?;
        self.committed = committed.or(self.committed);
        self.checkpoint = checkpoint.or(self.checkpoint);
        Ok(())
    }
}
