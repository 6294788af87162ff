//! A performance regression test of the whole message path that does not depend on timing.
//!
//! Three regions with all services run on one thread and on virtual time, while callgrind counts
//! their instructions and allocations. The network and the replicas are in memory, so the kernel
//! and the storage engine are represented only by the numbers of packets and store requests.

mod cluster;

use std::io::Write as _;
use std::process::Command;
use std::time::Duration;

use self::cluster::Cluster;

/// Baseline per message in the development build on x86-64, and the allowed relative increase. The
/// instruction count varies with the compiler and processor. Update the baseline when a change
/// justifies its cost.
const BASELINES: [(&str, f64, f64); 4] = [
    ("instructions", 3_385_000.0, 0.15),
    ("allocations", 869.0, 0.05),
    ("store requests", 7.8, 0.05),
    ("packets", 8.1, 0.10),
];

/// Set in the child process that valgrind measures.
const CHILD_VARIABLE: &str = "HEARTH_COST_CHILD";
const WARM_UP_MESSAGES: u32 = 10;
const MESSAGES: u32 = 120;
/// Longer than the intervals of projections, progress marks and search commits.
const BACKGROUND_TIME: Duration = Duration::from_millis(600);

#[test]
#[ignore = "ci: valgrind"]
fn a_message_to_ten_receivers_in_three_regions_costs_no_more_than_it_did() {
    if std::env::var_os(CHILD_VARIABLE).is_some() {
        return send_messages();
    }
    let Some(totals) = run_child() else {
        assert!(std::env::var_os("HEARTH_CI").is_none(), "valgrind is required in CI");
        // The test harness captures the output of passing tests.
        return writeln!(std::io::stderr(), "SKIPPED: counting costs requires valgrind").unwrap();
    };
    let counts = totals.map(|total| total / f64::from(MESSAGES));
    println!("per message: {:?} = {counts:.2?}", BASELINES.map(|(name, ..)| name));
    for (count, (name, baseline, margin)) in counts.into_iter().zip(BASELINES) {
        assert!(count > 0.0, "no {name} were counted");
        assert!(count <= baseline * (1.0 + margin), "{count:.2} {name}, up from {baseline}");
    }
}

/// Returns the totals in the order of [`BASELINES`], or `None` if valgrind is not installed.
fn run_child() -> Option<[f64; 4]> {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--instr-atstart=no", "--zero-before=*reset_counts*"])
        .args(["--compress-strings=no", "--callgrind-out-file=profile"])
        .arg(std::env::current_exe().unwrap())
        .args(["--ignored", "--nocapture", "assembly::cost::"])
        .env(CHILD_VARIABLE, "1")
        .current_dir(&dir)
        .output()
        .ok()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    let profile = std::fs::read_to_string(dir.path().join("profile")).unwrap();
    let calls = |function| sum_after(&profile, &format!("\ncfn={function}\ncalls="));
    Some([
        sum_after(&profile, "\ntotals:"),
        ["malloc", "calloc", "realloc"].map(calls).iter().sum(),
        sum_after(&stderr, "store requests:"),
        sum_after(&stderr, "packets:"),
    ])
}

/// Adds up the numbers that follow each occurrence of `label`.
fn sum_after(text: &str, label: &str) -> f64 {
    let numbers = text.split(label).skip(1).filter_map(|rest| rest.split_whitespace().next());
    numbers.map(|number| number.parse::<f64>().unwrap()).sum()
}

/// Sends one message at a time, so that each has its own frame however slow the machine is.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn send_messages() {
    let mut cluster = Cluster::start().await;
    for n in 0..WARM_UP_MESSAGES {
        cluster.send(n).await;
    }
    finish_background_work(&cluster).await;
    let (requests, packets) = (cluster::store_requests(), cluster.packets());
    start_instrumentation();
    reset_counts();
    for n in WARM_UP_MESSAGES..WARM_UP_MESSAGES + MESSAGES {
        cluster.send(n).await;
    }
    finish_background_work(&cluster).await;
    eprintln!("store requests: {}", cluster::store_requests() - requests);
    eprintln!("packets: {}", cluster.packets() - packets);
    // The shutdown of the nodes must not be counted.
    std::process::exit(0);
}

async fn finish_background_work(cluster: &Cluster) {
    tokio::time::sleep(BACKGROUND_TIME).await;
    // A query makes one region index its pending messages.
    cluster.request("GET /v1/search?q=fox&limit=1", "").await;
    tokio::time::sleep(BACKGROUND_TIME).await;
}

/// Instrumenting the start of the nodes would take most of the test's time.
fn start_instrumentation() {
    let pid = format!("--pid={}", std::process::id());
    let arguments = [&pid, "--max-invoke-ms=0", "instrumentation", "on"];
    let mut vgdb = Command::new("vgdb").args(arguments).spawn().unwrap();
    // Without ptrace, valgrind receives commands only while its program is running.
    while vgdb.try_wait().unwrap().is_none() {}
    assert!(vgdb.wait().unwrap().success());
}

/// Callgrind recognises this function by its name.
#[inline(never)]
fn reset_counts() {
    std::hint::black_box(());
}
