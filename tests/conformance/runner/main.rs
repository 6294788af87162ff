//! Runs the same scenarios against every SDK, on a real mesh. See `tests/conformance/README.md`.
//!
//! A [`scenario`] runs step by step, concurrently in one [`lane`] per [`driver`]. Each lane has its
//! own users, conversations and fault [`proxy`]. The driver and the proxy write to the lane's
//! [`trace`], which the [`ledger`] passes to the consistency checker.

#![allow(clippy::unwrap_used, reason = "this crate contains only test code")]

mod driver;
mod lane;
mod ledger;
mod proxy;
mod scenario;
mod trace;

use std::path::{Path, PathBuf};
use std::time::Instant;

use futures_util::future::{join_all, try_join_all};
use hearth_stories::mesh::{Mesh, load_world};
use hearth_stories::{HANG_TIMEOUT, eventually, has_node};
use tokio::process::Command;

use crate::driver::{Driver, Runtime};
use crate::lane::Lane;
use crate::scenario::{Mutant, Scenario, Step};

/// An error describes a conformance failure of an SDK. Failures of the runner itself panic.
type Verdict = Result<(), String>;

/// Maximum number of attempts for a scenario whose premise does not hold.
const ATTEMPTS_MAX: u32 = 3;

/// A tenant with low limits, for the rate limit scenario.
const TIGHT_TENANT: &str = r#"
[[tenant]]
name = "tight"
zone = "global"
durability = "multi-region"
sends_per_second = 1
sends_burst = 1
"#;

/// A generous timeout, so that no session is closed when a loaded machine keeps its connection
/// stalled for long.
const LIMITS: &str = "[edge]\nheartbeat_s = 60\n";

fn conformance_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("conformance")
}

#[tokio::test(flavor = "multi_thread")]
async fn every_sdk_passes_every_scenario_and_every_mutant_is_caught() {
    run_all(vec![Runtime::Rust, Runtime::Node]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: runtimes"]
async fn the_typescript_sdk_passes_every_scenario_in_deno_bun_and_chromium() {
    run_all(Runtime::others()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: upgrade"]
async fn the_sdks_of_the_last_release_pass_the_scenarios_that_they_knew() {
    run_all(vec![Runtime::ReleasedRust, Runtime::ReleasedNode]).await;
}

/// Runs every scenario against `runtimes`, and against the mutants that it must catch.
async fn run_all(runtimes: Vec<Runtime>) {
    if !has_node() {
        return;
    }
    let scratch = tempfile::tempdir().unwrap();
    let mut mesh = start_mesh(scratch.path());
    run_ok(Command::new("node").arg(conformance_dir().join("mutate.js")).arg(scratch.path())).await;
    let start = |runtime| Driver::start(runtime, scratch.path());
    let mut drivers = join_all(runtimes.into_iter().map(start)).await;
    let mut scenarios = Scenario::selected();
    scenarios.retain(|name, _| drivers.iter().all(|driver| driver.runtime.supports(name)));
    assert!(!scenarios.is_empty());
    for (name, scenario) in scenarios {
        let started = Instant::now();
        for attempt in 1.. {
            let mutants = Mutant::caught_by(&name).into_iter().map(Runtime::Mutant);
            let mut mutants = join_all(mutants.map(start)).await;
            let (all, name) = (drivers.iter_mut().chain(&mut mutants), format!("{name}.{attempt}"));
            let lanes = join_all(all.map(|it| Lane::new(&mesh, &name, &scenario, it))).await;
            let completed = run_scenario(&mesh, &name, &scenario, lanes).await;
            join_all(mutants.iter_mut().map(Driver::stop)).await;
            join_all(drivers.iter_mut().map(Driver::close_client)).await;
            if completed {
                break;
            }
            assert!(attempt < ATTEMPTS_MAX, "{name}: the premise never held");
            mesh = start_mesh(scratch.path());
        }
        println!("{name}: {} drivers pass, {:.1?}", drivers.len(), started.elapsed());
    }
    join_all(drivers.iter_mut().map(Driver::stop)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_in_the_readme_run_successfully() {
    if !has_node() {
        return;
    }
    let mesh = Mesh::up_with(&["--world", "one-region"]);
    let readme =
        std::fs::read_to_string(conformance_dir().join("../../sdk/typescript/README.md")).unwrap();
    let blocks = readme.split("```js\n").skip(1).filter_map(|rest| rest.split("```").next());
    let program: String = blocks.collect();
    let mut node = Command::new("node");
    node.args(["--input-type=module", "--eval", &program]).current_dir(conformance_dir());
    node.env("EDGE", mesh.edge(&mesh.regions()[0])).env("TOKEN", mesh.token("alice"));
    let expected: Vec<_> = program.lines().filter_map(|line| line.split("// > ").nth(1)).collect();
    assert!(!expected.is_empty(), "the examples must document their output");
    assert_eq!(run_ok(&mut node).await.lines().collect::<Vec<_>>(), expected);
}

fn start_mesh(scratch: &Path) -> Mesh {
    let (world, limits) = (scratch.join("world.toml"), scratch.join("limits.toml"));
    std::fs::write(&world, load_world("three-regions") + TIGHT_TENANT).unwrap();
    std::fs::write(&limits, LIMITS).unwrap();
    Mesh::up_with(&["--world", world.to_str().unwrap(), "--limits", limits.to_str().unwrap()])
}

/// Runs one scenario. Returns false if a premise did not hold. Panics if a real SDK fails, or if a
/// mutant does not fail as expected.
async fn run_scenario(
    mesh: &Mesh,
    name: &str,
    scenario: &Scenario,
    mut lanes: Vec<Lane<'_>>,
) -> bool {
    for (number, step) in (1..).zip(&scenario.steps) {
        let step = match step {
            Step::Lane(step) => step,
            Step::Premise { premise: (count, pattern) } => {
                let all =
                    try_join_all(lanes.iter().map(|it| it.driver.trace.expect(*count, pattern)));
                if all.await.is_err() {
                    return false;
                }
                continue;
            }
            Step::Mesh { hearth } => {
                run_admin_command(mesh, hearth).await;
                continue;
            }
        };
        let mut verdicts = join_all(lanes.iter_mut().map(|lane| lane.run(step))).await.into_iter();
        lanes.retain(|lane| {
            let Some(Err(error)) = verdicts.next() else { return true };
            let Driver { runtime, trace, .. } = &*lane.driver;
            let context = format!("{name}, step {number}, {}", runtime.name());
            let is_caught = matches!(runtime, Runtime::Mutant(it) if error.contains(&it.finding));
            assert!(is_caught, "{}\n{context}: {error}\n{}", scenario.about, trace.tail());
            println!("{context}: caught: {}", error.lines().next().unwrap_or_default());
            false
        });
    }
    for lane in lanes {
        let runtime = &lane.driver.runtime;
        assert!(!matches!(runtime, Runtime::Mutant(_)), "{name} did not catch {}", runtime.name());
    }
    true
}

/// Retries a `hearth` command until it succeeds, because a region that was just restored may reject
/// it.
async fn run_admin_command(mesh: &Mesh, line: &str) {
    let args: Vec<_> = line.split(' ').collect();
    eventually(line, || async {
        let output = Command::from(mesh.command(&args)).output().await.unwrap();
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        output.status.success().then_some(())
    })
    .await;
}

/// Runs a program that must succeed, and returns its output.
async fn run_ok(command: &mut Command) -> String {
    let ended = tokio::time::timeout(HANG_TIMEOUT, command.kill_on_drop(true).output()).await;
    let output = ended.expect("timed out waiting for the program to exit").unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
