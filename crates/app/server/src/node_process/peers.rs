//! Resolves the host names in `nodes.toml` and passes every change to the mesh. Lookups repeat
//! periodically, because a name gets a new address when its machine is replaced.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use mesh::{Membership, Mesh};
use net::{Net, OsNet, is_local};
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
pub(crate) async fn resolve_own(
    net: &dyn Net,
    own: &HostPort,
    bind: SocketAddr,
    addresses: &Addresses,
) -> SocketAddr {
    let mut failures = 0;
    let found = loop {
        match look_up(net, own, bind).await {
            Ok(found) => break found,
            Err(error) => record_failure(&mut failures, own, &error),
        }
        sleep(RETRY_INTERVAL).await;
    };
    if let Some(reachable) = found.iter().find(|addr| !is_local(addr.ip())) {
        return *reachable;
    }
    // Debian maps a machine's own name to 127.0.1.1, which is useless to other machines.
    if !bind.ip().is_unspecified() {
        return if is_local(bind.ip()) { found[0] } else { SocketAddr::new(bind.ip(), own.port) };
    }
    for (_, peer) in addresses.iter() {
        let resolved = look_up(net, &peer.mesh, bind).await.unwrap_or_default();
        let mut remote = resolved.into_iter().filter(|addr| !is_local(addr.ip()));
        if let Some(ip) = remote.find_map(|addr| OsNet::source_address(addr).ok()) {
            return SocketAddr::new(ip, own.port);
        }
    }
    found[0]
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
                Ok(addrs) => {
                    failures.remove(&node);
                    mesh.add_peer_at(&node, &addrs);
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

/// Implements [`edge::EdgeUrls`]. A node that is cut off cannot know which edges are alive.
pub(super) fn redirect_targets(mesh: &Mesh, addresses: &Addresses) -> Vec<(RegionId, String)> {
    if mesh.reaches_core() {
        edge_urls(mesh.node(), addresses, &mesh.membership().borrow())
    } else {
        configured_edges(addresses)
    }
}

/// Returns all edges, including those that are down.
pub(super) fn configured_edges(addresses: &Addresses) -> Vec<(RegionId, String)> {
    addresses.edge_urls().map(|(region, url)| (region, url.to_owned())).collect()
}

/// Returns the serving edges. While `me` drains, it is included only if another edge shares its URL.
fn edge_urls(me: &NodeId, addresses: &Addresses, members: &Membership) -> Vec<(RegionId, String)> {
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

/// Returns all addresses of `target` in the family of `bind`, and at least one.
pub(super) async fn look_up(
    net: &dyn Net,
    target: &HostPort,
    bind: SocketAddr,
) -> Result<Vec<SocketAddr>, String> {
    let mut found =
        net.lookup(&target.host, target.port).await.map_err(|error| error.to_string())?;
    found.retain(|addr| addr.is_ipv4() == bind.is_ipv4());
    if found.is_empty() {
        let needed = if bind.is_ipv4() { "IPv4" } else { "IPv6" };
        return Err(format!("the host has no {needed} address, which [mesh] bind requires"));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_draining_edge_repeats_its_url_only_while_another_edge_serves_it() {
        let pool = "[[node]]\nid = 'eu-west/edge/*'\nurl = 'http://pool'";
        let addresses = Addresses::parse(pool, &topology::World::default_world()).unwrap();
        let [me, other]: [NodeId; 2] = ["r1/edge/a", "r1/edge/b"].map(|id| id.parse().unwrap());
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        let state = |draining| mesh::NodeState {
            draining,
            addr,
            incarnation: 1,
            offers: Default::default(),
        };
        for (own, others, count) in
            [(false, false, 2), (true, false, 2), (false, true, 1), (true, true, 0)]
        {
            let nodes = [(me.clone(), state(own)), (other.clone(), state(others))].into();
            assert_eq!(edge_urls(&me, &addresses, &Membership { nodes }).len(), count);
        }
    }

    #[tokio::test]
    async fn the_advertised_address_has_the_family_of_the_bind_address() {
        let none = Addresses::default();
        let (four, six) = ("0.0.0.0:1".parse().unwrap(), "[::]:1".parse().unwrap());
        let host: HostPort = "127.0.0.1:7400".parse().unwrap();
        assert_eq!(resolve_own(&OsNet, &host, four, &none).await.to_string(), "127.0.0.1:7400");
        assert!(look_up(&OsNet, &host, six).await.unwrap_err().contains("no IPv6 address"));
        let host: HostPort = "[::1]:7400".parse().unwrap();
        assert_eq!(resolve_own(&OsNet, &host, six, &none).await.to_string(), "[::1]:7400");
    }

    #[tokio::test]
    async fn a_loopback_address_is_announced_only_to_peers_on_this_machine() {
        let announced = async |bind: &str, peer: &str| {
            let nodes = format!("[[node]]\nid = 'eu-west/core/2'\nmesh = '{peer}'");
            let nodes = Addresses::parse(&nodes, &topology::World::default_world()).unwrap();
            let own = "127.0.1.1:7400".parse().unwrap();
            resolve_own(&OsNet, &own, bind.parse().unwrap(), &nodes).await.to_string()
        };
        assert_eq!(announced("0.0.0.0:7400", "127.0.0.1:7401").await, "127.0.1.1:7400");
        assert_eq!(announced("10.0.0.1:7400", "10.0.0.2:7400").await, "10.0.0.1:7400");
        // The `hosts` suite covers this case on machines that have no route.
        if let Ok(own) = OsNet::source_address("192.0.2.1:7400".parse().unwrap()) {
            assert_eq!(announced("0.0.0.0:7400", "192.0.2.1:7400").await, format!("{own}:7400"));
        }
    }
}
