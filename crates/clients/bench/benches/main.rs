//! Benchmarks that need test servers or a component's internal API, and are therefore not part of
//! `hearth bench`. Most print a baseline from the same run; on a noisy machine, compare the ratios.
//!
//! ```sh
//! cargo bench -p hearth-bench -- NAME [ARGS] [NAME [ARGS]]...
//! ```
//!
//! Without a name, all benchmarks run. Those up to `deployed` start the `hearth` binary; the others run a
//! component in this process and document their arguments in their own modules.
//!
//! | name | measures |
//! |---|---|
//! | `memory` | the memory an edge releases after a burst |
//! | `media` | file upload and download, against the bare S3 server |
//! | `handshakes` | TLS handshakes at an edge, against a bare accept loop |
//! | `inbox` | the first inbox page with 10, 1,000 and 10,000 conversations |
//! | `receipts` | delivery to 100 readers, with and without receipts |
//! | `push` | notifications to 3,000 offline users, against a bare HTTP/2 client |
//! | `consumers` | throughput with all services, against none |
//! | `erasure` | throughput during the erasure of 100,000 messages, against before and after |
//! | `encryption` | throughput with encryption at rest, against without |
//! | `mls` | adding a member to encrypted groups of 10, 200 and 1,000, against plain groups |
//! | `traces` | throughput of unsampled messages with tracing, against without |
//! | `mqtt` | send to ack and memory per idle session over MQTT, against WebSocket |
//! | `channel` | a channel with 100,000 members, against one with only the connected members |
//! | `deployed` | node processes on three Cassandra datacenters, against bare CQL statements |
//! | `commit` | sends acknowledged per second by one core, and bytes stored per message |
//! | `frames` | frames per second on a mesh channel, against bare TCP |
//! | `append` | durable appends to the embedded store, against a bare group commit |
//! | `repair` | the time an embedded replica needs to catch up and to open |
//! | `presence` | presence traffic and delay among 200 edges, in virtual time |
//! | `search` | the embedded search index, against bare tantivy |

#![allow(clippy::unwrap_used, reason = "a failing benchmark should panic at the point of failure")]
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the load generator uses plain sockets and threads so that runtime overhead does not \
     affect the results"
)]

mod append;
mod channel;
mod commit;
mod consumers;
mod deployed;
mod encryption;
mod erasure;
mod frames;
mod handshakes;
mod inbox;
mod media;
mod memory;
mod mls;
mod mqtt;
mod people;
mod presence;
mod push;
mod receipts;
mod repair;
mod search;
mod senders;
mod tls;
mod traces;
mod wires;

use std::path::Path;
use std::process::Command;

use hearth_bench::samples;

/// Runs a benchmark with the arguments that follow its name.
type Benchmark = fn(&[String]);

const BENCHMARKS: &[(&str, Benchmark)] = &[
    ("memory", |_| memory::run()),
    ("media", |_| media::run()),
    ("handshakes", |_| handshakes::run()),
    ("inbox", |_| inbox::run()),
    ("receipts", |_| receipts::run()),
    ("push", |_| push::run()),
    ("consumers", |_| consumers::run()),
    ("erasure", erasure::run),
    ("encryption", encryption::run),
    ("mls", mls::run),
    ("traces", |_| traces::run()),
    ("mqtt", |_| mqtt::run()),
    ("channel", |_| channel::run()),
    ("deployed", |_| deployed::run()),
    ("commit", |args| commit::run(args).unwrap()),
    ("frames", |args| frames::run(args).unwrap()),
    ("append", |args| append::run(args).unwrap()),
    ("repair", |args| repair::run(args).unwrap()),
    ("presence", |_| presence::run()),
    ("search", |args| search::run(args).unwrap()),
];

fn main() {
    // cargo adds `--bench`.
    let args: Vec<_> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    if args.is_empty() {
        BENCHMARKS.iter().for_each(|(_, run)| run(&[]));
    }
    let find = |wanted: &String| BENCHMARKS.iter().find(|(name, _)| name == wanted);
    for group in args.chunk_by(|_, next| find(next).is_none()) {
        let (_, run) = find(&group[0]).unwrap_or_else(|| panic!("unknown benchmark {}", group[0]));
        run(&group[1..]);
    }
}

/// CPU seconds used by this process.
fn own_cpu_s() -> f64 {
    cpu_s(std::process::id())
}

/// Returns the CPU time (user and system) that a process has used, in seconds.
fn cpu_s(pid: u32) -> f64 {
    cpu_s_of(Path::new(&format!("/proc/{pid}/stat")))
}

/// Like [`cpu_s`], but reads the given `stat` file, such as that of a thread.
fn cpu_s_of(stat: &Path) -> f64 {
    // Only Linux has this file.
    let Ok(stat) = std::fs::read_to_string(stat) else { return 0.0 };
    let fields: Vec<_> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
    let ticks: f64 = fields[11].parse::<f64>().unwrap() + fields[12].parse::<f64>().unwrap();
    ticks / 100.0
}

fn median(values: Vec<f64>) -> f64 {
    samples::median(values).unwrap()
}

fn median_of<T>(runs: &[T], metric: fn(&T) -> f64) -> f64 {
    median(runs.iter().map(metric).collect())
}

/// Describes this machine for the benchmark output.
fn machine() -> String {
    let run = |program: &str, args: &[&str]| {
        let output = Command::new(program)
            .args(args)
            .output()
            .map(|output| output.stdout)
            .unwrap_or_default();
        String::from_utf8_lossy(&output).trim().to_owned()
    };
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    format!(
        "{} cores, {}, load {}",
        run("nproc", &[]),
        run("uname", &["-sr"]),
        load.split(' ').next().unwrap_or("?")
    )
}
