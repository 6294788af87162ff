//! The stream to one region's presence hub. It is reopened when it breaks or when another edge
//! becomes the hub. The full state is resent on each new stream, so no update is lost.

use std::sync::Arc;
use std::time::Duration;

use mesh::{Membership, Mesh, Receiver, Sender};
use tasks::Backoff;
use tokio::sync::{Notify, watch};
use wire::presence::{Presence, Privacy};
use wire::stream::{FromPresenceHub, Purpose, ToPresenceHub};
use wire::{NodeId, RegionId};

use super::placement;

/// The batching interval of a stream.
pub(super) const SEND_INTERVAL: Duration = Duration::from_millis(50);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// Produces the frames for a hub and consumes its updates.
pub(super) trait HubClient: Send + Sync + 'static {
    /// Reports whether the region currently has a hub.
    fn on_hub_lookup(&self, _has_hub: bool) {}

    /// Starts a new stream, on which the hub has no state yet.
    fn begin_stream(&self);

    /// Returns the frames to send now. If there are none, returns the longest time to wait for
    /// `wakeup`.
    fn frames(&self) -> Result<Vec<ToPresenceHub>, Option<Duration>>;

    /// Handles presence and privacy updates, keyed by watch number.
    fn on_changed(&self, users: Vec<(u32, Presence)>, privacy: Vec<(u32, Privacy)>);
}

/// Maintains the stream for as long as the mesh runs.
pub(super) async fn run(
    mesh: Mesh,
    region: RegionId,
    client: Arc<impl HubClient>,
    wakeup: Arc<Notify>,
) {
    let mut members = mesh.membership();
    let mut backoff = BACKOFF;
    loop {
        let found = placement::hub_of(&members.borrow_and_update(), region);
        let Some(hub) = found else {
            client.on_hub_lookup(false);
            if members.changed().await.is_err() {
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
                () = write(&*client, &wakeup, sender) => {}
                () = read(&*client, receiver, &mut backoff) => {}
            }
            tracing::debug!(%hub, "stream to the presence hub failed, reconnecting");
        };
        tokio::select! {
            () = serving => backoff.pause().await,
            () = wait_replaced(members.clone(), region, &hub) => {}
        }
    }
}

/// Waits until `hub` is no longer the hub of the region.
pub(super) async fn wait_replaced(
    mut members: watch::Receiver<Arc<Membership>>,
    region: RegionId,
    hub: &NodeId,
) {
    while placement::hub_of(&members.borrow_and_update(), region).as_ref() == Some(hub) {
        if members.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

async fn write(client: &impl HubClient, wakeup: &Notify, mut sender: Sender) {
    loop {
        match client.frames() {
            Ok(frames) => {
                if sender.send_all(frames.iter().map(ToPresenceHub::to_bytes)).await.is_err() {
                    return;
                }
                tokio::time::sleep(SEND_INTERVAL).await;
            }
            Err(Some(due)) => {
                let _ = tokio::time::timeout(due, wakeup.notified()).await;
            }
            Err(None) => wakeup.notified().await,
        }
    }
}

async fn read(client: &impl HubClient, mut receiver: Receiver, backoff: &mut Backoff) {
    while let Ok(Some(bytes)) = receiver.recv().await {
        backoff.reset();
        match FromPresenceHub::from_bytes(&bytes) {
            Ok(FromPresenceHub::Changed { users, privacy }) => client.on_changed(users, privacy),
            Ok(FromPresenceHub::Unsupported { kind }) => {
                tracing::warn!(kind, "the presence hub does not support a frame kind");
            }
            Ok(FromPresenceHub::Unknown(unknown)) => {
                tracing::debug!(
                    kind = unknown.kind,
                    "ignoring an unknown frame from a newer presence hub"
                );
            }
            Err(error) => {
                tracing::warn!(%error, "malformed frame from the presence hub, opening a new stream");
                return;
            }
        }
    }
}
