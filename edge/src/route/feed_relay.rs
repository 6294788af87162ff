//! The stream to a shard's feed relay. When the owner is in another region, a core in this region
//! receives each change once and relays it to the local edges. If the shard commits by votes, that
//! core also has each message one round trip before the owner could send it. A point of presence
//! has no core, and uses a relay in another region only for that reason.
//!
//! [`RelayWatches`] decides what is watched there. When the relay fails, drains or is replaced, the
//! edge falls back to the owner and then connects to the next relay.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use mesh::Sender;
use shard_client::OwnerView;
use tasks::Backoff;
use tokio::sync::watch;
use topology::world::Fence;
use wire::stream::{FromOwner, Purpose, ToOwner};
use wire::{Durability, NodeId};

use super::Route;
use super::feed::{Feed, RelayWatches, Watches as _};
use super::link::{self, FRAMES_PER_FLUSH, Link};

/// Backoff between relay streams. The owner sends all changes in the meantime.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// The round-trip time to an owner from which the only edge of a region uses a relay. Below that,
/// the extra hop costs about as much as it saves.
const DISTANT_RTT: Duration = Duration::from_millis(15);

/// Runs as long as the stream to this owner.
pub(super) async fn run<F: Feed>(
    route: &Arc<Route<F>>,
    link: &Link<F>,
    owner: &NodeId,
    mut views: watch::Receiver<Arc<OwnerView>>,
) {
    let (world, mesh, shard) = (&route.env.world, &route.env.mesh, &link.shard);
    let region = world.feed_region(shard, owner.region, mesh.node().region);
    let saves_time = shard.durability == Durability::MultiRegion
        && world
            .zone(shard.zone)
            .is_some_and(|zone| zone.fence == Fence::Votes && zone.regions.contains(&region))
        && mesh.min_rtt(owner).is_some_and(|rtt| rtt >= DISTANT_RTT);
    let find = |view: &OwnerView| view.feed_relay(world, shard, owner, mesh.node(), saves_time);
    let mut backoff = BACKOFF;
    loop {
        let relay = find(&views.borrow_and_update());
        let Some(relay) = relay else {
            if views.changed().await.is_err() {
                return std::future::pending().await;
            }
            continue;
        };
        let is_replaced = |view: &Arc<OwnerView>| find(view).as_ref() != Some(&relay);
        let served = AtomicBool::new(false);
        tokio::select! {
            () = serve(route, link, owner, &relay, &served) => {}
            // This also resolves when the mesh stops.
            _ = views.wait_for(is_replaced) => {}
        }
        tracing::debug!(shard = %link.shard, %relay, "feed relay unavailable, falling back to the shard owner");
        link.interest(F::Watches::end_relay);
        if served.into_inner() {
            backoff.reset();
        }
        backoff.pause().await;
    }
}

async fn serve<F: Feed>(
    route: &Arc<Route<F>>,
    link: &Link<F>,
    owner: &NodeId,
    relay: &NodeId,
    served: &AtomicBool,
) {
    link.interest(F::Watches::begin_relay);
    while !link.interest(|interest| interest.has_frames_to_relay()) {
        link.relay_wakeup.notified().await;
    }
    let purpose = Purpose::Feed { shard: link.shard, owner: owner.clone() };
    let Ok(channel) = route.env.mesh.open(relay, purpose).await else { return };
    let (sender, receiver) = channel.split();
    tokio::select! {
        () = write(link, sender) => {}
        _ = link::read(route, link, receiver, served, handle) => {}
    }
}

async fn write<F: Feed>(link: &Link<F>, mut sender: Sender) {
    loop {
        let frames = link.interest(|interest| interest.frames_to_relay(FRAMES_PER_FLUSH));
        if frames.is_empty() {
            link.relay_wakeup.notified().await;
            continue;
        }
        if sender.send_all(frames.iter().map(ToOwner::to_bytes)).await.is_err() {
            return;
        }
    }
}

fn handle<F: Feed>(
    route: &Arc<Route<F>>,
    feed: &F,
    link: &Link<F>,
    frame: FromOwner,
    effects: &mut F::Effects,
) {
    match frame {
        FromOwner::Reply { rid, result } => {
            link.interest(|interest| interest.on_relay_response(rid, result));
        }
        // Watch at the owner, which reports the new home.
        FromOwner::Moved { conversation, .. } => {
            link.interest(|interest| interest.rewatch(&conversation));
        }
        // Request ids belong to the stream to the owner.
        FromOwner::Provisional { .. } => {}
        FromOwner::Feed { .. }
        | FromOwner::Signal(_)
        | FromOwner::Lagged { .. }
        | FromOwner::End(_)
        | FromOwner::Unsupported { .. }
        | FromOwner::Unknown(_) => link::handle(route, feed, link, frame, effects),
    }
}
