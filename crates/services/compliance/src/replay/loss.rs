//! Protects a store that was rolled back or has lost records. It may lack the cancellation, hold or
//! policy that forbids an overdue job, and so may the ledger.

use boxed_async::boxed_async;
use service::decisions::Decision;
use wire::command::Refusal;

use super::Replay;
use crate::decisions::RestoreMarker;
use crate::erasure::Grace;
use crate::erasure_queue::ErasureId;
use crate::retention;

#[boxed_async]
impl Replay<'_> {
    /// `done_ms` is the time of the last replay that the store contains.
    pub(super) async fn recover_from_loss(
        &self,
        markers: &[RestoreMarker],
        done_ms: u64,
    ) -> Result<(), Refusal> {
        let &Self { shared, tenant } = self;
        let mut entries = self.prepare(markers, done_ms).await?;
        let grace = Grace::new(shared, tenant);
        let is_erased = grace.has_started(&ErasureId::of_tenant(tenant)).await?;
        entries.retain(|entry| !is_erased && is_repeatable(&entry.decision));
        let skipped = self.apply_all(&entries).await?;
        Box::pin(retention::pause(shared, tenant)).await?;
        grace.restart().await?;
        tracing::info!(%tenant, ?skipped, "restarted the grace periods after a loss");
        Ok(())
    }
}

/// Unlike a backup, such a store has no time after which everything is missing. These decisions need
/// none, because they yield to later ones in the store. The removal of a member would not.
fn is_repeatable(decision: &Decision) -> bool {
    matches!(
        decision,
        Decision::Erasure { .. }
            | Decision::Cancellation { .. }
            | Decision::Hold { .. }
            | Decision::Coverage { .. }
            | Decision::Release { .. }
            | Decision::Retention { .. }
    )
}
