//! The simulator's command-line interface.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use anyhow::{Context as _, bail};
use clap::{Args, Parser, Subcommand};
use hearth_sim::explore::{self, cores, in_minutes};
use hearth_sim::mutant::Mutant;
use hearth_sim::run::{RunOptions, run as simulate};
use hearth_sim::scenario::Scenario;
use hearth_sim::scenario::shipped::{SHIPPED, shipped};
use hearth_sim::{draw, report};
use topology::World;

use crate::show;

/// Simulate failures in the production mesh on virtual time; every run is reproducible from its
/// seed
#[derive(Parser)]
#[command(name = "hearth sim", bin_name = "hearth sim", version)]
#[command(
    after_help = "Examples:\n  hearth sim run region-loss --report loss.html\n  hearth sim explore --minutes 5\n  hearth sim replay 7"
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: SimCommand,
}

#[derive(Subcommand)]
enum SimCommand {
    /// Run a built-in scenario or a scenario file
    #[command(
        after_help = "Examples:\n  hearth sim run region-loss --seed 7 --report loss.html\n  hearth sim run my.toml --seeds 1..100 --jobs 2"
    )]
    Run(Run),
    /// Replay one seed and print a trace of every message
    #[command(
        after_help = "Examples:\n  hearth sim replay 7\n  hearth sim replay 7 --scenario region-loss"
    )]
    Replay(Replay),
    /// Run random scenarios, each generated from its own seed, for a given time
    #[command(after_help = "Example:\n  hearth sim explore --minutes 5")]
    Explore(Explore),
    /// List the built-in scenarios
    #[command(after_help = "Example:\n  hearth sim list")]
    List,
}

#[derive(Args)]
struct Run {
    /// Path of a scenario file, or a name from `hearth sim list`
    scenario: String,
    /// Seed of the run
    #[arg(long, default_value_t = 1, conflicts_with = "seeds")]
    seed: u64,
    /// Run every seed in this inclusive range, such as 1..100
    #[arg(long, value_name = "A..B", value_parser = parse_seeds)]
    seeds: Option<RangeInclusive<u64>>,
    /// Number of concurrent runs [default: number of CPU cores]
    #[arg(long)]
    jobs: Option<usize>,
    /// Write a self-contained HTML report to this file
    #[arg(long, value_name = "FILE.html")]
    report: Option<PathBuf>,
    /// Print only one JSON object per run on stdout
    #[arg(long)]
    json: bool,
    /// Break a protocol step on purpose, which should violate an invariant
    #[arg(long, hide = true)]
    mutant: Option<Mutant>,
}

#[derive(Args)]
struct Replay {
    seed: u64,
    /// Scenario to replay [default: the random scenario generated from the seed]
    #[arg(long)]
    scenario: Option<String>,
    /// Print only events that contain this text, such as r1/core/1, a user name or the end of a
    /// message ID
    #[arg(long)]
    about: Option<String>,
    /// Write a self-contained HTML report to this file
    #[arg(long, value_name = "FILE.html")]
    report: Option<PathBuf>,
    /// Break a protocol step on purpose, which should violate an invariant
    #[arg(long, hide = true)]
    mutant: Option<Mutant>,
}

#[derive(Args)]
struct Explore {
    /// Duration of the exploration in minutes
    #[arg(long)]
    minutes: f64,
    /// Stop after this many seeds
    #[arg(long)]
    count: Option<usize>,
    /// First seed; later runs use consecutive seeds [default: derived from the current time]
    #[arg(long)]
    from: Option<u64>,
    /// Number of concurrent runs [default: number of CPU cores]
    #[arg(long)]
    jobs: Option<usize>,
    /// Print only one JSON object per run on stdout
    #[arg(long)]
    json: bool,
    /// Break a protocol step on purpose, which should violate an invariant
    #[arg(long, hide = true)]
    mutant: Option<Mutant>,
}

/// Runs the command and returns whether all invariants held.
///
/// # Errors
/// Fails if the simulation cannot be run.
pub(crate) fn run(cli: Cli) -> anyhow::Result<bool> {
    match cli.command {
        SimCommand::Run(options) => run_scenario(options),
        SimCommand::Replay(options) => replay(&options),
        SimCommand::Explore(options) => explore_random(&options),
        SimCommand::List => {
            for (name, _) in SHIPPED {
                let about = shipped(name).map(|scenario| scenario.about).unwrap_or_default();
                show::line(format_args!("{name:<20} {about}"));
            }
            Ok(true)
        }
    }
}

fn run_scenario(options: Run) -> anyhow::Result<bool> {
    let scenario = load(&options.scenario)?;
    Mutant::enable(options.mutant)?;
    let source = Some(options.scenario.as_str());
    let command = |seed: u64| report::replay_command(source, seed);
    if let Some(seeds) = options.seeds {
        if options.report.is_some() {
            bail!("--report requires a single run: use --seed instead of --seeds");
        }
        let count = seeds.end().saturating_sub(*seeds.start()).saturating_add(1);
        let bar = show::seeds_bar(Some(count), options.json);
        let (mutant, json) = (options.mutant, options.json);
        let scenario_of =
            move |seed| (scenario.clone(), RunOptions { seed, mutant, ..RunOptions::default() });
        let tally = explore::explore(
            seeds,
            options.jobs.unwrap_or_else(cores),
            None,
            scenario_of,
            |result, tally| {
                show::result(result, tally, &bar, json, &command);
                false
            },
        )?;
        show::tally(&tally, &bar, json);
        return Ok(tally.failed == 0);
    }
    let progress = Arc::new(AtomicU64::new(0));
    let bar = show::run_bar(&scenario, &progress, options.json);
    let run = RunOptions {
        seed: options.seed,
        mutant: options.mutant,
        progress: Some(progress),
        ..RunOptions::default()
    };
    let outcome = simulate(&scenario, &run);
    bar.finish();
    let outcome = outcome?;
    if let Some(file) = &options.report {
        write_report(file, &report::html(&outcome, source))?;
    }
    show::outcome(&outcome, options.json, &command(options.seed));
    Ok(outcome.held)
}

fn replay(options: &Replay) -> anyhow::Result<bool> {
    Mutant::enable(options.mutant)?;
    let (scenario, command) = match &options.scenario {
        Some(name) => {
            (load(name)?, format!("hearth sim replay {} --scenario {name}", options.seed))
        }
        None => (draw::from_seed(options.seed), format!("hearth sim replay {}", options.seed)),
    };
    let run =
        RunOptions { seed: options.seed, verbose: true, mutant: options.mutant, progress: None };
    let outcome = simulate(&scenario, &run)?;
    show::timeline(&outcome, options.about.as_deref());
    show::outcome(&outcome, false, &command);
    if let Some(file) = &options.report {
        write_report(file, &report::html(&outcome, options.scenario.as_deref()))?;
    }
    Ok(outcome.held)
}

fn explore_random(options: &Explore) -> anyhow::Result<bool> {
    if !(options.minutes.is_finite() && options.minutes > 0.0) {
        bail!("--minutes must be greater than 0");
    }
    let first = options.from.unwrap_or_else(seed_from_clock);
    if !options.json {
        show::line(format_args!(
            "starting at seed {first}; to repeat: hearth sim explore --minutes {} --from \
             {first}",
            options.minutes
        ));
    }
    let bar = show::seeds_bar(None, options.json);
    let mutant = options.mutant;
    Mutant::enable(mutant)?;
    let scenario_of =
        move |seed| (draw::from_seed(seed), RunOptions { seed, mutant, ..RunOptions::default() });
    let command = |seed: u64| report::replay_command(None, seed);
    let (jobs, deadline) = (options.jobs.unwrap_or_else(cores), Some(in_minutes(options.minutes)));
    let seeds = (first..).take(options.count.unwrap_or(usize::MAX));
    let tally = explore::explore(seeds, jobs, deadline, scenario_of, |result, tally| {
        show::result(result, tally, &bar, options.json, &command);
        false
    })?;
    show::tally(&tally, &bar, options.json);
    Ok(tally.failed == 0)
}

/// Loads a built-in scenario or a scenario file. The file's world is either built in or a path
/// relative to the file.
fn load(name: &str) -> anyhow::Result<Scenario> {
    if let Some(scenario) = shipped(name) {
        return Ok(scenario);
    }
    let path = Path::new(name);
    let text = config::text::read(path).with_context(|| {
        let names: Vec<&str> = SHIPPED.iter().map(|(name, _)| *name).collect();
        format!("{name} is neither a built-in scenario ({}) nor a readable file", names.join(", "))
    })?;
    let directory = path.parent().unwrap_or(Path::new(".")).to_owned();
    let world = move |world: &str| match World::shipped(world) {
        Some(world) => Ok(world),
        None => {
            let file = directory.join(world);
            let text = config::text::read(&file)
                .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
            World::parse(&text)
                .map_err(|errors| format!("{} is not a valid world:\n{errors}", file.display()))
        }
    };
    Scenario::parse(&text, &world)
        .map_err(|errors| anyhow::anyhow!("{name} is not a valid scenario:\n{errors}"))
}

fn write_report(file: &Path, html: &str) -> anyhow::Result<()> {
    std::fs::write(file, html).with_context(|| format!("cannot write {}", file.display()))
}

fn seed_from_clock() -> u64 {
    let now =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    now.as_secs() % 1_000_000_000 * 1_000
}

fn parse_seeds(text: &str) -> Result<RangeInclusive<u64>, String> {
    let parsed = text
        .split_once("..")
        .and_then(|(a, b)| Some((a.parse().ok()?, b.trim_start_matches('=').parse().ok()?)));
    match parsed {
        Some((a, b)) if a <= b => Ok(a..=b),
        _ => Err("expected an inclusive range A..B, such as 1..100".into()),
    }
}
