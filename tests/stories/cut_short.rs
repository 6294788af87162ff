//! Crash consistency tests: wherever a start is interrupted, the next start succeeds and has all
//! acknowledged data.
//!
//! Each round kills a process immediately before a different file system modification. A normal run
//! picks a few crash points at random and prints its seed. `HEARTH_CUTS=all` tests every point,
//! `HEARTH_CUTS=100..200` tests a range, and `HEARTH_SEED` repeats a run.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use hearth_stories::cut::{self, Outcome};
use hearth_stories::http;
use hearth_stories::mesh::{self, Mesh};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::json;
use store::embedded::{Embedded, EmbeddedOptions, Finding};
use store::{Purge, Store};
use wire::{Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId};

/// Environment variable that passes the data directory to a child process.
const CHILD: &str = "HEARTH_CUT_CHILD";

const REGIONS: [(RegionId, &str); 3] =
    [(RegionId(1), "one"), (RegionId(2), "two"), (RegionId(3), "three")];

/// Returns whether tracing is supported. Reports a skipped test if not.
fn can_trace() -> bool {
    if !cut::is_supported() {
        test_cluster::skip("process tracing requires Linux on x86-64");
    }
    cut::is_supported()
}

/// Selects the crash points for a process that makes `total` modifications.
fn crash_points(total: u64, default_count: usize) -> BTreeSet<u64> {
    if let Ok(range) = std::env::var("HEARTH_CUTS") {
        let (from, to) = range.split_once("..").unwrap_or(("1", ""));
        let [from, to] = [from, to].map(|bound| bound.parse().ok());
        return (from.unwrap_or(1)..to.unwrap_or(total + 1).min(total + 1)).collect();
    }
    let mut random = StdRng::seed_from_u64(hearth_stories::seed());
    (0..default_count).map(|_| random.random_range(1..=total)).collect()
}

fn never(_: &str) -> bool {
    false
}

fn options(dir: &Path) -> EmbeddedOptions {
    let regions = REGIONS.map(|(id, name)| (id, name.to_owned())).to_vec();
    let ids = REGIONS.map(|(id, _)| id).to_vec();
    // Use a small memtable, so that the run also writes tables.
    let memtable_bytes = 64 * 1024;
    EmbeddedOptions { memtable_bytes, ..EmbeddedOptions::new(dir, regions, vec![(ZoneId(1), ids)]) }
}

fn shard(n: u16) -> ShardId {
    let durability = if n == 0 { Durability::MultiRegion } else { Durability::Region };
    ShardId { zone: ZoneId(1), home: RegionId(1), durability, n }
}

fn position(slot: u64) -> Position {
    Position { epoch: Epoch(1), slot: Slot(slot) }
}

async fn append(store: &Arc<dyn Store>, slots: std::ops::Range<u64>) {
    for slot in slots {
        for n in 0..2 {
            let frame = Bytes::from(vec![slot as u8; 4 * 1024]);
            store.append(shard(n), position(slot), frame).await.unwrap();
            if std::env::var_os(CHILD).is_some() {
                // Use a single write, so that a line is printed completely or not at all.
                std::io::stdout().write_all(format!("ack {n} {slot}\n").as_bytes()).unwrap();
            }
        }
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

/// The workload of the child processes: open the store, write, kill and restore a region, and
/// close. Does nothing when run as an ordinary test.
#[test]
fn the_child_starts_writes_and_restores_a_region() {
    let Ok(dir) = std::env::var(CHILD) else { return };
    let first = std::env::var("HEARTH_CUT_FROM").unwrap().parse().unwrap();
    runtime().block_on(async {
        let (embedded, _) = Embedded::open(options(Path::new(&dir))).unwrap();
        // Start with a newline, because the test harness has printed an unterminated line.
        println!("\nopened");
        let store = embedded.store(RegionId(1));
        append(&store, first..first + 10).await;
        embedded.kill(RegionId(2));
        append(&store, first + 10..first + 20).await;
        embedded.restore(RegionId(2)).await.unwrap();
        append(&store, first + 20..first + 30).await;
        embedded.close();
    });
}

fn run_child(dir: &Path, from: u64, crash_at: u64) -> Outcome {
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", "cut_short::the_child_starts_writes_and_restores_a_region"]);
    child.args(["--nocapture", "--test-threads=1"]);
    child.env(CHILD, dir).env("HEARTH_CUT_FROM", from.to_string());
    cut::run(&child, dir, crash_at, never)
}

/// The workload of a child process that purges an existing store while it writes.
#[test]
fn the_child_purges_while_it_writes() {
    let Ok(dir) = std::env::var(CHILD) else { return };
    runtime().block_on(async {
        let (embedded, _) = Embedded::open(options(Path::new(&dir))).unwrap();
        println!("\nopened");
        let (store, request) =
            (embedded.store(RegionId(1)), Purge::new(ZoneId(1), vec![], true, 0));
        // A new key record makes the purge copy the replicas.
        store.swap_key_record(ZoneId(1), None, vec![7]).await.unwrap();
        let (outcome, ()) = tokio::join!(store.purge(&request), append(&store, 5..25));
        assert_eq!(outcome.unwrap().purged.len(), 3);
        append(&store, 25..27).await;
    });
}

#[test]
#[ignore = "soak: compliance"]
fn a_store_killed_during_a_purge_reopens_with_all_acknowledged_data_and_one_database() {
    if !can_trace() {
        return;
    }
    let run = |crash_at| {
        let dir = tempfile::tempdir().unwrap();
        let (embedded, _) = Embedded::open(options(dir.path())).unwrap();
        runtime().block_on(append(&embedded.store(RegionId(1)), 0..5));
        embedded.close();
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", "cut_short::the_child_purges_while_it_writes", "--nocapture"]);
        let outcome = cut::run(child.env(CHILD, dir.path()), dir.path(), crash_at, never);
        let mut expected = acknowledged(&outcome);
        expected.extend((0..5).flat_map(|slot| [(0, slot), (1, slot)]));
        check(dir.path(), &expected, crash_at);
        for (_, name) in REGIONS {
            let exists = |database| dir.path().join(name).join(database).exists();
            assert_ne!(exists("store"), exists("store-1"), "killed before change {crash_at}");
        }
        outcome
    };
    let full_run = run(u64::MAX);
    assert_eq!(acknowledged(&full_run).len(), 44);
    println!("a purge makes {} file changes", full_run.changes);
    for crash_at in crash_points(full_run.changes, 24) {
        run(crash_at);
    }
}

/// The workload of a child process that only opens the store.
#[test]
fn the_child_opens_the_store() {
    let Ok(dir) = std::env::var(CHILD) else { return };
    Embedded::open(options(Path::new(&dir))).unwrap();
}

#[test]
#[ignore = "soak: power-loss"]
fn a_store_killed_while_it_fills_added_or_lost_replicas_completes_them_at_the_next_start() {
    if !can_trace() {
        return;
    }
    let run = |is_growth, crash_at| {
        let dir = tempfile::tempdir().unwrap();
        let mut before = options(dir.path());
        if is_growth {
            before.regions.truncate(2);
            before.zones[0].1.truncate(1);
        }
        let (embedded, _) = Embedded::open(before).unwrap();
        runtime().block_on(append(&embedded.store(RegionId(1)), 0..5));
        embedded.close();
        if !is_growth {
            std::fs::remove_dir_all(dir.path().join("one")).unwrap();
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", "cut_short::the_child_opens_the_store"]);
        let outcome = cut::run(child.env(CHILD, dir.path()), dir.path(), crash_at, never);
        let (embedded, _) = Embedded::open(options(dir.path()))
            .unwrap_or_else(|error| panic!("killed before change {crash_at}: {error}"));
        for (region, n) in REGIONS.into_iter().flat_map(|(id, _)| [(id, 0), (id, 1)]) {
            let store = embedded.store(region).local();
            let rows = runtime().block_on(store.read_log(shard(n), Slot(0), 10)).unwrap();
            assert_eq!(rows.len(), 5, "killed before change {crash_at}");
        }
        outcome.changes
    };
    for is_growth in [true, false] {
        for crash_at in crash_points(run(is_growth, u64::MAX), 40) {
            run(is_growth, crash_at);
        }
    }
}

fn acknowledged(outcome: &Outcome) -> BTreeSet<(u16, u64)> {
    let ack = |line: &String| {
        let (n, slot) = line.strip_prefix("ack ")?.split_once(' ')?;
        Some((n.parse().ok()?, slot.parse().ok()?))
    };
    outcome.stdout.iter().filter_map(ack).collect()
}

/// Opens the store that a killed process left behind, and asserts that it contains all `expected`
/// rows.
fn check(dir: &Path, expected: &BTreeSet<(u16, u64)>, crash_at: u64) {
    let (embedded, report) = Embedded::open(options(dir))
        .unwrap_or_else(|error| panic!("killed before change {crash_at}: failed to open: {error}"));
    let is_unexpected =
        |finding: &Finding| !matches!(finding, Finding::Created | Finding::TornTail { .. });
    assert!(
        !report.regions.iter().any(|region| region.findings.iter().any(is_unexpected)),
        "killed before change {crash_at}: {report}"
    );
    runtime().block_on(async {
        for n in 0..2 {
            let rows = embedded.store(RegionId(1)).read_log(shard(n), Slot(0), 1000).await.unwrap();
            let stored: BTreeSet<_> = rows.iter().map(|row| (n, row.at.slot.0)).collect();
            let lost: Vec<_> = expected.iter().filter(|(of, _)| *of == n).collect();
            let lost: Vec<_> = lost.into_iter().filter(|row| !stored.contains(row)).collect();
            assert!(lost.is_empty(), "killed before change {crash_at}: lost {lost:?}");
        }
        append(&embedded.store(RegionId(1)), 900..901).await;
        embedded.close();
    });
}

#[test]
fn a_store_killed_between_any_two_file_changes_reopens_with_all_acknowledged_data() {
    if !can_trace() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let full_run = run_child(dir.path(), 0, u64::MAX);
    assert!(full_run.status.is_some_and(|status| status.success()), "{:?}", full_run.status);
    assert_eq!(acknowledged(&full_run).len(), 60);
    println!("a first start makes {} file changes", full_run.changes);
    for crash_at in crash_points(full_run.changes, 12) {
        let dir = tempfile::tempdir().unwrap();
        let first = run_child(dir.path(), 0, crash_at);
        check(dir.path(), &acknowledged(&first), crash_at);
        // Also crash a second start on the same directory.
        let later = run_child(dir.path(), 100, crash_at);
        let both = acknowledged(&first).union(&acknowledged(&later)).copied().collect();
        check(dir.path(), &both, crash_at);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hearth_up_starts_on_a_directory_left_by_an_interrupted_first_start() {
    if !can_trace() {
        return;
    }
    let up = |dir: &Path, crash_point: u64| {
        let mut up = Command::new(mesh::hearth());
        up.args(["up", "--json", "--data"]).arg(dir);
        let dir = dir.to_owned();
        let (send, outcome) = std::sync::mpsc::sync_channel(1);
        // ptrace state belongs to the tracing thread.
        std::thread::spawn(move || {
            send.send(cut::run(&up, &dir, crash_point, |line| line.contains("ready")))
        });
        outcome.recv().unwrap()
    };
    let full_run = tempfile::tempdir().unwrap();
    let total = up(full_run.path(), u64::MAX).changes;
    println!("a first start makes {total} file changes");
    for crash_at in crash_points(total, 3) {
        let dir = tempfile::tempdir().unwrap();
        let outcome = up(dir.path(), crash_at);
        // The last modifications happen during shutdown, and their number varies.
        println!("killed before change {crash_at}; {} completed", outcome.changes);
        let mesh = Mesh::up_on(dir);
        let token = mesh.token("ann");
        let region = mesh.regions()[0].clone();
        let base = mesh.edge(&region);
        let group = crate::group(&base, &token, "first", &[]).await;
        let send = json!({"conversation_id": group, "client_msg_id": "one", "body": "hello"});
        let sent = http::post(&base, "/v1/messages", &token, send).await;
        assert_eq!(sent.status, 201, "killed before change {crash_at}: {}", sent.body);
    }
}
