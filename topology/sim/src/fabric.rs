//! The simulated network. It carries packets between the machines' kernels and applies the world's
//! delays, packet loss and partitions. Every packet sent is added to the run's hash.
//!
//! A partition drops datagrams but holds TCP segments until it heals, because a real kernel would
//! keep retransmitting them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use turmoil_net::{EnterGuard, HostId, KernelConfig, Net, Packet, Transport};
use wire::RegionId;
use xxhash_rust::xxh3::Xxh3;

/// Maximum number of segments held per partitioned link. Further segments are dropped, which breaks
/// their connection.
const HELD_MAX: usize = 4_096;
/// TCP retransmission timeout. It is longer than any round trip in a world.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(900);
/// Number of retransmissions after which TCP closes the connection.
const RETRANSMITS_MAX: u32 = 12;

/// The state of the link from one region to another, in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LinkState {
    /// Whether the link is partitioned.
    pub is_cut: bool,
    /// One-way delay.
    pub delay: Duration,
    /// Fraction of datagrams lost.
    pub loss: f64,
}

pub struct Fabric {
    guard: EnterGuard,
    now: Duration,
    regions: BTreeMap<IpAddr, RegionId>,
    links: BTreeMap<(RegionId, RegionId), LinkState>,
    disconnected: BTreeSet<IpAddr>,
    in_flight: BinaryHeap<Reverse<InFlightPacket>>,
    /// Delivery time of the last packet between two machines. Later packets never overtake it.
    last_due: BTreeMap<(IpAddr, IpAddr), Duration>,
    held: BTreeMap<(RegionId, RegionId), VecDeque<Packet>>,
    /// Number of packets that the machines have sent.
    sent: u64,
    /// Number of datagrams from and to each machine. Only the mesh uses them.
    datagrams: BTreeMap<IpAddr, u64>,
    /// Sequence number of the next queued packet. It orders packets that are due at the same time.
    next_sequence: u64,
    rng: SmallRng,
    hash: Xxh3,
    egress: Vec<Packet>,
}

struct InFlightPacket {
    due: Duration,
    sequence: u64,
    packet: Packet,
}

impl Fabric {
    /// Creates a network of `machines`, each given by its address and region.
    pub fn new(seed: u64, machines: &[(IpAddr, RegionId)], tick: Duration) -> (Self, Vec<HostId>) {
        let retransmit_ticks =
            u32::try_from(RETRANSMIT_DELAY.as_millis() / tick.as_millis().max(1))
                .unwrap_or(u32::MAX)
                .max(3);
        let config =
            KernelConfig::default().retx_threshold(retransmit_ticks).retx_max(RETRANSMITS_MAX);
        let mut net = Net::with_config(config);
        let hosts = machines.iter().map(|(ip, _)| net.add_host(*ip)).collect();
        let fabric = Self {
            guard: net.enter(),
            now: Duration::ZERO,
            regions: machines.iter().copied().collect(),
            links: BTreeMap::new(),
            disconnected: BTreeSet::new(),
            in_flight: BinaryHeap::new(),
            last_due: BTreeMap::new(),
            held: BTreeMap::new(),
            sent: 0,
            datagrams: BTreeMap::new(),
            next_sequence: 0,
            rng: SmallRng::seed_from_u64(seed),
            hash: Xxh3::new(),
            egress: Vec::new(),
        };
        (fabric, hosts)
    }

    /// Selects the machine whose kernel handles subsequent socket calls.
    pub fn set_current(&self, host: HostId) {
        self.guard.set_current(host);
    }

    /// Modifies the link from `a` to `b`. If a partition heals, the held segments are sent.
    pub fn update_link(&mut self, a: RegionId, b: RegionId, change: impl FnOnce(&mut LinkState)) {
        let link = self.links.entry((a, b)).or_default();
        change(link);
        if !link.is_cut {
            for packet in self.held.remove(&(a, b)).unwrap_or_default() {
                self.inject(packet);
            }
        }
    }

    /// Disconnects a machine from the network, or reconnects it.
    pub fn set_disconnected(&mut self, machine: IpAddr, is_disconnected: bool) {
        if is_disconnected {
            self.disconnected.insert(machine);
        } else {
            self.disconnected.remove(&machine);
        }
    }

    /// Adds data other than packets to the hash, such as client observations and faults.
    pub fn add_to_hash(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
    }

    /// Returns the current value of the hash.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.hash.digest()
    }

    /// Returns the number of packets sent, including those that were dropped.
    #[must_use]
    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// Returns the number of datagrams that were sent by or to a machine.
    #[must_use]
    pub fn datagrams(&self, machine: IpAddr) -> u64 {
        self.datagrams.get(&machine).copied().unwrap_or_default()
    }

    /// Advances the time and delivers due packets to the machines' kernels.
    pub fn deliver_until(&mut self, now: Duration) {
        self.now = now;
        while self.in_flight.peek().is_some_and(|Reverse(queued)| queued.due <= now) {
            let Some(Reverse(InFlightPacket { packet, .. })) = self.in_flight.pop() else { return };
            if self.is_disconnected(&packet) {
                continue;
            }
            let region_pair = self.region_pair(&packet);
            if region_pair.is_some_and(|pair| self.links.get(&pair).is_some_and(|link| link.is_cut))
            {
                self.hold(packet);
            } else {
                self.guard.deliver(packet);
            }
        }
    }

    /// Collects outgoing packets from the machines' kernels.
    pub fn collect(&mut self) {
        let mut egress = std::mem::take(&mut self.egress);
        self.guard.egress_all(&mut egress);
        for packet in egress.drain(..) {
            self.sent += 1;
            if matches!(packet.payload, Transport::Udp(_)) {
                for end in [packet.src, packet.dst] {
                    *self.datagrams.entry(end).or_default() += 1;
                }
            }
            self.hash_packet(&packet);
            if !self.is_disconnected(&packet) {
                self.inject(packet);
            }
        }
        self.egress = egress;
    }

    fn is_disconnected(&self, packet: &Packet) -> bool {
        !self.disconnected.is_empty()
            && (self.disconnected.contains(&packet.src) || self.disconnected.contains(&packet.dst))
    }

    /// Returns the packet's source and destination regions, or `None` if they are the same.
    fn region_pair(&self, packet: &Packet) -> Option<(RegionId, RegionId)> {
        let (from, to) = (*self.regions.get(&packet.src)?, *self.regions.get(&packet.dst)?);
        (from != to).then_some((from, to))
    }

    fn inject(&mut self, packet: Packet) {
        let link = self
            .region_pair(&packet)
            .and_then(|pair| self.links.get(&pair).copied())
            .unwrap_or_default();
        if link.is_cut {
            return self.hold(packet);
        }
        let is_datagram = matches!(packet.payload, Transport::Udp(_));
        if is_datagram && link.loss > 0.0 && self.rng.random::<f64>() < link.loss {
            return;
        }
        let last = self.last_due.entry((packet.src, packet.dst)).or_default();
        let due = (self.now + link.delay).max(*last);
        *last = due;
        self.in_flight.push(Reverse(InFlightPacket { due, sequence: self.next_sequence, packet }));
        self.next_sequence += 1;
    }

    fn hold(&mut self, packet: Packet) {
        if matches!(packet.payload, Transport::Udp(_)) {
            return;
        }
        let Some(region_pair) = self.region_pair(&packet) else { return };
        let held = self.held.entry(region_pair).or_default();
        if held.len() < HELD_MAX {
            held.push_back(packet);
        }
    }

    fn hash_packet(&mut self, packet: &Packet) {
        let hash = &mut self.hash;
        let (protocol, from, to, payload) = match &packet.payload {
            Transport::Udp(datagram) => {
                (17_u8, datagram.src_port, datagram.dst_port, &datagram.payload)
            }
            Transport::Tcp(segment) => {
                hash.update(&segment.seq.to_be_bytes());
                hash.update(&segment.ack.to_be_bytes());
                (6, segment.src_port, segment.dst_port, &segment.payload)
            }
        };
        hash.update(&u64::try_from(self.now.as_micros()).unwrap_or(u64::MAX).to_be_bytes());
        for end in [SocketAddr::new(packet.src, from), SocketAddr::new(packet.dst, to)] {
            match end.ip() {
                IpAddr::V4(ip) => hash.update(&ip.octets()),
                IpAddr::V6(ip) => hash.update(&ip.octets()),
            }
            hash.update(&end.port().to_be_bytes());
        }
        hash.update(&[protocol]);
        hash.update(payload);
    }
}

impl PartialEq for InFlightPacket {
    fn eq(&self, other: &Self) -> bool {
        (self.due, self.sequence) == (other.due, other.sequence)
    }
}

impl Eq for InFlightPacket {}

impl PartialOrd for InFlightPacket {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for InFlightPacket {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.due, self.sequence).cmp(&(other.due, other.sequence))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use turmoil_net::shim::tokio::net::UdpSocket;

    use super::*;

    #[test]
    fn each_packet_is_counted_once() {
        let (from, to) = (IpAddr::from([10, 1, 0, 1]), IpAddr::from([10, 2, 0, 1]));
        let machines = [(from, RegionId(1)), (to, RegionId(2))];
        let (mut fabric, hosts) = Fabric::new(1, &machines, Duration::from_millis(1));
        fabric.set_current(hosts[0]);
        let socket = UdpSocket::bind(SocketAddr::new(from, 7_000)).now_or_never().unwrap().unwrap();
        for _ in 0..3 {
            socket.try_send_to(b"ping", SocketAddr::new(to, 7_000)).unwrap();
        }
        fabric.collect();
        assert_eq!(fabric.sent(), 3);
    }
}
