//! `fanout`: one sender and many receivers across all regions. The control is a loop that writes
//! the same bytes to the same number of sockets, one message at a time and without disk I/O.

use std::time::Duration;

use serde_json::json;

use super::admin::Traffic;
use super::control::{BareServer, server};
use super::load::{Flow, Load, Outcome, Pace, Sends};
use super::options::Fanout;
use super::report::{CPU, Column, P50, Plot, Report};
use super::samples::{Samples, ratio, spread};
use super::sessions::{Role, Sessions};
use super::target::{Group, Target};
use super::usage::Meter;
use super::{Run, warnings};

const RECEIVERS: usize = 1_000;
const SECONDS: f64 = 9.0;
const ROUNDS: u32 = 3;
const WARM_UP: Duration = Duration::from_millis(500);
/// Highest rate that a closed loop is expected to reach, in messages per second.
const CLOSED_RATE_MAX: f64 = 20_000.0;
/// Maximum number of receiving users. With more receivers, each user has several sessions.
const MEMBERS_MAX: usize = wire::limits::GROUP_MEMBERS / 2;

const COLUMNS: &[Column] = &[
    ("receivers", "receivers"),
    ("regions", "regions"),
    ("ratio", "ratio"),
    ("deliveries_per_s", "deliveries/s"),
    ("control_deliveries_per_s", "control/s"),
    ("p50_ms", "last p50 ms"),
    ("p99_ms", "last p99 ms"),
    ("control_p50_ms", "control p50"),
    ("spread_p50_ms", "first to last"),
    ("cpu_us", "CPU us"),
    ("control_cpu_us", "control"),
    ("crossings", "transfers"),
    ("bytes_per_crossing", "bytes/transfer"),
];

struct Round {
    outcome: Outcome,
    deliveries: Samples,
    /// CPU time per delivery.
    cpu_us: Option<f64>,
}

pub(super) async fn run(
    run: &Run<'_>,
    options: &Fanout,
    target: &Target,
    report: &mut Report,
) -> anyhow::Result<()> {
    let tenant = target.tenant();
    let receivers = run.common.receivers_or(RECEIVERS);
    let senders = run.common.senders_or(tenant.senders_for(run.common.rate.unwrap_or(1.0)));
    let limit = Some(tenant.max_rate(senders)).filter(|allowed| *allowed < CLOSED_RATE_MAX);
    let (rate, window) = (run.common.rate.or(limit), usize::from(options.window));
    let pace = rate.map_or(Pace::Closed { window }, |rate| Pace::Open { rate });
    let duration = run.common.duration_or(SECONDS);
    report.set_load(json!({
        "senders": senders, "receivers": receivers, "seconds": duration.as_secs_f64(),
        "rate": rate, "window": rate.is_none().then_some(window),
    }));

    tenant.ensure_sessions(senders + receivers)?;
    run.progress.step("creating the group and its sessions");
    let members = 0..senders + receivers.min(MEMBERS_MAX);
    let group = Group { home: 0, durability: tenant.strongest(), owner: 0, members };
    let id = tenant.create_groups(&[group]).await?[0].to_string();
    let (mut measured, mut control_sessions) = (Sessions::new(), Sessions::new());
    let logins: Vec<_> = (0..senders).map(|user| tenant.login(user, 0)).collect();
    measured.open(&tenant.trust, &logins, Role::Sender).await?;
    let login = |n| tenant.login(senders + n % MEMBERS_MAX, tenant.region_of(n));
    measured
        .open(&tenant.trust, &(0..receivers).map(login).collect::<Vec<_>>(), Role::Receiver)
        .await?;
    let bare = BareServer::start_with(run, target, &options.control).await?;
    bare.describe(report);
    bare.open(&mut control_sessions, senders, Role::Sender).await?;
    bare.open(&mut control_sessions, receivers, Role::Receiver).await?;

    let flows = |to: &str| -> Vec<_> {
        let flow = |session| Flow { session, sends: Sends::Messages(to.into()), receivers };
        (0..senders).map(flow).collect()
    };
    let (hearth_flows, control_flows) = (flows(&id), flows(server::BROADCAST));
    let hearth = Load {
        name: "hearth",
        flows: &hearth_flows,
        pace,
        warm_up: WARM_UP,
        duration: duration / ROUNDS,
    };
    let control = Load { name: "control", flows: &control_flows, ..hearth };
    let (mut rounds, before) = (Vec::new(), target.admins.traffic().await);
    while rounds.len() < ROUNDS as usize && !run.stop.is_cancelled() {
        let control = round(run, &control, &mut control_sessions, Some(bare.pid())).await;
        rounds.push((round(run, &hearth, &mut measured, target.pid()).await, control));
    }
    let sent = rounds.iter().map(|(measured, _)| measured.outcome.sent).sum();
    let traffic = Traffic::per_message(target.admins.traffic().await, before, sent);
    report.note(match rate {
        Some(_) => {
            "Messages were sent at a fixed rate. The ratio is the control's time to the last \
         receiver divided by Hearth's."
        }
        None => {
            "The ratio is Hearth's deliveries per second divided by those of a raw send loop. \
         CPU time is per delivery."
        }
    });
    if tenant.regions.len() > 1 {
        report.note(
            "All of the control's receivers are on this machine, so latency between regions \
         affects only Hearth.",
        );
    }
    report_median_round(report, rounds, traffic, receivers, tenant.regions.len());
    Ok(())
}

async fn round(run: &Run<'_>, load: &Load<'_>, sessions: &mut Sessions, pid: Option<u32>) -> Round {
    let (meter, mut deliveries) = (Meter::start(pid), Samples::default());
    let outcome = load.run(run, sessions, |sample| {
        if sample.receiver.is_some() {
            deliveries.record(sample.latency);
        }
    });
    let outcome = outcome.await;
    let [cpu_us, ..] = meter.micros_per_op(outcome.sent * load.flows[0].receivers as u64);
    Round { outcome, deliveries, cpu_us }
}

/// Reports the round with the median ratio.
fn report_median_round(
    report: &mut Report,
    mut rounds: Vec<(Round, Round)>,
    traffic: Option<Traffic>,
    receivers: usize,
    regions: usize,
) {
    // In a closed loop, this equals the ratio of the rates (Little's law).
    let speed = |(hearth, control): &(Round, Round)| {
        ratio(control.outcome.complete.mean(), hearth.outcome.complete.mean())
    };
    rounds
        .iter()
        .for_each(|(hearth, _)| report.warn(warnings::check_delivery("hearth", &hearth.outcome)));
    rounds.retain(|round| speed(round).is_some());
    let controls: Vec<_> = rounds.iter().filter_map(|(_, it)| it.outcome.complete.p50()).collect();
    report.control_spread(spread(&controls));
    rounds.sort_by(|a, b| speed(a).partial_cmp(&speed(b)).expect("no ratio is NaN"));
    let Some(median @ (hearth, control)) = rounds.get(rounds.len() / 2) else { return };
    report.warn(warnings::check_sample_count(hearth.outcome.complete.len()));
    report.check("hearth", &hearth.outcome);
    report.check("the control", &control.outcome);
    let row = json!({
        "receivers": receivers, "regions": regions, "n": hearth.outcome.complete.len(),
        "ratio": speed(median),
        "deliveries_per_s": hearth.outcome.rate() * receivers as f64,
        "control_deliveries_per_s": control.outcome.rate() * receivers as f64,
        "p50_ms": hearth.outcome.complete.p50(), "p99_ms": hearth.outcome.complete.p99(),
        "control_p50_ms": control.outcome.complete.p50(),
        "spread_p50_ms": hearth.outcome.spread.p50(), "spread_p99_ms": hearth.outcome.spread.p99(),
        "control_spread_p50_ms": control.outcome.spread.p50(),
        "cpu_us": hearth.cpu_us, "control_cpu_us": control.cpu_us,
        "crossings": traffic.map(|it| it.crossings),
        "bytes_per_crossing": traffic.and_then(|it| ratio(Some(it.cross_region_bytes), Some(it.crossings))),
    });
    report.add_headline(
        "deliveries per second",
        &row,
        ["deliveries_per_s", "control_deliveries_per_s"],
    );
    report.add_headline("send to the last receiver, p50 ms", &row, P50);
    report.add_headline("CPU per delivery, us", &row, CPU);
    report.add_row(COLUMNS, row);
    let curves = [("hearth", &hearth.deliveries), ("control", &control.deliveries)];
    report.plots.push(Plot::of_percentiles("Send to deliver, all receivers", curves.into_iter()));
}
