//! Builds the components of an edge, lowest layer first, and spawns their tasks.

use std::sync::Arc;
use std::time::Instant;

use mesh::Mesh;
use region_cache::Regional;
use shard_client::OwnerView;
use tasks::Tasks;
use topology::World;
use wire::NodeId;

use crate::admission::Admission;
use crate::admission::shedding::Shedding;
use crate::auth::Auth;
use crate::auth::issuers::Fetch;
use crate::client::registry::Registry;
use crate::delivery::dispatcher::Dispatcher;
use crate::env::{EdgeUrls, Env};
use crate::listener::proxies::Proxies;
use crate::listener::tls::Tls;
use crate::listener::{self, Listener};
use crate::options::Limits;
use crate::outbox::Bound;
use crate::presence::Presences;
use crate::region::{self, Region};
use crate::session::{Sessions, peers};
use crate::shared::{Origins, Shared};
use crate::{api, maintenance, transport};

/// Where an edge stands: what [`crate::Edge::start`] finds.
pub struct Site {
    /// Who this edge is.
    pub node: NodeId,
    /// The world that it serves.
    pub world: Arc<World>,
    /// Its place in the mesh.
    pub mesh: Mesh,
    /// Where clients come in.
    pub listener: net::Listener,
    /// Where it sends clients that it may not serve, or no longer.
    pub edges: EdgeUrls,
}

/// What is decided about an edge.
pub struct EdgeOptions {
    /// By what it proves its name to them; without it they come without TLS.
    pub tls: Option<Tls>,
    /// The proxies that may come in a client's place.
    pub proxies: Proxies,
    /// How clients reach it: `http://host:port` or `https://host`, without a slash at the end.
    pub public_url: String,
    /// Whom it believes.
    pub verifier: Arc<auth::Verifier>,
    /// How it reaches identity providers; none: it knows only the keys that it was given.
    pub fetch: Option<Fetch>,
    /// The chat page that it serves at `/`.
    pub web: static_files::Bundle,
    /// The web pages that may use it.
    pub origins: Origins,
    /// The development key of a local mesh: with it, whoever is on this machine gets a token for
    /// any user.
    pub dev_login: Option<auth::DevIssuer>,
    /// What it shares with the other edges of its region, and can do without.
    pub regional: Regional,
    /// Its bounds.
    pub limits: Limits,
}

/// The order of the spawns is part of every seed that the simulator has recorded.
pub(crate) fn start(context: Site, options: EdgeOptions) -> (Arc<Shared>, Arc<Listener>) {
    let Site { node, world, mesh, listener: socket, edges } = context;
    let EdgeOptions {
        tls,
        proxies,
        public_url,
        verifier,
        fetch,
        web,
        origins,
        dev_login,
        regional,
        limits,
    } = options;
    let tasks = Tasks::new("edge");
    let presences = Presences::start(&node, &world, &mesh, Bound::new(&limits), &tasks);
    let (follow_owners, owners) = OwnerView::follow(mesh.membership(), world.clone());
    let env = Arc::new(Env {
        region_name: world.region_name(node.region),
        node,
        world,
        mesh,
        public_url,
        edges,
        limits,
        stop: tasks.stopping(),
        tasks: tasks.clone(),
        started: Instant::now(),
    });

    let shedding = Arc::<Shedding>::default();
    let dispatcher = Dispatcher::new(&env, owners, &shedding);
    let registry = Arc::<Registry>::default();
    let admission = Admission::new(&env, shedding);
    let region = Region::new(&env, &admission, &registry, &regional);
    let auth = Auth::start(&env, &registry, verifier, fetch, dev_login);
    let sessions =
        Sessions::new(&env, &auth, &admission, &region, &dispatcher, &presences, registry);
    let listener = Listener::new(&env, &admission, tls, proxies);
    let route = dispatcher.route.clone();
    let shared = Arc::new(Shared {
        env,
        auth,
        admission,
        sessions,
        presences,
        dispatcher,
        route,
        region,
        web,
        origins,
    });

    let router = api::router(shared.clone(), transport::routes(listener::into_stream));
    tasks.spawn_until_stop("owner view", follow_owners.run());
    tasks.spawn_until_stop("peers", peers::serve(shared.sessions.clone()));
    tasks.spawn_until_stop("withdrawals", shared.auth.clone().end_withdrawn_sessions());
    tasks.spawn_until_stop("clocks", maintenance::run(shared.clone()));
    tasks.spawn_until_stop("region", region::run(shared.region.clone()));
    tasks.spawn_until_stop("listener", listener::accept(listener.clone(), socket, router));
    (shared, listener)
}
