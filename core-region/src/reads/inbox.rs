//! Reads the heads and read cursors for an inbox from the rows of other shards.

use std::collections::HashMap;

use conversation::inbox::search::{LastMessage, Search};
use shard_client::Request;
use store::{Heads, StoreError, Unread};
use wire::change::Activity;
use wire::command::{Actor, Answer, InboxItem, MeshCommand};
use wire::limits::ACTIVITIES_PER_NOTE;
use wire::{ConversationId, UserId};

use super::{Pages, READ_TIMEOUT};
use consumer::retry::retry_within;

/// Minimum number of activity times that a search must have read before they are written back to
/// the user stream. Fewer would not save enough reads.
const SAVE_ACTIVITY_MIN: usize = 32;

/// A query for a page of an inbox, most recently active conversation first.
pub(crate) struct Recent {
    pub(crate) stream: ConversationId,
    pub(crate) actor: Actor,
    pub(crate) search: Search,
    /// The time of the request, in milliseconds since the Unix epoch.
    pub(crate) now_ms: u64,
}

impl Pages {
    pub(super) async fn recent(&self, recent: Recent) -> Result<Answer, StoreError> {
        let Recent { stream, actor, mut search, now_ms } = recent;
        let mut new_names = HashMap::new();
        loop {
            let wanted = search.heads_to_read();
            if wanted.is_empty() {
                break;
            }
            let heads = retry_within(READ_TIMEOUT, || self.store.heads(&wanted)).await?;
            for (id, heads) in wanted.into_iter().zip(heads) {
                let (last, new_name) =
                    heads.map_or((None, None), |heads| (heads.last_message, heads.new_name));
                new_names.extend(new_name.map(|name| (id, name)));
                let last = last.map(|last| LastMessage { seq: last.seq, ts_ms: last.ts_ms });
                let active_ms = match last {
                    Some(last) if last.ts_ms > search.as_of_ms() => {
                        self.last_ts_before(id, last.seq, search.as_of_ms()).await?
                    }
                    Some(last) => last.ts_ms,
                    None => 0,
                };
                search.record_head(id, last, active_ms, now_ms);
            }
        }
        let (mut lines, next) = search.page(now_ms);
        for line in &mut lines {
            line.name = new_names.remove(&line.conversation).or(line.name.take());
        }
        self.fill_cursors(&actor.user, &mut lines).await?;
        self.save_activity(stream, &actor, &search.take_notes());
        Ok(Answer::Recent { lines, next })
    }

    /// Returns the timestamp of the last message at or before `as_of_ms`, or 0 if there is none.
    /// The message `last_seq` must be later than that. Timestamps never decrease and few messages
    /// arrive while a user is paging, so the search starts at the end.
    async fn last_ts_before(
        &self,
        id: ConversationId,
        last_seq: u64,
        as_of_ms: u64,
    ) -> Result<u64, StoreError> {
        let (mut found, mut later, mut step) = ((0, 0), last_seq, 1);
        while later - found.0 > 1 {
            let seq = match found.0 {
                0 => later.saturating_sub(step).max(1),
                earlier => earlier + (later - earlier) / 2,
            };
            let message = retry_within(READ_TIMEOUT, || self.store.messages(id, seq, seq)).await?;
            match message.first().map(|message| message.ts_ms) {
                Some(ts_ms) if ts_ms <= as_of_ms => found = (seq, ts_ms),
                Some(_) | None => (later, step) = (seq, step * 2),
            }
        }
        Ok(found.1)
    }

    /// Writes the activity times that a search has read to the user stream, so that later searches
    /// need not read them again.
    fn save_activity(&self, stream: ConversationId, actor: &Actor, activities: &[Activity]) {
        if activities.len() < SAVE_ACTIVITY_MIN {
            return;
        }
        for chunk in activities.chunks(ACTIVITIES_PER_NOTE) {
            self.shard_client.send(Request {
                shard: stream.shard,
                conversation: stream,
                actor: actor.clone(),
                command: MeshCommand::NoteActive { conversations: chunk.to_vec() },
                respond: Box::new(|_| {}),
            });
        }
    }

    /// Fills in heads and read cursors.
    pub(super) async fn with_heads(
        &self,
        user: &UserId,
        mut lines: Vec<InboxItem>,
    ) -> Result<Vec<InboxItem>, StoreError> {
        let ids: Vec<ConversationId> = lines.iter().map(|line| line.conversation).collect();
        let heads = retry_within(READ_TIMEOUT, || self.store.heads(&ids)).await?;
        for (line, heads) in lines.iter_mut().zip(heads) {
            let Some(Heads { last_message, new_name, .. }) = heads else { continue };
            line.name = new_name.or(line.name.take());
            if let Some(last) = last_message {
                (line.head_seq, line.last_ts_ms) = (last.seq, line.last_ts_ms.max(last.ts_ms));
            }
        }
        self.fill_cursors(user, &mut lines).await?;
        Ok(lines)
    }

    /// Fills in the read cursor and the preview of each line.
    async fn fill_cursors(&self, user: &UserId, lines: &mut [InboxItem]) -> Result<(), StoreError> {
        let ids: Vec<ConversationId> = lines.iter().map(|line| line.conversation).collect();
        let read = retry_within(READ_TIMEOUT, || self.store.read_cursors(user, &ids)).await?;
        for (line, read_seq) in lines.iter_mut().zip(read) {
            line.read_seq = line.read_seq.max(read_seq);
        }
        let unread = lines.iter().map(|line| Unread {
            conversation: line.conversation,
            after_seq: line.read_seq,
            head_seq: line.head_seq,
        });
        let unread: Vec<Unread> = unread.collect();
        let inbox_previews =
            retry_within(READ_TIMEOUT, || self.store.inbox_previews(user, &unread)).await?;
        for (line, inbox_preview) in lines.iter_mut().zip(inbox_previews) {
            line.preview = inbox_preview;
        }
        Ok(())
    }
}
