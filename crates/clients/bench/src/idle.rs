//! `idle`: measures the memory used by a session that has synced and sends nothing.
//!
//! Sessions are opened in batches. The first batch also triggers one-time allocations, and may
//! reuse memory freed after setup, so only the growth after that batch counts.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::control::BareServer;
use super::population::{self, Population};
use super::report::{Column, Plot, Report};
use super::samples::ratio;
use super::sessions::{Role, Sessions};
use super::target::Target;
use super::{Run, options, usage};

const CONVERSATIONS: u16 = 20;
const BATCHES: usize = 5;
/// Number of sessions that sync concurrently. A higher value would measure the buffers of a
/// reconnect storm instead of idle sessions.
const CONCURRENT_SYNCS_MAX: usize = 50;
/// Memory use has settled when it changes by less than this many KiB for this long.
const SETTLE_THRESHOLD: (f64, Duration) = (64.0, Duration::from_millis(1_200));
const SETTLE_MAX: Duration = Duration::from_secs(5);
/// With fewer sessions, the growth is hidden by the allocator's granularity.
const SESSIONS_MIN: usize = 1_000;
const KIB_PER_GIB: f64 = 1024.0 * 1024.0;

const COLUMNS: &[Column] = &[
    ("transport", "transport"),
    ("sessions", "sessions"),
    ("conversations", "conversations"),
    ("ratio", "ratio"),
    ("user_kib", "process KiB"),
    ("control_user_kib", "control KiB"),
    ("kernel_kib", "kernel KiB"),
    ("control_kernel_kib", "control KiB"),
    ("sessions_per_gib", "sessions/GiB"),
];

/// Memory use after a batch.
#[derive(Clone, Copy)]
struct Reading {
    sessions: f64,
    process_kib: f64,
    kernel_kib: f64,
}

pub(super) async fn run(
    run: &Run<'_>,
    options: &options::PopulationOptions,
    target: &Target,
    report: &mut Report,
) -> anyhow::Result<()> {
    let pid = target.pid().context(
        "the idle benchmark reads the mesh's memory use, so it requires a mesh on this machine",
    )?;
    let population = Population::create(run, options, CONVERSATIONS, target, report).await?;
    let (count, trust) = (population.logins.len(), &target.tenant().trust);
    let bare = BareServer::start(run, target).await?;
    let (mut sessions, mut control_sessions) = (Sessions::new(), Sessions::new());
    let (mut hearth, mut control) = (Vec::new(), Vec::new());
    let (quiet, mut open) = (run.quietly(), 0);
    for batch in population.logins.chunks(count.div_ceil(BATCHES)) {
        open += batch.len();
        run.progress.step(&format!("{open} of {count} sessions"));
        let before = usage::kernel_kib();
        for chunk in batch.chunks(CONCURRENT_SYNCS_MAX) {
            let opened = sessions.open(trust, chunk, Role::Sender).await?;
            report.warn(population.sync(&quiet, &mut sessions, opened, None).await);
        }
        hearth.extend(Reading::take(pid, open, before, hearth.last()).await);
        let before = usage::kernel_kib();
        let opened = bare.open(&mut control_sessions, batch.len(), Role::Sender).await?;
        report.warn(population.sync(&quiet, &mut control_sessions, opened, None).await);
        control.extend(Reading::take(bare.pid(), open, before, control.last()).await);
        if run.stop.is_cancelled() {
            break;
        }
    }
    let warning = format!(
        "too few samples: {open} sessions, but {SESSIONS_MIN} are required; raise --receivers"
    );
    report.warn((open < SESSIONS_MIN).then_some(warning));
    let (user_kib, kernel_kib) =
        (slope(&hearth, |it| it.process_kib), slope(&hearth, |it| it.kernel_kib));
    let shrank = user_kib.is_none();
    report.warn(shrank.then(|| "the mesh's memory use did not grow as sessions were added".into()));
    let control_kib = slope(&control, |it| it.process_kib);
    let row = json!({
        "transport": population::transport(target), "sessions": open, "users": population.users,
        "conversations": population.conversations, "ratio": ratio(user_kib, control_kib),
        "user_kib": user_kib, "control_user_kib": control_kib,
        "kernel_kib": kernel_kib, "control_kernel_kib": slope(&control, |it| it.kernel_kib),
        "sessions_per_gib": ratio(Some(KIB_PER_GIB), user_kib.zip(kernel_kib).map(|(a, b)| a + b)),
    });
    let what = format!("memory per {} session, KiB", population::transport(target));
    report.add_headline(&what, &row, ["user_kib", "control_user_kib"]);
    report.add_row(COLUMNS, row);
    report.note(
        "The control is a bare WebSocket server that uses the same library. Kernel memory is \
     half of the machine-wide growth, because both ends of each socket are on this machine.",
    );
    let title = format!("Process memory growth, {}", population::transport(target));
    let plot = Plot::new(&title, "sessions", "MiB");
    report.plots.push(plot.line("hearth", growth(&hearth)).line("control", growth(&control)));
    Ok(())
}

impl Reading {
    /// Takes a reading. The kernel figure accumulates only the growth during this server's batches.
    async fn take(
        pid: u32,
        sessions: usize,
        kernel_before: Option<f64>,
        last: Option<&Self>,
    ) -> Option<Self> {
        let process_kib = settled_kib(pid).await?;
        let grown = (usage::kernel_kib()? - kernel_before?) / 2.0;
        let kernel_kib = last.map_or(0.0, |last| last.kernel_kib) + grown;
        Some(Self { sessions: sessions as f64, process_kib, kernel_kib })
    }
}

async fn settled_kib(pid: u32) -> Option<f64> {
    let started_at = Instant::now();
    let (mut last, mut since) = (usage::resident_kib(pid)?, started_at);
    while since.elapsed() < SETTLE_THRESHOLD.1 && started_at.elapsed() < SETTLE_MAX {
        sleep(Duration::from_millis(100)).await;
        let now = usage::resident_kib(pid)?;
        if (now - last).abs() > SETTLE_THRESHOLD.0 {
            (last, since) = (now, Instant::now());
        }
    }
    usage::resident_kib(pid)
}

/// Returns the growth in KiB per session from the first reading to the last, or `None` if noise hid
/// the growth.
fn slope(readings: &[Reading], metric: fn(&Reading) -> f64) -> Option<f64> {
    let (first, last) = (readings.first()?, readings.last()?);
    let grown = Some(metric(last) - metric(first)).filter(|kib| *kib > 0.0);
    ratio(grown, Some(last.sessions - first.sessions))
}

fn growth(readings: &[Reading]) -> Vec<(f64, f64)> {
    let mib = |it: &Reading| (it.process_kib - readings[0].process_kib) / 1024.0;
    readings.iter().map(|it| (it.sessions, mib(it))).collect()
}
