//! `hearth backup drill`: restores into a temporary folder, and reads everything back.

use std::path::PathBuf;
use std::time::Instant;

use backup::{Backup, Check, Contents, RestoreOptions, ZoneAccess};
use clap::Args;
use control_api::discovery::DataDir;
use control_api::out;
use kms::Kms;
use serde_json::json;

use super::selection::{Selection, ensure_complete, ensure_self_contained};
use crate::local_mesh::backups::{self, Setup};
use crate::node_process::config::CoreConfig;
use crate::node_process::{read_world, store};
use crate::services::Services;

#[derive(Args, Debug)]
pub struct Drill {
    #[command(flatten)]
    selection: Selection,
    /// Take the keys of encrypted zones from the `kms_file` in this configuration file of a core or
    /// worker, instead of the kms.toml in the data directory
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    data: DataDir,
}

impl Drill {
    /// Returns the KMS of the mesh on this machine, whose paths are relative to its own `kms.toml`.
    /// Without one, the drill uses the file in the backup.
    fn kms(&self) -> anyhow::Result<Option<Kms>> {
        if let Some(file) = &self.config {
            let config = CoreConfig::read(file)?;
            return store::kms(&config, &read_world(&config.common.who.world)?).map(Some);
        }
        let Ok(dir) = self.data.path() else { return Ok(None) };
        backups::kms_of(&dir)
    }
}

pub(super) async fn run(options: Drill) -> anyhow::Result<()> {
    let (started, json) = (Instant::now(), options.selection.source.json);
    let chosen = Box::pin(options.selection.open(Check::Checksums)).await?;
    ensure_complete(&chosen).await?;
    ensure_self_contained(&chosen)?;
    // The default services keep all files in the folder, and touch no bucket.
    let setup = Setup { services: Services::read(None)?, kms: options.kms()? };
    let folder = tempfile::Builder::new().prefix("hearth-drill-").tempdir()?;
    let mut found = Vec::new();
    let inspect = async |zone: &ZoneAccess, backup: &Backup| {
        found.push((backup.manifest().summary(), Box::pin(Contents::read(zone)).await?));
        Ok(())
    };
    let options = RestoreOptions { is_drill: true, ..RestoreOptions::default() };
    let restore = backups::restore(folder.path(), setup, &chosen, &options, inspect);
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
