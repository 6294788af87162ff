//! Holds back the progress marks of a term until the lease row describes it (T6). Readers and
//! claimants interpret a mark with that row's epoch starts.
//!
//! Reads of marks wait too, so consumers start only after the previous owner of a handover has had
//! time to write its last cursors.

use std::sync::Arc;

use boxed_async::boxed_async;
use conversation::projection::StampedRow;
use store::{Layer, Layered, Mark, Store, StoreError};
use tokio::sync::watch;
use wire::{Position, ShardId};

use super::Phase;

pub(super) fn gate(store: Arc<dyn Store>, phase: watch::Receiver<Phase>) -> Arc<dyn Store> {
    let is_recorded = *phase.borrow() == Phase::Recorded;
    if is_recorded { store } else { Arc::new(Layered(MarkGate { store, phase })) }
}

struct MarkGate {
    store: Arc<dyn Store>,
    phase: watch::Receiver<Phase>,
}

impl MarkGate {
    /// Fails if the term has ended without being recorded.
    async fn recorded(&self) -> Result<(), StoreError> {
        let mut phase = self.phase.clone();
        let recorded = phase.wait_for(|phase| *phase == Phase::Recorded).await;
        recorded.map(drop).map_err(|_| StoreError::Closed)
    }
}

#[boxed_async]
impl Layer for MarkGate {
    fn below(&self) -> &Arc<dyn Store> {
        &self.store
    }

    fn over(&self, store: Arc<dyn Store>) -> Self {
        Self { store, phase: self.phase.clone() }
    }

    async fn write_mark(
        &self,
        shard: ShardId,
        mark: &Mark,
        at: Position,
    ) -> Result<(), StoreError> {
        self.recorded().await?;
        self.store.write_mark(shard, mark, at).await
    }

    async fn mark(&self, shard: ShardId, mark: &Mark) -> Result<Option<Position>, StoreError> {
        // An error would be retried forever. The reader stops by itself, because the term has ended.
        let _ = self.recorded().await;
        self.store.mark(shard, mark).await
    }

    /// The default implementation would copy the rows.
    async fn project(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        self.store.project(shard, rows).await
    }
}
