//! The configuration files of nodes: `core.toml`, `worker.toml` and `edge.toml`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin::LogFormat;
use config::{LoadError, Section, Table, section};
use wire::NodeRole;

use super::origins::Origin;
use super::proxies::{Network, ProxyProtocol};

section! {
    /// The node's identity and the files that all nodes share.
    #[derive(Clone, Debug)]
    pub(crate) struct IdentitySection {
        /// This node's identity, as region/role/name. Must match its certificate. Required,
        /// unless `--node` or the `HEARTH_NODE` environment variable overrides it.
        node_in_file as "node": Option<String> = optional(r#""eu-west/core/1""#),
        /// The world file, identical on all nodes. Paths are relative to this file.
        world: PathBuf = default(r#""world.toml""#),
        /// The file with the addresses of all nodes, identical on all nodes.
        nodes: PathBuf = default(r#""nodes.toml""#),
    }
    internal {
        /// The identity from the command line, the environment or the file.
        node: String = String::new(),
    }
}

/// The environment variable that overrides `node`.
pub(super) const NODE_VARIABLE: &str = "HEARTH_NODE";

/// Reads a node's file. `node`, or else [`NODE_VARIABLE`], overrides the identity in it.
fn load<T: Section>(
    path: &Path,
    node: Option<&str>,
    common: fn(&mut T) -> &mut Common,
) -> Result<T, LoadError> {
    let node = node.map(str::to_owned).or_else(|| std::env::var(NODE_VARIABLE).ok());
    config::load(path, |root| {
        if node.is_none() && !root.contains("node") {
            root.error("missing key \"node\"", "set node = \"eu-west/core/1\", or HEARTH_NODE");
        }
        let mut config: T = root.read()?;
        let identity = &mut common(&mut config).who;
        identity.node = node.or_else(|| identity.node_in_file.clone())?;
        Some(config)
    })
}

section! {
    /// Connections to other nodes, and the certificates that authenticate them.
    #[derive(Clone, Debug)]
    pub(crate) struct MeshSection {
        /// UDP listen address. Defaults to all interfaces and this node's port in nodes.toml,
        /// or 7400.
        bind: Option<SocketAddr> = optional(r#""0.0.0.0:7400""#),
        /// The address that this node announces to the others: host:port, or an IP address with the
        /// listening port. Defaults to its entry in nodes.toml or, for an edge that joins by
        /// pattern, to `bind`. `--advertise` and `HEARTH_ADVERTISE` override it.
        advertise: Option<String> = optional(r#""10.0.0.1""#),
        /// Certificate of the mesh CA (PEM). During a CA rotation, the file holds both the old and
        /// the new one.
        ca: PathBuf = default(r#""ca.pem""#),
        /// This node's certificate (PEM).
        cert: PathBuf = default(r#""node.pem""#),
        /// Private key for `cert` (PEM). Other users must not be able to read it.
        key: PathBuf = default(r#""node.key.pem""#),
        /// File with the serial numbers of revoked certificates, one per line in hexadecimal, as
        /// written by `hearth admin ca revoke`. Links that use them are closed.
        revoked: Option<PathBuf> = optional(r#""revoked.txt""#),
    }
}

section! {
    /// The admin listener: /healthz, /readyz, /status, /metrics, the console, and POST /drain,
    /// /undrain and /reload.
    #[derive(Clone, Debug)]
    pub(crate) struct AdminSection {
        /// TCP listen address. Make it reachable only by operators.
        bind: SocketAddr = default(r#""127.0.0.1:9400""#),
        /// File with the bearer token that authorizes admin commands. If unset, they are disabled
        /// and only signals control the node. Other users must not be able to read it.
        token_file: Option<PathBuf> = optional(r#""admin.token""#),
        /// Host names allowed for /console/ and /status, in addition to IP addresses, localhost and
        /// this node's host in nodes.toml. Health probes and /metrics accept any host name.
        hosts: Vec<String> = default("[]"),
    }
}

section! {
    /// Logging to stderr.
    #[derive(Clone, Debug)]
    pub(crate) struct LogSection {
        /// "json" (one object per line) or "text".
        format: LogFormat = default(r#""json""#),
        /// Log filter: error, warn, info, debug or trace, optionally per module, as in
        /// "info,hearth_mesh=debug". The `HEARTH_LOG` environment variable overrides it. The
        /// default silences the CQL driver, which repeats every second what the node logs once.
        level: String = default(r#""info,scylla=off""#),
    }
}

section! {
    /// Graceful shutdown on SIGTERM or Ctrl-C.
    #[derive(Clone, Debug)]
    pub(crate) struct ShutdownSection {
        /// Time allowed for shards or sessions to move to other nodes. No acknowledged data is lost
        /// if it expires.
        drain_timeout_s: u64 = default("30"),
        /// Time allowed for tasks to stop after the drain.
        stop_timeout_s: u64 = default("5"),
    }
}

section! {
    /// The ScyllaDB or Cassandra cluster, with one datacenter per region. The database type is
    /// detected automatically.
    #[derive(Clone, Debug)]
    pub(crate) struct StoreSection {
        /// Initial servers as host or host:port. The others are discovered. List servers of every
        /// datacenter, so that the node can start while its own is down.
        contact_points: Vec<String> = required(r#"["10.1.0.21:9042", "10.2.0.21:9042", "10.3.0.21:9042"]"#),
        /// The cluster's datacenter name for each region.
        datacenters: BTreeMap<String, String> = required(r#"{ eu-west = "dc1", us-east = "dc2", ap-south = "dc3" }"#),
        /// Replication factor per datacenter. With 3, a region tolerates the loss of one server.
        replication_factor: NonZeroUsize = default("3"),
        /// Prefix for keyspace names, so that several meshes can share a cluster. Letters, digits
        /// and underscores only.
        prefix: String = default(r#""""#),
        /// Role to log in as. If unset, the node does not authenticate.
        user: Option<String> = optional(r#""hearth""#),
        /// File with the role's password, read again on reload. Other users must not be able to
        /// read it.
        password_file: Option<PathBuf> = optional(r#""store.password""#),
        /// CA certificate for verifying the servers (PEM). If unset, connections are not encrypted.
        tls_ca: Option<PathBuf> = optional(r#""store-ca.pem""#),
        /// Name to verify in every server certificate. Defaults to the server's address.
        tls_name: Option<String> = optional(r#""store.example.org""#),
        /// Client certificate chain (PEM, leaf first), if the servers require one.
        tls_cert: Option<PathBuf> = optional(r#""store-client.pem""#),
        /// Private key for `tls_cert` (PEM). Other users must not be able to read it.
        tls_key: Option<PathBuf> = optional(r#""store-client.key.pem""#),
        /// File that lists the KMS keys of encrypted zones. It is read whenever a data key is
        /// wrapped or unwrapped, and is not needed if no zone of this region is encrypted.
        kms_file: PathBuf = default(r#""kms.toml""#),
        /// Maximum number of concurrent requests per lane, times 4 for lanes that cross regions.
        in_flight_max: NonZeroUsize = default("256"),
        /// Maximum number of queued requests per lane. Further requests fail without being sent.
        queued_max: NonZeroUsize = default("4096"),
        /// Whether to verify keyspaces, tables and server settings at startup, and exit if they are
        /// wrong.
        check: bool = default("true"),
        /// How long to wait for the cluster at startup.
        startup_timeout_s: u64 = default("60"),
    }
    validate StoreSection::validate;
}

impl StoreSection {
    fn validate(&self, table: &Table<'_>) {
        let (user, password) = (("user", &self.user), ("password_file", &self.password_file));
        let (cert, key) = (("tls_cert", &self.tls_cert), ("tls_key", &self.tls_key));
        requires(table, user, password);
        requires(table, password, user);
        requires(table, cert, key);
        requires(table, key, cert);
        requires(table, cert, ("tls_ca", &self.tls_ca));
        requires(table, ("tls_name", &self.tls_name), ("tls_ca", &self.tls_ca));
    }
}

section! {
    /// Push, search, media, hooks, moderation and compliance.
    #[derive(Clone, Debug)]
    pub(crate) struct ServicesSection {
        /// File with one section for each service that this node runs. If unset, it runs none.
        file: Option<PathBuf> = optional(r#""services.toml""#),
    }
}

section! {
    /// The client listener.
    #[derive(Clone, Debug)]
    pub(crate) struct EdgeSection {
        /// TCP listen address. This node's `url` in nodes.toml must lead here.
        bind: SocketAddr = default(r#""0.0.0.0:8080""#),
        /// TCP listen address for MQTT, with TLS if `tls_cert` is set. If unset, MQTT is available
        /// only over WebSocket, at /v1/mqtt.
        mqtt_bind: Option<SocketAddr> = optional(r#""0.0.0.0:1883""#),
        /// The port at which MQTT clients reach the edges, at the hosts of their URLs. Clients are
        /// redirected to it. Defaults to the port of `mqtt_bind`.
        mqtt_public_port: Option<u16> = optional("8883"),
        /// Server certificate chain (PEM, leaf first). If unset, clients connect without TLS.
        tls_cert: Option<PathBuf> = optional(r#""edge.pem""#),
        /// Private key for `tls_cert` (PEM). Other users must not be able to read it.
        tls_key: Option<PathBuf> = optional(r#""edge.key.pem""#),
        /// File with up to four TLS session ticket secrets, one per line, of at least 32 characters
        /// each (`openssl rand -hex 32`). The first encrypts new tickets and all of them decrypt.
        /// Use the same file on all edges of a region so that clients can resume at any of them.
        /// Other users must not be able to read it.
        tls_tickets: Option<PathBuf> = optional(r#""tickets.secret""#),
        /// Addresses or networks of trusted proxies, such as "10.0.0.0/8". Only these can report a
        /// client's address.
        proxies: Vec<Network> = default("[]"),
        /// How proxies report the client's address: "proxy-v2" or "x-forwarded-for". With
        /// "proxy-v2", a proxy connection without a PROXY protocol version 2 header is closed.
        proxy_header: ProxyProtocol = default(r#""proxy-v2""#),
        /// After SIGTERM, the edge reports not ready but serves normally for this long before it
        /// drains, so that load balancers stop sending it new connections first.
        shutdown_delay_s: u64 = default("5"),
        /// When the edge drains, it spreads the disconnection of its sessions over this time. Must
        /// be less than `drain_timeout_s`.
        drain_window_s: u64 = default("10"),
        /// Web origins allowed to use this edge (CORS), such as "https://chat.example.org", in
        /// addition to the URLs of all edges. "*" allows any origin.
        origins: Vec<Origin> = default("[]"),
    }
    validate EdgeSection::validate;
}

impl EdgeSection {
    fn validate(&self, table: &Table<'_>) {
        let (cert, key) = (("tls_cert", &self.tls_cert), ("tls_key", &self.tls_key));
        requires(table, cert, key);
        requires(table, key, cert);
    }
}

section! {
    /// Token keys of the mesh itself. Identity providers are configured in the world file.
    #[derive(Clone, Debug)]
    pub(crate) struct AuthSection {
        /// Directory with stream.pem, the key that signs stream tokens. Create it with
        /// `hearth admin keys init` and use the same key on all edges.
        keys: PathBuf = default(r#""keys""#),
        /// Whether to accept tokens signed with dev.pem in that directory. That key can impersonate
        /// any user of any tenant, so enable this only for testing.
        dev_tokens: bool = default("false"),
    }
}

section! {
    /// Redis 7 or later, in which the edges of a region share the session registry, rate-limit
    /// counters and cached history pages. Sessions and messaging continue if it is down or flushed.
    #[derive(Clone, Debug)]
    pub(crate) struct RedisSection {
        /// For each zone, the host:port of its server, or of some cluster nodes. Zones must not
        /// share a server. For an unlisted zone, each edge keeps this state locally.
        zones: BTreeMap<String, Vec<String>> = default("{}"),
        /// Whether the servers run Redis Cluster.
        cluster: bool = default("false"),
        /// For each zone whose server has replicas, their number. A purge fails unless it finds
        /// exactly that many. Not used with `cluster`.
        replicas: BTreeMap<String, u64> = default("{}"),
        /// User to log in as. Defaults to the Redis default user.
        user: Option<String> = optional(r#""hearth""#),
        /// File with the user's password. If unset, the edge does not authenticate. The file must
        /// not be readable by other users.
        password_file: Option<PathBuf> = optional(r#""redis.password""#),
        /// CA certificate for verifying the servers (PEM). If unset, connections are not encrypted.
        tls_ca: Option<PathBuf> = optional(r#""redis-ca.pem""#),
        /// Client certificate chain (PEM, leaf first), if the servers require one.
        tls_cert: Option<PathBuf> = optional(r#""redis-client.pem""#),
        /// Private key for `tls_cert` (PEM). Other users must not be able to read it.
        tls_key: Option<PathBuf> = optional(r#""redis-client.key.pem""#),
    }
    validate RedisSection::validate;
}

impl RedisSection {
    fn validate(&self, table: &Table<'_>) {
        let (cert, key) = (("tls_cert", &self.tls_cert), ("tls_key", &self.tls_key));
        requires(table, cert, key);
        requires(table, key, cert);
        requires(table, cert, ("tls_ca", &self.tls_ca));
        requires(table, ("user", &self.user), ("password_file", &self.password_file));
    }
}

/// Reports an error if the first key is set and the second is not.
fn requires<A, B>(table: &Table<'_>, given: (&str, &Option<A>), needed: (&str, &Option<B>)) {
    if let ((given, Some(_)), (needed, None)) = (given, needed) {
        let problem = format!("{given} requires {needed}{}", table.location());
        table.error(problem, format!("set {needed}, or remove {given}"));
    }
}

section! {
    /// The sections that all node roles share.
    #[derive(Clone, Debug)]
    pub(crate) struct Common {
        who: IdentitySection = inline(),
        mesh: MeshSection = nested(),
        admin: AdminSection = nested(),
        log: LogSection = nested(),
        telemetry: crate::traces::Config = nested(),
        shutdown: ShutdownSection = nested(),
    }
    internal {
        /// The path of the configuration file.
        file: PathBuf = PathBuf::new(),
    }
}

impl Common {
    /// Resolves its own paths and `others` relative to the configuration file.
    fn resolve_paths<'a>(&'a mut self, file: &Path, others: impl Iterator<Item = &'a mut PathBuf>) {
        file.clone_into(&mut self.file);
        let Self { who: identity, mesh, admin, telemetry, .. } = self;
        let own =
            [&mut identity.world, &mut identity.nodes, &mut mesh.ca, &mut mesh.cert, &mut mesh.key];
        let optional = admin.token_file.iter_mut().chain(&mut mesh.revoked);
        let optional = optional.chain(&mut telemetry.headers_file);
        for path in own.into_iter().chain(optional).chain(others) {
            *path = config::resolve_path(file, path);
        }
    }
}

section! {
    /// The configuration of a core or a worker.
    #[derive(Clone, Debug)]
    pub(crate) struct CoreConfig {
        common: Common = inline(),
        store: StoreSection = nested(),
        services: ServicesSection = nested(),
        limits: core_region::Limits = nested(),
    }
}

impl CoreConfig {
    pub(crate) fn read(path: &Path) -> Result<Self, LoadError> {
        Self::read_as(path, None)
    }

    /// Like `read`, but `node` overrides the identity.
    pub(crate) fn read_as(path: &Path, node: Option<&str>) -> Result<Self, LoadError> {
        let mut config = load::<Self>(path, node, |config| &mut config.common)?;
        let Self { common, store, services, .. } = &mut config;
        let StoreSection { password_file, tls_ca, tls_cert, tls_key, kms_file, .. } = store;
        let files = [password_file, tls_ca, tls_cert, tls_key, &mut services.file];
        common.resolve_paths(path, files.into_iter().flatten().chain([kms_file]));
        Ok(config)
    }
}

section! {
    /// The configuration of an edge.
    #[derive(Clone, Debug)]
    pub(crate) struct EdgeConfig {
        common: Common = inline(),
        edge: EdgeSection = nested(),
        auth: AuthSection = nested(),
        redis: RedisSection = nested(),
        limits: edge::Limits = nested(),
    }
    validate EdgeConfig::validate;
}

impl EdgeConfig {
    /// Reads the file. `node` overrides the identity in it.
    pub(crate) fn read_as(path: &Path, node: Option<&str>) -> Result<Self, LoadError> {
        let mut config = load::<Self>(path, node, |config| &mut config.common)?;
        let Self { common, edge, auth, redis, .. } = &mut config;
        let RedisSection { password_file, tls_ca, tls_cert, tls_key, .. } = redis;
        let files = [&mut edge.tls_cert, &mut edge.tls_key, &mut edge.tls_tickets];
        let files = files.into_iter().chain([password_file, tls_ca, tls_cert, tls_key]);
        common.resolve_paths(path, files.flatten().chain([&mut auth.keys]));
        Ok(config)
    }

    fn validate(&self, table: &Table<'_>) {
        let (spread, drain) = (self.edge.drain_window_s, self.common.shutdown.drain_timeout_s);
        if spread >= drain {
            table.error(
                format!("[edge] drain_window_s = {spread} leaves no time to finish draining"),
                format!("use a value below [shutdown] drain_timeout_s = {drain}"),
            );
        }
    }
}

/// The node's role and its configuration.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "only one value exists per process")]
pub(crate) enum Role {
    Core(CoreConfig),
    Edge(EdgeConfig),
    Worker(CoreConfig),
}

impl Role {
    pub(crate) fn common(&self) -> &Common {
        match self {
            Self::Core(config) | Self::Worker(config) => &config.common,
            Self::Edge(config) => &config.common,
        }
    }

    pub(super) fn common_mut(&mut self) -> &mut Common {
        match self {
            Self::Core(config) | Self::Worker(config) => &mut config.common,
            Self::Edge(config) => &mut config.common,
        }
    }

    pub(crate) fn node_role(&self) -> NodeRole {
        match self {
            Self::Core(_) => NodeRole::Core,
            Self::Edge(_) => NodeRole::Edge,
            Self::Worker(_) => NodeRole::Worker,
        }
    }

    /// Returns the time over which a drain spreads the disconnection of sessions.
    pub(crate) fn spread(&self) -> Duration {
        match self {
            Self::Core(_) | Self::Worker(_) => Duration::ZERO,
            Self::Edge(config) => Duration::from_secs(config.edge.drain_window_s),
        }
    }
}

/// Returns an example `core.toml`.
#[must_use]
pub fn core_example() -> String {
    let intro = "Configuration of a core node, which orders, stores and distributes messages.\n\
                 Usage: hearth core --config core.toml";
    node_example(intro, "core", CoreConfig::FIELDS)
}

/// Returns an example `worker.toml`.
#[must_use]
pub fn worker_example() -> String {
    let intro = "Configuration of a worker node, which runs services outside the cores.\n\
                 Usage: hearth worker --config worker.toml";
    let without_limits = &CoreConfig::FIELDS[..CoreConfig::FIELDS.len() - 1];
    node_example(intro, "worker", without_limits)
        .replace("#file = \"services.toml\"  # optional", "file = \"services.toml\"")
}

/// Returns an example `edge.toml`.
#[must_use]
pub fn edge_example() -> String {
    let intro = "Configuration of an edge node, which accepts client connections.\n\
                 Usage: hearth edge --config edge.toml";
    node_example(intro, "edge", EdgeConfig::FIELDS)
}

fn node_example(intro: &str, role: &str, fields: &'static [config::Field]) -> String {
    let node = format!("node = \"eu-west/{role}/1\"");
    config::example(intro, fields).replace("#node = \"eu-west/core/1\"  # optional", &node)
}

/// Returns an example `services.toml`. Subsections are commented out, because they need
/// credentials or names.
#[must_use]
pub fn services_example() -> String {
    let intro = "The services of a core or worker. Remove a section to disable its service.";
    let (mut text, mut is_subsection) = (String::new(), false);
    for line in config::example(intro, crate::services::Services::FIELDS).lines() {
        if line.starts_with('[') {
            is_subsection = line.contains('.');
        }
        let is_disabled = is_subsection && !line.is_empty() && !line.starts_with('#');
        text.extend([if is_disabled { "#" } else { "" }, line, "\n"]);
    }
    text
}

#[cfg(test)]
mod generated;
#[cfg(test)]
mod tests;
