//! A long run of one mesh with mixed traffic, all services, backups and faults. Nothing may be lost,
//! and the use of resources must be flat in the second half.
//!
//! A restart would hide a leak, so the process and the nodes of [`STEADY`] run throughout.

mod office;

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use client::Trust;
use hearth_stories::http;
use hearth_stories::load::{Load, Pace};
use hearth_stories::mesh::{Mesh, load_world, with_cold_history};
use hearth_stories::push::Receivers;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use wire::Durability;

use self::office::Office;

/// `HEARTH_ENDURANCE_MINUTES` overrides it.
const MINUTES: u64 = 120;
/// The region that no fault stops.
const STEADY: &str = "ap-south";
const FAULT_MS: std::ops::Range<u64> = 500..9_000;
/// The time after a fault in which the mesh returns to its usual number of tasks and files.
const SETTLE: Duration = Duration::from_secs(10);
/// Short, so that the store's caches and memtables fill sooner.
const WRITER_PAUSE: Duration = Duration::from_millis(40);
/// With the default, the cores' caches of cold history would fill for several hours.
const LIMITS: &str = "[core]\ncached_mib_per_core = 64\n";
const ROUNDS_PER_PURGE: usize = 20;
/// Each resource's metric, and the tolerated ratio of its use at the end of the second half to its
/// use at the start of that half.
const RESOURCES: [(&str, f64); 4] = [
    ("process_resident_memory_bytes", 1.05),
    ("process_open_fds", 1.05),
    ("process_threads", 1.10),
    ("hearth_tasks", 1.05),
];

/// Runs a command that must succeed, without blocking the clients.
async fn run(mesh: &Mesh, line: &str) {
    let command = mesh.command(&line.split(' ').collect::<Vec<_>>());
    let output = tokio::process::Command::from(command).output().await.unwrap();
    assert!(output.status.success(), "hearth {line}: {output:?}");
}

/// Injects a random fault, and undoes it after a random time.
async fn inject_fault(mesh: &Mesh, rng: &mut StdRng, load: &Load) {
    let region = ["eu-west", "us-east"].choose(rng).unwrap();
    let node = ["core/1", "core/2", "edge/1"].choose(rng).unwrap();
    let group = load.groups.choose(rng).unwrap().conversation;
    let faults = [
        (format!("region kill {region}"), format!("region restore {region}")),
        (format!("region drain {region}"), format!("region restore {region}")),
        (format!("node kill {region}/{node}"), format!("node restore {region}/{node}")),
        (format!("link cut {region} {STEADY}"), format!("link heal {region} {STEADY}")),
        (
            format!("conversation move {group} --to {region}"),
            format!("conversation move {group} --to {STEADY}"),
        ),
    ];
    let (fault, repair) = faults.choose(rng).unwrap();
    println!("{fault}");
    run(mesh, fault).await;
    tokio::time::sleep(Duration::from_millis(rng.random_range(FAULT_MS))).await;
    run(mesh, repair).await;
    tokio::time::sleep(SETTLE).await;
}

/// Starts writers in every region, who switch to the next edge when theirs fails.
async fn start_load(mesh: &Mesh, pace: Pace) -> Load {
    let edges: Vec<_> = mesh.regions().iter().map(|region| mesh.edge(region)).collect();
    let edges = (0..edges.len()).map(|n| [&edges[n..], &edges[..n]].concat()).collect();
    Load::start_at(&mesh.dir().join("keys"), edges, Trust::system(), pace).await
}

/// Counts the store's table files that are open. Their number grows with the data, up to the size
/// of fjall's cache of descriptors. A deleted file or a second descriptor is not counted, because
/// that may be a leak.
fn open_table_files(mesh: &Mesh) -> usize {
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", mesh.pid())).unwrap().flatten();
    let files = descriptors.filter_map(|it| std::fs::read_link(it.path()).ok());
    let is_table = |it: &PathBuf| it.parent().is_some_and(|dir| dir.ends_with("tables"));
    files.filter(|it| is_table(it) && it.exists()).collect::<HashSet<_>>().len()
}

/// Returns the resources whose median in the last third of the second half exceeds that in its
/// first third by more than is tolerated. Prints the median of every sixth of the run.
fn growing_resources(samples: &[[f64; RESOURCES.len()]]) -> Vec<&'static str> {
    let mut growing = Vec::new();
    for (n, (name, ratio_max)) in RESOURCES.into_iter().enumerate() {
        let medians: [f64; 6] = std::array::from_fn(|sixth| {
            let part = &samples[samples.len() * sixth / 6..samples.len() * (sixth + 1) / 6];
            let mut values: Vec<_> = part.iter().map(|sample| sample[n]).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        });
        println!("{name}: {medians:?}");
        if medians[5] > medians[3] * ratio_max {
            growing.push(name);
        }
    }
    growing
}

#[test]
fn only_growth_in_the_second_half_counts_as_a_leak() {
    let sample = |n: u32| [100 + n.min(30), 100 + n, 100, if n == 59 { 900 } else { 100 }];
    let samples: Vec<_> = (0..60).map(|n| sample(n).map(f64::from)).collect();
    assert_eq!(growing_resources(&samples), ["process_open_fds"]);
}

fn start_mesh(receivers: &Receivers, dir: &Path, backups: &str) -> Mesh {
    let world = with_cold_history(&load_world("three-regions"))
        .replace("name = \"demo\"\n", "name = \"demo\"\naccounts = true\n");
    let (data, services) = (tempfile::tempdir().unwrap(), dir.join("services.toml"));
    std::fs::write(data.path().join("world.toml"), world).unwrap();
    let push = "[push]\ngrace_ms = 500\nbudget = { burst = 20, refill_s = 1 }\n";
    std::fs::write(&services, push.to_owned() + &receivers.services("")).unwrap();
    let limits = dir.join("limits.toml");
    std::fs::write(&limits, LIMITS).unwrap();
    let files = ["--services", services.to_str().unwrap(), "--limits", limits.to_str().unwrap()];
    Mesh::up_on_with(data, &[&files[..], &["--backup-to", backups]].concat())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: endurance"]
async fn two_hours_of_mixed_traffic_and_faults_lose_and_leak_nothing() {
    let minutes =
        std::env::var("HEARTH_ENDURANCE_MINUTES").map_or(MINUTES, |it| it.parse().unwrap());
    let mut rng = StdRng::seed_from_u64(hearth_stories::seed());
    let Some(receivers) = Receivers::start(&[]) else { return };
    let dir = tempfile::tempdir().unwrap();
    let backups = format!("file://{}/backups", dir.path().display());
    let mut mesh = start_mesh(&receivers, dir.path(), &backups);
    let mut office = Box::pin(Office::open(&mesh, receivers, dir.path())).await;
    let load = start_load(&mesh, Pace { pause: WRITER_PAUSE, ..Pace::default() }).await;
    let pace = Pace { writers: 1, pause: Duration::from_secs(1), durability: Durability::Region };
    let local_load = start_load(&mesh, pace).await;

    let (started, mut samples) = (Instant::now(), Vec::new());
    while started.elapsed().as_secs() < minutes * 60 {
        tokio::join!(inject_fault(&mesh, &mut rng, &load), Box::pin(office.host_guest(&mesh)));
        let mut series = http::series(&mesh.admin(STEADY)).await;
        series.extend(mesh.series().await.remove_entry("hearth_tasks"));
        let tables = open_table_files(&mesh);
        *series.get_mut("process_open_fds").unwrap() -= tables as f64;
        let sample = RESOURCES.map(|(name, _)| series[name]);
        let (seconds, messages) = (started.elapsed().as_secs(), load.acked());
        println!("{seconds} s: {messages} messages, {tables} table files, {sample:?}");
        samples.push(sample);
        if samples.len().is_multiple_of(ROUNDS_PER_PURGE) {
            run(&mesh, "admin purge --zone global").await;
        }
    }
    let growing = growing_resources(&samples);
    let groups = [&load.groups[..], &local_load.groups[..]].concat();
    load.finish().await.assert_clean();
    local_load.finish().await.assert_clean();
    office.assert_delivered().await;
    let panics = mesh.series().await.into_iter();
    let panics = panics.filter(|(name, count)| name.contains("task_panics") && *count > 0.0);
    assert_eq!(panics.collect::<Vec<_>>(), []);

    // The running backup must be enough to replace the whole mesh.
    let before = office.read_everything(&mesh, &groups).await;
    mesh.stop();
    std::fs::remove_dir_all(mesh.dir()).unwrap();
    run(&mesh, &format!("backup restore --from {backups}")).await;
    mesh.start();
    assert!(office.read_everything(&mesh, &groups).await == before, "the restore differs");
    assert!(growing.is_empty(), "still growing in the second half: {growing:?}");
}
