//! Resolves the host names in `nodes.toml` and passes every change to the mesh. Lookups repeat
//! periodically, because a name gets a new address when its machine is replaced.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use mesh::{Membership, Mesh};
use net::Net;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use topology::{Addresses, HostPort};
use wire::{NodeId, RegionId};

/// Interval between lookups of a live node's name.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between lookups of a node that is down, and of this node's own name at startup.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of concurrent lookups.
const LOOKUPS_MAX: usize = 16;
/// Consecutive failed lookups before a warning. A pod's name is absent during an ordinary restart.
const FAILURES_BEFORE_WARNING: u64 = 60;

/// Resolves the address that this node advertises to its peers, in the address family of `bind`.
/// Retries indefinitely, because some platforms publish the name after the process has started.
pub(crate) async fn resolve_own(net: &dyn Net, own: &HostPort, bind: SocketAddr) -> SocketAddr {
    let mut failures = 0;
    loop {
        match look_up(net, own, bind).await {
            Ok(addr) => return addr,
            Err(error) => record_failure(&mut failures, own, &error),
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Keeps the mesh's peer addresses up to date.
pub(crate) async fn refresh(
    mesh: Mesh,
    net: Arc<dyn Net>,
    bind: SocketAddr,
    mut addresses: watch::Receiver<Arc<Addresses>>,
) {
    let mut failures: HashMap<NodeId, u64> = HashMap::new();
    let mut all_due_at = Instant::now();
    loop {
        let current = addresses.borrow_and_update().clone();
        let members = mesh.membership().borrow().clone();
        let are_all_due = all_due_at <= Instant::now();
        if are_all_due {
            all_due_at = Instant::now() + LOOKUP_INTERVAL;
            failures.retain(|node, _| current.get(node).is_some());
        }
        let due: Vec<_> = current
            .iter()
            .filter(|(node, _)| *node != mesh.node() && (are_all_due || !members.is_alive(node)))
            .map(|(node, address)| (node.clone(), address.mesh.clone()))
            .collect();
        let lookups = due.into_iter().map(|(node, target)| {
            let net = Arc::clone(&net);
            async move {
                let found = look_up(&*net, &target, bind).await;
                (node, target, found)
            }
        });
        let mut lookups = stream::iter(lookups).buffer_unordered(LOOKUPS_MAX);
        while let Some((node, target, found)) = lookups.next().await {
            match found {
                Ok(addr) => {
                    failures.remove(&node);
                    mesh.add_peer(&node, addr);
                }
                Err(error) => record_failure(failures.entry(node).or_default(), &target, &error),
            }
        }
        tokio::select! {
            Ok(()) = addresses.changed() => all_due_at = Instant::now(),
            () = sleep(RETRY_INTERVAL) => {}
        }
    }
}

/// Returns the serving edges for [`edge::EdgeUrls`]. While `me` drains, it is included only if
/// another edge shares its URL.
pub(super) fn edge_urls(
    me: &NodeId,
    addresses: &Addresses,
    members: &Membership,
) -> Vec<(RegionId, String)> {
    let entry = |node: &NodeId| Some((node.region, addresses.url_of(node)?.to_owned()));
    let serving = members.nodes.keys().filter(|node| members.is_serving(node));
    let mut urls: Vec<_> = serving.filter_map(entry).collect();
    let own = entry(me).filter(|own| !members.is_serving(me) && urls.contains(own));
    urls.extend(own);
    urls
}

fn record_failure(failures: &mut u64, address: &HostPort, error: &str) {
    *failures += 1;
    if *failures == 1 {
        tracing::info!(%address, error, "cannot resolve a node's address yet, retrying");
    } else if *failures == FAILURES_BEFORE_WARNING {
        tracing::warn!(%address, error, "cannot resolve a node's address, retrying");
    }
}

pub(super) async fn look_up(
    net: &dyn Net,
    target: &HostPort,
    bind: SocketAddr,
) -> Result<SocketAddr, String> {
    let found = net.lookup(&target.host, target.port).await.map_err(|error| error.to_string())?;
    let family = found.into_iter().find(|addr| addr.is_ipv4() == bind.is_ipv4());
    let needed = if bind.is_ipv4() { "IPv4" } else { "IPv6" };
    family.ok_or_else(|| format!("the host has no {needed} address, which [mesh] bind requires"))
}

#[cfg(test)]
mod tests {
    use net::OsNet;

    use super::*;

    #[test]
    fn a_draining_edge_repeats_its_url_only_while_another_edge_serves_it() {
        let pool = "[[node]]\nid = 'eu-west/edge/*'\nurl = 'http://pool'";
        let addresses = Addresses::parse(pool, &topology::World::default_world()).unwrap();
        let [me, other]: [NodeId; 2] = ["r1/edge/a", "r1/edge/b"].map(|id| id.parse().unwrap());
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        let state = |draining| mesh::NodeState { draining, addr, incarnation: 1 };
        for (own, others, count) in
            [(false, false, 2), (true, false, 2), (false, true, 1), (true, true, 0)]
        {
            let nodes = [(me.clone(), state(own)), (other.clone(), state(others))].into();
            assert_eq!(edge_urls(&me, &addresses, &Membership { nodes }).len(), count);
        }
    }

    #[tokio::test]
    async fn the_advertised_address_has_the_family_of_the_bind_address() {
        let (four, six) = ("0.0.0.0:1".parse().unwrap(), "[::]:1".parse().unwrap());
        let host: HostPort = "127.0.0.1:7400".parse().unwrap();
        assert_eq!(resolve_own(&OsNet, &host, four).await.to_string(), "127.0.0.1:7400");
        assert!(look_up(&OsNet, &host, six).await.unwrap_err().contains("no IPv6 address"));
        let host: HostPort = "[::1]:7400".parse().unwrap();
        assert_eq!(resolve_own(&OsNet, &host, six).await.to_string(), "[::1]:7400");
    }
}
