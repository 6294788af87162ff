//! The contract of every store. `core-region` accesses a store only through these traits.
//!
//! | trait | data | written |
//! |---|---|---|
//! | [`Leases`] | shard ownership, process liveness, region failover | conditionally |
//! | [`Log`] | the fence and the frames of a shard | at the shard's quorum, on disk |
//! | [`Marks`] | how far a shard is projected, acknowledged, consumed and followed | at the shard's quorum |
//! | [`Projections`] | the read models derived from committed frames | at the shard's quorum, in memory |
//!
//! [`Store`] combines all four, as seen from one region. Operations originate in that region and
//! must reach the *shard's quorum*, which depends on its durability. For multi-region shards it is
//! a majority of the zone's regions. For single-region shards it is the handle's own region, or
//! another region selected with [`Store::at`].
//!
//! Every unconditionally written row carries a stamp. When a row is written twice, the higher stamp
//! wins regardless of arrival order. Every write is therefore idempotent, and a late write from a
//! replaced owner has no effect.
//!
//! Methods that return [`Cas`](conversation::shard::Cas) are conditional writes. A majority of the
//! zone decides them, regardless of durability. Only [`Leases`] has conditional writes.

mod bulk;
mod leases;
mod log;
mod marks;
mod projections;
mod purge;
mod rows;

use std::sync::Arc;

use encryption::ZoneKeys;
use tokio::sync::watch;
use wire::{Position, RegionId, ShardId, ZoneId};

pub use self::bulk::{Bulk, ExportPage, ExportedRow};
pub use self::leases::{CoreKey, Leases};
pub use self::log::Log;
pub use self::marks::{Mark, Marks, ShardGroup};
pub use self::projections::{
    ConversationRef, Followers, Heads, InboxLine, Projections, ReactionKey, ReactorPage, ScanPage,
};
pub use self::purge::{Purge, PurgeOutcome, SettledLog};
pub use self::rows::{ROWS_MAX, Rows};

/// Decides whether a write may use the reserve of a nearly full disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// Adds content.
    Ordinary,
    /// Frees space, or is needed to sign in and do so.
    Essential,
}

/// One region's view of a store.
///
/// All methods are cancel safe in the following sense: a dropped write may or may not take effect,
/// as after [`StoreError::Unknown`], and a dropped read has no effect.
pub trait Store: Leases + Log + Marks + Projections + 'static {
    /// Returns a view that accesses single-region shards at the quorum of `region`. Salvage uses it
    /// to read the frames that a lost region left behind. If the region is outside a shard's zone,
    /// operations fail with [`StoreError::NotInZone`].
    fn at(&self, region: RegionId) -> Arc<dyn Store>;

    /// Returns a view that accesses shards of both durabilities at the quorum of the handle's own
    /// region, so that reads never cross regions. Reads return only the rows that have been
    /// replicated here, and some rows may never arrive. The caller must check for gaps.
    fn local(&self) -> Arc<dyn Store>;

    /// Returns a human-readable reason if new writes to this shard should be rejected now. Performs
    /// no I/O. Writes in progress may still complete, as may the writes needed to keep serving:
    /// leases, fences, progress marks and projection rows.
    ///
    /// A store that cannot detect such conditions returns `None`.
    fn rejects_writes(&self, _shard: ShardId, _kind: WriteKind) -> Option<String> {
        None
    }

    /// Returns the highest [`Mark::Committed`] that has been written since the store was opened, or
    /// `None` if this handle does not track it. It is only a hint for when to read the mark: the
    /// write may have failed or still be replicating, and a cancelled write is not reported.
    fn watch_committed(&self, _shard: ShardId) -> Option<watch::Receiver<Position>> {
        None
    }

    /// Returns the position before which frames must not be projected again, because a
    /// [purge](Log::purge) may have dropped the removals that hide their rows. Performs no I/O.
    fn purged_before(&self, shard: ShardId) -> Position;

    /// Returns the keys with which this handle [encrypts](crate::encrypted()) a zone's data, or
    /// `None` if it stores plaintext. Services use them for the zone's files.
    fn zone_keys(&self, zone: ZoneId) -> Option<Arc<ZoneKeys>>;

    /// Returns a view that omits the rows of cold history, or `None` if this one already does. The
    /// caller must check for gaps.
    fn without_cold(&self) -> Option<Arc<dyn Store>> {
        None
    }

    /// Returns the untyped rows beneath all layers except encryption.
    #[doc(hidden)]
    fn stored_rows(self: Arc<Self>) -> StoredRows;
}

/// A handle that lets encryption and cold history sit below the decoding of rows.
pub struct StoredRows(pub Arc<dyn Rows>);

impl StoredRows {
    /// Wraps the row storage of a store.
    #[must_use]
    pub fn new(rows: Arc<dyn Rows>) -> Self {
        Self(rows)
    }
}

/// An error from a store operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Too few replicas were reachable. Nothing was written.
    #[error("{reachable} of {needed} replicas of zone {} can be reached", zone.0)]
    Unavailable {
        /// The zone of the replicas.
        zone: ZoneId,
        /// Number of replicas that the quorum requires.
        needed: usize,
        /// Number of replicas that responded.
        reachable: usize,
    },
    /// The write was sent, but too few replicas confirmed it. It may take effect now, later, or
    /// never. The caller may retry the same write unchanged.
    #[error("too few replicas confirmed the write: its outcome is unknown")]
    Unknown,
    /// A replica holds corrupt data, and the other replicas could not compensate. Nothing was
    /// written.
    #[error("the replica in {} is damaged: {detail}", region.0)]
    Corrupt {
        /// The region of the replica.
        region: RegionId,
        /// Description of the corruption.
        detail: String,
    },
    /// The servers failed a read, or did not finish a scan in time. It can be repeated from the
    /// same cursor.
    #[error("the database failed a read: {detail}")]
    ScanFailed {
        /// The table, and the error of the server or the driver.
        detail: String,
    },
    /// The database responded, but rejected a statement because of a permission, a limit or its
    /// schema. A retry fails until that is corrected. Other parts of a write may have taken effect.
    #[error("the database rejected a statement: {detail}")]
    Rejected {
        /// The error of the server or the driver.
        detail: String,
    },
    /// No intact copy of an object of cold history could be read. Other rows are not affected.
    #[error("cold history is unavailable: {detail}")]
    ColdUnavailable {
        /// The key of the object, and the error of its last copy.
        detail: String,
    },
    /// This handle's region was killed, or its store was closed. A write may have taken effect.
    #[error("the store is closed")]
    Closed,
    /// The handle's region, or the region it addresses, may not hold data of this zone. Nothing was
    /// written.
    #[error("region {} is not in zone {}", region.0, zone.0)]
    NotInZone {
        /// The region that is outside the zone.
        region: RegionId,
        /// The shard's zone.
        zone: ZoneId,
    },
}

impl StoreError {
    /// Replaces [`Self::ColdUnavailable`] with an empty result.
    ///
    /// # Errors
    /// Returns every other error.
    pub fn default_if_cold<T: Default>(self) -> Result<T, Self> {
        if matches!(self, Self::ColdUnavailable { .. }) { Ok(T::default()) } else { Err(self) }
    }

    /// Returns whether the failed operation may still have changed the stored state.
    #[must_use]
    pub fn may_have_written(&self) -> bool {
        match self {
            Self::Unknown | Self::Rejected { .. } | Self::Closed => true,
            Self::Unavailable { .. }
            | Self::ScanFailed { .. }
            | Self::ColdUnavailable { .. }
            | Self::Corrupt { .. }
            | Self::NotInZone { .. } => false,
        }
    }
}
