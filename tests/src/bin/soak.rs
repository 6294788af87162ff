//! Soak test: `cargo run -p hearth-stories --bin soak -- --minutes 30`.
//!
//! Runs a deployment of real processes on a real Cassandra cluster under load, and injects random
//! faults from a seed. Exits with code 0 only if no message was lost, duplicated or reordered.

#![allow(clippy::print_stdout, reason = "a command-line tool that is run manually")]

use std::time::Duration;

use clap::Parser;
use hearth_stories::deployment::Deployment;
use hearth_stories::soak::{self, Until};

/// Kill, pause and partition real nodes under load, and check what the clients observed
#[derive(Parser, Debug)]
struct Args {
    /// Duration of the run
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=10_080))]
    minutes: u64,
    /// Seed for the faults [default: random, printed at the start]
    #[arg(long)]
    seed: Option<u64>,
}

#[tokio::main]
async fn main() {
    let args = Args::parse();
    let seed = args.seed.unwrap_or_else(rand::random);
    println!("seed {seed}");
    let Some(deployment) =
        tokio::task::spawn_blocking(Deployment::start).await.expect("startup must not panic")
    else {
        std::process::exit(2);
    };
    deployment.repair().await;
    let (summary, outcome) =
        soak::run(&deployment, seed, Until::Elapsed(Duration::from_secs(args.minutes * 60))).await;
    println!("seed {seed}: {summary}\n{outcome}");
    let clean = outcome.report.is_clean() && outcome.report.sent == outcome.report.acked;
    drop(deployment);
    if !clean {
        std::process::exit(1);
    }
}
