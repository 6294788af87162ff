//! Measures the cost of encryption at rest, by running the same load on a mesh with it and on a mesh
//! without it. The optional argument is a shipped world; the default is `three-regions`.

use hearth_stories::mesh::{Mesh, load_world, with_encryption};

use crate::consumers::sentence;
use crate::senders::{Outcome, Senders, mean_rate};
use crate::{cpu_s, median_of};

const SENDERS: usize = 64;
const RUNS: usize = 6;
const ROUNDS_PER_RUN: usize = 4;

pub(crate) fn run(args: &[String]) {
    let name = args.first().map_or("three-regions", String::as_str);
    println!("encryption: {SENDERS} senders, {name}, no services; {}", crate::machine());
    let worlds = [load_world(name), with_encryption(&load_world(name))];
    let mut rows = [const { Vec::new() }; 2];
    for run in 0..RUNS {
        // Alternate the order, so that a drift in the machine's speed affects both equally.
        for index in [run % 2, 1 - run % 2] {
            rows[index].extend(measure(&worlds[index]));
        }
    }
    let control = mean_rate(&rows[0]);
    for (name, row) in ["off", "on"].iter().zip(&rows) {
        let rate = mean_rate(row);
        println!(
            "  {name:<3} {rate:>7.0} acks/s ({:.3}x)  p99 {:.2} ms  server CPU {:.1} ms per 1,000  runs {:.0?}",
            rate / control,
            median_of(row, |outcome| outcome.p99_ms),
            median_of(row, |outcome| outcome.cpu_ms_per_1000),
            row.chunks(ROUNDS_PER_RUN).map(mean_rate).collect::<Vec<_>>(),
        );
    }
}

/// Only one mesh runs at a time, so that its compactions do not slow down the other.
fn measure(world: &str) -> Vec<Outcome> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), world).unwrap();
    let mesh = Mesh::up_with(&["--no-services", "--world", file.path().to_str().unwrap()]);
    let edge = mesh.edge(&mesh.regions()[0]);
    let mut senders = Senders::new(mesh.dir(), &edge, SENDERS).with_body(sentence);
    (0..ROUNDS_PER_RUN).map(|_| senders.round(|| cpu_s(mesh.pid()))).collect()
}
