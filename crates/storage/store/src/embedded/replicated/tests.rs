use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use wire::{Durability, Epoch, Position, ShardId, Slot, ZoneId};

use super::super::engine::tests::bytes_read_by_this_thread;
use super::super::region_replica::Scope;
use super::super::{Embedded, EmbeddedOptions};
use super::*;
use crate::Purge;
use crate::cell::Table;

const HOME: RegionId = RegionId(1);
const OTHER: RegionId = RegionId(2);
const SHARD: ShardId =
    ShardId { zone: ZoneId(1), home: HOME, durability: Durability::Region, n: 0 };
const FRAME_BYTES: usize = 64 * 1024;

/// The latency makes every shutdown unclean, as a crash is.
fn open(dir: &Path, delay_s: Arc<AtomicU64>) -> Arc<Embedded> {
    let regions = vec![(HOME, "one".into()), (OTHER, "two".into())];
    let mut options = EmbeddedOptions::new(dir, regions, vec![(SHARD.zone, vec![HOME, OTHER])]);
    options.cache_bytes = 1;
    options.delay =
        Some(Arc::new(move |_, _| Duration::from_secs(delay_s.load(Ordering::Relaxed))));
    Embedded::open(options).unwrap().0
}

async fn append(embedded: &Embedded, slots: Range<u64>) {
    for slot in slots {
        let at = Position { epoch: Epoch(1), slot: Slot(slot) };
        embedded.store(HOME).append(SHARD, at, vec![7; FRAME_BYTES].into()).await.unwrap();
    }
}

/// Runs a round, and returns whether it covers all writes.
fn advance(shared: &Shared) -> bool {
    shared.replicated.started.lock().cells_until_round = 0;
    shared.replicated.step(shared);
    let sent = |region| shared.replicated.sent_by(region);
    shared.replicas().all(|it| sent(it.region) == Some(it.engine().unwrap().seqno()))
}

async fn settle(shared: &Shared) {
    let settled = async {
        while !advance(shared) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), settled).await.unwrap();
}

fn flush(shared: &Shared) {
    for replica in shared.replicas() {
        replica.engine().unwrap().table(Table::Log).rotate_memtable_and_wait().unwrap();
    }
}

#[test]
fn the_repair_after_a_crash_copies_the_writes_in_flight_and_reads_no_history() {
    const HISTORY: u64 = 100;
    let dir = tempfile::tempdir().unwrap();
    let delay_s = Arc::<AtomicU64>::default();
    let embedded = open(dir.path(), Arc::clone(&delay_s));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        append(&embedded, 0..HISTORY).await;
        settle(&embedded.shared).await;
        delay_s.store(86_400, Ordering::Relaxed);
        // One missed row ends up in a table file, and one in the memtable.
        for slot in HISTORY..HISTORY + 2 {
            flush(&embedded.shared);
            append(&embedded, slot..slot + 1).await;
        }
    });
    assert!(!advance(&embedded.shared), "the writes are in flight");
    let no_repair = embedded.shared.maintenance.lock();
    drop(runtime);
    let round = embedded.shared.replicated.state.lock().round.take().unwrap();
    assert!(round.finish(&embedded.shared).is_none(), "the writes were lost");
    embedded.close();
    drop(no_repair);

    let embedded = open(dir.path(), Arc::default());
    let frames_read = |scope| {
        let before = bytes_read_by_this_thread();
        let copied = embedded.shared.repair(OTHER, scope);
        ((bytes_read_by_this_thread() - before) / FRAME_BYTES as u64, copied)
    };
    let (recent, _) = frames_read(Scope::Recent);
    let (all, left_out) = frames_read(Scope::All);
    assert!(recent <= 4 && all >= 2 * HISTORY, "{recent} and {all} frames");
    assert_eq!(left_out, 0);
}

#[tokio::test]
async fn a_repair_that_overtakes_a_write_is_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let embedded = open(dir.path(), Arc::new(86_400.into()));
    append(&embedded, 0..1).await;
    embedded.shared.repair(HOME, Scope::Recent);
    let _no_repair = embedded.shared.maintenance.lock();
    assert!(embedded.shared.replica(HOME).unwrap().behind.load(Ordering::Acquire));
}

#[tokio::test]
async fn replicas_are_compared_in_full_if_one_may_have_lost_an_unsynced_write() {
    for event in ["nothing", "reboot", "other run", "truncation", "rebuild", "purge"] {
        let dir = tempfile::tempdir().unwrap();
        let embedded = open(dir.path(), Arc::default());
        append(&embedded, 0..3).await;
        settle(&embedded.shared).await;
        let mut record: Record = hint::read(&dir.path().join(FILE)).unwrap();
        if event == "purge" {
            // A new key record makes the purge copy the replicas.
            embedded.store(HOME).swap_key_record(SHARD.zone, None, vec![7]).await.unwrap();
            embedded.store(HOME).purge(&Purge::new(SHARD.zone, vec![], true, 0)).await.unwrap();
        }
        embedded.close();
        match event {
            "reboot" => record.kernel_boot = Some("earlier".into()),
            "other run" => record.run_id ^= 1,
            "truncation" => fs::write(dir.path().join("two/store/0.jnl"), "").unwrap(),
            "rebuild" => fs::remove_file(dir.path().join("two/store/version")).unwrap(),
            _ => {}
        }
        hint::write(&dir.path().join(FILE), &record);
        let options = &embedded.shared.options;
        let replicas = [(HOME, "one"), (OTHER, "two")]
            .map(|(region, name)| super::super::recovery_of(options, region, name));
        let startup = Startup::run(&replicas, &[], true).unwrap();
        let sent = Replicated::resume(dir.path(), &startup).sent_by(HOME);
        assert_eq!(sent.is_some(), event == "nothing", "{event}");
    }
}

#[tokio::test]
async fn a_serving_replica_whose_table_fails_verification_is_rebuilt() {
    let dir = tempfile::tempdir().unwrap();
    let embedded = open(dir.path(), Arc::default());
    append(&embedded, 0..3).await;
    settle(&embedded.shared).await;
    {
        let engine = embedded.shared.replica(OTHER).unwrap().engine().unwrap();
        let _paused = engine.verifier.lock();
        flush(&embedded.shared);
        let file = fs::File::options().write(true).open(engine.path.join("keyspaces/1/tables/1"));
        file.unwrap().write_all_at(&[0; 8], 1_000).unwrap();
    }
    let rebuilt = async {
        while !dir.path().join("two/damaged").exists()
            || embedded.status(OTHER) != RegionState::Open
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), rebuilt).await.unwrap();
    assert_eq!(embedded.store(OTHER).read_log(SHARD, Slot(0), 9).await.unwrap().len(), 3);
}
