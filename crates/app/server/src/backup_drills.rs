//! Tests the restore of a zone's backup every week.
//!
//! A drill is `hearth backup drill` in a process of its own, so that it shares neither memory nor
//! metrics with the server, and can be ended at any moment.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use backup::Location;
use compliance::backup_state::{BackupState, Drill};
use control_api::discovery::WITNESS_DIR;
use store::{Store, StoreError};
use tokio::process::Command;
use topology::world::Zone;

const POLL_INTERVAL: Duration = Duration::from_secs(15);
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A drill leaves this much free, which exceeds the store's reserve, and half of what it finds.
const FREE_BYTES_MIN: u64 = 2 << 30;
/// Still names the running program after an upgrade has replaced its file.
const PROGRAM: &str = "/proc/self/exe";

pub(crate) struct Drills {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) zone: Zone,
    pub(crate) from: Location,
    /// `--data` or `--config` with its path, which leads to the keys of an encrypted zone.
    pub(crate) mesh: [OsString; 2],
    /// The variable that names the node of `--config`, whose file may not.
    pub(crate) node: Option<(&'static str, String)>,
    /// A directory in one of the zone's regions. The copy is made below it.
    pub(crate) parent: PathBuf,
    /// The embedded store cannot hold a world with a retired region.
    pub(crate) can_restore: bool,
}

impl Drills {
    /// Never returns. Several nodes may run this for one zone, and usually only one drills.
    pub(crate) async fn run(self) {
        loop {
            if let Err(error) = Box::pin(self.drill_if_due()).await {
                tracing::debug!(zone = self.zone.name, %error, "cannot schedule a drill, retrying");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn drill_if_due(&self) -> Result<(), StoreError> {
        let (store, zone) = (&*self.store, &self.zone);
        let state = BackupState::read(store, zone).await?;
        metrics::gauge!("hearth_backup_drill_failing", "zone" => zone.name.clone())
            .set(u8::from(state.report().drill_error.is_some()));
        if !state.has_drills() {
            return Drill::Started.record(store, zone).await;
        }
        if !state.is_drill_due() {
            return Ok(());
        }
        Drill::Started.record(store, zone).await?;
        let mut outcome = self.drill().await;
        if outcome.is_err() {
            // The server may have pruned or merged an object that was being read.
            outcome = self.drill().await;
        }
        if let Err(error) = &outcome {
            let error = format!("{error:#}");
            tracing::error!(zone = zone.name, %error, "the drill of the backup failed");
        }
        let result = if outcome.is_ok() { Drill::Passed } else { Drill::Failed };
        result.record(store, zone).await
    }

    /// Only verifies the checksums of a backup that cannot be restored here.
    async fn drill(&self) -> anyhow::Result<()> {
        let restored = if self.can_restore { self.restore().await } else { Ok(false) };
        remove_copy(&self.parent, &self.zone).await;
        if restored? {
            return Ok(());
        }
        tracing::warn!(
            zone = self.zone.name,
            "this machine cannot hold a restored copy, so the drill only verifies the checksums"
        );
        run(self.command("verify")).await
    }

    /// Returns `false` if the copy needs too much of the disk.
    async fn restore(&self) -> anyhow::Result<bool> {
        let folder = folder_of(&self.parent, &self.zone);
        tokio::fs::create_dir_all(&folder).await.with_context(|| folder.display().to_string())?;
        let floor = FREE_BYTES_MIN.max(free_bytes(&folder)? / 2);
        let until_full = async {
            while free_bytes(&folder)? >= floor {
                tokio::time::sleep(SPACE_POLL_INTERVAL).await;
            }
            anyhow::Ok(false)
        };
        let mut command = self.command("drill");
        command.args(&self.mesh).env("TMPDIR", &folder).env(WITNESS_DIR, folder.join("witness"));
        command.envs(self.node.clone());
        tokio::select! {
            biased;
            full = until_full => full,
            outcome = run(command) => outcome.map(|()| true),
        }
    }

    fn command(&self, verb: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(["backup", verb, "--zone", &self.zone.name, "--from"]);
        command.arg(self.from.url.replace('%', "%25"));
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }
}

fn folder_of(parent: &Path, zone: &Zone) -> PathBuf {
    parent.join(format!("drill-{}", zone.id.0))
}

/// Deletes the copy of a drill. Every start must call this, even without a destination, because no
/// purge reaches the copy that an interrupted drill has left.
pub(crate) async fn remove_copy(parent: &Path, zone: &Zone) {
    let folder = folder_of(parent, zone);
    match tokio::fs::remove_dir_all(&folder).await {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            tracing::warn!(folder = %folder.display(), %error, "cannot delete a drill's copy");
        }
        Ok(()) | Err(_) => {}
    }
}

async fn run(mut command: Command) -> anyhow::Result<()> {
    let output = command.output().await.context("cannot run the program")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}: {}", output.status, errors.lines().last().unwrap_or(""));
    Ok(())
}

fn free_bytes(dir: &Path) -> anyhow::Result<u64> {
    let disk = nix::sys::statvfs::statvfs(dir)?;
    Ok(disk.blocks_available().saturating_mul(disk.fragment_size()))
}
