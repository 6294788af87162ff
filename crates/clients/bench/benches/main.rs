//! Benchmarks that need test servers or the test harness, and are therefore not part of
//! `hearth bench`. Most print a baseline from the same run; on a noisy machine, compare the ratios.
//!
//! ```sh
//! cargo bench -p hearth-bench -- NAME [ARGS] [NAME [ARGS]]...
//! ```
//!
//! Without a name, all benchmarks run. Each documents its arguments in its own module.
//!
//! | name | measures |
//! |---|---|
//! | `memory` | the memory an edge releases after a burst |
//! | `media` | file upload and download, against the bare S3 server |
//! | `inbox` | the first inbox page with 5,000 conversations, against 100 |
//! | `restart` | a restart after `kill -9` and an empty purge with a long history, against a short one |
//! | `receipts` | delivery to 100 readers, with and without receipts |
//! | `push` | notifications to 3,000 offline users, against a bare HTTP/2 client |
//! | `erasure` | throughput during the erasure of 100,000 messages, against before and after |
//! | `mls` | adding a member to encrypted groups of 10, 200 and 1,000, against plain groups |
//! | `encrypted-ack` | send to ack in an encrypted group with `--wan`, against a plain group |
//! | `acting-send` | an HTTP send with `Hearth-User`, against the user's own |
//! | `send-check` | send to ack with a check that responds at once, against a tenant without one |
//! | `external-id` | creating the Nth group by `external_id`, against the first in a fresh mesh |
//! | `mqtt` | send to ack and memory per idle session over MQTT, against WebSocket |
//! | `channel` | a channel with 100,000 members, against one with only the connected members |
//! | `sessions` | 100,000 sessions on eight edge processes of which one is killed, against bare servers |
//! | `zone` | reads in a zone of 10 million messages, against a small zone |
//! | `deployed` | node processes on three Cassandra datacenters, against bare CQL statements |

#![allow(clippy::unwrap_used, reason = "a failing benchmark should panic at the point of failure")]
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the benchmarks never run in the simulator, so they may use plain sockets and threads"
)]

mod app;
mod channel;
mod deployed;
mod encrypted_ack;
mod erasure;
mod inbox;
mod media;
mod memory;
mod mls;
mod mqtt;
mod people;
mod push;
mod receipts;
mod restart;
mod rounds;
mod sessions;
mod tls;
mod zone;

use std::process::Command;

use hearth_bench::samples;

/// Runs a benchmark with the arguments that follow its name.
type Benchmark = fn(&[String]);

const BENCHMARKS: &[(&str, Benchmark)] = &[
    ("memory", |_| memory::run()),
    ("media", |_| media::run()),
    ("inbox", |_| inbox::run()),
    ("restart", restart::run),
    ("receipts", |_| receipts::run()),
    ("push", |_| push::run()),
    ("erasure", erasure::run),
    ("mls", mls::run),
    ("encrypted-ack", encrypted_ack::run),
    ("acting-send", app::acting_send),
    ("send-check", app::send_check),
    ("external-id", app::external_id),
    ("mqtt", |_| mqtt::run()),
    ("channel", |_| channel::run()),
    ("sessions", sessions::run),
    ("zone", zone::run),
    ("deployed", |_| deployed::run()),
];

fn main() {
    // cargo adds `--bench`.
    let args: Vec<_> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    if let [command, setup] = &args[..]
        && command == sessions::generator::COMMAND
    {
        return sessions::generator::run(setup);
    }
    if args.is_empty() {
        BENCHMARKS.iter().for_each(|(_, run)| run(&[]));
    }
    let find = |wanted: &String| BENCHMARKS.iter().find(|(name, _)| name == wanted);
    for group in args.chunk_by(|_, next| find(next).is_none()) {
        let (_, run) = find(&group[0]).unwrap_or_else(|| panic!("unknown benchmark {}", group[0]));
        run(&group[1..]);
    }
}

/// Parses an optional argument.
fn number(args: &[String], index: usize, default: usize) -> usize {
    args.get(index).map_or(default, |arg| arg.parse().unwrap())
}

/// CPU seconds used by this process.
fn own_cpu_s() -> f64 {
    cpu_s(std::process::id())
}

/// Returns the CPU time (user and system) that a process has used, in seconds.
fn cpu_s(pid: u32) -> f64 {
    // Only Linux has this file.
    let Ok(stat) = std::fs::read_to_string(format!("/proc/{pid}/stat")) else { return 0.0 };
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
