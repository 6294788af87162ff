//! `hearth admin tenant`: erases a whole tenant.

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use control_api::client::{AdminEndpoint, parameter};
use control_api::discovery::DataDir;
use control_api::{CancellationPlan, out};
use serde_json::{Value, json};
use tasks::clock::unix_ms;

/// Maximum number of calls that wait for a running erasure, for 10 s each.
const WAITS_MAX: usize = 30;

/// Erase a whole tenant. With --admin, use a core in the tenant's zone
#[derive(Subcommand, Debug)]
#[command(after_help = "Examples:\n  hearth admin tenant erase acme --confirm acme")]
pub(crate) enum Command {
    /// Lock out a tenant's users now, and destroy all its data after the grace period
    #[command(after_help = "Examples:\n  hearth admin tenant erase acme --confirm acme")]
    Erase {
        #[command(flatten)]
        target: Target,
        /// The name of the tenant again
        #[arg(long, value_name = "NAME")]
        confirm: String,
    },
    /// Show the state of a tenant's erasure
    #[command(after_help = "Examples:\n  hearth admin tenant status acme --json > acme.json")]
    Status(Target),
}

#[derive(Args, Debug)]
pub(crate) struct Target {
    /// Name of the tenant
    name: String,
    #[command(flatten)]
    core: AdminEndpoint,
    /// Print the erasure as JSON, with its attestations and their keys
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    data: DataDir,
}

/// # Errors
/// Fails if the tenant is unknown, has a legal hold, or its zone is unavailable.
pub(super) async fn run(command: Command) -> anyhow::Result<()> {
    let (Target { name, core, json, data }, operation, waits) = match command {
        Command::Erase { target, confirm } => {
            ensure!(confirm == target.name, "--confirm must repeat the name of the tenant");
            (target, "erasure.tenant", WAITS_MAX)
        }
        Command::Status(target) => (target, "erasure.tenant_status", 0),
    };
    let query = parameter("tenant", &name);
    let plan: CancellationPlan = core.compliance(&data, None, "erasure.plan", &query).await?;
    let zone = plan.zones.first().context("the tenant has no zone")?.as_str();
    let mut status: Value = core.compliance(&data, Some(zone), operation, &query).await?;
    let query = format!("{query}&wait=true");
    for _ in 0..waits {
        if status["running"] != true {
            break;
        }
        status = core.compliance(&data, Some(zone), "erasure.tenant_status", &query).await?;
    }
    if json {
        out::json(&status)?;
    } else {
        out::line(describe(&status, &name, zone))?;
    }
    Ok(())
}

fn describe(status: &Value, name: &str, zone: &str) -> String {
    let [id, state] = ["erasure_id", "state"].map(|key| status[key].as_str().unwrap_or_default());
    let (holds, regions) = (&status["legal_hold_ids"], &status["waiting_for"]);
    let left_ms = status["effective_ms"].as_u64().unwrap_or(0).saturating_sub(unix_ms());
    let next = match state {
        "cancelled" => "Nothing was destroyed".to_owned(),
        "purged" => "The tenant can be removed from the world".to_owned(),
        "hidden" => format!("Run `hearth admin purge --zone {zone}` before you remove the tenant"),
        _ if *holds != json!([]) => format!("It waits for the release of the legal holds {holds}"),
        _ if *regions != json!([]) => format!("It waits for the regions {regions}"),
        _ if left_ms > 0 => format!(
            "It takes effect in {} s, unless you run `hearth admin erasure cancel {id}`",
            left_ms.div_ceil(1_000)
        ),
        _ => format!("It is running: see `hearth admin tenant status {name}`"),
    };
    format!("erasure {id} of tenant {name} is {state}\n{next}")
}
