//! The untyped form in which a store holds rows.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use smol_str::SmolStr;
use wire::limits::SEQS_PER_BUCKET;
use wire::{ClientMsgId, ConversationId, ConversationKind, Position, UserId};

use super::value;
use crate::channel::segment_of;

/// A row type, which defines the kind, key and value of its rows. Adding one requires a file in
/// this module, a [`Kind`], and a read method in the store.
pub trait Projection {
    const KIND: Kind;

    /// The type that readers decode a value into.
    type Read;

    fn partition(&self) -> Partition;

    fn key(&self) -> ClusteringKey;

    fn value(&self) -> Bytes;

    /// Decodes the result of [`Projection::value`]. Returns `None` if this version cannot decode
    /// it.
    fn read(value: &[u8]) -> Option<Self::Read>;
}

/// A [`Projection`] whose value is the serialized row with all of its fields.
pub trait WholeRow: Serialize + DeserializeOwned {
    const KIND: Kind;

    fn partition(&self) -> Partition;

    fn key(&self) -> ClusteringKey;
}

impl<T: WholeRow> Projection for T {
    const KIND: Kind = <T as WholeRow>::KIND;
    type Read = Self;

    fn partition(&self) -> Partition {
        WholeRow::partition(self)
    }

    fn key(&self) -> ClusteringKey {
        WholeRow::key(self)
    }

    fn value(&self) -> Bytes {
        value::encode(self)
    }

    fn read(value: &[u8]) -> Option<Self> {
        value::decode(value)
    }
}

/// The stored type tag of a row. Numbers must never be reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Kind {
    Facts = 0,
    Head = 1,
    LastMessage = 2,
    Member = 3,
    Message = 4,
    Change = 5,
    Dedupe = 6,
    Inbox = 7,
    ReadCursor = 8,
    Role = 9,
    Home = 10,
    Reaction = 11,
    Reactor = 12,
    Thread = 13,
    Reply = 14,
    Activity = 16,
    Consent = 17,
    ReadReceipt = 100,
    Delivered = 101,
    Mention = 102,
    Summary = 103,
    Preview = 104,
    LastMention = 105,
    LastDeleted = 106,
    LastReply = 107,
    DeletedReply = 108,
    Setting = 110,
    Pins = 111,
    Invite = 112,
    Restriction = 113,
    ReactorIndex = 114,
    Floor = 115,
    ScrubMark = 116,
    UserIndex = 117,
    ColdObject = 119,
    Profile = 120,
    Block = 121,
    Configured = 122,
    Listed = 123,
    Entry = 124,
    Closed = 125,
    Split = 126,
    MlsGroup = 130,
    MlsDevice = 131,
    Handshake = 132,
    Follower = 140,
    NewestReply = 141,
    UserThread = 142,
    UserMention = 143,
}

impl Kind {
    pub const ALL: [Self; 49] = [
        Self::Facts,
        Self::Head,
        Self::LastMessage,
        Self::Member,
        Self::Message,
        Self::Change,
        Self::Dedupe,
        Self::Inbox,
        Self::ReadCursor,
        Self::Role,
        Self::Home,
        Self::Reaction,
        Self::Reactor,
        Self::Thread,
        Self::Reply,
        Self::Activity,
        Self::Consent,
        Self::ReadReceipt,
        Self::Delivered,
        Self::Mention,
        Self::Summary,
        Self::Preview,
        Self::LastMention,
        Self::LastDeleted,
        Self::LastReply,
        Self::DeletedReply,
        Self::Setting,
        Self::Pins,
        Self::Invite,
        Self::Restriction,
        Self::ReactorIndex,
        Self::Floor,
        Self::ScrubMark,
        Self::UserIndex,
        Self::ColdObject,
        Self::Profile,
        Self::Block,
        Self::Configured,
        Self::Listed,
        Self::Entry,
        Self::Closed,
        Self::Split,
        Self::MlsGroup,
        Self::MlsDevice,
        Self::Handshake,
        Self::Follower,
        Self::NewestReply,
        Self::UserThread,
        Self::UserMention,
    ];

    #[must_use]
    pub fn code(self) -> u8 {
        self as u8
    }

    #[must_use]
    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }

    /// Returns whether a term normally writes each row of this kind only once. A store keeps every
    /// version of such rows and reads the newest. The exceptions are the row of an edited or
    /// deleted message, and the dedupe row of a `client_msg_id` that is reused after it has
    /// expired.
    #[must_use]
    pub fn is_write_once(self) -> bool {
        match self {
            Self::Facts | Self::Message | Self::Change | Self::Dedupe => true,
            Self::Head
            | Self::Profile
            | Self::LastMessage
            | Self::Member
            | Self::Inbox
            | Self::ReadCursor
            | Self::Role
            | Self::Home
            | Self::Reaction
            | Self::Reactor
            | Self::Thread
            | Self::Reply
            | Self::Activity
            | Self::ReadReceipt
            | Self::Delivered
            | Self::Mention
            | Self::Summary
            | Self::Preview
            | Self::LastDeleted
            | Self::NewestReply
            | Self::LastMention
            | Self::LastReply
            | Self::DeletedReply
            | Self::Setting
            | Self::Pins
            | Self::Floor
            | Self::ScrubMark
            | Self::UserIndex
            | Self::ColdObject
            | Self::Invite
            | Self::Restriction
            | Self::ReactorIndex
            | Self::Block
            | Self::Consent
            | Self::Follower
            | Self::UserThread
            | Self::UserMention
            | Self::Configured
            | Self::Listed
            | Self::Closed
            | Self::Split
            | Self::MlsGroup
            | Self::MlsDevice
            | Self::Handshake
            | Self::Entry => false,
        }
    }

    /// Returns whether a partition holds at most one row of this kind ([`ClusteringKey::Only`]).
    #[must_use]
    pub fn is_single(self) -> bool {
        match self {
            Self::Facts
            | Self::Head
            | Self::LastMessage
            | Self::Home
            | Self::Pins
            | Self::Floor
            | Self::ScrubMark
            | Self::Summary
            | Self::Preview
            | Self::LastDeleted
            | Self::NewestReply
            | Self::Closed
            | Self::Split
            | Self::MlsGroup
            | Self::Profile => true,
            Self::Member
            | Self::Role
            | Self::Message
            | Self::Change
            | Self::Dedupe
            | Self::Inbox
            | Self::ReadCursor
            | Self::Reaction
            | Self::Reactor
            | Self::Thread
            | Self::Reply
            | Self::Activity
            | Self::ReadReceipt
            | Self::Delivered
            | Self::Mention
            | Self::LastMention
            | Self::LastReply
            | Self::DeletedReply
            | Self::Setting
            | Self::UserIndex
            | Self::ColdObject
            | Self::Invite
            | Self::Restriction
            | Self::ReactorIndex
            | Self::Block
            | Self::Consent
            | Self::Follower
            | Self::UserThread
            | Self::UserMention
            | Self::Configured
            | Self::Listed
            | Self::MlsDevice
            | Self::Handshake
            | Self::Entry => false,
        }
    }
}

/// A partition key, which groups rows that are read and written together. A store has one table per
/// variant, not per row type.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Partition {
    /// Rows about a conversation or a user stream.
    Conversation(ConversationId),
    /// A bucket of a conversation's numbered rows, covering 2,048 numbers ([`Partition::bucket`]),
    /// or a [segment](Partition::segment) of a channel's members.
    Bucket(ConversationId, u64),
    /// Rows about one user's sends to a conversation. A store may expire them after 30 days.
    Sender(ConversationId, UserId),
}

impl Partition {
    /// Returns the partition of the row with seq or ver `n`. These numbers start at 1 and have no
    /// gaps.
    #[must_use]
    pub fn bucket(conversation: ConversationId, n: u64) -> Self {
        Self::Bucket(conversation, bucket_of(n))
    }

    /// Returns the partition of one segment of a channel's members.
    #[must_use]
    pub fn segment(channel: ConversationId, segment: u8) -> Self {
        Self::Bucket(channel, segment.into())
    }

    /// Returns the partition of a per-member row. A channel has too many members for one partition,
    /// so it is split into segments.
    #[must_use]
    pub fn of_member(conversation: ConversationId, user: &UserId) -> Self {
        if conversation.kind == ConversationKind::Channel {
            return Self::segment(conversation, segment_of(user));
        }
        Self::Conversation(conversation)
    }

    /// Returns the first number in the bucket that contains `n`.
    #[must_use]
    pub fn first_of_bucket(n: u64) -> u64 {
        bucket_of(n) * SEQS_PER_BUCKET + 1
    }

    /// Returns the last number in the bucket that contains `n`.
    #[must_use]
    pub fn last_of_bucket(n: u64) -> u64 {
        (bucket_of(n) + 1).saturating_mul(SEQS_PER_BUCKET)
    }

    #[must_use]
    pub fn conversation(&self) -> ConversationId {
        match self {
            Self::Conversation(id) | Self::Bucket(id, _) | Self::Sender(id, _) => *id,
        }
    }
}

/// Returns the number of the bucket that contains a seq or `ver`.
pub(crate) fn bucket_of(n: u64) -> u64 {
    n.saturating_sub(1) / SEQS_PER_BUCKET
}

/// Identifies and orders a row among the rows of its kind in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ClusteringKey {
    /// The only row of its kind.
    Only,
    Number(u64),
    User(UserId),
    Conversation(ConversationId),
    Send(ClientMsgId),
    /// A number nested under another number.
    Pair(u64, u64),
    /// A message's seq and an emoji.
    Reaction(u64, SmolStr),
    /// A user's reaction: the user, the message's seq and the emoji.
    Reactor(UserId, u64, SmolStr),
    /// A mentioned user and the message's seq.
    Mention(UserId, u64),
    /// A user and a device number.
    Device(UserId, u8),
    /// A segment number and a channel member in that segment.
    InSegment(u8, UserId),
    /// The key of a table entry.
    Name(SmolStr),
    /// A key that its row type has already encoded.
    Encoded(Box<[u8]>),
}

impl ClusteringKey {
    /// Returns the key of a row in [`Partition::of_member`]. Keys must be unique and ordered across
    /// all buckets, so in a channel they start with the segment.
    #[must_use]
    pub fn of_member(conversation: ConversationId, user: &UserId) -> Self {
        if conversation.kind == ConversationKind::Channel {
            return Self::InSegment(segment_of(user), user.clone());
        }
        Self::User(user.clone())
    }

    /// Returns the key prefix of a user. It includes the length, so that no other user's keys start
    /// with it.
    pub(crate) fn user_prefix(user: &UserId) -> Vec<u8> {
        let user = user.as_str().as_bytes();
        let len = u8::try_from(user.len()).expect("user ids are at most 128 bytes");
        [&[len], user].concat()
    }

    /// Encodes the key so that the bytes sort in key order.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            // Some database servers reject empty keys.
            Self::Only => vec![0],
            Self::Number(n) => n.to_be_bytes().to_vec(),
            Self::User(user) => user.as_str().as_bytes().to_vec(),
            Self::Conversation(id) => id.to_bytes().to_vec(),
            Self::Name(name) => name.as_bytes().to_vec(),
            Self::Encoded(bytes) => bytes.to_vec(),
            Self::Send(id) => id.as_str().as_bytes().to_vec(),
            Self::Pair(first, second) => [first.to_be_bytes(), second.to_be_bytes()].concat(),
            Self::Reaction(seq, emoji) => [&seq.to_be_bytes(), emoji.as_bytes()].concat(),
            Self::Reactor(user, seq, emoji) => {
                [&Self::user_prefix(user), &seq.to_be_bytes()[..], emoji.as_bytes()].concat()
            }
            Self::Mention(user, seq) => [&Self::user_prefix(user)[..], &seq.to_be_bytes()].concat(),
            Self::Device(user, number) => [&Self::user_prefix(user)[..], &[*number]].concat(),
            Self::InSegment(segment, user) => [&[*segment], user.as_str().as_bytes()].concat(),
        }
    }
}

/// Uniquely identifies a row in the store.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RowId {
    pub partition: Partition,
    pub kind: Kind,
    pub key: ClusteringKey,
}

/// A row in its stored form. If two rows have the same ID, the one with the higher stamp wins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StampedRow {
    pub id: RowId,
    pub stamp: Position,
    pub value: Bytes,
}

impl StampedRow {
    #[must_use]
    pub fn new<T: Projection>(row: &T, stamp: Position) -> Self {
        let id = RowId { partition: row.partition(), kind: T::KIND, key: row.key() };
        Self { id, stamp, value: row.value() }
    }

    /// Creates a tombstone, which hides the versions of the row up to and including its stamp.
    #[must_use]
    pub fn removal(id: RowId, stamp: Position) -> Self {
        Self { id, stamp, value: Bytes::new() }
    }

    /// Returns whether this is a [removal](Self::removal). No row type has an empty value.
    #[must_use]
    pub fn is_removal(&self) -> bool {
        self.value.is_empty()
    }

    /// Decodes the row. Returns `None` if it has another type or this version cannot decode it.
    #[must_use]
    pub fn read<T: Projection>(&self) -> Option<T::Read> {
        (self.id.kind == T::KIND).then(|| T::read(&self.value)).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_codes_round_trip() {
        for kind in Kind::ALL {
            assert_eq!(Kind::from_code(kind.code()), Some(kind));
        }
        assert_eq!(Kind::from_code(15), None);
    }

    #[test]
    fn buckets_are_contiguous_and_keys_sort_numerically() {
        for n in [1, 2047, 2048] {
            assert_eq!((Partition::first_of_bucket(n), Partition::last_of_bucket(n)), (1, 2048));
        }
        assert_eq!(Partition::last_of_bucket(2049), 4096);
        assert_eq!(Partition::last_of_bucket(u64::MAX), u64::MAX);
        let keys = [1, 255, 256, u64::MAX].map(|n| ClusteringKey::Number(n).to_bytes());
        assert!(keys.is_sorted());
    }
}
