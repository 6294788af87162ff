//! `hearth admin encryption`: inspects and rotates the keys of an encrypted zone. It changes the key
//! record in the store of a deployment directly, and that of the local mesh through its control API.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use control_api::client::Control;
use control_api::discovery::DataDir;
use control_api::out;
use kms::{KeyError, KeyRecord, KeyStore, Kms};
use serde::{Deserialize, Serialize};
use serde_json::json;
use topology::World;
use topology::world::Zone;

use crate::node_process::config::CoreConfig;
use crate::node_process::{context, store};

/// Inspect and rotate the keys of an encrypted zone while the mesh is running
#[derive(Subcommand, Debug)]
#[command(after_help = "Example:\n  hearth admin encryption rotate --zone eu")]
pub enum Command {
    /// List the versions of the zone's data key, and check that the KMS unwraps all of them
    #[command(
        after_help = "Example:\n  hearth admin encryption status --zone eu --config core.toml"
    )]
    Status(Target),
    /// Add a version of the data key for new data. Existing data keeps its version
    #[command(after_help = "Example:\n  hearth admin encryption rotate --zone eu --json > eu.json")]
    Rotate(Target),
    /// Wrap all versions with the first KMS key that kms.toml lists for the zone
    #[command(after_help = "Example:\n  hearth admin encryption rewrap --zone eu")]
    Rewrap(Target),
    /// Add the versions that are missing after the store was restored from a backup
    #[command(after_help = "Example:\n  hearth admin encryption import eu.json --zone eu")]
    Import {
        /// The saved --json output of an earlier command
        file: PathBuf,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Args, Debug)]
pub struct Target {
    /// Name of the zone
    #[arg(long)]
    zone: String,
    /// Act on a deployment instead of the local mesh, using the configuration file of a core or
    /// worker in the zone
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    data: DataDir,
    /// Print JSON, including the wrapped keys
    #[arg(long)]
    json: bool,
}

/// The body of `POST /v1/encryption`. The response is the zone's [`KeyRecord`].
#[derive(Serialize, Deserialize)]
pub(crate) struct KeyRequest {
    zone: String,
    action: Action,
}

#[derive(Serialize, Deserialize)]
enum Action {
    Status,
    Rotate,
    Rewrap,
    Import(KeyRecord),
}

/// Runs the command and prints the zone's keys.
///
/// # Errors
/// Fails if the zone is not encrypted, or if the store or the KMS cannot be used.
pub async fn run(command: Command) -> anyhow::Result<()> {
    let (action, target) = match command {
        Command::Status(target) => (Action::Status, target),
        Command::Rotate(target) => (Action::Rotate, target),
        Command::Rewrap(target) => (Action::Rewrap, target),
        Command::Import { file, target } => {
            let name = || file.display().to_string();
            let saved = serde_json::from_slice(&std::fs::read(&file).with_context(name)?);
            (Action::Import(saved.with_context(name)?), target)
        }
    };
    let request = KeyRequest { zone: target.zone.clone(), action };
    let KeyRecord { keys } = match &target.config {
        Some(config) => Box::pin(request.execute_in_deployment(config)).await?,
        None => Control::open(&target.data.path()?)?.post("/encryption", &request).await?,
    };
    if target.json {
        return Ok(out::json(&json!({"zone": target.zone, "version": keys.len(), "keys": keys}))?);
    }
    out::line(format!("zone {} encrypts new data with version {}", target.zone, keys.len()))?;
    for (index, key) in keys.iter().enumerate() {
        out::line(format!("version {}: wrapped by {}", index + 1, key.wrapped_by))?;
    }
    Ok(())
}

impl KeyRequest {
    pub(crate) fn zone<'a>(&self, world: &'a World) -> anyhow::Result<&'a Zone> {
        world.zone_by_name(&self.zone).with_context(|| format!("no zone {:?}", self.zone))
    }

    pub(crate) async fn execute(
        self,
        store: Arc<dyn ::store::Store>,
        zone: &Zone,
        kms: &Kms,
    ) -> Result<KeyRecord, KeyError> {
        let keys = KeyStore::new(store, zone, kms)?;
        match self.action {
            Action::Status => keys.status().await,
            Action::Rotate => keys.rotate().await,
            Action::Rewrap => keys.rewrap().await,
            Action::Import(saved) => keys.import(saved).await,
        }
    }

    async fn execute_in_deployment(self, file: &Path) -> anyhow::Result<KeyRecord> {
        let config = CoreConfig::read(file)?;
        let world = context::read_world(&config.common.who.world)?;
        let region = world.parse_node_name(&config.common.who.node)?.region;
        let (zone, kms) = (self.zone(&world)?, store::kms(&config, &world)?);
        let options = store::options(&config, &world, region)?;
        let (cluster, _) = store::connect_checked(&options, &config, &world).await?;
        Ok(self.execute(cluster.store().await?, zone, &kms).await?)
    }
}
