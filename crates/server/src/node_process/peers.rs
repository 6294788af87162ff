//! Resolves the host names in `nodes.toml` and passes every change to the mesh. Lookups repeat
//! periodically, because a name gets a new address when its machine is replaced.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use futures_util::{StreamExt as _, stream};
use mesh::Mesh;
use net::Net;
use tasks::{Backoff, retry};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use topology::{Addresses, HostPort};
use wire::NodeId;

/// Interval between lookups of each name.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of concurrent lookups.
const LOOKUPS_MAX: usize = 16;
/// Timeout for resolving this node's own name. Some platforms publish the name only after the
/// process has started.
const OWN_NAME_TIMEOUT: Duration = Duration::from_secs(15);
const OWN_NAME_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

/// Resolves the address that this node advertises to its peers, in the address family of `bind`.
///
/// # Errors
/// Fails if the name does not resolve to such an address in time.
pub(crate) async fn resolve_own(
    net: &dyn Net,
    own: &HostPort,
    bind: SocketAddr,
) -> anyhow::Result<SocketAddr> {
    let backoff = Backoff::new(OWN_NAME_BACKOFF.0, OWN_NAME_BACKOFF.1);
    let look_up = || look_up(net, own, bind);
    retry::within(OWN_NAME_TIMEOUT, backoff, |_| true, look_up).await.map_err(|error| {
        anyhow!(
            "cannot resolve this node's address {own} in nodes.toml: {error}; use an address \
             that the other nodes can reach"
        )
    })
}

/// Keeps the mesh's peer addresses up to date until `stop` is cancelled.
pub(crate) async fn refresh(
    mesh: Mesh,
    net: Arc<dyn Net>,
    bind: SocketAddr,
    mut addresses: watch::Receiver<Arc<Addresses>>,
    stop: CancellationToken,
) {
    let mut last_resolved: HashMap<NodeId, Result<SocketAddr, String>> = HashMap::new();
    loop {
        let current = addresses.borrow_and_update().clone();
        let others = current.iter().filter(|(node, _)| *node != mesh.node());
        let others: Vec<_> =
            others.map(|(node, address)| (node.clone(), address.mesh.clone())).collect();
        let lookups = others.into_iter().map(|(node, target)| {
            let net = Arc::clone(&net);
            async move { (node, look_up(&*net, &target, bind).await) }
        });
        let mut lookups = stream::iter(lookups).buffer_unordered(LOOKUPS_MAX);
        while let Some((node, found)) = lookups.next().await {
            if last_resolved.get(&node) == Some(&found) {
                continue;
            }
            match &found {
                Ok(addr) => mesh.add_peer(&node, *addr),
                Err(error) => {
                    tracing::warn!(peer = %node, %error, "cannot resolve a peer's address, retrying")
                }
            }
            last_resolved.insert(node, found);
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = addresses.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(LOOKUP_INTERVAL) => {}
        }
    }
}

async fn look_up(net: &dyn Net, target: &HostPort, bind: SocketAddr) -> Result<SocketAddr, String> {
    let found = net.lookup(&target.host, target.port).await.map_err(|error| error.to_string())?;
    let family = found.into_iter().find(|addr| addr.is_ipv4() == bind.is_ipv4());
    let needed = if bind.is_ipv4() { "IPv4" } else { "IPv6" };
    family.ok_or_else(|| format!("the host has no {needed} address, which [mesh] bind requires"))
}

#[cfg(test)]
mod tests {
    use net::OsNet;

    use super::*;

    #[tokio::test]
    async fn the_advertised_address_has_the_family_of_the_bind_address() {
        let (four, six) = ("0.0.0.0:1".parse().unwrap(), "[::]:1".parse().unwrap());
        let host: HostPort = "127.0.0.1:7400".parse().unwrap();
        assert_eq!(resolve_own(&OsNet, &host, four).await.unwrap().to_string(), "127.0.0.1:7400");
        assert!(look_up(&OsNet, &host, six).await.unwrap_err().contains("no IPv6 address"));
        let host: HostPort = "[::1]:7400".parse().unwrap();
        assert_eq!(resolve_own(&OsNet, &host, six).await.unwrap().to_string(), "[::1]:7400");
    }
}
