//! The argument and the result of [`Log::purge`](super::Log::purge).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use conversation::projection::RowId;
use conversation::shard::Starts;
use wire::{Position, RegionId, ShardId, ZoneId};

/// Returns the plaintext of a stored value, or `None` if it cannot be decrypted.
type Decrypt = Arc<dyn Fn(&RowId, Bytes) -> Option<Bytes> + Send + Sync>;

/// A request to purge the replicas of a zone.
#[derive(Clone)]
pub struct Purge {
    /// The zone to purge.
    pub zone: ZoneId,
    /// The shards whose logs may be trimmed.
    pub logs: Vec<SettledLog>,
    pub(crate) has_all_logs: bool,
    /// The current time, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// The time by which dedupe rows have expired. It lags after a jump of the clock.
    pub expiry_ms: u64,
    /// Whether an erasure waits for this purge.
    pub has_erasures: bool,
    pub(crate) decrypt: Decrypt,
}

impl Purge {
    /// Creates a request. Removals are dropped only if `logs` has every shard of the zone, because
    /// a conversation may have been in any of them.
    #[must_use]
    pub fn new(zone: ZoneId, logs: Vec<SettledLog>, has_all_logs: bool, now_ms: u64) -> Self {
        Self {
            zone,
            logs,
            has_all_logs,
            now_ms,
            expiry_ms: now_ms,
            has_erasures: false,
            decrypt: Arc::new(|_, value| Some(value)),
        }
    }
}

/// A shard that has no open fork, and whose checkpoint and follower marks have durably reached
/// `end`. No takeover or follower reads the frames before that position again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettledLog {
    /// The shard.
    pub shard: ShardId,
    /// The starts of its terms, up to the epoch of `end`.
    pub starts: Starts,
    /// The last sealed epoch, and the first slot that may not be projected yet.
    pub end: Position,
}

impl SettledLog {
    /// Returns whether a row was written by an earlier term but never became part of the log. Such
    /// a row may lie beyond the end, where trimming does not reach it.
    #[must_use]
    pub fn is_void(&self, at: Position) -> bool {
        at.epoch < self.end.epoch && !self.starts.owns(at)
    }
}

/// The result of a purge. A region that is neither purged nor failed still holds data that it can
/// drop only together with the other regions, or through the operator's commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PurgeOutcome {
    /// The regions whose files hold nothing that was deleted or replaced, or has expired.
    pub purged: Vec<RegionId>,
    /// The regions that could not be purged, with the reason.
    pub failed: BTreeMap<RegionId, String>,
    /// Shell commands and comments, if the operator has to compact an external database.
    pub commands: Vec<String>,
}
