//! Read requests for a conversation.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::codec::{Unknown, kinds, numbered};
use crate::directory::Match;
use crate::ids::{ConversationId, InviteKey, UserId};

/// A read request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// A page of messages. With `before`, the page ends before that `seq`; with `after`, it starts
    /// after it. With neither, the newest page is returned.
    History {
        /// Exclusive upper bound.
        before: Option<u64>,
        /// Exclusive lower bound.
        after: Option<u64>,
        /// Maximum number of messages.
        limit: u16,
        /// Whether to include reactions and thread counters.
        notes: bool,
    },
    /// The changes after a `ver`, oldest first.
    Changes {
        /// Exclusive lower bound.
        after_ver: u64,
        /// Maximum number of changes.
        limit: u16,
    },
    /// Like [`Query::Changes`], but may skip changes that are not a message, edit or reaction of
    /// this user. It never skips the last change. Edges may not send it.
    ChangesOf {
        /// The user whose changes are wanted.
        user: UserId,
        /// Exclusive lower bound.
        after_ver: u64,
    },
    /// The view of a conversation with one page of members.
    View {
        /// Exclusive lower bound on user ids.
        members_after: Option<UserId>,
    },
    /// The actor's conversations, ordered by id. Sent to the actor's user stream.
    Inbox {
        /// Exclusive lower bound.
        after: Option<ConversationId>,
        /// Maximum number of conversations. 0 returns all of them without heads, which an edge
        /// requests when a session starts.
        limit: u16,
    },
    /// The actor's conversations, most recently active first. Sent to the actor's user stream.
    Recent {
        /// The cursor, or `None` for the first page.
        after: Option<InboxCursor>,
        /// Maximum number of results.
        limit: u16,
        /// The `seq` of the actor's recent read receipts, which may not be stored yet.
        read: Vec<(ConversationId, u64)>,
    },
    /// The number of conversations that the actor is in. Sent to the actor's user stream.
    ConversationCount,
    /// The conversations that the actor left in a period and has not joined again. Sent to the
    /// actor's user stream.
    Leaves {
        /// Exclusive lower bound, in Unix milliseconds.
        after_ms: u64,
        /// Inclusive upper bound.
        until_ms: u64,
    },
    /// The first of some conversations that the actor is or was in. Sent to the actor's user stream.
    InboxEntry {
        /// The conversations to look for.
        candidates: Vec<ConversationId>,
    },
    /// The members' read and delivery positions. A large conversation returns only the actor's,
    /// plus the read count of one message.
    Receipts {
        /// The message whose readers are counted.
        seq: Option<u64>,
        /// Omits the members whose positions are known to be unchanged since this time, in Unix
        /// milliseconds.
        since_ms: Option<u64>,
    },
    /// A page of a thread: the root message and its replies. Bounds are as in [`Query::History`].
    Thread {
        /// The `seq` of the root message.
        root: u64,
        /// Exclusive upper bound.
        before: Option<u64>,
        /// Exclusive lower bound.
        after: Option<u64>,
        /// Maximum number of messages.
        limit: u16,
    },
    /// A page of a conversation's threads, newest root first.
    Threads {
        /// Exclusive upper bound on the `seq` of the root.
        before: Option<u64>,
        /// Maximum number of results.
        limit: u16,
    },
    /// The actor's states of some threads. Sent to the actor's user stream.
    ThreadStates {
        /// The conversation.
        conversation: ConversationId,
        /// The `seq` of each root, or `None` for all.
        roots: Option<Vec<u64>>,
    },
    /// The threads that the actor follows. Sent to the actor's user stream.
    FollowedThreads {
        /// The cursor, or `None` for the first page.
        after: Option<super::ActivityCursor>,
        /// Maximum number of results.
        limit: u16,
    },
    /// The messages that mention the actor. Sent to the actor's user stream.
    Mentions {
        /// The cursor, or `None` for the first page.
        after: Option<super::ActivityCursor>,
        /// Maximum number of results.
        limit: u16,
    },
    /// Like the longest first page of [`Query::Recent`], but replies count only in
    /// [`InboxPreview::replies`](super::InboxPreview::replies).
    Badges,
    /// A page of a group's bans and mutes, ordered by user id. For admins and owners.
    Restrictions {
        /// Exclusive lower bound.
        after: Option<UserId>,
        /// Maximum number of results.
        limit: u16,
    },
    /// A group's usable invite links. For admins and owners.
    Invites,
    /// What the holder of an invite link may see before joining. Fails if joining would fail.
    InvitePreview {
        /// The hash of the invite code.
        key: InviteKey,
    },
    /// A page of the users who reacted to a message with one emoji, ordered by id.
    Reactors {
        /// The `seq` of the message.
        seq: u64,
        /// The reaction.
        emoji: SmolStr,
        /// Exclusive lower bound.
        after: Option<UserId>,
        /// Maximum number of results.
        limit: u16,
    },
    /// Whether the actor has a permission. Fails like a request that needs it.
    May(Permission),
    /// Like [`Query::View`], for a tenant admin, who need not be a member. A channel lists its
    /// owners and admins.
    Details {
        /// Exclusive lower bound on user ids.
        members_after: Option<UserId>,
    },
    /// A group's owners, and then the members who could inherit it, in order. The group does not
    /// know which of them are suspended, so the node that removes an owner checks that.
    Successors {
        /// If set, the result is empty unless the actor is an owner.
        if_owner: bool,
    },
    /// Whether the actor may add a user to a conversation. Sent to that user's stream, which
    /// responds with [`Answer::Named`](super::Answer::Named).
    MayAdd {
        /// The user whose stream is queried.
        user: UserId,
    },
    /// The heads, and the part of the history that the actor can see.
    Membership,
    /// A user's profile. Anyone in the tenant may send this to that user's stream.
    Person {
        /// The user whose stream is queried.
        user: UserId,
    },
    /// A page of a [catalog](crate::directory::Catalog). Sent to each of its parts.
    People {
        /// The start of a word of the name. If it is empty, all entries match.
        begins: SmolStr,
        /// Maximum number of results.
        limit: u16,
        /// Exclusive lower bound.
        after: Option<Match>,
    },
    /// The view of a group for the directory, with no pins and no member but the actor.
    Listing {
        /// Whether the actor has a tenant admin's rights. Otherwise they must be allowed to join.
        is_admin: bool,
    },
    /// A page of a table, ordered by key. Edges may not send this query.
    Entries {
        /// The key prefix.
        prefix: SmolStr,
        /// Exclusive lower bound.
        after: Option<SmolStr>,
        /// Maximum number of results.
        limit: u16,
    },
    /// The MLS group of an encrypted conversation.
    MlsGroup,
    /// A handshake message that is stored separately from its change.
    Handshake {
        /// The `ver` of the change.
        ver: u64,
        /// The message.
        part: crate::change::HandshakePart,
    },
    /// A user's devices that have published key packages. Anyone in the tenant may send this to
    /// that user's stream.
    DeviceKeys {
        /// The user whose stream is queried.
        user: UserId,
    },
    /// Holds the conversation's later requests until this shard knows of a move. An edge sends it
    /// after a redirect, because a new owner of the destination has missed the announcement.
    Arrival {
        /// The [generation](crate::change::Home::generation) of the move.
        generation: u64,
    },
    /// Counts the members among some users. The edge decides whether the actor may know that.
    CountMembers {
        /// The users to look for.
        users: Vec<UserId>,
    },
    /// Sent by a newer node. The owner rejects it with `unknown_type`.
    Unknown(Unknown),
}

/// See [`Query::May`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Permission {
    /// To send messages.
    Post,
    /// To manage incoming webhooks, and to post through them.
    ManageHooks,
    /// To create an outgoing webhook for the conversation.
    Subscribe,
}

/// Special cases of [`Query::History`]. Each fails if its actor is not a member.
impl Query {
    /// Reads the heads and `first_seq`, with an empty page.
    #[must_use]
    pub fn heads() -> Self {
        Self::History { before: Some(1), after: None, limit: 1, notes: false }
    }

    /// Like [`Query::heads`], but the page lies beyond the head, so the owner confirms its term
    /// before it responds.
    #[must_use]
    pub fn confirmed_heads() -> Self {
        Self::History { before: None, after: Some(u64::MAX), limit: 1, notes: false }
    }

    /// Checks that the actor is a member, for a caller that needs only the error.
    #[must_use]
    pub fn membership_check() -> Self {
        Self::heads()
    }

    /// Reads the last message whose `seq` is at most this one.
    #[must_use]
    pub fn message_at_or_before(seq: u64) -> Self {
        Self::History { before: Some(seq.saturating_add(1)), after: None, limit: 1, notes: false }
    }

    /// Reads the first message after `seq`.
    #[must_use]
    pub fn message_after(seq: u64) -> Self {
        Self::History { before: None, after: Some(seq), limit: 1, notes: false }
    }
}

/// The cursor for [`Query::Recent`]: the last entry of a page. Later pages keep the order that
/// applied when the first page was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct InboxCursor {
    /// The snapshot time in Unix milliseconds: when the first page was read, or the most recent
    /// activity at that point if that is equivalent. Later activity does not affect the order.
    pub as_of_ms: u64,
    /// The conversation's last activity as of the snapshot.
    pub active_ms: u64,
    /// The conversation.
    pub conversation: ConversationId,
    /// Whether the conversation was pinned. Pinned conversations sort first.
    #[serde(default)]
    pub is_pinned: bool,
}

crate::record!(InboxCursor);

kinds! {
    Query:
    1 => History { before, after, limit; notes },
    2 => Changes { after_ver, limit },
    3 => View { members_after },
    4 => Inbox { after, limit },
    16 => Recent { after, limit; read },
    17 => ConversationCount,
    18 => Leaves { after_ms, until_ms },
    19 => InboxEntry { candidates },
    21 => Arrival { generation },
    49 => ChangesOf { user, after_ver },
    100 => Receipts { seq, since_ms },
    110 => Thread { root, before, after, limit },
    111 => Restrictions { after, limit },
    112 => Invites,
    113 => InvitePreview { key },
    114 => Reactors { seq, emoji, after, limit },
    115 => MayAdd { user },
    116 => May(permission),
    119 => Membership,
    120 => Person { user },
    121 => People { begins, limit; after },
    140 => Details { members_after },
    141 => Successors { if_owner },
    142 => CountMembers { users },
    160 => Listing { is_admin },
    180 => Threads { before, limit },
    181 => ThreadStates { conversation, roots },
    182 => FollowedThreads { after, limit },
    183 => Mentions { after, limit },
    184 => Badges,
    200 => Entries { prefix, after, limit },
    230 => MlsGroup,
    231 => Handshake { ver, part },
    232 => DeviceKeys { user },
}

numbered!(Query);
