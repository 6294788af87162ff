//! The rows of closures and scrubs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wire::change::{Closed, RowPartition, RowWrite, Scrubbed};
use wire::{ConversationId, Position, TenantId};

use super::message::seq_of;
use super::row::{ClusteringKey, Kind, Partition, Projection, RowId, StampedRow, WholeRow};
use super::{MessageRow, RowBuilder};

/// Marks an erased user's stream, or an erased group or channel. It is never removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedRow {
    pub conversation: ConversationId,
    pub tenant: TenantId,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl ClosedRow {
    pub(super) fn new(conversation: ConversationId, closed: &Closed, at: Position) -> Self {
        Self { conversation, tenant: closed.tenant.clone(), at }
    }
}

impl WholeRow for ClosedRow {
    const KIND: Kind = Kind::Closed;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}

impl RowBuilder {
    pub(super) fn scrubbed(
        &mut self,
        conversation: ConversationId,
        scrub: &Scrubbed,
        at: Position,
    ) {
        self.has_scrubs = true;
        // Later rows must follow these instead of replacing earlier ones in place.
        self.index.clear();
        for sent in &scrub.messages {
            if let Some(seq) = seq_of(sent) {
                self.put(&MessageRow { conversation, seq, change: sent.bytes().clone() }, at);
            }
        }
        for write in &scrub.rows {
            // Only a newer node stores or reads a row of an unknown kind.
            let Some(kind) = Kind::from_code(write.kind) else { continue };
            let partition = match &write.partition {
                RowPartition::Conversation => Partition::Conversation(conversation),
                RowPartition::Bucket(n) => Partition::Bucket(conversation, *n),
                RowPartition::Sender(user) => Partition::Sender(conversation, user.clone()),
            };
            let id = RowId { partition, kind, key: ClusteringKey::Encoded(write.key[..].into()) };
            // `at` is above the stamp of every receipt.
            let stamp = write.up_to.unwrap_or(at);
            self.rows.push(match write.value.clone() {
                Some(value) => StampedRow { id, stamp, value },
                None => StampedRow::removal(id, stamp),
            });
        }
    }

    /// Returns the rows. If a scrub and a later change in its frame write the same row, they have
    /// the same stamp, so only the later one may reach the store.
    pub(super) fn finish(self) -> Vec<StampedRow> {
        if !self.has_scrubs {
            return self.rows;
        }
        let mut newest: BTreeMap<_, StampedRow> = BTreeMap::new();
        for row in self.rows {
            let id = (row.id.partition.clone(), row.id.kind, row.id.key.to_bytes());
            if newest.get(&id).is_none_or(|other| other.stamp <= row.stamp) {
                newest.insert(id, row);
            }
        }
        newest.into_values().collect()
    }
}

impl RowId {
    pub(crate) fn of<T: Projection>(row: &T) -> Self {
        Self { partition: row.partition(), kind: T::KIND, key: row.key() }
    }

    /// Returns the write that removes this row.
    pub(crate) fn removal(&self) -> RowWrite {
        let partition = match &self.partition {
            Partition::Conversation(_) => RowPartition::Conversation,
            Partition::Bucket(_, n) => RowPartition::Bucket(*n),
            Partition::Sender(_, user) => RowPartition::Sender(user.clone()),
        };
        let (kind, key) = (self.kind.code(), self.key.to_bytes().into());
        RowWrite { partition, kind, key, value: None, up_to: None }
    }

    /// Derives a row's id from its value. Returns `None` if the value cannot be decoded or does not
    /// contain the key.
    #[must_use]
    pub fn from_value(kind: Kind, value: &[u8]) -> Option<Self> {
        fn id<T: WholeRow>(value: &[u8]) -> Option<RowId> {
            T::read(value).map(|row| RowId::of(&row))
        }
        match kind {
            Kind::Facts => id::<super::FactsRow>(value),
            Kind::Head => id::<super::HeadRow>(value),
            Kind::LastMessage => id::<super::LastMessageRow>(value),
            Kind::Member => id::<super::MemberRow>(value),
            Kind::Inbox => id::<super::InboxRow>(value),
            Kind::ReadCursor => id::<super::ReadCursorRow>(value),
            Kind::Role => id::<super::RoleRow>(value),
            Kind::Home => id::<super::HomeRow>(value),
            Kind::Reaction => id::<super::ReactionRow>(value),
            Kind::Reactor => id::<super::ReactorRow>(value),
            Kind::Thread => id::<super::ThreadRow>(value),
            Kind::Reply => id::<super::ReplyRow>(value),
            Kind::Follower => id::<super::FollowerRow>(value),
            Kind::NewestReply => id::<super::NewestReplyRow>(value),
            Kind::UserThread => id::<super::UserThreadRow>(value),
            Kind::UserMention => id::<super::UserMentionRow>(value),
            Kind::Consent => id::<super::ConsentRow>(value),
            Kind::Activity => id::<super::ActivityRow>(value),
            Kind::ReadReceipt => id::<super::ReadReceiptRow>(value),
            Kind::Delivered => id::<super::DeliveredRow>(value),
            Kind::Mention => id::<super::MentionRow>(value),
            Kind::Summary => id::<super::SummaryRow>(value),
            Kind::Preview => id::<super::PreviewRow>(value),
            Kind::LastMention => id::<super::LastMentionRow>(value),
            Kind::LastDeleted => id::<super::LastDeletedRow>(value),
            Kind::LastReply => id::<super::LastReplyRow>(value),
            Kind::DeletedReply => id::<super::DeletedReplyRow>(value),
            Kind::Setting => id::<super::SettingRow>(value),
            Kind::Pins => id::<super::PinsRow>(value),
            Kind::Invite => id::<super::InviteRow>(value),
            Kind::Restriction => id::<super::RestrictionRow>(value),
            Kind::ReactorIndex => id::<super::ReactorIndexRow>(value),
            Kind::Profile => id::<super::ProfileRow>(value),
            Kind::Block => id::<super::BlockRow>(value),
            Kind::Configured => id::<super::ConfiguredRow>(value),
            Kind::Listed => id::<super::ListedRow>(value),
            Kind::Entry => id::<super::EntryRow>(value),
            Kind::Split => id::<super::SplitRow>(value),
            Kind::Closed => id::<ClosedRow>(value),
            Kind::Floor => id::<super::FloorRow>(value),
            Kind::ColdObject => id::<super::ColdObjectRow>(value),
            Kind::ScrubMark => id::<super::ScrubMarkRow>(value),
            Kind::UserIndex => id::<super::UserIndexRow>(value),
            Kind::MlsGroup => id::<super::MlsGroupRow>(value),
            Kind::MlsDevice => id::<super::MlsDeviceRow>(value),
            Kind::Handshake => id::<super::HandshakeRow>(value),
            Kind::Message => {
                let sent = MessageRow::read(value)?;
                let seq = seq_of(&sent)?;
                let partition = Partition::bucket(sent.conversation, seq);
                Some(Self { partition, kind, key: ClusteringKey::Number(seq) })
            }
            Kind::Change | Kind::Dedupe => None,
        }
    }
}
