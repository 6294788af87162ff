//! `history`: measures send and page latency as a conversation grows. The control is a short
//! conversation of the same user. Requests alternate between the two.

use std::time::{Duration, Instant};

use anyhow::ensure;
use client::Http;
use serde_json::json;
use wire::ConversationId;
use wire::limits::HISTORY_PAGE_DEFAULT;

use super::load::{Flow, Load, Pace, Sends};
use super::options::History;
use super::report::{Column, P50, Plot, Report};
use super::samples::{Samples, ratio};
use super::sessions::{Role, Sessions};
use super::target::{Group, Target};
use super::{Run, warnings};

/// Number of conversation lengths to measure. Each is ten times the previous length.
const LENGTHS: u32 = 3;
const RATE: f64 = 100.0;
const SECONDS: f64 = 2.0;
/// Half of the outstanding frames that an edge allows per session.
const FILL_WINDOW: usize = 32;
/// With a lower rate limit, filling the conversation would take too long.
const FILL_RATE_MIN: f64 = 2_000.0;
/// Keeps page requests below the per-user rate limit.
const PAGE_PAUSE: Duration = Duration::from_millis(25);
const OPERATIONS: [&str; 3] = ["send to ack", "the newest page", "the oldest page"];

const COLUMNS: &[Column] = &[
    ("what", "what"),
    ("messages", "messages"),
    ("ratio_p50", "ratio"),
    ("p50_ms", "p50 ms"),
    ("p99_ms", "p99 ms"),
    ("control_p50_ms", "control p50"),
    ("n", "n"),
];

/// One value for the long conversation and one for the short conversation.
type Pair<T> = [T; 2];

pub(super) async fn run(
    run: &Run<'_>,
    options: &History,
    target: &Target,
    report: &mut Report,
) -> anyhow::Result<()> {
    let tenant = target.tenant();
    ensure!(
        tenant.max_rate(1) >= FILL_RATE_MIN,
        "the tenant's rate limit is too low to fill a conversation; use --world to start a \
         mesh without rate limits"
    );
    let (rate, duration) = (run.common.rate.unwrap_or(RATE), run.common.duration_or(SECONDS));
    report.set_load(
        json!({"messages": options.messages, "rate": rate, "seconds": duration.as_secs_f64()}),
    );
    let group = || Group { home: 0, durability: tenant.strongest(), owner: 0, members: 0..1 };
    let ids = tenant.create_groups(&[group(), group()]).await?;
    let ids = [ids[0], ids[1]];
    let flows =
        ids.map(|id| Flow { session: 0, sends: Sends::Messages(id.to_string()), receivers: 0 });
    let (http, mut sessions) = (tenant.http(0, 0), Sessions::new());
    sessions.open(&tenant.trust, &[tenant.login(0, 0)], Role::Sender).await?;
    let page = u64::from(HISTORY_PAGE_DEFAULT);
    fill(run, &mut sessions, &flows[1], page, report).await;

    let (mut length, mut fewest, mut lines) = (0, u64::MAX, OPERATIONS.map(|_| Vec::new()));
    for target_length in (0..LENGTHS).rev().map(|exponent| options.messages / 10_u64.pow(exponent))
    {
        run.progress.step(&format!("filling the conversation to {target_length} messages"));
        length +=
            fill(run, &mut sessions, &flows[0], target_length.saturating_sub(length), report).await;
        let (pace, warm_up) = (Pace::Open { rate }, duration / 4);
        let load = Load { name: "sends", flows: &flows, pace, warm_up, duration };
        let mut acks = Pair::<Samples>::default();
        let outcome = load.run(run, &mut sessions, |it| acks[it.flow].record(it.latency)).await;
        report.check("sends", &outcome);
        run.progress.step("pages");
        let newest = pages(run, &http, ids, None, duration).await?;
        let oldest = pages(run, &http, ids, Some(0), duration).await?;
        if run.stop.is_cancelled() {
            break;
        }
        for ((operation, line), [long, short]) in
            OPERATIONS.iter().zip(&mut lines).zip([acks, newest, oldest])
        {
            fewest = fewest.min(long.len()).min(short.len());
            line.extend(long.p50().map(|ms| (length as f64, ms)));
            let row = json!({
                "what": operation, "messages": length, "n": long.len(),
                "p50_ms": long.p50(), "p99_ms": long.p99(), "p999_ms": long.quantile(0.999),
                "control_p50_ms": short.p50(), "ratio_p50": ratio(long.p50(), short.p50()),
            });
            if target_length == options.messages {
                report.add_headline(
                    &format!("{operation} at {length} messages, p50 ms"),
                    &row,
                    P50,
                );
            }
            report.add_row(COLUMNS, row);
        }
        length += outcome.sent.div_ceil(2);
    }
    report.warn(warnings::check_sample_count(fewest));
    report.note(
        "The ratio is p50 in the long conversation divided by p50 in a short one. The same \
     pages are read repeatedly, so they come from the store's cache.",
    );
    let plot = Plot::new("p50 by history length", "messages", "ms");
    let plot = OPERATIONS
        .iter()
        .zip(lines)
        .fold(plot, |plot, (operation, line)| plot.line(operation, line));
    report.plots.push(plot.logarithmic());
    Ok(())
}

/// Sends `messages` messages, stopping early if any of them fails. Returns the number sent.
pub(super) async fn fill(
    run: &Run<'_>,
    sessions: &mut Sessions,
    flow: &Flow,
    messages: u64,
    report: &mut Report,
) -> u64 {
    let (window, none) = (vec![flow.clone(); FILL_WINDOW], Duration::ZERO);
    let (mut sent, mut warning) = (0, None);
    while sent < messages && warning.is_none() && !run.stop.is_cancelled() {
        let flows = &window[..FILL_WINDOW.min((messages - sent) as usize)];
        let load = Load { name: "", flows, pace: Pace::Once, warm_up: none, duration: none };
        let outcome = load.run(&run.quietly(), sessions, drop).await;
        sent += outcome.sent;
        warning = warnings::check_delivery("filling", &outcome);
    }
    report.warn(warning);
    sent
}

async fn pages(
    run: &Run<'_>,
    http: &Http,
    ids: Pair<ConversationId>,
    after: Option<u64>,
    duration: Duration,
) -> anyhow::Result<Pair<Samples>> {
    let (mut times, started_at) = (Pair::<Samples>::default(), Instant::now());
    while started_at.elapsed() < duration * 2 && !run.stop.is_cancelled() {
        for (id, times) in ids.into_iter().zip(&mut times) {
            tokio::time::sleep(PAGE_PAUSE).await;
            let sent_at = Instant::now();
            http.history(id, None, after, HISTORY_PAGE_DEFAULT).await?;
            times.record(sent_at.elapsed());
        }
    }
    Ok(times)
}
