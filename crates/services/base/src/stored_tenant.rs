//! Reads the tenant of a conversation without its owner.

use std::sync::Arc;

use store::{Store, StoreError};
use wire::{ConversationId, TenantId};

/// Returns the tenant that created a conversation. It never changes, so `fallback` is run to choose
/// a more current view of the store only if this region's rows do not have it.
///
/// # Errors
/// Fails if that view is needed and cannot be read.
pub async fn stored_tenant(
    store: &dyn Store,
    id: ConversationId,
    fallback: impl Future<Output = Result<Arc<dyn Store>, StoreError>>,
) -> Result<Option<TenantId>, StoreError> {
    let mut facts = store.local().outline(id).await.ok().and_then(|rows| rows.facts);
    if facts.is_none() {
        facts = fallback.await?.outline(id).await?.facts;
    }
    Ok(facts.map(|facts| facts.tenant))
}
