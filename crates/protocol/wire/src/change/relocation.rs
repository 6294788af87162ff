//! Moving a conversation between shards.

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, ShardId, Slot};

/// The shard that holds a conversation. Of two placements of one conversation, the one with the
/// higher `generation` is more recent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Home {
    /// Number of times the conversation has moved. 0 means that it is in its original shard.
    pub generation: u64,
    /// The shard.
    pub shard: ShardId,
}

/// See [`Event::MovedOut`](super::Event::MovedOut).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MovedOut {
    /// The destination.
    pub to: Home,
    /// The `seq` of the latest message, or 0 if there is none.
    pub head_seq: u64,
    /// The most recent shards that held the conversation, oldest first and including this one: all
    /// in which the outcome of a send may still be looked up. Only set for single-region
    /// conversations, because multi-region shards never fork.
    pub tenures: Vec<Tenure>,
    /// The time of an automatic move, in Unix milliseconds. `None` for an operator's move.
    #[serde(default)]
    pub followed_ms: Option<u64>,
}

/// See [`Event::MovedIn`](super::Event::MovedIn).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MovedIn {
    /// The new placement.
    pub here: Home,
    /// The source shard.
    pub from: ShardId,
    /// From this change on, the client-visible epoch is this value plus the shard's epoch. It
    /// equals the epoch of [`Event::MovedOut`](super::Event::MovedOut), so the visible epoch keeps
    /// increasing.
    pub epoch_base: Epoch,
    /// See [`MovedOut::tenures`].
    pub tenures: Vec<Tenure>,
    /// See [`MovedOut::followed_ms`].
    #[serde(default)]
    pub followed_ms: Option<u64>,
}

/// A period that a conversation spent in one shard, and the part of that shard's log that is valid.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Tenure {
    /// The shard.
    pub shard: ShardId,
    /// Exclusive lower bound of the client-visible epochs in this period.
    pub after: Epoch,
    /// Inclusive upper bound of the client-visible epochs in this period.
    pub until: Epoch,
    /// When the period ended, in Unix milliseconds.
    pub ended_ts_ms: u64,
    /// The first slot of each of the shard's epochs when the period ended. Rows written in any
    /// other epoch are invalid.
    pub starts: Vec<(Epoch, Slot)>,
}

crate::record!(MovedOut, MovedIn, Tenure);
