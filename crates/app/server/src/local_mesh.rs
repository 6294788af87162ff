//! `hearth up`: runs the whole mesh on this machine, using the embedded store and real QUIC and TCP
//! sockets on loopback.
//!
//! Each node has its own runtime (`node`), so killing a node or a region (`region`) drops its
//! tasks and sockets abruptly, like a process crash. The state that nodes share is in
//! `resources`. Other commands locate the mesh through the files in `data` and operate it
//! through `control`.
//!
//! With `--url` it is a production server: one edge serves the `site`, `acme` provides its
//! certificate, and `running_backup` ships its changes to the `destination`.

mod acme;
pub(crate) mod backup_choice;
pub(crate) mod backups;
mod banner;
mod certificates;
mod city;
mod console;
mod control;
mod copies;
mod data;
mod demo_app;
mod destination;
mod doctor;
pub(crate) mod export;
mod external_files;
mod first_run;
mod growth;
mod losses;
mod named_backups;
mod node;
mod region;
mod reload;
mod replica;
mod residency;
mod resources;
mod running_backup;
mod scrape;
mod site;
mod witnesses;

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin::Readiness;
use admin::console::{Traffic, TrafficCheck};
use admin::{Admin, AdminOptions};
use anyhow::{Context as _, bail};
use control_api::discovery::{DataDir, LocalMesh, LocalRegion, LocalTenant, Ready};
use control_api::out;
use net::Net as _;
use nix::sys::stat::{Mode, umask};
use serde_json::Value;
use store::embedded::{Finding, OpenError, OpenReport};
use tasks::{Signal, Signals, Tasks};
use wire::{NodeId, NodeRole, RegionId};

use self::backup_choice::{Offer, Reach};
use self::city::City;
use self::data::Data;
use self::destination::{BackupOptions, Destination};
use self::first_run::Setup;
use self::region::Region;
use self::resources::{ResourceOptions, Resources};
use self::running_backup::RunningBackup;
use self::site::{Security, Site, SiteOptions};
use crate::assembly::{Node, panic_problem};
use crate::backup_drills::remove_copy;
use crate::limits::UpLimits;
use crate::services::Services;
use crate::systemd;
use crate::traces::{self, Endpoint, Exporter};

/// Timeout for all shards to get an owner at startup.
const SERVING_WAIT: Duration = Duration::from_secs(60);

/// Run a multi-region demo on this machine, or with --url a production server for a team
#[derive(clap::Args, Debug)]
#[command(
    // HEARTH_OPTIONS in the Compose file overrides the options before it.
    args_override_self = true,
    after_help = "Examples:\n  hearth up\n  hearth up --world six-regions --data /tmp/six --wan\n  hearth up --url https://chat.example.org --data /srv/hearth --backup-to /mnt/backups\n\nCtrl-C shuts the mesh down gracefully. After a crash, run the same command again to \
        recover from the data directory."
)]
pub struct Options {
    /// World file that defines the regions, zones and tenants, or a built-in world: three-regions,
    /// six-regions, one-region or worldwide [default: the world last used with this data directory, otherwise
    /// three-regions, or with --url one region and the tenant team]
    #[arg(long, value_name = "FILE")]
    world: Option<PathBuf>,
    #[command(flatten)]
    data: DataDir,
    #[command(flatten)]
    site: SiteOptions,
    #[command(flatten)]
    backups: BackupOptions,
    /// Simulate the world's inter-region latency on mesh links and store replication
    #[arg(long)]
    wan: bool,
    /// Place all clients in a city: delay their connections by the distance to each edge
    #[arg(long, requires = "wan", conflicts_with = "url")]
    city: Option<City>,
    /// Serve clients over TLS with a certificate from a local CA. The path of the CA certificate is
    /// printed at startup, and other hearth commands trust it automatically
    #[arg(long)]
    tls: bool,
    /// Start even if this region's replica has lost acknowledged records that no other replica
    /// holds
    #[arg(long, value_name = "REGION")]
    accept_loss: Vec<String>,
    /// After a loss, give up the cold messages of this conversation that only an unreadable object
    /// could restore. This cannot be undone
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    accept_cold_loss: Vec<wire::ConversationId>,
    /// TOML file of resource limits. Its `[edge]` and `[core]` sections take the `[limits]` keys
    /// shown by `hearth admin config edge` and `hearth admin config core`. In `[store]`,
    /// `reserve_bytes` sets the disk space to keep free
    #[arg(long, value_name = "FILE")]
    limits: Option<PathBuf>,
    /// Store a zone's connection registry and rate-limit counters in Redis instead of in memory.
    /// Repeat for each zone; zones cannot share a server
    #[arg(long, value_name = "ZONE=HOST:PORT", value_parser = zone_and_server)]
    redis: Vec<(String, String)>,
    /// Configuration file for push, search, media, hooks, moderation and compliance. Omitted
    /// settings use their defaults
    #[arg(long, value_name = "FILE")]
    services: Option<PathBuf>,
    /// Disable push, search, media, hooks, moderation and compliance (erasure, retention and purges)
    #[arg(long, conflicts_with = "services")]
    no_services: bool,
    /// Enable the development login although the world has an issuer or accounts. It gives every
    /// client that connects over loopback, even through a proxy, a token for any user and role
    #[arg(long, conflicts_with = "no_dev_login")]
    dev_login: bool,
    /// Disable the development login although the world has no issuer. `hearth token` still works
    #[arg(long)]
    no_dev_login: bool,
    /// Export traces to this OTLP/HTTP collector, such as `http://127.0.0.1:4318`
    #[arg(long, value_name = "URL")]
    otlp: Option<Endpoint>,
    /// Fraction of requests to trace, from 0 to 1
    #[arg(long, value_name = "RATIO", default_value = "1", requires = "otlp", value_parser = traces::parse_ratio)]
    trace_ratio: f64,
    /// Print one line of JSON when the mesh is ready, and nothing else to stdout
    #[arg(long)]
    json: bool,
    /// Exit when stdin closes. For use by a parent process
    #[arg(long, hide = true)]
    supervised: bool,
}

/// Generates the console's demo traffic on the mesh in a data directory. The binary passes it in,
/// so that this crate does not depend on the load generator.
pub type DemoTraffic = fn(&Path, Traffic) -> anyhow::Result<TrafficCheck>;

/// The running local mesh.
struct LocalWorld {
    resources: Arc<Resources>,
    regions: Vec<Arc<Region>>,
    /// Ends the pause after a failed order of a certificate.
    acme_retry: tokio::sync::Notify,
    /// Serializes reloads, so that an older file cannot replace a newer one.
    reloading: tokio::sync::Mutex<()>,
    backup: parking_lot::Mutex<Option<RunningBackup>>,
    /// The interval of `--backup-every`.
    backup_interval: Option<Duration>,
}

/// Runs the mesh until Ctrl-C or SIGTERM. A demo also stops when its terminal closes.
///
/// # Errors
/// Fails if the mesh cannot start, or if its last changes do not reach the backup.
pub fn run(options: Options, traffic: DemoTraffic) -> anyhow::Result<()> {
    let control =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    // Install the handlers before changing anything, so that a signal causes a graceful shutdown
    // even during startup.
    let mut signals = control.block_on(async { Signals::listen() }).context("signals")?;
    if options.supervised {
        control_api::interrupt::terminate_when_stdin_closes()?;
    }
    let site = options.site.site()?.map(Arc::new);
    if site.is_some() {
        umask(Mode::S_IRWXG | Mode::S_IRWXO);
    }
    admin::telemetry::init(
        admin::telemetry::LogFormat::Text,
        if options.json || site.is_some() { "warn" } else { "error" },
    );
    admin::telemetry::metrics();
    let dir = options.data.path()?;
    data::check_location(&dir)?;
    let mut data = Data::open(&dir)?;
    let (resources, destination) = open(&control, &mut data, &options, site)?;
    let (otlp, trace_ratio) = (options.otlp.clone(), options.trace_ratio);
    let telemetry = traces::Config { otlp, trace_ratio, ..traces::Config::default() };
    let traces =
        control.block_on(async { Exporter::start(&telemetry, resources.world.clone()) })?;
    for zone in &resources.world.zones {
        control.block_on(backup::status::publish(&*resources.store.store(zone.regions[0]), zone));
        control.block_on(remove_copy(&running_backup::drill_parent(&resources, zone), zone));
    }
    let backup_interval = options.backups.backup_every.map(Duration::from_secs);
    let mesh = Arc::new(LocalWorld::new(resources, destination, backup_interval));
    let started = mesh.regions.iter().try_for_each(|region| region.start());
    let outcome = match started {
        Ok(()) => control.block_on(serve(&mesh, &data, &options, traffic, &mut signals)),
        Err(error) => Err(error),
    };
    let stopped = control.block_on(mesh.stop());
    let backup = mesh.backup.lock().take();
    let shipped = backup.map_or(Ok(()), |backup| control.block_on(backup.finish()));
    control.block_on(traces.stop());
    control.shutdown_timeout(Duration::from_secs(1));
    mesh.resources.store.close();
    outcome.and(stopped).and(shipped)
}

/// Checks the configuration, and opens the store. The checks that need no world come
/// first, so that a mistake leaves a new directory empty.
fn open(
    control: &tokio::runtime::Runtime,
    data: &mut Data,
    options: &Options,
    site: Option<Arc<Site>>,
) -> anyhow::Result<(Resources, Option<Destination>)> {
    let url = site.as_ref().map(|site| site.url.origin.as_str());
    data.check_purpose(url)?;
    // This also keeps the port from being assigned to another listener.
    let _reserved = site.as_ref().map(|site| control.block_on(site.reserve())).transpose()?;
    let has_remote_clients = site.as_deref().is_some_and(Site::has_remote_clients);
    let limits = UpLimits::read(options.limits.as_deref(), has_remote_clients)?;
    let mut services = Services::read(options.services.as_deref())?;
    services.egress.is_local_mesh = url.is_none();
    let services = match url {
        Some(url) => services.for_site(url),
        None if options.no_services => services,
        None => services.with_defaults(),
    };
    let destination =
        control.block_on(options.backups.destination(data, &services, url.is_some()))?;
    let loaded = match url {
        Some(url) => data.production_world(options.world.as_deref(), url)?,
        None => data.world(options.world.as_deref())?,
    };
    let world = Arc::clone(&loaded.world);
    admin::telemetry::name_regions(&world);
    crate::authority::warn_without_system_roots();
    crate::founding::warn_of_two_region_zones(&world);
    scrape::declare(&world);
    let world_dir =
        options.world.as_deref().and_then(Path::parent).unwrap_or(data.dir()).to_owned();
    let services = services.with_checks(&world, &world_dir, None)?;
    let ports = control.block_on(data.ports(&world))?;
    let Options { wan, tls, accept_loss, accept_cold_loss, redis, .. } = options;
    // A world with an issuer has real users, and a local proxy makes each of them a loopback peer.
    let has_sign_in =
        world.tenants.iter().any(|tenant| tenant.accounts || !tenant.providers.is_empty());
    let (services_file, limits_file) = (options.services.as_deref(), options.limits.as_deref());
    external_files::ExternalFiles::new(&world, &world_dir, services_file, limits_file)?
        .save(data.dir())?;
    let settings = ResourceOptions {
        limits,
        services,
        world_dir: &world_dir,
        world_file: options.world.as_deref(),
        site,
        wan: *wan,
        city: options.city,
        tls: *tls,
        dev_login: options.dev_login || !(has_sign_in || options.no_dev_login),
        accept_loss,
        redis,
    };
    let opened = Resources::open(data, loaded, ports, &settings);
    // The store's own error suggests accepting the loss, which the destination would refuse.
    if let (Some(destination), Err(error)) = (&destination, &opened)
        && let Some(OpenError::Destroyed { emptied: Some(id), .. }) = error.downcast_ref()
        && let Some(zone) = world.zone(*id)
    {
        destination.check_emptied(zone, data.dir())?;
    }
    let (mut resources, report) = opened?;
    print_recovery_findings(&report);
    control.block_on(resources.unlock())?;
    if let Some(destination) = destination.as_ref().filter(|_| !report.unsettled.is_empty()) {
        control.block_on(destination.check_owner(&resources))?;
    }
    control.block_on(losses::settle(&mut resources, &report, accept_loss, accept_cold_loss))?;
    control.block_on(losses::warn_of_unserved_history(&resources));
    match &destination {
        Some(destination) => control.block_on(destination.attach(&resources))?,
        None => control.block_on(options.backups.end_backups(&resources))?,
    }
    Ok((resources, destination))
}

fn zone_and_server(text: &str) -> Result<(String, String), String> {
    let (zone, server) = text.split_once('=').ok_or("expected ZONE=HOST:PORT")?;
    Ok((zone.to_owned(), server.to_owned()))
}

/// Prints the problems found while opening the store. A newly created replica is not reported.
fn print_recovery_findings(report: &OpenReport) {
    for region in &report.regions {
        for finding in region.findings.iter().filter(|finding| **finding != Finding::Created) {
            out::note(format_args!("{}: {finding}", region.name));
        }
    }
}

/// Starts the control API and the admin listeners, announces the mesh when it is ready, and waits
/// for a shutdown signal.
async fn serve(
    mesh: &Arc<LocalWorld>,
    data: &Data,
    options: &Options,
    traffic: DemoTraffic,
    signals: &mut Signals,
) -> anyhow::Result<()> {
    let tasks = Tasks::new("up");
    let sockets = net::OsNet;
    let bind = mesh.resources.ports.control();
    let listener =
        sockets.listen(bind).await.with_context(|| format!("cannot listen on {bind}"))?;
    let mut secret = [0; 16];
    getrandom::fill(&mut secret)
        .map_err(|error| anyhow::anyhow!("cannot generate random bytes: {error}"))?;
    let token = format!("{:032x}", u128::from_be_bytes(secret));
    let console = mesh.console(token.clone(), tasks.clone(), data.dir().to_owned(), traffic);
    let router = control::router(Arc::clone(mesh), Arc::clone(&console), token.clone());
    tasks.spawn("control", admin::serve(listener, router, tasks.stopping()));
    for region in &mesh.regions {
        let bind = mesh.resources.ports.admin(&region.info.name);
        let listener =
            sockets.listen(bind).await.with_context(|| format!("cannot listen on {bind}"))?;
        let (handle, supervised) = (Arc::clone(region), tasks.clone());
        let whole = Arc::clone(mesh);
        let readiness = Arc::new(move || {
            let mut problems = handle.problems();
            problems.extend(supervised.panicked().into_iter().map(panic_problem));
            if whole.lacks_certificate() {
                problems.push("the edge has no valid certificate".to_owned());
            }
            Readiness::from_reasons(problems)
        });
        let handle = Arc::clone(region);
        let status = Arc::new(move || handle.admin_status());
        let (control, console, hosts) = (None, Some(Arc::clone(&console)), Vec::new());
        let (scraped, id, dir) = (Arc::clone(mesh), region.id, data.dir().to_owned());
        let refresh_metrics = Arc::new(move || scraped.refresh_metrics(id, &dir));
        Admin::start(AdminOptions {
            listener,
            readiness,
            status,
            scope: scrape::scope(&mesh.resources.world, id),
            refresh_metrics,
            control,
            console,
            hosts,
        })?;
    }
    let Some(setups) = mesh.unless_stopped(signals, Box::pin(mesh.prepare_to_serve(&tasks))).await
    else {
        return Ok(());
    };
    let setups = setups?;
    let local = LocalMesh {
        pid: std::process::id(),
        mesh_id: mesh.resources.founding.mesh_id,
        control: format!("http://{bind}"),
        control_token: token,
        ca: mesh.resources.certificates.as_ref().map(|certificates| certificates.ca.clone()),
        regions: mesh.regions.iter().map(|region| region.info.clone()).collect(),
        tenants: mesh.tenants(),
        wan: options.wan,
    };
    local
        .publish(data.dir())
        .with_context(|| format!("cannot write to {}", data.dir().display()))?;
    // `hearth doctor` already works, and a restored server takes no backups over until it can serve.
    if mesh.unless_stopped(signals, Box::pin(mesh.wait_for_certificate())).await.is_none() {
        return Ok(local.unpublish(data.dir())?);
    }
    if let Some(site) = &mesh.resources.site {
        site.start_redirect(&tasks).await;
    }
    for zone in &mesh.resources.world.zones {
        // Any region may be killed.
        for &region in &zone.regions {
            let store = mesh.resources.store.store(region);
            tasks.spawn_until_stop("clock", compliance::clock::follow(store, zone.clone()));
        }
    }
    let backup_url = mesh.backup.lock().as_mut().map(|backup| {
        backup.start();
        backup.url().to_owned()
    });
    if options.json {
        out::json(&ready(mesh, &local, setups.first()))?;
    } else {
        banner::print(mesh, &local, data.dir(), &setups, backup_url.as_deref())?;
    }
    let whole = Arc::clone(mesh);
    let problems = move || whole.regions.iter().flat_map(|region| region.problems()).collect();
    let readiness = move || Readiness::from_reasons(problems());
    tasks.spawn_until_stop("systemd", systemd::report_start(readiness));
    while mesh.handle(signals.next().await).await.is_continue() {}
    if !options.json {
        out::note("shutting down: closing sessions and flushing shards");
    }
    local.unpublish(data.dir())?;
    tasks.begin_stop();
    Ok(())
}

fn ready(mesh: &LocalWorld, local: &LocalMesh, setup: Option<&Setup>) -> Ready {
    Ready {
        ready: true,
        tenant: local.tenants.first().map(|tenant| tenant.name.clone()).unwrap_or_default(),
        tenants: local.tenants.clone(),
        regions: local.regions.clone(),
        ca: local.ca.clone(),
        url: mesh.resources.site.as_ref().map(|site| site.url.origin.clone()),
        app: mesh.resources.trust.demo_app.as_ref().map(|app| app.info.clone()),
        setup_code: setup.map(|setup| setup.code.clone()),
        setup_url: setup.map(|setup| setup.url.clone()),
    }
}

impl LocalWorld {
    fn new(
        resources: Resources,
        destination: Option<Destination>,
        backup_interval: Option<Duration>,
    ) -> Self {
        let resources = Arc::new(resources);
        let world = Arc::clone(&resources.world);
        let regions = world.regions.iter().map(|region| {
            let edges: Vec<_> = region.nodes().filter(|node| node.role == NodeRole::Edge).collect();
            let edges: Vec<_> = edges.iter().map(|edge| resources.edge_url(edge)).collect();
            let info = LocalRegion {
                name: region.name.clone(),
                zones: world.zones_of(region.id).map(|zone| zone.name.clone()).collect(),
                edge: edges.first().cloned().unwrap_or_default(),
                mqtt: edges.first().and_then(|url| resources.mqtt_address(url)).unwrap_or_default(),
                edges,
                admin: format!("http://{}", resources.ports.admin(&region.name)),
            };
            Arc::new(Region::new(&resources, region.id, info))
        });
        let regions = regions.collect();
        let backup = destination.map(|it| RunningBackup::new(it, &resources, backup_interval));
        Self {
            resources,
            regions,
            acme_retry: tokio::sync::Notify::new(),
            reloading: tokio::sync::Mutex::default(),
            backup: parking_lot::Mutex::new(backup),
            backup_interval,
        }
    }

    /// Starts to back up to the offered place, if the mesh adopts it.
    fn offer_destination(&self, offer: &Offer) -> anyhow::Result<Reach> {
        let (resources, mut backup) = (&self.resources, self.backup.lock());
        let reach = offer.apply(&resources.data_dir, &resources.world)?;
        if reach == Reach::Adopted {
            let destination = Destination::adopted(offer);
            backup.insert(RunningBackup::new(destination, resources, self.backup_interval)).start();
        }
        Ok(reach)
    }

    /// Starts the renewal of the certificate, waits for the shards, and returns the set-up links.
    async fn prepare_to_serve(self: &Arc<Self>, tasks: &Tasks) -> anyhow::Result<Vec<Setup>> {
        if let Some(Site { security: Security::Acme(authority), .. }) =
            self.resources.site.as_deref()
        {
            let mesh = Arc::clone(self);
            let install = Box::new(move |tls: edge::Tls| mesh.set_tls(tls));
            let renewer = acme::Renewer::new(authority, &self.resources.data_dir, install)?;
            let mesh = Arc::clone(self);
            tasks.spawn_until_stop("acme", async move {
                renewer.run(&mesh.acme_retry, |error| mesh.set_certificate_error(error)).await;
            });
        }
        self.wait_until_served().await?;
        self.finish_growth().await;
        Ok(Box::pin(self.prepare_tenants(&[])).await)
    }

    async fn wait_for_certificate(&self) {
        while self.lacks_certificate() {
            systemd::set_status("waiting for a certificate");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Handles signals during a step of the start. Returns `None` if one stops the mesh.
    async fn unless_stopped<T>(
        &self,
        signals: &mut Signals,
        mut step: impl Future<Output = T> + Unpin,
    ) -> Option<T> {
        loop {
            tokio::select! {
                output = &mut step => return Some(output),
                signal = signals.next() => self.handle(signal).await.continue_value()?,
            }
        }
    }

    fn lacks_certificate(&self) -> bool {
        self.resources
            .tls()
            .is_some_and(|tls| tls.expires_at() <= tasks::clock::unix_time().as_secs())
    }

    /// Breaks if the signal stops the mesh.
    async fn handle(&self, signal: Signal) -> ControlFlow<()> {
        if signal == Signal::Stop || self.resources.site.is_none() {
            return ControlFlow::Break(());
        }
        Box::pin(self.reload_all()).await;
        ControlFlow::Continue(())
    }

    /// Stops all nodes gracefully. The edges of all regions stop first, because they may be waiting
    /// for a response from any core.
    async fn stop(&self) -> anyhow::Result<()> {
        for region in &self.regions {
            region.stop_redirects();
        }
        let edges = self.regions.iter().map(|region| region.stop_edges());
        futures_util::future::try_join_all(edges).await?;
        let all = self.regions.iter().map(|region| region.stop());
        futures_util::future::try_join_all(all).await.map(drop)
    }

    fn region(&self, name: &str) -> anyhow::Result<Arc<Region>> {
        match self.regions.iter().find(|region| region.info.name == name) {
            Some(region) => Ok(Arc::clone(region)),
            None => {
                let known: Vec<_> =
                    self.regions.iter().map(|region| region.info.name.as_str()).collect();
                bail!("no region {name:?}; this mesh has: {}", known.join(", "))
            }
        }
    }

    fn region_of(&self, node: &NodeId) -> anyhow::Result<Arc<Region>> {
        let nodes = self.resources.world.nodes();
        let name = |node: &NodeId| self.resources.world.name_of(node);
        let known = || nodes.iter().map(name).collect::<Vec<_>>().join(", ");
        let found =
            self.regions.iter().find(|region| region.id == node.region && nodes.contains(node));
        found
            .cloned()
            .with_context(|| format!("no node {}; this mesh has: {}", name(node), known()))
    }

    /// Runs `work` on a running core, preferring regions that satisfy `is_best`.
    async fn on_core<F>(
        &self,
        is_best: impl Fn(&Region) -> bool,
        work: impl Fn(Node) -> F,
    ) -> anyhow::Result<Value>
    where
        F: Future<Output = anyhow::Result<Value>> + Send + 'static,
    {
        let mut regions: Vec<_> = self.regions.iter().collect();
        regions.sort_by_key(|region| !is_best(region));
        let task =
            regions.iter().find_map(|region| region.with_running_core(|core| core.run(&work)));
        task.context("no core is running")?.await
    }

    /// Returns whether `other` is a different region that shares a zone with `region`.
    fn are_peers(&self, region: RegionId, other: RegionId) -> bool {
        let mut zones = self.resources.world.zones_of(region);
        other != region && zones.any(|zone| zone.regions.contains(&other))
    }

    fn tenants(&self) -> Vec<LocalTenant> {
        let world = self.resources.record.world();
        let tenants = world.tenants.iter().map(|tenant| LocalTenant {
            name: tenant.id.to_string(),
            zone: world.zone(tenant.zone).map(|zone| zone.name.clone()).unwrap_or_default(),
            durability: tenant.durability,
        });
        tenants.collect()
    }

    /// Waits until every shard has an owner.
    async fn wait_until_served(&self) -> anyhow::Result<()> {
        let total = self.resources.world.all_shards().len();
        let started = Instant::now();
        loop {
            let served: usize =
                self.regions.iter().map(|region| region.status().shards.len()).sum();
            // Edges withhold a restored tenant anyway, so a long restore does not fail the start.
            let is_restoring = self.regions.iter().any(|region| region.is_restoring());
            let is_late = started.elapsed() > SERVING_WAIT;
            // A damaged shard must not keep the others from serving.
            let nodes = self.regions.iter().flat_map(|region| region.running_nodes());
            let damaged: Vec<_> = nodes.flat_map(|node| node.damaged_shards()).collect();
            if served + damaged.len() >= total && (is_late || !is_restoring) {
                damaged.iter().for_each(|problem| out::note(format_args!("warning: {problem}")));
                return Ok(());
            }
            if is_late {
                bail!(
                    "only {served} of {total} shards had an owner after {} s",
                    SERVING_WAIT.as_secs()
                );
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}
