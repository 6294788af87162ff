//! Reports to an edge how far this core's [voter](super::voter) knows a shard to be committed, so
//! that the edge can release its provisional acks (V7). An edge without any receives nothing.

use std::sync::Arc;

use mesh::Channel;
use wire::stream::CommitFrame;
use wire::{NodeId, Position, ShardId};

use super::{Intake, gate};

/// Serves the stream until the peer closes it.
pub(super) async fn run(intake: Arc<Intake>, shard: ShardId, peer: NodeId, mut channel: Channel) {
    if !intake.world.has_shard(&shard) || !gate::may_open(&intake.world, &shard, &peer) {
        return tracing::warn!(%peer, "rejected a request for the commits of a shard");
    }
    let mut committed = intake.standby.watch_committed(shard);
    let mut awaited = None;
    let mut reported = Position::default();
    loop {
        let progress = async { committed.wait_for(|it| *it > reported).await.map(|it| *it) };
        tokio::select! {
            received = channel.recv() => {
                let Ok(Some(bytes)) = received else { return };
                match CommitFrame::from_bytes(&bytes) {
                    Ok(CommitFrame::Await(at)) => awaited = Some(at),
                    Ok(CommitFrame::Committed(_) | CommitFrame::Unknown(_)) => {}
                    Err(error) => return tracing::warn!(%error, "malformed frame, closing the stream"),
                }
            }
            Ok(mark) = progress, if awaited >= Some(reported) => {
                reported = mark;
                if channel.send(CommitFrame::Committed(mark).to_bytes()).await.is_err() {
                    return;
                }
            }
        }
    }
}
