//! Reads the [`Positions`] from which a new session starts. Unlike a page, they need not be current,
//! because the edge watches the user's stream and each conversation from there at its owner.

use conversation::projection::LoadedConversation;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use store::StoreError;
use wire::change::Home;
use wire::command::{Actor, Answer, InboxItem, Positions, StoredPosition};
use wire::stream::AsOf;
use wire::{ConversationId, Epoch};

use super::{Replica, finish};
use crate::input::holder;
use crate::outbox::Outcome;

/// A session of a user with more conversations waits for their homes.
const CONVERSATIONS_MAX: usize = 2_000;
/// Maximum number of heads that one request reads concurrently.
const CONCURRENT_HEADS_MAX: usize = 32;

impl Replica {
    /// Returns an error if this region is known to have missed changes of the reader's stream.
    pub(crate) async fn serve_positions(
        &self,
        reader: &Actor,
        stream: ConversationId,
        left_after_ms: u64,
    ) -> Outcome {
        let holder = holder(Some(reader));
        let _permit = self.inbox_permits.acquire(holder.tenant, holder.user).await;
        let positions = self.positions(reader, stream, left_after_ms).await;
        let positions = positions
            .inspect_err(|error| tracing::debug!(%error, "failed to read from the local replica"));
        finish(positions.ok().flatten().map(|it| Answer::Positions(Box::new(it))))
    }

    async fn positions(
        &self,
        reader: &Actor,
        id: ConversationId,
        left_after_ms: u64,
    ) -> Result<Option<Positions>, StoreError> {
        let (ver, epoch) = head_of(&self.live.store.outline(id).await?).unwrap_or_default();
        let Some(stream) = self.rebuild_stream(id, AsOf { ver, seq: 0, epoch }).await? else {
            return Ok(None);
        };
        let stream_ver = stream.head_ver();
        // The session would receive everything since each join that this region has missed.
        match self.heads.get(&id) {
            Some(head) if head.ver > stream_ver && !self.heads.is_arriving(&head) => {
                return Ok(None);
            }
            Some(_) => {}
            None => {
                self.ask_owner(reader, (id, reader.tenant.clone(), reader.user.clone()), id.shard);
            }
        }
        let (lines, has_more) = stream.inbox_items(None, CONVERSATIONS_MAX);
        let Answer::Leaves(leaves) = stream.inbox().leaves(left_after_ms, u64::MAX) else {
            return Ok(None);
        };
        if has_more {
            return Ok(None);
        }
        let reads: Vec<_> = lines.into_iter().map(|line| self.stored_position(line)).collect();
        let conversations =
            stream::iter(reads).buffered(CONCURRENT_HEADS_MAX).try_collect().await?;
        let restore = self.restores.load(&**self.heads.store(true), id.shard.zone).await;
        let person = stream.person_view(true);
        Ok(Some(Positions { stream_ver, conversations, leaves, person, restore }))
    }

    async fn stored_position(&self, line: InboxItem) -> Result<StoredPosition, StoreError> {
        let InboxItem { conversation, at_ver, joined_seq, .. } = line;
        let outline = self.live.store.outline(conversation).await?;
        let (head, home) = (head_of(&outline), outline.arrived_home());
        Ok(StoredPosition { conversation, at_ver, joined_seq, head, home })
    }

    /// Returns the home of a conversation that has moved, as this region has stored it.
    pub(crate) async fn serve_home(&self, reader: &Actor, id: ConversationId) -> Outcome {
        let holder = holder(Some(reader));
        let _permit = self.inbox_permits.acquire(holder.tenant, holder.user).await;
        let outline = self.live.store.outline(id).await.ok();
        let original = Home { generation: 0, shard: id.shard };
        finish(outline.map(|outline| Answer::Moving(outline.arrived_home().unwrap_or(original))))
    }
}

fn head_of(outline: &LoadedConversation) -> Option<(u64, Epoch)> {
    outline.head.as_ref().map(|head| (head.head_ver, head.epoch))
}
