//! `hearth backup prune`.

use std::time::Duration;

use clap::Args;
use control_api::out;
use serde_json::json;

use super::selection::Source;

#[derive(Args, Debug)]
pub struct Prune {
    #[command(flatten)]
    source: Source,
    /// Delete full backups that are older than this, together with their incremental ones
    #[arg(long, value_name = "DAYS")]
    keep_days: u16,
}

pub(super) async fn run(options: Prune) -> anyhow::Result<()> {
    let keep = Duration::from_secs(u64::from(options.keep_days) * 24 * 60 * 60);
    for repository in options.source.open().await? {
        let zone = &repository.zone;
        let clock = Box::pin(backup::clock_without_store(&repository)).await?;
        let pruned = Box::pin(backup::prune(&repository, keep, &clock)).await?;
        if let Some(warning) = pruned.warning {
            out::note(format!("hearth: zone {zone}: {warning}"));
        }
        if pruned.held_back > 0 {
            out::note(format!(
                "hearth: zone {zone}: kept {} expired full backups, because a long gap of the clock \
                 counts only gradually. If the date is right, lower --keep-days to delete them now",
                pruned.held_back
            ));
        }
        for id in pruned.deleted {
            if options.source.json {
                out::json(&json!({"backup_id": id, "zone": zone}))?;
            } else {
                out::line(format!("deleted backup {id} of zone {zone}"))?;
            }
        }
    }
    Ok(())
}
