//! The table of known peers, with each peer's addresses, its active link and the links that it
//! reports.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wire::stream::REPORTED_LINKS_MAX;
use wire::{NodeId, NodeRole, RegionId};

use crate::link::Link;
use crate::packet_filter::PacketFilter;
use crate::routes::{Detour, RelayCandidate, RouteKind, detours};

/// Link reports older than this are ignored, because the reporting peer may have lost those links
/// since.
const REPORT_AGE_MAX: Duration = Duration::from_secs(4);
/// Maximum number of known nodes. Further nodes are ignored. A mesh has hundreds of nodes, so this
/// only guards against flooding.
pub const NODES_MAX: usize = 4096;

/// The peers of one node.
pub(crate) struct PeerTable {
    me: NodeId,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    /// Every link, including superseded ones, which stay open while a channel uses them.
    installed: Mutex<Vec<Weak<Link>>>,
    /// A counter that is incremented on every link change, to wake waiting tasks.
    changes: watch::Sender<u64>,
    /// Fires when a link becomes or stops being recently active, which peers must learn promptly.
    pub(crate) activity: watch::Sender<()>,
}

#[derive(Default)]
struct Peer {
    /// Whether an address has been recorded, which starts the peer's dial task.
    has_dial_task: bool,
    /// The addresses configured by the operator, sorted.
    static_addrs: Vec<SocketAddr>,
    /// The latest known incarnation and its address, learned through gossip or from the peer's
    /// hello.
    learned: Option<(u64, SocketAddr)>,
    link: Option<Arc<Link>>,
    /// The last link that was lost.
    lost: Option<Lost>,
    /// Number of failed dials since the last link was established.
    failures: u32,
    /// The error from the last failed dial.
    last_error: String,
    /// Notified to skip the backoff when a link is needed immediately.
    dial_now: Arc<Notify>,
    reported: BTreeMap<NodeId, Duration>,
    reported_at: Option<Instant>,
    /// Since when the peer reports that it no longer receives this node's packets.
    one_way_since: Option<Instant>,
    /// For each route, the token that breaks the channels that this node has opened on it.
    reroutes: BTreeMap<RouteKind, CancellationToken>,
}

/// Identifies a link that was lost.
#[derive(Clone, Copy)]
struct Lost {
    id: u64,
    incarnation: u64,
}

/// The result of installing a new link.
pub(crate) enum Installed {
    /// The new link is active. Contains the link that it replaced, if any.
    Active(Option<Arc<Link>>),
    /// The new link is active and replaced the contained link, which is known to be dead.
    ReplacedDead(Arc<Link>),
    /// The existing link stays active.
    Superseded,
}

/// The known routes to a peer.
pub(crate) struct Routes {
    pub(crate) direct: Option<Arc<Link>>,
    pub(crate) detours: Vec<Detour>,
    /// Whether a direct dial has failed or a direct link was lost.
    pub(crate) broken: bool,
    pub(crate) last_error: String,
}

impl PeerTable {
    pub(crate) fn new(me: NodeId) -> Self {
        Self {
            me,
            peers: Mutex::default(),
            installed: Mutex::default(),
            changes: watch::Sender::new(0),
            activity: watch::Sender::new(()),
        }
    }

    /// Returns a watch that fires on every future link change.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        let mut changes = self.changes.subscribe();
        changes.mark_unchanged();
        changes
    }

    pub(crate) fn notify_change(&self) {
        self.changes.send_modify(|n| *n += 1);
    }

    /// Sets a peer's configured addresses. Returns `true` if the peer is new.
    pub(crate) fn add_static(&self, node: &NodeId, addrs: &[SocketAddr]) -> bool {
        // A resolver may rotate them, which must not restart the attempts.
        let mut addrs = addrs.to_vec();
        addrs.sort_unstable();
        self.upsert(node, |peer| {
            if peer.static_addrs != addrs {
                peer.static_addrs = addrs;
                // The peer may have moved, so dial again without waiting.
                peer.failures = 0;
                peer.dial_now.notify_one();
            }
        })
    }

    /// Records the address advertised by an incarnation of the peer. Returns `true` if the peer is
    /// new.
    pub(crate) fn add_learned(&self, node: &NodeId, incarnation: u64, addr: SocketAddr) -> bool {
        self.upsert(node, |peer| {
            if peer.learned.is_none_or(|(known, _)| known < incarnation) {
                peer.learned = Some((incarnation, addr));
                peer.dial_now.notify_one();
            }
        })
    }

    fn upsert(&self, node: &NodeId, change: impl FnOnce(&mut Peer)) -> bool {
        if *node == self.me {
            return false;
        }
        let mut peers = self.peers.lock();
        let new = !peers.contains_key(node);
        if new && peers.len() >= NODES_MAX {
            tracing::warn!(node = %self.me, peer = %node, "peer table is full, ignoring this node");
            return false;
        }
        let peer = peers.entry(node.clone()).or_default();
        change(peer);
        !std::mem::replace(&mut peer.has_dial_task, true)
    }

    pub(crate) fn contains(&self, node: &NodeId) -> bool {
        self.peers.lock().contains_key(node)
    }

    /// Returns the number of known edges in `region`.
    pub(crate) fn edge_count(&self, region: RegionId) -> usize {
        let peers = self.peers.lock();
        peers.keys().filter(|node| (node.region, node.role) == (region, NodeRole::Edge)).count()
    }

    /// Returns whether a core with a healthy link has recently reported its own link to `node`.
    pub(crate) fn is_linked_to_a_core(&self, node: &NodeId) -> bool {
        self.peers.lock().iter().any(|(id, peer)| id.role == NodeRole::Core && peer.reports(node))
    }

    /// Returns all peers with their addresses.
    pub(crate) fn addresses(&self) -> Vec<(NodeId, SocketAddr)> {
        self.peers
            .lock()
            .iter()
            .filter_map(|(node, peer)| Some((node.clone(), peer.address(0)?)))
            .collect()
    }

    /// Returns the address for the next dial. Attempts cycle through the learned address and the
    /// configured ones.
    pub(crate) fn address(&self, node: &NodeId) -> Option<SocketAddr> {
        self.peers.lock().get(node).and_then(|peer| peer.address(peer.failures))
    }

    /// Returns the signal that requests an immediate dial to `node`.
    pub(crate) fn dial_signal(&self, node: &NodeId) -> Arc<Notify> {
        self.peers.lock().get(node).map(|peer| peer.dial_now.clone()).unwrap_or_default()
    }

    /// Returns whether any known peer has this IP address.
    pub(crate) fn is_known(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        self.peers.lock().values().flat_map(Peer::addresses).any(|it| it.ip().to_canonical() == ip)
    }

    /// Returns a filter that exempts the addresses in this table.
    pub(crate) fn packet_filter(self: &Arc<Self>) -> PacketFilter {
        // The table's links own the socket, so a strong reference would form a cycle.
        let table = Arc::downgrade(self);
        PacketFilter::new(move |ip| table.upgrade().is_some_and(|table| table.is_known(ip)))
    }

    /// Removes a peer that is no longer admitted.
    pub(crate) fn remove(&self, node: &NodeId) {
        self.peers.lock().remove(node);
        self.notify_change();
    }

    /// Returns the active link to `node`.
    pub(crate) fn link(&self, node: &NodeId) -> Option<Arc<Link>> {
        self.peers.lock().get(node)?.link.clone()
    }

    /// Runs `work` on the [rerouting](crate::reroute) tokens of a known peer.
    pub(crate) fn with_reroutes<T>(
        &self,
        node: &NodeId,
        work: impl FnOnce(&mut BTreeMap<RouteKind, CancellationToken>) -> T,
    ) -> Option<T> {
        self.peers.lock().get_mut(node).map(|peer| work(&mut peer.reroutes))
    }

    /// Returns the id of the last lost link to `node`.
    pub(crate) fn last_lost_id(&self, node: &NodeId) -> Option<u64> {
        self.peers.lock().get(node)?.lost.map(|lost| lost.id)
    }

    /// Returns all active links.
    pub(crate) fn links(&self) -> Vec<Arc<Link>> {
        self.peers.lock().values().filter_map(|peer| peer.link.clone()).collect()
    }

    /// Returns all links that are open, whether active or superseded.
    pub(crate) fn open_links(&self) -> Vec<Arc<Link>> {
        let mut installed = self.installed.lock();
        installed.retain(|link| link.strong_count() > 0);
        let links = installed.iter().filter_map(Weak::upgrade);
        links.filter(|link| link.connection.close_reason().is_none()).collect()
    }

    /// Records a failed dial. Returns `true` for the first failure since the last link, which is
    /// the one to log.
    pub(crate) fn on_dial_failed(&self, node: &NodeId, error: String) -> bool {
        let first = self.peers.lock().get_mut(node).is_some_and(|peer| {
            peer.failures = peer.failures.saturating_add(1);
            peer.last_error = error;
            peer.failures == 1
        });
        self.notify_change();
        first
    }

    /// Chooses between a new link and the active one. `lost` is the id of the link that the dialer
    /// reported as lost.
    pub(crate) fn install(&self, link: &Arc<Link>, lost: Option<u64>) -> Installed {
        self.installed.lock().push(Arc::downgrade(link));
        let mut peers = self.peers.lock();
        let peer = peers.entry(link.peer.clone()).or_default();
        if let Some(active) = &peer.link
            && active.connection.close_reason().is_none()
            && !replaces(&LinkPriority::of(link), &LinkPriority::of(active), lost)
        {
            return Installed::Superseded;
        }
        let replaced = peer.link.replace(link.clone());
        peer.failures = 0;
        peer.last_error.clear();
        peer.reported.remove(&self.me);
        peer.one_way_since = None;
        drop(peers);
        self.notify_change();
        match replaced {
            Some(dead) if dead.incarnation != link.incarnation || lost == Some(dead.id) => {
                Installed::ReplacedDead(dead)
            }
            replaced => Installed::Active(replaced),
        }
    }

    /// Records the loss of a link. Returns `true` if it was the active link.
    pub(crate) fn on_link_lost(&self, link: &Arc<Link>) -> bool {
        let was_active = self.peers.lock().get_mut(&link.peer).is_some_and(|peer| {
            let was_active =
                peer.link.as_ref().is_some_and(|was_active| Arc::ptr_eq(was_active, link));
            if was_active {
                peer.link = None;
                peer.lost = Some(Lost { id: link.id, incarnation: link.incarnation });
                peer.reported_at = None;
            }
            was_active
        });
        self.notify_change();
        was_active
    }

    /// Removes a peer that is known only through gossip. Returns `false` if the peer has a link or
    /// a configured address. A pooled edge has one only if it used to be listed, so that is ignored.
    pub(crate) fn forget(&self, node: &NodeId, is_pooled: bool) -> bool {
        let mut peers = self.peers.lock();
        let removable = peers
            .get(node)
            .is_some_and(|peer| peer.link.is_none() && (is_pooled || peer.static_addrs.is_empty()));
        if removable {
            peers.remove(node);
        }
        removable
    }

    /// Builds the link report for `to`: our links that received a packet recently, with their
    /// [costs](Link::cost) in microseconds. A one-way link is reported only to its own peer.
    pub(crate) fn report(&self, to: &NodeId) -> Vec<(NodeId, u32)> {
        let peers = self.peers.lock();
        let others =
            peers.iter().filter(|(node, peer)| *node != to && peer.one_way_since.is_none());
        let listed = peers.get_key_value(to).into_iter().chain(others);
        let links = listed.filter_map(|(_, peer)| peer.active_link());
        let report = links.map(|link| {
            (link.peer.clone(), u32::try_from(link.cost().as_micros()).unwrap_or(u32::MAX))
        });
        report.take(REPORTED_LINKS_MAX).collect()
    }

    /// Records a peer's report of its healthy links. Returns whether one of them is gone.
    pub(crate) fn on_report(&self, from: &NodeId, links: Vec<(NodeId, u32)>) -> bool {
        let mut peers = self.peers.lock();
        let Some(peer) = peers.get_mut(from) else { return false };
        let links = links.into_iter().map(|(node, us)| (node, Duration::from_micros(us.into())));
        let before = std::mem::replace(&mut peer.reported, links.collect());
        peer.reported_at = Some(Instant::now());
        let was_one_way = peer.one_way_since.is_some();
        if peer.reported.contains_key(&self.me) {
            peer.one_way_since = None;
        } else if before.contains_key(&self.me) {
            peer.one_way_since = peer.reported_at;
            if let Some(link) = &peer.link {
                link.silence.lock().on_silence_reported(Instant::now());
            }
        }
        if was_one_way != peer.one_way_since.is_some() {
            self.activity.send_replace(());
        }
        before.keys().any(|node| !peer.reported.contains_key(node))
    }

    /// Returns whether the link to every known peer is active in both directions.
    pub(crate) fn are_all_active(&self) -> bool {
        let peers = self.peers.lock();
        peers.values().all(|peer| peer.active_link().is_some() && peer.one_way_since.is_none())
    }

    /// See [`crate::silence_clock::SilenceClock::grace_factor`].
    pub(crate) fn grace_factor(&self, node: &NodeId) -> u32 {
        self.link(node).map_or(1, |link| link.silence.lock().grace_factor())
    }

    /// Returns whether the link to `node` shows that it is at worst slow: the link is healthy in
    /// both directions, or has repeatedly recovered. If another peer reaches `node`, a one-way link
    /// suffices, because the lost packets are then this node's fault.
    pub(crate) fn is_presumed_alive(&self, node: &NodeId) -> bool {
        if self.grace_factor(node) > 1 {
            return true;
        }
        let peers = self.peers.lock();
        peers.get(node).is_some_and(|peer| {
            peer.is_healthy() && (peer.one_way_since.is_none() || is_reported(&peers, node))
        })
    }

    /// Returns the peer incarnations whose link is silent, lost or one-way for `one_way_max`, and
    /// to which no other peer reports a link. Returns nothing if this node has several peers and no
    /// working link at all, because it may itself be isolated.
    pub(crate) fn silent_peers(&self, one_way_max: Duration) -> Vec<(NodeId, u64)> {
        let peers = self.peers.lock();
        let works = |peer: &Peer| {
            peer.is_healthy() && peer.one_way_since.is_none_or(|at| at.elapsed() < one_way_max)
        };
        let silent = peers.iter().filter_map(|(node, peer)| match &peer.link {
            Some(_) if works(peer) => None,
            Some(link) => Some((node, link.incarnation)),
            None => peer.lost.map(|lost| (node, lost.incarnation)),
        });
        let silent: Vec<_> = silent.collect();
        if silent.is_empty() || (peers.len() > 1 && !peers.values().any(works)) {
            return Vec::new();
        }
        let unreachable = silent.into_iter().filter(|(node, _)| !is_reported(&peers, node));
        unreachable.map(|(node, incarnation)| (node.clone(), incarnation)).collect()
    }

    /// Returns the routes to `target`, or `None` if it is unknown. `is_draining` returns whether a
    /// node is draining.
    pub(crate) fn routes(
        &self,
        target: &NodeId,
        is_draining: impl Fn(&NodeId) -> bool,
    ) -> Option<Routes> {
        let peers = self.peers.lock();
        let peer = peers.get(target)?;
        let legs = peers.iter().filter_map(|(via, relay)| {
            let link = relay.link.as_ref().filter(|link| link.is_healthy())?;
            let from_relay = *relay.reported.get(target).filter(|_| relay.has_reported())?;
            Some(RelayCandidate {
                via: via.clone(),
                to_relay: link.cost(),
                from_relay,
                draining: is_draining(via),
            })
        });
        Some(Routes {
            direct: peer.link.clone(),
            detours: detours(self.me.region, target, legs),
            broken: peer.failures > 0 || peer.lost.is_some(),
            last_error: peer.last_error.clone(),
        })
    }

    /// Returns the ids of all known peers.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.peers.lock().keys().cloned().collect()
    }
}

impl Peer {
    fn active_link(&self) -> Option<&Arc<Link>> {
        self.link.as_ref().filter(|link| link.is_recently_active())
    }

    fn is_healthy(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.is_healthy())
    }

    /// Returns whether the peer has sent a link report recently.
    fn has_reported(&self) -> bool {
        self.reported_at.is_some_and(|at| at.elapsed() < REPORT_AGE_MAX)
    }

    fn reports(&self, node: &NodeId) -> bool {
        self.is_healthy() && self.has_reported() && self.reported.contains_key(node)
    }

    fn address(&self, attempt: u32) -> Option<SocketAddr> {
        let index = (attempt as usize).checked_rem(self.addresses().count())?;
        self.addresses().nth(index)
    }

    fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        // If the peer is on another machine, its loopback address would lead back to this one.
        let is_elsewhere = self.static_addrs.iter().any(|addr| !net::is_local(addr.ip()));
        let learned = self.learned.map(|(_, addr)| addr);
        let learned = learned.filter(|addr| !(is_elsewhere && net::is_local(addr.ip())));
        let others = self.static_addrs.iter().copied().filter(move |addr| Some(*addr) != learned);
        learned.into_iter().chain(others)
    }
}

/// Returns whether a peer with a healthy link has recently reported its own link to `node`.
fn is_reported(peers: &BTreeMap<NodeId, Peer>, node: &NodeId) -> bool {
    peers.values().any(|peer| peer.reports(node))
}

/// The properties that decide between two links to the same peer. Both ends must reach the same
/// decision from them.
struct LinkPriority {
    id: u64,
    incarnation: u64,
    dialled_by_smaller: bool,
    is_healthy: bool,
}

impl LinkPriority {
    fn of(link: &Link) -> Self {
        Self {
            id: link.id,
            incarnation: link.incarnation,
            dialled_by_smaller: link.dialled_by_smaller,
            is_healthy: link.is_healthy(),
        }
    }
}

/// Returns whether a new link replaces the active one. A higher incarnation of the peer wins,
/// unless it has gone silent, because it may be an earlier run with a faster clock. A link whose
/// dialer reports the active one as lost wins too. Otherwise both nodes dialed at the same time, and
/// the link dialed by the smaller id wins.
fn replaces(new: &LinkPriority, active: &LinkPriority, lost: Option<u64>) -> bool {
    if new.incarnation != active.incarnation {
        return new.incarnation > active.incarnation || !active.is_healthy;
    }
    lost == Some(active.id) || new.dialled_by_smaller || !active.dialled_by_smaller
}

#[cfg(test)]
mod tests {
    use super::*;

    fn priority(id: u64, incarnation: u64, dialled_by_smaller: bool) -> LinkPriority {
        LinkPriority { id, incarnation, dialled_by_smaller, is_healthy: true }
    }

    #[test]
    fn simultaneous_dials_keep_the_link_of_the_smaller_id_in_either_order() {
        let (smaller, larger) = (priority(1, 1, true), priority(2, 1, false));
        assert!(replaces(&smaller, &larger, None));
        assert!(!replaces(&larger, &smaller, None));
    }

    #[test]
    fn a_new_link_wins_if_its_dialer_reports_the_active_link_as_lost() {
        let (active, new) = (priority(1, 1, true), priority(2, 1, false));
        assert!(replaces(&new, &active, Some(1)));
        assert!(
            !replaces(&new, &active, Some(77)),
            "the dialer lost an older link, so this is a simultaneous dial"
        );
    }

    #[test]
    fn the_higher_incarnation_wins_unless_it_is_silent() {
        let silent = LinkPriority { is_healthy: false, ..priority(1, 2, true) };
        assert!(replaces(&priority(2, 1, false), &silent, None));
        assert!(replaces(&priority(2, 2, false), &priority(1, 1, true), None));
        assert!(!replaces(&priority(2, 1, true), &priority(1, 2, false), Some(1)));
    }

    #[test]
    fn static_and_learned_addresses_alternate_and_the_newer_incarnation_wins() {
        let peers = PeerTable::new("r1/core/1".parse().unwrap());
        let peer: NodeId = "r2/core/1".parse().unwrap();
        let [configured, first, second] =
            [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        assert!(peers.address(&peer).is_none());
        assert!(peers.add_static(&peer, &[configured]));
        assert_eq!(peers.address(&peer), Some(configured));
        assert!(!peers.add_learned(&peer, 5, first));
        assert_eq!(peers.address(&peer), Some(first));
        peers.add_learned(&peer, 4, configured);
        assert_eq!(
            peers.address(&peer),
            Some(first),
            "the address of an older incarnation is ignored"
        );
        peers.add_learned(&peer, 6, second);
        assert_eq!(peers.address(&peer), Some(second));
        assert!(peers.on_dial_failed(&peer, "no answer".to_owned()));
        assert_eq!(peers.address(&peer), Some(configured));
        assert!(!peers.on_dial_failed(&peer, "no answer".to_owned()));
        assert_eq!(peers.address(&peer), Some(second));
    }

    #[test]
    fn every_address_of_a_remote_peer_is_dialed_except_an_announced_local_one() {
        for announced in ["127.0.1.1:7400", "0.0.0.0:7400", "[::1]:7400"] {
            let peers = PeerTable::new("r1/core/1".parse().unwrap());
            let peer: NodeId = "r2/core/1".parse().unwrap();
            let configured = [1, 2, 3].map(|host| SocketAddr::from(([10, 0, 0, host], 7400)));
            peers.add_learned(&peer, 1, announced.parse().unwrap());
            let mut resolved = configured;
            for expected in configured.iter().cycle().take(6) {
                resolved.rotate_left(1);
                peers.add_static(&peer, &resolved);
                assert_eq!(peers.address(&peer), Some(*expected));
                peers.on_dial_failed(&peer, "no answer".to_owned());
            }
        }
    }

    #[test]
    fn only_a_report_that_omits_an_earlier_link_withdraws_it() {
        let [me, peer, a, b] = [1, 2, 3, 4].map(|n| format!("r{n}/core/1").parse().unwrap());
        let peers = PeerTable::new(me);
        peers.add_static(&peer, &[SocketAddr::from(([127, 0, 0, 1], 1))]);
        let report = |node: &NodeId| peers.on_report(&peer, vec![(node.clone(), 1)]);
        assert_eq!([&a, &a, &b].map(report), [false, false, true]);
    }

    #[test]
    fn a_node_is_not_added_to_its_own_peer_table() {
        let me: NodeId = "r1/core/1".parse().unwrap();
        let peers = PeerTable::new(me.clone());
        assert!(!peers.add_static(&me, &[SocketAddr::from(([127, 0, 0, 1], 1))]));
        assert!(peers.nodes().is_empty());
    }
}
