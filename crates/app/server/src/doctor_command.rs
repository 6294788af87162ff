//! `hearth doctor`: runs the checks of a deployed node or of the local mesh, and prints the results.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use control_api::client::Control;
use control_api::discovery::{DataDir, with_data_argument};
use control_api::out;

use crate::doctor::{Check, FORMAT_HINT, TIMEOUT, check_world_file};
use crate::node_process;

/// Check clocks, certificates, reachability, the store, Redis, buckets, search, push providers,
/// issuers and disks
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth doctor\n  hearth doctor --config core.toml --json\n\nRun it on the node's machine, with the node's user \
        and environment. The exit code is 0 only if every check passes."
)]
pub struct Options {
    #[command(flatten)]
    data: DataDir,
    /// Check the core, edge or worker with this configuration file instead of the local mesh
    #[arg(long, value_name = "FILE", env = "HEARTH_CONFIG")]
    config: Option<PathBuf>,
    /// The value of this option that the node was started with
    #[arg(long, value_name = "NODE", env = "HEARTH_NODE")]
    node: Option<String>,
    /// The value of this option that the node was started with
    #[arg(long, value_name = "ADDRESS", env = "HEARTH_ADVERTISE")]
    advertise: Option<String>,
    /// Print one JSON object per check
    #[arg(long)]
    json: bool,
}

/// Runs the command.
///
/// # Errors
/// Fails if a check fails.
pub fn run(options: Options) -> anyhow::Result<()> {
    control_api::runtime::block_on(execute(options))
}

async fn execute(Options { data, config, node, advertise, json }: Options) -> anyhow::Result<()> {
    let dir = data.path().ok().filter(|_| config.is_none());
    let mut checks = if let Some(file) = config {
        let checks = Box::pin(node_process::doctor::run(&file, node.as_deref(), advertise)).await;
        let hint = "correct this first, because the other checks need the node's files";
        checks.unwrap_or_else(|error| vec![Check::failed("config", error, hint)])
    } else if let Ok(Err(error)) = data.path().map(|dir| store::embedded::check_format(&dir)) {
        vec![Check::failed("store", error, FORMAT_HINT)]
    } else {
        let hint = "start the mesh with `hearth up`, or check a deployed node with --config FILE";
        ask_local_mesh(&data).await.unwrap_or_else(|error| {
            let world = data.path().ok().and_then(|dir| check_world_file(&dir, None));
            world.into_iter().chain([Check::failed("node", error, hint)]).collect()
        })
    };
    for check in &mut checks {
        if let Some((hint, dir)) = check.hint.as_mut().zip(dir.as_ref()) {
            *hint = with_data_argument(hint, dir);
        }
        if json {
            out::json(check)?;
            continue;
        }
        let verdict = if check.ok { "ok" } else { "FAILED" };
        let hint = check.hint.as_ref().map(|hint| format!(" (hint: {hint})")).unwrap_or_default();
        out::line(format_args!("{verdict:<6} {:<12} {}{hint}", check.name, check.detail))?;
    }
    let failed: Vec<_> = checks.iter().filter(|it| !it.ok).map(|it| it.name.as_str()).collect();
    ensure!(failed.is_empty(), "failed checks: {}", failed.join(", "));
    Ok(())
}

async fn ask_local_mesh(data: &DataDir) -> anyhow::Result<Vec<Check>> {
    let request = async { Control::open(&data.path()?)?.post("/doctor", &()).await };
    let checks = tokio::time::timeout(TIMEOUT * 5 / 3, Box::pin(request)).await;
    checks.context("the mesh is not responding")?.context("cannot reach the local mesh")
}
