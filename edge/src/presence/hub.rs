//! This edge's presence hub. It serves every user that a stream names, because its peers may learn
//! of a change of the ring before it does.
//!
//! The hub receives presence from the edges of its region, and from the hubs of other regions for
//! the users that its edges watch. [`Hub`] decides which streams get each update.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use conversation::presence::hub::{PresenceBatch, StreamId};
use conversation::presence::{Hub, Presence, Privacy, TenantUser, slot_of};
use mesh::{Channel, Mesh, Receiver, Sender};
use parking_lot::Mutex;
use tasks::Tasks;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use topology::World;
use wire::stream::{FromPresenceHub, PRESENCE_USERS_PER_FRAME, ToPresenceHub};
use wire::{NodeId, NodeRole, RegionId, TenantId};

use super::outgoing::Outgoing;
use super::placement::{Ring, Rings};
use super::{link, placement};
use crate::mutants;

/// How long the edges have to report their users to their new hub. Until then, it reports none of
/// them as offline.
const SETTLE: Duration = Duration::from_secs(2);
/// The batching interval for edges of the same region, which receive most of the updates.
const LOCAL_SEND_INTERVAL: Duration = Duration::from_millis(100);
/// How long the presence from a broken stream is kept, unless its edge is declared dead.
pub(super) const RECONNECT_GRACE: Duration = Duration::from_secs(5);
/// Maximum number of watches per stream. Further users appear offline.
const WATCHES_MAX: usize = 1_000_000;

pub(super) struct HubService {
    node: NodeId,
    world: Arc<World>,
    mesh: Mesh,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    hub: Hub,
    streams: HashMap<StreamId, Arc<Notify>>,
    /// Cancels the latest stream of each node.
    latest: HashMap<NodeId, CancellationToken>,
    last_stream_id: u64,
    /// The subscriptions at the other regions.
    remote: BTreeMap<RegionId, Outgoing>,
}

impl HubService {
    pub(super) fn start(node: NodeId, world: Arc<World>, mesh: Mesh, tasks: &Tasks) -> Arc<Self> {
        let others = world.regions.iter().map(|region| region.id);
        let others: Vec<_> = others.filter(|region| *region != node.region).collect();
        let remote = others.iter().map(|region| (*region, Outgoing::default())).collect();
        let state = Mutex::new(State { remote, ..State::default() });
        let service = Arc::new(Self { node, world, mesh, state });
        for region in others {
            let client = Arc::new(RemoteRegion { region, service: service.clone() });
            link::start(&service.mesh, region, client, tasks);
        }
        tasks.spawn_until_stop("presence", service.clone().settle());
        service
    }

    /// Modifies the state and wakes the affected streams.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        for stream in state.hub.take_touched() {
            if let Some(writer) = state.streams.get(&stream) {
                writer.notify_one();
            }
        }
        result
    }

    pub(super) fn user_count(&self) -> usize {
        self.state.lock().hub.user_count()
    }

    /// See [`Hub::forget`].
    pub(super) fn forget(&self, is_due: impl Fn(&TenantUser, u64) -> bool) {
        self.state.lock().hub.forget(is_due);
    }

    /// Lets the hub report users as offline once they have been in its share for [`SETTLE`].
    async fn settle(self: Arc<Self>) {
        let mut rings = Rings::new(&self.mesh, self.node.region);
        let (mut hubs, mut share, mut settled) = (0, Vec::new(), Vec::new());
        loop {
            tokio::select! {
                biased;
                ring = rings.next() => {
                    let before = std::mem::replace(&mut share, ring.share_of(&self.node));
                    // Another hub may have seen these users since this one did.
                    self.forget(|user, _| before.get(slot_of(user)) == Some(&false));
                    settled = settled.iter().zip(&share).map(|(was, is)| *was && *is).collect();
                    // An edge that returns from a partition has users to report.
                    if std::mem::replace(&mut hubs, ring.hubs.len()) < hubs {
                        settled.clear();
                    }
                }
                () = tokio::time::sleep(SETTLE), if settled != share => settled.clone_from(&share),
            }
            self.update(|state| state.hub.set_settled(settled.clone()));
        }
    }

    /// Serves an edge until its stream ends, then keeps its presence for [`RECONNECT_GRACE`].
    pub(super) async fn serve(self: Arc<Self>, peer: NodeId, channel: Channel) {
        if peer.role != NodeRole::Edge {
            tracing::warn!(%peer, "rejected a presence stream from a node that is not an edge");
            return;
        }
        let (writer, replaced) = (Arc::new(Notify::new()), CancellationToken::new());
        let stream = {
            let mut state = self.state.lock();
            // Each node has one stream, so a new one replaces the previous one.
            if let Some(previous) = state.latest.insert(peer.clone(), replaced.clone()) {
                previous.cancel();
            }
            state.last_stream_id += 1;
            let stream = StreamId(state.last_stream_id);
            state.hub.add_stream(stream, peer.clone(), peer.region == self.node.region);
            state.streams.insert(stream, writer.clone());
            stream
        };
        let is_local = peer.region == self.node.region;
        let interval = if is_local { LOCAL_SEND_INTERVAL } else { link::SEND_INTERVAL };
        let (sender, receiver) = channel.split();
        tokio::select! {
            () = self.write(stream, &writer, sender, interval) => {}
            () = self.read(stream, &peer, receiver) => {}
            () = replaced.cancelled() => {}
        }
        self.update(|state| {
            state.streams.remove(&stream);
            for user in state.hub.end_stream(stream) {
                state.unsubscribe(&user);
            }
        });
        let mut members = self.mesh.membership();
        let died = members.wait_for(|members| !members.is_alive(&peer));
        let _ = tokio::time::timeout(RECONNECT_GRACE, died).await;
        if !mutants::is_active("stale-presence-kept") {
            self.update(|state| state.hub.remove_stream(stream));
        }
    }

    async fn write(
        &self,
        stream: StreamId,
        writer: &Notify,
        mut sender: Sender,
        interval: Duration,
    ) {
        loop {
            let updates = self.state.lock().hub.updates(stream, PRESENCE_USERS_PER_FRAME);
            if updates == PresenceBatch::default() {
                writer.notified().await;
                continue;
            }
            let PresenceBatch { users, privacy } = updates;
            let frame = FromPresenceHub::Changed { users, privacy };
            if sender.send(frame.to_bytes()).await.is_err() {
                return;
            }
            tokio::time::sleep(interval).await;
        }
    }

    async fn read(&self, stream: StreamId, peer: &NodeId, mut receiver: Receiver) {
        while let Ok(Some(bytes)) = receiver.recv().await {
            match ToPresenceHub::from_bytes(&bytes) {
                Ok(frame) => self.on_frame(stream, peer, frame),
                Err(error) => {
                    tracing::warn!(%error, %peer, "malformed presence frame, closing the stream");
                    return;
                }
            }
        }
    }

    fn on_frame(&self, stream: StreamId, peer: &NodeId, frame: ToPresenceHub) {
        let may_serve = |tenant: &TenantId| placement::may_serve(&self.world, peer.region, tenant);
        let is_local = peer.region == self.node.region;
        self.update(|state| match frame {
            ToPresenceHub::Update { users, is_all, privacy } => {
                // Apply the privacy settings before the presence is published.
                for (index, privacy) in privacy {
                    let local_entry = users.get(index as usize).filter(|_| is_local);
                    if let Some((user, _)) = local_entry.filter(|(user, _)| may_serve(&user.0)) {
                        state.hub.set_privacy(user, privacy);
                    }
                }
                for (user, presence) in users.into_iter().filter(|(user, _)| may_serve(&user.0)) {
                    state.hub.report_local(stream, user, presence);
                }
                if is_all && !mutants::is_active("stale-presence-kept") {
                    state.hub.complete_snapshot(stream);
                }
            }
            ToPresenceHub::Watch { users } => {
                let room = WATCHES_MAX.saturating_sub(state.hub.watch_count(stream));
                for (number, user) in
                    users.into_iter().filter(|(_, user)| may_serve(&user.0)).take(room)
                {
                    state.watch(&self.world, stream, number, user);
                }
            }
            ToPresenceHub::Unwatch { users } => {
                for number in users {
                    if let Some(user) = state.hub.unwatch(stream, number) {
                        state.unsubscribe(&user);
                    }
                }
            }
            ToPresenceHub::Unsupported { kind } => {
                tracing::warn!(kind, %peer, "an edge does not support a presence frame kind");
            }
            ToPresenceHub::Unknown(unknown) => {
                tracing::debug!(kind = unknown.kind, %peer, "ignoring an unknown frame from a newer edge");
            }
        });
    }
}

impl State {
    fn watch(&mut self, world: &World, stream: StreamId, number: u32, user: TenantUser) {
        let mut remote: Vec<_> = self.remote.iter_mut().collect();
        remote.retain(|(region, outgoing)| {
            !outgoing.ring().hubs.is_empty() && placement::may_serve(world, **region, &user.0)
        });
        if self.hub.watch(stream, number, user.clone(), remote.iter().map(|(region, _)| **region)) {
            remote.into_iter().for_each(|(_, outgoing)| outgoing.watch(user.clone()));
        }
    }

    /// Unsubscribes at the other regions from a user that no local edge watches any more.
    fn unsubscribe(&mut self, user: &TenantUser) {
        self.remote.values_mut().for_each(|outgoing| outgoing.unwatch(user));
    }
}

/// The client of another region's hubs.
struct RemoteRegion {
    region: RegionId,
    service: Arc<HubService>,
}

impl link::HubClient for RemoteRegion {
    fn on_ring(&self, ring: Ring) {
        let Self { region, service } = self;
        service.update(|State { hub, remote, .. }| {
            let (outgoing, is_down) = (remote.entry(*region).or_default(), ring.hubs.is_empty());
            let was_down = outgoing.set_ring(ring).hubs.is_empty();
            if is_down {
                hub.region_down(*region);
            } else if was_down {
                let may_serve =
                    |tenant: &TenantId| placement::may_serve(&service.world, *region, tenant);
                hub.region_up(*region, may_serve).into_iter().for_each(|it| outgoing.watch(it));
            }
        });
    }

    fn begin_stream(&self, hub: &NodeId, writer: Arc<Notify>) {
        self.with_outgoing(|outgoing| outgoing.begin_stream(hub, writer, std::iter::empty()));
    }

    fn with_outgoing<T>(&self, access: impl FnOnce(&mut Outgoing) -> T) -> T {
        access(self.service.state.lock().remote.entry(self.region).or_default())
    }

    fn on_changed(&self, from: &NodeId, users: Vec<(u32, Presence)>, privacy: Vec<(u32, Privacy)>) {
        self.service.update(|State { hub, remote, .. }| {
            let outgoing = &remote[&self.region];
            for (number, privacy) in privacy {
                if let Some(user) = outgoing.user(from, number) {
                    hub.set_privacy(user, privacy);
                }
            }
            for (number, presence) in users {
                if let Some(user) = outgoing.user(from, number) {
                    hub.report_remote(self.region, user, presence);
                }
            }
        });
    }
}
