//! Request metrics for any store. [`crate::layer`] generates the forwarding methods. Unlike those of
//! a layer, they do not copy their arguments.

use std::sync::Arc;

use encryption::ZoneKeys;
use telemetry::requests::{STORE, Timer};
use tokio::sync::watch;
use wire::{Position, RegionId, ShardId, ZoneId};

use crate::contract::{Store, StoredRows, WriteKind};

/// Wraps a store so that its operations are counted and timed.
#[must_use]
pub fn metered(store: Arc<dyn Store>) -> Arc<dyn Store> {
    Arc::new(Metered(store))
}

pub(crate) struct Metered(pub(crate) Arc<dyn Store>);

impl Metered {
    /// The operations on the path of a message have their own label. The others share one per trait.
    pub(crate) fn start_timer(group: &str, method: &str) -> Timer {
        STORE.start(match (group, method) {
            (_, "append" | "fence" | "read_log" | "project") => method,
            ("Leases", _) => "lease",
            ("Log", _) => "log",
            ("Marks", _) => "mark",
            _ => "read",
        })
    }
}

impl Store for Metered {
    fn at(&self, region: RegionId) -> Arc<dyn Store> {
        metered(self.0.at(region))
    }

    fn local(&self) -> Arc<dyn Store> {
        metered(self.0.local())
    }

    fn rejects_writes(&self, shard: ShardId, kind: WriteKind) -> Option<String> {
        self.0.rejects_writes(shard, kind)
    }

    fn watch_committed(&self, shard: ShardId) -> Option<watch::Receiver<Position>> {
        self.0.watch_committed(shard)
    }

    fn purged_before(&self, shard: ShardId) -> Position {
        self.0.purged_before(shard)
    }

    fn zone_keys(&self, zone: ZoneId) -> Option<Arc<ZoneKeys>> {
        self.0.zone_keys(zone)
    }

    fn without_cold(&self) -> Option<Arc<dyn Store>> {
        self.0.without_cold().map(metered)
    }

    fn stored_rows(self: Arc<Self>) -> StoredRows {
        Arc::clone(&self.0).stored_rows()
    }
}
