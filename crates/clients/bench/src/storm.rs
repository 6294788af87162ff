//! `storm`: disconnects all sessions of an edge and reconnects them at once. Each session waits for
//! `hello` and then resumes with its ticket. The control is a bare accept loop with the same
//! WebSocket upgrade.

use std::time::Instant;

use serde_json::json;

use super::control::BareServer;
use super::population::{self, Population};
use super::report::{CPU, Column, Report};
use super::samples::spread;
use super::sessions::{Role, Sessions};
use super::target::Target;
use super::usage::Meter;
use super::{Run, options, warnings};

const CONVERSATIONS: u16 = 1;
const ROUNDS: usize = 3;

const COLUMNS: &[Column] = &[
    ("transport", "transport"),
    ("sessions", "sessions"),
    ("ratio", "ratio"),
    ("back_ms", "reconnect ms"),
    ("control_back_ms", "control ms"),
    ("resumed_ms", "resume ms"),
    ("refusals", "deferred"),
    ("cpu_us", "CPU us"),
    ("control_cpu_us", "control"),
];

struct Round {
    reconnect_ms: f64,
    resumed_ms: f64,
    cpu_us: Option<f64>,
    deferrals: u64,
    control_ms: f64,
    control_cpu_us: Option<f64>,
}

pub(super) async fn run(
    run: &Run<'_>,
    options: &options::PopulationOptions,
    target: &Target,
    report: &mut Report,
) -> anyhow::Result<()> {
    let population = Population::create(run, options, CONVERSATIONS, target, report).await?;
    let (count, trust) = (population.logins.len(), &target.tenant().trust);
    let bare = BareServer::start(run, target).await?;
    run.progress.step("opening the sessions");
    let mut sessions = Sessions::new();
    sessions.open(trust, &population.logins, Role::Sender).await?;
    let (mut rounds, quiet) = (Vec::new(), run.quietly());
    while rounds.len() < ROUNDS && !run.stop.is_cancelled() {
        run.progress.step(&format!("storm {} of {ROUNDS}", rounds.len() + 1));
        let mut control = Sessions::new();
        bare.open(&mut control, count, Role::Sender).await?;
        let (meter, started) = (Meter::start(Some(bare.pid())), Instant::now());
        control.disconnect_all().await;
        bare.open(&mut control, count, Role::Sender).await?;
        let (control_ms, [control_cpu_us, ..]) =
            (ms_since(started), meter.micros_per_op(count as u64));

        let (meter, started) = (Meter::start(target.pid()), Instant::now());
        let tickets = sessions.disconnect_all().await;
        let reopened = sessions.open(trust, &population.logins, Role::Sender).await?;
        let (reconnect_ms, [cpu_us, ..]) = (ms_since(started), meter.micros_per_op(count as u64));
        report.warn(population.sync(&quiet, &mut sessions, reopened, Some(&tickets)).await);
        let (resumed_ms, deferrals) = (ms_since(started), sessions.deferrals);
        rounds.push(Round {
            reconnect_ms,
            resumed_ms,
            cpu_us,
            deferrals,
            control_ms,
            control_cpu_us,
        });
        control.disconnect_all().await;
    }
    let max_deferrals = rounds.iter().map(|it| it.deferrals).max();
    let ratio = |round: &Round| round.reconnect_ms / round.control_ms;
    rounds.sort_by(|a, b| ratio(a).total_cmp(&ratio(b)));
    let Some(median) = rounds.get(rounds.len() / 2) else { return Ok(()) };
    let row = json!({
        "transport": population::transport(target), "sessions": count, "users": population.users,
        "ratio": ratio(median), "back_ms": median.reconnect_ms, "resumed_ms": median.resumed_ms,
        "control_back_ms": median.control_ms, "refusals": max_deferrals,
        "cpu_us": median.cpu_us, "control_cpu_us": median.control_cpu_us,
    });
    let transport = population::transport(target);
    let what = format!("{count} {transport} sessions reconnect, ms");
    report.add_headline(&what, &row, ["back_ms", "control_back_ms"]);
    report.add_headline(&format!("CPU per {transport} session, us"), &row, CPU);
    report.add_row(COLUMNS, row);
    report.control_spread(spread(&rounds.iter().map(|it| it.control_ms).collect::<Vec<_>>()));
    report.warn(warnings::check_sample_count(count as u64));
    report.note(
        "The ratio is the time from the disconnect to the last hello, divided by the control's; \
     lower is better. 512 sessions connect concurrently. Both times include the load \
     generator's own handshake work, so compare the CPU time too.",
    );
    Ok(())
}

fn ms_since(started: Instant) -> f64 {
    started.elapsed().as_secs_f64() * 1e3
}
