use serde::{Deserialize, Serialize};
use wire::change::Setting;
use wire::{ConversationId, Epoch, Position};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// A group setting. There is one row for each setting that has ever been changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingRow {
    pub conversation: ConversationId,
    pub setting: Setting,
    /// The epoch in which the change was originally decided. See
    /// [`SettingsChanged::recovered_from`](wire::change::SettingsChanged::recovered_from).
    pub epoch: Epoch,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
    /// The time of the change, in Unix milliseconds. Releases up to 0.3.0 did not record it.
    #[serde(default)]
    pub ts_ms: u64,
}

impl WholeRow for SettingRow {
    const KIND: Kind = Kind::Setting;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Number(self.setting.kind().into())
    }
}
