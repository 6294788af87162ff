//! The cell keys of projection rows.
//!
//! A key consists of the zone (2 bytes), the kind (1), the conversation (23), for sender partitions
//! the length of the user id (1) and the id, and finally the clustering key. The bucket does not
//! affect the order and follows from the clustering key, so it is omitted.

use conversation::projection::{ClusteringKey, ColdObjectRow, DeliveredRow, Kind, Partition};
use wire::{ConversationId, ConversationKind, UserId, ZoneId};

const CONVERSATION_BYTES: usize = 23;

/// Returns the key prefix of all rows of a kind in a zone.
pub(crate) fn kind_prefix(zone: ZoneId, kind: Kind) -> [u8; 3] {
    let [high, low] = zone.0.to_be_bytes();
    [high, low, kind.code()]
}

/// Returns the key prefix of the rows of a kind in a partition.
pub(crate) fn prefix(kind: Kind, partition: &Partition) -> Vec<u8> {
    let conversation = partition.conversation();
    let mut key = Vec::with_capacity(40);
    key.extend_from_slice(&kind_prefix(conversation.shard.zone, kind));
    key.extend_from_slice(&conversation.to_bytes());
    match partition {
        Partition::Conversation(_) | Partition::Bucket(..) => {}
        Partition::Sender(_, sender) => {
            let sender = sender.as_str().as_bytes();
            key.push(u8::try_from(sender.len()).expect("user ids are at most 128 bytes"));
            key.extend_from_slice(sender);
        }
    }
    key
}

pub(crate) fn key(kind: Kind, partition: &Partition, clustering_key: &ClusteringKey) -> Vec<u8> {
    let mut key = prefix(kind, partition);
    key.extend_from_slice(&clustering_key.to_bytes());
    key
}

/// The inverse of [`key`]. Returns the partition, the kind and the encoded clustering key.
pub(crate) fn parse(cell_key: &[u8]) -> Option<(Partition, Kind, &[u8])> {
    let (&[_, _, code], rest) = cell_key.split_first_chunk::<3>()?;
    let (id, mut key) = rest.split_at_checked(CONVERSATION_BYTES)?;
    let id = ConversationId::from_bytes(id).ok()?;
    let kind = Kind::from_code(code)?;
    let bucket = |key: &[u8]| Some(Partition::bucket(id, u64::from_be_bytes(*key.first_chunk()?)));
    let partition = match kind {
        Kind::Dedupe => {
            let (sender, rest) = split_user(key)?;
            key = rest;
            Partition::Sender(id, UserId::new(std::str::from_utf8(sender).ok()?).ok()?)
        }
        Kind::Message
        | Kind::Change
        | Kind::Reaction
        | Kind::ReactorIndex
        | Kind::Thread
        | Kind::Reply
        | Kind::DeletedReply
        | Kind::Follower
        | Kind::Handshake => bucket(key)?,
        Kind::Reactor | Kind::Mention => bucket(split_user(key)?.1)?,
        Kind::UserIndex => Partition::Bucket(id, u64::from_be_bytes(*key.first_chunk()?)),
        Kind::ColdObject => ColdObjectRow::partition_of(id),
        Kind::Delivered => DeliveredRow::partition_of(id),
        Kind::Member
        | Kind::Role
        | Kind::ReadCursor
        | Kind::ReadReceipt
        | Kind::LastMention
        | Kind::LastReply => {
            // The first byte of `EVERYONE` is above every segment number.
            if id.kind == ConversationKind::Channel && key != UserId::EVERYONE.as_bytes() {
                Partition::segment(id, *key.first()?)
            } else {
                Partition::Conversation(id)
            }
        }
        Kind::Facts
        | Kind::Head
        | Kind::LastMessage
        | Kind::Inbox
        | Kind::Home
        | Kind::Activity
        | Kind::Consent
        | Kind::Summary
        | Kind::Preview
        | Kind::LastDeleted
        | Kind::Setting
        | Kind::Pins
        | Kind::Invite
        | Kind::Restriction
        | Kind::Floor
        | Kind::ScrubMark
        | Kind::Profile
        | Kind::Block
        | Kind::Configured
        | Kind::Listed
        | Kind::Entry
        | Kind::Closed
        | Kind::Split
        | Kind::NewestReply
        | Kind::UserThread
        | Kind::UserMention
        | Kind::MlsGroup
        | Kind::MlsDevice => Partition::Conversation(id),
    };
    Some((partition, kind, key))
}

/// Splits off a user id that is preceded by its length.
fn split_user(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&length, rest) = key.split_first()?;
    rest.split_at_checked(length.into())
}
