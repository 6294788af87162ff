//! Edits, deletions, pins and reactions.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::StreamPosition;
use crate::ids::{ClientMsgId, Epoch, UserId};
use crate::message::Message;

/// See [`Event::Revised`](super::Event::Revised).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Revised {
    /// The updated message with its [`revision`](Message::revision). A deleted message has no
    /// content.
    pub message: Message,
    /// The `ver` of the original send.
    pub sent_ver: u64,
    /// The epoch of the original send.
    pub sent_epoch: Epoch,
    /// When the original send was ordered, in Unix milliseconds.
    pub sent_ts_ms: u64,
    /// The idempotency key of the edit or deletion.
    pub client_msg_id: ClientMsgId,
    /// Hash of the request. A retry has the same fingerprint.
    pub fingerprint: u64,
    /// The remaining pins, if the deleted message was pinned.
    #[serde(default)]
    pub pins: Option<Vec<u64>>,
    /// Media ids of the attachments that a deletion removed.
    #[serde(default)]
    pub detached: Vec<SmolStr>,
    /// If this change was salvaged from a lost region, the position at which it was first
    /// committed.
    #[serde(default)]
    pub recovered_from: Option<StreamPosition>,
    /// One bit for each index of the message's `mentions` that this edit has added. Unlike a list
    /// of users, it leaves nothing for an erasure to remove.
    #[serde(default)]
    pub added_mentions: u64,
}

const _: () = assert!(crate::limits::MENTIONS <= u64::BITS as usize);

impl Revised {
    /// Returns the users whom the message mentions now, but did not mention before.
    pub fn newly_mentioned(&self) -> impl Iterator<Item = &UserId> {
        let mentions = self.message.draft.mentions.iter().zip(0..u64::BITS);
        mentions
            .filter(|(_, index)| self.added_mentions & (1_u64 << *index) != 0)
            .map(|(user, _)| user)
    }
}

/// See [`Event::Reacted`](super::Event::Reacted).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Reacted {
    /// The `seq` of the message.
    pub seq: u64,
    /// The user who made the request.
    pub by: UserId,
    /// The reaction.
    pub emoji: SmolStr,
    /// `true` adds the reaction, `false` removes it.
    pub active: bool,
    /// Number of users with this reaction on the message after the change.
    pub count: u32,
    /// The idempotency key of this change.
    pub client_msg_id: ClientMsgId,
    /// Hash of the request. A retry has the same fingerprint.
    pub fingerprint: u64,
    /// The sender of the message.
    pub author: UserId,
    /// The `client_msg_id` of the message. Unlike `seq`, it is preserved when the message is
    /// recovered.
    pub sent_as: ClientMsgId,
    /// If this change was salvaged from a lost region, the position at which it was first
    /// committed.
    #[serde(default)]
    pub recovered_from: Option<StreamPosition>,
    /// How often all reactions of this kind have been removed from the message, including by this
    /// change. Reactions of an earlier generation no longer count.
    #[serde(default)]
    pub generation: u32,
    /// Whose reactions an admin or owner removed. `None` if `by` changed their own reaction.
    #[serde(default)]
    pub removed: Option<Reactors>,
}

impl Reacted {
    /// Returns the user whose reaction changed, or `None` if everyone's was removed.
    #[must_use]
    pub fn reactor(&self) -> Option<&UserId> {
        match &self.removed {
            None => Some(&self.by),
            Some(Reactors::User(user)) => Some(user),
            Some(Reactors::All) => None,
        }
    }
}

/// The users whose reactions an admin or owner removes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reactors {
    /// One user.
    User(UserId),
    /// Everyone who reacted with the emoji.
    All,
}

/// See [`Event::Pinned`](super::Event::Pinned).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Pinned {
    /// The `seq` of the message.
    pub seq: u64,
    /// The user who pinned or unpinned the message.
    pub by: UserId,
    /// `true` pins the message, `false` unpins it.
    pub pinned: bool,
    /// All pinned messages after this change, in the order in which they were pinned.
    pub pins: Vec<u64>,
    /// The sender of the message.
    pub author: UserId,
    /// The `client_msg_id` of the message. Unlike `seq`, it is preserved when the message is
    /// recovered.
    pub sent_as: ClientMsgId,
    /// If this change was salvaged from a lost region, the position at which it was first
    /// committed.
    #[serde(default)]
    pub recovered_from: Option<StreamPosition>,
}

crate::record!(Revised, Reacted, Pinned);
