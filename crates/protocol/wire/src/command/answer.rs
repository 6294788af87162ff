//! Responses from the owner of a conversation, and deliveries to its watchers.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::change::{
    HistoryVisibility, Home, Invite, Mentioned, MlsDevice, MlsGroup, Recorded, Restriction, Role,
    Setting, Stored, StreamPosition, ThreadState,
};
use crate::codec::{self, Unknown, kinds, numbered};
use crate::ids::{ConversationId, DeviceId, Epoch, Position, RegionId, UserId};
use crate::receipt::MemberReceipts;
use crate::trace::TraceContext;

use super::query::InboxCursor;
use super::thread::{ActivityCursor, ThreadItem};
use crate::person::{ConversationSettings, Profile, UserSettings};

/// The position at which a message, or a change to one, was committed. Becomes `message.ack`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Ack {
    /// The `seq` of the message.
    pub seq: u64,
    /// The epoch in which the change was committed.
    pub epoch: Epoch,
    /// When the change was ordered, in Unix milliseconds.
    pub ts_ms: u64,
    /// True if an earlier request with this `client_msg_id` was already committed.
    pub duplicate: bool,
    /// The `ver` of the change.
    pub ver: u64,
}

/// A conversation as seen by its members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct View {
    /// The conversation.
    pub conversation: ConversationId,
    /// The name of the group, if the conversation is one.
    pub name: Option<SmolStr>,
    /// The region that currently serves the conversation.
    pub acting_region: RegionId,
    /// The epoch of the latest change.
    pub epoch: Epoch,
    /// The `seq` of the latest message, or 0 if there is none.
    pub head_seq: u64,
    /// The `ver` of the latest change.
    pub head_ver: u64,
    /// One page of members, ordered by user id. Empty in a [`Delivery`].
    pub members: Vec<MemberView>,
    /// The cursor for the next page of members.
    pub members_next: Option<UserId>,
    /// The total number of members.
    #[serde(default)]
    pub member_count: u32,
    /// The settings that have ever been changed.
    #[serde(default)]
    pub settings: Vec<Setting>,
    /// The `seq` of each pinned message, in the order in which they were pinned.
    #[serde(default)]
    pub pins: Vec<u64>,
    /// The messages before this `seq` have expired.
    #[serde(default)]
    pub first_seq: u64,
    /// Whether neither its creator nor an operator has chosen the conversation's home.
    #[serde(default)]
    pub follows_members: bool,
    /// When the group got its present name, in Unix milliseconds.
    #[serde(default)]
    pub named_ms: u64,
}

impl View {
    /// Returns the application's own id for the group, if it has one.
    #[must_use]
    pub fn external_id(&self) -> Option<&SmolStr> {
        self.settings.iter().find_map(Setting::external_id)
    }
}

/// A member of a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MemberView {
    /// The user id.
    pub user_id: UserId,
    /// The member's role.
    pub role: Role,
    /// The first `seq` that can count as unread for the member.
    pub joined_seq: u64,
}

/// A conversation in a user's inbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct InboxItem {
    /// The conversation.
    pub conversation: ConversationId,
    /// The name of the group, if the conversation is one.
    pub name: Option<SmolStr>,
    /// The `ver` at which the user was added to that conversation.
    pub at_ver: u64,
    /// The first `seq` that can count as unread for the member.
    pub joined_seq: u64,
    /// The `seq` of the latest message, or 0 if heads were not requested.
    pub head_seq: u64,
    /// The highest `seq` that the user has read, counting their own messages.
    pub read_seq: u64,
    /// Time of the last activity in Unix milliseconds: the latest message, or when the user joined
    /// if that is later.
    pub last_ts_ms: u64,
    /// Empty if heads were not requested.
    #[serde(default)]
    pub preview: InboxPreview,
    /// The user's settings for the conversation.
    #[serde(default)]
    pub settings: ConversationSettings,
    /// The `ver` of the last message, edit or deletion that the preview reflects, or 0 if unknown.
    #[serde(default)]
    pub preview_ver: u64,
}

impl InboxItem {
    /// Returns the number of unread messages.
    #[must_use]
    pub fn unread(&self) -> u64 {
        let after_seq = self.read_seq.max(self.joined_seq.saturating_sub(1));
        self.head_seq.saturating_sub(after_seq).saturating_sub(self.preview.uncounted.into())
    }
}

/// The preview data that an inbox shows for a conversation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct InboxPreview {
    /// The latest message, or `None` if there are no messages.
    pub last: Option<LastMessage>,
    /// Number of unread messages that mention the user.
    pub mentions: u32,
    /// The other user in a direct conversation.
    pub counterpart: Option<UserId>,
    /// Number of messages after the read cursor that do not count as unread: deleted ones, those
    /// of blocked users, and the user's own replies in threads.
    #[serde(default)]
    pub uncounted: u32,
    /// The media id of the group's avatar.
    #[serde(default)]
    pub avatar: Option<SmolStr>,
    /// Number of unread replies in followed threads. Only [`Query::Badges`](super::Query::Badges)
    /// counts them, and it leaves them out of `mentions`.
    #[serde(default)]
    pub replies: u32,
    /// The settings that [belong to the application](Setting::belongs_to_app), and the join policy.
    #[serde(default)]
    pub app_settings: Vec<Setting>,
}

/// A preview of a conversation's latest message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct LastMessage {
    /// The `seq` of the message.
    pub seq: u64,
    /// The user who sent the message.
    pub sender: UserId,
    /// The first 120 characters. Empty if the message was deleted or the server cannot read it.
    pub preview: String,
    /// When the message was ordered, in Unix milliseconds.
    pub ts_ms: u64,
    /// Whether the message was deleted.
    pub deleted: bool,
    /// Number of attached files.
    pub attachment_count: u32,
}

impl LastMessage {
    /// Returns the preview of a message whose sender is erased.
    #[must_use]
    pub fn erased(seq: u64, ts_ms: u64) -> Self {
        let (sender, preview) = (UserId::erased(), String::new());
        Self { seq, sender, preview, ts_ms, deleted: true, attachment_count: 0 }
    }
}

/// The reactions and thread counters of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MessageAnnotations {
    /// The `seq` of the message.
    pub seq: u64,
    /// The reactions, ordered by the bytes of the emoji.
    pub reactions: Vec<Reaction>,
    /// Number of replies in the message's thread.
    pub thread_replies: u32,
    /// The `seq` of the latest reply, or 0 if there is none.
    pub thread_last_seq: u64,
    /// The replies whose deletion `thread_replies` already reflects. Only the node that read them
    /// needs this, so it is not encoded.
    #[serde(skip)]
    pub deleted_replies: Vec<u64>,
    /// The highest stamp of the rows that were read. It is not encoded either.
    #[serde(skip)]
    pub written: Position,
}

impl MessageAnnotations {
    /// Returns whether the message has neither replies nor reactions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.thread_replies == 0 && self.reactions.is_empty()
    }
}

/// The aggregate of one kind of reaction to a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Reaction {
    /// The reaction.
    pub emoji: SmolStr,
    /// Number of users with this reaction.
    pub count: u32,
    /// Whether the caller is one of them.
    pub me: bool,
}

/// A user's profile, plus private data if the user requested it themselves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct PersonView {
    /// The node that sent the query decides whether its user may see this.
    pub profile: Profile,
    /// Present only for the user themselves.
    pub private: Option<PrivateData>,
}

/// The data that only the user can see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct PrivateData {
    /// The user's privacy and notification settings.
    pub settings: UserSettings,
    /// The blocked users, ordered by id.
    pub blocked: Vec<UserId>,
    /// The position in the user stream as of which this data is current.
    #[serde(default)]
    pub since: StreamPosition,
    /// Sorted hashes of the user's groups and direct conversations. The lowest bit is not part of
    /// the hash, and is set if the user has consented to the conversation.
    #[serde(default)]
    pub conversations: Vec<u64>,
    /// The conversations that the user has marked as unread. A list of
    /// [`MARKS_LISTED`](crate::limits::MARKS_LISTED) entries may be incomplete.
    #[serde(default)]
    pub marked_unread: Vec<ConversationId>,
    /// Whether the user's first sign-in is complete.
    #[serde(default)]
    pub has_signed_in: bool,
    /// Like `conversations`, for channels. Only a post counts as consent.
    #[serde(default)]
    pub channels: Vec<u64>,
}

/// The successful result of a command or query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Response to [`UserCommand::Send`](super::UserCommand::Send) and to changes to a message.
    Ack(Ack),
    /// Response to commands that create or change a conversation, and to
    /// [`Query::View`](super::Query::View).
    View {
        /// The current view.
        view: Box<View>,
        /// Whether this command created the conversation.
        created: bool,
    },
    /// Response to [`Query::History`](super::Query::History) and
    /// [`Query::Thread`](super::Query::Thread).
    History {
        /// The messages, oldest first.
        messages: Vec<Recorded>,
        /// The `seq` of the latest message, or 0 if there is none.
        head_seq: u64,
        /// The `ver` of the latest change. Live delivery continues after it.
        head_ver: u64,
        /// Whether more messages exist in the paging direction.
        has_more: bool,
        /// Reactions and thread counters, ordered by `seq`. Messages that have none are omitted.
        notes: Vec<MessageAnnotations>,
        /// The messages before this `seq` have expired.
        first_seq: u64,
    },
    /// Response to [`Query::Changes`](super::Query::Changes).
    Changes {
        /// The changes, oldest first.
        changes: Vec<Delivery>,
        /// The `ver` of the latest change.
        head_ver: u64,
    },
    /// Response to [`Query::Inbox`](super::Query::Inbox).
    Inbox {
        /// Ordered by conversation id.
        lines: Vec<InboxItem>,
        /// The cursor for the next page.
        next: Option<ConversationId>,
        /// The `ver` of the user stream's latest change. Live delivery continues after it.
        head_ver: u64,
    },
    /// Response to a note, which is committed now or earlier, and to requests that return no data.
    Noted,
    /// Response to a watch. Changes with a higher `ver` follow on this stream.
    Watching {
        /// The `ver` of the latest change.
        head_ver: u64,
        /// The `seq` of the latest message, or 0 if there is none.
        head_seq: u64,
        /// The subset of the requested users who are members.
        members: Vec<UserId>,
        /// The epoch of the latest change. `None` on a relayed feed.
        head_epoch: Option<Epoch>,
        /// Both members of a direct conversation. Empty for other kinds.
        pair: Vec<UserId>,
        /// An upper bound on the time of the latest change, in Unix milliseconds. `None` on a
        /// relayed feed.
        head_ts_ms: Option<u64>,
        /// The `joined_seq` of each of `members`. Empty on a relayed feed.
        joined_seqs: Vec<u64>,
        /// The group's setting.
        visibility: HistoryVisibility,
        /// The last restore of the zone.
        restore: crate::Restore,
        /// No receipt has arrived for at least this long. `None` if there are no receipts, and on a
        /// relayed feed.
        receipt_age_ms: Option<u64>,
        /// The latest change was committed at least this long ago.
        head_age_ms: u64,
    },
    /// Response to [`ToReplica::Positions`](crate::stream::ToReplica::Positions).
    Positions(Box<super::Positions>),
    /// Response to [`MeshCommand::Move`](super::MeshCommand::Move): the conversation is moving or
    /// has moved to this shard.
    Moving(Home),
    /// Response to [`MeshCommand::AcceptTransfer`](super::MeshCommand::AcceptTransfer): the arrival
    /// is committed.
    TransferAccepted {
        /// Whether the arrival has also reached every region that can take over this shard, so that
        /// the offer need not be repeated.
        everywhere: bool,
    },
    /// Response to [`Query::Recent`](super::Query::Recent).
    Recent {
        /// Most recently active first.
        lines: Vec<InboxItem>,
        /// The cursor for the next page.
        next: Option<InboxCursor>,
    },
    /// Response to [`Query::ConversationCount`](super::Query::ConversationCount).
    ConversationCount(u32),
    /// Response to [`Query::CountMembers`](super::Query::CountMembers).
    MemberCount(u32),
    /// Response to [`Query::Leaves`](super::Query::Leaves): each conversation with the `ver` and
    /// the time of the leave. At most the latest [`SYNC_CHANGES`](crate::limits::SYNC_CHANGES).
    Leaves(Vec<(ConversationId, u64, u64)>),
    /// Response to [`Query::InboxEntry`](super::Query::InboxEntry).
    InboxEntry {
        /// `None` if the stream lists none of the candidates.
        conversation: Option<ConversationId>,
        /// Whether the user is a member.
        is_member: bool,
        /// The conversation's `ver` at which the user joined or left.
        at_ver: u64,
        /// The `ver` of the user stream's latest change.
        head_ver: u64,
    },
    /// Response to [`Query::Receipts`](super::Query::Receipts).
    Receipts {
        /// Ordered by user id.
        members: Vec<MemberReceipts>,
        /// Number of members who have read the requested `seq`.
        read_count: Option<u32>,
    },
    /// Response to [`UserCommand::Invite`](super::UserCommand::Invite).
    Invited {
        /// The expiry time, in Unix milliseconds.
        expires_at_ms: u64,
    },
    /// Response to [`Query::Restrictions`](super::Query::Restrictions).
    Restrictions {
        /// The bans and mutes in force.
        restrictions: Vec<Restriction>,
        /// The cursor for the next page.
        next: Option<UserId>,
    },
    /// Response to [`Query::Successors`](super::Query::Successors).
    Successors(Vec<UserId>),
    /// Response to [`Query::Invites`](super::Query::Invites).
    Invites(Vec<Invite>),
    /// Response to [`Query::InvitePreview`](super::Query::InvitePreview).
    InvitePreview {
        /// The name of the group.
        name: SmolStr,
        /// The number of members.
        member_count: u32,
        /// The creator of the link.
        invited_by: UserId,
        /// See [`Invite::granted_ms`](crate::change::Invite::granted_ms). Release 0.2.0 sends none.
        granted_ms: Option<u64>,
        /// See [`Invite::generation`](crate::change::Invite::generation).
        generation: u64,
    },
    /// Response to [`Query::Reactors`](super::Query::Reactors).
    Reactors {
        /// The users.
        users: Vec<UserId>,
        /// The cursor for the next page.
        next: Option<UserId>,
    },
    /// Response to [`Query::Threads`](super::Query::Threads).
    Threads {
        /// The `seq` of each root and of its last reply.
        threads: Vec<(u64, u64)>,
        /// The cursor for the next page.
        next: Option<u64>,
    },
    /// Response to [`Query::ThreadStates`](super::Query::ThreadStates). Unknown threads are omitted.
    ThreadStates(Vec<ThreadState>),
    /// Response to [`Query::FollowedThreads`](super::Query::FollowedThreads).
    FollowedThreads {
        /// Newest activity first.
        threads: Vec<ThreadItem>,
        /// The cursor for the next page.
        next: Option<ActivityCursor>,
    },
    /// Response to [`Query::Mentions`](super::Query::Mentions).
    Mentions {
        /// Each mention with its sender, newest first.
        mentions: Vec<(Mentioned, UserId)>,
        /// The cursor for the next page.
        next: Option<ActivityCursor>,
    },
    /// Response to [`Query::Membership`](super::Query::Membership).
    Membership {
        /// The `seq` of the latest message, or 0 if there is none.
        head_seq: u64,
        /// The `ver` of the latest change.
        head_ver: u64,
        /// The `seq` of the first message since the actor joined.
        joined_seq: u64,
        /// The group's setting.
        visibility: HistoryVisibility,
    },
    /// Response to [`Query::Person`](super::Query::Person) and to a profile change.
    Person(Box<PersonView>),
    /// Response to [`UserCommand::Block`](super::UserCommand::Block).
    Blocked {
        /// Position of the change in the user stream. `None` if the state has never changed.
        since: Option<StreamPosition>,
    },
    /// Response to [`UserCommand::PlaceDirect`](super::UserCommand::PlaceDirect). As the response to
    /// an opening or a block, it means that the sender must repeat the command at `conversation`.
    Direct {
        /// The direct conversation of the two users.
        conversation: ConversationId,
        /// Whether it is known not to have been created.
        is_new: bool,
        /// The blocks from before the reservation, which must be copied before it is created: the
        /// blocked user, whether the block is active, and its position.
        blocks: Vec<(UserId, bool, StreamPosition)>,
    },
    /// Response to [`UserCommand::Configure`](super::UserCommand::Configure): the complete new
    /// settings.
    Configured(ConversationSettings),
    /// Response to [`Query::People`](super::Query::People).
    People {
        /// Each key with the matching term, in ascending order.
        matches: Vec<(SmolStr, UserId)>,
        /// Whether the children of this part may have further matches.
        is_split: bool,
    },
    /// Response to [`Query::Entries`](super::Query::Entries).
    Entries {
        /// The entries, excluding deleted ones.
        entries: Vec<Stored>,
        /// Whether more entries follow.
        has_more: bool,
        /// Whether the children of this part may have further entries.
        is_split: bool,
    },
    /// A write to a table or a directory was not applied, because the part has split and does not
    /// have the key. The sender must repeat it at this child.
    Split(ConversationId),
    /// Response to [`MeshCommand::Scrub`](super::MeshCommand::Scrub).
    Scrubbed {
        /// The cursor for the next step, or `None` if the scrub is complete.
        next: Option<Bytes>,
        /// Number of messages that this step deleted.
        deleted: u32,
        /// Whether the scrub is waiting for replication or a salvage. The caller should pause
        /// before the next step.
        is_waiting: bool,
    },
    /// Response to [`Query::MlsGroup`](super::Query::MlsGroup).
    MlsGroup {
        /// The group.
        group: MlsGroup,
        /// The devices that have a leaf or ask for one.
        devices: Vec<MlsDevice>,
        /// The `ver` of the latest change.
        head_ver: u64,
        /// The epoch of the latest change.
        head_epoch: Epoch,
        /// The `seq` of the latest message.
        head_seq: u64,
    },
    /// Response to [`Query::Handshake`](super::Query::Handshake), or `None` if it is not stored.
    Handshake(Option<Bytes>),
    /// Response to [`Query::DeviceKeys`](super::Query::DeviceKeys).
    DeviceKeys(Box<super::UserKeys>),
    /// Response to [`MlsCommand::Publish`](super::MlsCommand::Publish).
    Published(Box<super::DeviceKeys>),
    /// An MLS command exceeded a rate limit of the owner. This is not a refusal, because a shard
    /// client would resend the command and delay all requests behind it.
    RateLimited {
        /// The time until the command is allowed, in milliseconds.
        retry_after_ms: u64,
    },
    /// Response to [`MlsCommand::Claim`](super::MlsCommand::Claim).
    Claimed(Vec<(DeviceId, Bytes)>),
    /// Response to [`Query::MayAdd`](super::Query::MayAdd).
    Named(NamedUser),
    /// A response from a newer owner.
    Unknown(Unknown),
}

kinds! {
    Answer:
    1 => Ack(ack),
    2 => View { view, created },
    3 => History { messages, head_seq, head_ver, has_more; notes, first_seq },
    4 => Changes { changes, head_ver },
    5 => Inbox { lines, next, head_ver },
    6 => Noted,
    7 => Watching { head_ver, head_seq, members; head_epoch, pair, head_ts_ms, joined_seqs, visibility, restore, receipt_age_ms, head_age_ms },
    8 => Moving(home),
    9 => TransferAccepted { everywhere },
    16 => Recent { lines, next },
    17 => ConversationCount(count),
    18 => Leaves(leaves),
    19 => InboxEntry { conversation, is_member, at_ver, head_ver },
    20 => Positions(positions),
    100 => Receipts { members, read_count },
    110 => Invited { expires_at_ms },
    111 => Restrictions { restrictions, next },
    112 => Invites(invites),
    113 => InvitePreview { name, member_count, invited_by; granted_ms, generation },
    114 => Reactors { users, next },
    119 => Membership { head_seq, head_ver, joined_seq, visibility },
    120 => Person(person),
    121 => Blocked { since },
    122 => Configured(settings),
    123 => People { matches, is_split },
    124 => Direct { conversation, is_new, blocks },
    125 => Named(user),
    140 => Successors(users),
    142 => MemberCount(count),
    180 => Threads { threads, next },
    181 => ThreadStates(states),
    182 => FollowedThreads { threads, next },
    183 => Mentions { mentions, next },
    200 => Entries { entries, has_more, is_split },
    201 => Split(child),
    220 => Scrubbed { next, deleted, is_waiting },
    230 => MlsGroup { group, devices, head_ver, head_epoch, head_seq },
    231 => Handshake(handshake),
    232 => DeviceKeys(keys),
    233 => Claimed(packages),
    234 => Published(keys),
    235 => RateLimited { retry_after_ms },
}

numbered!(Answer);

/// What the stream of a user id records about it, for the actor who names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NamedUser {
    /// The stream is empty.
    Absent,
    /// The id has been added to a conversation or registered, but has not acted.
    Passive,
    /// A bot, or a user who has a profile, has signed in or has taken part in a conversation.
    Active,
    /// The user has blocked the actor.
    Blocking,
    /// The user has been erased.
    Erased,
}

/// A change as delivered to an edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Delivery {
    /// The change.
    pub change: Recorded,
    /// For a membership change, the view right after it (or a later one during replay), without the
    /// member list.
    pub view: Option<Box<View>>,
    /// The span of the change's commit, if it was sampled. Set only on the live feed.
    #[serde(default)]
    pub trace: Option<TraceContext>,
}

impl Delivery {
    /// Encodes the delivery once for all streams that receive it. See
    /// [`crate::stream::feed_frame`].
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        Self::encode(&self.change, &self.view, self.trace)
    }

    /// Like [`Delivery::to_bytes`], for borrowed parts. The change is not re-encoded.
    #[must_use]
    pub fn encode(
        change: &Recorded,
        view: &Option<Box<View>>,
        trace: Option<TraceContext>,
    ) -> Bytes {
        // Rewritten rows never leave the cores.
        let bare = change.bare().map(Recorded::from);
        let change = bare.as_ref().unwrap_or(change);
        let mut fields = Vec::with_capacity(change.bytes().len() + 16);
        codec::write(&(change, view, trace), &mut fields);
        let mut record = Vec::with_capacity(fields.len() + 4);
        codec::write(&codec::AsBytes(&fields), &mut record);
        record.into()
    }
}

crate::record!(InboxPreview, LastMessage);
crate::record!(Ack, View, MemberView, InboxItem, MessageAnnotations, Reaction, Delivery);
crate::record!(PersonView, PrivateData);
