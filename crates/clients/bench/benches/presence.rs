//! Measures the cost of presence at scale by running the production rules and frames in virtual
//! time. There are 200 edges in 5 regions and 100,000 users. Each user is watched by 20 others, and
//! 1 % of the users change state every second.
//!
//! `cargo bench -p hearth-bench -- presence`
//!
//! Prints the bytes per change and subscribed edge, and the delivery latency. The bytes are those
//! sent between machines: length-prefixed frames, plus one QUIC packet per write. As in the edge, a
//! stream is written immediately and then at most once per pacing interval.
//!
//! As a control, the same run also delivers the same changes without hubs. Each edge sends them
//! directly to every subscribed edge, with the same pacing and frames.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use conversation::presence::devices;
use conversation::presence::hub::{PresenceBatch, StreamId};
use conversation::presence::{Devices, Hub, Presence, Subscription, TenantUser};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use wire::stream::{FromPresenceHub, PRESENCE_USERS_PER_FRAME, ToPresenceHub};
use wire::{NodeId, RegionId, TenantId, UserId};

const REGIONS: usize = 5;
const EDGES: usize = 200;
const USERS: usize = 100_000;
/// Number of users that each user watches.
const WATCHED: usize = 20;
/// Fraction of the users who change state each second.
const CHANGING: f64 = 0.01;
/// One-way latency, in milliseconds.
const WITHIN_REGION_MS: u64 = 1;
const BETWEEN_REGIONS_MS: u64 = 80;
/// Pacing intervals, as in `edge::presence`.
const PACE_MS: u64 = 50;
const SPREAD_PACE_MS: u64 = 100;
/// Overhead per packet: IP and UDP headers, QUIC header and tag, stream frame header, and half an
/// acknowledgement.
const PACKET_BYTES: usize = 28 + 11 + 16 + 8 + 22;
const FRAME_HEAD_BYTES: usize = 4;
/// Warm-up time in which all users connect and subscribe before the measurement starts.
const SETTLE_MS: u64 = 8_000;
const MEASURED_MS: u64 = 10_000;

/// The receiver of presence updates.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Receiver {
    Edge(usize),
    /// The hub of the first region, receiving from the hub of the second.
    Hub(usize, usize),
}

enum Message {
    Request(usize, StreamId, ToPresenceHub),
    Response(Receiver, FromPresenceHub),
}

struct Edge {
    devices: Devices,
    subscription: Subscription,
}

#[derive(Default)]
struct Traffic {
    bytes: usize,
    packets: usize,
    latencies_ms: Vec<u64>,
}

impl Traffic {
    /// Counts one write, split into as many packets as its frames need.
    fn write(&mut self, frames_bytes: usize) {
        let packets = frames_bytes.div_ceil(1_200);
        self.bytes += frames_bytes + packets * PACKET_BYTES;
        self.packets += packets;
    }

    fn print(mut self, name: &str, changes: usize) {
        self.latencies_ms.sort_unstable();
        let (deliveries, bytes) = (self.latencies_ms.len(), self.bytes as f64);
        let percentile = |share: f64| self.latencies_ms[((deliveries - 1) as f64 * share) as usize];
        println!(
            "{name}: each change was delivered to {:.1} edges",
            deliveries as f64 / changes as f64
        );
        println!(
            "  {:.1} bytes per change and edge, {} packets",
            bytes / deliveries as f64,
            self.packets
        );
        println!("  delivered after {} ms (p50), {} ms (p99)", percentile(0.5), percentile(0.99));
    }
}

/// The control: a direct stream between every pair of edges.
#[derive(Default)]
struct WithoutHubs {
    watching: HashMap<TenantUser, BTreeSet<usize>>,
    /// Queued changes and their times, by sending and receiving edge.
    waiting: BTreeMap<(usize, usize), Vec<(u64, Presence)>>,
    ready: HashMap<(usize, usize), u64>,
    traffic: Traffic,
}

impl WithoutHubs {
    fn report_local(
        &mut self,
        from: usize,
        user: &TenantUser,
        (since_ms, presence): (u64, Presence),
    ) {
        for to in self.watching.get(user).into_iter().flatten() {
            self.waiting.entry((from, *to)).or_default().push((since_ms, presence));
        }
    }

    fn write(&mut self, now_ms: u64) {
        let Self { waiting, ready, traffic, .. } = self;
        waiting.retain(|&(from, to), changes| {
            if ready.get(&(from, to)).is_some_and(|ready| *ready > now_ms) {
                return true;
            }
            ready.insert((from, to), now_ms + PACE_MS);
            let is_same_region = region_of(from) == region_of(to);
            let one_way_ms = if is_same_region { WITHIN_REGION_MS } else { BETWEEN_REGIONS_MS };
            traffic
                .latencies_ms
                .extend(changes.iter().map(|(since, _)| now_ms + one_way_ms - since));
            if from != to {
                // Users are identified by subscription number, and each edge subscribes to about
                // ten thousand.
                let users =
                    changes.iter().map(|(since, presence)| (*since as u32 % 10_000, *presence));
                let frame = FromPresenceHub::Changed { users: users.collect(), privacy: vec![] };
                traffic.write(frame.to_bytes().len() + FRAME_HEAD_BYTES);
            }
            false
        });
    }
}

struct Mesh {
    now_ms: u64,
    edges: Vec<Edge>,
    hubs: Vec<Hub>,
    /// The subscriptions of each region's hub at every other hub.
    hub_subscriptions: BTreeMap<(usize, usize), Subscription>,
    /// Earliest time at which each stream may be written again.
    ready: HashMap<(usize, StreamId, bool), u64>,
    /// Streams for which a hub may have pending updates.
    touched: BTreeSet<(usize, StreamId)>,
    in_flight: BTreeMap<(u64, u64), Message>,
    sent: u64,
    changed: HashMap<TenantUser, (u64, Presence)>,
    traffic: Traffic,
    control: WithoutHubs,
}

fn region_of(edge: usize) -> usize {
    edge * REGIONS / EDGES
}

fn user(n: usize) -> TenantUser {
    (TenantId::new("demo").unwrap(), UserId::new(format!("user-{n}")).unwrap())
}

/// Returns the stream on which a hub serves an edge or the hub of another region.
fn stream(peer: Receiver) -> StreamId {
    StreamId(match peer {
        Receiver::Edge(edge) => edge as u64,
        Receiver::Hub(region, _) => (EDGES + region) as u64,
    })
}

/// Returns the peer on a stream of `hub`. This is the inverse of `stream`.
fn peer_of(hub: usize, stream: StreamId) -> Receiver {
    match usize::try_from(stream.0).unwrap() {
        edge if edge < EDGES => Receiver::Edge(edge),
        other => Receiver::Hub(other - EDGES, hub),
    }
}

impl Mesh {
    fn new() -> Self {
        let edge = |_| Edge { devices: Devices::default(), subscription: Subscription::default() };
        let mut hubs: Vec<Hub> = (0..REGIONS).map(|_| Hub::default()).collect();
        let mut hub_subscriptions = BTreeMap::new();
        let node: NodeId = "r1/edge/1".parse().unwrap();
        for edge in 0..EDGES {
            hubs[region_of(edge)].add_stream(stream(Receiver::Edge(edge)), node.clone(), true);
        }
        for local in 0..REGIONS {
            hubs[local].set_settled(true);
            for remote in (0..REGIONS).filter(|remote| *remote != local) {
                hubs[remote].add_stream(stream(Receiver::Hub(local, remote)), node.clone(), false);
                hub_subscriptions.insert((local, remote), Subscription::default());
            }
        }
        Self {
            now_ms: 0,
            edges: (0..EDGES).map(edge).collect(),
            hubs,
            hub_subscriptions,
            ready: HashMap::new(),
            touched: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            sent: 0,
            changed: HashMap::new(),
            traffic: Traffic::default(),
            control: WithoutHubs::default(),
        }
    }

    fn is_ready(&self, hub: usize, peer: Receiver, to_hub: bool) -> bool {
        self.ready.get(&(hub, stream(peer), to_hub)).is_none_or(|ready| *ready <= self.now_ms)
    }

    fn send(&mut self, hub: usize, peer: Receiver, messages: Vec<(Message, usize)>) {
        let to_hub = matches!(messages.first(), Some((Message::Request(..), _)));
        let (pace_ms, one_way_ms) = match peer {
            Receiver::Edge(_) if !to_hub => (SPREAD_PACE_MS, WITHIN_REGION_MS),
            Receiver::Edge(_) => (PACE_MS, WITHIN_REGION_MS),
            Receiver::Hub(..) => (PACE_MS, BETWEEN_REGIONS_MS),
        };
        let bytes: usize = messages.iter().map(|(_, bytes)| bytes + FRAME_HEAD_BYTES).sum();
        self.traffic.write(bytes);
        self.ready.insert((hub, stream(peer), to_hub), self.now_ms + pace_ms);
        for (message, _) in messages {
            self.sent += 1;
            self.in_flight.insert((self.now_ms + one_way_ms, self.sent), message);
        }
    }

    fn send_requests(&mut self, hub: usize, peer: Receiver, frames: Vec<ToPresenceHub>) {
        let requests = frames.into_iter().map(|frame| {
            let bytes = frame.to_bytes().len();
            (Message::Request(hub, stream(peer), frame), bytes)
        });
        let requests: Vec<_> = requests.collect();
        if !requests.is_empty() {
            self.send(hub, peer, requests);
        }
    }

    fn write(&mut self) {
        for edge in 0..EDGES {
            let (hub, peer) = (region_of(edge), Receiver::Edge(edge));
            if self.is_ready(hub, peer, true) {
                let Edge { devices, subscription } = &mut self.edges[edge];
                let due = devices.take_due(self.now_ms);
                for (user, presence, _) in &due {
                    if let Some((since, _)) = self.changed.get(user) {
                        self.control.report_local(edge, user, (*since, *presence));
                    }
                }
                let mut reports = due.into();
                let first_frame = (!VecDeque::is_empty(&reports))
                    .then(|| devices::next_report_frame(&mut reports, false));
                let frames = first_frame.into_iter().chain(subscription.next_frame()).collect();
                self.send_requests(hub, peer, frames);
            }
        }
        for (local, remote) in self.hub_subscriptions.keys().copied().collect::<Vec<_>>() {
            let peer = Receiver::Hub(local, remote);
            if self.is_ready(remote, peer, true) {
                let frame = self
                    .hub_subscriptions
                    .get_mut(&(local, remote))
                    .and_then(Subscription::next_frame);
                self.send_requests(remote, peer, frame.into_iter().collect());
            }
        }
        for hub in 0..REGIONS {
            let touched = self.hubs[hub].take_touched();
            self.touched.extend(touched.into_iter().map(|stream| (hub, stream)));
        }
        for (hub, to) in self.touched.clone() {
            let peer = peer_of(hub, to);
            if !self.is_ready(hub, peer, false) {
                continue;
            }
            let PresenceBatch { users, privacy } =
                self.hubs[hub].updates(to, PRESENCE_USERS_PER_FRAME);
            if users.is_empty() {
                self.touched.remove(&(hub, to));
                continue;
            }
            let frame = FromPresenceHub::Changed { users, privacy };
            let bytes = frame.to_bytes().len();
            self.send(hub, peer, vec![(Message::Response(peer, frame), bytes)]);
        }
    }

    fn deliver(&mut self) {
        while let Some(first) =
            self.in_flight.first_entry().filter(|next| next.key().0 <= self.now_ms)
        {
            match first.remove() {
                Message::Request(hub, from, frame) => self.handle_request(hub, from, frame),
                Message::Response(peer, FromPresenceHub::Changed { users, .. }) => {
                    self.handle_changes(peer, users)
                }
                Message::Response(..) => unreachable!("hubs only send changes"),
            }
        }
    }

    fn handle_request(&mut self, hub: usize, from: StreamId, frame: ToPresenceHub) {
        match frame {
            ToPresenceHub::Update { users, .. } => {
                users
                    .into_iter()
                    .for_each(|(user, presence)| self.hubs[hub].report_local(from, user, presence));
            }
            ToPresenceHub::Watch { users } => {
                let others = (0..REGIONS).filter(|other| *other != hub);
                let others: Vec<_> = others.collect();
                for (number, user) in users {
                    let regions = others.iter().map(|other| RegionId(*other as u16));
                    if self.hubs[hub].watch(from, number, user.clone(), regions) {
                        for other in &others {
                            self.hub_subscriptions
                                .get_mut(&(hub, *other))
                                .unwrap()
                                .watch(user.clone());
                        }
                    }
                }
            }
            _ => unreachable!("users never disconnect in this simulation"),
        }
    }

    fn handle_changes(&mut self, peer: Receiver, users: Vec<(u32, Presence)>) {
        match peer {
            Receiver::Edge(edge) => {
                for (number, presence) in users {
                    let user = self.edges[edge].subscription.user(number).unwrap();
                    if let Some((since, now)) = self.changed.get(user)
                        && *now == presence
                    {
                        self.traffic.latencies_ms.push(self.now_ms - since);
                    }
                }
            }
            Receiver::Hub(local, remote) => {
                let subscription = &self.hub_subscriptions[&(local, remote)];
                for (number, presence) in users {
                    let user = subscription.user(number).unwrap();
                    self.hubs[local].report_remote(RegionId(remote as u16), user, presence);
                }
            }
        }
    }

    fn run_until(&mut self, end_ms: u64, mut each_ms: impl FnMut(&mut Self)) {
        while self.now_ms < end_ms {
            each_ms(self);
            self.deliver();
            self.write();
            self.control.write(self.now_ms);
            self.now_ms += 1;
        }
    }
}

pub(crate) fn run() {
    let mut rng = SmallRng::seed_from_u64(1);
    let mut mesh = Mesh::new();
    for n in 0..USERS {
        let edge = &mut mesh.edges[n % EDGES];
        edge.devices.connect(&user(n), n as u64, 0);
        edge.devices.set_privacy(&user(n), Arc::default(), 0);
        for _ in 0..WATCHED {
            let watched = user(rng.random_range(0..USERS));
            mesh.control.watching.entry(watched.clone()).or_default().insert(n % EDGES);
            edge.subscription.watch(watched);
        }
    }
    mesh.run_until(SETTLE_MS, |_| {});
    println!("connecting and subscribing: {} bytes per user", mesh.traffic.bytes / USERS);
    mesh.traffic = Traffic::default();
    let mut states = vec![Presence::Online; USERS];
    let (mut changes, mut due) = (0, 0.0);
    let end_ms = SETTLE_MS + MEASURED_MS;
    mesh.run_until(end_ms, |mesh| {
        due += USERS as f64 * CHANGING / 1_000.0;
        while due >= 1.0 {
            due -= 1.0;
            let n = rng.random_range(0..USERS);
            let is_away = states[n] == Presence::Away;
            states[n] = if is_away { Presence::Online } else { Presence::Away };
            let now_ms = mesh.now_ms;
            mesh.changed.insert(user(n), (now_ms, states[n]));
            mesh.edges[n % EDGES].devices.set(&user(n), n as u64, states[n], (now_ms, now_ms));
            changes += 1;
        }
    });
    mesh.run_until(end_ms + 2_000, |_| {});
    println!("{changes} changes; a round trip between regions takes {} ms", 2 * BETWEEN_REGIONS_MS);
    mesh.traffic.print("with hubs", changes);
    mesh.control.traffic.print("control, direct streams between edges", changes);
}
