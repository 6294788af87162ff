//! `hearth backup drill`: restores into a temporary folder, and reads everything back.

use std::time::Instant;

use backup::{Backup, Contents, RestoreOptions, ZoneAccess};
use control_api::out;
use serde_json::json;

use crate::local_mesh::backups;
use crate::services::Services;

pub(super) async fn run(chosen: &[Backup], started: Instant, json: bool) -> anyhow::Result<()> {
    let folder = tempfile::Builder::new().prefix("hearth-drill-").tempdir()?;
    let mut found = Vec::new();
    let inspect = async |zone: &ZoneAccess, backup: &Backup| {
        found.push((backup.manifest().summary(), Box::pin(Contents::read(zone)).await?));
        Ok(())
    };
    let options = RestoreOptions { is_drill: true, ..RestoreOptions::default() };
    // The default services keep all files in the folder, and touch no bucket.
    let restore = backups::restore(folder.path(), Services::read(None)?, chosen, &options, inspect);
    let outcome = tokio::select! {
        restored = Box::pin(restore) => restored,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    backups::forget_drill(folder.path());
    outcome?;
    folder.close()?;
    let seconds = started.elapsed().as_secs_f64();
    for (summary, Contents { conversations, messages, objects }) in found {
        let (id, zone) = (summary.backup_id, summary.zone);
        if json {
            out::json(&json!({
                "backup_id": id, "zone": zone, "created_ms": summary.created_ms, "seconds": seconds,
                "conversations": conversations, "messages": messages, "objects": objects,
            }))?;
        } else {
            out::line(format_args!(
                "backup {id} of zone {zone} holds {conversations} conversations, {messages} \
                 messages and {objects} stored objects"
            ))?;
        }
    }
    if !json {
        out::line(format_args!("restored and checked in {seconds:.1} s; the copy was deleted"))?;
    }
    Ok(())
}
