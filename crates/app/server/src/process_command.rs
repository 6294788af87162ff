//! `hearth reload` and `hearth ready`, with which a service manager controls a running process.

use std::path::PathBuf;
use std::time::Duration;

use admin::ReloadOutcome;
use anyhow::{Context as _, ensure};
use control_api::client::Control;
use control_api::discovery::{DataDir, LocalMesh};
use control_api::out;
use tokio::time::timeout;

use crate::node_process::context::read_secret;
use crate::node_process::doctor::{admin_url, check_readiness, read_role};

const RELOAD_TIMEOUT: Duration = Duration::from_secs(60);
const READY_TIMEOUT: Duration = Duration::from_secs(5);

// The process that a command addresses. A doc comment would become the commands' description.
#[derive(clap::Args, Debug)]
pub struct Options {
    #[command(flatten)]
    data: DataDir,
    /// Address the core, edge or worker with this configuration file instead of the local mesh
    #[arg(long, value_name = "FILE", env = "HEARTH_CONFIG")]
    config: Option<PathBuf>,
    /// The value of this option that the node was started with
    #[arg(long, value_name = "NODE", env = "HEARTH_NODE")]
    node: Option<String>,
}

/// Runs `hearth reload`.
///
/// # Errors
/// Fails if the process does not respond, or rejects a file. It has then applied the other files.
pub async fn reload(options: Options) -> anyhow::Result<()> {
    let control = if let Some(file) = &options.config {
        let role = read_role(file, options.node.as_deref())?;
        let admin = &role.common().admin;
        let token_file = admin.token_file.as_deref().with_context(|| {
            let file = file.display();
            format!("{file}: set [admin] token_file and restart the node, or send it SIGHUP")
        })?;
        Control::new(&admin_url(admin.bind), &read_secret(token_file)?)
    } else {
        Control::open(&options.data.path()?)?
    };
    let reloaded = timeout(RELOAD_TIMEOUT, control.reload()).await;
    let ReloadOutcome { taken, refused } =
        reloaded.context("the reload has not finished: read the server's log")??;
    for what in taken {
        out::line(format_args!("reloaded {what}"))?;
    }
    ensure!(refused.is_empty(), "rejected, and unchanged in the server: {}", refused.join("; "));
    Ok(())
}

/// Runs `hearth ready`.
///
/// # Errors
/// Fails unless the node, or every region of the local mesh, is ready.
pub async fn ready(options: Options) -> anyhow::Result<()> {
    let urls = if let Some(file) = &options.config {
        vec![admin_url(read_role(file, options.node.as_deref())?.common().admin.bind)]
    } else {
        let mesh = LocalMesh::find(&options.data.path()?)?;
        mesh.regions.into_iter().map(|region| region.admin).collect()
    };
    for url in urls {
        let check = timeout(READY_TIMEOUT, check_readiness(url.clone())).await;
        out::line(check.with_context(|| format!("not responding at {url}"))??)?;
    }
    Ok(())
}
