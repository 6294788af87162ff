//! `presence`: measures the time from a user's `presence.set` to the watchers in every region. The
//! control is the network time between the two clients.

use std::time::Duration;

use anyhow::Context as _;
use futures_util::stream::{self, TryStreamExt as _};
use serde_json::json;
use wire::client::person::{PatchMe, PatchUserSettings};
use wire::person::ShowPresence;

use super::load::{Flow, Load, Pace, Sends};
use super::path::PathProbe;
use super::report::{Column, Matrix, P50, Plot, Report};
use super::samples::{Samples, ratio};
use super::sessions::{Role, Sessions};
use super::target::Target;
use super::{Run, warnings};

const RATE: f64 = 50.0;
const SECONDS: f64 = 15.0;
/// Presence changes per user per second. The mesh throttles users who change more than once per
/// second.
const RATE_PER_USER: f64 = 0.5;
const WATCHED_MAX: usize = 1_000;
/// A new session is announced after one second, and a new presence hub starts publishing after two.
const SETTLE: Duration = Duration::from_millis(2_500);
const WARM_UP: Duration = Duration::from_secs(1);
/// The p99 budget in addition to one round trip.
const BUDGET_MS: f64 = 250.0;

const COLUMNS: &[Column] = &[
    ("from", "from"),
    ("to", "to"),
    ("ratio_p50", "ratio"),
    ("control_p50_ms", "control ms"),
    ("p50_ms", "p50 ms"),
    ("p99_ms", "p99 ms"),
    ("budget_p99_ms", "budget"),
    ("n", "n"),
];

/// Lets the watchers, who share no conversation with the users, see their presence.
async fn show_to_everyone(target: &Target, users: usize) -> anyhow::Result<()> {
    const CONCURRENT_REQUESTS: usize = 32;
    let show_presence = Some(ShowPresence::Everyone);
    let settings = Some(PatchUserSettings { show_presence, ..PatchUserSettings::default() });
    let (tenant, patch) = (target.tenant(), &PatchMe { settings, ..PatchMe::default() });
    let show = move |user: usize| async move {
        tenant.http(user, tenant.region_of(user)).change_me(patch).await.map(drop)
    };
    let shown = stream::iter((0..users).map(Ok)).try_for_each_concurrent(CONCURRENT_REQUESTS, show);
    shown.await.context("failed to set show_presence")
}

pub(super) async fn run(run: &Run<'_>, target: &Target, report: &mut Report) -> anyhow::Result<()> {
    let (tenant, regions) = (target.tenant(), target.tenant().regions.len());
    let needed = (run.common.rate.unwrap_or(RATE) / RATE_PER_USER).ceil() as usize;
    let users = tenant.distinct_users(run.common.senders_or(needed).clamp(regions, WATCHED_MAX));
    let rate = run.common.rate.unwrap_or(RATE).min(users as f64 * RATE_PER_USER);
    let receivers = run.common.receivers_or(1).next_multiple_of(regions);
    let duration = run.common.duration_or(SECONDS);
    report.set_load(json!({"rate": rate, "seconds": duration.as_secs_f64(), "users": users, "watchers": receivers}));
    let watchers = users.next_multiple_of(regions);
    tenant.ensure_users(watchers + receivers)?;

    show_to_everyone(target, users).await?;
    run.progress.step("opening sessions and subscribing to presence");
    let mut sessions = Sessions::new();
    let logins = tenant.logins(watchers..watchers + receivers);
    let watching = sessions.open(&tenant.trust, &logins, Role::Receiver).await?;
    let changing = sessions.open(&tenant.trust, &tenant.logins(0..users), Role::Sender).await?;
    let ids: Vec<_> = (0..users).map(|user| tenant.user_id(user)).collect();
    let watch = json!({"type": "presence.watch", "payload": {"user_ids": ids}}).to_string();
    anyhow::ensure!(
        watching.clone().all(|it| sessions.send(it, watch.clone())),
        "a watcher disconnected"
    );
    tokio::time::sleep(SETTLE).await;
    // The probe also discards the events that the watchers have received so far.
    let probe = PathProbe::new(target, watching).await?;
    let before = probe
        .measure(run, &mut sessions)
        .await
        .context("the control measurement got no response")?;

    let flow = |(session, id)| Flow { session, sends: Sends::Presence(id), receivers };
    let flows: Vec<_> = changing.zip(ids).map(flow).collect();
    let mut times = vec![vec![Samples::default(); regions]; regions];
    let load = Load {
        name: "presence",
        flows: &flows,
        pace: Pace::Open { rate },
        warm_up: WARM_UP,
        duration,
    };
    let outcome = load.run(run, &mut sessions, |sample| {
        if let Some(watcher) = sample.receiver {
            times[tenant.region_of(sample.flow)][tenant.region_of(watcher)].record(sample.latency);
        }
    });
    let outcome = outcome.await;
    let after = probe.measure(run, &mut sessions).await;
    report.control_spread(after.as_ref().map(|after| before.spread(after)));
    report.check("presence", &outcome);
    report.warn(
        times.iter().flatten().map(Samples::len).min().and_then(warnings::check_sample_count),
    );
    report.note(
        "The ratio is p50 divided by the network time between the two clients. The p99 budget \
     is one round trip plus 250 ms.",
    );

    let path = after.map_or(before.clone(), |after| before.min(&after));
    let mut matrix = Matrix::new("Presence change".into(), tenant);
    for (from, to) in (0..regions).flat_map(|from| (0..regions).map(move |to| (from, to))) {
        let (times, control) = (&times[from][to], Some(path.direct(from, to)));
        matrix.set(from, to, times.p50(), control);
        let row = json!({
            "from": tenant.regions[from].name, "to": tenant.regions[to].name, "n": times.len(),
            "p50_ms": times.p50(), "p99_ms": times.p99(), "p999_ms": times.quantile(0.999),
            "control_p50_ms": control, "ratio_p50": ratio(times.p50(), control),
            "budget_p99_ms": path.distances.round_trip(from, to) + BUDGET_MS,
        });
        if from == 0 {
            let [from, to] = [from, to].map(|region| &tenant.regions[region].name);
            report.add_headline(&format!("{from} to {to}, p50 ms"), &row, P50);
        }
        report.add_row(COLUMNS, row);
    }
    report.matrices.push(matrix);
    let last = [("last watcher", &outcome.complete)];
    report.plots.push(Plot::of_percentiles("Presence change to delivery", last.into_iter()));
    Ok(())
}
