//! Information about shards that other cores serve, which shortens a takeover by this core. It may
//! be missing or out of date.

use std::collections::HashMap;
use std::sync::Arc;

use conversation::shard::Lease;
use parking_lot::Mutex;
use wire::{Position, ShardId};

/// Has at most one entry for each shard of the world. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Standby(Arc<Mutex<HashMap<ShardId, Followed>>>);

#[derive(Default)]
struct Followed {
    lease: Option<Lease>,
    committed: Position,
}

impl Standby {
    pub(crate) fn set_lease(&self, shard: ShardId, lease: Lease) {
        self.0.lock().entry(shard).or_default().lease = Some(lease);
    }

    /// Removes the lease row, so that an outdated one can spoil only one claim.
    pub(crate) fn take_lease(&self, shard: ShardId) -> Option<Lease> {
        self.0.lock().get_mut(&shard)?.lease.take()
    }

    pub(crate) fn raise_committed(&self, shard: ShardId, mark: Position) {
        let mut shards = self.0.lock();
        let committed = &mut shards.entry(shard).or_default().committed;
        *committed = mark.max(*committed);
    }

    /// Returns a position before which the log is committed.
    pub(crate) fn committed(&self, shard: ShardId) -> Position {
        self.0.lock().get(&shard).map(|followed| followed.committed).unwrap_or_default()
    }
}
