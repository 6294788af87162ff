//! Finds the tenant of a change. A message that is indexed without it is hidden from `app:` for good,
//! so a lookup outlasts any outage.

use std::sync::Arc;
use std::time::Duration;

use service::Cache;
use store::{Mark, Store, StoreError};
use tasks::Backoff;
use wire::change::{Change, Event};
use wire::{ConversationId, Durability, Position, ShardId, TenantId};

const CACHED_MAX: usize = 65_536;
const CACHE_TTL: Duration = Duration::from_secs(600);

pub(super) struct Tenants {
    store: Arc<dyn Store>,
    cache: Cache<ConversationId, Option<TenantId>>,
}

enum Lookup {
    Found(TenantId),
    NotProjected,
    Gone,
}

impl Tenants {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Self { store, cache: Cache::new(CACHED_MAX, CACHE_TTL) }
    }

    /// Returns `None` only if the conversation no longer exists. `cursor` follows the change's frame.
    pub(super) async fn get(
        &self,
        change: &Change,
        shard: ShardId,
        cursor: Position,
    ) -> Option<TenantId> {
        let load = async {
            if let Event::Created(created) = &change.event {
                return Ok(Some(created.tenant.clone()));
            }
            Ok(Box::pin(self.poll(change.conversation, shard, cursor)).await)
        };
        // A conversation that a fork has discarded can be created again with the same ID.
        self.cache.get_matching(change.conversation, Option::is_some, load).await.ok().flatten()
    }

    async fn poll(&self, id: ConversationId, shard: ShardId, cursor: Position) -> Option<TenantId> {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
        loop {
            match self.read(id, shard, cursor).await {
                Ok(Lookup::Found(tenant)) => return Some(tenant),
                Ok(Lookup::Gone) => return None,
                Ok(Lookup::NotProjected) => {}
                Err(error) => tracing::debug!(%shard, %error, "failed to read a tenant, retrying"),
            }
            backoff.pause().await;
        }
    }

    async fn read(
        &self,
        id: ConversationId,
        shard: ShardId,
        cursor: Position,
    ) -> Result<Lookup, StoreError> {
        let mut is_projected = false;
        let serving_region = async {
            let lease = self.store.lease(shard).await?;
            let serving = lease.acting.filter(|_| shard.durability == Durability::Region);
            let source = serving.map_or_else(|| self.store.clone(), |it| self.store.at(it.region));
            // Read the mark first, so that the rows include everything before it.
            let checkpoint = source.mark(shard, &Mark::Checkpoint).await?.unwrap_or_default();
            // A fork shortens the part of the log that will ever be projected.
            is_projected = lease.starts.bound(checkpoint) >= lease.starts.bound(cursor);
            Ok(source)
        };
        let tenant = service::stored_tenant(&*self.store, id, serving_region).await?;
        let absent = if is_projected { Lookup::Gone } else { Lookup::NotProjected };
        Ok(tenant.map_or(absent, Lookup::Found))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use conversation::log::LogFrame;
    use conversation::projection::project;
    use conversation::shard::{FenceMode, Nonce};
    use store::conformance::{REGIONS, zones};
    use store::simulated::{Crash, FaultProfile, Simulated, SimulatedOptions};
    use tokio::time::timeout;
    use wire::change::{Created, Scrubbed};
    use wire::{ConversationKind, Epoch, RegionId, Slot, UserId, ZoneId};

    use super::*;

    const SHARD: ShardId =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
    const CURSOR: Position = Position { epoch: Epoch(1), slot: Slot(5) };
    const OUTAGE: Duration = Duration::from_secs(600);

    fn change(event: Event) -> Change {
        let conversation =
            ConversationId { kind: ConversationKind::Group, shard: SHARD, unique: [1; 16] };
        Change { conversation, ver: 1, epoch: Epoch(1), ts_ms: 1, event }
    }

    fn creation() -> Change {
        let (tenant, by) = (TenantId::new("shop").unwrap(), UserId::app());
        change(Event::Created(Created {
            tenant,
            name: None,
            by,
            members: Vec::new(),
            follows_members: false,
        }))
    }

    async fn start_term(store: &dyn Store, epoch: u64, start: u64, checkpoint: u64) {
        let (node, previous) = ("r1/core/1".parse().unwrap(), Epoch(epoch - 1));
        let _ = store.claim(SHARD, previous, &node, Nonce(1), FenceMode::Lease).await.unwrap();
        let _ = store.seal(SHARD, Epoch(epoch), Nonce(1), Slot(start)).await.unwrap();
        let at = Position { epoch: Epoch(epoch), slot: Slot(checkpoint) };
        store.write_mark(SHARD, &Mark::Checkpoint, at).await.unwrap();
    }

    /// Returns a store whose second term has this start and checkpoint, and a reader in another region.
    async fn after_takeover(start: u64, checkpoint: u64) -> (Simulated, Tenants) {
        let (regions, fault_profile) = (REGIONS.to_vec(), FaultProfile::calm());
        let options =
            SimulatedOptions { seed: 1, regions, zones: zones(), fault_profile, sync_all: false };
        let stores = Simulated::new(options);
        start_term(&*stores.store(SHARD.home), 1, 0, 0).await;
        start_term(&*stores.store(SHARD.home), 2, start, checkpoint).await;
        let tenants = Tenants::new(stores.store(RegionId(2)));
        (stores, tenants)
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_outlasts_a_late_projection_and_an_outage() {
        let (stores, tenants) = after_takeover(5, 2).await;
        let later = change(Event::Scrubbed(Scrubbed::default()));
        let mut lookup = pin!(tenants.get(&later, SHARD, CURSOR));
        timeout(OUTAGE, &mut lookup).await.unwrap_err();
        stores.crash(SHARD.home, Crash::Process);
        timeout(OUTAGE, &mut lookup).await.unwrap_err();
        stores.restart(SHARD.home);
        stores.cut(SHARD.home, RegionId(2));
        let (changes, receipts) = (vec![creation().into()], Vec::new());
        let frame = LogFrame { epoch: Epoch(1), slot: Slot(3), ts_ms: 1, changes, receipts };
        stores.store(SHARD.home).project(SHARD, project(&frame)).await.unwrap();
        timeout(OUTAGE, &mut lookup).await.unwrap_err();
        stores.heal(SHARD.home, RegionId(2));
        assert_eq!(timeout(OUTAGE, lookup).await.unwrap().unwrap().as_str(), "shop");
    }

    #[tokio::test(start_paused = true)]
    async fn a_removed_or_forked_conversation_causes_no_wait_and_may_return() {
        for end in [5, 2] {
            let (_stores, tenants) = after_takeover(end, end).await;
            let later = change(Event::Scrubbed(Scrubbed::default()));
            let lookup = || timeout(Duration::from_secs(1), tenants.get(&later, SHARD, CURSOR));
            assert_eq!(lookup().await.unwrap(), None);
            tenants.get(&creation(), SHARD, CURSOR).await.unwrap();
            assert_eq!(lookup().await.unwrap().unwrap().as_str(), "shop");
        }
    }
}
