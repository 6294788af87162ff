//! Full backups that continue an interrupted one.

use std::sync::atomic::{AtomicUsize, Ordering};

use boxed_async::boxed_async;
use conversation::projection::StampedRow;
use conversation::shard::Lease;
use store::{Bulk, ExportPage, StoreError};

use super::*;
use crate::create::discard;
use crate::repository::found;

/// More than a segment.
const FILE_BYTES: usize = 5 << 20;

/// Counts the scans of [`SHARD`]'s class, and fails once when a segment of rows has been exported.
struct FailsOnce {
    below: Arc<dyn Bulk>,
    bytes: AtomicUsize,
    scans: AtomicUsize,
}

#[boxed_async]
impl Bulk for FailsOnce {
    async fn export(
        &self,
        class: Durability,
        cursor: Option<Vec<u8>>,
    ) -> Result<ExportPage, StoreError> {
        let is_start = class == SHARD.durability && cursor.is_none();
        let scans = self.scans.fetch_add(usize::from(is_start), Ordering::SeqCst);
        if scans == 1 && self.bytes.load(Ordering::SeqCst) >= 4 << 20 {
            self.bytes.store(0, Ordering::SeqCst);
            return Err(StoreError::Closed);
        }
        let page = self.below.export(class, cursor).await?;
        self.bytes.fetch_add(postcard::to_stdvec(&page.rows).unwrap().len(), Ordering::SeqCst);
        Ok(page)
    }

    async fn import(&self, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        self.below.import(rows).await
    }

    async fn put_lease(&self, shard: ShardId, lease: &Lease) -> Result<(), StoreError> {
        self.below.put_lease(shard, lease).await
    }
}

fn long_message(seq: u64) -> Event {
    let Event::Message(short) = message(seq) else { unreachable!() };
    let draft = Draft::text(short.draft.client_msg_id.clone(), "x".repeat(6_000).as_str());
    Event::Message(Message { draft, ..short })
}

/// Returns a site whose first backup has failed during its scan, and which has changed since.
async fn interrupted() -> (Site, Arc<FailsOnce>) {
    let mut site = Site::used().await;
    for slot in 3..13 {
        commit_frame(&site.zone.raw, SHARD, frame(SHARD, slot, 1, long_message)).await;
    }
    site.put_file("m/large", vec![7; FILE_BYTES]).await;
    site.put_file("m/gone", vec![8; FILE_BYTES]).await;
    let below = site.zone.bulk.clone();
    let bulk = Arc::new(FailsOnce { below, bytes: 0.into(), scans: 0.into() });
    site.zone.bulk = bulk.clone();
    site.back_up_to(&site.repository).await.unwrap_err();
    commit(&site.zone.raw, SHARD, 13).await;
    site.zone.places[0].storage.delete(&"m/gone".into()).await.unwrap();
    (site, bulk)
}

#[tokio::test]
async fn the_next_backup_copies_only_what_an_interrupted_one_has_left() {
    let (site, bulk) = Box::pin(interrupted()).await;
    let id = site.back_up().await.backup_id;
    assert_eq!(bulk.scans.load(Ordering::SeqCst), 1);
    let keys = site.repository.list(&format!("backups/{id}")).await.unwrap();
    assert!(!keys.iter().any(|key| key.contains("/files-")), "{keys:?}");

    let later = tasks::clock::unix_time() + 40 * DAY;
    assert!(prune(&site.repository, 35 * DAY, &at(later)).await.unwrap().deleted.is_empty());
    let restored = site.restored().await;
    restored.assert_frames(SHARD, 14).await;
    restored.assert_frames(REMOTE, 3).await;
    assert!(restored.file("m/large").await == Some(vec![7; FILE_BYTES]));
    assert!(restored.file("m/gone").await.is_none());

    trim(&site.zone.raw, 14).await;
    site.back_up().await;
    assert_eq!(prune(&site.repository, 35 * DAY, &at(later)).await.unwrap().deleted.len(), 2);
}

#[tokio::test]
async fn a_backup_starts_anew_after_a_purge_or_damage_to_the_interrupted_one() {
    for purges in [true, false] {
        let (site, bulk) = Box::pin(interrupted()).await;
        if purges {
            trim(&site.zone.raw, 14).await;
        } else {
            let key = format!("backups/{}/rows-0", site.repository.ids().await.unwrap()[0]);
            let mut bytes = site.repository.get(&key).await.unwrap().unwrap().to_vec();
            bytes[9] ^= 1;
            site.repository.put(&key, bytes.into()).await.unwrap();
            let error = site.back_up_to(&site.repository).await.unwrap_err();
            assert!(error.to_string().contains("is damaged"), "{error}");
        }
        site.back_up().await;
        assert_eq!(bulk.scans.load(Ordering::SeqCst), 2);
        site.newest().await.unwrap();
    }
}

#[tokio::test]
async fn an_outage_of_a_bucket_leaves_the_checkpoint_but_a_full_one_does_not() {
    let (site, _) = Box::pin(interrupted()).await;
    let id = site.repository.ids().await.unwrap().remove(0);
    for (cause, is_discarded) in [
        ("HTTP error: connection refused", false),
        ("Server returned non-2xx status code: 503 Service Unavailable", false),
        ("Server returned non-2xx status code: 507 Insufficient Storage", true),
    ] {
        let error = object_store::Error::Generic { store: "S3", source: cause.into() };
        let error = found::<()>(Err(error)).unwrap_err().context("cannot copy the files");
        let discarded = Box::pin(discard(&site.repository, &id, &error)).await;
        assert_eq!(discarded.unwrap(), is_discarded, "{cause}");
    }
}
