//! The way to the presence hub of one region: a stream that is opened anew, perhaps elsewhere, when
//! it breaks or when another edge becomes the hub. On a new stream everything is said again, so a
//! break swallows nothing.

use std::sync::Arc;
use std::time::Duration;

use mesh::{Membership, Mesh, Receiver, Sender};
use tasks::Backoff;
use tokio::sync::{Notify, watch};
use wire::presence::{Presence, Privacy};
use wire::stream::{FromPresenceHub, Purpose, ToPresenceHub};
use wire::{NodeId, RegionId};

use super::placement;

/// Between two packets on a stream; what changes meanwhile goes in one.
pub(super) const SEND_INTERVAL: Duration = Duration::from_millis(50);
/// How often it is looked who is the hub.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// What is said to a hub, and what becomes of its answers.
pub(super) trait HubClient: Send + Sync + 'static {
    /// The region has a hub now, or has none.
    fn on_hub_lookup(&self, _is_there: bool) {}

    /// A new stream: the hub knows nothing.
    fn begin_stream(&self);

    /// What is to be said now; nothing: wait for `work`, or for so long.
    fn frames(&self) -> Result<Vec<ToPresenceHub>, Option<Duration>>;

    /// The hub says how users are and what they let others see, by the numbers under which it was
    /// asked.
    fn on_changed(&self, users: Vec<(u32, Presence)>, privacy: Vec<(u32, Privacy)>);
}

/// Runs for ever.
pub(super) async fn run(
    mesh: Mesh,
    region: RegionId,
    client: Arc<impl HubClient>,
    work: Arc<Notify>,
) {
    let mut members = mesh.membership();
    let mut backoff = BACKOFF;
    loop {
        let found = placement::hub_of(&mesh, &members.borrow_and_update(), region);
        let Some(hub) = found else {
            client.on_hub_lookup(false);
            // Also looked at without a change: what a node can do is known when its link is up.
            if let Ok(Err(_)) = tokio::time::timeout(RECHECK_INTERVAL, members.changed()).await {
                return;
            }
            continue;
        };
        client.on_hub_lookup(true);
        let serving = async {
            let Ok(channel) = mesh.open(&hub, Purpose::Presence).await else { return };
            client.begin_stream();
            let (sender, receiver) = channel.split();
            tokio::select! {
                () = write(&*client, &work, sender) => {}
                () = read(&*client, receiver, &mut backoff) => {}
            }
            tracing::debug!(%hub, "stream to the presence hub broke, opening another");
        };
        tokio::select! {
            () = serving => backoff.pause().await,
            () = replaced(&mesh, members.clone(), region, &hub) => {}
        }
    }
}

/// Waits until another edge is the hub of the region, or none.
pub(super) async fn replaced(
    mesh: &Mesh,
    mut members: watch::Receiver<Arc<Membership>>,
    region: RegionId,
    hub: &NodeId,
) {
    while placement::hub_of(mesh, &members.borrow_and_update(), region).as_ref() == Some(hub) {
        if let Ok(Err(_)) = tokio::time::timeout(RECHECK_INTERVAL, members.changed()).await {
            return std::future::pending().await;
        }
    }
}

async fn write(client: &impl HubClient, work: &Notify, mut sender: Sender) {
    loop {
        match client.frames() {
            Ok(frames) => {
                if sender.send_all(frames.iter().map(ToPresenceHub::to_bytes)).await.is_err() {
                    return;
                }
                tokio::time::sleep(SEND_INTERVAL).await;
            }
            Err(Some(due)) => {
                let _ = tokio::time::timeout(due, work.notified()).await;
            }
            Err(None) => work.notified().await,
        }
    }
}

async fn read(client: &impl HubClient, mut receiver: Receiver, backoff: &mut Backoff) {
    while let Ok(Some(bytes)) = receiver.recv().await {
        backoff.reset();
        match FromPresenceHub::from_bytes(&bytes) {
            Ok(FromPresenceHub::Changed { users, privacy }) => client.on_changed(users, privacy),
            Ok(FromPresenceHub::Unsupported { kind }) => {
                tracing::warn!(kind, "the presence hub does not know a kind of frame");
            }
            Ok(FromPresenceHub::Unknown(unknown)) => {
                tracing::debug!(kind = unknown.kind, "ignoring a frame of a newer presence hub");
            }
            Err(error) => {
                tracing::warn!(%error, "malformed frame from the presence hub, opening a new stream");
                return;
            }
        }
    }
}
