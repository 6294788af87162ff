//! Checks that the files generated from the section declarations are current. Run the tests with
//! `HEARTH_BLESS=1` to rewrite them.

use std::fs;

use super::*;
use crate::limits::LimitsFile;
use crate::services::Services;

const INTRO: &str = "\
# Configuration

<!-- Generated from the `section!` declarations. To update, run the tests with HEARTH_BLESS=1. -->

All configuration files are TOML. Unknown keys are errors. Keys that end in `_s` are in seconds. Hearth reports all errors in a file at
once, each with its line number and a hint. `hearth admin config core|edge|worker|nodes|world|services` prints a
commented example file, and `hearth topology check FILE` validates a world file.

| File | Read by |
|---|---|
| [World file](#world-file) | all nodes, and `hearth up --world` |
| [Plan](#plan) | `hearth init` |
| [nodes.toml](#nodestoml) | all nodes |
| [Keys for all nodes](#keys-for-all-nodes) | `--config` of `hearth core`, `hearth worker` and `hearth edge` |
| [Core and worker](#core-and-worker) | `hearth core --config` and `hearth worker --config` |
| [Edge](#edge) | `hearth edge --config` |
| [services.toml](#servicestoml) | cores and workers that set `[services] file`, and `hearth up --services` |
| [kms.toml](#kmstoml) | cores and workers of encrypted zones, and `hearth up` from its data directory |
| [Limits of a local mesh](#limits-of-a-local-mesh) | `hearth up --limits` |

Scenario files are described in [Simulation](../internals/simulation.md).
";

fn reference() -> String {
    let files = [
        (
            "World file",
            "The regions, zones and tenants of a mesh. All nodes must use the same file.",
            topology::file::FIELDS,
        ),
        (
            "Plan",
            "A [plan](../guides/deploy.md) has the keys of a world file, and these.",
            crate::init_command::plan::PlanFile::FIELDS,
        ),
        ("nodes.toml", "The addresses of all nodes in the mesh.", topology::addresses::FIELDS),
        (
            "Keys for all nodes",
            "These keys are valid for cores, workers and edges.",
            Common::FIELDS,
        ),
        (
            "Core and worker",
            "Cores and workers also accept these sections. `[limits]` applies only to cores.",
            &CoreConfig::FIELDS[1..],
        ),
        ("Edge", "Edges also accept these sections.", &EdgeConfig::FIELDS[1..]),
        (
            "services.toml",
            "A node runs each service whose section is present. `hearth up` runs all of them.",
            Services::FIELDS,
        ),
        (
            "kms.toml",
            "The keys for [encryption at rest](../guides/encryption.md).",
            kms::Config::FIELDS,
        ),
        (
            "Limits of a local mesh",
            "In this file, `[edge]` has the keys of an [edge's](#edge) `[limits]` section, and `[core]` \
             has those of a [core's](#core-and-worker).",
            &LimitsFile::FIELDS[2..],
        ),
    ];
    files.into_iter().fold(INTRO.to_owned(), |page, (title, about, fields)| {
        format!("{page}\n## {title}\n\n{about}\n{}", config::reference(fields))
    })
}

fn assert_current(path: &str, expected: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(path);
    if std::env::var("HEARTH_BLESS").is_ok_and(|value| value == "1") {
        fs::write(&file, expected).unwrap();
    }
    assert!(
        fs::read_to_string(&file).is_ok_and(|committed| committed == expected),
        "{path} is out of date; run this test with HEARTH_BLESS=1 to update it"
    );
}

#[test]
fn the_configuration_reference_is_current() {
    assert_current("docs/reference/configuration.md", &reference());
}

#[test]
fn the_example_files_are_current() {
    assert_current("deploy/core.example.toml", &core_example());
    assert_current("deploy/edge.example.toml", &edge_example());
    assert_current("deploy/nodes.example.toml", &topology::addresses::example());
}
