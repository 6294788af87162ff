//! Both sides of a planned handover. The owner notifies its successor that the shard is free, and
//! the successor waits for the release instead of forcing a takeover.

use std::time::Duration;

use mesh::Mesh;
use wire::stream::{FromOwner, NodeReply, NodeRequest, Purpose};
use wire::{NodeId, Position, ShardId};

const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Requests that `successor` claim the shard. A failure is only logged, because the successor also
/// learns of the change through gossip.
pub(super) async fn request_claim(
    mesh: &Mesh,
    shard: ShardId,
    successor: &NodeId,
    committed: Option<Position>,
) {
    let notified = tokio::time::timeout(REPLY_TIMEOUT, async {
        let channel = mesh.open(successor, Purpose::Control).await.ok()?;
        let (mut sender, mut receiver) = channel.split();
        sender.send(NodeRequest::Handover { rid: 1, shard, committed }.to_bytes()).await.ok()?;
        let reply = NodeReply::from_bytes(&receiver.recv().await.ok()??).ok()?;
        matches!(reply, NodeReply::Done { rid: 1, result: Ok(()) }).then_some(())
    });
    if !matches!(notified.await, Ok(Some(()))) {
        tracing::info!(%successor, "failed to notify the successor of the handover, relying on gossip");
    }
}

/// Waits until `owner` reports that it no longer serves the shard, or becomes unreachable. Cancel
/// safe.
pub(super) async fn wait_until_released(mesh: &Mesh, shard: ShardId, owner: &NodeId) {
    let Ok(channel) = mesh.open(owner, Purpose::Shard(shard)).await else { return };
    let (sender, mut receiver) = channel.split();
    while let Ok(Some(bytes)) = receiver.recv().await {
        if matches!(FromOwner::from_bytes(&bytes), Ok(FromOwner::End(_)) | Err(_)) {
            break;
        }
    }
    drop(sender);
}
