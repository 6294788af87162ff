//! Reports for consoles, over the mesh: a channel carries one question and its answer. A question is
//! three numbers, so whoever holds a node's key can read here and order nothing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use admin::console::{Cursor, NoReport, Report};
use mesh::{Channel, Mesh};
use tasks::Tasks;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use wire::NodeId;
use wire::stream::Purpose;
use wire::version::Feature;

/// A peer gets so many answers in each [`TURN`]; its further channels are closed.
const ANSWERS_PER_TURN: usize = 16;
/// Also the longest that one answer may take.
const TURN: Duration = Duration::from_secs(1);

/// Asks another node. The mesh proves who answers, and bounds the answer to one frame. Cancel safe.
pub(super) async fn ask(mesh: &Mesh, peer: &NodeId, cursor: Cursor) -> Result<Report, NoReport> {
    if !mesh.membership().borrow().is_alive(peer) {
        return Err(NoReport::Silent);
    }
    if mesh.lacks(peer, Feature::Reports) {
        return Err(NoReport::Older);
    }
    let asked = async {
        let mut channel = mesh.open(peer, Purpose::Report).await.ok()?;
        channel.send(serde_json::to_vec(&cursor).ok()?.into()).await.ok()?;
        serde_json::from_slice(&channel.recv().await.ok()??).ok()
    };
    asked.await.ok_or(NoReport::Silent)
}

/// Answers other nodes for as long as the mesh runs.
pub(super) async fn serve<F>(mesh: Mesh, tasks: Tasks, report: F)
where
    F: Fn(Cursor) -> Report + Clone + Send + 'static,
{
    // Only nodes of `nodes.toml` get here.
    let mut places = HashMap::<NodeId, Arc<Semaphore>>::new();
    while let Some(channel) = mesh.accept_report().await {
        let of_peer = places.entry(channel.peer().clone());
        let of_peer = of_peer.or_insert_with(|| Arc::new(Semaphore::new(ANSWERS_PER_TURN)));
        let Ok(place) = Arc::clone(of_peer).try_acquire_owned() else { continue };
        let answering = timeout(TURN, answer(channel, report.clone()));
        tasks.spawn_until_stop("report", async move {
            _ = tokio::join!(answering, sleep(TURN));
            drop(place);
        });
    }
}

async fn answer(mut channel: Channel, report: impl Fn(Cursor) -> Report) -> Option<()> {
    let cursor = serde_json::from_slice(&channel.recv().await.ok()??).ok()?;
    let answer = serde_json::to_vec(&report(cursor)).ok()?;
    channel.send(answer.into()).await.ok()
}
