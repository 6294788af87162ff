//! `hearth replay`: sends real chat logs through the running mesh and verifies the deliveries.
//!
//! | module | purpose, in the order of a run |
//! |---|---|
//! | [`log`] | parses the log files |
//! | [`plan`] | assigns each message a sender, a send time and an ID |
//! | [`setup`] | creates one group per file, with its authors as members |
//! | [`ledger`] | records sends, acks and deliveries, and detects stalls |
//! | [`senders`] | clients that send the messages |
//! | [`watchers`] | one client per region that receives every conversation |
//! | [`verdict`] | reads history from every region, checks the invariants and builds the summary |
//!
//! [`demo`] replays generated logs as the console's demo traffic.

pub mod demo;
mod ledger;
pub mod log;
mod plan;
mod senders;
mod setup;
mod verdict;
mod watchers;

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use control_api::access::Access;
use control_api::discovery::DataDir;
use control_api::out;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio_util::sync::CancellationToken;

use self::ledger::Ledger;
use self::plan::Plan;

/// Replay IRC logs through the local mesh and verify that every message is delivered
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth replay ubuntu-irc/*.raw.txt\n  hearth replay --speed 60 CHAT.log\n\nEach file becomes a group. A line of the form `[HH:MM] <nick> text` or `[HH:MM:SS] \
        <nick> text` is sent as a message from the user nick. Events (`=== …`, `--- …`, `*** …`, \
        `-!- …`), actions (`[HH:MM]  * nick …`) and empty messages are counted and skipped. Any \
        other line, text over 16 KiB or invalid UTF-8 is reported with its line number before \
        anything is sent.\n\nExit code 0 means that every message was acknowledged and none was \
        lost, duplicated or reordered."
)]
pub struct Options {
    /// IRC log files
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Follow the log's timestamps, sped up by this factor [default: send as fast as messages are
    /// acknowledged]
    #[arg(long, value_name = "X", value_parser = parse_speed)]
    speed: Option<f64>,
    /// Tenant to send as [default: the first tenant]
    #[arg(long, short, value_name = "TENANT")]
    tenant: Option<String>,
    /// Fail after this many seconds without progress
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..))]
    quiet_timeout: u64,
    /// Print the summary as one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    data: DataDir,
}

fn parse_speed(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(speed) if speed.is_finite() && speed > 0.0 => Ok(speed),
        _ => Err("expected a number greater than 0".into()),
    }
}

/// Replays the logs, verifies the deliveries and prints a summary.
///
/// # Errors
/// Fails if a file is not a valid log, the mesh is not running or stalls, or verification finds a
/// violation.
pub fn run(options: Options) -> anyhow::Result<()> {
    control_api::runtime::block_on(replay(options))
}

async fn replay(options: Options) -> anyhow::Result<()> {
    let dir = options.data.path()?;
    let logs = options
        .files
        .iter()
        .map(|file| log::Log::read(file))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let access = Access::open(&dir, options.tenant.as_deref())?;
    let quiet_timeout = Duration::from_secs(options.quiet_timeout);
    let progress = progress_bar(options.json);
    progress.set_message("preparing groups and members");
    let plan = Plan::new(logs, options.speed)?;
    let plan = Arc::new(setup::create_groups(&access, plan, quiet_timeout).await?);
    let ledger = Arc::new(Ledger::new(plan.clone(), access.regions().len(), quiet_timeout));
    let bar = tokio::spawn(show_progress(progress.clone(), ledger.clone()));
    let result = send_and_wait(&access, &plan, &ledger).await;
    bar.abort();
    progress.finish_and_clear();
    let seconds = result?;
    let verdict = verdict::verify(&access, &dir, &plan, &ledger, seconds).await?;
    if options.json {
        out::json(&verdict.summary)?
    } else {
        out::line(verdict.to_text())?
    }
    verdict.check()
}

/// Sends all messages and waits until every watcher has received them. Returns the elapsed time in
/// seconds.
async fn send_and_wait(
    access: &Access,
    plan: &Arc<Plan>,
    ledger: &Arc<Ledger>,
) -> anyhow::Result<f64> {
    let watchers = watchers::Watchers::start(access, plan, ledger).await?;
    ledger.begin();
    tokio::select! {
        done = senders::send_all(access, plan, ledger, CancellationToken::new()) => done?,
        error = ledger.wait_for_stall() => return Err(error),
    }
    tokio::select! {
        done = watchers.catch_up() => done?,
        error = ledger.wait_for_stall() => return Err(error),
    }
    let seconds = ledger.elapsed().as_secs_f64();
    watchers.stop().await;
    Ok(seconds)
}

fn progress_bar(json: bool) -> ProgressBar {
    if json || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{elapsed_precise} {bar:30} {pos}/{len} acked  {msg}")
        .unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr()).with_style(style)
}

/// Updates the progress bar until aborted. Without a terminal, prints a line on stderr whenever
/// more messages have been acknowledged.
async fn show_progress(bar: ProgressBar, ledger: Arc<Ledger>) {
    let (has_terminal, mut last_reported) = (std::io::stderr().is_terminal(), 0);
    loop {
        let snapshot = ledger.snapshot();
        if !has_terminal && snapshot.acked != last_reported {
            last_reported = snapshot.acked;
            out::note(format_args!(
                "replay: {last_reported} of {} messages acknowledged",
                snapshot.planned
            ));
        }
        bar.set_length(snapshot.planned);
        bar.set_position(snapshot.acked);
        bar.set_message(snapshot.to_string());
        tokio::time::sleep(Duration::from_millis(150)).await;
    }
}
