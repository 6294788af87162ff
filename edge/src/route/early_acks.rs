//! Acknowledges messages to a distant home one round trip before its owner can (rule V7 in
//! docs/internals/design-rules.md).
//!
//! The owner sends a provisional ack when it has ordered a message. The edge releases it once the
//! shard's voter in this region reports the frame as committed. The owner's reply follows in any
//! case, so a failure here costs only time.

use std::sync::Arc;
use std::time::Duration;

use mesh::Mesh;
use shard_client::OwnerView;
use tasks::Backoff;
use tokio::sync::watch;
use wire::command::Answer;
use wire::stream::{CommitFrame, Purpose};
use wire::{NodeId, Position};

use super::feed::Feed;
use super::link::Link;
use crate::env::Env;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// Runs as long as the stream to this owner. It connects at the first provisional ack.
pub(super) async fn run<F: Feed>(
    env: &Env,
    link: &Link<F>,
    owner: &NodeId,
    mut views: watch::Receiver<Arc<OwnerView>>,
) {
    let Env { world, mesh, .. } = env;
    // The feed relay runs on the core that votes.
    let find = |view: &OwnerView| view.feed_relay(world, &link.shard, owner, mesh.node(), true);
    let mut backoff = BACKOFF;
    loop {
        link.voter_wakeup.notified().await;
        let Some(voter) = find(&views.borrow_and_update()) else { continue };
        tokio::select! {
            _ = Box::pin(serve(mesh, link, &voter, &mut backoff)) => {}
            _ = views.wait_for(|view| find(view).as_ref() != Some(&voter)) => {}
        }
        backoff.pause().await;
    }
}

/// Returns when the stream fails.
async fn serve<F: Feed>(
    mesh: &Mesh,
    link: &Link<F>,
    voter: &NodeId,
    backoff: &mut Backoff,
) -> Option<()> {
    let mut channel = mesh.open(voter, Purpose::Commits(link.shard)).await.ok()?;
    let mut requested = None;
    let mut committed = Position::default();
    loop {
        let confirmed = link.requests().confirmed(committed);
        for (rid, ack) in confirmed {
            link.on_response(rid, Ok(Answer::Ack(ack)));
        }
        let awaited = link.requests().awaited();
        if let Some(at) = awaited.filter(|_| awaited > requested) {
            requested = awaited;
            channel.send(CommitFrame::Await(at).to_bytes()).await.ok()?;
        }
        tokio::select! {
            () = link.voter_wakeup.notified() => {}
            received = channel.recv() => match CommitFrame::from_bytes(&received.ok()??).ok()? {
                CommitFrame::Committed(mark) => {
                    committed = mark;
                    backoff.reset();
                }
                CommitFrame::Await(_) | CommitFrame::Unknown(_) => {}
            },
        }
    }
}
