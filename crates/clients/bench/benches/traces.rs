//! Measures the cost of tracing for messages that are not sampled.
//!
//! The cost is smaller than the drift in a shared machine's speed, so a mesh with tracing and a mesh
//! without it run at the same time.

use hearth_stories::mesh::{Mesh, load_world};

use crate::cpu_s;
use crate::senders::{Outcome, Senders};

const SENDERS: usize = 64;
const PAIRS: usize = 24;
/// Every request takes the sampling decision, but none is expected to reach the collector.
const TRACING: [&str; 4] = ["--otlp", "http://127.0.0.1:9", "--trace-ratio", "0.000000001"];

pub(crate) fn run() {
    println!("traces: {PAIRS} pairs of meshes with {SENDERS} senders each; {}", crate::machine());
    let world = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(world.path(), load_world("one-region")).unwrap();
    let pairs: Vec<_> =
        (0..PAIRS).map(|n| measure(world.path().to_str().unwrap(), n % 2)).collect();
    report("acks/s", &pairs, |outcome| outcome.acks_per_s);
    report("server CPU ms per 1,000", &pairs, |outcome| outcome.cpu_ms_per_1000);
}

/// Returns the outcomes without and with tracing. `first` is the index of the one to start first.
fn measure(world: &str, first: usize) -> [Outcome; 2] {
    let mut meshes = [first, 1 - first].map(|index| {
        let tracing = if index == 1 { &TRACING[..] } else { &[] };
        let mesh = Mesh::up_with(&[&["--no-services", "--world", world], tracing].concat());
        (Senders::new(mesh.dir(), &mesh.edge(&mesh.regions()[0]), SENDERS), mesh)
    });
    let mut outcomes = std::thread::scope(|scope| {
        let rounds = meshes.each_mut().map(|(senders, mesh)| {
            let pid = mesh.pid();
            scope.spawn(move || senders.round(|| cpu_s(pid)))
        });
        rounds.map(|round| round.join().unwrap())
    });
    outcomes.rotate_left(first);
    outcomes
}

fn report(name: &str, pairs: &[[Outcome; 2]], metric: fn(&Outcome) -> f64) {
    let count = pairs.len() as f64;
    let [off, on] = [0, 1].map(|n| pairs.iter().map(|pair| metric(&pair[n])).sum::<f64>() / count);
    let ratios = pairs.iter().map(|[off, on]| metric(on) / metric(off));
    let ratio = ratios.clone().sum::<f64>() / count;
    let variance = ratios.map(|it| (it - ratio).powi(2)).sum::<f64>() / (count - 1.0);
    let error = (variance / count).sqrt();
    println!("  {name}: {on:.1} on, {off:.1} off, ratio {ratio:.3} (standard error {error:.3})");
}
