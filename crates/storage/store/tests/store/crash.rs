//! Kills processes and damages files. Either all acknowledged data survives, or the store reports
//! the loss.
//!
//! The child process is this test binary, started with `HEARTH_CRASH_CHILD`. It appends under load
//! and prints each acknowledgement to stdout. `HEARTH_CRASH_ROUNDS` and `HEARTH_DAMAGE_ROUNDS` make
//! the tests longer. With `HEARTH_DAMAGE_ROWS` above 1,000, the damaged stores have more than one
//! journal. `HEARTH_SEED` reproduces a run.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hearth_store::embedded::{Embedded, EmbeddedOptions, Finding, OpenError, OpenReport};
use hearth_store::{Mark, Store};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use wire::{Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId};

const NAMES: [&str; 3] = ["one", "two", "three"];
const WRITERS: u16 = 16;
/// Minimum number of rows kept when the logs are trimmed during the load.
const RETAINED_ROWS: u64 = 32;

/// Returns options for one region (single-region durability) or three (multi-region durability).
fn options(dir: &Path, regions: usize) -> EmbeddedOptions {
    let all: Vec<(RegionId, String)> = (1..)
        .map(RegionId)
        .zip(NAMES.iter().map(|name| (*name).to_owned()))
        .take(regions)
        .collect();
    let ids = all.iter().map(|(id, _)| *id).collect();
    // Small, so that memtable flushes and journal rotations happen while the processes are being
    // killed.
    let memtable_bytes = 128 * 1024;
    EmbeddedOptions { memtable_bytes, ..EmbeddedOptions::new(dir, all, vec![(ZoneId(1), ids)]) }
}

fn shard(regions: usize, n: u16) -> ShardId {
    let durability = if regions == 1 { Durability::Region } else { Durability::MultiRegion };
    ShardId { zone: ZoneId(1), home: RegionId(1), durability, n }
}

fn at(slot: u64) -> Position {
    Position { epoch: Epoch(1), slot: Slot(slot) }
}

/// Returns a frame that is unique to the row and may be long enough to span several blocks.
fn frame(n: u16, slot: u64) -> Bytes {
    let mut random = StdRng::seed_from_u64(u64::from(n) << 48 | slot);
    let mut bytes = format!("frame {n} {slot} ").into_bytes();
    let longest = if slot.is_multiple_of(8) { 64 * 1024 } else { 600 };
    let length = random.random_range(0..longest);
    bytes.resize(bytes.len() + length, 0);
    random.fill(&mut bytes[..length]);
    bytes.into()
}

fn from_env(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

fn seed() -> u64 {
    let seed = from_env("HEARTH_SEED", 1);
    println!("HEARTH_SEED={seed}");
    seed
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// The next slot of every shard.
type Heads = BTreeMap<u16, u64>;

/// Appends `count` rows to every shard, starting at its head.
async fn append_rows(
    store: Arc<dyn Store>,
    regions: usize,
    heads: &Heads,
    count: u64,
    on_ack: impl Fn(u16, u64) + Clone + Send + Sync + 'static,
) {
    let writers = (0..WRITERS).map(|n| {
        let (store, on_ack, shard) = (Arc::clone(&store), on_ack.clone(), shard(regions, n));
        let first = heads.get(&n).copied().unwrap_or(0);
        tokio::spawn(async move {
            for slot in first..first.saturating_add(count) {
                store.append(shard, at(slot), frame(n, slot)).await.unwrap();
                on_ack(n, slot);
                if slot.is_multiple_of(7) {
                    // Mix in writes that are not synced.
                    store.write_mark(shard, &Mark::Committed, at(slot)).await.unwrap();
                }
                if slot.is_multiple_of(16) && slot > RETAINED_ROWS {
                    store.trim_log(shard, Slot(slot - RETAINED_ROWS)).await.unwrap();
                }
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.unwrap();
    }
}

/// The entry point of the child process. Does nothing in a normal test run.
#[test]
fn the_child_appends_until_it_is_killed() {
    let Ok(dir) = std::env::var("HEARTH_CRASH_CHILD") else { return };
    let regions = from_env("HEARTH_CRASH_REGIONS", 1) as usize;
    let heads: Heads = serde_json::from_str(&std::env::var("HEARTH_CRASH_HEADS").unwrap()).unwrap();
    runtime().block_on(async {
        let (embedded, report) = Embedded::open(options(Path::new(&dir), regions)).unwrap();
        println!("\nopened {}", report.to_string().trim_end().replace('\n', "; "));
        // One write per line, so only the very last line can be incomplete.
        let on_ack =
            |n, slot| std::io::stdout().write_all(format!("ack {n} {slot}\n").as_bytes()).unwrap();
        append_rows(embedded.store(RegionId(1)), regions, &heads, u64::MAX, on_ack).await;
    });
}

struct Child {
    process: std::process::Child,
    lines: std::sync::mpsc::Receiver<String>,
}

fn spawn(dir: &Path, regions: usize, heads: &Heads) -> Child {
    let mut process = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "crash::the_child_appends_until_it_is_killed", "--nocapture"])
        .env("HEARTH_CRASH_CHILD", dir)
        .env("HEARTH_CRASH_REGIONS", regions.to_string())
        .env("HEARTH_CRASH_HEADS", serde_json::to_string(heads).unwrap())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let stdout = BufReader::new(process.stdout.take().unwrap());
    let (send, lines) = std::sync::mpsc::sync_channel(1024);
    std::thread::spawn(move || {
        // An incomplete line does not count as an acknowledgement.
        for line in stdout.split(b'\n').map_while(Result::ok) {
            if send.send(String::from_utf8_lossy(&line).into_owned()).is_err() {
                return;
            }
        }
    });
    Child { process, lines }
}

impl Child {
    /// Waits until the child has acknowledged at least `rows` rows and `extra_delay` has passed,
    /// kills it, and returns all of its acknowledgements.
    fn kill_after(mut self, rows: usize, extra_delay: Duration) -> Vec<(u16, u64)> {
        let mut acknowledged = Vec::new();
        let mut kill_at = None;
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            assert!(
                Instant::now() < deadline,
                "timed out waiting for the child's acknowledgements"
            );
            if kill_at.is_some_and(|at| Instant::now() >= at) {
                self.process.kill().unwrap();
                self.process.wait().unwrap();
                acknowledged.extend(self.lines.iter().filter_map(|line| parse(&line)));
                return acknowledged;
            }
            if let Ok(line) = self.lines.recv_timeout(Duration::from_millis(2)) {
                acknowledged.extend(parse(&line));
                if acknowledged.len() >= rows && kill_at.is_none() {
                    kill_at = Some(Instant::now() + extra_delay);
                }
            }
        }
    }
}

fn parse(line: &str) -> Option<(u16, u64)> {
    let mut words = line.strip_prefix("ack ")?.split(' ');
    Some((words.next()?.parse().ok()?, words.next()?.parse().ok()?))
}

/// Checks that every acknowledged, untrimmed row exists with the content that was written. Returns
/// the heads.
async fn check(
    store: &Arc<dyn Store>,
    regions: usize,
    acknowledged: &BTreeSet<(u16, u64)>,
) -> Result<Heads, String> {
    let mut heads = Heads::new();
    for n in 0..WRITERS {
        let rows = store
            .read_log(shard(regions, n), Slot(0), 1_000_000)
            .await
            .map_err(|error| error.to_string())?;
        if let Some(row) = rows.iter().find(|row| row.frame != frame(n, row.at.slot.0)) {
            return Err(format!("shard {n} slot {} differs from what was written", row.at.slot.0));
        }
        let stored: BTreeSet<u64> = rows.iter().map(|row| row.at.slot.0).collect();
        let trimmed = store.trimmed(shard(regions, n)).await.map_err(|error| error.to_string())?;
        let trimmed = trimmed.0;
        let head = acknowledged.range((n, 0)..=(n, u64::MAX)).last().map_or(0, |&(_, slot)| slot);
        if trimmed > 0 && trimmed + RETAINED_ROWS > head {
            return Err(format!("shard {n} is trimmed up to {trimmed}, but its head is {head}"));
        }
        let missing: Vec<u64> = acknowledged
            .range((n, trimmed)..=(n, u64::MAX))
            .map(|&(_, slot)| slot)
            .filter(|slot| !stored.contains(slot))
            .collect();
        if !missing.is_empty() {
            return Err(format!("shard {n} is missing acknowledged slots {missing:?}"));
        }
        heads.insert(n, stored.last().map_or(0, |last| last + 1));
    }
    Ok(heads)
}

fn run_kill_loop(regions: usize, rounds: u64) {
    let mut random = StdRng::seed_from_u64(seed());
    let dir = tempfile::tempdir().unwrap();
    let mut acknowledged = BTreeSet::new();
    let mut heads = Heads::new();
    for round in 0..rounds {
        let extra_delay = Duration::from_micros(random.random_range(0..30_000));
        let acks = spawn(dir.path(), regions, &heads)
            .kill_after(random.random_range(100..1_500), extra_delay);
        acknowledged.extend(acks);
        heads = runtime().block_on(async {
            let (embedded, report) = Embedded::open(options(dir.path(), regions)).unwrap();
            let is_unexpected =
                |finding: &Finding| !matches!(finding, Finding::TornTail { .. } | Finding::Created);
            assert!(
                !report.regions.iter().any(|region| region.findings.iter().any(is_unexpected)),
                "round {round}: {report}"
            );
            let heads = check(&embedded.store(RegionId(1)), regions, &acknowledged).await;
            heads.unwrap_or_else(|error| panic!("round {round}: {error}"))
        });
    }
    println!("{} rows acknowledged over {rounds} kills, none missing", acknowledged.len());
}

#[test]
fn a_process_killed_in_a_loop_under_load_loses_nothing_acknowledged() {
    run_kill_loop(1, from_env("HEARTH_CRASH_ROUNDS", 10));
}

#[test]
fn three_replicas_killed_in_a_loop_under_load_lose_nothing_acknowledged() {
    run_kill_loop(3, from_env("HEARTH_CRASH_ROUNDS", 10).div_ceil(2));
}

/// Returns the non-empty files of a closed store, newest first.
fn files(dir: &Path) -> Vec<PathBuf> {
    fn collect(dir: &Path, out: &mut Vec<(std::time::SystemTime, PathBuf)>) {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                collect(&path, out);
            } else if path.metadata().unwrap().len() > 0 {
                out.push((path.metadata().unwrap().modified().unwrap(), path));
            }
        }
    }
    let mut out = Vec::new();
    collect(dir, &mut out);
    out.sort();
    out.into_iter().rev().map(|(_, path)| path).collect()
}

/// Flips a bit, zeroes a range, or truncates the file, at a random offset within its used part.
fn damage(path: &Path, random: &mut StdRng) -> String {
    let mut bytes = std::fs::read(path).unwrap();
    let used = bytes.iter().rposition(|&byte| byte != 0).map_or(1, |last| last + 1);
    // Favour the end of the file, which holds the newest data.
    let offset = if random.random_bool(0.5) {
        random.random_range(0..used)
    } else {
        used - 1 - random.random_range(0..used.min(2_000))
    };
    let description = match random.random_range(0..3) {
        0 => {
            let bit = random.random_range(0..8);
            bytes[offset] ^= 1 << bit;
            format!("bit {bit} of byte {offset} of {used} flipped")
        }
        1 => {
            let end = (offset + random.random_range(1..4096)).min(used);
            bytes[offset..end].fill(0);
            format!("bytes {offset} to {end} of {used} zeroed")
        }
        _ => {
            bytes.truncate(offset);
            format!("truncated at byte {offset} of {used}")
        }
    };
    std::fs::write(path, bytes).unwrap();
    format!("{}: {description}", path.display())
}

/// Creates a closed store with rows in every shard. With enough `rows`, some are already flushed to
/// tables.
fn create_filled(dir: &Path, regions: usize, rows: u64) -> BTreeSet<(u16, u64)> {
    let mut acknowledged = BTreeSet::new();
    for part in 0..2 {
        runtime().block_on(async {
            let (embedded, _) = Embedded::open(options(dir, regions)).unwrap();
            let heads = (0..WRITERS).map(|n| (n, part * rows)).collect();
            append_rows(embedded.store(RegionId(1)), regions, &heads, rows, |_, _| {}).await;
            embedded.close();
        });
    }
    for n in 0..WRITERS {
        acknowledged.extend((0..2 * rows).map(|slot| (n, slot)));
    }
    acknowledged
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy(&path, &target);
        } else {
            let bytes = std::fs::read(&path).unwrap();
            // Journals are preallocated, so keep the copy sparse.
            let used = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
            let mut file = std::fs::File::create(&target).unwrap();
            file.write_all(&bytes[..used]).unwrap();
            file.set_len(bytes.len() as u64).unwrap();
            let times = std::fs::FileTimes::new()
                .set_modified(path.metadata().unwrap().modified().unwrap());
            file.set_times(times).unwrap();
        }
    }
}

enum Outcome {
    Intact,
    Healed,
    Refused,
}

fn open_damaged(
    dir: &Path,
    regions: usize,
    acknowledged: &BTreeSet<(u16, u64)>,
    description: &str,
) -> Outcome {
    match Embedded::open(options(dir, regions)) {
        Ok((embedded, report)) => runtime().block_on(async {
            for region in 1..=regions as u16 {
                let checked = check(&embedded.store(RegionId(region)), regions, acknowledged).await;
                checked
                    .unwrap_or_else(|lost| panic!("{description}: opened, but {lost}\n{report}"));
            }
            if has_healed(&report) { Outcome::Healed } else { Outcome::Intact }
        }),
        Err(error @ OpenError::Destroyed { .. }) => {
            let text = error.to_string();
            assert!(text.contains("region one") && text.contains("Fix: "), "{text}");
            let again = Embedded::open(options(dir, regions)).err().map(|error| error.to_string());
            assert!(again.is_some(), "{description}: opening failed only the first time: {text}");
            Outcome::Refused
        }
        Err(error) => panic!("{description}: opening failed without reporting the loss: {error}"),
    }
}

fn has_healed(report: &OpenReport) -> bool {
    report
        .regions
        .iter()
        .any(|region| region.findings.iter().any(|f| matches!(f, Finding::Healed { .. })))
}

#[test]
fn a_single_damaged_replica_keeps_all_data_or_reports_the_loss() {
    let mut random = StdRng::seed_from_u64(seed());
    let original = tempfile::tempdir().unwrap();
    let acknowledged = create_filled(original.path(), 1, from_env("HEARTH_DAMAGE_ROWS", 40));
    let (mut intact, mut refused) = (0, 0);
    let rounds = from_env("HEARTH_DAMAGE_ROUNDS", 30);
    // The files depend on scheduling, so the first rounds can all miss the acknowledged rows.
    while intact + refused < rounds || (refused == 0 && intact < 5 * rounds) {
        let dir = tempfile::tempdir().unwrap();
        copy(original.path(), dir.path());
        let files = files(&dir.path().join(NAMES[0]));
        let file = &files[random.random_range(0..files.len().min(6))];
        let description = damage(file, &mut random);
        match open_damaged(dir.path(), 1, &acknowledged, &description) {
            // Both have been checked to hold every acknowledged row.
            Outcome::Intact | Outcome::Healed => intact += 1,
            Outcome::Refused => refused += 1,
        }
    }
    println!("{intact} opened intact, {refused} failed to open");
    assert!(refused > 0, "no damage had any effect");
}

#[test]
fn one_damaged_replica_of_three_has_everything_after_healing() {
    let mut random = StdRng::seed_from_u64(seed());
    let original = tempfile::tempdir().unwrap();
    let acknowledged = create_filled(original.path(), 3, from_env("HEARTH_DAMAGE_ROWS", 40) / 2);
    let (mut intact, mut healed) = (0, 0);
    for _ in 0..from_env("HEARTH_DAMAGE_ROUNDS", 30).div_ceil(3) {
        let dir = tempfile::tempdir().unwrap();
        copy(original.path(), dir.path());
        let region = dir.path().join(NAMES[random.random_range(0..3)]);
        let files = files(&region);
        let description = damage(&files[random.random_range(0..files.len().min(6))], &mut random);
        match open_damaged(dir.path(), 3, &acknowledged, &description) {
            Outcome::Intact => intact += 1,
            Outcome::Healed => healed += 1,
            Outcome::Refused => panic!("{description}: two intact replicas were not enough"),
        }
        // The repair is durable.
        let (_, report) = Embedded::open(options(dir.path(), 3)).unwrap();
        assert!(!has_healed(&report), "{description}: {report}");
    }
    println!("{intact} opened intact, {healed} healed");
    assert!(healed > 0, "no damage had any effect");
}
