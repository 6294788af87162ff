//! Read and delivery receipts.

use serde::{Deserialize, Serialize};

use crate::ids::{ConversationId, DeviceId, Epoch, UserId};

/// A member's cursor, to be written to the log. It covers all messages up to `seq`. For each user
/// or device the highest cursor wins, regardless of arrival order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Receipt {
    /// The conversation.
    pub conversation: ConversationId,
    /// The user.
    pub user: UserId,
    /// `true` for a read receipt, `false` for a delivery receipt.
    pub read: bool,
    /// The receiving device, or `None` if it has no id.
    pub device: Option<DeviceId>,
    /// The receipt covers all messages up to and including this `seq`.
    pub seq: u64,
    /// Whether the receipt is hidden from other members.
    pub private: bool,
    /// Whether the device was unattended. Such a delivery receipt cancels no push notification.
    #[serde(default)]
    pub away: bool,
    /// The epoch of the message `seq`, which distinguishes it from a message with the same `seq`
    /// on the other side of a fork. It is ignored in a multi-region shard.
    #[serde(default)]
    pub epoch: Epoch,
}

/// The read and delivery positions of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MemberReceipts {
    /// The user id.
    pub user_id: UserId,
    /// The highest `seq` that the member has read, counting their own messages. `None` if hidden
    /// from the requester.
    pub read_seq: Option<u64>,
    /// The highest `seq` delivered to any of the member's devices.
    pub delivered_seq: u64,
    /// The delivery position of each device that has an id.
    pub devices: Vec<(DeviceId, u64)>,
    /// Whether `read_seq` is hidden from everyone but the member.
    pub is_private: bool,
}

crate::record!(Receipt, MemberReceipts);
