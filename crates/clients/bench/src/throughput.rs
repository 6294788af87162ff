//! `throughput`: measures durable acks at an increasing rate until p99 exceeds a limit, and then in
//! a closed loop. Each sender has its own conversation. At each step, the control runs the same
//! load.

use std::time::Duration;

use serde_json::json;

use super::admin::Traffic;
use super::control::BareServer;
use super::load::{Flow, Load, Outcome, Pace, Sends};
use super::options::Throughput;
use super::report::{CPU, Column, P50, Plot, Report};
use super::samples::{ratio, spread};
use super::sessions::{Role, Sessions};
use super::target::{Group, Target};
use super::usage::Meter;
use super::{Run, warnings};

const FIRST_RATE: f64 = 200.0;
const SECONDS: f64 = 3.0;
const SENDERS: usize = 64;
/// When the tenant has a rate limit, enough senders are used to reach this rate.
const RATE_UNDER_A_LIMIT: f64 = 12_800.0;
/// Highest rate expected of one sender in a closed loop, in messages per second.
const CLOSED_RATE_MAX: f64 = 2_000.0;
/// Without `--p99-ms`, the p99 limit is the first step's p50 plus this many milliseconds.
const BOUND_MS: f64 = 100.0;
const WARM_UP: Duration = Duration::from_millis(500);
const CONTROL_TIME_MAX: Duration = Duration::from_secs(2);
const ROUNDS: usize = 3;

const COLUMNS: &[Column] = &[
    ("loop", "loop"),
    ("offered_per_s", "offered/s"),
    ("ratio", "ratio"),
    ("acks_per_s", "acks/s"),
    ("control_acks_per_s", "control/s"),
    ("p50_ms", "p50 ms"),
    ("p99_ms", "p99 ms"),
    ("control_p50_ms", "control p50"),
    ("cpu_us", "CPU us"),
    ("edge_cpu_us", "edge"),
    ("core_cpu_us", "core"),
    ("store_cpu_us", "store"),
    ("control_cpu_us", "control"),
    ("mesh_bytes", "mesh bytes"),
    ("ocean_bytes", "WAN bytes"),
];

/// A system under test, either Hearth or the control, with its senders.
struct Subject {
    name: &'static str,
    pid: Option<u32>,
    sessions: Sessions,
    flows: Vec<Flow>,
}

/// The result of one load on one system.
struct Measurement {
    outcome: Outcome,
    cpu_us: [Option<f64>; 4],
}

struct Step {
    pace: Pace,
    hearth: Measurement,
    control: Measurement,
    traffic: Option<Traffic>,
}

pub(super) async fn run(
    run: &Run<'_>,
    options: &Throughput,
    target: &Target,
    report: &mut Report,
) -> anyhow::Result<()> {
    let tenant = target.tenant();
    let enough = tenant.senders_for(RATE_UNDER_A_LIMIT.min(options.rate_max));
    let senders = run.common.senders_or(tenant.distinct_users(SENDERS.max(enough)));
    let (allowed, duration) = (tenant.max_rate(senders), run.common.duration_or(SECONDS));
    report.set_load(json!({"senders": senders, "seconds": duration.as_secs_f64(), "durability": tenant.strongest()}));
    run.progress.step("creating groups and sessions");
    let bare = BareServer::start_with(run, target, &options.control).await?;
    bare.describe(report);
    let mut sides = subjects(target, &bare, senders).await?;
    let start_ms = tasks::clock::unix_ms();

    let (mut steps, mut bound) = (Vec::new(), options.p99_ms);
    let mut rate = run.common.rate.unwrap_or(FIRST_RATE.min(allowed));
    while !run.stop.is_cancelled() {
        let step = Step::measure(run, target, &mut sides, Pace::Open { rate }, duration).await;
        let outcome = &step.hearth.outcome;
        let bound = *bound.get_or_insert(outcome.complete.p50().unwrap_or(0.0) + BOUND_MS);
        let name = format!("{rate:.0} per second");
        let is_served = warnings::check_delivery(&name, outcome).is_none();
        let passed = is_served && outcome.complete.p99().is_some_and(|p99| p99 <= bound);
        if passed {
            report.check(&name, outcome);
        } else {
            report.warn(warnings::check_last_step(&name, outcome, bound));
        }
        step.row(report);
        steps.push(step);
        if !passed {
            let reason = if is_served {
                format!("p99 exceeded {bound:.0} ms")
            } else {
                "some sends failed".into()
            };
            report.note(format!("The ramp-up stopped at {name}: {reason}."));
            break;
        }
        rate *= 2.0;
        if rate > allowed.min(options.rate_max) {
            let limited = "the ramp-up stopped at the tenant's rate limit before the mesh was saturated; \
             raise --senders or use --world";
            report.warn((rate <= options.rate_max).then(|| limited.into()));
            break;
        }
    }
    report.warn(
        steps
            .first()
            .and_then(|step| warnings::check_sample_count(step.hearth.outcome.complete.len())),
    );
    plot(report, &steps);
    if allowed >= CLOSED_RATE_MAX * senders as f64 {
        closed_loop(run, target, &mut sides, duration, report).await;
    } else {
        report.note("The closed loop was skipped, because its senders would exceed the tenant's rate limit.");
    }
    if let Some(events) = target.admins.events_since(start_ms).await {
        let deaths = events.iter().filter(|event| event.kind == "node.down").count();
        report.note(format!("Nodes falsely declared dead during the load: {deaths}."));
    }
    report.note(
        "The ratio is Hearth's acks per second divided by those of a bare group-commit server. \
     CPU time and bytes are per message and include background work.",
    );
    Ok(())
}

/// Sets up Hearth and the control. All senders and their conversations are in the first region.
async fn subjects(
    target: &Target,
    bare: &BareServer,
    senders: usize,
) -> anyhow::Result<[Subject; 2]> {
    let (tenant, durability) = (target.tenant(), target.tenant().strongest());
    let group = |owner| Group { home: 0, durability, owner, members: owner..owner + 1 };
    let ids = tenant.create_groups(&(0..senders).map(group).collect::<Vec<_>>()).await?;
    let subject = |name, pid| {
        let sends = ids.iter().map(|id| Sends::Messages(id.to_string()));
        let flows = sends.enumerate().map(|(session, sends)| Flow { session, sends, receivers: 0 });
        Subject { name, pid, sessions: Sessions::new(), flows: flows.collect() }
    };
    let (mut hearth, mut control) =
        (subject("hearth", target.pid()), subject("control", Some(bare.pid())));
    let logins: Vec<_> = (0..senders).map(|user| tenant.login(user, 0)).collect();
    hearth.sessions.open(&tenant.trust, &logins, Role::Sender).await?;
    bare.open(&mut control.sessions, senders, Role::Sender).await?;
    Ok([hearth, control])
}

/// Runs a closed loop with one message in flight per sender, and reports the round with the median
/// ratio.
async fn closed_loop(
    run: &Run<'_>,
    target: &Target,
    subjects: &mut [Subject; 2],
    duration: Duration,
    report: &mut Report,
) {
    let (pace, mut rounds) = (Pace::Closed { window: subjects[0].flows.len() }, Vec::new());
    while rounds.len() < ROUNDS && !run.stop.is_cancelled() {
        rounds.push(Step::measure(run, target, subjects, pace, duration).await);
    }
    rounds
        .iter()
        .for_each(|it| report.warn(warnings::check_delivery("closed loop", &it.hearth.outcome)));
    rounds.retain(|round| round.ratio().is_some());
    let controls: Vec<_> = rounds.iter().map(|round| round.control.outcome.rate()).collect();
    report.control_spread(spread(&controls));
    rounds.sort_by(|a, b| a.ratio().partial_cmp(&b.ratio()).expect("no ratio is NaN"));
    if let Some(round) = rounds.get(rounds.len() / 2) {
        report.check("closed loop", &round.hearth.outcome);
        report.check("closed loop of the control", &round.control.outcome);
        round.row(report);
    }
}

impl Subject {
    async fn measure(&mut self, run: &Run<'_>, pace: Pace, duration: Duration) -> Measurement {
        let name = match pace {
            Pace::Open { rate } => format!("{}: {rate:.0} per second", self.name),
            Pace::Closed { .. } | Pace::Once => format!("{}: closed loop", self.name),
        };
        let load = Load { name: &name, flows: &self.flows, pace, warm_up: WARM_UP, duration };
        let meter = Meter::start(self.pid);
        let outcome = load.run(run, &mut self.sessions, drop).await;
        Measurement { cpu_us: meter.micros_per_op(outcome.sent), outcome }
    }
}

impl Step {
    async fn measure(
        run: &Run<'_>,
        target: &Target,
        [hearth, control]: &mut [Subject; 2],
        pace: Pace,
        duration: Duration,
    ) -> Self {
        // Run the control first, so that Hearth's background work after its acks does not slow it
        // down.
        let control = control.measure(run, pace, duration.min(CONTROL_TIME_MAX)).await;
        let before = target.admins.traffic().await;
        let hearth = hearth.measure(run, pace, duration).await;
        let traffic =
            Traffic::per_message(target.admins.traffic().await, before, hearth.outcome.sent);
        Self { pace, hearth, control, traffic }
    }

    fn ratio(&self) -> Option<f64> {
        ratio(Some(self.hearth.outcome.rate()), Some(self.control.outcome.rate()))
    }

    fn offered(&self) -> Option<f64> {
        match self.pace {
            Pace::Open { rate } => Some(rate),
            Pace::Closed { .. } | Pace::Once => None,
        }
    }

    fn row(&self, report: &mut Report) {
        let (hearth, control) = (&self.hearth.outcome, &self.control.outcome);
        if hearth.sent == 0 {
            return;
        }
        let [cpu, edge, core, store] = self.hearth.cpu_us;
        let row = json!({
            "loop": if self.offered().is_some() { "open" } else { "closed" },
            "offered_per_s": self.offered(), "n": hearth.complete.len(), "ratio": self.ratio(),
            "acks_per_s": hearth.rate(), "control_acks_per_s": control.rate(),
            "refused": hearth.rejected.values().sum::<u64>(),
            "p50_ms": hearth.complete.p50(), "p99_ms": hearth.complete.p99(),
            "control_p50_ms": control.complete.p50(), "control_p99_ms": control.complete.p99(),
            "ratio_p50": ratio(hearth.complete.p50(), control.complete.p50()),
            "cpu_us": cpu, "edge_cpu_us": edge, "core_cpu_us": core, "store_cpu_us": store,
            "control_cpu_us": self.control.cpu_us[0],
            "mesh_bytes": self.traffic.map(|it| it.local_bytes + it.cross_region_bytes),
            "ocean_bytes": self.traffic.map(|it| it.cross_region_bytes),
        });
        match self.offered() {
            None => {
                report.add_headline(
                    "acks per second at saturation",
                    &row,
                    ["acks_per_s", "control_acks_per_s"],
                );
                report.add_headline("CPU per ack at saturation, us", &row, CPU);
            }
            Some(rate) if report.is_empty() => {
                report.add_headline(&format!("ack at {rate:.0} per second, p50 ms"), &row, P50);
                report.add_headline(&format!("CPU per ack at {rate:.0} per second, us"), &row, CPU);
            }
            Some(_) => {}
        }
        report.add_row(COLUMNS, row);
    }
}

fn plot(report: &mut Report, steps: &[Step]) {
    let line = |metric: fn(&Step) -> Option<f64>| {
        steps.iter().filter_map(|step| step.offered().zip(metric(step))).collect()
    };
    let latency = Plot::new("Send to ack, by rate", "messages per second", "ms")
        .line("p50", line(|step| step.hearth.outcome.complete.p50()))
        .line("p99", line(|step| step.hearth.outcome.complete.p99()))
        .line("control p50", line(|step| step.control.outcome.complete.p50()))
        .line("control p99", line(|step| step.control.outcome.complete.p99()));
    let cpu = Plot::new("CPU time per message, by rate", "messages per second", "us")
        .line("all", line(|step| step.hearth.cpu_us[0]))
        .line("edge", line(|step| step.hearth.cpu_us[1]))
        .line("core", line(|step| step.hearth.cpu_us[2]))
        .line("store", line(|step| step.hearth.cpu_us[3]))
        .line("control", line(|step| step.control.cpu_us[0]));
    report.plots.extend([latency.logarithmic(), cpu.logarithmic()]);
}
