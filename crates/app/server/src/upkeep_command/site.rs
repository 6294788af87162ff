//! One agent's view of its server and the cluster.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use compliance::upkeep::Marks;
use store::Store;
use store_cql::Scylla;
use store_cql::schema::{Grace, Server};
use topology::world::Zone;

use super::tools::Tools;

pub(super) struct Site {
    pub(super) cluster: Scylla,
    pub(super) store: Arc<dyn Store>,
    /// The zones of the server's region.
    pub(super) zones: Vec<Zone>,
    pub(super) host_id: String,
    pub(super) tools: Tools,
    pub(super) interval: Duration,
}

impl Site {
    pub(super) fn marks<'a>(&'a self, zone: &'a Zone) -> Marks<'a> {
        Marks { store: &*self.store, zone }
    }

    pub(super) async fn pause(&self) {
        tokio::time::sleep(self.interval).await;
    }

    pub(super) async fn servers(&self, zone: &Zone) -> anyhow::Result<Vec<Server>> {
        Ok(Box::pin(self.cluster.schema().servers(zone.id)).await?)
    }

    /// Returns the zone's servers, unless one is down.
    pub(super) async fn running_servers(&self, zone: &Zone) -> anyhow::Result<Vec<Server>> {
        let servers = self.servers(zone).await?;
        for server in &servers {
            ensure!(server.is_up(), "server {server} is down");
        }
        Ok(servers)
    }

    pub(super) fn is_own(&self, server: &Server) -> bool {
        server.host_id() == self.host_id
    }

    /// Returns the state of the zone's tables on this server.
    pub(super) async fn graces(&self, zone: &Zone) -> anyhow::Result<Vec<Grace>> {
        let servers = self.servers(zone).await?;
        let own = servers.iter().find(|it| self.is_own(it)).context("the server has left")?;
        Ok(Box::pin(self.cluster.schema().graces(zone.id, own)).await?)
    }

    /// Undoes the settings of a purge.
    pub(super) async fn restore_settings(&self, zone: &Zone) -> anyhow::Result<()> {
        let balancing = self.tools.set_balancing(true).await;
        Box::pin(self.cluster.schema().restore_graces(zone.id)).await?;
        balancing
    }
}

/// Returns the Unix time in seconds.
pub(super) fn now() -> u64 {
    tasks::clock::unix_time().as_secs()
}
