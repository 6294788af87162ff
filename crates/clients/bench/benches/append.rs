//! Measures durable appends per second of the embedded store, and compares them with a bare group
//! commit in the same run.
//!
//! ```text
//! cargo run --release -p hearth-store --example append_bench -- [--seconds 4] [--rounds 3]
//!     [--appenders 64] [--regions 1|3] [--dir DIR]
//! ```
//!
//! The baseline does the minimum for durability: it has the same appenders, and one thread that
//! writes the pending records to one file, calls `fdatasync` once, and wakes the appenders. It
//! keeps no index and cannot read anything back. The rounds alternate, so that both contenders see
//! the same machine load. The reported figures are medians.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Parser;
use hearth_bench::samples::Samples;
use store::Store;
use store::embedded::{Embedded, EmbeddedOptions};
use tokio::sync::oneshot;
use wire::{Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId};

use crate::own_cpu_s;

/// Together with the 23-byte key, a record has 324 bytes.
const FRAME_BYTES: usize = 301;

#[derive(Parser)]
#[command(name = "append", no_binary_name = true)]
struct Arguments {
    #[arg(long, default_value_t = 4.0)]
    seconds: f64,
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    #[arg(long, default_value_t = 64)]
    appenders: u16,
    #[arg(long, default_value_t = 1)]
    regions: u16,
    #[arg(long)]
    dir: Option<PathBuf>,
}

/// The measurements of one round of one contender.
struct Round {
    appends_per_s: f64,
    p50_us: f64,
    p99_us: f64,
    cpu_us_per_append: f64,
}

pub(crate) fn run(args: &[String]) -> Result<(), Box<dyn std::error::Error>> {
    let arguments = Arguments::parse_from(args);
    let scratch = tempfile::tempdir()?;
    let dir = arguments.dir.clone().unwrap_or_else(|| scratch.path().to_owned());
    std::fs::create_dir_all(&dir)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let (mut bare, mut embedded) = (Vec::new(), Vec::new());
    for round in 0..arguments.rounds {
        bare.push(runtime.block_on(bare_round(&arguments, &dir.join(format!("bare-{round}"))))?);
        embedded.push(
            runtime.block_on(embedded_round(&arguments, &dir.join(format!("store-{round}"))))?,
        );
    }
    report(&arguments, bare, embedded);
    Ok(())
}

fn report(arguments: &Arguments, bare: Vec<Round>, embedded: Vec<Round>) {
    let (bare, embedded) = (median(bare), median(embedded));
    println!(
        "{} appenders, {FRAME_BYTES} + 23 bytes, {} region(s)\n",
        arguments.appenders, arguments.regions
    );
    println!(
        "{:<24}{:>12}{:>12}{:>12}{:>16}",
        "", "appends/s", "p50 us", "p99 us", "CPU us/append"
    );
    for (name, round) in [("bare group commit", &bare), ("embedded store", &embedded)] {
        println!(
            "{name:<24}{:>12.0}{:>12.0}{:>12.0}{:>16.1}",
            round.appends_per_s, round.p50_us, round.p99_us, round.cpu_us_per_append
        );
    }
    let ratio = embedded.appends_per_s / bare.appends_per_s;
    println!("{:<24}{ratio:>12.2}\n", "ratio");
    println!(
        "{{\"bench\":\"embedded_append\",\"appenders\":{},\"regions\":{},\"bare_per_s\":{:.0},\"embedded_per_s\":{:.0},\
         \"ratio\":{ratio:.3},\"p50_us\":{:.0},\"p99_us\":{:.0},\"cpu_us\":{:.1}}}",
        arguments.appenders,
        arguments.regions,
        bare.appends_per_s,
        embedded.appends_per_s,
        embedded.p50_us,
        embedded.p99_us,
        embedded.cpu_us_per_append
    );
}

fn median(mut rounds: Vec<Round>) -> Round {
    rounds.sort_by(|a, b| a.appends_per_s.total_cmp(&b.appends_per_s));
    let middle = rounds.len() / 2;
    rounds.swap_remove(middle)
}

/// Runs the appenders for the configured time. Each appender waits for its append before starting
/// the next.
async fn measure<F>(
    arguments: &Arguments,
    append: impl Fn(u16, u64) -> F + Clone + Send + 'static,
) -> Round
where
    F: Future<Output = ()> + Send,
{
    let (started_at, cpu) = (Instant::now(), own_cpu_s());
    let length = Duration::from_secs_f64(arguments.seconds);
    let appenders = (0..arguments.appenders).map(|n| {
        let append = append.clone();
        tokio::spawn(async move {
            let mut latencies = Samples::default();
            for slot in 0.. {
                let before = Instant::now();
                if before - started_at >= length {
                    break;
                }
                append(n, slot).await;
                latencies.record(before.elapsed());
            }
            latencies
        })
    });
    let mut latencies = Samples::default();
    for appender in appenders.collect::<Vec<_>>() {
        latencies.add(&appender.await.expect("an appender does not panic"));
    }
    let elapsed = started_at.elapsed();
    Round {
        appends_per_s: latencies.len() as f64 / elapsed.as_secs_f64(),
        p50_us: latencies.p50().unwrap() * 1e3,
        p99_us: latencies.p99().unwrap() * 1e3,
        cpu_us_per_append: (own_cpu_s() - cpu) * 1e6 / latencies.len() as f64,
    }
}

fn frame(n: u16, slot: u64) -> Bytes {
    // Cheap to generate and sufficiently incompressible.
    let mut word = (u64::from(n) << 40 | slot).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    (0..FRAME_BYTES)
        .map(|_| {
            word ^= word << 13;
            word ^= word >> 7;
            word ^= word << 17;
            word as u8
        })
        .collect()
}

async fn embedded_round(
    arguments: &Arguments,
    dir: &Path,
) -> Result<Round, Box<dyn std::error::Error>> {
    let regions: Vec<(RegionId, String)> =
        (1..=arguments.regions).map(|n| (RegionId(n), format!("region-{n}"))).collect();
    let zone = (ZoneId(1), regions.iter().map(|(id, _)| *id).collect());
    let (embedded, _) = Embedded::open(EmbeddedOptions::new(dir, regions, vec![zone]))?;
    let durability =
        if arguments.regions == 1 { Durability::Region } else { Durability::MultiRegion };
    let store = embedded.store(RegionId(1));
    let round = measure(arguments, move |n, slot| {
        let store: Arc<dyn Store> = Arc::clone(&store);
        async move {
            let shard = ShardId { zone: ZoneId(1), home: RegionId(1), durability, n };
            let at = Position { epoch: Epoch(1), slot: Slot(slot) };
            store.append(shard, at, frame(n, slot)).await.expect("the append succeeds");
        }
    })
    .await;
    tokio::task::spawn_blocking(move || embedded.close()).await?;
    std::fs::remove_dir_all(dir)?;
    Ok(round)
}

async fn bare_round(
    arguments: &Arguments,
    path: &Path,
) -> Result<Round, Box<dyn std::error::Error>> {
    let (queue, waiting) = mpsc::sync_channel::<(Vec<u8>, oneshot::Sender<()>)>(4096);
    let mut file = File::create(path)?;
    let committer = std::thread::spawn(move || -> std::io::Result<()> {
        let mut bytes = Vec::new();
        let mut waiters = Vec::new();
        while let Ok(first) = waiting.recv() {
            for (record, done) in std::iter::once(first).chain(waiting.try_iter()) {
                bytes.extend_from_slice(&record);
                waiters.push(done);
            }
            file.write_all(&bytes)?;
            file.sync_data()?;
            bytes.clear();
            for done in waiters.drain(..) {
                let _ = done.send(());
            }
        }
        Ok(())
    });
    let round = measure(arguments, move |n, slot| {
        let queue = queue.clone();
        async move {
            let (done, written) = oneshot::channel();
            let mut record = Vec::with_capacity(FRAME_BYTES + 24);
            record.extend_from_slice(&u64::from(n).to_be_bytes());
            record.extend_from_slice(&slot.to_be_bytes());
            record.extend_from_slice(&1u64.to_be_bytes()[1..]);
            record.extend_from_slice(&frame(n, slot));
            queue.send((record, done)).expect("the committer thread is running");
            written.await.expect("the committer confirms the write");
        }
    })
    .await;
    committer.join().map_err(|_| "the bare committer panicked")??;
    std::fs::remove_file(path)?;
    Ok(round)
}
