//! Reads the heads and read cursors for an inbox from the rows of other shards.

use std::collections::HashMap;
use std::sync::Arc;

use conversation::inbox::Inbox;
use conversation::inbox::search::{LastMessage, Search};
use shard_client::Request;
use store::{InboxLine, Store, StoreError};
use wire::change::Activity;
use wire::command::{Actor, Answer, InboxItem, MeshCommand};
use wire::limits::ACTIVITIES_PER_NOTE;
use wire::{ConversationId, UserId, codec};

use super::{Pages, READ_TIMEOUT, count_fitting};
use crate::heads::lookup::Lookup;
use consumer::retry::retry_within;

/// Minimum number of activity times that a search must have read before they are written back to
/// the user stream. Fewer would not save enough reads.
const SAVE_ACTIVITY_MIN: usize = 32;
/// If a search requests more heads at once than this and its page size, their times are read first.
/// That may cross regions, so a small inbox avoids it.
const DIRECT_LINES_MAX: usize = 64;
/// Number of followed threads whose unread replies count towards a badge.
const BADGE_THREADS_MAX: u16 = 20;

/// A query for a page of an inbox, most recently active conversation first.
pub(crate) struct Recent {
    pub(crate) stream: ConversationId,
    pub(crate) actor: Actor,
    /// The users whom the actor has blocked, ordered by id.
    pub(crate) blocked: Vec<UserId>,
    /// The `seq` of the actor's read receipts that may not be stored yet.
    pub(crate) receipts: Vec<(ConversationId, u64)>,
    pub(crate) search: Search,
    /// The time of the request, in milliseconds since the Unix epoch.
    pub(crate) now_ms: u64,
}

/// The lines that have been read for one page.
pub(super) struct ReadLines {
    pub(super) lines: HashMap<ConversationId, InboxLine>,
    /// Whether this region's rows were not known to be current for one of the lines.
    needs_quorum: bool,
    is_badge: bool,
    /// Present if [`Pages::heads`] is.
    lookup: Option<Lookup>,
}

impl ReadLines {
    fn last_message_ms(&self, id: &ConversationId) -> Option<u64> {
        self.lookup.as_ref()?.last_message_ms(id)
    }
}

impl Pages {
    pub(super) fn begin_lines(&self, is_badge: bool) -> ReadLines {
        let lookup = self.heads.as_ref().map(Lookup::new);
        ReadLines { lines: HashMap::new(), needs_quorum: false, is_badge, lookup }
    }

    /// With `is_badge`, serves [`wire::command::Query::Badges`].
    pub(super) async fn recent(
        &self,
        recent: Recent,
        is_badge: bool,
    ) -> Result<Answer, StoreError> {
        let Recent { stream, actor, blocked, receipts, mut search, now_ms } = recent;
        let mut read = self.begin_lines(is_badge);
        self.run_search(&actor.user, &mut search, now_ms, &mut read).await?;
        for (id, seq) in receipts {
            if let Some(line) = read.lines.get_mut(&id) {
                line.read_seq = line.read_seq.max(seq.min(line.head_seq()));
            }
        }
        let (mut lines, next) = search.page(now_ms);
        self.fill(&actor.user, &blocked, search.inbox(), &mut lines, read).await?;
        let next = truncate(&mut lines).and_then(|last| search.cursor_after(last, now_ms)).or(next);
        self.save_activity(stream, &actor, &search.take_notes());
        Ok(Answer::Recent { lines, next })
    }

    /// Reads lines until the search has found its page.
    async fn run_search(
        &self,
        user: &UserId,
        search: &mut Search,
        now_ms: u64,
        read: &mut ReadLines,
    ) -> Result<(), StoreError> {
        if let Some(lookup) = &mut read.lookup {
            lookup.add(&search.uncertain()).await;
        }
        let mut can_learn = true;
        loop {
            let mut wanted = search.heads_to_read(|id| read.last_message_ms(id));
            if wanted.is_empty() {
                return Ok(());
            }
            if let Some(lookup) = read.lookup.as_mut().filter(|_| can_learn)
                && wanted.len() > DIRECT_LINES_MAX.max(search.limit() + 1)
            {
                // The next search should not have to read the earlier lines either.
                let ids = wanted.iter().chain(read.lines.keys()).copied().collect();
                can_learn = lookup.read_times(ids).await;
                for id in std::mem::take(&mut wanted) {
                    match lookup.last_message_ms(&id) {
                        Some(ts_ms) => search.defer(id, ts_ms),
                        None => wanted.push(id),
                    }
                }
            }
            self.read_lines(user, &wanted, read).await?;
            for id in wanted {
                let last = read.lines.get(&id).and_then(|line| line.heads.as_ref()?.last_message);
                let last = last.map(|last| LastMessage { seq: last.seq, ts_ms: last.ts_ms });
                let active_ms = match last {
                    Some(last) if last.ts_ms > search.as_of_ms() => {
                        self.last_ts_before(id, last.seq, search.as_of_ms()).await?
                    }
                    Some(last) => last.ts_ms,
                    None => 0,
                };
                // The rows may lag, and later pages skip the conversation by its announced time.
                let announced_ms =
                    read.last_message_ms(&id).filter(|ts_ms| *ts_ms <= search.as_of_ms());
                let active_ms = active_ms.max(announced_ms.unwrap_or(0));
                search.record_head(id, last, active_ms, now_ms);
            }
        }
    }

    pub(super) async fn read_lines(
        &self,
        user: &UserId,
        ids: &[ConversationId],
        read: &mut ReadLines,
    ) -> Result<(), StoreError> {
        let (lines, needs_quorum) = match &mut read.lookup {
            Some(lookup) => {
                let (lookup, is_badge) = (&tokio::sync::Mutex::new(lookup), read.is_badge);
                let attempt = || async move {
                    Box::pin(lookup.lock().await.inbox_lines(user, ids, is_badge)).await
                };
                retry_within(READ_TIMEOUT, attempt).await?
            }
            None => {
                (retry_within(READ_TIMEOUT, || self.store.inbox_lines(user, ids)).await?, false)
            }
        };
        read.needs_quorum |= needs_quorum;
        read.lines.extend(lines.into_iter().map(|line| (line.conversation, line)));
        Ok(())
    }

    /// Returns the view of the store that is as current as these lines.
    pub(super) fn store_for(&self, read: &ReadLines) -> &Arc<dyn Store> {
        self.heads.as_ref().map_or(&self.store, |it| it.store(read.needs_quorum))
    }

    /// Returns the timestamp of the last message at or before `as_of_ms`, or 0 if there is none.
    /// The message `last_seq` must be later than that. Timestamps rise and few messages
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
        // A note that dates a message from the future changes the order, and is not just a saving.
        let has_date = activities.iter().any(|it| it.ts_ms < it.until_ms);
        if activities.len() < SAVE_ACTIVITY_MIN && !has_date {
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
        blocked: &[UserId],
        inbox: &Inbox,
        mut lines: Vec<InboxItem>,
    ) -> Result<Vec<InboxItem>, StoreError> {
        let ids: Vec<ConversationId> = lines.iter().map(|line| line.conversation).collect();
        let mut read = self.begin_lines(false);
        self.read_lines(user, &ids, &mut read).await?;
        self.fill(user, blocked, inbox, &mut lines, read).await?;
        Ok(lines)
    }

    /// Fills in the head, name, read cursor and preview of each item from the line that was `read`
    /// for it.
    async fn fill(
        &self,
        user: &UserId,
        blocked: &[UserId],
        inbox: &Inbox,
        items: &mut Vec<InboxItem>,
        mut read: ReadLines,
    ) -> Result<(), StoreError> {
        let is_badge = read.is_badge;
        // The user stream learns of an erased conversation later.
        items.retain(|item| read.lines.get(&item.conversation).is_none_or(|it| !it.is_closed));
        let (mut filled, mut lines) = (Vec::new(), Vec::new());
        for item in items {
            let Some(mut line) = read.lines.remove(&item.conversation) else { continue };
            if let Some(heads) = &line.heads {
                item.name =
                    heads.new_name.clone().or(item.name.take()).or(line.created_name.take());
                // A search has already dated its items.
                if let Some(last) = heads.last_message.filter(|last| last.seq != item.head_seq) {
                    (item.head_seq, item.last_ts_ms) = (last.seq, item.last_ts_ms.max(last.ts_ms));
                }
            }
            // Messages from before the user joined count as read.
            line.read_seq = line.read_seq.max(item.read_seq);
            (item.read_seq, item.preview_ver) = (line.read_seq, line.preview_ver);
            line.threads = inbox.thread_cursors(item.conversation);
            line.skips_replies = is_badge;
            if is_badge {
                line.app_settings.clear();
            }
            filled.push(item);
            lines.push(line);
        }
        let store = self.store_for(&read);
        let unread = if is_badge { inbox.unread_threads(BADGE_THREADS_MAX) } else { Vec::new() };
        let threads =
            retry_within(READ_TIMEOUT, || store.thread_items(user, blocked, &lines, &unread))
                .await?;
        let previews =
            retry_within(READ_TIMEOUT, || store.inbox_previews(user, blocked, &lines)).await?;
        for (item, preview) in filled.into_iter().zip(previews) {
            item.preview = preview;
            for thread in threads.iter().filter(|thread| thread.conversation == item.conversation) {
                item.preview.replies += thread.unread;
                item.preview.mentions = item.preview.mentions.saturating_sub(thread.mentions);
            }
        }
        Ok(())
    }
}

/// Shortens a page that its `meta` has made too large for one response, and returns its new last
/// conversation. Returns `None` if the whole page fits.
pub(super) fn truncate(lines: &mut Vec<InboxItem>) -> Option<ConversationId> {
    let fitting = count_fitting(lines.iter().map(codec::size));
    let is_shortened = fitting < lines.len();
    lines.truncate(fitting);
    lines.last().filter(|_| is_shortened).map(|line| line.conversation)
}
