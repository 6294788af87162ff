//! Repeats the decisions that a store lacks because it was rolled back or has lost records. The ledger
//! may lack the cancellation, hold or policy that forbids an overdue job, so every grace period restarts.

use boxed_async::boxed_async;
use service::losses;
use wire::command::Refusal;

use super::{Replay, is_timeless};
use crate::decisions::RestoreMarker;
use crate::erasure::Grace;
use crate::erasure_queue::ErasureId;
use crate::retention;

#[boxed_async]
impl Replay<'_> {
    pub(super) async fn recover_from_loss(&self, markers: &[RestoreMarker]) -> Result<(), Refusal> {
        let &Self { shared, tenant } = self;
        let mut entries = self.prepare(markers, 0).await?;
        let grace = Grace::new(shared, tenant);
        let is_erased = grace.has_started(&ErasureId::of_tenant(tenant)).await?;
        entries.retain(|entry| !is_erased && is_timeless(entry));
        let skipped = self.apply_all(&entries).await?;
        if !is_erased {
            // This lets purges remove files, so it follows the repeated holds.
            losses::record(&shared.context, tenant, None).await?;
            losses::rebuild_search(&shared.context, tenant).await?;
        }
        Box::pin(retention::pause(shared, tenant)).await?;
        grace.restart().await?;
        tracing::info!(%tenant, ?skipped, "repeated the decisions after a loss");
        Ok(())
    }
}
