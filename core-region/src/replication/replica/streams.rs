//! Rebuilds user streams from their changes, and caches the result so that the next inbox page
//! reads only the changes since.

use conversation::sequencer::Conversation;
use store::StoreError;
use wire::ConversationId;
use wire::stream::AsOf;

use super::{CHANGES_MAX, Replica};

/// Maximum memory used by the cached streams.
pub(super) const CACHED_BYTES_MAX: usize = 64 * 1024 * 1024;

impl Replica {
    /// Returns a user stream that includes all changes up to `as_of`, or `None` if some are
    /// missing. A long stream is rebuilt in steps, over several requests.
    pub(super) async fn rebuild_stream(
        &self,
        id: ConversationId,
        as_of: AsOf,
    ) -> Result<Option<Conversation>, StoreError> {
        let cached = self.streams.lock().get(&id).cloned();
        let mut stream = cached.unwrap_or_else(|| Conversation::empty(id));
        let missing = as_of.ver.saturating_sub(stream.head_ver());
        let count = usize::try_from(missing).unwrap_or(usize::MAX).min(CHANGES_MAX);
        if count > 0 {
            let changes = self.pages.store.placed_changes(id, stream.head_ver(), count).await?;
            if changes.iter().any(|(at, change)| stream.apply(change, *at).is_err()) {
                return Ok(None);
            }
            self.streams.lock().put(id, stream.clone(), stream.estimated_bytes());
        }
        Ok((stream.head_ver() >= as_of.ver && !stream.is_closed()).then_some(stream))
    }
}
