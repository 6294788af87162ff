//! `team`: measures the CPU and memory use of one server while it is idle and in use. The control
//! for sends beside a flood of logins is the same load without the flood.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::load::{Flow, Load, Pace, Sample, Sends};
use super::options::{Team, TemporaryMeshOptions};
use super::pacer::Pacer;
use super::report::{Column, Report};
use super::samples::{Samples, ratio};
use super::sessions::{Role, Sessions};
use super::target::{Group, TeamServer, Tenant};
use super::{Run, history, usage, warnings};

const USERS: usize = 1_000;
const RATE: f64 = 50.0;
const SECONDS: f64 = 30.0;
/// Number of members per group, of whom the first sends.
const MEMBERS: usize = 50;
/// At this number of unanswered logins, the flood waits.
const OPEN_LOGINS_MAX: usize = 256;

const COLUMNS: &[Column] = &[
    ("what", "what"),
    ("cpu_percent", "% of a core"),
    ("resident_mib", "MiB"),
    ("anonymous_mib", "anonymous MiB"),
    ("peak_mib", "peak MiB"),
    ("p50_ms", "p50 ms"),
    ("p99_ms", "p99 ms"),
    ("ratio_p99", "ratio"),
];

pub(super) async fn run(run: &Run<'_>, options: &Team, report: &mut Report) -> anyhow::Result<()> {
    let common = run.common;
    let only_cpus = TemporaryMeshOptions {
        server_cpus: common.own.server_cpus.clone(),
        ..TemporaryMeshOptions::default()
    };
    ensure!(
        common.own == only_cpus && common.deployment.edge.is_empty() && common.tenant.is_none(),
        "the team benchmark starts its own server, for which only --server-cpus can be set"
    );
    let users = common.receivers_or(USERS);
    let rate = common.rate.unwrap_or(RATE);
    let duration = common.duration_or(SECONDS);
    let settle = Duration::from_secs_f64(options.settle);
    report.set_load(json!({
        "users": users, "messages": options.messages, "rate": rate, "logins": options.logins,
        "seconds": duration.as_secs_f64(),
    }));
    let idle = async |what: &'static str, server: &TeamServer| {
        run.progress.step(what);
        sleep(settle).await;
        measure(what, server, sleep(duration)).await.0
    };

    run.progress.step("starting a temporary server");
    let server = TeamServer::start(common).await?;
    let unused = idle("idle", &server).await;
    report.add_row(COLUMNS, unused.clone());
    run.progress.step(&format!("creating {users} accounts"));
    let target = server.register(users).await?;
    report.describe(&target, common);
    let (mut sessions, flows) = populate(run, target.tenant(), users, options, report).await?;
    report.add_row(COLUMNS, idle("connected", &server).await);

    let pace = Pace::Open { rate };
    let load = Load { name: "sends", flows: &flows, pace, warm_up: duration / 10, duration };
    let control = sends(run, &load, &server, &mut sessions, report).await;
    let load = Load { name: "sends beside logins", ..load };
    let mut responses = BTreeMap::new();
    let mut flooded = tokio::select! {
        row = sends(run, &load, &server, &mut sessions, report) => row,
        () = flood(&server, users, options.logins, &mut responses) => unreachable!("it never ends"),
    };
    flooded["ratio_p99"] = json!(ratio(flooded["p99_ms"].as_f64(), control["p99_ms"].as_f64()));
    for (what, key, row, control) in [
        ("CPU with sends against idle, % of a core", "cpu_percent", &control, &unused),
        ("memory with sends against idle, MiB", "resident_mib", &control, &unused),
        ("ack beside logins, p50 ms", "p50_ms", &flooded, &control),
        ("ack beside logins, p99 ms", "p99_ms", &flooded, &control),
    ] {
        let pair = json!({"result": row[key], "control": control[key]});
        report.add_headline(what, &pair, ["result", "control"]);
    }
    report.add_row(COLUMNS, control);
    report.add_row(COLUMNS, flooded);
    report.note(format!("Responses to the logins, by status: {responses:?}."));
    report.warn((!responses.contains_key("401")).then(|| "no password was checked".into()));

    sessions.disconnect_all().await;
    report.add_row(COLUMNS, idle("idle after use", &server).await);
    let server = server.restart(common).await?;
    report.add_row(COLUMNS, idle("idle after a restart", &server).await);
    Ok(())
}

/// Creates and fills the groups, and connects every user. Returns one flow for each group.
async fn populate(
    run: &Run<'_>,
    tenant: &Tenant,
    users: usize,
    options: &Team,
    report: &mut Report,
) -> anyhow::Result<(Sessions, Vec<Flow>)> {
    let group = |owner: usize| {
        let members = owner..users.min(owner + MEMBERS);
        Group { home: 0, durability: tenant.strongest(), owner, members }
    };
    let groups: Vec<_> = (0..users).step_by(MEMBERS).map(group).collect();
    let ids = tenant.create_groups(&groups).await?;
    let per_group = options.messages.div_ceil(groups.len() as u64);
    let mut sessions = Sessions::new();
    let mut flows = Vec::new();
    for (group, id) in groups.iter().zip(ids) {
        run.progress.step(&format!("filling group {} of {}", flows.len() + 1, groups.len()));
        let logins = tenant.logins(group.members.clone());
        let (sender, receivers) = logins.split_at(1);
        let session = sessions.open(&tenant.trust, sender, Role::Sender).await?.start;
        let flow = Flow { session, sends: Sends::Messages(id.to_string()), receivers: 0 };
        history::fill(run, &mut sessions, &flow, per_group, report).await;
        sessions.open(&tenant.trust, receivers, Role::Receiver).await?;
        flows.push(Flow { receivers: receivers.len(), ..flow });
    }
    Ok((sessions, flows))
}

/// Runs a load, and returns a row with the latency of its acknowledgements.
async fn sends(
    run: &Run<'_>,
    load: &Load<'_>,
    server: &TeamServer,
    sessions: &mut Sessions,
    report: &mut Report,
) -> Value {
    let mut acks = Samples::default();
    let record = |sample: Sample| {
        if sample.receiver.is_none() {
            acks.record(sample.latency);
        }
    };
    let (mut row, outcome) = measure(load.name, server, load.run(run, sessions, record)).await;
    report.check(load.name, &outcome);
    report.warn(warnings::check_sample_count(acks.len()));
    row["n"] = json!(acks.len());
    row["p50_ms"] = json!(acks.p50());
    row["p99_ms"] = json!(acks.p99());
    row
}

/// Sends logins until it is dropped. Each has a new name and address, which evades the limits on
/// guessing.
async fn flood(
    server: &TeamServer,
    first_user: usize,
    rate: f64,
    responses: &mut BTreeMap<String, u64>,
) {
    let ticks = stream::unfold(Pacer::start(Instant::now(), rate), |mut pacer| async move {
        Some((pacer.next().await, pacer))
    });
    let logins = ticks.enumerate().map(|(number, _)| server.login(first_user + number));
    let mut logins = Box::pin(logins.buffer_unordered(OPEN_LOGINS_MAX));
    while let Some(status) = logins.next().await {
        let status = status.as_ref().map_or("none", http::StatusCode::as_str);
        *responses.entry(status.to_owned()).or_default() += 1;
    }
}

/// Returns a row with the server's CPU use during `work` and its memory use afterwards.
async fn measure<T>(what: &str, server: &TeamServer, work: impl Future<Output = T>) -> (Value, T) {
    let pid = server.pid();
    let started_at = Instant::now();
    let before = usage::process_ticks(pid);
    let output = work.await;
    let ticks = usage::process_ticks(pid).zip(before).map(|(now, before)| now - before);
    let mib = |name| usage::kib(&format!("/proc/{pid}/status"), name).map(|kib| kib / 1024.0);
    let row = json!({
        "what": what, "cpu_percent": ratio(ticks, Some(started_at.elapsed().as_secs_f64())),
        "resident_mib": mib("VmRSS"), "anonymous_mib": mib("RssAnon"), "peak_mib": mib("VmHWM"),
    });
    (row, output)
}
