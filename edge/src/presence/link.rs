//! The streams to the presence hubs of one region. Each is reopened when it breaks. The full state
//! is resent on each new stream, so no update is lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh::{Mesh, Receiver, Sender};
use tasks::{Backoff, Tasks};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use wire::presence::{Presence, Privacy};
use wire::stream::{FromPresenceHub, Purpose, ToPresenceHub};
use wire::{NodeId, RegionId};

use super::outgoing::Outgoing;
use super::placement::{Ring, Rings};

/// The batching interval of a stream.
pub(super) const SEND_INTERVAL: Duration = Duration::from_millis(50);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// Produces the frames for a region's hubs and consumes their updates.
pub(super) trait HubClient: Send + Sync + 'static {
    fn on_ring(&self, ring: Ring);

    /// Calls [`Outgoing::begin_stream`].
    fn begin_stream(&self, hub: &NodeId, writer: Arc<Notify>);

    fn with_outgoing<T>(&self, access: impl FnOnce(&mut Outgoing) -> T) -> T;

    /// Handles presence and privacy updates, keyed by watch number.
    fn on_changed(&self, hub: &NodeId, users: Vec<(u32, Presence)>, privacy: Vec<(u32, Privacy)>);
}

/// Maintains a stream to each hub of a region for as long as the mesh runs.
pub(super) fn start(mesh: &Mesh, region: RegionId, client: Arc<impl HubClient>, tasks: &Tasks) {
    let (mut rings, mesh, spawner) = (Rings::new(mesh, region), mesh.clone(), tasks.clone());
    tasks.spawn_until_stop("presence", async move {
        let mut streams = BTreeMap::new();
        loop {
            let ring = rings.next().await;
            streams.retain(|hub, _| ring.hubs.contains(hub));
            client.on_ring(ring.clone());
            for hub in ring.hubs {
                streams.entry(hub.clone()).or_insert_with(|| {
                    let stream = maintain(mesh.clone(), hub, client.clone());
                    AbortOnDropHandle::new(spawner.spawn_until_stop("presence", stream))
                });
            }
        }
    });
}

async fn maintain(mesh: Mesh, hub: NodeId, client: Arc<impl HubClient>) {
    let mut backoff = BACKOFF;
    loop {
        if let Ok(channel) = mesh.open(&hub, Purpose::Presence).await {
            let (wakeup, (sender, receiver)) = (Arc::new(Notify::new()), channel.split());
            client.begin_stream(&hub, wakeup.clone());
            tokio::select! {
                () = write(&*client, &hub, &wakeup, sender) => {}
                () = read(&*client, &hub, receiver, &mut backoff) => {}
            }
            client.with_outgoing(|outgoing| outgoing.end_stream(&hub));
            tracing::debug!(%hub, "stream to a presence hub failed, reconnecting");
        }
        backoff.pause().await;
    }
}

async fn write(client: &impl HubClient, hub: &NodeId, wakeup: &Notify, mut sender: Sender) {
    loop {
        let frames = client.with_outgoing(|outgoing| outgoing.frames(hub));
        if frames.is_empty() {
            wakeup.notified().await;
        } else if sender.send_all(frames.iter().map(ToPresenceHub::to_bytes)).await.is_ok() {
            tokio::time::sleep(SEND_INTERVAL).await;
        } else {
            return;
        }
    }
}

async fn read(
    client: &impl HubClient,
    hub: &NodeId,
    mut receiver: Receiver,
    backoff: &mut Backoff,
) {
    while let Ok(Some(bytes)) = receiver.recv().await {
        backoff.reset();
        match FromPresenceHub::from_bytes(&bytes) {
            Ok(FromPresenceHub::Changed { users, privacy }) => {
                client.on_changed(hub, users, privacy)
            }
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
