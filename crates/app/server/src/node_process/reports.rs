//! Exchanges console reports over the mesh. Each channel carries one request and its response. A
//! request is only a cursor, so the holder of a node's key can read reports here but cannot run
//! admin commands.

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

/// Maximum number of responses to one peer per [`RATE_WINDOW`]. Its further channels are closed.
const RESPONSES_PER_WINDOW: usize = 16;
/// The rate limit window, which is also the timeout for one response.
const RATE_WINDOW: Duration = Duration::from_secs(1);

/// Requests a report from another node. The mesh authenticates the peer and limits the response to
/// one frame. Cancel safe.
pub(super) async fn request(
    mesh: &Mesh,
    peer: &NodeId,
    cursor: Cursor,
) -> Result<Report, NoReport> {
    if !mesh.membership().borrow().is_alive(peer) {
        return Err(NoReport::Silent);
    }
    let exchange = async {
        let mut channel = mesh.open(peer, Purpose::Report).await.ok()?;
        channel.send(serde_json::to_vec(&cursor).ok()?.into()).await.ok()?;
        serde_json::from_slice(&channel.recv().await.ok()??).ok()
    };
    exchange.await.ok_or(NoReport::Silent)
}

/// Serves reports to other nodes until the mesh stops.
pub(super) async fn serve<F>(mesh: Mesh, tasks: Tasks, report: F)
where
    F: Fn(Cursor) -> Report + Clone + Send + 'static,
{
    let mut permits = HashMap::<NodeId, Arc<Semaphore>>::new();
    while let Some(channel) = mesh.accept_report().await {
        permits.retain(|_, semaphore| semaphore.available_permits() < RESPONSES_PER_WINDOW);
        let semaphore = permits.entry(channel.peer().clone());
        let semaphore = semaphore.or_insert_with(|| Arc::new(Semaphore::new(RESPONSES_PER_WINDOW)));
        let Ok(permit) = Arc::clone(semaphore).try_acquire_owned() else { continue };
        let responding = timeout(RATE_WINDOW, respond(channel, report.clone()));
        tasks.spawn_until_stop("report", async move {
            _ = tokio::join!(responding, sleep(RATE_WINDOW));
            drop(permit);
        });
    }
}

async fn respond(mut channel: Channel, report: impl Fn(Cursor) -> Report) -> Option<()> {
    let cursor = serde_json::from_slice(&channel.recv().await.ok()??).ok()?;
    let response = serde_json::to_vec(&report(cursor)).ok()?;
    channel.send(response.into()).await.ok()
}
