//! Runs the consumers of services outside the cores, on the shards whose leases this node holds.
//!
//! Each zone has a [`Roster`] for each consumer, changed by compare-and-swap. A worker enters itself,
//! and removes workers that gossip holds dead. A read of the roster renews a worker's leases for
//! [`LEASE`] from when it asked, and a new holder waits longer than that. So a wrong suspicion moves
//! shards, and does not make two workers run one. While nobody comes or goes, nothing is written.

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
use crate::site::Site;

const LEASE: Duration = Duration::from_secs(5);
/// For clock rates that differ, and for the last holder to write its cursor.
const MARGIN: Duration = Duration::from_millis(500);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// A worker that has just started has not heard of the others yet, and removes none.
const GOSSIP_WAIT: Duration = Duration::from_secs(10);

/// Cheap to clone. It ends with the tasks of its site.
#[derive(Clone)]
pub struct Worker {
    site: Site,
    shard_client: ShardClient,
    is_draining: Arc<AtomicBool>,
    running: watch::Sender<BTreeSet<(&'static str, ShardId)>>,
}

/// What the last read of a roster allows this worker.
struct Held {
    epochs: BTreeMap<ShardId, u64>,
    until: Instant,
}

impl Held {
    fn epoch(&self, shard: ShardId) -> Option<u64> {
        self.epochs.get(&shard).copied().filter(|_| Instant::now() < self.until)
    }
}

impl Worker {
    /// For all zones of the site's region.
    #[must_use]
    pub fn start(site: &Site, consumers: &Consumers) -> Self {
        let Site { world, mesh, tasks, .. } = site.clone();
        let worker = Self {
            site: site.clone(),
            shard_client: ShardClient::new(world.clone(), mesh.clone(), tasks.clone()),
            is_draining: Arc::default(),
            running: watch::Sender::default(),
        };
        // A worker serves no shard: dropped, these channels end.
        tasks.spawn_until_stop("intake", async move { while mesh.accept().await.is_some() {} });
        for zone in world.zones_of(site.node.region) {
            let mut shards = world.all_shards();
            shards.retain(|shard| shard.zone == zone.id);
            for (name, consumer) in consumers.each() {
                let held =
                    watch::Sender::new(Held { epochs: BTreeMap::new(), until: Instant::now() });
                for &shard in &shards {
                    let run = worker.clone().run(name, consumer.clone(), shard, held.subscribe());
                    tasks.spawn("consumer", run);
                }
                let renew = worker.clone().renew(name, zone.id, shards.clone(), held);
                tasks.spawn_until_stop("leases", renew);
            }
        }
        worker
    }

    /// Which consumer runs on which shard now.
    #[must_use]
    pub fn running(&self) -> BTreeSet<(&'static str, ShardId)> {
        self.running.borrow().clone()
    }

    /// Leaves the rosters, and resolves when its consumers have ended. Dropped, it goes on draining.
    pub async fn drain(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
        // `self` holds the sender.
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
        held: watch::Sender<Held>,
    ) {
        let Site { world, node, mesh, .. } = &self.site;
        let (table, started) = (self.site.zone_table(zone), Instant::now());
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
            let until = Instant::now() + LEASE;
            match table.update(&format!("workers/{name}"), change).await {
                Ok(roster) => {
                    let own = |&shard| Some((shard, roster.as_ref()?.held_by(node, shard)?));
                    held.send_replace(Held {
                        epochs: shards.iter().filter_map(own).collect(),
                        until,
                    });
                }
                Err(refusal) => {
                    tracing::warn!(consumer = name, zone = zone.0, %refusal, "leases not renewed, retrying");
                }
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
        mut held: watch::Receiver<Held>,
    ) {
        let (stopping, mut last) = (self.site.tasks.stopping(), None);
        while let Some(Some(epoch)) =
            stopping.run_until_cancelled(acquire(&mut held, shard, last)).await
        {
            last = Some(epoch);
            tracing::info!(consumer = name, %shard, epoch, "lease acquired, consumer starts");
            self.running.send_if_modified(|running| running.insert((name, shard)));
            let stop = stopping.child_token();
            let consume = consumer.run_detached(shard, &self.site.store, &self.shard_client, &stop);
            tokio::join!(Box::pin(consume), async {
                until_lost(&mut held, shard, epoch).await;
                stop.cancel();
            });
            self.running.send_if_modified(|running| running.remove(&(name, shard)));
            tracing::info!(consumer = name, %shard, epoch, "lease ended, consumer stopped");
        }
    }
}

/// Waits for a lease, and until that of the holder before has expired. `waited`: an epoch for which
/// it has. None when renewals have ended.
async fn acquire(
    held: &mut watch::Receiver<Held>,
    shard: ShardId,
    mut waited: Option<u64>,
) -> Option<u64> {
    loop {
        let epoch = held.wait_for(|held| held.epoch(shard).is_some()).await.ok()?.epochs[&shard];
        if waited.replace(epoch) == Some(epoch) {
            return held.has_changed().is_ok().then_some(epoch);
        }
        sleep(LEASE + MARGIN).await;
    }
}

async fn until_lost(held: &mut watch::Receiver<Held>, shard: ShardId, epoch: u64) {
    loop {
        let (now, until) = {
            let held = held.borrow_and_update();
            (held.epoch(shard), held.until)
        };
        if now != Some(epoch) || !matches!(timeout_at(until, held.changed()).await, Ok(Ok(()))) {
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
        let (shard, began) = (World::default_world().all_shards()[0], Instant::now());
        let held = |epoch, until| watch::channel(Held { epochs: [(shard, epoch)].into(), until });
        let ((_cut_off, mut old), (_renews, mut new)) =
            (held(1, began + LEASE), held(2, began + LEASE * 9));
        tokio::select! {
            biased;
            _ = acquire(&mut new, shard, None) => panic!("two workers run one shard"),
            () = until_lost(&mut old, shard, 1) => assert!(began.elapsed() >= LEASE),
        }
        assert_eq!(acquire(&mut new, shard, None).await, Some(2));
    }
}
