//! Builds the components of an edge, lowest layer first, and spawns their tasks.

use std::sync::Arc;
use std::time::Instant;

use mesh::Mesh;
use region_cache::RegionCache;
use shard_client::OwnerView;
use tasks::Tasks;
use topology::World;
use wire::NodeId;

use crate::admission::Admission;
use crate::admission::shedding::Shedding;
use crate::app_audit::AppAudit;
use crate::auth::Auth;
use crate::auth::erased::ErasedUsers;
use crate::auth::issuers::Fetch;
use crate::client::registry::Registry;
use crate::client::typing::HttpTyping;
use crate::delivery::dispatcher::Dispatcher;
use crate::env::{EdgeUrls, Env, MqttAddress};
use crate::listener::proxies::Proxies;
use crate::listener::tls::Tls;
use crate::listener::{self, Listener, Protocol};
use crate::options::Limits;
use crate::presence::Presences;
use crate::region::{self, Region};
use crate::send_metrics::SendMetrics;
use crate::session::{Sessions, erasure, peers, revocation};
use crate::shared::{Backups, Origins, Shared};
use crate::sign_in::SignIns;
use crate::user_info::UserInfo;
use crate::{api, maintenance, transport};

/// The node-level resources that [`crate::Edge::start`] needs.
pub struct EdgeContext {
    /// The ID of this edge.
    pub node: NodeId,
    /// The regions, zones and tenants.
    pub world: Arc<World>,
    /// This node's handle to the mesh.
    pub mesh: Mesh,
    /// The socket that clients connect to.
    pub listener: net::Listener,
    /// The listener for MQTT over TCP or TLS. MQTT over WebSocket needs none.
    pub mqtt: Option<MqttListener>,
    /// The edges that clients are redirected to when this one drains or may not serve them.
    pub edges: EdgeUrls,
}

/// The MQTT listener of an edge. It uses the same certificate and proxies as the HTTP listener.
pub struct MqttListener {
    /// The socket that clients connect to.
    pub socket: net::Listener,
    /// Finds the listeners of the edges that clients are redirected to.
    pub address_of: MqttAddress,
}

/// The configuration of an edge.
pub struct EdgeOptions {
    /// The TLS configuration, or `None` for plain HTTP.
    pub tls: Option<Tls>,
    /// The trusted proxies.
    pub proxies: Proxies,
    /// The URL that clients use: `http://host:port` or `https://host`, without a trailing slash.
    pub public_url: String,
    /// Verifies client tokens.
    pub verifier: Arc<auth::Verifier>,
    /// Fetches keys from identity providers. Without it, only the configured keys are trusted.
    pub fetch: Option<Fetch>,
    /// The web client, served at `/`.
    pub web: static_files::Bundle,
    /// The origins that CORS and WebSocket upgrades allow.
    pub origins: Origins,
    /// All configured edges, including those that are down. The web client may connect to them.
    pub configured_edges: EdgeUrls,
    /// The state that `GET /v1/backups` reports. That of other zones is read from their stores.
    pub backups: Backups,
    /// The development key of a local mesh. If set, loopback clients can get a token for any user.
    pub dev_login: Option<auth::DevIssuer>,
    /// The cache shared with the region's other edges. The edge keeps working while it is
    /// unavailable.
    pub regional: RegionCache,
    /// The resource limits and timeouts.
    pub limits: Limits,
}

/// The order of the spawns is part of every seed that the simulator has recorded.
pub(crate) fn start(context: EdgeContext, options: EdgeOptions) -> (Arc<Shared>, Arc<Listener>) {
    let EdgeContext { node, world, mesh, listener: socket, mqtt, edges } = context;
    let EdgeOptions {
        tls,
        proxies,
        public_url,
        verifier,
        fetch,
        web,
        origins,
        configured_edges,
        backups,
        dev_login,
        regional,
        limits,
    } = options;
    let tasks = Tasks::new("edge");
    let (follow_owners, owners) = OwnerView::follow(mesh.membership(), world.clone());
    let env = Arc::new(Env {
        is_isolated: false.into(),
        restores: tokio::sync::watch::Sender::default(),
        read_only: parking_lot::RwLock::default(),
        sends: SendMetrics::new(&world, node.region),
        region_name: world.region_name(node.region),
        node,
        world,
        mesh,
        public_url,
        edges,
        configured_edges,
        limits,
        stop: tasks.stopping(),
        tasks: tasks.clone(),
        started: Instant::now(),
    });

    let shedding = Arc::<Shedding>::default();
    let erased = Arc::<ErasedUsers>::default();
    let dispatcher = Dispatcher::new(&env, owners, &shedding, erased.clone());
    let registry = Arc::<Registry>::default();
    let admission = Admission::new(&env, shedding);
    let region = Region::new(&env, &admission, &registry, &regional);
    let auth = Auth::start(&env, &registry, erased, verifier, fetch, dev_login);
    let presences = Presences::start(&dispatcher.route, &auth);
    let sessions =
        Sessions::new(&env, &auth, &admission, &region, &dispatcher, &presences, registry);
    let listener = Listener::new(&env, &admission, tls, proxies);
    let route = dispatcher.route.clone();
    let shared = Arc::new(Shared {
        app_audit: AppAudit::new(&env),
        user_info: UserInfo::new(&route, &auth),
        env,
        auth,
        admission,
        sessions,
        sign_ins: SignIns::new(&route),
        presences,
        dispatcher,
        route,
        region,
        typing: HttpTyping::default(),
        mls: crate::mls::Verifier::default(),
        web,
        origins,
        backups,
    });

    let router = api::router(shared.clone(), transport::routes(listener::into_stream));
    tasks.spawn_until_stop("owner view", follow_owners.run());
    tasks.spawn_until_stop("peers", peers::serve(shared.sessions.clone()));
    tasks.spawn_until_stop("withdrawals", shared.auth.clone().end_withdrawn_sessions());
    tasks.spawn_until_stop("clocks", maintenance::run(shared.clone()));
    tasks.spawn_until_stop("region", region::run(shared.region.clone()));
    tasks.spawn_until_stop(
        "listener",
        listener::accept(listener.clone(), socket, Protocol::Http(router)),
    );
    tasks.spawn_until_stop("erased users", erasure::run(shared.sessions.clone()));
    tasks.spawn_until_stop("revoked sessions", revocation::run(shared.sessions.clone()));
    if let Some(MqttListener { socket, address_of }) = mqtt {
        let protocol = Protocol::Mqtt(shared.clone(), address_of);
        tasks.spawn_until_stop(
            "mqtt listener",
            listener::accept(listener.clone(), socket, protocol),
        );
    }
    (shared, listener)
}
