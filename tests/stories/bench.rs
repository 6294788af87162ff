//! Short, small-scale runs of `hearth bench`. The tests do not assert any speed. They check that
//! the right things are measured, and that a run reports its own problems.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use hearth_stories::eventually;
use hearth_stories::mesh::{Mesh, hearth};
use hearth_stories::process::{Signal, signal};
use serde_json::{Value, json};

fn result(stdout: &[u8]) -> Value {
    let text = String::from_utf8_lossy(stdout);
    serde_json::from_str(text.lines().last().unwrap_or_default()).unwrap()
}

fn bench(mesh: &Mesh, line: &str) -> Value {
    let args: Vec<_> = ["bench"].into_iter().chain(line.split(' ')).chain(["--json"]).collect();
    let result = result(mesh.run_ok(&args).as_bytes());
    assert!((1..=5).contains(&result["headlines"].as_array().unwrap().len()), "{result}");
    result
}

fn rows(result: &Value) -> &[Value] {
    result["rows"].as_array().unwrap()
}

fn number(row: &Value, key: &str) -> f64 {
    row[key].as_f64().unwrap_or_else(|| panic!("no {key} in {row}"))
}

fn has_warning(result: &Value, text: &str) -> bool {
    result["trusted"] == false && result["why"].to_string().contains(text)
}

fn assert_only_a_development_build_warns(result: &Value) {
    let is_release = result["environment"]["version"].as_str().unwrap().ends_with("release");
    assert_eq!(has_warning(result, "--release"), !is_release, "{result}");
}

/// Starts a benchmark and waits until it reaches `step`.
fn run_until_step(mut command: Command, step: &str) -> Child {
    let mut run = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut progress = BufReader::new(run.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
    assert!(
        progress.any(|line| line == format!("bench: {step}")),
        "the benchmark never reached {step}"
    );
    run
}

/// Builds a benchmark command that has no running mesh to use, with its temporary files in `dir`.
fn standalone(dir: &Path, line: &str) -> Command {
    let mut command = Command::new(hearth());
    command.arg("bench").args(line.split(' ')).arg("--json").env_remove("HEARTH_DATA");
    command.env("TMPDIR", dir).env("XDG_DATA_HOME", dir);
    command
}

#[test]
fn the_latency_benchmark_covers_every_route_with_a_matching_control() {
    let (mesh, dir) = (Mesh::up_with(&["--wan"]), tempfile::tempdir().unwrap());
    let page = dir.path().join("r.html");
    let local = bench(
        &mesh,
        &format!("latency --reloaded --seconds 1 --rate 54 --report {}", page.display()),
    );
    assert_eq!((&local["bench"], &local["world"]), (&json!("latency"), &json!("three-regions")));
    assert!(has_warning(&local, "too few samples"), "{local}");
    let notes = local["notes"].to_string();
    assert!(notes.contains("emulated") && notes.contains("us-east to ap-south 190 ms"), "{notes}");
    let summary = |what: &str, key: &str| -> Vec<f64> {
        let rows = local["summary"].as_array().unwrap().iter();
        let rows = rows.filter(|row| row["what"] == what && row["durability"] != "region");
        rows.map(|row| number(row, key).round()).collect()
    };
    assert_eq!(summary("delivery", "routes"), [27.0]);
    assert_eq!(summary("delivery", "network_ms"), [114.0]);
    assert_eq!(summary("ack at the home", "network_ms"), [68.0, 68.0, 124.0]);
    assert_eq!(summary("first send", "n"), [9.0]);
    assert_eq!(summary("cold send", "n"), [9.0]);
    assert_eq!(summary("direct message", "network_ms"), [68.0, 68.0, 124.0]);
    assert_eq!(summary("first contact", "n"), [1.0; 3]);
    assert_eq!(summary("above the control", "n"), summary("delivery", "n"));
    assert_eq!(summary("inbox", "items"), [6.0; 3]);
    assert_eq!(summary("history page", "items").iter().filter(|items| **items > 0.0).count(), 9);
    let page = std::fs::read_to_string(page).unwrap();
    assert_eq!(page.matches("<table class=matrix>").count(), 6);
    assert!(page.contains("<svg") && !page.contains("<script") && !page.contains("src="));

    let tokens = dir.path().join("tokens");
    std::fs::write(&tokens, ["ann", "bob"].map(|user| mesh.token(user)).join("\n")).unwrap();
    let edges = mesh.regions().iter().map(|it| mesh.edge(it)).collect::<Vec<_>>().join(" ");
    let from_outside =
        format!("latency --seconds 1 --edge {edges} --token-file {}", tokens.display());
    for result in [local, bench(&mesh, &from_outside)] {
        assert_eq!(rows(&result).len(), 2 * 3 * 3 * 3, "{result}");
        assert!(rows(&result).iter().all(|row| number(row, "n") > 0.0), "{result}");
        let route = json!(["ap-south", "eu-west", "us-east", "multi-region"]);
        let is_route =
            |row: &&Value| json!([row["from"], row["home"], row["to"], row["durability"]]) == route;
        let row = rows(&result).iter().find(is_route).unwrap();
        // The world's delays to the home region and on to the receiver, whose region completes the
        // majority.
        let min_ms = 62.0 + 34.0;
        assert!(
            number(row, "p50_ms") >= min_ms && number(row, "control_p50_ms") > min_ms * 0.8,
            "{row}"
        );
        let ratio = number(row, "p50_ms") / number(row, "control_p50_ms");
        assert!((ratio - number(row, "ratio_p50")).abs() < 0.01, "{row}");
    }
}

#[test]
fn a_stall_counts_against_every_delayed_send_and_ctrl_c_keeps_the_results() {
    let mesh = Mesh::up_with(&["--world", "one-region"]);
    let args = ["bench", "latency", "--seconds", "600", "--rate", "100", "--json"];
    let run = run_until_step(mesh.command(&args), "latency");
    let wait = |ms| std::thread::park_timeout(Duration::from_millis(ms));
    // Wait for the warm-up to end, then pause the load generator itself.
    wait(3_200);
    signal(run.id(), Signal::SIGSTOP);
    wait(1_000);
    signal(run.id(), Signal::SIGCONT);
    wait(2_000);
    signal(run.id(), Signal::SIGINT);
    let output = run.wait_with_output().unwrap();
    let result = result(&output.stdout);
    assert!(!output.status.success());
    assert!(has_warning(&result, "SIGINT") && has_warning(&result, "ms late"), "{result}");
    // Measured from the actual send time instead of the scheduled one, no message would appear
    // slow.
    assert!(number(&rows(&result)[0], "p99_ms") > 500.0, "{result}");
}

#[test]
fn the_failover_benchmark_breaks_down_the_pause_and_restores_the_region() {
    let mesh = Mesh::up();
    let result = bench(&mesh, "failover --seconds 2 --rate 20 --region us-east");
    let writers: Vec<_> = rows(&result).iter().map(|row| row["from"].clone()).collect();
    assert_eq!(writers, ["eu-west", "ap-south"]);
    for row in rows(&result) {
        assert_eq!((number(row, "lost"), number(row, "n")), (0.0, 20.0), "{row}");
        assert!(number(row, "pause_ms") > 0.0 && number(row, "claim_ms") >= 0.0, "{row}");
    }
    assert!(!mesh.run_ok(&["region", "status", "--json"]).contains("killed"));
    mesh.run_ok(&["region", "kill", "us-east"]);
    assert!(!mesh.run(&["bench", "failover", "--region", "us-east"]).status.success());
    assert!(
        mesh.run_ok(&["region", "status", "--json"]).contains("killed"),
        "the benchmark must not restore a region that it did not kill"
    );
}

#[test]
fn each_benchmark_starts_its_own_mesh_and_measures_a_control() {
    let dir = tempfile::tempdir().unwrap();
    for (line, metric, control) in [
        ("throughput --seconds 0.2 --senders 2 --rate-max 200", "cpu_us", "control_cpu_us"),
        ("fanout --seconds 0.3 --receivers 20", "deliveries_per_s", "control_deliveries_per_s"),
        ("fanout --seconds 0.1 --receivers 2 --control-replicas 3", "p50_ms", "control_p50_ms"),
        ("idle --receivers 10 --conversations 1 --tls", "sessions", "control_user_kib"),
        ("storm --receivers 40", "resumed_ms", "control_back_ms"),
        ("presence --seconds 0.5 --rate 20", "p50_ms", "control_p50_ms"),
        ("history --seconds 0.1 --messages 500", "p50_ms", "control_p50_ms"),
    ] {
        let output =
            standalone(dir.path(), &format!("{line} --world one-region")).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        let result = result(&output.stdout);
        assert!(!rows(&result).is_empty() && !has_warning(&result, "sends,"), "{result}");
        for row in rows(&result) {
            // The memory of so few sessions may be below the allocator's granularity, in which case
            // it is null.
            let is_present = |it: &Value| it.is_number() || line.starts_with("idle");
            assert!(
                number(row, metric) > 0.0 && row.get(control).is_some_and(is_present),
                "{line}: {row}"
            );
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "{line} leaves files");
    }
}

#[test]
fn the_history_benchmark_measures_the_requested_lengths() {
    let dir = tempfile::tempdir().unwrap();
    let output = standalone(dir.path(), "history --seconds 0.1 --messages 1000").output().unwrap();
    let result = result(&output.stdout);
    let lengths: Vec<_> = rows(&result).iter().step_by(3).map(|row| &row["messages"]).collect();
    assert_eq!(lengths, [10, 100, 1_000], "{result}");
    assert_only_a_development_build_warns(&result);
}

#[test]
fn the_controls_run_without_a_mesh_and_leave_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let output = standalone(dir.path(), "controls --seconds 0.1").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let result = result(&output.stdout);
    let measured = rows(&result).iter().filter(|row| number(row, "n") > 0.0);
    assert_eq!(
        measured.map(|row| row["what"].clone()).collect::<Vec<_>>(),
        ["TCP echo", "TLS echo", "QUIC echo", "fdatasync", "two quorum statements"]
    );
    assert_only_a_development_build_warns(&result);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn a_benchmark_fails_if_its_temporary_mesh_cannot_start() {
    let dir = tempfile::tempdir().unwrap();
    let output = standalone(dir.path(), "latency --server-cpus 4095").output().unwrap();
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
    assert!(String::from_utf8_lossy(&output.stderr).contains("the mesh did not start"));
    // A supervised mesh that fails to start must exit even though its parent still holds the pipe.
    let mut up = Command::new(hearth());
    up.args(["up", "--supervised", "--world", "none", "--data"]).arg(dir.path());
    let mut up = up.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let _stdin = up.stdin.take();
    assert_eq!(up.wait().unwrap().code(), Some(1));
}

#[tokio::test]
async fn a_temporary_mesh_does_not_outlive_a_killed_benchmark() {
    let dir = tempfile::tempdir().unwrap();
    let mut run =
        run_until_step(standalone(dir.path(), "storm --receivers 40"), "opening the sessions");
    let data = std::fs::read_dir(dir.path()).unwrap().next().unwrap().unwrap().path();
    assert!(data.join("hearth.json").exists());
    run.kill().unwrap();
    run.wait().unwrap();
    eventually("the mesh to exit", || async { (!data.join("hearth.json").exists()).then_some(()) })
        .await;
}

#[test]
fn the_team_benchmark_measures_every_phase_of_a_real_server() {
    let dir = tempfile::tempdir().unwrap();
    let line = "team --receivers 3 --messages 40 --logins 5 --seconds 0.5 --settle 0";
    let output = standalone(dir.path(), line).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let result = result(&output.stdout);
    let rows = rows(&result);
    assert_eq!(rows.iter().filter(|row| number(row, "resident_mib") > 0.0).count(), 6, "{result}");
    assert!(number(&rows[3], "ratio_p99") > 0.0, "{result}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}
