//! Measures the cost of encryption at rest, by running the same load on a mesh with it and on a mesh
//! without it. The optional argument is a shipped world; the default is `three-regions`.

use hearth_stories::mesh::{Mesh, load_world, with_encryption};

use crate::consumers::sentence;
use crate::senders::Senders;
use crate::{cpu_s, median_of};

const SENDERS: usize = 64;
const ROUNDS: usize = 6;

pub(crate) fn run(args: &[String]) {
    let name = args.first().map_or("three-regions", String::as_str);
    println!("encryption: {SENDERS} senders, {name}, no services; {}", crate::machine());
    let meshes = [load_world(name), with_encryption(&load_world(name))].map(|world| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), world).unwrap();
        Mesh::up_with(&["--no-services", "--world", file.path().to_str().unwrap()])
    });
    let mut senders = meshes.each_ref().map(|mesh| {
        Senders::new(mesh.dir(), &mesh.edge(&mesh.regions()[0]), SENDERS).with_body(sentence)
    });
    let mut rows = [const { Vec::new() }; 2];
    for round in 0..ROUNDS {
        // Alternate the order, because a round may overlap the other mesh's compactions.
        for index in [round % 2, 1 - round % 2] {
            rows[index].push(senders[index].round(|| cpu_s(meshes[index].pid())));
        }
    }
    let control = median_of(&rows[0], |outcome| outcome.acks_per_s);
    for (name, row) in ["off", "on"].iter().zip(&rows) {
        let rate = median_of(row, |outcome| outcome.acks_per_s);
        println!(
            "  {name:<3} {rate:>7.0} acks/s ({:.3}x)  p99 {:.2} ms  server CPU {:.1} ms per 1,000  rounds {:.0?}",
            rate / control,
            median_of(row, |outcome| outcome.p99_ms),
            median_of(row, |outcome| outcome.cpu_ms_per_1000),
            row.iter().map(|outcome| outcome.acks_per_s).collect::<Vec<_>>(),
        );
    }
}
