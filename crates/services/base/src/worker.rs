//! Runs the services' consumers outside the cores, on the shards whose leases this node holds.
//!
//! Each zone has one [`Roster`] per consumer, updated by compare-and-swap. A worker adds itself and
//! removes the workers that gossip reports as dead. Reading the roster renews a worker's leases for
//! [`LEASE`], measured from the start of the read, and a new holder waits longer than that. A false
//! suspicion therefore moves shards, but never makes two workers run the same shard. Nothing is
//! written while the set of workers is unchanged.

mod roster;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use consumer::Consumers;
use shard_client::ShardClient;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use wire::{ShardId, ZoneId};

use self::roster::Roster;
use crate::context::ServiceContext;

const LEASE: Duration = Duration::from_secs(5);
/// Extra wait that covers clock drift and lets the previous holder write its cursor.
const MARGIN: Duration = Duration::from_millis(500);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Time after startup during which a worker removes no other workers, because gossip may not have
/// reported them yet.
const GOSSIP_WAIT: Duration = Duration::from_secs(10);

/// A handle to the worker. Cheap to clone. The worker stops with the tasks of its context.
#[derive(Clone)]
pub struct Worker {
    context: ServiceContext,
    shard_client: ShardClient,
    is_draining: Arc<AtomicBool>,
    running: watch::Sender<BTreeSet<(&'static str, ShardId)>>,
}

/// The leases that this worker holds according to the last read of a roster.
struct HeldLeases {
    epochs: BTreeMap<ShardId, u64>,
    expires_at: Instant,
}

impl HeldLeases {
    fn epoch(&self, shard: ShardId) -> Option<u64> {
        self.epochs.get(&shard).copied().filter(|_| Instant::now() < self.expires_at)
    }
}

impl Worker {
    /// Starts the worker for all zones of the node's region.
    #[must_use]
    pub fn start(context: &ServiceContext, consumers: &Consumers) -> Self {
        let ServiceContext { world, mesh, tasks, .. } = context.clone();
        let worker = Self {
            context: context.clone(),
            shard_client: ShardClient::new(world.clone(), mesh.clone(), tasks.clone()),
            is_draining: Arc::default(),
            running: watch::Sender::default(),
        };
        // A worker owns no shards, so it closes incoming channels by dropping them.
        tasks.spawn_until_stop("intake", async move { while mesh.accept().await.is_some() {} });
        for zone in world.zones_of(context.node.region) {
            let mut shards = world.all_shards();
            shards.retain(|shard| shard.zone == zone.id);
            for (name, consumer) in consumers.split() {
                let leases = watch::Sender::new(HeldLeases {
                    epochs: BTreeMap::new(),
                    expires_at: Instant::now(),
                });
                for &shard in &shards {
                    let run = worker.clone().run(name, consumer.clone(), shard, leases.subscribe());
                    tasks.spawn("consumer", run);
                }
                let renew = worker.clone().renew(name, zone.id, shards.clone(), leases);
                tasks.spawn_until_stop("leases", renew);
            }
        }
        worker
    }

    /// Returns the consumers that are currently running, each with its shard.
    #[must_use]
    pub fn running(&self) -> BTreeSet<(&'static str, ShardId)> {
        self.running.borrow().clone()
    }

    /// Leaves the rosters and waits until this worker's consumers have stopped. Draining continues
    /// if the future is dropped.
    pub async fn drain(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
        // Cannot fail, because `self` holds the sender.
        let _ = self.running.subscribe().wait_for(BTreeSet::is_empty).await;
    }

    pub fn undrain(&self) {
        self.is_draining.store(false, Ordering::Relaxed);
    }

    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    async fn renew(
        self,
        name: &'static str,
        zone: ZoneId,
        shards: Vec<ShardId>,
        leases: watch::Sender<HeldLeases>,
    ) {
        let ServiceContext { world, node, mesh, .. } = &self.context;
        let (table, started) = (self.context.zone_table(zone), Instant::now());
        let change = |roster: Option<Roster>| {
            let mut roster = roster.unwrap_or_default();
            if started.elapsed() >= GOSSIP_WAIT {
                roster.workers.retain(|worker| mesh.membership().borrow().is_alive(worker));
            }
            if self.is_draining() {
                roster.workers.remove(node);
            } else {
                roster.workers.insert(node.clone());
            }
            roster.assign(world, &shards);
            Ok(Some(roster))
        };
        loop {
            let expires_at = Instant::now() + LEASE;
            match table.update(&format!("workers/{name}"), change).await {
                Ok(roster) => {
                    let own = |&shard| Some((shard, roster.as_ref()?.lease_epoch(node, shard)?));
                    leases.send_replace(HeldLeases {
                        epochs: shards.iter().filter_map(own).collect(),
                        expires_at,
                    });
                }
                Err(refusal) => {
                    tracing::warn!(consumer = name, zone = zone.0, %refusal, "failed to renew leases, retrying");
                }
            }
            if Instant::now() > expires_at {
                // The cores may have been stopped for a restore.
                self.context.table_index(zone).reset().await;
            }
            sleep(RENEWAL_INTERVAL).await;
        }
    }

    /// Runs one consumer on one shard whenever this worker holds its lease.
    async fn run(
        self,
        name: &'static str,
        consumer: Consumers,
        shard: ShardId,
        mut leases: watch::Receiver<HeldLeases>,
    ) {
        let (stopping, mut last) = (self.context.tasks.stopping(), None);
        while let Some(Some(epoch)) =
            stopping.run_until_cancelled(acquire(&mut leases, shard, last)).await
        {
            last = Some(epoch);
            tracing::info!(consumer = name, %shard, epoch, "lease acquired, starting consumer");
            self.running.send_if_modified(|running| running.insert((name, shard)));
            let stop = stopping.child_token();
            let consume =
                consumer.run_detached(shard, &self.context.log_store, &self.shard_client, &stop);
            tokio::join!(Box::pin(consume), async {
                until_lost(&mut leases, shard, epoch).await;
                stop.cancel();
            });
            self.running.send_if_modified(|running| running.remove(&(name, shard)));
            tracing::info!(consumer = name, %shard, epoch, "lease ended, consumer stopped");
        }
    }
}

/// Waits until this worker holds the lease and the previous holder's lease has expired, then
/// returns the epoch. `waited` is an epoch for which that wait is already over. Returns `None` if
/// renewals have stopped.
async fn acquire(
    leases: &mut watch::Receiver<HeldLeases>,
    shard: ShardId,
    mut waited: Option<u64>,
) -> Option<u64> {
    loop {
        let epoch =
            leases.wait_for(|leases| leases.epoch(shard).is_some()).await.ok()?.epochs[&shard];
        if waited.replace(epoch) == Some(epoch) {
            return leases.has_changed().is_ok().then_some(epoch);
        }
        sleep(LEASE + MARGIN).await;
    }
}

async fn until_lost(leases: &mut watch::Receiver<HeldLeases>, shard: ShardId, epoch: u64) {
    loop {
        let (current, expires_at) = {
            let leases = leases.borrow_and_update();
            (leases.epoch(shard), leases.expires_at)
        };
        if current != Some(epoch)
            || !matches!(timeout_at(expires_at, leases.changed()).await, Ok(Ok(())))
        {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use topology::World;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_holder_that_cannot_renew_stops_before_the_next_one_starts() {
        let (shard, started) = (World::default_world().all_shards()[0], Instant::now());
        let lease = |epoch, expires_at| {
            watch::channel(HeldLeases { epochs: [(shard, epoch)].into(), expires_at })
        };
        let ((_cut_off, mut old), (_renews, mut new)) =
            (lease(1, started + LEASE), lease(2, started + LEASE * 9));
        tokio::select! {
            biased;
            _ = acquire(&mut new, shard, None) => panic!("two workers run one shard"),
            () = until_lost(&mut old, shard, 1) => assert!(started.elapsed() >= LEASE),
        }
        assert_eq!(acquire(&mut new, shard, None).await, Some(2));
    }
}
