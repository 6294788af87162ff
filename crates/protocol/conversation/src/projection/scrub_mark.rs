use serde::{Deserialize, Serialize};
use wire::{ConversationId, Position};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// Records that everything which the changes up to `ver` superseded has been scrubbed. The scrubber
/// writes this row directly, stamped with `ver`. Losing it only causes work to be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubMarkRow {
    pub conversation: ConversationId,
    pub ver: u64,
    /// The log position of that change. The mark is void if a fork has replaced the change.
    pub at: Position,
}

impl WholeRow for ScrubMarkRow {
    const KIND: Kind = Kind::ScrubMark;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}
