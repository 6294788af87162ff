//! Notifies a user's stream when they [take part](conversation::consent) in a conversation.
//!
//! Only the first message of a membership needs a note. A cache suppresses most of the others, and
//! the stream ignores the rest without a commit.

use std::num::NonZeroUsize;

use consumer::retry::retry_forever;
use consumer::{ConsumerContext, ConsumerError};
use conversation::consent::consenting_users;
use conversation::log::LogFrame;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use lru::LruCache;
use wire::change::{Consented, Event, StreamPosition};
use wire::command::{Actor, MeshCommand};
use wire::{ConversationId, Epoch, Slot, TenantId, UserId};

/// Maximum number of cached consents per shard. An evicted one causes a redundant note.
const NOTED_MAX: NonZeroUsize = NonZeroUsize::new(32_768).expect("the value is non-zero");
/// Maximum number of a frame's notes that await a response.
const CONCURRENT_NOTES_MAX: usize = 64;

/// Produces the consent notes of one shard.
pub(super) struct ConsentNotes {
    /// The epoch of each note. It differs after the conversation was in another shard, where the
    /// membership may have changed.
    noted: LruCache<(ConversationId, UserId), Epoch>,
}

struct Note {
    /// `None` if it must be read from the store.
    tenant: Option<TenantId>,
    user: UserId,
    consented: Consented,
}

impl Default for ConsentNotes {
    fn default() -> Self {
        Self { noted: LruCache::sparse(NOTED_MAX) }
    }
}

impl ConsentNotes {
    /// Returns a future that sends the notes for a frame, or `None` if there are none.
    pub(super) fn notes_for(
        &mut self,
        frame: &LogFrame,
        cached_tenant: &dyn Fn(ConversationId) -> Option<TenantId>,
        context: &ConsumerContext,
    ) -> Option<impl Future<Output = Result<(), ConsumerError>> + Send + use<>> {
        let mut notes = Vec::new();
        for change in &frame.changes {
            let (conversation, epoch) = (change.conversation, change.epoch);
            if let Event::MembersChanged(changed) = &change.event {
                let added = changed.added.iter().map(|(user, _)| user);
                let restated = changed.restated.iter().map(|(user, _)| user);
                for user in added.chain(restated).chain(&changed.removed) {
                    self.noted.pop(&(conversation, user.clone()));
                }
            }
            for user in consenting_users(change) {
                if self.noted.put((conversation, user.clone()), epoch) == Some(epoch) {
                    continue;
                }
                let since = StreamPosition { epoch, ver: change.ver };
                let consented = Consented { conversation, since };
                let note =
                    Note { tenant: cached_tenant(conversation), user: user.clone(), consented };
                notes.push(send(context.clone(), frame.slot, note));
            }
        }
        if notes.is_empty() {
            return None;
        }
        Some(stream::iter(notes).buffer_unordered(CONCURRENT_NOTES_MAX).try_collect::<()>())
    }
}

async fn send(context: ConsumerContext, slot: Slot, note: Note) -> Result<(), ConsumerError> {
    let Note { mut tenant, user, consented: Consented { conversation, since } } = note;
    if tenant.is_none() {
        context.wait_projected(slot).await;
        let rows = retry_forever(|| context.store().outline(conversation)).await?;
        tenant = rows.facts.map(|facts| facts.tenant);
    }
    let Some(tenant) = tenant else { return Ok(()) };
    let Some(stream) = context.user_stream(&tenant, &user) else { return Ok(()) };
    let actor = Actor { tenant, user, device: None };
    let command = MeshCommand::NoteConsented { conversation, since };
    if let Err(refusal) = Box::pin(context.request_with_retry(stream, actor, command)).await {
        tracing::error!(?refusal, %stream, "consent notification rejected, skipping it");
    }
    Ok(())
}
