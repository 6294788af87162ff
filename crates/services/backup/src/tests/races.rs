//! Changes that happen at chosen points of a backup.

use std::sync::atomic::{AtomicUsize, Ordering};

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::log::LogRow;
use conversation::shard::Lease;
use store::{Bulk, ExportPage, Layer, Layered, StoreError};
use wire::change::{Home, MovedIn, MovedOut};

use super::*;

/// Commits a frame after the scan has read the head of [`SHARD`] and some of its rows.
struct WritesDuringScan {
    below: Arc<dyn Bulk>,
    store: Arc<dyn Store>,
    pages: AtomicUsize,
    purges: bool,
}

#[boxed_async]
impl Bulk for WritesDuringScan {
    fn format(&self) -> &'static str {
        self.below.format()
    }

    async fn export(
        &self,
        class: Durability,
        cursor: Option<Vec<u8>>,
    ) -> Result<ExportPage, StoreError> {
        if class == SHARD.durability && self.pages.fetch_add(1, Ordering::SeqCst) == 1 {
            commit(&self.store, SHARD, 3).await;
            if self.purges {
                trim(&self.store, 4).await;
            }
        }
        self.below.export(class, cursor).await
    }

    async fn import(&self, rows: Bytes) -> Result<(), StoreError> {
        self.below.import(rows).await
    }

    async fn put_lease(&self, shard: ShardId, lease: &Lease) -> Result<(), StoreError> {
        self.below.put_lease(shard, lease).await
    }
}

#[tokio::test]
async fn a_write_during_the_scan_is_restored_whole_even_if_its_frame_is_trimmed() {
    for purges in [false, true] {
        let mut site = Site::used().await;
        let (below, store) = (site.zone.bulk.clone(), site.zone.raw.clone());
        site.zone.bulk = Arc::new(WritesDuringScan { below, store, pages: 0.into(), purges });
        site.back_up().await;
        site.restored().await.assert_frames(SHARD, 4).await;
    }
}

/// Moves a conversation to [`REMOTE`] during the second pass, from an owner whose clock is ahead.
struct MovesDuringCut {
    below: Arc<dyn Store>,
    reads: Arc<AtomicUsize>,
}

#[boxed_async]
impl Layer for MovesDuringCut {
    fn below(&self) -> &Arc<dyn Store> {
        &self.below
    }

    fn over(&self, below: Arc<dyn Store>) -> Self {
        Self { below, reads: self.reads.clone() }
    }

    async fn read_log(
        &self,
        shard: ShardId,
        from: Slot,
        limit: usize,
    ) -> Result<Vec<LogRow>, StoreError> {
        if shard == REMOTE && self.reads.fetch_add(1, Ordering::SeqCst) == 1 {
            let (here, epoch_base) = (Home { generation: 1, shard }, Epoch(1));
            let left = Event::MovedOut(MovedOut { to: here, head_seq: 0, tenures: vec![] });
            let arrived =
                Event::MovedIn(MovedIn { here, from: SHARD, epoch_base, tenures: vec![] });
            append(&self.below, SHARD, &frame(SHARD, 3, u64::MAX, |_| left.clone())).await;
            append(&self.below, SHARD, &frame(SHARD, 4, u64::MAX, message)).await;
            append(&self.below, REMOTE, &frame(REMOTE, 3, 1, |_| arrived.clone())).await;
        }
        self.below.read_log(shard, from, limit).await
    }
}

#[tokio::test]
async fn a_cut_has_both_halves_of_a_move_despite_clock_skew_but_nothing_later() {
    let site = Site::used().await;
    let layer = MovesDuringCut { below: site.zone.raw.clone(), reads: Arc::default() };
    let store: Arc<dyn Store> = Arc::new(Layered(layer));
    let (_, cuts) = crate::cut::find(&site.zone, &store).await.unwrap();
    let end = |shard| cuts.iter().find(|cut| cut.shard == shard).unwrap().end.slot;
    assert_eq!([end(SHARD), end(REMOTE)], [Slot(4); 2]);
}

#[tokio::test]
async fn the_shards_of_a_lost_region_are_backed_up_from_a_follower_with_a_warning() {
    let site = Site::used().await;
    site.stores.kill(REMOTE.home);
    let summary = site.back_up().await;
    assert!(summary.warnings[0].contains("us-east"), "{summary:?}");
    site.restored().await.assert_frames(REMOTE, 3).await;
}
