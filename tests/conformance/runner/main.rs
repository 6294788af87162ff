//! One set of scenarios for every SDK, on a real mesh. See `tests/conformance/README.md`.
//!
//! A [`scenario`] is played step by step, in one [`lane`] for each [`driver`] at the same time. A
//! lane has users, conversations and a fault [`proxy`] of its own. Driver and proxy write to the
//! lane's [`trace`], and the [`ledger`] hands that to the project's checker.

#![allow(clippy::unwrap_used, reason = "this crate is tests through and through")]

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

/// The error says what an SDK did wrong. The runner's own failures panic.
type Verdict = Result<(), String>;

/// How often a scenario starts when its premise does not hold.
const ATTEMPTS_MAX: u32 = 3;

/// For the scenario about rate limits.
const TIGHT_TENANT: &str = r#"
[[tenant]]
name = "tight"
zone = "global"
durability = "multi-region"
sends_per_second = 1
sends_burst = 1
"#;

/// No session ends because a loaded machine keeps its line blocked for long.
const LIMITS: &str = "[edge]\nstall_seconds = 120\nheartbeat_seconds = 60\n";

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("conformance")
}

#[tokio::test(flavor = "multi_thread")]
async fn every_sdk_passes_every_scenario_and_every_mutant_is_caught() {
    play_all(vec![Runtime::Rust, Runtime::Node]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: runtimes"]
async fn the_typescript_sdk_passes_every_scenario_in_deno_bun_and_chromium() {
    play_all(Runtime::others()).await;
}

/// Plays every scenario against `runtimes` and against the mutants that it must catch.
async fn play_all(runtimes: Vec<Runtime>) {
    if !has_node() {
        return;
    }
    let scratch = tempfile::tempdir().unwrap();
    let mut mesh = start_mesh(scratch.path());
    must(Command::new("node").arg(folder().join("mutate.js")).arg(scratch.path())).await;
    let start = |runtime| Driver::start(runtime, scratch.path());
    let mut drivers = join_all(runtimes.into_iter().map(start)).await;
    for (name, scenario) in Scenario::chosen() {
        let began = Instant::now();
        for attempt in 1.. {
            let mutants = Mutant::caught_by(&name).into_iter().map(Runtime::Mutant);
            let mut mutants = join_all(mutants.map(start)).await;
            let (all, name) = (drivers.iter_mut().chain(&mut mutants), format!("{name}.{attempt}"));
            let lanes = join_all(all.map(|it| Lane::new(&mesh, &name, &scenario, it))).await;
            let is_played = play(&mesh, &name, &scenario, lanes).await;
            join_all(mutants.iter_mut().map(Driver::stop)).await;
            join_all(drivers.iter_mut().map(Driver::close_client)).await;
            if is_played {
                break;
            }
            assert!(attempt < ATTEMPTS_MAX, "{name}: the premise never held");
            mesh = start_mesh(scratch.path());
        }
        println!("{name}: {} drivers pass, {:.1?}", drivers.len(), began.elapsed());
    }
    join_all(drivers.iter_mut().map(Driver::stop)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_of_the_readme_run() {
    if !has_node() {
        return;
    }
    let mesh = Mesh::up_with(&["--world", "one-region"]);
    let readme = std::fs::read_to_string(folder().join("../../sdk/typescript/README.md")).unwrap();
    let blocks = readme.split("```js\n").skip(1).filter_map(|rest| rest.split("```").next());
    let program: String = blocks.collect();
    let mut node = Command::new("node");
    node.args(["--input-type=module", "--eval", &program]).current_dir(folder());
    node.env("EDGE", mesh.edge(&mesh.regions()[0])).env("TOKEN", mesh.token("alice"));
    let promised: Vec<_> = program.lines().filter_map(|line| line.split("// > ").nth(1)).collect();
    assert!(!promised.is_empty(), "the examples say what they print");
    assert_eq!(must(&mut node).await.lines().collect::<Vec<_>>(), promised);
}

fn start_mesh(scratch: &Path) -> Mesh {
    let (world, limits) = (scratch.join("world.toml"), scratch.join("limits.toml"));
    std::fs::write(&world, load_world("three-regions") + TIGHT_TENANT).unwrap();
    std::fs::write(&limits, LIMITS).unwrap();
    Mesh::up_with(&["--world", world.to_str().unwrap(), "--limits", limits.to_str().unwrap()])
}

/// Panics when a real SDK fails, and when a mutant does not fail as foreseen. False when a premise
/// did not hold.
async fn play(mesh: &Mesh, name: &str, scenario: &Scenario, mut lanes: Vec<Lane<'_>>) -> bool {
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
                order(mesh, hearth).await;
                continue;
            }
        };
        let mut verdicts = join_all(lanes.iter_mut().map(|lane| lane.run(step))).await.into_iter();
        lanes.retain(|lane| {
            let Some(Err(why)) = verdicts.next() else { return true };
            let Driver { runtime, trace, .. } = &*lane.driver;
            let place = format!("{name}, step {number}, {}", runtime.name());
            let is_caught = matches!(runtime, Runtime::Mutant(it) if why.contains(&it.finding));
            assert!(is_caught, "{}\n{place}: {why}\n{}", scenario.about, trace.tail());
            println!("{place}: caught: {}", why.lines().next().unwrap_or_default());
            false
        });
    }
    for lane in lanes {
        let runtime = &lane.driver.runtime;
        assert!(!matches!(runtime, Runtime::Mutant(_)), "{name} misses {}", runtime.name());
    }
    true
}

/// Runs a `hearth` command until the mesh takes it: a region that was just restored may refuse.
async fn order(mesh: &Mesh, line: &str) {
    let args: Vec<_> = line.split(' ').collect();
    eventually(line, || async {
        let output = Command::from(mesh.command(&args)).output().await.unwrap();
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        output.status.success().then_some(())
    })
    .await;
}

/// The output of a program that must succeed.
async fn must(command: &mut Command) -> String {
    let ended = tokio::time::timeout(HANG_TIMEOUT, command.kill_on_drop(true).output()).await;
    let output = ended.expect("the program ends by itself").unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
