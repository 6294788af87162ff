//! `hearth admin purge`: removes hidden data from the files of a zone.

use std::io::IsTerminal as _;

use anyhow::ensure;
use clap::Args;
use control_api::PurgeStatus;
use control_api::client::AdminEndpoint;
use control_api::discovery::DataDir;
use control_api::out;

const COLD_HISTORY_HINT: &str =
    "cold history needs attention: see docs/guides/cold-history.md#failures";

/// Remove deleted and erased data from all files of a zone now, and attest its erasures. With
/// --admin, use any core in the zone
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth admin purge --zone eu\n  hearth admin purge --zone eu --compacted \
                  --admin http://10.0.0.7:9400 --token-file mesh/secrets/admin.token"
)]
pub(crate) struct Options {
    /// Name of the zone
    #[arg(long)]
    zone: String,
    /// Confirm that you have run the database commands that a purge printed
    #[arg(long)]
    compacted: bool,
    /// The purge to confirm, from the last line of its commands. Needed if another has run since
    /// the last confirmation
    #[arg(long, value_name = "ID", requires = "compacted")]
    run: Option<u64>,
    /// Give up the cold history of this conversation that no region has. This cannot be undone
    #[arg(long, value_name = "ID", conflicts_with = "compacted")]
    accept_loss: Vec<wire::ConversationId>,
    #[command(flatten)]
    core: AdminEndpoint,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    data: DataDir,
}

/// Runs `hearth admin purge`.
///
/// # Errors
/// Fails unless every region of the zone is purged.
pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    let Options { zone, compacted, run, accept_loss, core, json, data } = options;
    let run = run.map(|id| format!("&run={id}")).unwrap_or_default();
    let lost = accept_loss.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let id = tasks::clock::unix_time().as_nanos();
    let query = format!("id={id}&compacted={compacted}{run}&accept_loss={lost}");
    let mut status: PurgeStatus = loop {
        // The reply is `null` while the purge is running.
        if let Some(status) = core.compliance(&data, Some(&zone), "purge", &query).await? {
            break status;
        }
        if std::io::stderr().is_terminal() {
            out::note("still purging: the node's log names any step that is being retried");
        }
    };
    // Later problems usually follow from the first, and the node logs them.
    if let Some(problem) = std::mem::take(&mut status.problems).first() {
        out::note(problem);
    }
    status.cold_history_error.iter().for_each(out::note);
    if json {
        out::json(&status)?;
    } else {
        if !status.purged.is_empty() {
            out::line(format_args!("zone {zone}: purged in {}", status.purged.join(", ")))?;
        }
        if let Some(count) = status.lost_messages {
            out::note(format_args!("zone {zone}: gave up {count} messages"));
        }
        if let Some(rows) = status.archived_rows {
            out::note(format_args!("zone {zone}: moved {rows} rows to cold history"));
        }
        status.commands.iter().try_for_each(out::line)?;
    }
    ensure_finished(status)
}

fn ensure_finished(status: PurgeStatus) -> anyhow::Result<()> {
    ensure!(
        status.commands.is_empty(),
        "the database still has to be compacted: start `hearth upkeep` for its servers, or run the \
         commands and then repeat this one with --compacted"
    );
    let hint =
        status.cold_history_error.as_ref().map(|_| format!(". The zone's {COLD_HISTORY_HINT}"));
    ensure!(
        status.waiting_for.is_empty(),
        "the purge is waiting for {}, and hidden data may remain in any region until you repeat it{}",
        status.waiting_for.join(", "),
        hint.unwrap_or_default()
    );
    ensure!(status.cold_history_error.is_none(), "the zone is purged, but its {COLD_HISTORY_HINT}");
    if let Some(error) = status.hold_repair_error {
        anyhow::bail!("the zone is purged, but its legal holds could not be repaired: {error}");
    }
    Ok(())
}
