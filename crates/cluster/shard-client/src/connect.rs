//! Opens a stream to a shard owner and detects the owner's failure.

use std::sync::Arc;
use std::time::Duration;

use mesh::{Channel, Mesh};
use tokio::sync::watch;
use wire::stream::Purpose;
use wire::{NodeId, ShardId};

use crate::owner_view::OwnerView;

/// Timeout for opening a stream, after which another owner is tried.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens a stream for the shard. Returns `None` if the owner cannot be reached in time or dies
/// during the attempt. If the owner is this node, the stream stays in memory. Cancel safe.
pub async fn open(
    mesh: &Mesh,
    views: &watch::Receiver<Arc<OwnerView>>,
    owner: &NodeId,
    shard: ShardId,
) -> Option<Channel> {
    let opened = tokio::select! {
        opened = mesh.open(owner, Purpose::Shard(shard)) => opened,
        () = wait_for_death(views.clone(), owner), if owner != mesh.node() => return None,
        () = tokio::time::sleep(OPEN_TIMEOUT) => return None,
    };
    opened.inspect_err(|error| tracing::debug!(%error, %shard, "cannot reach a shard owner")).ok()
}

/// Waits until a node that was alive is reported dead. The report may be wrong; a live owner simply
/// responds to the next request. Never completes after the mesh has stopped. Cancel safe.
pub async fn wait_for_death(mut views: watch::Receiver<Arc<OwnerView>>, node: &NodeId) {
    let is_known = views.wait_for(|view| view.is_alive(node)).await.is_ok();
    if !is_known || views.wait_for(|view| !view.is_alive(node)).await.is_err() {
        std::future::pending().await
    }
}
