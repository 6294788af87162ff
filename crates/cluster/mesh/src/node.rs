//! The [`Mesh`] handle: startup, the public API and shutdown.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quinn::{Endpoint, TokioRuntime};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tasks::Tasks;
use telemetry::queue;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::task::TaskTracker;
use wire::NodeId;
use wire::stream::{Purpose, WorldDigests};

use crate::admission::Admission;
use crate::ca::Identity;
use crate::channel::Channel;
use crate::context::{ACCEPT_QUEUE, Arrival, CALL_QUEUE, NodeContext, RELAYED_MAX};
use crate::error::{OpenError, StartError};
use crate::gossip::Gossip;
use crate::gossip_handle::GossipHandle;
use crate::link::Link;
use crate::link_health;
use crate::membership::Membership;
use crate::open::{self, Route};
use crate::options::{MeshOptions, Timings};
use crate::path::Paths;
use crate::peer_feedback::PeerFeedback;
use crate::peer_table::PeerTable;
use crate::proof::IdentityError;
use crate::redundancy;
use crate::socket::{self, Mute};
use crate::tls::Tls;
use crate::wall_clock::WallClock;
use crate::{accept, clock_watch, codes, dial, review, transport};

/// A handle to this node's mesh. Cheap to clone. Dropping the last handle stops everything
/// silently, as in a crash. Use [`Mesh::shutdown`] to notify the peers.
#[derive(Clone)]
pub struct Mesh {
    handle: Arc<Handle>,
}

struct Handle {
    ctx: Arc<NodeContext>,
    arrivals: tokio::sync::Mutex<mpsc::Receiver<Arrival>>,
    report_arrivals: tokio::sync::Mutex<mpsc::Receiver<Arrival>>,
    call_arrivals: tokio::sync::Mutex<mpsc::Receiver<Arrival>>,
    mute: Mute,
}

/// The state of the link to one peer.
#[derive(Clone, Debug, PartialEq)]
pub struct LinkStatus {
    /// The node at the other end.
    pub peer: NodeId,
    /// Whether a direct connection is open and has received a packet recently.
    pub up: bool,
    /// The direct link's measured round-trip time.
    pub rtt: Option<Duration>,
    /// The fraction of this node's recent datagrams that the direct link lost, including those
    /// whose copy arrived.
    pub loss: Option<f64>,
    /// The direct link's congestion window, in bytes.
    pub window_bytes: Option<u64>,
    /// The relay that a new channel would try first. `None` if it would use the direct link or
    /// there is no route.
    pub relayed_via: Option<NodeId>,
}

impl Mesh {
    /// Binds the socket, joins the mesh, and runs until the last handle is dropped or
    /// [`Mesh::shutdown`] is called. Must be called within the tokio runtime that will drive it.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is left running after an error.
    pub fn start(options: MeshOptions) -> Result<Self, StartError> {
        let MeshOptions {
            node,
            identity,
            bind,
            advertise,
            net,
            peers,
            incarnation,
            secret,
            seed,
            timings,
            admission,
            world,
            offers,
        } = options;
        let tls = Tls::new(&node, identity)?;
        let secret = secret.unwrap_or_else(|| transport::secret_of(&node, &tls));
        let server = transport::server(&tls, &timings)?;
        let mute = Mute::default();
        let failed = |error| StartError::Bind { bind, error };
        let table = Arc::new(PeerTable::new(node.clone()));
        let udp = net.udp(bind).map_err(failed)?;
        let socket = socket::wrap(udp, mute.clone(), table.packet_filter()).map_err(failed)?;
        let paths = Paths::default();
        let (socket, send_copies) = redundancy::wrap(socket, paths.clone());
        let local = socket.local_addr().map_err(failed)?;
        let config = transport::endpoint(&secret, incarnation, seed);
        let endpoint = Endpoint::new_with_abstract_socket(
            config,
            Some(server),
            socket,
            Arc::new(TokioRuntime),
        )
        .map_err(failed)?;
        let tasks = Tasks::new("mesh");
        let (gossip, events) = GossipHandle::new();
        let (membership_out, membership) = watch::channel(Arc::default());
        let (arrival_tx, arrivals) = queue::channel("mesh_accept", ACCEPT_QUEUE);
        let (call_tx, calls) = queue::channel("mesh_accept", CALL_QUEUE);
        let (report_tx, reports) = queue::channel("mesh_accept", CALL_QUEUE);
        let ctx = Arc::new(NodeContext {
            peers: table,
            paths,
            node,
            incarnation,
            offers,
            addr: advertise.unwrap_or(local),
            transport: transport::transport(&timings),
            timings,
            admission: RwLock::new(Arc::new(admission)),
            world: watch::Sender::new(world),
            wall_clock: WallClock::new(),
            peer_feedback: PeerFeedback::default(),
            refusals: Mutex::default(),
            tls: RwLock::new(Arc::new(tls)),
            endpoint,
            net,
            gossip,
            draining: watch::Sender::default(),
            membership,
            arrivals: arrival_tx,
            report_arrivals: report_tx,
            call_arrivals: call_tx,
            relays: queue::semaphore("mesh_relays", RELAYED_MAX),
            rng: Mutex::new(StdRng::seed_from_u64(seed)),
            loopbacks: TaskTracker::new(),
            stop: tasks.stopping(),
            tasks,
        });
        let gossip = Gossip::new(ctx.clone(), membership_out, ctx.random());
        ctx.spawn("gossip", gossip.run(events));
        ctx.spawn("link health", link_health::watch(ctx.clone()));
        ctx.spawn("copies", send_copies);
        ctx.spawn("clock", clock_watch::watch(ctx.clone()));
        ctx.spawn("accept", accept::accept(ctx.clone()));
        for (peer, addr) in peers {
            dial::add_static(&ctx, &peer, &[addr]);
        }
        tracing::info!(node = %ctx.node, addr = %ctx.addr, incarnation, "mesh started");
        let (arrivals, report_arrivals) = (arrivals.into(), reports.into());
        let handle = Handle { ctx, arrivals, report_arrivals, call_arrivals: calls.into(), mute };
        Ok(Self { handle: Arc::new(handle) })
    }

    pub(crate) fn ctx(&self) -> &Arc<NodeContext> {
        &self.handle.ctx
    }

    /// Returns this node's id.
    #[must_use]
    pub fn node(&self) -> &NodeId {
        &self.ctx().node
    }

    /// Returns the address advertised to peers.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.ctx().addr
    }

    /// Adds a seed peer that is dialed indefinitely. For a known peer, replaces its configured
    /// address.
    pub fn add_peer(&self, node: &NodeId, addr: SocketAddr) {
        self.add_peer_at(node, &[addr]);
    }

    /// Like [`Mesh::add_peer`], for a peer with several addresses, which are tried in turn.
    pub fn add_peer_at(&self, node: &NodeId, addrs: &[SocketAddr]) {
        dial::add_static(self.ctx(), node, addrs);
    }

    /// Opens a channel to `peer`. Uses the direct link if it is healthy and not much slower than a
    /// relay, and otherwise relays through a third region. Opening on an established direct link
    /// takes no round trip. Times out after 8 s. Cancel safe: cancelling abandons the stream. A
    /// channel to this node itself stays in memory and is returned by its own [`Mesh::accept`].
    ///
    /// Success does not mean that the peer has accepted the channel. If the peer's accept queue is
    /// full, it resets the channel as busy. A channel for more than one call also breaks when a
    /// clearly better route exists, and should then be opened again.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open<'a>(
        &'a self,
        peer: &'a NodeId,
        purpose: Purpose,
    ) -> Pin<Box<dyn Future<Output = Result<Channel, OpenError>> + Send + 'a>> {
        // Boxed, so that the relay's TLS handshake is not compiled again in every calling crate.
        Box::pin(async move { open::open(self.ctx(), peer, &purpose).await })
    }

    /// Waits for the next incoming channel and returns it with the authenticated peer and its
    /// purpose. Returns `None` once the mesh has stopped. Cancel safe. Up to 16,384 channels are
    /// queued, and further ones are reset as busy.
    pub async fn accept(&self) -> Option<(NodeId, Purpose, Channel)> {
        let mut arrivals = self.handle.arrivals.lock().await;
        tokio::select! {
            () = self.ctx().stop.cancelled() => None,
            arrival = arrivals.recv() => arrival,
        }
    }

    /// Like [`Mesh::accept`], for channels with [`Purpose::Report`], which only this method
    /// returns.
    pub async fn accept_report(&self) -> Option<Channel> {
        let mut arrivals = self.handle.report_arrivals.lock().await;
        let (_, _, channel) = self.ctx().stop.run_until_cancelled(arrivals.recv()).await??;
        Some(channel)
    }

    /// Like [`Mesh::accept`], for channels with [`Purpose::Service`], which only this method
    /// returns.
    pub async fn accept_call(&self) -> Option<Channel> {
        let mut arrivals = self.handle.call_arrivals.lock().await;
        let (_, _, channel) = self.ctx().stop.run_until_cancelled(arrivals.recv()).await??;
        Some(channel)
    }

    /// Returns whether `node` handles calls to `service`, or `None` if there is no link to it.
    #[must_use]
    pub fn offers(&self, node: &NodeId, service: &str) -> Option<bool> {
        if node == self.node() {
            return Some(self.ctx().offers.has(service));
        }
        self.ctx().peers.link(node).map(|link| link.offers.has(service))
    }

    /// Returns a watch on the live nodes, including this one.
    #[must_use]
    pub fn membership(&self) -> watch::Receiver<Arc<Membership>> {
        self.ctx().membership.clone()
    }

    /// Replaces the certificate and trusted authorities for all future handshakes. Existing links
    /// stay up if the new authorities verify the peer's certificate, and are closed otherwise.
    ///
    /// # Errors
    /// Fails without changing anything if the identity is not this node's or cannot be used for
    /// TLS.
    pub fn renew(&self, identity: Identity) -> Result<(), IdentityError> {
        let ctx = self.ctx();
        let tls = Tls::new(&ctx.node, identity)?;
        let server = transport::server(&tls, &ctx.timings)?;
        *ctx.tls.write() = Arc::new(tls);
        ctx.endpoint.set_server_config(Some(server));
        tracing::info!(node = %ctx.node, "certificate renewed");
        review::recheck_links(ctx);
        Ok(())
    }

    /// Replaces the allowlist and revocation list. Closes the links to unlisted nodes and stops
    /// dialing them. Also closes links that were authenticated with a revoked certificate.
    pub fn set_admission(&self, admission: Admission) {
        let ctx = self.ctx();
        *ctx.admission.write() = Arc::new(admission);
        review::recheck_links(ctx);
    }

    /// Returns whether this node's region admits unlisted edges. [`Mesh::links`] omits those that
    /// have been down for a while.
    #[must_use]
    pub fn has_edge_pool(&self) -> bool {
        self.ctx().admission().edge_pools.contains(&self.node().region)
    }

    /// Updates this node's world and notifies the peers. The mesh ID does not change.
    pub fn set_world(&self, mut world: WorldDigests) {
        world.mesh_id = self.ctx().world.borrow().mesh_id;
        self.ctx().world.send_if_modified(|now| std::mem::replace(now, world.clone()) != world);
    }

    /// Returns a rejection message if more cores reject this node's mesh ID than share it. A node
    /// that has just started loses a tie. One that has run for a minute may have users, and never
    /// loses, however many cores are started with a wrong store.
    #[must_use]
    pub fn foreign_reason(&self, uptime: Duration) -> Option<String> {
        let is_new = uptime < Duration::from_secs(10);
        let is_established = uptime >= Duration::from_secs(60);
        let links = self.ctx().peers.links();
        let agreeing = links.iter().filter(|link| link.peer.role == wire::NodeRole::Core).count();
        let reasons = self.ctx().peer_feedback.foreign_reasons();
        let is_outnumbered = reasons.len() > agreeing + usize::from(!is_new);
        reasons.into_iter().next().filter(|_| is_outnumbered && !is_established)
    }

    /// Returns the world that this node announces to peers.
    #[must_use]
    pub fn world(&self) -> WorldDigests {
        self.ctx().world.borrow().clone()
    }

    /// Returns the connected peers whose world digest differs from this node's.
    #[must_use]
    pub fn world_mismatches(&self) -> Vec<NodeId> {
        let own_digest = self.ctx().world.borrow().digest;
        let links = self.ctx().peers.links();
        let others = links.iter().filter(|link| link.world().digest != own_digest);
        others.map(|link| link.peer.clone()).collect()
    }

    #[must_use]
    pub fn timings(&self) -> &Timings {
        &self.ctx().timings
    }

    /// Returns the wall clock, corrected against the peers' clocks.
    #[must_use]
    pub fn wall_clock(&self) -> WallClock {
        self.ctx().wall_clock.clone()
    }

    /// Returns the peers whose direct link has received a packet recently. On an isolated node,
    /// this list becomes empty before the first peer is declared dead.
    #[must_use]
    pub fn active_peers(&self) -> Vec<NodeId> {
        let links = self.ctx().peers.links();
        let active_peers = links.iter().filter(|link| link.is_recently_active());
        active_peers.map(|link| link.peer.clone()).collect()
    }

    /// Returns whether another core is reachable, directly or through a relay. Unlike the
    /// membership, this reacts immediately when this node itself is cut off.
    #[must_use]
    pub fn reaches_core(&self) -> bool {
        let is_core = |node: &NodeId| node.role == wire::NodeRole::Core;
        let is_usable = |link: &LinkStatus| link.up || link.relayed_via.is_some();
        // Planning all routes is expensive, and rarely needed.
        self.active_peers().iter().any(is_core)
            || self.links().iter().any(|link| is_core(&link.peer) && is_usable(link))
    }

    /// Resolves when `peer` drops out of the [active peers](Self::active_peers), which happens
    /// several round trips before it can be declared dead. Cancel safe.
    pub async fn wait_until_silent(&self, peer: &NodeId) {
        let peers = &self.ctx().peers;
        let is_active = || peers.link(peer).is_some_and(|link| link.is_recently_active());
        let mut changes = peers.changes();
        for wanted in [true, false] {
            while is_active() != wanted {
                // The peer table owns the sender, so this cannot fail.
                let _ = changes.changed().await;
            }
        }
    }

    /// Sends every peer false gossip that all other nodes are dead, draining or restarted, as an
    /// attacker with a stolen certificate could. For failure rehearsals.
    pub fn send_false_gossip(&self) {
        self.ctx().gossip.send_false_gossip();
    }

    /// Returns the peers that have recently declared this node dead. Empty if none has, or if they
    /// have since accepted its refutation.
    #[must_use]
    pub fn declared_dead_by(&self) -> Vec<NodeId> {
        self.ctx().peer_feedback.declared_dead_by()
    }

    /// Returns the peer's rejection message if this process is being rejected because a newer
    /// incarnation of the same node is running. Returns `None` as soon as any peer accepts it.
    #[must_use]
    pub fn superseded_reason(&self) -> Option<String> {
        let ctx = self.ctx();
        let is_linked = ctx.peers.links().iter().any(|link| link.is_healthy());
        ctx.peer_feedback.superseded_reason().filter(|_| !is_linked)
    }

    /// Returns when this node's certificate chain expires, in seconds since the Unix epoch.
    #[must_use]
    pub fn certificate_expiry(&self) -> u64 {
        self.ctx().tls().expires_at()
    }

    /// Announces to all nodes that this node has started or stopped draining.
    pub fn set_draining(&self, draining: bool) {
        self.ctx().draining.send_modify(|it| it.is_requested = draining);
    }

    /// Announces this node as draining because it cannot do its work, or ends that. The node drains
    /// while either this or [`Mesh::set_draining`] says so.
    pub fn set_stepped_down(&self, has_stepped_down: bool) {
        self.ctx().draining.send_modify(|it| it.has_stepped_down = has_stepped_down);
    }

    /// Returns the names of the mesh tasks that have panicked, oldest first. If there are any, the
    /// node should get no work.
    #[must_use]
    pub fn panicked(&self) -> Vec<&'static str> {
        self.ctx().tasks.panicked()
    }

    /// Returns the lowest round-trip time of the direct link to `node`, if there is one.
    #[must_use]
    pub fn min_rtt(&self, node: &NodeId) -> Option<Duration> {
        self.ctx().peers.link(node).map(|link| link.connection.min_rtt())
    }

    /// Returns the link status of every known peer, sorted by id.
    #[must_use]
    pub fn links(&self) -> Vec<LinkStatus> {
        let status = |peer: NodeId| {
            let routes = open::routes(self.ctx(), &peer)?;
            let relayed_via = match open::plan(&routes, true).into_iter().next() {
                Some(Route::Through(via)) => Some(via),
                _ => None,
            };
            let up = routes.direct.as_ref().is_some_and(|link| link.is_healthy());
            let link = routes.direct.as_deref();
            Some(LinkStatus {
                peer,
                up,
                rtt: link.map(Link::rtt),
                loss: link.map(|link| link.loss.lock().outbound()),
                window_bytes: link.map(|link| link.connection.stats().path.cwnd),
                relayed_via,
            })
        };
        self.ctx().peers.nodes().into_iter().filter_map(status).collect()
    }

    /// Leaves the mesh gracefully, so that peers remove this node immediately instead of suspecting
    /// it. Waits up to `deadline` for all channels to be dropped and their data to be acknowledged,
    /// then closes every link. Opening and accepting channels fails afterwards.
    pub async fn shutdown(&self, deadline: Duration) {
        let ctx = self.ctx();
        let end = Instant::now() + deadline;
        self.set_draining(true);
        let _ = timeout_at(end, ctx.gossip.leave()).await;
        let idle = async {
            for link in ctx.peers.links() {
                link.wait_unused().await;
            }
            ctx.loopbacks.close();
            ctx.loopbacks.wait().await;
        };
        let in_use = timeout_at(end, idle).await.is_err();
        ctx.endpoint.close(codes::SHUTDOWN, b"shutdown");
        ctx.tasks.stop(end.saturating_duration_since(Instant::now())).await;
        let _ = timeout_at(end, ctx.endpoint.wait_idle()).await;
        self.handle.mute.set();
        tracing::info!(node = %ctx.node, in_use, "mesh stopped");
    }

    /// Immediately stops sending and receiving, as in a power failure, so that peers only see
    /// timeouts. For failure rehearsals.
    pub fn crash(&self) {
        self.handle.mute.set();
        self.ctx().tasks.kill();
    }
}

impl std::fmt::Debug for Mesh {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mesh").field("node", self.node()).field("addr", &self.local_addr()).finish()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.mute.set();
        self.ctx.tasks.kill();
        self.ctx.endpoint.close(codes::ABORTED, b"");
    }
}
