//! `hearth admin erasure`: cancels erasures during their grace period.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use control_api::client::{AdminEndpoint, parameter};
use control_api::discovery::DataDir;
use control_api::{CancellationPlan, Cancellations, out};
use serde_json::json;

/// Manage the erasures of users and conversations
#[derive(Subcommand, Debug)]
#[command(after_help = "Examples:\n  hearth admin erasure cancel --since 2h")]
pub(crate) enum Command {
    Cancel(Cancel),
}

/// Cancel erasures whose grace period has not ended. With --admin, use a core in the tenant's zone
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth admin erasure cancel ers_5d0c7e3a91b24f68a7c1e09b3d4f6a82\n  \
                  hearth admin erasure cancel --since 2026-01-31T09:00:00Z --tenant demo"
)]
pub(crate) struct Cancel {
    /// Erasures to cancel
    #[arg(value_name = "ID", required_unless_present = "since", conflicts_with = "since")]
    ids: Vec<String>,
    /// Cancel all that were requested since this time: RFC 3339, Unix time, or an age such as 2h
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Cancel only the erasures of this tenant
    #[arg(long)]
    tenant: Option<String>,
    #[command(flatten)]
    core: AdminEndpoint,
    /// Print one JSON object per cancelled erasure
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    data: DataDir,
}

#[derive(Default)]
struct Outcome {
    cancelled: BTreeSet<String>,
    too_late: BTreeSet<String>,
}

/// # Errors
/// Fails if a named erasure was not cancelled, or if `--since` could not be applied to a zone.
pub(super) async fn run(Command::Cancel(options): Command) -> anyhow::Result<()> {
    let query = options.query(options.since.as_ref().map(|since| parameter("since", since)));
    let plan: CancellationPlan =
        options.core.compliance(&options.data, None, "erasure.plan", &query).await?;
    let mut selections: Vec<_> = options.ids.iter().map(|id| parameter("id", id)).collect();
    selections.extend(plan.since_ms.map(|ms| format!("since={ms}")));
    let (mut outcome, mut result) = (Outcome::default(), Ok(()));
    // An unreachable zone must not delay the cancellations in the others.
    for zone in &plan.zones {
        let done = Box::pin(options.cancel_in(zone, &selections, &mut outcome)).await;
        result = result.and(done.with_context(|| format!("zone {zone} was not completed")));
    }
    for id in &outcome.too_late {
        out::note(format_args!("warning: {id} has already taken effect"));
    }
    let mut failed = options.ids.clone();
    failed.retain(|id| !outcome.cancelled.contains(id));
    if options.since.is_some() || !failed.is_empty() {
        result?;
    }
    ensure!(failed.is_empty(), "unknown or already in effect: {}", failed.join(", "));
    if outcome.cancelled.is_empty() {
        out::note("no erasure was cancelled");
    }
    Ok(())
}

impl Cancel {
    async fn cancel_in(
        &self,
        zone: &str,
        selections: &[String],
        outcome: &mut Outcome,
    ) -> anyhow::Result<()> {
        for selection in selections {
            let query = self.query(Some(selection.clone()));
            loop {
                let Cancellations { cancelled, too_late, more } =
                    self.core.compliance(&self.data, Some(zone), "erasure.cancel", &query).await?;
                for id in &cancelled {
                    if self.json {
                        out::json(&json!({"erasure_id": id, "state": "cancelled"}))?;
                    } else {
                        out::line(format_args!("cancelled {id}"))?;
                    }
                }
                outcome.cancelled.extend(cancelled);
                outcome.too_late.extend(too_late);
                if !more {
                    break;
                }
            }
        }
        Ok(())
    }

    fn query(&self, selection: Option<String>) -> String {
        let tenant = self.tenant.as_ref().map(|tenant| parameter("tenant", tenant));
        Vec::from_iter(tenant.into_iter().chain(selection)).join("&")
    }
}
