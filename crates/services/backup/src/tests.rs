//! Backups of an embedded store whose frames the tests write directly.

mod owners;
mod races;
mod resumption;
mod shipping;

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use conversation::log::LogFrame;
use conversation::projection::project;
use conversation::shard::{FenceMode, Nonce};
use futures_util::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use objects::Storage;
use service::Egress;
use store::embedded::{Embedded, EmbeddedOptions};
use store::{Mark, Store};
use tempfile::TempDir;
use topology::World;
use wire::change::{Change, Event, Message, Stored, StreamPosition, TableEvent};
use wire::command::Draft;
use wire::{
    ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, Position, RegionId, ShardId,
    Slot, UserId, ZoneId,
};

use super::*;

const ZONE: ZoneId = ZoneId(1);
const SHARD: ShardId =
    ShardId { zone: ZONE, home: RegionId(1), durability: Durability::MultiRegion, n: 0 };
/// Served by another region than the one that makes the backup.
const REMOTE: ShardId = ShardId { home: RegionId(2), durability: Durability::Region, ..SHARD };
const PER_FRAME: u64 = 100;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

struct Site {
    zone: ZoneAccess,
    stores: Arc<Embedded>,
    repository: Repository,
    dir: TempDir,
}

impl Site {
    async fn empty() -> Self {
        let (mut world, dir) = (World::default_world(), tempfile::tempdir().unwrap());
        world.zones[0].shards = 1;
        let regions = world.regions.iter().map(|region| (region.id, region.name.clone())).collect();
        let zones = world.zones.iter().map(|zone| (zone.id, zone.regions.clone())).collect();
        let (stores, _) = Embedded::open(EmbeddedOptions::new(dir.path(), regions, zones)).unwrap();
        let egress =
            Egress::new(Default::default(), dir.path(), &world, Arc::new(net::OsNet)).unwrap();
        let location: Location = dir.path().join("repository").to_str().unwrap().parse().unwrap();
        let repository = location.create(&egress, &world.zones[0]).await.unwrap();
        let storage = Storage::local(dir.path().join("media"), 0).await.unwrap();
        let zone = ZoneAccess {
            zone: world.zones[0].clone(),
            founding: topology::Founding::new(topology::MeshId(1), &world),
            world: Arc::new(world),
            region: SHARD.home,
            raw: stores.store(SHARD.home),
            bulk: stores.bulk(SHARD.home, ZONE),
            kms: kms::Kms { file: PathBuf::new(), generated_keys: None, egress },
            places: vec![Place { name: "media".into(), storage, prefixes: vec!["m".into()] }],
            ledgers: Vec::new(),
        };
        Self { zone, stores, repository, dir }
    }

    /// Returns a site with three frames in each of the two shards.
    async fn used() -> Self {
        let site = Self::empty().await;
        for shard in [SHARD, REMOTE] {
            let (store, node) = (&site.zone.raw, format!("r{}/core/1", shard.home.0));
            let node = node.parse().unwrap();
            store.claim(shard, Epoch(0), &node, Nonce(1), FenceMode::Read).await.unwrap();
            store.seal(shard, Epoch(1), Nonce(1), Slot(0)).await.unwrap();
            for slot in 0..3 {
                commit(store, shard, slot).await;
            }
        }
        site
    }

    async fn back_up(&self) -> Summary {
        self.back_up_to(&self.repository).await.unwrap()
    }

    async fn back_up_to(&self, repository: &Repository) -> anyhow::Result<Summary> {
        let extend = Some(Check::Checksums);
        let options = CreateOptions { id: new_id(), extend, ..CreateOptions::default() };
        Box::pin(create(&self.zone, repository, &options, &Settings::new())).await
    }

    async fn newest(&self) -> anyhow::Result<Backup> {
        Backup::open(&self.repository, None, Check::Checksums).await
    }

    /// Restores a backup into this site.
    async fn receive(self, backup: &Backup) -> (Self, anyhow::Result<bool>) {
        let zones = [(self.zone, backup)];
        let result = Box::pin(restore(&zones, &crate::RestoreOptions::default()))
            .await
            .map(|zones| !zones.is_empty());
        let [(zone, _)] = zones;
        (Self { zone, stores: self.stores, repository: self.repository, dir: self.dir }, result)
    }

    /// Returns a new site with the newest backup of this one.
    async fn restored(&self) -> Self {
        let (site, result) = Self::empty().await.receive(&self.newest().await.unwrap()).await;
        assert!(result.unwrap());
        site
    }

    /// Asserts that every region has the head and all messages of this many frames.
    async fn assert_frames(&self, shard: ShardId, frames: u64) {
        for region in &self.zone.zone.regions {
            let (store, id) = (self.stores.store(*region), group(shard));
            let head = store.outline(id).await.unwrap().head.unwrap().head_ver;
            let messages = store.messages(id, 1, 2_000).await.unwrap().len() as u64;
            let checkpoint = store.mark(shard, &Mark::Checkpoint).await.unwrap().unwrap().slot.0;
            assert_eq!([head, messages, checkpoint * PER_FRAME], [frames * PER_FRAME; 3]);
        }
    }

    async fn put_file(&self, key: &str, content: Vec<u8>) {
        let writer = self.zone.places[0].storage.writer(key.into(), "", "");
        Box::pin(writer.put(content.into())).await.unwrap();
    }

    async fn file(&self, key: &str) -> Option<Vec<u8>> {
        let chunks = self.zone.places[0].storage.read(vec![key.into()]);
        chunks.try_collect::<Vec<_>>().await.ok().map(|chunks| chunks.concat())
    }
}

fn group(shard: ShardId) -> ConversationId {
    ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] }
}

fn frame(shard: ShardId, slot: u64, ts_ms: u64, event: impl Fn(u64) -> Event) -> LogFrame {
    let (conversation, epoch) = (group(shard), Epoch(1));
    let change = |ver| Change { conversation, ver, epoch, ts_ms, event: event(ver) }.into();
    let changes = (slot * PER_FRAME + 1..=(slot + 1) * PER_FRAME).map(change).collect();
    LogFrame { epoch, slot: Slot(slot), ts_ms, changes, receipts: Vec::new() }
}

fn message(seq: u64) -> Event {
    Event::Message(Message {
        seq,
        sender: UserId::new("ann").unwrap(),
        device: None,
        draft: Draft::text(ClientMsgId::new(format!("m-{seq}")).unwrap(), "hello"),
        recovered: false,
        reply_no: None,
        withheld_from: None,
        revision: None,
        unknown: Default::default(),
    })
}

async fn append(store: &Arc<dyn Store>, shard: ShardId, frame: &LogFrame) {
    store.at(shard.home).append(shard, frame.at(), frame.to_bytes()).await.unwrap();
}

/// Appends a frame of messages, projects it in regions 1 and 2, and advances all marks.
async fn commit(store: &Arc<dyn Store>, shard: ShardId, slot: u64) {
    commit_frame(store, shard, frame(shard, slot, 1, message)).await;
}

async fn commit_frame(store: &Arc<dyn Store>, shard: ShardId, frame: LogFrame) {
    append(store, shard, &frame).await;
    let end = Position { slot: frame.slot.next(), ..frame.at() };
    for region in [RegionId(1), RegionId(2)] {
        store.at(region).project(shard, project(&frame)).await.unwrap();
        for mark in [Mark::Consumer("notes".into()), Mark::Checkpoint, Mark::Follower(region)] {
            store.at(region).write_mark(shard, &mark, end).await.unwrap();
        }
    }
}

/// Trims the log of [`SHARD`] on every replica.
async fn trim(store: &Arc<dyn Store>, before: u64) {
    for region in 1..=3 {
        store.local().at(RegionId(region)).trim_log(SHARD, Slot(before)).await.unwrap();
    }
}

fn at(now: Duration) -> compliance::clock::Clock {
    compliance::clock::Clock::at(now.as_millis() as u64)
}

#[tokio::test]
async fn an_incremental_backup_has_only_the_changes_and_restores_everything() {
    let site = Site::used().await;
    let large = (0..=250).collect::<Vec<u8>>().repeat(20_000);
    for (key, content) in [("m/large", &large), ("m/gone", &vec![1]), ("other-zone", &vec![2])] {
        site.put_file(key, content.clone()).await;
    }
    site.put_file("m/changed", vec![3]).await;
    let full = site.back_up().await;
    commit(&site.zone.raw, SHARD, 3).await;
    // This frame is acknowledged but not projected.
    append(&site.zone.raw, REMOTE, &frame(REMOTE, 3, 1, message)).await;
    site.put_file("m/changed", Vec::new()).await;
    site.zone.places[0].storage.delete(&"m/gone".into()).await.unwrap();
    let second = site.back_up().await;
    assert!(second.incremental && second.bytes * 4 < full.bytes, "{full:?} {second:?}");

    let mut restored = site.restored().await;
    restored.assert_frames(SHARD, 4).await;
    restored.assert_frames(REMOTE, 4).await;
    let cursors = restored.zone.raw.cursors(REMOTE).await.unwrap();
    assert_eq!(cursors, site.zone.raw.cursors(REMOTE).await.unwrap());
    assert!(restored.file("m/large").await == Some(large));
    assert_eq!(restored.file("m/changed").await, Some(Vec::new()));
    assert_eq!([restored.file("m/gone").await, restored.file("other-zone").await], [None, None]);

    restored.repository = site.repository.clone();
    assert!(!restored.back_up().await.incremental, "another store must not extend the chain");
}

#[tokio::test]
async fn every_damaged_or_missing_file_is_detected_and_the_next_backup_is_full() {
    let site = Site::used().await;
    site.put_file("m/a", vec![1]).await;
    site.back_up().await;
    commit(&site.zone.raw, SHARD, 3).await;
    site.back_up().await;
    let mut keys = site.repository.list("backups").await.unwrap();
    keys.push("latest".into());
    assert_eq!(keys.len(), 9, "{keys:?}");
    let path = |key: &str| site.dir.path().join("repository/global").join(key);
    for key in &keys {
        let intact = fs::read(path(key)).unwrap();
        let mut flipped = intact.clone();
        flipped[intact.len() / 2] ^= 1;
        for damaged in [&flipped[..], &intact[..intact.len() - 1]] {
            fs::write(path(key), damaged).unwrap();
            assert!(site.newest().await.is_err(), "{key}");
        }
        fs::remove_file(path(key)).unwrap();
        assert!(Backup::open(&site.repository, None, Check::Sizes).await.is_err(), "{key}");
        fs::write(path(key), intact).unwrap();
        site.newest().await.unwrap();
    }
    fs::write(path(keys.iter().find(|key| key.contains("rows")).unwrap()), "damaged").unwrap();
    assert!(!site.back_up().await.incremental);
    site.newest().await.unwrap();
}

#[tokio::test]
async fn a_lost_or_damaged_erasure_is_detected_and_the_next_backup_repairs_it() {
    let (mut site, target) = (Site::used().await, group(SHARD));
    let id = format!("ers_{target}");
    let key = format!("ledger/demo/{id}.json");
    let entry = serde_json::json!({"erasure_id": id, "target": target, "requested_ms": 7});
    for content in ["damaged in one region".to_owned(), entry.to_string()] {
        let ledger = Storage::in_memory();
        ledger.objects.put(&objects::Path::from(key.as_str()), content.into()).await.unwrap();
        site.zone.ledgers.push(ledger);
    }
    site.repository.put("eras/1", "unknown".into()).await.unwrap();
    site.back_up().await;
    let backup = site.newest().await.unwrap();
    let path = |key: &str| site.dir.path().join("repository/global").join(key);
    for lost in [key.as_str(), "eras/1"] {
        fs::rename(path(lost), path("aside")).unwrap();
        assert!(read_mirror(&backup).await.unwrap_err().to_string().contains("is missing"));
        fs::rename(path("aside"), path(lost)).unwrap();
    }
    let still_valid_json = fs::read_to_string(path(&key)).unwrap().replace(":7", ":6");
    fs::write(path(&key), still_valid_json).unwrap();
    assert!(read_mirror(&backup).await.unwrap_err().to_string().contains("is damaged"));
    site.back_up().await;
    assert_eq!(read_mirror(&backup).await.unwrap().len(), 1);

    fs::remove_file(path(&key)).unwrap();
    site.zone.ledgers.pop();
    let error = site.back_up_to(&site.repository).await.unwrap_err();
    assert!(error.to_string().contains("damaged in every region"), "{error}");
}

#[tokio::test]
async fn a_restore_rejects_storage_that_has_files_of_the_zone() {
    let (site, target) = (Site::used().await, Site::empty().await);
    site.back_up().await;
    target.put_file("m/newer", vec![1]).await;
    let (_, result) = target.receive(&site.newest().await.unwrap()).await;
    assert!(format!("{:#}", result.unwrap_err()).contains("it has objects under m"));
}

#[tokio::test]
async fn a_used_zone_is_rejected_and_an_interrupted_restore_does_not_serve() {
    let site = Site::used().await;
    site.put_file("m/a", vec![1]).await;
    site.back_up().await;
    let backup = site.newest().await.unwrap();
    let (site, result) = site.receive(&backup).await;
    assert!(format!("{:#}", result.unwrap_err()).contains("not empty"));
    status::ensure_restored(&*site.zone.raw, &site.zone.zone).await.unwrap();

    let target = Site::empty().await;
    let obstacle = target.dir.path().join("media/m");
    fs::write(&obstacle, "").unwrap();
    let (target, result) = target.receive(&backup).await;
    assert!(result.is_err());
    assert!(status::ensure_restored(&*target.zone.raw, &target.zone.zone).await.is_err());
    fs::remove_file(obstacle).unwrap();
    site.back_up().await;
    let (target, result) = target.receive(&site.newest().await.unwrap()).await;
    assert!(result.unwrap_err().to_string().contains("another backup"));
    let (target, result) = target.receive(&backup).await;
    assert!(result.unwrap());
    status::ensure_restored(&*target.zone.raw, &target.zone.zone).await.unwrap();
    target.assert_frames(SHARD, 3).await;
    assert!(!target.receive(&backup).await.1.unwrap());
}

#[tokio::test]
async fn a_purge_ends_a_chain_and_pruning_deletes_whole_chains_except_the_newest() {
    let site = Site::used().await;
    let full = site.back_up().await;
    commit(&site.zone.raw, SHARD, 3).await;
    commit(&site.zone.raw, SHARD, 4).await;
    let incremental = site.back_up().await;
    trim(&site.zone.raw, 4).await;
    assert!(!site.back_up().await.incremental);
    assert!(site.back_up().await.incremental);
    let unfinished = new_id();
    for id in [unfinished.as_str(), "2001-not-ours"] {
        site.repository.put(&format!("backups/{id}/rows-0"), "x".into()).await.unwrap();
    }
    let now = tasks::clock::unix_time();
    let after = async |days: u32| prune(&site.repository, 35 * DAY, &at(now + days * DAY)).await;
    assert!(after(1).await.unwrap().deleted.is_empty());
    assert_eq!(after(34).await.unwrap().deleted, [unfinished]);
    let deleted = after(36).await.unwrap().deleted;
    assert!(deleted.contains(&full.backup_id) && deleted.contains(&incremental.backup_id));
    assert_eq!(site.repository.ids().await.unwrap().len(), 3);
    site.restored().await.assert_frames(SHARD, 5).await;
}

#[tokio::test]
async fn the_expiry_of_the_last_complete_backup_is_announced_and_reported() {
    let site = Site::used().await;
    let mut ids = Vec::new();
    for missing in [vec![], vec!["a file".to_owned()]] {
        // Without this key, the backup starts a new chain.
        site.repository.delete("latest").await.unwrap();
        ids.push(site.back_up().await.backup_id);
        let manifest = Manifest { missing, ..site.newest().await.unwrap().manifest().clone() };
        manifest.write(&site.repository).await.unwrap();
    }
    let now = tasks::clock::unix_time();
    let warning = prune(&site.repository, DAY, &at(now)).await.unwrap().warning.unwrap();
    assert!(warning.contains(&format!("{}, expires at 2", ids[0])), "{warning}");
    let pruned = prune(&site.repository, DAY, &at(now + 2 * DAY)).await.unwrap();
    assert_eq!(pruned.deleted, ids[..1]);
    assert!(pruned.warning.unwrap().contains("was deleted"));
}

#[tokio::test]
async fn backups_of_an_older_format_are_not_read_extended_or_pruned() {
    let site = Site::used().await;
    let repository = &site.repository;
    let id = site.back_up().await.backup_id;
    let key = manifest::key(&id);
    let current = repository.get(&key).await.unwrap().unwrap();
    let (_, rest) = str::from_utf8(&current).unwrap().split_once(' ').unwrap();
    repository.put(&key, format!("hearth-backup-1 {rest}").into()).await.unwrap();

    let options = CreateOptions { id: new_id(), ..CreateOptions::default() };
    let errors = [
        site.newest().await.err(),
        list(repository).await.err(),
        Box::pin(create(&site.zone, repository, &options, &Settings::new())).await.err(),
        prune(repository, DAY, &at(tasks::clock::unix_time() + 100 * DAY)).await.err(),
    ];
    for error in errors {
        let error = error.unwrap().to_string();
        assert!(error.contains("has format 1, but"), "{error}");
    }
    assert_eq!(repository.ids().await.unwrap(), [id]);
    repository.put(&key, current).await.unwrap();
    site.restored().await.assert_frames(SHARD, 3).await;
}

#[tokio::test]
async fn a_location_with_mixed_formats_is_restored_but_not_extended() {
    let site = Site::used().await;
    site.back_up().await;
    let older = manifest::key("20200101T000000Z-00000000");
    site.repository.put(&older, "hearth-backup-1 0\n{}".into()).await.unwrap();

    let options = CreateOptions { id: new_id(), ..CreateOptions::default() };
    let created = Box::pin(create(&site.zone, &site.repository, &options, &Settings::new())).await;
    let error = created.err().unwrap().to_string();
    assert!(error.contains("has format 1, but"), "{error}");
    site.restored().await.assert_frames(SHARD, 3).await;
}

#[tokio::test]
async fn a_lost_object_of_a_hold_becomes_a_warning_once_no_backup_can_have_it() {
    use serde_json::json;
    let site = Site::used().await;
    let hold = json!({
        "id": "h", "name": "", "is_confidential": false, "placed_ms": 1, "phase": "active",
        "unaudited": [], "is_whole_tenant": false,
    });
    let object = json!({"key": "files/f", "checksums": objects::Checksums::of(b"f")});
    let steps = [
        ("legal-holds", "hold/h", hold, (true, 0)),
        ("legal-holds/h/objects/0", "0", object, (false, 1)),
        ("legal-holds/h/lost", "files/f", json!(tasks::clock::unix_ms()), (false, 1)),
        ("legal-holds/h/lost", "files/f", json!(1), (true, 1)),
    ];
    for (slot, (table, key, value, expected)) in (3..).zip(steps) {
        let event = Event::Table(TableEvent::Stored(Stored {
            tenant: "demo".parse().unwrap(),
            table: table.into(),
            key: key.into(),
            value: Some(value.to_string().into()),
            etag: 1,
            since: StreamPosition { epoch: Epoch(1), ver: 1 },
            lineage: Default::default(),
            expires_ms: None,
        }));
        append(&site.zone.raw, SHARD, &frame(SHARD, slot, 1, |_| event.clone())).await;
        let summary = site.back_up().await;
        assert_eq!((summary.complete, summary.warnings.len()), expected, "{summary:?}");
    }
}

#[tokio::test]
async fn a_restore_passes_over_backups_that_are_too_late_or_damaged() {
    let site = Site::used().await;
    let first = site.back_up().await;
    while tasks::clock::unix_ms() <= first.created_ms {
        tokio::task::yield_now().await;
    }
    commit(&site.zone.raw, SHARD, 3).await;
    let second = site.back_up().await;
    let newest = async |until_ms| {
        let (backup, warnings) = Backup::newest_intact(&site.repository, until_ms).await.unwrap();
        (backup.manifest().id.clone(), warnings.len())
    };
    assert_eq!(newest(u64::MAX).await, (second.backup_id.clone(), 0));
    assert_eq!(newest(first.created_ms).await, (first.backup_id.clone(), 0));
    for key in site.repository.list("backups").await.unwrap() {
        if key.contains(&second.backup_id) {
            site.repository.put(&key, "damaged".into()).await.unwrap();
        }
    }
    assert_eq!(newest(u64::MAX).await, (first.backup_id, 1));
}
