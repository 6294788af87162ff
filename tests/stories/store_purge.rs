//! Tests of what a purge of the embedded store leaves in its files.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use conversation::dedupe::DedupeEntry;
use conversation::projection::{
    ChangeRow, ClusteringKey, Content, DedupeRow, Kind, Partition, RowId, StampedRow,
};
use hearth_stories::markers;
use store::embedded::{Embedded, EmbeddedOptions};
use store::{Purge, PurgeOutcome, SettledLog, Store};
use wire::change::{Change, Event, Scrubbed};
use wire::limits::DEDUPE_MS;
use wire::{
    ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, Position, RegionId, ShardId,
    Slot, UserId, ZoneId,
};

const REGIONS: [RegionId; 3] = [RegionId(1), RegionId(2), RegionId(3)];
const SHARD: ShardId =
    ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::MultiRegion, n: 0 };
const GROUP: ConversationId =
    ConversationId { kind: ConversationKind::Group, shard: SHARD, unique: [1; 16] };
const OTHER_ZONE: ZoneId = ZoneId(2);
const NOW_MS: u64 = 2 * DEDUPE_MS;

fn open(dir: &Path) -> (Arc<Embedded>, Arc<dyn Store>) {
    let regions = REGIONS.map(|id| (id, format!("r{}", id.0))).into();
    let options = EmbeddedOptions::new(
        dir,
        regions,
        [SHARD.zone, OTHER_ZONE].map(|it| (it, REGIONS.into())).into(),
    );
    // Small memtables put the rows into tables as well as journals.
    let options = EmbeddedOptions { memtable_bytes: 256 * 1024, ..options };
    let (embedded, _) = Embedded::open(options).unwrap();
    let store = embedded.store(SHARD.home);
    (embedded, store)
}

fn at(slot: u64) -> Position {
    Position { epoch: Epoch(1), slot: Slot(slot) }
}

fn message(seq: u64, slot: u64, value: impl Into<Bytes>) -> StampedRow {
    let (partition, key) = (Partition::bucket(GROUP, seq), ClusteringKey::Number(seq));
    let id = RowId { partition, kind: Kind::Message, key };
    StampedRow { id, stamp: at(slot), value: value.into() }
}

/// Returns a dedupe row, whose key contains the sender.
fn sent(sender: &str, slot: u64, ts_ms: u64) -> StampedRow {
    let entry =
        DedupeEntry { seq: 1, epoch: Epoch(1), ts_ms, fingerprint: 0, at: at(slot), ver: 1 };
    let (sender, client_msg_id) = (UserId::new(sender).unwrap(), ClientMsgId::new("m").unwrap());
    StampedRow::new(&DedupeRow { conversation: GROUP, sender, client_msg_id, entry }, at(slot))
}

fn removal(sender: &str, slot: u64) -> StampedRow {
    StampedRow::removal(sent(sender, 0, 0).id, at(slot))
}

async fn has_sent(store: &dyn Store, sender: &str) -> bool {
    let (sender, id) = (UserId::new(sender).unwrap(), ClientMsgId::new("m").unwrap());
    store.dedupe(GROUP, &sender, &id).await.unwrap().is_some()
}

async fn purge(store: &dyn Store, end: u64) -> PurgeOutcome {
    purge_at(store, end, NOW_MS).await
}

async fn purge_at(store: &dyn Store, end: u64, now_ms: u64) -> PurgeOutcome {
    store.trim_log(SHARD, Slot(end)).await.unwrap();
    let starts = [(Epoch(1), Slot(0))].into_iter().collect();
    let log = SettledLog { shard: SHARD, starts, end: at(end) };
    store.purge(&Purge::new(SHARD.zone, vec![log], true, now_ms)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_leaves_no_dead_data_and_loses_no_concurrent_write() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, store) = open(dir.path());
    store.append(SHARD, at(0), "trimmed-frame".into()).await.unwrap();
    for rows in [
        vec![message(1, 0, "old-version"), sent("removed-key", 0, NOW_MS), sent("expired", 0, 0)],
        (2..40).map(|seq| message(seq, 0, vec![7; 64 * 1024])).collect(),
        vec![message(1, 1, "new-version"), removal("removed-key", 1), sent("live", 1, NOW_MS)],
    ] {
        store.project(SHARD, rows).await.unwrap();
    }
    std::fs::create_dir(dir.path().join("r2/damaged")).unwrap();
    std::fs::write(dir.path().join("r2/damaged/0-0.jnl"), "set-aside").unwrap();
    let dead = ["trimmed-frame", "old-version", "removed-key", "expired", "set-aside"];
    markers::assert_present(dir.path(), &dead);

    // Only one replica confirms these writes, so no other can make up for a lost one.
    let local = ShardId { durability: Durability::Region, ..SHARD };
    let (is_purged, mut written) = (AtomicBool::new(false), 0);
    let write = async {
        while !is_purged.load(Ordering::Relaxed) {
            store.append(local, at(written), "frame".into()).await.unwrap();
            assert_eq!(store.read_log(local, Slot(written), 1).await.unwrap().len(), 1);
            written += 1;
        }
    };
    tokio::join!(write, async {
        assert_eq!(purge(&*store, 2).await.purged, REGIONS);
        is_purged.store(true, Ordering::Relaxed);
    });
    embedded.close();
    for region in ["r1", "r2", "r3"] {
        markers::assert_absent(&dir.path().join(region), &dead, "new-version");
    }
    let (_embedded, store) = open(dir.path());
    assert!(written > 1 && has_sent(&*store, "live").await);
    assert_eq!(store.read_log(local, Slot(0), usize::MAX).await.unwrap().len() as u64, written);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repair_does_not_resurrect_a_row_that_was_removed_while_a_replica_was_down() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, store) = open(dir.path());
    let rows = vec![sent("removed-key", 0, NOW_MS), sent("control", 0, NOW_MS)];
    store.project(SHARD, rows).await.unwrap();
    embedded.restore(REGIONS[2]).await.unwrap();
    embedded.kill(REGIONS[2]);
    store.project(SHARD, vec![removal("removed-key", 1)]).await.unwrap();
    let PurgeOutcome { purged, failed, .. } = purge(&*store, 2).await;
    assert_eq!((purged, failed.into_keys().collect()), (vec![], vec![REGIONS[2]]));
    markers::assert_present(&dir.path().join("r3"), &["removed-key"]);
    for region in REGIONS.into_iter().rev() {
        embedded.restore(region).await.unwrap();
        assert!(!has_sent(&*embedded.store(region).local(), "removed-key").await);
    }
    assert_eq!(purge(&*store, 2).await.purged, REGIONS);
    embedded.kill(REGIONS[1]);
    for region in REGIONS {
        assert_eq!(embedded.restore(region).await.unwrap(), 0);
    }
    markers::assert_absent(dir.path(), &["removed-key"], "control");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_stays_while_an_earlier_frame_can_still_be_projected() {
    let dir = tempfile::tempdir().unwrap();
    let (_embedded, store) = open(dir.path());
    let rows = vec![sent("control", 0, NOW_MS), removal("removed-key", 6)];
    store.project(SHARD, rows).await.unwrap();
    purge(&*store, 5).await;
    store.project(SHARD, vec![sent("removed-key", 5, NOW_MS)]).await.unwrap();
    assert!(!has_sent(&*store, "removed-key").await);
    purge(&*store, 7).await;
    markers::assert_absent(dir.path(), &["removed-key"], "control");
}

/// Returns how often the first replica has been rewritten.
fn rewrites(dir: &Path) -> usize {
    (1..99).find(|n| dir.join(format!("r1/store-{n}")).exists()).unwrap_or(0)
}

/// Returns the row of a change that hides data.
fn deletion(ver: u64) -> StampedRow {
    let event = Event::Scrubbed(Scrubbed::default());
    let scrub = Change { conversation: GROUP, ver, epoch: Epoch(1), ts_ms: NOW_MS, event };
    change(ver, Content::Change(scrub.to_bytes().into()))
}

fn change(ver: u64, content: Content) -> StampedRow {
    StampedRow::new(&ChangeRow { conversation: GROUP, ver, at: at(ver), content }, at(ver))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_rewrites_nothing_after_new_messages_a_restart_or_the_purge_of_another_zone() {
    let dir = tempfile::tempdir().unwrap();
    for seq in 1..=3 {
        let (_embedded, store) = open(dir.path());
        store.append(SHARD, at(seq), "frame".into()).await.unwrap();
        let dedupe = sent(&format!("sender-{seq}"), seq, NOW_MS - seq);
        let rows = vec![message(seq, seq, "control"), change(seq, Content::Message(seq)), dedupe];
        store.project(SHARD, rows).await.unwrap();
        std::fs::create_dir(dir.path().join("r2/damaged")).unwrap();
        if seq == 2 {
            store.swap_key_record(SHARD.zone, None, vec![7]).await.unwrap();
        }
        assert_eq!(purge(&*store, seq + 1).await.purged, REGIONS);
        store.purge(&Purge::new(OTHER_ZONE, Vec::new(), true, NOW_MS)).await.unwrap();
        assert_eq!(rewrites(dir.path()), usize::from(seq >= 2), "only for the new keys");
    }
    let (_embedded, store) = open(dir.path());
    purge_at(&*store, 4, NOW_MS + DEDUPE_MS - 2).await;
    assert_eq!(rewrites(dir.path()), 1, "an expired dedupe row waits for another cause");
    store.project(SHARD, vec![deletion(4)]).await.unwrap();
    purge_at(&*store, 5, NOW_MS + DEDUPE_MS - 2).await;
    markers::assert_absent(dir.path(), &["sender-3"], "sender-2");
    for _ in 0..2 {
        purge_at(&*store, 5, NOW_MS + 2 * DEDUPE_MS).await;
        assert_eq!(rewrites(dir.path()), 3, "the dedupe rows that outlived a scrub have expired");
    }
    markers::assert_absent(dir.path(), &["sender-2"], "control");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anything_that_can_hide_data_makes_the_next_purge_rewrite() {
    let dir = tempfile::tempdir().unwrap();
    let (embedded, store) = open(dir.path());
    store.project(SHARD, vec![message(1, 0, "first"), sent("ann", 0, NOW_MS)]).await.unwrap();
    store.append(SHARD, at(8), "not yet trimmed".into()).await.unwrap();
    store.project(SHARD, vec![deletion(8)]).await.unwrap();
    purge(&*store, 8).await;
    let assert_rewrites = async |cause: &str| {
        let before = rewrites(dir.path());
        for _ in 0..2 {
            assert_eq!(purge(&*store, 9).await.purged, REGIONS);
            assert_eq!(rewrites(dir.path()), before + 1, "{cause}");
        }
    };
    assert_rewrites("a frame that the last purge kept").await;
    let (partition, key) = (Partition::Conversation(GROUP), ClusteringKey::Only);
    let id = RowId { partition, kind: Kind::MlsGroup, key };
    for (cause, row) in [
        ("a second version", message(1, 1, "second-version")),
        ("a removal", removal("ann", 2)),
        ("another kind of row", StampedRow { id, stamp: at(3), value: "name".into() }),
        ("another kind of change", change(4, Content::Revised(1, "edit".into()))),
    ] {
        store.project(SHARD, vec![row]).await.unwrap();
        assert_rewrites(cause).await;
    }
    store.swap_key_record(SHARD.zone, None, vec![7]).await.unwrap();
    assert_rewrites("wrapped keys").await;
    store.append(SHARD, Position { epoch: Epoch(0), slot: Slot(20) }, "void".into()).await.unwrap();
    assert_rewrites("a void frame").await;
    store.append(SHARD, Position { epoch: Epoch(0), slot: Slot(9) }, "void".into()).await.unwrap();
    store.trim_log(SHARD, Slot(10)).await.unwrap();
    assert_rewrites("a void frame that was trimmed").await;

    embedded.kill(REGIONS[2]);
    store.project(SHARD, vec![message(1, 5, "third")]).await.unwrap();
    assert_eq!(purge(&*store, 9).await.purged, REGIONS[..2]);
    let record = dir.path().join(format!("r1/store-{}/purged-z1", rewrites(dir.path())));
    assert!(!record.exists(), "the stopped replica still looks purged");
    embedded.restore(REGIONS[2]).await.unwrap();
    assert_rewrites("an edit that a replica missed").await;
    assert!(markers::find(dir.path(), &["second-version"]).is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_writes_during_a_rewrite_cause_another_only_if_they_hide_data() {
    for (zone, hides) in
        [(SHARD.zone, false), (SHARD.zone, true), (OTHER_ZONE, false), (OTHER_ZONE, true)]
    {
        let dir = tempfile::tempdir().unwrap();
        let (_embedded, store) = open(dir.path());
        store.swap_key_record(zone, None, vec![7]).await.unwrap();
        let is_purged = AtomicBool::new(false);
        let write = async {
            let mut seq = 1;
            while !is_purged.load(Ordering::Relaxed) {
                store.append(SHARD, at(seq), "frame".into()).await.unwrap();
                let row = if hides { deletion(seq) } else { change(seq, Content::Message(seq)) };
                store.project(SHARD, vec![row]).await.unwrap();
                seq += 1;
            }
            seq
        };
        let (end, ()) = tokio::join!(write, async {
            if zone == SHARD.zone {
                purge(&*store, 0).await;
            } else {
                store.purge(&Purge::new(zone, Vec::new(), true, NOW_MS)).await.unwrap();
            }
            is_purged.store(true, Ordering::Relaxed);
        });
        assert_eq!(purge(&*store, end).await.purged, REGIONS);
        assert_eq!(rewrites(dir.path()), 1 + usize::from(hides), "{zone:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_version_is_found_anywhere_in_a_run_of_new_messages() {
    for (seq, slot) in [(1, 0), (2, 0), (2, 2), (3, 2)] {
        let dir = tempfile::tempdir().unwrap();
        let (_embedded, store) = open(dir.path());
        store.project(SHARD, vec![message(seq, slot, "other")]).await.unwrap();
        purge(&*store, 0).await;
        assert_eq!(rewrites(dir.path()), 0);
        store.project(SHARD, (1..=3).map(|seq| message(seq, 1, "new")).collect()).await.unwrap();
        purge(&*store, 3).await;
        assert_eq!(rewrites(dir.path()), 1, "message {seq} in slot {slot}");
    }
}
