//! `hearth bench`: benchmarks a mesh through its public protocol. Each result is compared with a
//! *control*, which is a minimal baseline measured in the same run.
//!
//! | module | purpose, in the order of a run |
//! |---|---|
//! | `options` | defines the command line |
//! | `target`, `child` | connect to the local mesh or a deployment, or start a temporary mesh |
//! | `sessions`, `pacer`, `load` | generate open-loop or closed-loop load over raw WebSockets |
//! | `control`, `path`, `distances` | provide the controls: a bare server, and a route's minimum latency |
//! | `latency`, `throughput`, `fanout`, `idle`, `storm`, `presence`, `failover`, `history`, `team` | implement one benchmark each |
//! | `controls` | measures this machine's network and disk, without a mesh |
//! | `population` | creates the users and groups for `idle` and `storm` |
//! | `samples`, `usage`, `admin` | collect latencies, CPU and memory use, and node metrics |
//! | `warnings` | detects unreliable runs |
//! | `progress`, `report` | print the progress and the results |
//!
//! The crate also implements two related commands: [`replay`] and [`capacity`].

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod admin;
pub mod capacity;
mod child;
mod control;
mod controls;
mod distances;
mod failover;
mod fanout;
mod history;
mod idle;
mod latency;
mod load;
mod options;
mod pacer;
mod path;
mod population;
mod presence;
mod progress;
pub mod replay;
mod report;
mod samples;
mod sessions;
mod storm;
mod target;
mod team;
mod throughput;
mod usage;
mod warnings;

use std::time::Duration;

use anyhow::Context as _;
use control_api::interrupt::{Interrupted, Interrupts};
use control_api::out;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

pub use self::options::Options;
use self::options::{Bench, Command, Common, Controls, Output};
use self::progress::Progress;
use self::report::Report;
use self::target::Source;
use self::usage::CpuTicks;

/// Time that a benchmark has after Ctrl-C to add its results to the report.
const INTERRUPT_GRACE: Duration = Duration::from_secs(3);

/// Context shared by all benchmarks.
struct Run<'a> {
    common: &'a Common,
    progress: Progress,
    /// Cancelled by Ctrl-C. Running loads then stop, and their partial results are reported.
    stop: CancellationToken,
}

impl Run<'_> {
    /// Returns a copy that shows no progress, for loads that are too short to display.
    fn quietly(&self) -> Self {
        Self { common: self.common, progress: Progress::none(), stop: self.stop.clone() }
    }
}

/// Runs a benchmark and prints its report. `commit` identifies this build in the report.
///
/// # Errors
/// Fails if the mesh is unreachable or rejects the setup requests, or if the report cannot be
/// written. An unreliable run is not an error; it is flagged in the report.
pub fn run(options: Options, commit: &str) -> anyhow::Result<()> {
    // A single thread limits the load generator to one CPU, so one number shows whether it is
    // saturated.
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    match options.command {
        Command::BareServer(options) => control::server::run(&options),
        Command::Controls(options) => {
            let mut server_runtime = tokio::runtime::Builder::new_multi_thread();
            let server_runtime = server_runtime.worker_threads(1).enable_all().build()?;
            runtime()?.block_on(Box::pin(measure_controls(
                &options,
                server_runtime.handle(),
                commit,
            )))
        }
        Command::Bench(bench) => {
            let runtime = runtime()?;
            let outcome = runtime.block_on(Box::pin(measure_and_report(&bench, commit)));
            runtime.shutdown_background();
            outcome
        }
    }
}

/// Checks the build and that the report file is writable before a long run starts, and installs the
/// signal handlers.
fn prepare(output: &Output) -> anyhow::Result<Interrupts> {
    if let Some(warning) = warnings::check_build() {
        out::note(format_args!("warning: {warning}"));
    }
    if let Some(file) = &output.report {
        let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty());
        tempfile::tempfile_in(dir.unwrap_or(".".as_ref()))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(Interrupts::listen(&[Interrupted::Interrupt, Interrupted::Terminate, Interrupted::Hangup])?)
}

async fn measure_controls(
    options: &Controls,
    server_runtime: &Handle,
    commit: &str,
) -> anyhow::Result<()> {
    let mut interrupts = prepare(&options.output)?;
    let (mut report, progress) = (Report::new("controls", commit), Progress::new());
    let duration = Duration::from_secs_f64(options.seconds);
    let outcome = tokio::select! {
        outcome = controls::run(server_runtime, duration, &progress, &mut report) => outcome,
        signal = interrupts.next() => Err(signal.into()),
    };
    progress.finish();
    report.warn(warnings::check_build());
    report.warn(outcome.as_ref().err().map(unfinished_warning));
    write(&options.output, &report).and(outcome)
}

fn unfinished_warning(error: &anyhow::Error) -> String {
    format!("the run did not finish: {error:#}")
}

async fn measure_and_report(bench: &Bench, commit: &str) -> anyhow::Result<()> {
    let common = bench.common();
    let mut interrupts = prepare(&common.output)?;
    let run = Run { common, progress: Progress::new(), stop: CancellationToken::new() };
    let mut report = Report::new(bench.name(), commit);
    let mut outage = None;
    let outcome = {
        let mut measuring = Box::pin(measure(bench, &run, &mut report, &mut outage));
        tokio::select! {
            outcome = &mut measuring => outcome,
            signal = interrupts.next() => {
                run.stop.cancel();
                // Any error from here on is caused by the signal.
                let _ = tokio::time::timeout(INTERRUPT_GRACE, measuring).await;
                Err(signal.into())
            }
        }
    };
    let restored = match outage {
        Some(outage) => outage.restore(&run, &mut interrupts).await,
        None => Ok(()),
    };
    run.progress.finish();
    if let Err(error) = &outcome {
        // Only one error can be returned, so print the restore error here.
        restored.as_ref().err().into_iter().for_each(out::print_error);
        if report.is_empty() && !error.is::<Interrupted>() {
            return outcome;
        }
        report.warn(Some(unfinished_warning(error)));
    }
    report.warn(warnings::check_build());
    report.warn(warnings::check_memory(usage::machine_memory()));
    write(&common.output, &report)?;
    outcome.and(restored)
}

async fn measure(
    bench: &Bench,
    run: &Run<'_>,
    report: &mut Report,
    outage: &mut Option<failover::Outage>,
) -> anyhow::Result<()> {
    if let Bench::Team(options) = bench {
        return Box::pin(team::run(run, options, report)).await;
    }
    let source = Source::choose(run.common, bench.mesh_defaults()).await?;
    for tls in source.transports() {
        run.progress.step(source.progress_label());
        let target = source.open(tls).await?;
        report.describe(&target, run.common);
        let before = CpuTicks::now(target.pid());
        match bench {
            Bench::Latency(options) => latency::run(run, options, &target, report).await?,
            Bench::Throughput(options) => throughput::run(run, options, &target, report).await?,
            Bench::Fanout(options) => fanout::run(run, options, &target, report).await?,
            Bench::Idle(options) => idle::run(run, options, &target, report).await?,
            Bench::Storm(options) => storm::run(run, options, &target, report).await?,
            Bench::Presence(_) => presence::run(run, &target, report).await?,
            Bench::Failover(options) => {
                failover::run(run, options, &target, report, outage).await?
            }
            Bench::Team(_) => unreachable!("it starts its own server"),
            Bench::History(options) => history::run(run, options, &target, report).await?,
        }
        if let Some((now, before)) = CpuTicks::now(target.pid()).zip(before) {
            report.record_foreign_cpu(now.foreign_share(before));
        }
    }
    Ok(())
}

fn write(output: &Output, report: &Report) -> anyhow::Result<()> {
    if output.json {
        out::json(report)?;
    } else {
        out::line(report.text(output.all_rows))?;
    }
    if let Some(file) = &output.report {
        std::fs::write(file, report.html()?)
            .with_context(|| format!("cannot write {}", file.display()))?;
        out::note(format_args!("Report written to {}", file.display()));
    }
    Ok(())
}

/// Returns a parser for a numeric option in the range `min..=max`.
fn range_parser(min: f64, max: f64) -> impl Fn(&str) -> Result<f64, String> + Clone {
    move |text| {
        let number = text.parse().ok().filter(|number| (min..=max).contains(number));
        number.ok_or_else(|| format!("expected a number from {min} to {max}"))
    }
}
