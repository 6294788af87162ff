//! Chooses the node of a deployment that ships a zone, by a heartbeat in the store.
//!
//! Two nodes may both lead for a moment. That is safe, because only one of them can write each
//! shipment. The epoch of the heartbeat is the term, and its slot has the leader's random number
//! above the count of its beats. The highest mark wins.

use std::sync::Arc;
use std::time::Duration;

use compliance::backup_owner::status_shard;
use store::{Mark, Store, StoreError, shipping};
use tokio::time::{Instant, sleep};
use topology::World;
use topology::world::Zone;
use wire::{Position, ShardId, Slot};

use crate::cut::serving_region;

const BEAT_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A leader is replaced after this long without a beat.
const SILENCE_MAX: Duration = Duration::from_secs(4);
/// The highest count of beats, which means that the leader has resigned.
const RESIGNED: u64 = (1 << 24) - 1;

/// A node's part in the choice of the one that ships a zone.
pub struct Election {
    store: Arc<dyn Store>,
    world: Arc<World>,
    shard: ShardId,
}

fn heartbeat() -> Mark {
    Mark::Consumer("shipper".into())
}

fn beat(term: Position, count: u64) -> Position {
    Position { slot: Slot((term.slot.0 & !RESIGNED) | count), ..term }
}

impl Election {
    #[must_use]
    pub fn new(store: Arc<dyn Store>, world: Arc<World>, zone: &Zone) -> Self {
        Self { store, world, shard: status_shard(zone) }
    }

    async fn read(&self) -> Result<Position, StoreError> {
        Ok(self.store.mark(self.shard, &heartbeat()).await?.unwrap_or_default())
    }

    /// A failed write is like a late one.
    async fn write(&self, at: Position) {
        _ = self.store.write_mark(self.shard, &heartbeat(), at).await;
    }

    /// Waits until this node leads, and returns its term.
    pub(crate) async fn win(&self) -> Position {
        let (mut seen, mut since) = (Position::default(), Instant::now());
        loop {
            match self.read().await {
                Ok(at) if at == seen => {
                    let is_vacant = at == Position::default() || at == beat(at, RESIGNED);
                    if is_vacant || since.elapsed() > SILENCE_MAX {
                        let slot = Slot(u64::from(rand::random::<u16>()) * (RESIGNED + 1));
                        let term = Position { epoch: at.epoch.next(), slot };
                        self.write(term).await;
                        sleep(POLL_INTERVAL).await;
                        if self.read().await == Ok(term) {
                            return term;
                        }
                    }
                    sleep(BEAT_INTERVAL / 2).await;
                }
                found => {
                    (seen, since) = (found.unwrap_or(seen), Instant::now());
                    sleep(POLL_INTERVAL).await;
                }
            }
        }
    }

    /// Keeps a term alive, and returns when it has ended.
    pub(crate) async fn until_replaced(&self, term: Position) {
        for count in 1..RESIGNED {
            self.write(beat(term, count)).await;
            sleep(BEAT_INTERVAL).await;
            if self.read().await.is_ok_and(|at| beat(at, 0) > term) {
                return;
            }
        }
    }

    pub(crate) async fn resign(&self, term: Position) {
        self.write(beat(term, RESIGNED)).await;
    }

    /// Waits until the leader has shipped the frames that are acknowledged now.
    pub(super) async fn until_shipped(&self) -> anyhow::Result<()> {
        let cursor = Mark::Consumer(shipping::CURSOR.into());
        let mut ends = Vec::new();
        for shard in self.world.all_shards().into_iter().filter(|it| it.zone == self.shard.zone) {
            let lease = self.store.lease(shard).await?;
            let region = serving_region(shard, &lease);
            let store = region.map_or_else(|| self.store.clone(), |region| self.store.at(region));
            match service::log_end(&store, shard, &lease).await {
                Ok(end) => ends.push((shard, store, end)),
                // Nothing can be shipped from a region that is down.
                Err(StoreError::Unavailable { .. }) if region.is_some() => {}
                Err(error) => return Err(error.into()),
            }
        }
        for (shard, store, end) in ends {
            while store.mark(shard, &cursor).await?.unwrap_or_default().slot < end {
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}
