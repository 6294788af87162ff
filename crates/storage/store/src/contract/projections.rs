//! Projections: the read models derived from committed frames.

use std::collections::BTreeMap;

use boxed_async::boxed_async;
use conversation::dedupe::DedupeEntry;
use conversation::inbox::threads::ThreadCursors;
use conversation::projection::{
    ChangeEntry, HeadRow, InboxRow, LastMessageRow, MemberRow, ScrubMarkRow, StampedRow,
};
use conversation::scrub::RowQuery;
use conversation::sequencer::{LoadedConversation, LoadedMessage, LoadedSegment, RequiredMessage};
use smol_str::SmolStr;
use wire::change::{Recorded, ThreadState};
use wire::command::{InboxPreview, LastMessage, MessageAnnotations, ThreadItem};
use wire::receipt::Receipt;
use wire::{ClientMsgId, ConversationId, Epoch, Position, ShardId, UserId};

use super::StoreError;

/// The latest state of a conversation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heads {
    /// The last change.
    pub head: HeadRow,
    /// The last message, or `None` if no message was ever sent.
    pub last_message: Option<LastMessageRow>,
    /// A group's name, if it was ever renamed.
    pub new_name: Option<SmolStr>,
    /// The shard that serves the conversation, or `None` while it is moving.
    pub shard: Option<ShardId>,
}

/// What one user's inbox needs to know about a conversation. A store reads it with one request, or
/// two for a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboxLine {
    /// The conversation's id.
    pub conversation: ConversationId,
    /// `None` if the conversation has no rows.
    pub heads: Option<Heads>,
    /// The user's read cursor. Their own messages count as read, and 0 means that nothing is read.
    pub read_seq: u64,
    /// Whether the user has left or was removed.
    pub has_left: bool,
    /// Whether the conversation was erased.
    pub is_closed: bool,
    /// The name of a group that was never renamed.
    pub created_name: Option<SmolStr>,
    /// The media id of the group's avatar.
    pub avatar: Option<SmolStr>,
    /// See [`InboxPreview::app_settings`].
    pub app_settings: Vec<wire::change::Setting>,
    /// The first message of the user's membership.
    pub joined_seq: u64,
    /// The first message that the user can see.
    pub first_seq: u64,
    /// The preview of the last message, or `None` if the message itself must be read.
    pub last: Option<LastMessage>,
    /// The `ver` of the last send, edit or deletion that the line reflects, or 0 if there is none.
    pub preview_ver: u64,
    /// No message after this seq mentions the user.
    pub last_mention_seq: u64,
    /// No message after this seq mentions everyone.
    pub last_mention_all_seq: u64,
    /// No message after this seq is deleted, or is the user's own reply or recovered message.
    pub last_uncounted_seq: u64,
    /// The other user of a direct conversation, or `None` if its members must be read.
    pub counterpart: Option<UserId>,
    /// No message after this seq is a reply in a thread.
    pub last_reply_seq: u64,
    /// Set by the caller, from the user's stream.
    pub threads: ThreadCursors,
    /// Set by the caller if replies are not to count as unread messages.
    pub skips_replies: bool,
}

impl InboxLine {
    /// Returns the seq of the last message, or 0 if there is none.
    #[must_use]
    pub fn head_seq(&self) -> u64 {
        self.heads.as_ref().and_then(|heads| heads.last_message).map_or(0, |last| last.seq)
    }
}

/// The members who may follow a thread. Their user streams decide whether they do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Followers {
    /// Each member with their [`added_by`](wire::command::MessageNote::added_by).
    pub users: BTreeMap<UserId, Option<UserId>>,
    /// The epoch of the root, or 0 if its row is gone.
    pub root_epoch: Epoch,
    /// The seq of the latest reply, or 0 if there is none.
    pub last_seq: u64,
}

/// One kind of reaction to a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReactionKey {
    /// Seq of the message.
    pub seq: u64,
    /// The reaction in its stored form.
    pub emoji: SmolStr,
    /// Its current [generation](wire::change::Reacted::generation).
    pub generation: u32,
    /// The epoch in which the message was sent.
    pub sent_epoch: Epoch,
}

/// One page of the users who reacted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReactorPage {
    /// The users, ordered by id. There may be fewer than requested even if more follow.
    pub users: Vec<UserId>,
    /// The list continues after this user. `None` on the last page.
    pub next: Option<UserId>,
}

/// One entry of a full scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConversationRef {
    /// The last change.
    pub head: HeadRow,
    /// Whether the conversation has ever moved out of the shard in which it was created.
    pub moved: bool,
}

/// One page of a full scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanPage {
    /// The conversations found, in a store-specific order.
    pub found: Vec<ConversationRef>,
    /// The scan continues after this conversation. `None` on the last page.
    pub next: Option<ConversationId>,
}

/// Rows that are derived from committed frames and can be rebuilt.
///
/// # Errors
/// Every method can fail with a [`StoreError`].
#[boxed_async]
pub trait Projections: Send + Sync {
    /// Writes rows derived from committed frames of this shard
    /// ([`project`](conversation::projection::project)). The rows are not fsynced: they can be
    /// rebuilt from the log, and a checkpoint makes all earlier rows durable. After a
    /// [removal](StampedRow::removal), reads behave as if the row had never existed.
    async fn project(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError>;

    /// Loads the state that the sequencer needs for a conversation, or returns `None` if the
    /// conversation was never created. In single-region shards, a row may stem from frames that
    /// were lost with a region. The row's `at` identifies such rows.
    async fn conversation(
        &self,
        id: ConversationId,
    ) -> Result<Option<LoadedConversation>, StoreError>;

    /// Returns undecoded rows for a scrub, without their stamps. A range is in key order.
    async fn raw_rows(&self, query: &RowQuery) -> Result<Vec<StampedRow>, StoreError>;

    /// Loads the members in one of a channel's
    /// [`CHANNEL_SEGMENTS`](wire::limits::CHANNEL_SEGMENTS). [`Projections::conversation`] omits
    /// channel members.
    async fn segment(&self, id: ConversationId, segment: u8) -> Result<LoadedSegment, StoreError>;

    /// Returns how far the superseded values of a conversation have been scrubbed.
    async fn scrub_mark(&self, id: ConversationId) -> Result<Option<ScrubMarkRow>, StoreError>;

    /// Like [`Projections::conversation`], but loads only the facts and the head.
    async fn outline(&self, id: ConversationId) -> Result<LoadedConversation, StoreError>;

    /// Like [`Projections::conversation`], but loads only the last message and the location.
    async fn last_activity(&self, id: ConversationId) -> Result<LoadedConversation, StoreError>;

    /// Returns the retention floor: the seq before which all messages have expired.
    async fn first_seq(&self, id: ConversationId) -> Result<u64, StoreError>;

    /// Returns one page of all conversations that have the zone and durability of `like`, and the
    /// value of `after` for the next page. It may miss conversations that are created meanwhile.
    async fn zone_conversations(
        &self,
        like: ShardId,
        after: Option<ConversationId>,
    ) -> Result<(Vec<ConversationId>, Option<ConversationId>), StoreError>;

    /// Returns the messages from `from_seq` to `to_seq` inclusive, oldest first, at most 16,384.
    /// Expired messages are included until a scrub removes them, so readers must start at
    /// [`Projections::first_seq`] or later.
    async fn messages(
        &self,
        id: ConversationId,
        from_seq: u64,
        to_seq: u64,
    ) -> Result<Vec<Recorded>, StoreError>;

    /// Returns the messages with these seqs, which must be ascending. Missing messages are omitted.
    async fn messages_at(
        &self,
        id: ConversationId,
        seqs: &[u64],
    ) -> Result<Vec<Recorded>, StoreError>;

    /// Returns at most `limit` seqs of replies in the thread of message `root`, from `from_seq` to
    /// `to_seq` inclusive, in ascending order.
    async fn replies(
        &self,
        id: ConversationId,
        root: u64,
        from_seq: u64,
        to_seq: u64,
        limit: usize,
    ) -> Result<Vec<u64>, StoreError>;

    /// Returns the current members among these users. `all:` selects every member, except in a
    /// channel that is larger than a group can be.
    async fn members_among(
        &self,
        id: ConversationId,
        users: &[UserId],
    ) -> Result<Vec<MemberRow>, StoreError>;

    /// Returns the members to whom a reply to message `root` is reported.
    async fn followers(&self, id: ConversationId, root: u64) -> Result<Followers, StoreError>;

    /// Returns the seqs of the root and the last reply of the threads whose root is `to_seq` or
    /// earlier in the same bucket, in ascending order. Deleted replies do not count.
    async fn threads(&self, id: ConversationId, to_seq: u64)
    -> Result<Vec<(u64, u64)>, StoreError>;

    /// Counts the unread replies of threads, in the given order. Omits the threads that the user
    /// cannot see according to the `lines` of their conversations.
    async fn thread_items(
        &self,
        user: &UserId,
        blocked: &[UserId],
        lines: &[InboxLine],
        states: &[ThreadState],
    ) -> Result<Vec<ThreadItem>, StoreError>;

    /// Loads a message with its reactions and reply count, for deciding a command that refers to
    /// it.
    async fn message(
        &self,
        id: ConversationId,
        needed: &RequiredMessage,
    ) -> Result<LoadedMessage, StoreError>;

    /// Returns at most `limit` users after `after` who have this reaction.
    async fn reactors(
        &self,
        id: ConversationId,
        reaction: &ReactionKey,
        after: Option<UserId>,
        limit: usize,
    ) -> Result<ReactorPage, StoreError>;

    /// Returns the reactions and thread replies of the messages from `from_seq` to `to_seq`
    /// inclusive, at most 200, as seen by `reader`. Messages that never had either are omitted.
    async fn notes(
        &self,
        id: ConversationId,
        from_seq: u64,
        to_seq: u64,
        reader: &UserId,
    ) -> Result<Vec<MessageAnnotations>, StoreError>;

    /// Returns at most `limit` changes after `after_ver`, oldest first, each with its log position.
    /// The result has no gaps: it ends early if a row has not arrived yet. Changes beyond the head
    /// may stem from frames that were lost with a region. Expired messages and their amendments
    /// are returned as placeholders.
    async fn placed_changes(
        &self,
        id: ConversationId,
        after_ver: u64,
        limit: usize,
    ) -> Result<Vec<(Position, Recorded)>, StoreError>;

    /// Like [`Projections::placed_changes`], but without the message contents.
    async fn change_entries(
        &self,
        id: ConversationId,
        after_ver: u64,
        limit: usize,
    ) -> Result<Vec<ChangeEntry>, StoreError>;

    /// Like [`Projections::placed_changes`], but without the log positions.
    async fn changes(
        &self,
        id: ConversationId,
        after_ver: u64,
        limit: usize,
    ) -> Result<Vec<Recorded>, StoreError> {
        let placed = self.placed_changes(id, after_ver, limit).await?;
        Ok(placed.into_iter().map(|(_, change)| change).collect())
    }

    /// Looks up the result of an earlier send with this sender and `client_msg_id`. The caller must
    /// check [`DedupeEntry::at`] against the lease's `starts`, because the row may belong to a
    /// voided frame.
    async fn dedupe(
        &self,
        id: ConversationId,
        sender: &UserId,
        client_msg_id: &ClientMsgId,
    ) -> Result<Option<DedupeEntry>, StoreError>;

    /// Returns the inbox rows of a user's own stream, ordered by conversation id. Conversations
    /// that the user has left are included and marked as left.
    async fn inbox(&self, user_stream: ConversationId) -> Result<Vec<InboxRow>, StoreError>;

    /// Returns one page of a scan over the conversations that may have changes in this shard's log:
    /// those created in the shard, and all moved conversations of the same zone and durability.
    /// `after` is the continuation returned by the previous page. The scan reads the whole zone, so
    /// use it only as a last resort. It may miss conversations that are created while it runs.
    async fn conversations(
        &self,
        shard: ShardId,
        after: Option<ConversationId>,
    ) -> Result<ScanPage, StoreError>;

    /// Returns the read cursor of one user, or of all users, in a conversation. A user's own
    /// messages count as read. If a user appears twice, the higher cursor applies.
    async fn reads(
        &self,
        id: ConversationId,
        user: Option<UserId>,
    ) -> Result<Vec<Receipt>, StoreError>;

    /// Like [`Projections::reads`], but returns the delivery cursors of devices.
    async fn delivered(
        &self,
        id: ConversationId,
        user: Option<UserId>,
    ) -> Result<Vec<Receipt>, StoreError>;

    /// Returns a user's inbox lines for these conversations, in the given order. They may belong to
    /// any shards. After the loss of a region, a head may be too high until the conversation's next
    /// change.
    async fn inbox_lines(
        &self,
        user: &UserId,
        ids: &[ConversationId],
    ) -> Result<Vec<InboxLine>, StoreError>;

    /// Returns the previews of these inbox lines, in the given order. Reads the store only for
    /// lines that have unread mentions, lack a part of their preview, or may have unread messages
    /// that do not count. `blocked` lists the users whom `user` has blocked, ordered by id.
    async fn inbox_previews(
        &self,
        user: &UserId,
        blocked: &[UserId],
        lines: &[InboxLine],
    ) -> Result<Vec<InboxPreview>, StoreError>;
}
