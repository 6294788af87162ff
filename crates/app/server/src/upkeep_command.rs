//! `hearth upkeep`: repairs a database server, and removes purged data from its files.
//!
//! CQL can start neither a repair nor a compaction, so each server has an agent that runs `nodetool`.
//! The agents of a zone communicate only through marks in its store. That of the server with the
//! lowest host ID leads, which needs no election: the work can finish only while all servers are up.
//!
//! | module | purpose |
//! |---|---|
//! | `leader` | decides when to repair and purge, and orders the steps |
//! | `follower` | executes the orders for one server |
//! | `orders` | the marks that carry an order and its result |
//! | `tools` | runs `nodetool` and checks its output |
//! | `site` | the connection and the settings that these share |

mod follower;
mod leader;
mod orders;
mod site;
mod tools;

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures_util::future::{join_all, select_all};
use tasks::{Backoff, Signal, Signals};

use self::site::Site;
use self::tools::Tools;
use crate::node_process::config::CoreConfig;
use crate::node_process::{read_world, store};

/// Repair and purge a server of the Cassandra or ScyllaDB store, in turn with the others
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth upkeep --config upkeep.toml\n  hearth upkeep --config core.toml --via 'ssh db1' --via 'ssh db2'\n\nKeep it running for every \
        server. It needs `nodetool`, and retries whatever fails."
)]
pub struct Options {
    /// Configuration file of a core or worker in the server's region. Only its world and its
    /// settings for the store and the log are used
    #[arg(long, value_name = "FILE", env = "HEARTH_CONFIG")]
    config: PathBuf,
    /// Reach a server by putting these words before each command, instead of using the one on this
    /// machine. Repeat it for each server
    #[arg(long, value_name = "COMMAND")]
    via: Vec<String>,
    /// The command that restarts a ScyllaDB server after a purge. Cassandra is never restarted
    #[arg(long, value_name = "COMMAND", default_value = "systemctl restart scylla-server")]
    restart: String,
    /// Seconds between two polls. For tests, because it also shortens the wait before a purge
    #[arg(long, hide = true, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=60))]
    interval: u64,
}

/// Runs until it receives a shutdown signal.
///
/// # Errors
/// Fails if the configuration is invalid.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let log = CoreConfig::read(&options.config)?.common.log;
    admin::telemetry::init(log.format, &log.level);
    let local = options.via.is_empty().then_some("");
    let servers = options.via.iter().map(String::as_str).chain(local);
    let agents = servers.map(|via| Box::pin(keep_serving(options, via)));
    control_api::runtime::block_on(async {
        let mut signals = Signals::listen().context("signals")?;
        let stop = async { while signals.next().await != Signal::Stop {} };
        // Any agent restores the tables that an interrupted purge has left.
        tokio::select! {
            _ = join_all(agents) => {}
            () = stop => {}
        }
        Ok(())
    })
}

/// A new deployment has no role and no schema yet, and a server may be replaced.
async fn keep_serving(options: &Options, via: &str) {
    let interval = Duration::from_secs(options.interval);
    let mut backoff = Backoff::new(interval, interval * 6);
    loop {
        let tools = Tools::new(via, &options.restart);
        let Err(error) = Box::pin(serve(&options.config, tools, interval)).await;
        tracing::warn!(via, error = format!("{error:#}"), "cannot maintain the server, retrying");
        backoff.pause().await;
    }
}

async fn serve(file: &Path, mut tools: Tools, interval: Duration) -> anyhow::Result<Infallible> {
    let config = CoreConfig::read(file)?;
    let world = read_world(&config.common.who.world)?;
    let region = world.parse_node_name(&config.common.who.node).context("node")?.region;
    let options = store::options(&config, &world, region)?;
    let (cluster, _) = Box::pin(store::connect_checked(&options, &config, &world)).await?;
    let zones: Vec<_> = world.zones_of(region).cloned().collect();
    ensure!(!zones.is_empty(), "region {} is in no zone", world.region_name(region));
    let store = Box::pin(cluster.store()).await?;
    tools.is_scylladb = Box::pin(cluster.schema().is_scylladb()).await?;
    let host_id = tools.host_id().await?;
    tracing::info!(host_id, "maintaining the server");
    let site = Site { cluster, store, zones, host_id, tools, interval };
    let leaders = site.zones.iter().map(|zone| Box::pin(leader::run(&site, zone)));
    tokio::select! {
        error = Box::pin(follower::report_presence(&site)) => Err(error),
        never = Box::pin(follower::run(&site)) => match never {},
        (never, ..) = select_all(leaders) => match never {},
    }
}
