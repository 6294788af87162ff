//! `hearth admin clock`: confirms the time after a jump of the clock or a long downtime.

use anyhow::Context as _;
use clap::Subcommand;
use control_api::client::AdminEndpoint;
use control_api::discovery::DataDir;
use control_api::{CancellationPlan, out};

/// Confirm the time after a jump of the clock or a long downtime
#[derive(Subcommand, Debug)]
#[command(after_help = "Example:\n  hearth admin clock confirm")]
pub(crate) enum Command {
    /// Accept the server's time, so that expired backups and messages are deleted and due erasures
    /// start. With --admin, use a core of each zone
    #[command(after_help = "Example:\n  hearth admin clock confirm")]
    Confirm {
        #[command(flatten)]
        core: AdminEndpoint,
        #[command(flatten)]
        data: DataDir,
    },
}

/// # Errors
/// Fails if the time was not confirmed in every zone.
pub(super) async fn run(Command::Confirm { core, data }: Command) -> anyhow::Result<()> {
    let CancellationPlan { zones, .. } = core.compliance(&data, None, "erasure.plan", "").await?;
    let mut result = Ok(());
    for zone in zones {
        match core.compliance::<String>(&data, Some(&zone), "clock.confirm", "").await {
            Ok(time) => out::line(format_args!("zone {zone}: confirmed {time}"))?,
            Err(error) => result = Err(error).context(format!("zone {zone} was not confirmed")),
        }
    }
    result
}
