//! Benchmarks of the whole mesh, each beside its control in the same run: machines are noisy, so
//! trust the ratio. Those of the message path are in `hearth bench` (`docs/bench.md`).
//!
//! ```sh
//! cargo bench -p hearth-stories -- memory      # what an edge gives back after a burst
//! cargo bench -p hearth-stories -- media       # upload and download of a file, against the bare S3 server
//! cargo bench -p hearth-stories -- handshakes  # TLS handshakes of an edge, against a bare accept loop
//! cargo bench -p hearth-stories -- inbox       # the first page of 10, 1,000 and 10,000 conversations
//! cargo bench -p hearth-stories -- receipts    # messages to 100 readers, without receipts and with them
//! cargo bench -p hearth-stories -- push        # pushes to 3,000 offline users, against a bare HTTP/2 client
//! cargo bench -p hearth-stories -- consumers   # acks with all services, against none
//! cargo bench -p hearth-stories -- channel     # 100,000 readers at twelve edges, against a channel of only those who listen
//! cargo bench -p hearth-stories -- deployed    # processes over three Cassandra datacenters, against bare statements
//! ```

#![allow(clippy::unwrap_used, reason = "a benchmark that fails shall say where and stop")]
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "a load generator stands outside: bare sockets and threads, so that no runtime shows in the figures"
)]

mod channel;
mod consumers;
mod deployed;
mod handshakes;
mod inbox;
mod media;
mod memory;
mod people;
mod push;
mod receipts;
mod senders;
mod tls;
mod wires;

use std::path::Path;
use std::process::Command;

fn main() {
    // cargo adds `--bench`.
    let asked: Vec<_> = std::env::args().skip(1).filter(|arg| !arg.starts_with("--")).collect();
    let all = [
        ("memory", memory::run as fn()),
        ("media", media::run),
        ("handshakes", handshakes::run),
        ("inbox", inbox::run),
        ("receipts", receipts::run),
        ("push", push::run),
        ("consumers", consumers::run),
        ("channel", channel::run),
        ("deployed", deployed::run),
    ];
    for (name, run) in all {
        if asked.is_empty() || asked.iter().any(|wanted| wanted == name) {
            run();
        }
    }
}

/// CPU seconds that a process has used, user and system.
fn cpu_s(pid: u32) -> f64 {
    cpu_s_of(Path::new(&format!("/proc/{pid}/stat")))
}

/// The same, from a file of the kernel, such as a thread's.
fn cpu_s_of(stat: &Path) -> f64 {
    let stat = std::fs::read_to_string(stat).unwrap();
    let fields: Vec<_> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
    let ticks: f64 = fields[11].parse::<f64>().unwrap() + fields[12].parse::<f64>().unwrap();
    ticks / 100.0
}

/// Resident memory of a process, KiB.
fn resident_kib(pid: u32) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn median_of<T>(runs: &[T], figure: fn(&T) -> f64) -> f64 {
    median(runs.iter().map(figure).collect())
}

/// Describes this machine, for the record.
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
