use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use test_cluster::{Cluster, Hosts, Network, Reaper};
use tokio::sync::{Mutex, MutexGuard, OnceCell};

use super::REGIONS;
use super::proxied::Proxies;

/// The shared Cassandra cluster, and the networks that it runs in.
#[derive(Clone, Debug)]
pub struct Servers {
    pub(super) cluster: Arc<Cluster>,
    pub(super) hosts: Arc<Hosts>,
    pub(super) reaper: Arc<Reaper>,
    /// `None` if the cores connect to the servers directly.
    pub(super) proxies: Option<Arc<Proxies>>,
}

/// Exclusive access to the cluster, for one test.
pub type ClusterGuard = MutexGuard<'static, ()>;

impl Servers {
    /// Acquires exclusive access to the shared cluster, and restores it to health. Returns `None`
    /// and prints the reason to stderr if this machine cannot run a cluster.
    pub async fn healthy() -> Option<(Arc<Cluster>, ClusterGuard)> {
        let guard = lock_cluster().await;
        let servers = Self::shared().await?;
        tokio::task::spawn_blocking(move || {
            servers.heal();
            Some((servers.cluster, guard))
        })
        .await
        .expect("the servers recover")
    }

    /// Returns the shared cluster, starting it on first use.
    pub(super) async fn shared() -> Option<Self> {
        static SERVERS: OnceCell<Option<Servers>> = OnceCell::const_new();
        let start = || async {
            tokio::task::spawn_blocking(Self::start).await.expect("startup must not panic")
        };
        SERVERS.get_or_init(start).await.clone()
    }

    /// Starts a new cluster, blocking the thread.
    pub(super) fn start() -> Option<Self> {
        let reaper = Arc::new(Reaper::start());
        let hosts = Arc::new(Hosts::allocate(REGIONS.len(), &reaper));
        let cluster = Arc::new(Cluster::connect_or_start(&hosts, &reaper)?);
        let proxies = Proxies::from_env(&cluster, &hosts);
        Some(Self { cluster, hosts, reaper, proxies })
    }

    /// Heals all partitions, restarts dead servers and resumes paused ones. Blocks the thread.
    pub(super) fn heal(&self) {
        if self.hosts.has_namespaces() {
            for (a, b) in [(1, 2), (1, 3), (2, 3)] {
                self.hosts.heal(a, b, Network::Mesh);
                self.hosts.heal(a, b, Network::Store);
            }
        }
        for server in self.cluster.nodes.iter().filter(|server| server.is_managed()) {
            if server.pid().is_some() {
                server.resume();
            } else {
                server.start();
            }
        }
        self.cluster.wait_ready();
    }
}

/// Waits until no other test in this binary is using the cluster.
pub(super) async fn lock_cluster() -> ClusterGuard {
    static CLUSTER_LOCK: Mutex<()> = Mutex::const_new(());
    CLUSTER_LOCK.lock().await
}

/// Returns an unused keyspace prefix, even on a cluster that is shared with other processes.
#[must_use]
pub fn fresh_prefix() -> String {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    format!("t{}_{}_", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}
