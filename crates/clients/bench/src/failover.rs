//! `failover`: takes a home region out of service during an open-loop load. Senders and receivers
//! are in the other regions. The control is the same load before the failure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use control_api::RegionState;
use control_api::client::Control;
use control_api::interrupt::Interrupts;
use serde_json::json;
use wire::{ConversationId, Durability};

use super::admin::{AdminClient, Event};
use super::load::{Flow, Load, Pace, Sample, Sends};
use super::options::{Failover, FailureMode};
use super::report::{Column, P50, Plot, Report};
use super::samples::{Samples, ratio};
use super::sessions::{Login, Role, Sessions};
use super::target::{Group, Target, Tenant};
use super::{Run, warnings};

const RATE: f64 = 100.0;
const SECONDS: f64 = 16.0;
/// An edge allows 64 outstanding frames per session. At this rate, that covers a pause of 12 s.
const RATE_PER_SENDER: f64 = 5.0;
const WARM_UP: Duration = Duration::from_secs(2);
/// Enough groups to cover most of the home region's shards.
const GROUPS: usize = 8;
/// Nodes record their events at most once per second, and a console polls at the same interval.
const TIMELINE_LAG: Duration = Duration::from_millis(1_200);
const TIMELINE_POLLS_MAX: usize = 8;
/// Width of a time bucket in the plots, in seconds.
const BUCKET_S: f64 = 0.25;

const COLUMNS: &[Column] = &[
    ("from", "from"),
    ("home", "home"),
    ("pause_ms", "pause ms"),
    ("detection_ms", "detection"),
    ("claim_ms", "claim"),
    ("claim_to_ack_ms", "claim to ack"),
    ("extra_round_trips", "extra round trips"),
    ("ratio_p50", "ratio"),
    ("p50_ms", "p50 after"),
    ("control_p50_ms", "p50 before"),
    ("n", "n"),
    ("lost", "lost"),
];

/// A region of the user's local mesh that the benchmark takes out of service and must restore.
pub(super) struct Outage {
    dir: PathBuf,
    region: String,
}

impl Outage {
    /// Returns `None` if nothing will need restoring, as with a temporary mesh or a move.
    ///
    /// # Errors
    /// Fails if any region is not up. The user took that region out of service, so the benchmark
    /// must not restore it.
    async fn plan(
        target: &Target,
        dir: &Path,
        region: &str,
        mode: FailureMode,
    ) -> anyhow::Result<Option<Self>> {
        let regions = Control::open(dir)?.regions().await?;
        if let Some(down) = regions.iter().find(|it| it.state != RegionState::Up) {
            bail!(
                "{} is {}; the failover benchmark requires all regions to be up",
                down.name,
                down.state
            );
        }
        let outage = || Self { dir: dir.to_owned(), region: region.to_owned() };
        Ok((mode != FailureMode::Move && !target.is_temporary()).then(outage))
    }

    pub(super) async fn restore(
        self,
        run: &Run<'_>,
        interrupts: &mut Interrupts,
    ) -> anyhow::Result<()> {
        let Self { dir, region } = self;
        run.progress.step(&format!("restoring {region}"));
        let restoring = async { Control::open(&dir)?.change_region(&region, "restore").await };
        let restored = tokio::select! {
            restored = restoring => restored.map(drop),
            signal = interrupts.next() => Err(signal.into()),
        };
        restored.with_context(|| {
            format!("{region} may still be out of service; run `hearth region restore {region}`")
        })
    }
}

/// An acknowledged send. Times are in seconds since the failure, and negative before it.
struct Acked {
    from: usize,
    due_s: f64,
    latency: Duration,
}

impl Acked {
    fn at_s(&self) -> f64 {
        self.due_s + self.latency.as_secs_f64()
    }
}

pub(super) async fn run(
    run: &Run<'_>,
    options: &Failover,
    target: &Target,
    report: &mut Report,
    outage: &mut Option<Outage>,
) -> anyhow::Result<()> {
    let tenant = target.tenant();
    let local = target.local.as_ref().context(
        "the failover benchmark takes a region out of service, so it requires a mesh on \
         this machine",
    )?;
    ensure!(
        tenant.strongest() == Durability::MultiRegion,
        "the failover benchmark requires a zone with at least three regions"
    );
    let named = |name| tenant.regions.iter().position(|region| region.name == name);
    let home = options
        .region
        .as_deref()
        .map_or(Some(0), named)
        .context("--region is not a region of the tenant's zone")?;
    let others: Vec<_> = (0..tenant.regions.len()).filter(|region| *region != home).collect();
    let (rate, duration) = (run.common.rate.unwrap_or(RATE), run.common.duration_or(SECONDS));
    let needed = tenant.senders_for(rate).max((rate / RATE_PER_SENDER) as usize);
    let senders = run.common.senders_or(needed).next_multiple_of(others.len());
    let receivers = run.common.receivers_or(1).next_multiple_of(others.len());
    let mode = format!("{:?}", options.how).to_lowercase();
    report.set_load(
        json!({"how": mode, "rate": rate, "seconds": duration.as_secs_f64(), "senders": senders}),
    );

    let (control, name) = (Control::open(&local.dir)?, &tenant.regions[home].name);
    let planned = Outage::plan(target, &local.dir, name, options.how).await?;

    run.progress.step("creating groups and sessions");
    let region_of = |user: usize| others[user % others.len()];
    let logins: Vec<_> =
        (0..senders + receivers).map(|it| tenant.login(it, region_of(it))).collect();
    let (ids, mut sessions, flows) = set_up(tenant, home, &logins, senders).await?;

    let load = Load {
        name: "failover",
        flows: &flows,
        pace: Pace::Open { rate },
        warm_up: WARM_UP,
        duration,
    };
    let failing = async {
        run.stop.run_until_cancelled(tokio::time::sleep(WARM_UP + duration / 4)).await?;
        *outage = planned;
        let failed_at = (Instant::now(), tasks::clock::unix_ms());
        let next = &tenant.regions[others[0]].name;
        Some(inject_failure(&control, options.how, name, &ids, next).await.map(|()| failed_at))
    };
    let mut samples = Vec::new();
    let record = |sample: Sample| samples.extend(sample.receiver.is_none().then_some(sample));
    let (outcome, lost) = tokio::join!(load.run(run, &mut sessions, record), failing);
    let Some((lost_at, lost_ms)) = lost.transpose()? else { return Ok(()) };

    let acked = samples.iter().map(|&Sample { flow, due, latency: took, .. }| {
        let due_s =
            (due.max(lost_at) - lost_at).as_secs_f64() - (lost_at - due.min(lost_at)).as_secs_f64();
        Acked { from: region_of(flows[flow].session), due_s, latency: took }
    });
    let acked: Vec<_> = acked.collect();
    let phases = match options.how {
        FailureMode::Kill => Phases::wait_for(&target.admins, name, &ids, lost_ms).await,
        // A planned change proceeds shard by shard, so there are no phases common to all shards.
        FailureMode::Drain | FailureMode::Move => Phases::default(),
    };
    report.check("failover", &outcome);
    let round_trip_ms =
        (options.how != FailureMode::Kill).then(|| local.distances.quorum_round_trip(home));
    for &from in &others {
        row(report, tenant, (from, home), &acked, phases, round_trip_ms, outcome.incomplete);
    }
    add_notes(report);
    timeline(report, &acked, phases, &mode);
    Ok(())
}

/// Creates groups in region `home` and opens the sessions. The first `senders` sessions send to
/// every group.
async fn set_up(
    tenant: &Tenant,
    home: usize,
    logins: &[Login],
    senders: usize,
) -> anyhow::Result<(Vec<ConversationId>, Sessions, Vec<Flow>)> {
    let (durability, receivers) = (Durability::MultiRegion, logins.len() - senders);
    let group = |_| Group { home, durability, owner: 0, members: 0..logins.len() };
    let ids = tenant.create_groups(&(0..GROUPS).map(group).collect::<Vec<_>>()).await?;
    let mut sessions = Sessions::new();
    sessions.open(&tenant.trust, &logins[..senders], Role::Sender).await?;
    sessions.open(&tenant.trust, &logins[senders..], Role::Receiver).await?;
    // Rotate through both senders and groups, so that no shard goes long without a send.
    let flow = |n: usize| {
        let sends = Sends::Messages(ids[(n + n / senders) % GROUPS].to_string());
        Flow { session: n % senders, sends, receivers }
    };
    let flows = (0..GROUPS * senders).map(flow).collect();
    Ok((ids, sessions, flows))
}

async fn inject_failure(
    control: &Control,
    mode: FailureMode,
    region: &str,
    conversations: &[ConversationId],
    next: &str,
) -> anyhow::Result<()> {
    match mode {
        FailureMode::Kill => control.change_region(region, "kill").await.map(drop),
        FailureMode::Drain => control.change_region(region, "drain").await.map(drop),
        FailureMode::Move => {
            let moves = conversations.iter().map(|id| control.move_conversation(id, next));
            futures_util::future::try_join_all(moves).await.map(drop)
        }
    }
}

/// End times of the failover's phases, in milliseconds since the failure.
#[derive(Clone, Copy, Default)]
struct Phases {
    /// When the node that made the last claim declared the region's cores dead.
    detected: Option<f64>,
    /// When the last shard under load got a new owner.
    claimed: Option<f64>,
}

impl Phases {
    /// Polls the timeline until it shows the claim. The timeline lags, and the load may end with
    /// the first ack after the pause.
    async fn wait_for(
        admins: &AdminClient,
        region: &str,
        conversations: &[ConversationId],
        lost_ms: u64,
    ) -> Self {
        for _ in 0..TIMELINE_POLLS_MAX {
            tokio::time::sleep(TIMELINE_LAG).await;
            let events = admins.events_since(lost_ms).await.unwrap_or_default();
            let phases = Self::from_events(&events, region, conversations, lost_ms);
            if phases.claimed.is_some() {
                return phases;
            }
        }
        Self::default()
    }

    fn from_events(
        events: &[Event],
        region: &str,
        conversations: &[ConversationId],
        lost_ms: u64,
    ) -> Self {
        let shards: Vec<_> = conversations.iter().map(|id| Some(id.shard.to_string())).collect();
        let mut claims =
            events.iter().filter(|it| it.kind == "shard.claimed" && shards.contains(&it.shard));
        let claim = claims.next_back();
        // A node claims shards once the cores are declared dead. The region's edges may be declared
        // dead later.
        let detection = events.iter().rfind(|it| {
            let is_before =
                claim.is_some_and(|claim| claim.node == it.node && it.at_ms <= claim.at_ms);
            is_before && it.kind == "node.down" && it.region.as_deref() == Some(region)
        });
        let since = |event: &Event| (event.at_ms - lost_ms) as f64;
        Self { detected: detection.map(since), claimed: claim.map(since) }
    }
}

fn row(
    report: &mut Report,
    tenant: &Tenant,
    (from, home): (usize, usize),
    acked: &[Acked],
    Phases { detected, claimed }: Phases,
    round_trip_ms: Option<f64>,
    lost: usize,
) {
    let region_acks = || acked.iter().filter(|ack| ack.from == from);
    let longest = region_acks().filter(|ack| ack.at_s() > 0.0).max_by_key(|ack| ack.latency);
    let resumed_s = longest.map_or(f64::INFINITY, Acked::at_s);
    let (mut before, mut after) = (Samples::default(), Samples::default());
    region_acks().filter(|ack| ack.at_s() < 0.0).for_each(|ack| before.record(ack.latency));
    region_acks().filter(|ack| ack.due_s > resumed_s).for_each(|ack| after.record(ack.latency));
    let warning = warnings::check_sample_count(before.len().min(after.len()));
    report.warn(warning.map(|warning| format!("before or after the pause, {warning}")));
    let pause_ms = longest.map(|ack| ack.latency.as_secs_f64() * 1e3);
    let usual_ms = before.p50().zip(after.p50()).map(|(before, after)| before.max(after));
    let extra_ms = pause_ms.zip(usual_ms).map(|(pause, usual)| pause - usual);
    // The claim is recorded up to one polling interval after it happened, which may be after the
    // ack.
    let claimed = claimed.map(|ms| ms.min(resumed_s * 1e3));
    let row = json!({
        "from": tenant.regions[from].name, "home": tenant.regions[home].name,
        "durability": Durability::MultiRegion, "n": region_acks().count(), "lost": lost,
        "pause_ms": pause_ms, "detection_ms": detected,
        "claim_ms": claimed.map(|ms| (ms - detected.unwrap_or(0.0)).max(0.0)),
        "claim_to_ack_ms": claimed.filter(|_| longest.is_some()).map(|ms| resumed_s * 1e3 - ms),
        "extra_round_trips": ratio(extra_ms, round_trip_ms),
        "p50_ms": after.p50(), "control_p50_ms": before.p50(),
        "ratio_p50": ratio(after.p50(), before.p50()),
    });
    let region = &tenant.regions[from].name;
    report.add_headline(
        &format!("slowest ack in {region}, ms"),
        &row,
        ["pause_ms", "control_p50_ms"],
    );
    report.add_headline(&format!("later acks in {region}, p50 ms"), &row, P50);
    report.add_row(COLUMNS, row);
}

fn add_notes(report: &mut Report) {
    report.note(
        "The pause is the longest wait for an ack. Its phases end when the successor declares \
     the region's cores dead (detection), when the last shard is claimed (100 ms \
     resolution), and when the new owner has loaded the conversation, checked for a \
     duplicate, committed and acknowledged.",
    );
    report.note(
        "For a drain or a move, the extra round trips are the pause minus the higher p50, \
         divided by one round trip from the old home to its nearest majority.",
    );
    report.note(
        "The ratio is p50 after the pause divided by p50 before it. It reflects that the \
     successor and its quorum are in a different location.",
    );
}

fn timeline(report: &mut Report, acked: &[Acked], phases: Phases, mode: &str) {
    let bucket = |seconds: f64| (seconds / BUCKET_S).floor() as i64;
    let (mut longest, mut counts) = (BTreeMap::<i64, f64>::new(), BTreeMap::<i64, f64>::new());
    for ack in acked {
        let ms = longest.entry(bucket(ack.due_s)).or_default();
        *ms = ms.max(ack.latency.as_secs_f64() * 1e3);
        *counts.entry(bucket(ack.at_s())).or_default() += 1.0 / BUCKET_S;
    }
    let middle = |bucket: i64| (bucket as f64 + 0.5) * BUCKET_S;
    // The first bucket is only partly filled.
    let rates = longest
        .keys()
        .skip(1)
        .map(|index| (middle(*index), counts.get(index).copied().unwrap_or(0.0)));
    let since = format!("seconds since the {mode}");
    let plots = [
        Plot::new("Send to ack, by send time", &since, "ms")
            .line("maximum", longest.iter().map(|(index, ms)| (middle(*index), *ms)).collect()),
        Plot::new("Ack rate", &since, "acks per second").line("acked", rates.collect()),
    ];
    let marks = [(mode, Some(0.0)), ("detected", phases.detected), ("claimed", phases.claimed)];
    for mut plot in plots {
        plot.marks
            .extend(marks.iter().filter_map(|(name, ms)| Some(((*name).into(), (*ms)? / 1e3))));
        report.plots.push(plot);
    }
}
