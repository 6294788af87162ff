//! The rows of an MLS group.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wire::change::{Change, HandshakePart, MlsChanged, MlsDevice, MlsGroup};
use wire::{ConversationId, Position};

use super::{ClusteringKey, Kind, Partition, RowBuilder, RowId, WholeRow};

/// The position of an encrypted conversation's group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MlsGroupRow {
    pub conversation: ConversationId,
    pub group: MlsGroup,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl WholeRow for MlsGroupRow {
    const KIND: Kind = Kind::MlsGroup;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}

/// A device that is or was in the group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MlsDeviceRow {
    pub conversation: ConversationId,
    /// The row is obsolete unless this is the group's current generation.
    pub generation: u64,
    pub device: MlsDevice,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl WholeRow for MlsDeviceRow {
    const KIND: Kind = Kind::MlsDevice;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        let mut key = ClusteringKey::user_prefix(&self.device.user);
        key.extend(self.device.device.as_str().as_bytes());
        ClusteringKey::Encoded(key.into())
    }
}

/// A handshake message that is [not stored with its change](MlsChanged::split).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandshakeRow {
    pub conversation: ConversationId,
    pub ver: u64,
    pub part: HandshakePart,
    pub message: Bytes,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl HandshakeRow {
    /// Returns the id of the row for one message of the change `ver`.
    #[must_use]
    pub fn id(conversation: ConversationId, ver: u64, part: HandshakePart) -> RowId {
        RowId::of(&Self { conversation, ver, part, message: Bytes::new(), at: Position::default() })
    }
}

impl WholeRow for HandshakeRow {
    const KIND: Kind = Kind::Handshake;

    fn partition(&self) -> Partition {
        Partition::bucket(self.conversation, self.ver)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Pair(self.ver, self.part as u64)
    }
}

impl RowBuilder {
    pub(super) fn mls(&mut self, change: &Change, changed: &MlsChanged, at: Position) {
        let (conversation, ver) = (change.conversation, change.ver);
        let (MlsChanged { group, devices, request, .. }, handshakes) = changed.split();
        for (part, message) in handshakes {
            self.put(&HandshakeRow { conversation, ver, part, message, at }, at);
        }
        for device in devices.into_iter().filter(|it| !it.user.is_erased()) {
            self.put(&MlsDeviceRow { conversation, generation: group.generation, device, at }, at);
        }
        self.put(&MlsGroupRow { conversation, group, at }, at);
        if let Some(request) = request {
            self.dedupe(change, request.seq, request.fingerprint, at);
        }
    }
}
