//! `hearth core`, `edge` and `worker`: one node of a deployment, in its own process.
//!
//! | module | purpose |
//! |---|---|
//! | `config` | the node's configuration file |
//! | `context` | the files that it refers to: the world, the addresses and the certificate |
//! | `store` | connects to, validates and monitors the store cluster |
//! | `store_credentials` | the password and TLS files for the store |
//! | `backups` | the running backups, and the zones as their source |
//! | `outages` | detects lost regions, datacenters and store redundancy |
//! | `peers` | periodically resolves the addresses of other nodes |
//! | `lifecycle` | the node's state: starting, serving, draining or shutting down |
//! | `scrape` | `/metrics` |
//! | `status` | `/readyz` and `/status` |
//! | `operator` | admin commands |
//! | `console`, `reports` | this node's console, and the exchange of reports with other nodes |
//! | [`origins`] | the web origins allowed to use an edge |
//! | `proxies` | the proxies that an edge trusts |
//! | `redis` | the Redis servers that hold the soft state of an edge's region |
//! | `watcher`, `reload` | detect and apply configuration changes at runtime |
//! | `doctor` | tests the node and its dependencies from another process |
//! | `expiry` | reports certificates that have expired or soon will |
//! | `upkeep` | reports missed repairs and purges |
//! | `tls` | the certificate that an edge presents to clients |
//! | `trust` | the keys with which an edge verifies tokens |
//!
//! `crate::assembly` builds the node itself, as it does for `hearth up`. The admin listener
//! starts first, so that a node can report that it is waiting for its store.

pub(crate) mod backups;
pub(crate) mod config;
mod console;
pub(crate) mod context;
pub(crate) mod doctor;
mod expiry;
mod lifecycle;
mod operator;
pub mod origins;
mod outages;
mod peers;
mod proxies;
pub(crate) mod redis;
pub(crate) mod region_change;
mod reload;
mod reports;
mod scrape;
mod status;
pub(crate) mod store;
mod store_credentials;
mod tls;
mod trust;
mod upkeep;
mod watcher;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use admin::console::{Meters, Recorder};
use admin::{Admin, AdminOptions, ControlPlane, Operator as _};
use anyhow::{Context as _, bail};
use mesh::{Admission, MeshOptions};
use net::{Net, OsNet};
use parking_lot::Mutex;
use store_cql::Scylla;
use tasks::{Signal, Signals, Tasks};
use tokio::sync::watch;
use topology::Addresses;

use self::backups::{Backups, Deployment};
use self::config::{CoreConfig, EdgeConfig, Role};
pub use self::config::{core_example, edge_example, services_example, worker_example};
use self::context::NodeContext;
pub use self::context::read_world;
use self::expiry::Expiries;
use self::lifecycle::{Lifecycle, State};
use self::outages::Outages;
use self::store::Health;
use self::trust::TrustAnchors;
use self::watcher::Watcher;
use crate::assembly::{Component, ComponentPlan, CorePlan, EdgePlan, Node, Plan};
use crate::services::Services;
use crate::traces::Exporter;

/// Shutdown timeout for monitoring tasks, the admin listener and the runtime.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

// The arguments of all roles. A doc comment would become the description of their commands.
#[derive(clap::Args, Debug)]
struct NodeArgs {
    /// The node's configuration file
    #[arg(long, value_name = "FILE", env = "HEARTH_CONFIG")]
    config: PathBuf,
    /// The node's identity, as REGION/ROLE/NAME. Overrides `node` in the file
    #[arg(long, value_name = "NODE", env = config::NODE_VARIABLE)]
    node: Option<String>,
    /// The IP address or HOST:PORT to announce to other nodes. Overrides `advertise` in the file
    #[arg(long, value_name = "ADDRESS", env = "HEARTH_ADVERTISE")]
    advertise: Option<String>,
}

/// Run a core node, which orders, stores and distributes messages
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth admin config core > core.toml\n  hearth core --config core.toml\n\nSIGTERM hands the node's shards over to other cores and exits; a second SIGTERM exits \
        immediately. SIGHUP reloads the configuration."
)]
pub struct CoreOptions {
    #[command(flatten)]
    args: NodeArgs,
}

/// Run an edge node, which accepts client connections
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth admin config edge > edge.toml\n  hearth edge --config edge.toml\n\nSIGTERM redirects the node's clients to other edges and exits; a second SIGTERM exits \
        immediately. SIGHUP reloads the configuration."
)]
pub struct EdgeOptions {
    #[command(flatten)]
    args: NodeArgs,
}

/// Run a worker node, which hosts push, search, media, hooks, moderation or compliance outside the
/// cores
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth admin config worker > worker.toml\n  hearth worker --config worker.toml\n\nSIGTERM hands the node's shards over to other workers and exits; a second SIGTERM exits \
        immediately."
)]
pub struct WorkerOptions {
    #[command(flatten)]
    args: NodeArgs,
}

/// Runs a core until it receives a shutdown signal.
///
/// # Errors
/// Fails if the node cannot start, or a second signal forces it to exit.
pub fn core(options: &CoreOptions) -> anyhow::Result<()> {
    let args = &options.args;
    run(Role::Core(CoreConfig::read_as(&args.config, args.node.as_deref())?), args)
}

/// Runs an edge until it receives a shutdown signal.
///
/// # Errors
/// Fails if the node cannot start, or a second signal forces it to exit.
pub fn edge(options: &EdgeOptions) -> anyhow::Result<()> {
    let args = &options.args;
    run(Role::Edge(EdgeConfig::read_as(&args.config, args.node.as_deref())?), args)
}

/// Runs a worker until it receives a shutdown signal.
///
/// # Errors
/// Fails if the node cannot start, or a second signal forces it to exit.
pub fn worker(options: &WorkerOptions) -> anyhow::Result<()> {
    let args = &options.args;
    let config = CoreConfig::read_as(&args.config, args.node.as_deref())?;
    if config.services.file.is_none() {
        let file = args.config.display();
        bail!("{file}: a worker needs services: add [services] file = \"services.toml\"");
    }
    run(Role::Worker(config), args)
}

fn run(mut role: Role, args: &NodeArgs) -> anyhow::Result<()> {
    if let Some(advertise) = &args.advertise {
        role.common_mut().mesh.advertise = Some(advertise.clone());
    }
    let log = &role.common().log;
    admin::telemetry::init(log.format, &log.level);
    admin::telemetry::metrics();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let outcome = runtime.block_on(Box::pin(run_process(role)));
    runtime.shutdown_timeout(STOP_TIMEOUT);
    outcome
}

/// A handle to the node and the other state of this process. Cheap to clone.
#[derive(Clone)]
struct Process {
    shared: Arc<Shared>,
}

struct Shared {
    context: NodeContext,
    role: Role,
    addresses: watch::Sender<Arc<Addresses>>,
    /// Unset until the node has started.
    node: OnceLock<Node>,
    lifecycle: Lifecycle,
    /// The nodes and certificates that the mesh admits.
    admission: Mutex<Admission>,
    /// Serializes the reloads of each part, so that an older file cannot replace a newer one.
    reloading: [Mutex<()>; reload::Part::ALL.len()],
    expiries: Expiries,
    /// Whether startup is waiting for the node's own name to resolve.
    is_resolving: AtomicBool,
    /// The store connection of a core or worker. Unset until it is established.
    store: OnceLock<Scylla>,
    /// The service configuration that a core or worker started with.
    services: OnceLock<Services>,
    backups: Mutex<Backups>,
    file_copies: region_change::FileCopies,
    health: Arc<Health>,
    outages: Arc<Outages>,
    recorder: Arc<Recorder>,
    /// An edge's token verification keys.
    trust: Option<TrustAnchors>,
    tasks: Tasks,
}

async fn run_process(role: Role) -> anyhow::Result<()> {
    let mut signals = Signals::listen().context("signals")?;
    let watcher = Watcher::new(&role);
    let process = Process::new(role)?;
    let Shared { role, context, .. } = &*process.shared;
    let traces = Exporter::start(&role.common().telemetry, context.world.clone())?;
    let admin = process.start_admin().await?;
    admin::telemetry::name_regions(&context.world);
    crate::authority::warn_without_system_roots();
    crate::founding::warn_of_two_region_zones(&context.world);
    let (tasks, shared) = (&process.shared.tasks, Arc::clone(&process.shared));
    tasks.spawn_until_stop("expiry", async move { shared.expiries.log_expired().await });
    let starting = process.clone();
    tasks.spawn_until_stop("systemd", crate::systemd::report_start(move || starting.readiness()));
    tokio::select! {
        started = process.start() => started?,
        () = stop_signal(&mut signals) => return Ok(()),
    }
    watcher.start(&process);
    let mut outnumbered = std::pin::pin!(until_outnumbered(process.node()?));
    loop {
        let signal = tokio::select! {
            signal = signals.next() => signal,
            reason = &mut outnumbered => bail!("{reason}"),
        };
        match signal {
            Signal::Stop => break,
            Signal::Reload => {
                process.reload().await.map_err(anyhow::Error::msg)?;
            }
        }
    }
    let shutdown = async {
        process.shutdown().await;
        let backups = std::mem::take(&mut *process.shared.backups.lock());
        backups.stop().await
    };
    let shipped = tokio::select! {
        shipped = Box::pin(shutdown) => shipped,
        () = stop_signal(&mut signals) => bail!("received a second shutdown signal: exiting immediately without completing the handover"),
    };
    if let Some(store) = process.shared.store.get() {
        store.close();
    }
    traces.stop().await;
    admin.stop(STOP_TIMEOUT).await;
    tracing::info!("shutdown complete");
    shipped
}

/// Waits until most cores use another store than this node, and returns the reason to exit.
async fn until_outnumbered(node: &Node) -> String {
    /// Long enough to dial every peer.
    const INTERVAL: Duration = Duration::from_secs(2);
    let started = tokio::time::Instant::now();
    loop {
        tokio::time::sleep(INTERVAL).await;
        if let Some(reason) = node.mesh.foreign_reason(started.elapsed()) {
            return reason;
        }
    }
}

async fn stop_signal(signals: &mut Signals) {
    while signals.next().await != Signal::Stop {}
}

impl Process {
    fn node(&self) -> anyhow::Result<&Node> {
        self.shared.node.get().context("the node is still starting")
    }

    /// Reads and validates the node's files before anything is started.
    fn new(role: Role) -> anyhow::Result<Self> {
        let context = NodeContext::read(role.common(), role.node_role())?;
        let expiries = Expiries::default();
        expiries.set_mesh(context.identity()?.expires_at());
        let trust = match &role {
            Role::Core(_) | Role::Worker(_) => None,
            Role::Edge(config) => {
                tls::read(&config.edge, &context)?;
                Some(TrustAnchors::load(&config.auth, &context)?)
            }
        };
        let addresses = watch::Sender::new(Arc::new(context.addresses()?));
        let (node, tasks) = (OnceLock::new(), Tasks::new("process"));
        let (world, now_ms) = (Arc::clone(&context.world), tasks::clock::unix_ms());
        let recorder =
            Arc::new(Recorder::new(context.node.clone(), world, Meters::current(), now_ms));
        let shared = Shared {
            context,
            role,
            addresses,
            node,
            lifecycle: Lifecycle::default(),
            admission: Mutex::default(),
            reloading: Default::default(),
            expiries,
            is_resolving: AtomicBool::new(false),
            store: OnceLock::new(),
            services: OnceLock::new(),
            backups: Mutex::default(),
            file_copies: region_change::FileCopies::default(),
            health: Arc::default(),
            outages: Arc::default(),
            recorder,
            trust,
            tasks,
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    async fn start_admin(&self) -> anyhow::Result<Admin> {
        let config = &self.shared.role.common().admin;
        let bind = config.bind;
        let listener = OsNet
            .listen(bind)
            .await
            .with_context(|| format!("[admin] bind: cannot listen on {bind}"))?;
        let token = config.token_file.as_deref().map(context::read_secret).transpose()?;
        let console = Some(self.console(token.clone()));
        let world = Arc::clone(&self.shared.context.world);
        let control = Some(ControlPlane { operator: Arc::new(self.clone()), world, token });
        let mut hosts = config.hosts.clone();
        hosts.push(self.shared.context.address.mesh.host.clone());
        let (ready, status) = (self.clone(), self.clone());
        let (readiness, status) =
            (Arc::new(move || ready.readiness()), Arc::new(move || status.status()));
        self.declare_metrics();
        let scraped = self.clone();
        Ok(Admin::start(AdminOptions {
            listener,
            readiness,
            status,
            scope: telemetry::Scope::default(),
            refresh_metrics: Arc::new(move || scraped.refresh_metrics()),
            control,
            console,
            hosts,
        })?)
    }

    /// Starts the node.
    async fn start(&self) -> anyhow::Result<()> {
        let shared = &self.shared;
        let context = &shared.context;
        let net: Arc<dyn Net> = Arc::new(OsNet);
        let bind = context.mesh_bind(&shared.role.common().mesh);
        shared.is_resolving.store(true, Ordering::Relaxed);
        let addresses = shared.addresses.borrow().clone();
        let advertised = peers::resolve_own(&*net, &context.advertised, bind, &addresses).await;
        shared.is_resolving.store(false, Ordering::Relaxed);
        let component = match &shared.role {
            Role::Core(config) => ComponentPlan::Core(self.core_plan(config).await?),
            Role::Worker(config) => ComponentPlan::Worker(self.core_plan(config).await?),
            Role::Edge(config) => ComponentPlan::Edge(self.edge_plan(config)?),
        };
        let mut mesh =
            MeshOptions::new(context.node.clone(), context.identity()?, bind, Arc::clone(&net));
        mesh.admission = context.admission(&shared.addresses.borrow())?;
        shared.admission.lock().clone_from(&mesh.admission);
        shared.expiries.set_mesh(mesh.identity.expires_at());
        mesh.world = context.world.digests();
        mesh.world.mesh_id = match &component {
            ComponentPlan::Core(plan) | ComponentPlan::Worker(plan) => Some(plan.mesh_id.0),
            ComponentPlan::Edge(_) => None,
        };
        mesh.advertise = (advertised.port() != 0).then_some(advertised);
        let node = Node::start(Plan { world: Arc::clone(&context.world), mesh, component }).await?;
        let follow = peers::refresh(node.mesh.clone(), net, bind, shared.addresses.subscribe());
        shared.tasks.spawn_until_stop("peers", follow);
        let regions = outages::watch_regions(
            node.clone(),
            Arc::clone(&context.world),
            shared.addresses.subscribe(),
            Arc::clone(&shared.outages),
        );
        shared.tasks.spawn_until_stop("regions", regions);
        if shared.node.set(node.clone()).is_err() {
            bail!("the node was started twice");
        }
        shared.lifecycle.mark_serving();
        self.start_reporting(node);
        tracing::info!(node = %context.name, region = %context.region, "started");
        Ok(())
    }

    /// Builds the plan for a core or worker. Waits for the store to become available.
    async fn core_plan(&self, config: &CoreConfig) -> anyhow::Result<CorePlan> {
        let (shared, context) = (&self.shared, &self.shared.context);
        let services = Services::read(config.services.file.as_deref())?;
        let services =
            services.with_checks(&context.world, context.world_dir(), Some(context.node.region))?;
        let store::Opened { connection, store, mesh_id } =
            store::open(config, context, &shared.health).await?;
        let watch = store::watch(
            store.clone(),
            store::probe_shards(&context.world, context.node.region),
            Arc::clone(&shared.health),
            shared.tasks.stopping(),
        );
        shared.tasks.spawn("store", watch);
        for zone in context.world.zones_of(context.node.region) {
            crate::backup_drills::remove_copy(&services.data_dir(), zone).await;
            let last_backup = backup::status::watch(store.clone(), zone.clone());
            shared.tasks.spawn_until_stop("last backup", last_backup);
            let clock = compliance::clock::follow(store.clone(), zone.clone());
            shared.tasks.spawn_until_stop("clock", clock);
            let upkeep = upkeep::watch(connection.clone(), store.clone(), zone.clone());
            shared.tasks.spawn_until_stop("upkeep", upkeep);
        }
        let datacenters = outages::watch_store(
            connection.clone(),
            Arc::clone(&context.world),
            store::datacenters_in_use(config, &context.world),
            Arc::clone(&shared.outages),
        );
        shared.tasks.spawn_until_stop("datacenters", datacenters);
        let clocks = outages::watch_store_clocks(
            connection.clone(),
            store::datacenters_in_use(config, &context.world),
            Arc::clone(&shared.outages),
        );
        shared.tasks.spawn_until_stop("store clocks", clocks);
        let founding = Arc::new(crate::founding::cluster::Writer {
            cluster: connection.clone(),
            world: Arc::clone(&context.world),
            region: context.node.region,
        });
        let world = Arc::clone(&context.world);
        let deployment =
            Deployment::new(config.clone(), services.clone(), world, connection.clone())?;
        *shared.backups.lock() = deployment.start_backups(&store, &shared.tasks)?;
        if shared.store.set(connection).is_err() || shared.services.set(services.clone()).is_err() {
            bail!("the node was started twice");
        }
        Ok(CorePlan { mesh_id, founding, store, limits: config.limits.clone(), services })
    }

    fn edge_plan(&self, config: &EdgeConfig) -> anyhow::Result<EdgePlan> {
        let shared = &self.shared;
        let url =
            shared.context.address.url.clone().context("this edge has no url in nodes.toml")?;
        let trust = shared.trust.as_ref().context("this edge has no token keys")?;
        let addresses = shared.addresses.subscribe();
        let (extra_origins, known_addresses) =
            (config.edge.origins.clone(), shared.addresses.subscribe());
        let configured = shared.addresses.subscribe();
        let options = edge::EdgeOptions {
            tls: tls::read(&config.edge, &shared.context)?
                .inspect(|tls| shared.expiries.set_edge(tls)),
            proxies: config.edge.proxies(),
            public_url: url,
            regional: redis::region_cache(
                &config.redis,
                &shared.context.world,
                shared.context.node.region,
            )?,
            limits: config.limits.clone(),
            origins: Arc::new(move |origin| {
                origins::allows(&extra_origins, &known_addresses.borrow(), origin)
            }),
            configured_edges: Arc::new(move || peers::configured_edges(&configured.borrow())),
            fetch: Some(crate::assembly::fetch),
            web: crate::pages::chat(),
            backups: Arc::default(),
            dev_login: None,
            verifier: Arc::new(trust.verifier(&shared.context.world, &shared.context)?),
        };
        let mqtt = config.edge.mqtt_bind.map(|bind| {
            let port = config.edge.mqtt_public_port.unwrap_or(bind.port());
            let address_of: edge::MqttAddress = Arc::new(move |url| {
                Some(format!("{}:{port}", url::Url::parse(url).ok()?.host_str()?))
            });
            (bind, address_of)
        });
        Ok(EdgePlan {
            bind: config.edge.bind,
            mqtt,
            options,
            edges: Box::new(move |mesh| {
                let mesh = mesh.clone();
                Arc::new(move || peers::redirect_targets(&mesh, &addresses.borrow()))
            }),
        })
    }

    /// Drains the node, with a timeout, and then stops it.
    async fn shutdown(&self) {
        let shared = &self.shared;
        let Some(node) = shared.node.get() else { return };
        let timeouts = &shared.role.common().shutdown;
        let was_drained = shared.lifecycle.state() == State::Drained;
        shared.lifecycle.mark_shutdown();
        if let Role::Edge(config) = &shared.role
            && let Component::Edge(edge) = &node.component
            && !was_drained
        {
            let delay_s = config.edge.shutdown_delay_s;
            tracing::info!(delay_s, "reporting not ready, and serving until load balancers notice");
            edge.disable_keep_alive();
            // Other edges stop redirecting clients here.
            node.mesh.set_draining(true);
            tokio::time::sleep(Duration::from_secs(delay_s)).await;
        }
        tracing::info!(within_s = timeouts.drain_timeout_s, "shutting down, draining");
        let drain = node.drain(shared.role.spread());
        if tokio::time::timeout(Duration::from_secs(timeouts.drain_timeout_s), drain).await.is_err()
        {
            tracing::warn!(
                shards = node.served_shards().len(),
                sessions = node.sessions(),
                "drain timed out"
            );
        }
        shared.tasks.stop(STOP_TIMEOUT).await;
        node.stop(Duration::from_secs(timeouts.stop_timeout_s)).await;
    }
}

#[cfg(test)]
mod tests;
