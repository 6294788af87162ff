//! Changes that happen at chosen points of a backup.

use std::sync::atomic::{AtomicUsize, Ordering};

use boxed_async::boxed_async;
use conversation::log::LogRow;
use conversation::projection::StampedRow;
use conversation::shard::{Lease, Voters};
use store::{Bulk, ExportPage, Layer, Layered, StoreError};
use wire::change::{Home, Joined, MovedIn, StreamPosition, UserEvent};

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

    async fn import(&self, rows: Vec<StampedRow>) -> Result<(), StoreError> {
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

/// Raises the revision of cold history during the first scan, which then finds no rows.
struct MovesDuringScan {
    below: Arc<dyn Bulk>,
    revision: cold_history::catalogue::Revision,
}

#[boxed_async]
impl Bulk for MovesDuringScan {
    async fn export(
        &self,
        class: Durability,
        cursor: Option<Vec<u8>>,
    ) -> Result<ExportPage, StoreError> {
        if class == SHARD.durability && self.revision.read().await? == 0 {
            self.revision.raise_to(1).await?;
            return Ok(ExportPage { rows: Vec::new(), next: None });
        }
        self.below.export(class, cursor).await
    }

    async fn import(&self, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        self.below.import(rows).await
    }

    async fn put_lease(&self, shard: ShardId, lease: &Lease) -> Result<(), StoreError> {
        self.below.put_lease(shard, lease).await
    }
}

#[tokio::test]
async fn a_backup_starts_again_if_rows_move_to_cold_history_during_its_scan() {
    let mut site = Site::used().await;
    let revision = compliance::cold::revision(&site.zone.raw, &site.zone.zone);
    site.zone.bulk = Arc::new(MovesDuringScan { below: site.zone.bulk.clone(), revision });
    site.back_up().await;
    let restored = site.restored().await;
    restored.assert_frames(SHARD, 3).await;
    assert_eq!(restored.zone.cold_revision().await, Ok(1));
    let shard = compliance::backup_owner::status_shard(&site.zone.zone);
    let hold = store::Mark::Consumer("cold-history-hold".into());
    assert!(site.zone.raw.mark(shard, &hold).await.unwrap().is_some(), "it pauses the purge");
}

/// During the second pass, commits a frame in [`SHARD`], whose clock is ahead, and then its effect
/// in [`REMOTE`].
struct WritesDuringCut {
    effect: Event,
    below: Arc<dyn Store>,
    reads: Arc<AtomicUsize>,
}

#[boxed_async]
impl Layer for WritesDuringCut {
    fn below(&self) -> &Arc<dyn Store> {
        &self.below
    }

    fn over(&self, below: Arc<dyn Store>) -> Self {
        Self { below, reads: self.reads.clone(), effect: self.effect.clone() }
    }

    async fn read_log(
        &self,
        shard: ShardId,
        from: Slot,
        limit: usize,
    ) -> Result<Vec<LogRow>, StoreError> {
        if shard == REMOTE && self.reads.fetch_add(1, Ordering::SeqCst) == 1 {
            append(&self.below, SHARD, &frame(SHARD, 3, u64::MAX, message)).await;
            append(&self.below, SHARD, &frame(SHARD, 4, u64::MAX, message)).await;
            let mut effect = frame(SHARD, 4, 1, |_| self.effect.clone());
            effect.changes.truncate(1);
            append(&self.below, REMOTE, &LogFrame { slot: Slot(3), ..effect }).await;
        }
        self.below.read_log(shard, from, limit).await
    }
}

#[tokio::test]
async fn a_cut_has_the_cause_of_a_move_or_an_inbox_entry_despite_clock_skew_but_nothing_later() {
    let (here, epoch_base) = (Home { generation: 1, shard: REMOTE }, Epoch(1));
    let arrived = MovedIn { here, from: SHARD, epoch_base, tenures: vec![], followed_ms: None };
    let since = StreamPosition { epoch: Epoch(1), ver: 4 * PER_FRAME };
    let joined =
        Joined { conversation: group(SHARD), name: None, joined_seq: 0, at_ver: since.ver, since };
    for effect in [Event::MovedIn(arrived), Event::User(UserEvent::Joined(joined))] {
        let site = Site::used().await;
        let layer = WritesDuringCut { below: site.zone.raw.clone(), reads: Arc::default(), effect };
        let store: Arc<dyn Store> = Arc::new(Layered(layer));
        let (_, cuts) = crate::cut::find(&site.zone, &store).await.unwrap();
        let end = |shard| cuts.iter().find(|cut| cut.shard == shard).unwrap().end.slot;
        assert_eq!([end(SHARD), end(REMOTE)], [Slot(4); 2]);
    }
}

/// Hides the fourth frame from the zone's quorum, which on CQL need not intersect the voters (V6).
struct LaggingQuorum {
    below: Arc<dyn Store>,
    /// The view of a voter is derived in two steps, `local` and `at`.
    steps: u8,
}

#[boxed_async]
impl Layer for LaggingQuorum {
    fn below(&self) -> &Arc<dyn Store> {
        &self.below
    }

    fn over(&self, below: Arc<dyn Store>) -> Self {
        Self { below, steps: self.steps + 1 }
    }

    async fn read_log(
        &self,
        shard: ShardId,
        from: Slot,
        limit: usize,
    ) -> Result<Vec<LogRow>, StoreError> {
        let mut rows = self.below.read_log(shard, from, limit).await?;
        rows.retain(|row| self.steps == 2 || row.at.slot < Slot(3));
        Ok(rows)
    }
}

#[tokio::test]
async fn a_frame_that_a_fast_takeover_has_projected_is_copied_from_its_voters() {
    let mut site = Site::used().await;
    let below = site.zone.raw.clone();
    let mut lease = below.lease(SHARD).await.unwrap();
    let observed = lease.clone();
    let voters = Voters::new(site.zone.zone.regions.clone()).unwrap();
    lease.acting.as_mut().unwrap().fence_mode = FenceMode::Votes(voters);
    let swapped = below.swap_lease(SHARD, &observed, &lease).await.unwrap();
    assert!(swapped == conversation::shard::Cas::Applied);
    let voted = frame(SHARD, 3, 1, message);
    append(&below, SHARD, &voted).await;
    below.project(SHARD, project(&voted)).await.unwrap();
    site.zone.raw = Arc::new(Layered(LaggingQuorum { below, steps: 0 }));
    site.back_up().await;
    site.restored().await.assert_frames(SHARD, 4).await;
}

#[tokio::test]
async fn the_shards_of_a_lost_region_are_backed_up_from_a_follower_with_a_warning() {
    let site = Site::used().await;
    site.stores.kill(REMOTE.home);
    let summary = site.back_up().await;
    assert!(summary.warnings[0].contains("us-east"), "{summary:?}");
    site.restored().await.assert_frames(REMOTE, 3).await;
}
