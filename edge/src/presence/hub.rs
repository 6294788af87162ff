//! The presence hub of a region. Every edge serves hub streams on request, because its peers may
//! learn that it is the hub before it does.
//!
//! The hub receives presence from the edges of its region, and from the hubs of other regions for
//! the users that its edges watch. [`Hub`] decides which streams get each update.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use conversation::presence::hub::{PresenceBatch, StreamId};
use conversation::presence::{Hub, Presence, Privacy, Subscription};
use mesh::{Channel, Mesh, Receiver, Sender};
use parking_lot::Mutex;
use tasks::Tasks;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use topology::World;
use wire::stream::{FromPresenceHub, PRESENCE_USERS_PER_FRAME, ToPresenceHub};
use wire::{NodeId, NodeRole, RegionId, TenantId};

use super::{link, placement};
use crate::mutants;

/// How long the edges have to report their users to a new hub. Until then, the hub reports no user
/// as offline.
const SETTLE: Duration = Duration::from_secs(2);
/// The batching interval for edges of the same region, which receive most of the updates.
const LOCAL_SEND_INTERVAL: Duration = Duration::from_millis(100);
/// How long the presence from a broken stream is kept, unless its edge is declared dead.
const RECONNECT_GRACE: Duration = Duration::from_secs(5);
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
    /// The subscriptions at the other regions that have a live edge.
    subscriptions: BTreeMap<RegionId, Subscription>,
    /// Notified when there is something to send to a region.
    wakeups: BTreeMap<RegionId, Arc<Notify>>,
}

impl HubService {
    pub(super) fn start(node: NodeId, world: Arc<World>, mesh: Mesh, tasks: &Tasks) -> Arc<Self> {
        let others = world.regions.iter().map(|region| region.id);
        let others: Vec<_> = others.filter(|region| *region != node.region).collect();
        let wakeups = others.iter().map(|region| (*region, Arc::default())).collect();
        let state = Mutex::new(State { wakeups, ..State::default() });
        let service = Arc::new(Self { node, world, mesh: mesh.clone(), state });
        for region in others {
            let wakeups = service.state.lock().wakeups[&region].clone();
            let client = Arc::new(RemoteRegion { region, service: service.clone() });
            tasks.spawn_until_stop("presence", link::run(mesh.clone(), region, client, wakeups));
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

    /// See [`Hub::forget`].
    pub(super) fn forget(&self, is_due: impl Fn(&conversation::presence::TenantUser, u64) -> bool) {
        self.state.lock().hub.forget(is_due);
    }

    /// Tracks whether this edge is the hub, and lets it report users as offline after [`SETTLE`].
    async fn settle(self: Arc<Self>) {
        let region = self.node.region;
        let mut members = self.mesh.membership();
        loop {
            let hub = placement::hub_of(&members.borrow_and_update(), region);
            if hub.as_ref() == Some(&self.node) {
                let replaced = link::wait_replaced(members.clone(), region, &self.node);
                let serving = async {
                    tokio::time::sleep(SETTLE).await;
                    self.update(|state| state.hub.set_settled(true));
                    std::future::pending::<()>().await;
                };
                tokio::select! {
                    () = replaced => {}
                    () = serving => {}
                }
                self.update(|state| state.hub.set_settled(false));
            } else if members.changed().await.is_err() {
                return;
            }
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
    fn watch(
        &mut self,
        world: &World,
        stream: StreamId,
        number: u32,
        user: conversation::presence::TenantUser,
    ) {
        let regions: Vec<RegionId> = self
            .subscriptions
            .keys()
            .copied()
            .filter(|at| placement::may_serve(world, *at, &user.0))
            .collect();
        if self.hub.watch(stream, number, user.clone(), regions.iter().copied()) {
            for region in regions {
                self.subscribe(region, &user);
            }
        }
    }

    fn subscribe(&mut self, region: RegionId, user: &conversation::presence::TenantUser) {
        if let Some(subscription) = self.subscriptions.get_mut(&region) {
            subscription.watch(user.clone());
            self.wakeups[&region].notify_one();
        }
    }

    /// Unsubscribes at the other regions from a user that no local edge watches any more.
    fn unsubscribe(&mut self, user: &conversation::presence::TenantUser) {
        for (region, subscription) in &mut self.subscriptions {
            subscription.unwatch(user);
            self.wakeups[region].notify_one();
        }
    }
}

/// The client of another region's hub.
struct RemoteRegion {
    region: RegionId,
    service: Arc<HubService>,
}

impl link::HubClient for RemoteRegion {
    fn on_hub_lookup(&self, has_hub: bool) {
        let Self { region, service } = self;
        service.update(|state| {
            if !has_hub {
                state.subscriptions.remove(region);
                state.hub.region_down(*region);
            } else if !state.subscriptions.contains_key(region) {
                state.subscriptions.insert(*region, Subscription::default());
                let may_serve =
                    |tenant: &TenantId| placement::may_serve(&service.world, *region, tenant);
                for user in state.hub.region_up(*region, may_serve) {
                    state.subscribe(*region, &user);
                }
            }
        });
    }

    fn begin_stream(&self) {
        if let Some(subscription) = self.service.state.lock().subscriptions.get_mut(&self.region) {
            subscription.begin_stream();
        }
    }

    fn frames(&self) -> Result<Vec<ToPresenceHub>, Option<Duration>> {
        let frame = self
            .service
            .state
            .lock()
            .subscriptions
            .get_mut(&self.region)
            .and_then(Subscription::next_frame);
        frame.map(|frame| vec![frame]).ok_or(None)
    }

    fn on_changed(&self, users: Vec<(u32, Presence)>, privacy: Vec<(u32, Privacy)>) {
        self.service.update(|state| {
            let Some(subscription) = state.subscriptions.get(&self.region) else { return };
            for (number, privacy) in privacy {
                if let Some(user) = subscription.user(number) {
                    state.hub.set_privacy(user, privacy);
                }
            }
            for (number, presence) in users {
                if let Some(user) = subscription.user(number) {
                    state.hub.report_remote(self.region, user, presence);
                }
            }
        });
    }
}
