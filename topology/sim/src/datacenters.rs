//! The simulated store, with one replica per region. The replicas run on a separate machine, so
//! that an operation continues when the node that started it is killed or paused. Nodes access them
//! through a [`remote`] handle.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::dedupe::DedupeEntry;
use conversation::log::LogRow;
use conversation::projection::StampedRow;
use conversation::shard::{Cas, FenceMode, Lease, Nonce};
use store::simulated::{FaultProfile, Simulated, SimulatedOptions};
use store::{Layer, Layered, Mark, Operation, Store, StoreError};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use topology::World;
use wire::{ClientMsgId, ConversationId, Epoch, NodeId, Position, RegionId, ShardId, Slot, UserId};

use crate::mutant::{Mutant, Mutation};

/// Creates an empty replica for each region of `world`, with the world's delays between them.
#[must_use]
pub fn replicas(world: &World, seed: u64) -> Simulated {
    let regions: Vec<RegionId> = world.regions.iter().map(|region| region.id).collect();
    let zones = world.zones.iter().map(|zone| (zone.id, zone.regions.clone())).collect();
    let micros = Duration::from_micros;
    let fault_profile = FaultProfile {
        delay: micros(100)..micros(400),
        sync: micros(200)..micros(1_500),
        ..FaultProfile::calm()
    };
    let store = Simulated::new(SimulatedOptions {
        seed,
        regions: regions.clone(),
        zones,
        fault_profile,
        sync_all: true,
    });
    for (from, to) in regions.iter().flat_map(|from| regions.iter().map(move |to| (*from, *to))) {
        if from != to {
            store.set_delay(from, to, world.delay(from, to));
        }
    }
    store
}

/// Returns a handle to the region's `store` whose operations run on `runtime`. If `mutation` is
/// set, it is applied on that runtime too.
#[must_use]
pub fn remote(
    region: RegionId,
    store: Arc<dyn Store>,
    runtime: Handle,
    mutation: Option<Arc<Mutation>>,
) -> Arc<dyn Store> {
    let store = match mutation {
        Some(mutation) => {
            Arc::new(Layered(Mutated { region, store, mutation, is_regional: false }))
        }
        None => store,
    };
    Arc::new(Layered(Remote { store, runtime }))
}

/// A store layer that runs every operation on another runtime.
struct Remote {
    store: Arc<dyn Store>,
    runtime: Handle,
}

#[boxed_async]
impl Layer for Remote {
    fn below(&self) -> &Arc<dyn Store> {
        &self.store
    }

    fn over(&self, store: Arc<dyn Store>) -> Self {
        Self { store, runtime: self.runtime.clone() }
    }

    async fn run<T: Send + 'static>(&self, operation: Operation<T>) -> Result<T, StoreError> {
        let (result_tx, result_rx) = oneshot::channel();
        self.runtime.spawn(async move {
            // The caller may have been dropped.
            let _ = result_tx.send(operation.await);
        });
        result_rx.await.unwrap_or(Err(StoreError::Closed))
    }
}

/// The state of one node's connection to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreLink {
    Up,
    /// See [`Fault::NoStore`](crate::fault::Fault::NoStore).
    Down,
    /// See [`Fault::SlowStore`](crate::fault::Fault::SlowStore).
    Slow {
        delay: Duration,
        above_bytes: usize,
    },
}

/// Returns a handle to `store` whose operations cross `link`, and are counted in `requests`.
#[must_use]
pub fn over_link(
    store: Arc<dyn Store>,
    link: watch::Receiver<StoreLink>,
    requests: Arc<AtomicU64>,
) -> Arc<dyn Store> {
    Arc::new(Layered(Linked { store, link, requests }))
}

/// A store layer that applies the faults of a node's connection.
struct Linked {
    store: Arc<dyn Store>,
    link: watch::Receiver<StoreLink>,
    requests: Arc<AtomicU64>,
}

impl Linked {
    /// Waits until a request with this payload has reached the store.
    async fn send(&self, bytes: usize) -> Result<(), StoreError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let mut link = self.link.clone();
        let state = *link.borrow_and_update();
        match state {
            StoreLink::Down => {
                tokio::time::sleep(FaultProfile::calm().statement_timeout).await;
                return Err(StoreError::Unknown);
            }
            StoreLink::Slow { delay, above_bytes } if above_bytes == 0 || bytes > above_bytes => {
                let _ = tokio::time::timeout(delay, link.changed()).await;
            }
            StoreLink::Slow { .. } | StoreLink::Up => {}
        }
        Ok(())
    }
}

#[boxed_async]
impl Layer for Linked {
    fn below(&self) -> &Arc<dyn Store> {
        &self.store
    }

    fn over(&self, store: Arc<dyn Store>) -> Self {
        Self { store, link: self.link.clone(), requests: self.requests.clone() }
    }

    async fn run<T: Send + 'static>(&self, operation: Operation<T>) -> Result<T, StoreError> {
        self.send(0).await?;
        operation.await
    }

    async fn append(&self, shard: ShardId, at: Position, frame: Bytes) -> Result<(), StoreError> {
        self.send(frame.len()).await?;
        self.store.append(shard, at, frame).await
    }

    async fn project(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        self.send(rows.iter().map(|row| row.value.len()).sum()).await?;
        self.store.project(shard, rows).await
    }
}

/// A store layer that breaks the store's contract as the mutation specifies.
struct Mutated {
    region: RegionId,
    store: Arc<dyn Store>,
    mutation: Arc<Mutation>,
    /// Whether this is a view of one region's replica.
    is_regional: bool,
}

#[boxed_async]
impl Layer for Mutated {
    fn below(&self) -> &Arc<dyn Store> {
        &self.store
    }

    fn over(&self, store: Arc<dyn Store>) -> Self {
        Self { region: self.region, store, mutation: Arc::clone(&self.mutation), is_regional: true }
    }

    async fn claim(
        &self,
        shard: ShardId,
        observed: Epoch,
        owner: &NodeId,
        nonce: Nonce,
        fence_mode: FenceMode,
    ) -> Result<Cas, StoreError> {
        self.mutation.record_claim(self.region, shard, observed);
        self.store.claim(shard, observed, owner, nonce, fence_mode).await
    }

    async fn seal(
        &self,
        shard: ShardId,
        epoch: Epoch,
        nonce: Nonce,
        start: Slot,
    ) -> Result<Cas, StoreError> {
        let store = Arc::clone(&self.store);
        self.mutation.seal(store, self.region, shard, epoch, (nonce, start)).await
    }

    async fn swap_lease(
        &self,
        shard: ShardId,
        observed: &Lease,
        next: &Lease,
    ) -> Result<Cas, StoreError> {
        if observed.sealed && self.mutation.is(Mutant::OpeningIgnored) {
            // A correct owner may be this slow to record its term too.
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
        self.store.swap_lease(shard, observed, next).await
    }

    async fn write_fence(&self, shard: ShardId, epoch: Epoch) -> Result<(), StoreError> {
        let (store, mutation) = (Arc::clone(&self.store), Arc::clone(&self.mutation));
        mutation.write_fence(store, self.region, shard, epoch).await
    }

    async fn fence(&self, shard: ShardId) -> Result<Epoch, StoreError> {
        self.mutation.fence(Arc::clone(&self.store), shard).await
    }

    async fn append(&self, shard: ShardId, at: Position, frame: Bytes) -> Result<(), StoreError> {
        if self.is_regional && self.mutation.is(Mutant::VoteBeforeWrite) {
            let store = Arc::clone(&self.store);
            tokio::spawn(async move { store.append(shard, at, frame).await });
            return Ok(());
        }
        self.mutation.append(Arc::clone(&self.store), self.region, shard, at, frame).await
    }

    async fn read_log(
        &self,
        shard: ShardId,
        from: Slot,
        limit: usize,
    ) -> Result<Vec<LogRow>, StoreError> {
        match self.mutation.tail(self.region, shard, from, limit) {
            Some(tail) => Ok(tail),
            None => self.store.read_log(shard, from, limit).await,
        }
    }

    async fn mark(&self, shard: ShardId, mark: &Mark) -> Result<Option<Position>, StoreError> {
        match self.mutation.mark(self.region, shard, mark) {
            Some(early) => Ok(early),
            None if *mark == Mark::Opening && self.mutation.is(Mutant::OpeningIgnored) => Ok(None),
            None => self.store.mark(shard, mark).await,
        }
    }

    async fn dedupe(
        &self,
        id: ConversationId,
        sender: &UserId,
        client_msg_id: &ClientMsgId,
    ) -> Result<Option<DedupeEntry>, StoreError> {
        if self.mutation.is(Mutant::DedupeForgotten) {
            return Ok(None);
        }
        self.store.dedupe(id, sender, client_msg_id).await
    }
}
