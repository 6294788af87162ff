//! Information about shards that other cores serve, which shortens a takeover by this core and
//! confirms provisional acks. It may be missing or out of date.

use std::collections::HashMap;
use std::sync::Arc;

use conversation::shard::Lease;
use parking_lot::Mutex;
use tokio::sync::watch;
use wire::{Position, ShardId};

/// Has at most one entry for each shard of the world. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Standby(Arc<Mutex<HashMap<ShardId, Followed>>>);

#[derive(Default)]
struct Followed {
    lease: Option<Lease>,
    committed: watch::Sender<Position>,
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
        shards.entry(shard).or_default().committed.send_modify(|it| *it = mark.max(*it));
    }

    pub(crate) fn watch_committed(&self, shard: ShardId) -> watch::Receiver<Position> {
        self.0.lock().entry(shard).or_default().committed.subscribe()
    }

    /// Returns a position before which the log is committed.
    pub(crate) fn committed(&self, shard: ShardId) -> Position {
        self.0.lock().get(&shard).map(|followed| *followed.committed.borrow()).unwrap_or_default()
    }
}
