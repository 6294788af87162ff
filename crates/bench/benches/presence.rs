//! What presence costs at scale: the production rules and frames of 200 edges in 5 regions on
//! virtual time, with 100,000 users who each are watched by 20 others, and of whom one in a hundred
//! changes every second.
//!
//! `cargo bench -p hearth-bench -- presence`
//!
//! Prints the bytes per change and edge that wants it, and how late the edges hear. Counted is what
//! travels between machines: frames with their length, and for every write one packet of QUIC.
//! Streams are written as the edges do it: at once, then not again before their pace.
//!
//! The control hears the same changes in the same run, without hubs: each edge tells each other one
//! that wants them, at the same pace, in the same frames.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use conversation::presence::devices;
use conversation::presence::hub::{News, StreamId};
use conversation::presence::{Devices, Hub, Presence, Subscription, TenantUser};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use wire::stream::{FromPresenceHub, PRESENCE_USERS_PER_FRAME, ToPresenceHub};
use wire::{NodeId, RegionId, TenantId, UserId};

const REGIONS: usize = 5;
const EDGES: usize = 200;
const USERS: usize = 100_000;
/// Others whom a user watches.
const WATCHED: usize = 20;
/// Share of the users who change in a second.
const CHANGING: f64 = 0.01;
/// One way, milliseconds.
const WITHIN_REGION_MS: u64 = 1;
const BETWEEN_REGIONS_MS: u64 = 80;
/// As in `edge::presence`.
const PACE_MS: u64 = 50;
const SPREAD_PACE_MS: u64 = 100;
/// IP, UDP, QUIC with its tag, and the head of a stream's frame; half an acknowledgement.
const PACKET_BYTES: usize = 28 + 11 + 16 + 8 + 22;
const FRAME_HEAD_BYTES: usize = 4;
/// Everybody comes and asks; then it is measured.
const SETTLE_MS: u64 = 8_000;
const MEASURED_MS: u64 = 10_000;

/// Who hears.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum At {
    Edge(usize),
    /// The hub of a region hears from the hub of another.
    Hub(usize, usize),
}

enum Message {
    Asked(usize, StreamId, ToPresenceHub),
    Answered(At, FromPresenceHub),
}

struct Edge {
    devices: Devices,
    asked: Subscription,
}

#[derive(Default)]
struct Counted {
    bytes: usize,
    packets: usize,
    late_ms: Vec<u64>,
}

impl Counted {
    /// One write: its frames in one packet, or in as many as they need.
    fn write(&mut self, frames_bytes: usize) {
        let packets = frames_bytes.div_ceil(1_200);
        self.bytes += frames_bytes + packets * PACKET_BYTES;
        self.packets += packets;
    }

    fn print(mut self, name: &str, changes: usize) {
        self.late_ms.sort_unstable();
        let (heard, bytes) = (self.late_ms.len(), self.bytes as f64);
        let at = |share: f64| self.late_ms[((heard - 1) as f64 * share) as usize];
        println!("{name}: each change heard by {:.1} edges", heard as f64 / changes as f64);
        println!("  {:.1} bytes a change and edge, {} packets", bytes / heard as f64, self.packets);
        println!("  heard after {} ms (p50), {} ms (p99)", at(0.5), at(0.99));
    }
}

/// The control: a stream from each edge to each other one.
#[derive(Default)]
struct WithoutHubs {
    watching: HashMap<TenantUser, BTreeSet<usize>>,
    /// By the edges at both ends: changes with their times.
    waiting: BTreeMap<(usize, usize), Vec<(u64, Presence)>>,
    ready: HashMap<(usize, usize), u64>,
    counted: Counted,
}

impl WithoutHubs {
    fn tell(&mut self, from: usize, user: &TenantUser, (since_ms, how): (u64, Presence)) {
        for to in self.watching.get(user).into_iter().flatten() {
            self.waiting.entry((from, *to)).or_default().push((since_ms, how));
        }
    }

    fn write(&mut self, now_ms: u64) {
        let Self { waiting, ready, counted, .. } = self;
        waiting.retain(|&(from, to), changes| {
            if ready.get(&(from, to)).is_some_and(|ready| *ready > now_ms) {
                return true;
            }
            ready.insert((from, to), now_ms + PACE_MS);
            let is_near = region_of(from) == region_of(to);
            let way_ms = if is_near { WITHIN_REGION_MS } else { BETWEEN_REGIONS_MS };
            counted.late_ms.extend(changes.iter().map(|(since, _)| now_ms + way_ms - since));
            if from != to {
                // Each edge has asked about some ten thousand users, by number.
                let users = changes.iter().map(|(since, how)| (*since as u32 % 10_000, *how));
                let frame = FromPresenceHub::Changed { users: users.collect(), privacy: vec![] };
                counted.write(frame.to_bytes().len() + FRAME_HEAD_BYTES);
            }
            false
        });
    }
}

struct Mesh {
    now_ms: u64,
    edges: Vec<Edge>,
    hubs: Vec<Hub>,
    /// What the hub of a region asks each other one.
    between: BTreeMap<(usize, usize), Subscription>,
    /// By stream: when it may be written again.
    ready: HashMap<(usize, StreamId, bool), u64>,
    /// Streams for which a hub may have news.
    touched: BTreeSet<(usize, StreamId)>,
    flying: BTreeMap<(u64, u64), Message>,
    sent: u64,
    changed: HashMap<TenantUser, (u64, Presence)>,
    counted: Counted,
    control: WithoutHubs,
}

fn region_of(edge: usize) -> usize {
    edge * REGIONS / EDGES
}

fn user(n: usize) -> TenantUser {
    (TenantId::new("demo").unwrap(), UserId::new(format!("user-{n}")).unwrap())
}

/// The stream on which a hub hears an edge, or the hub of another region.
fn stream(at: At) -> StreamId {
    StreamId(match at {
        At::Edge(edge) => edge as u64,
        At::Hub(region, _) => (EDGES + region) as u64,
    })
}

/// The inverse, at that hub.
fn reader(hub: usize, stream: StreamId) -> At {
    match usize::try_from(stream.0).unwrap() {
        edge if edge < EDGES => At::Edge(edge),
        other => At::Hub(other - EDGES, hub),
    }
}

impl Mesh {
    fn new() -> Self {
        let edge = |_| Edge { devices: Devices::default(), asked: Subscription::default() };
        let mut hubs: Vec<Hub> = (0..REGIONS).map(|_| Hub::default()).collect();
        let mut between = BTreeMap::new();
        let node: NodeId = "r1/edge/1".parse().unwrap();
        for edge in 0..EDGES {
            hubs[region_of(edge)].begin(stream(At::Edge(edge)), node.clone(), true);
        }
        for here in 0..REGIONS {
            hubs[here].settle(true);
            for there in (0..REGIONS).filter(|there| *there != here) {
                hubs[there].begin(stream(At::Hub(here, there)), node.clone(), false);
                between.insert((here, there), Subscription::default());
            }
        }
        Self {
            now_ms: 0,
            edges: (0..EDGES).map(edge).collect(),
            hubs,
            between,
            ready: HashMap::new(),
            touched: BTreeSet::new(),
            flying: BTreeMap::new(),
            sent: 0,
            changed: HashMap::new(),
            counted: Counted::default(),
            control: WithoutHubs::default(),
        }
    }

    fn is_ready(&self, hub: usize, at: At, to_hub: bool) -> bool {
        self.ready.get(&(hub, stream(at), to_hub)).is_none_or(|ready| *ready <= self.now_ms)
    }

    fn send(&mut self, hub: usize, at: At, messages: Vec<(Message, usize)>) {
        let to_hub = matches!(messages.first(), Some((Message::Asked(..), _)));
        let (pace_ms, way_ms) = match at {
            At::Edge(_) if !to_hub => (SPREAD_PACE_MS, WITHIN_REGION_MS),
            At::Edge(_) => (PACE_MS, WITHIN_REGION_MS),
            At::Hub(..) => (PACE_MS, BETWEEN_REGIONS_MS),
        };
        let bytes: usize = messages.iter().map(|(_, bytes)| bytes + FRAME_HEAD_BYTES).sum();
        self.counted.write(bytes);
        self.ready.insert((hub, stream(at), to_hub), self.now_ms + pace_ms);
        for (message, _) in messages {
            self.sent += 1;
            self.flying.insert((self.now_ms + way_ms, self.sent), message);
        }
    }

    fn ask(&mut self, hub: usize, at: At, frames: Vec<ToPresenceHub>) {
        let asked = frames.into_iter().map(|frame| {
            let bytes = frame.to_bytes().len();
            (Message::Asked(hub, stream(at), frame), bytes)
        });
        let asked: Vec<_> = asked.collect();
        if !asked.is_empty() {
            self.send(hub, at, asked);
        }
    }

    fn write(&mut self) {
        for edge in 0..EDGES {
            let (hub, at) = (region_of(edge), At::Edge(edge));
            if self.is_ready(hub, at, true) {
                let Edge { devices, asked } = &mut self.edges[edge];
                let due = devices.take_due(self.now_ms);
                for (user, how, _) in &due {
                    if let Some((since, _)) = self.changed.get(user) {
                        self.control.tell(edge, user, (*since, *how));
                    }
                }
                let mut told = due.into();
                let tell = (!VecDeque::is_empty(&told)).then(|| devices::tell(&mut told, false));
                let frames = tell.into_iter().chain(asked.frame()).collect();
                self.ask(hub, at, frames);
            }
        }
        for (here, there) in self.between.keys().copied().collect::<Vec<_>>() {
            let at = At::Hub(here, there);
            if self.is_ready(there, at, true) {
                let frame = self.between.get_mut(&(here, there)).and_then(Subscription::frame);
                self.ask(there, at, frame.into_iter().collect());
            }
        }
        for hub in 0..REGIONS {
            let touched = self.hubs[hub].take_touched();
            self.touched.extend(touched.into_iter().map(|stream| (hub, stream)));
        }
        for (hub, to) in self.touched.clone() {
            let at = reader(hub, to);
            if !self.is_ready(hub, at, false) {
                continue;
            }
            let News { users, privacy } = self.hubs[hub].news(to, PRESENCE_USERS_PER_FRAME);
            if users.is_empty() {
                self.touched.remove(&(hub, to));
                continue;
            }
            let frame = FromPresenceHub::Changed { users, privacy };
            let bytes = frame.to_bytes().len();
            self.send(hub, at, vec![(Message::Answered(at, frame), bytes)]);
        }
    }

    fn deliver(&mut self) {
        while let Some(first) = self.flying.first_entry().filter(|next| next.key().0 <= self.now_ms)
        {
            match first.remove() {
                Message::Asked(hub, from, frame) => self.asked(hub, from, frame),
                Message::Answered(at, FromPresenceHub::Changed { users, .. }) => {
                    self.heard(at, users)
                }
                Message::Answered(..) => unreachable!("hubs only tell changes"),
            }
        }
    }

    fn asked(&mut self, hub: usize, from: StreamId, frame: ToPresenceHub) {
        match frame {
            ToPresenceHub::Update { users, .. } => {
                users.into_iter().for_each(|(user, how)| self.hubs[hub].tell(from, user, how));
            }
            ToPresenceHub::Watch { users } => {
                let others = (0..REGIONS).filter(|other| *other != hub);
                let others: Vec<_> = others.collect();
                for (number, user) in users {
                    let regions = others.iter().map(|other| RegionId(*other as u16));
                    if self.hubs[hub].watch(from, number, user.clone(), regions) {
                        for other in &others {
                            self.between.get_mut(&(hub, *other)).unwrap().watch(user.clone());
                        }
                    }
                }
            }
            _ => unreachable!("nobody leaves"),
        }
    }

    fn heard(&mut self, at: At, users: Vec<(u32, Presence)>) {
        match at {
            At::Edge(edge) => {
                for (number, how) in users {
                    let user = self.edges[edge].asked.user(number).unwrap();
                    if let Some((since, now)) = self.changed.get(user)
                        && *now == how
                    {
                        self.counted.late_ms.push(self.now_ms - since);
                    }
                }
            }
            At::Hub(here, there) => {
                let asked = &self.between[&(here, there)];
                for (number, how) in users {
                    let user = asked.user(number).unwrap();
                    self.hubs[here].hear(RegionId(there as u16), user, how);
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
        edge.devices.come(&user(n), n as u64, 0);
        edge.devices.allow(&user(n), Arc::default(), 0);
        for _ in 0..WATCHED {
            let watched = user(rng.random_range(0..USERS));
            mesh.control.watching.entry(watched.clone()).or_default().insert(n % EDGES);
            edge.asked.watch(watched);
        }
    }
    mesh.run_until(SETTLE_MS, |_| {});
    println!("everybody came and asked: {} bytes a user", mesh.counted.bytes / USERS);
    mesh.counted = Counted::default();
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
    mesh.counted.print("with hubs", changes);
    mesh.control.counted.print("control, each edge tells each other", changes);
}
