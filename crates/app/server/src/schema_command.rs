//! `hearth admin schema`: plans, applies, checks and tests the store's keyspaces and tables.

use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ::store::conformance;
use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use control_api::out;
use futures_util::FutureExt as _;
use serde_json::json;
use store_cql::ScyllaOptions;
use store_cql::schema::{Schema, SchemaError, SchemaIssue, Step};
use store_cql::scratch::Scratch;
use topology::World;

use crate::node_process::config::CoreConfig;
use crate::node_process::{read_world, store};

/// Manage the keyspaces and tables of the Cassandra or ScyllaDB store
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth admin schema plan --config core.toml\n  hearth admin schema apply --config core.toml\n  \
                        hearth admin schema check --config core.toml --json"
)]
pub struct Options {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Print the CQL statements needed to bring the schema up to date
    #[command(after_help = "Example:\n  hearth admin schema plan --config core.toml")]
    Plan(Common),
    /// Create or migrate the keyspaces and tables. Safe to repeat, interrupt and run concurrently
    #[command(after_help = "Example:\n  hearth admin schema apply --config core.toml")]
    Apply(Common),
    /// Check the keyspaces, tables and servers, and suggest a fix for each problem
    #[command(after_help = "Example:\n  hearth admin schema check --config core.toml")]
    Check(Common),
    /// Run the store's conformance suite on the cluster, in temporary keyspaces
    #[command(after_help = "Example:\n  hearth admin schema test --config core.toml")]
    Test(Common),
}

#[derive(Args, Debug)]
struct Common {
    /// Configuration file of a core in any region
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand.
///
/// # Errors
/// Fails if the cluster does not respond or the check or the test finds a problem.
pub fn run(options: Options) -> anyhow::Result<()> {
    control_api::runtime::block_on(execute(options))
}

async fn execute(options: Options) -> anyhow::Result<()> {
    let (Verb::Plan(common) | Verb::Apply(common) | Verb::Check(common) | Verb::Test(common)) =
        &options.verb;
    let config = CoreConfig::read(&common.config)?;
    let identity = &config.common.who;
    let world = read_world(&identity.world)?;
    let region = world
        .parse_node_name(&identity.node)
        .with_context(|| format!("{}: node", common.config.display()))?
        .region;
    let store_options = store::options(&config, &world, region)?;
    let (connection, _) = store::connect_checked(&store_options, &config, &world).await?;
    let schema = connection.schema();
    match &options.verb {
        Verb::Plan(_) => print_steps(&world, &schema.plan().await?, common.json),
        Verb::Apply(_) => {
            let applied = apply(&schema).await?;
            if applied.is_empty() && !common.json {
                out::line("the schema is up to date")?;
            }
            print_steps(&world, &applied, common.json)
        }
        Verb::Check(_) => report_issues(&schema.check().await?, common.json),
        Verb::Test(_) => test(&store_options, common.json).await,
    }
}

/// Applies the missing steps, and reports periodically what a slow run is waiting for.
pub(crate) async fn apply(schema: &Schema<'_>) -> Result<Vec<Step>, SchemaError> {
    const NOTE_INTERVAL: Duration = Duration::from_secs(15);
    let started = Instant::now();
    let mut applying = Box::pin(schema.apply());
    loop {
        if let Ok(outcome) = tokio::time::timeout(NOTE_INTERVAL, &mut applying).await {
            return outcome;
        }
        out::note(format_args!(
            "hearth: still applying the schema after {} s. Each table waits for schema agreement \
             among the database servers, which `nodetool describecluster` shows",
            started.elapsed().as_secs()
        ));
    }
}

/// Runs the conformance suite, and drops its keyspaces even if it fails or is interrupted.
async fn test(options: &ScyllaOptions, json: bool) -> anyhow::Result<()> {
    let mut scratch = Scratch::connect(options).await?;
    let keyspaces = scratch.keyspaces();
    let names = keyspaces.join(", ");
    let run = async {
        out::note(format_args!("creating the temporary keyspaces {names}"));
        scratch.create().await?;
        out::note("running the conformance suite");
        // A failed case panics, which prints the assertion and its location.
        let suite = AssertUnwindSafe(conformance::suite(&scratch)).catch_unwind();
        suite.await.ok().context("the cluster failed the conformance suite at the assertion above")
    };
    let result = tokio::select! {
        result = run => result,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    out::note("dropping the temporary keyspaces");
    if let Err(error) = scratch.remove().await {
        out::note(format_args!("{error}; drop {names} manually"));
    }
    if json {
        out::json(&json!({ "passed": result.is_ok(), "keyspaces": keyspaces }))?;
    } else if result.is_ok() {
        out::line("the cluster passed the conformance suite")?;
    }
    result
}

fn print_steps(world: &World, steps: &[Step], json: bool) -> anyhow::Result<()> {
    for Step { zone, version, statements } in steps {
        let zone = world.zone(*zone).map(|zone| zone.name.as_str()).unwrap_or_default();
        if json {
            out::json(&json!({ "zone": zone, "version": version, "statements": statements }))?;
            continue;
        }
        out::line(format_args!("-- zone {zone}, version {version}"))?;
        for statement in statements {
            out::line(format_args!("{statement};"))?;
        }
    }
    Ok(())
}

fn report_issues(issues: &[SchemaIssue], json: bool) -> anyhow::Result<()> {
    for SchemaIssue { problem: what, hint } in issues {
        if json {
            out::json(&json!({ "what": what, "cure": hint }))?;
        } else {
            out::note(format_args!("{what}: {hint}"));
        }
    }
    match issues.len() {
        0 if json => Ok(()),
        0 => Ok(out::line("the store check passed")?),
        n => bail!("the store check failed: {}", out::pluralize(n, "problem")),
    }
}
