//! Replays chat logs through faults of the network, the database and the clocks, on hosts that were
//! installed from `hearth init`. `tests/soak hosts` runs each test inside `tests/hosts/network`.

mod recommended;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bench::replay::log::Log;
use client::Trust;
use hearth_stories::load::{Load, Outcome, Pace, Texts};
use hearth_stories::mesh::hearth;
use hearth_stories::{ChatLogs, eventually_within, http};
use parking_lot::Mutex;
use wire::Durability;

/// The longest wait of a multi-region writer while a majority of regions is healthy.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// The time that the load continues after a fault, to see the effects of healing it.
const AFTERMATH: Duration = Duration::from_secs(8);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);
/// Several packets.
const LARGE_BODY_BYTES: usize = 3_000;

const EDGES: [&str; 3] =
    ["http://10.1.0.11:8080", "http://10.2.0.11:8080", "http://10.3.0.11:8080"];
const CORES: [(&str, &str); 4] = [
    ("eu-1", "http://10.1.0.11:9400"),
    ("eu-3", "http://10.1.0.13:9400"),
    ("us-1", "http://10.2.0.11:9400"),
    ("ap-1", "http://10.3.0.11:9400"),
];

/// The faults of `tests/hosts/fault`, and the seconds for which each lasts.
const FAULTS: [(&str, u64); 12] = [
    ("no-database", 20),
    ("large-writes", 20),
    // The outcome depends on the order in which the links return.
    ("cut", 7),
    ("cut", 7),
    ("one-way", 16),
    ("pair", 16),
    ("no-udp", 20),
    ("loss", 16),
    ("mtu", 20),
    ("udp-mtu", 16),
    ("node-clock", 16),
    // This is last, because the database keeps timestamps from the future.
    ("database-clock", 5),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: hosts"]
async fn no_fault_loses_a_message_or_stalls_a_multi_region_writer() {
    let Some(dir) = std::env::var_os("HOSTS_DIR").map(PathBuf::from) else {
        return test_cluster::skip("no hosts: run `tests/soak hosts`");
    };
    let mut faults = FAULTS.to_vec();
    if let Ok(names) = std::env::var("HEARTH_FAULTS") {
        let find = |name| FAULTS.into_iter().find(|fault| fault.0 == name).expect("a known fault");
        faults = names.split(',').map(find).collect();
    }
    script("guide", &[]).await;
    let mut failures = Vec::new();
    let log = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/hosts/eu-3-hearth-core.log");
    if !std::fs::read_to_string(log).unwrap().contains(r#""addr":"10.1.0.13:7400""#) {
        failures.push("eu-3 does not announce the address at which its peers reach it".to_owned());
    }
    let texts = chat_lines();
    for (name, seconds) in faults {
        let found = survive(name, Duration::from_secs(seconds), &dir.join("keys"), &texts).await;
        failures.extend(found.into_iter().map(|failure| format!("{name}: {failure}")));
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Runs one fault under a new load, and returns the expectations that were not met.
async fn survive(name: &str, duration: Duration, keys: &Path, lines: &Texts) -> Vec<String> {
    let is_large = matches!(name, "large-writes" | "mtu" | "udp-mtu");
    let start = |durability| {
        let pace = Pace { writers: 1, pause: Duration::from_millis(700), durability };
        // No writer can switch edges, so each pair of an edge and a home region is observed.
        let edges = EDGES.map(|url| vec![url.to_owned()]).to_vec();
        let texts = if is_large { joined(lines) } else { Arc::clone(lines) };
        Load::start_with_texts(keys, edges, Trust::system(), pace, Some(texts))
    };
    let before = settled_shards().await;
    let (multi, single) = tokio::join!(start(Durability::MultiRegion), start(Durability::Region));
    let ((host, admin), _) = before[&multi.groups[0].shard()];

    let started = Instant::now();
    script("fault", &[name, host]).await;
    let during = watch_readiness(admin, duration).await;
    script("fault", &["heal"]).await;
    let afterwards = watch_readiness(admin, AFTERMATH).await;
    let after = settled_shards().await;
    let (multi, single) = tokio::join!(multi.finish(), single.finish());

    // Without UDP, the edge of eu-west cannot reach the healthy majority.
    let first_edge = u64::from(name == "no-udp");
    let (wait, writer) = longest_wait(&multi, started, first_edge);
    let (single_wait, _) = longest_wait(&single, started, 0);
    println!(
        "{name:<14} longest wait {wait:>5.1?} ({writer}), single-region {single_wait:>5.1?}; {} messages",
        multi.acks.len() + single.acks.len()
    );
    let mut failures = Vec::new();
    for Outcome { report, .. } in [&multi, &single] {
        assert!(report.is_clean() && report.sent == report.acked, "{name}: {report}");
    }
    if wait > WAIT_MAX {
        failures.push(format!("the writer at {writer} waited {wait:.1?}"));
    }
    let has_reported_stall =
        during.iter().any(|(status, body)| *status == 503 && body.contains("stalled"));
    if matches!(name, "no-database" | "large-writes") && !has_reported_stall {
        failures.push(format!("/readyz of {host} did not report the stall"));
    }
    let has_reported_clock = during.iter().chain(&afterwards).any(|it| it.1.contains("clock"));
    if name == "database-clock" && !has_reported_clock {
        failures.push(format!("/readyz of {host} did not report the clock"));
    }
    // These faults leave every region connected, with a healthy core.
    if matches!(name, "no-database" | "large-writes" | "database-clock") && single_wait > WAIT_MAX {
        failures.push(format!("a single-region writer waited {single_wait:.1?}"));
    }
    let is_bystander = |shard: &&String| name == "cut" && !shard.contains("-r1-");
    for shard in before.keys().filter(is_bystander).filter(|it| before[*it] != after[*it]) {
        failures.push(format!("{shard} went from epoch {} to {}", before[shard].1, after[shard].1));
    }
    failures
}

/// Returns the status and body of a node's `/readyz` responses over some time.
async fn watch_readiness(admin: &str, duration: Duration) -> Vec<(u16, String)> {
    let (started, mut responses) = (Instant::now(), Vec::new());
    while started.elapsed() < duration {
        tokio::time::sleep(Duration::from_millis(250)).await;
        let response = http::request("GET", admin, "/readyz", None, "").await.unwrap();
        responses.push((response.status, response.body.to_string()));
    }
    responses
}

/// Returns the longest wait that ended after `since`, among the writers at the edges from
/// `first_edge` on, and describes its writer.
fn longest_wait(outcome: &Outcome, since: Instant, first_edge: u64) -> (Duration, String) {
    let acks = outcome.acks.iter().filter(|ack| ack.acked > since && ack.lane % 3 >= first_edge);
    let worst = acks.max_by_key(|ack| ack.acked - ack.sent).expect("messages were acknowledged");
    let writer = format!("edge r{}, home r{}", worst.lane % 3 + 1, worst.lane / 3 + 1);
    (worst.acked - worst.sent, writer)
}

/// Waits until all cores are ready and serve their own region's shards, and returns each shard's
/// core and epoch.
async fn settled_shards() -> BTreeMap<String, ((&'static str, &'static str), u64)> {
    eventually_within(RECOVERY_TIMEOUT, "every shard to be served at home", || async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let (mut served, mut all) = (BTreeMap::new(), Vec::new());
        for core in CORES {
            let status = http::request("GET", core.1, "/status", None, "").await.ok()?.body;
            let home = format!("-{}-", status["id"].as_str()?.split('/').next()?);
            (status["ready"] == true).then_some(())?;
            for shard in status["shards"].as_array()? {
                let name = shard["shard"].as_str()?.to_owned();
                if shard["stage"] == "serving" && name.contains(&home) {
                    served.insert(name.clone(), (core, shard["epoch"].as_u64()?));
                }
                all.push(name);
            }
        }
        let is_shared = CORES.iter().all(|core| served.values().any(|(owner, _)| owner == core));
        (is_shared && all.iter().all(|name| served.contains_key(name))).then_some(served)
    })
    .await
}

/// Returns the messages of the chat logs in order, and repeats them when they run out.
fn chat_lines() -> Texts {
    let logs = ChatLogs::load();
    let lines = logs.iter().flat_map(|path| Log::read(path).unwrap().lines);
    let lines: Vec<String> = lines.map(|line| line.text).collect();
    let lines = Mutex::new(lines.into_iter().cycle());
    Arc::new(move || lines.lock().next().expect("a log has messages"))
}

fn joined(lines: &Texts) -> Texts {
    let lines = Arc::clone(lines);
    Arc::new(move || {
        let mut text = lines();
        while text.len() < LARGE_BODY_BYTES {
            text.extend(["\n", &lines()]);
        }
        text
    })
}

async fn script(name: &str, args: &[&str]) {
    let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("hosts").join(name));
    command.args(args).env("HEARTH_BIN", hearth());
    let status = tokio::task::spawn_blocking(move || command.status()).await.unwrap().unwrap();
    assert!(status.success(), "tests/hosts/{name} {args:?} failed; see target/hosts");
}
