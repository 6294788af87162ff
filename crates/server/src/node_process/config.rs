//! `core.toml` and `edge.toml`. The example files and the refusal of what is unknown come from the
//! declarations below.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin::LogFormat;
use config::{File, LoadError, Shape, beside, example};
use wire::NodeRole;
use wire::version::Feature;

use super::origins::Origin;
use super::proxies::{Network, Tell};
use crate::limits::{CoreLimits, EdgeLimits};

config::section! {
    /// Who this node is.
    pub(crate) struct WhoSection {
        /// Who this node is: region (a name of the world), role and name. Its certificate says the
        /// same.
        node: String = must(r#""eu-west/core/1""#),
        /// The world, the same file on all nodes. Paths are relative to this file.
        world: PathBuf = or(r#""world.toml""#),
        /// Where all nodes are, the same file on all nodes.
        nodes: PathBuf = or(r#""nodes.toml""#),
    }
}

config::section! {
    /// How it reaches the other nodes, and proves who it is.
    pub(crate) struct MeshSection {
        /// Where it listens (UDP). Left out: on all addresses, at the port of its entry in
        /// nodes.toml.
        bind: Option<SocketAddr> = may(r#""0.0.0.0:7400""#),
        /// The authority that it trusts, PEM. Two, one after the other, while the mesh changes from
        /// one to the next.
        ca: PathBuf = or(r#""ca.pem""#),
        /// Its certificate, PEM.
        cert: PathBuf = or(r#""node.pem""#),
        /// The certificate's private key, PEM. Only its owner may read the file.
        key: PathBuf = or(r#""node.key.pem""#),
        /// Serial numbers of certificates that are revoked, one a line, in hexadecimal; `hearth
        /// admin ca revoke` adds to it. A reload closes the links that such certificates have
        /// proven.
        revoked: Option<PathBuf> = may(r#""revoked.txt""#),
        /// Features that this node does not tell and does not use, as if its program did not know
        /// them. While some are withheld by all nodes, the program of before can still be started
        /// again. Known: "moves".
        withhold_features: Vec<Feature> = or("[]"),
    }
}

config::section! {
    /// For operators and their tools: /healthz, /readyz, /status, /metrics; POST /drain, /undrain,
    /// /reload.
    pub(crate) struct AdminSection {
        /// Where it listens (TCP). Not for clients: let nobody but operators reach it.
        bind: SocketAddr = or(r#""127.0.0.1:9400""#),
        /// Whoever shows what stands in this file, as a Bearer, may drain the node and reload it.
        /// Left out: nobody may, and signals remain. Only its owner may read the file.
        token_file: Option<PathBuf> = may(r#""admin.token""#),
        /// Names under which people open /console/ and /status, beside IP addresses, localhost and
        /// this node's host in nodes.toml. Other names are refused; probes and scrapes may use any.
        hosts: Vec<String> = or("[]"),
    }
}

config::section! {
    /// What it writes to stderr.
    pub(crate) struct LogSection {
        /// "json", an object a line, or "text".
        format: LogFormat = or(r#""json""#),
        /// How much: error, warn, info, debug, trace; also per part, such as
        /// "info,hearth_mesh=debug". The variable HEARTH_LOG comes first. `scylla` is the driver of
        /// the store: it repeats every second what the node says once.
        level: String = or(r#""info,scylla=off""#),
    }
}

config::section! {
    /// How it ends when it is asked to (SIGTERM, Ctrl-C).
    pub(crate) struct ShutdownSection {
        /// Its shards or sessions have so long to go elsewhere. Nothing that was acknowledged is
        /// lost when they do not.
        drain_seconds: u64 = or("30"),
        /// Then its tasks have so long to end.
        stop_seconds: u64 = or("5"),
    }
}

config::section! {
    /// The cluster, ScyllaDB or Cassandra, with a datacenter in each region. Which of the two it
    /// is, is found out.
    pub(crate) struct StoreSection {
        /// host or host:port of some servers, best of this region; the others are found by
        /// themselves.
        contact_points: Vec<String> = must(r#"["10.0.0.21:9042", "10.0.0.22:9042"]"#),
        /// What the cluster calls the datacenter of each region.
        datacenters: BTreeMap<String, String> = must(r#"{ eu-west = "dc1", us-east = "dc2", ap-south = "dc3" }"#),
        /// Copies in each datacenter. With three a region bears the loss of a server.
        copies: NonZeroUsize = or("3"),
        /// Before the names of all keyspaces, for several meshes in one cluster: letters, digits,
        /// underscores.
        prefix: String = or(r#""""#),
        /// The role that it logs in as. Left out: the cluster asks for no password.
        user: Option<String> = may(r#""hearth""#),
        /// The file with the role's password. Only its owner may read it. A reload takes another.
        password_file: Option<PathBuf> = may(r#""store.password""#),
        /// The authority of the servers' certificates, PEM. Left out: connections are not
        /// encrypted.
        tls_ca: Option<PathBuf> = may(r#""store-ca.pem""#),
        /// A name that all of their certificates have. Left out: each has the address at which the
        /// server is reached.
        tls_name: Option<String> = may(r#""store.example.org""#),
        /// The certificate that it shows them, PEM, leaf first, if they ask for one.
        tls_cert: Option<PathBuf> = may(r#""store-client.pem""#),
        /// The certificate's private key, PEM. Only its owner may read the file.
        tls_key: Option<PathBuf> = may(r#""store-client.key.pem""#),
        /// Requests on their way at once.
        in_flight_max: NonZeroUsize = or("256"),
        /// Requests that may wait; more are refused at once, unsent.
        waiting_max: NonZeroUsize = or("4096"),
        /// Whether to look, before it starts, that keyspaces, tables and servers are as they must
        /// be, and to refuse otherwise.
        check: bool = or("true"),
        /// At the start the cluster has so long to answer.
        wait_seconds: u64 = or("60"),
    }
}

config::section! {
    /// Push, search, media, hooks and moderation.
    pub(crate) struct ServicesSection {
        /// The services that this node runs, a section each (docs/services.md). Left out: none.
        file: Option<PathBuf> = may(r#""services.toml""#),
    }
}

config::section! {
    /// Clients.
    pub(crate) struct EdgeSection {
        /// Where they come in (TCP): the url of this node's entry in nodes.toml leads here.
        bind: SocketAddr = or(r#""0.0.0.0:8080""#),
        /// The certificate that it shows them, PEM, leaf first. Left out: they come without TLS.
        tls_cert: Option<PathBuf> = may(r#""edge.pem""#),
        /// The certificate's private key, PEM. Only its owner may read the file.
        tls_key: Option<PathBuf> = may(r#""edge.key.pem""#),
        /// Secrets of 32 characters or more, one a line, at most four, the same on all edges of a
        /// region: openssl rand -hex 32. The first one seals session tickets, all of them open
        /// such, so that a client can return to any of these edges. Left out: only to this one.
        /// Only its owner may read the file.
        tls_tickets: Option<PathBuf> = may(r#""tickets.secret""#),
        /// Proxies in front of this edge: addresses or networks, such as ["10.0.0.0/8"]. They tell
        /// for whom they speak, and nobody else is believed.
        proxies: Vec<Network> = or("[]"),
        /// How: "proxy-v2", a PROXY protocol header, version 2, without which a proxy's connection
        /// is closed; or "x-forwarded-for".
        proxies_tell: Tell = or(r#""proxy-v2""#),
        /// When the edge drains, its sessions are asked to leave one after the other over this
        /// time.
        spread_seconds: u64 = or("10"),
        /// Web pages that may use this edge, beside those at the urls of all edges: their origins,
        /// such as "https://chat.example.org". "*" is any page.
        origins: Vec<Origin> = or("[]"),
    }
}

config::section! {
    /// Whom it believes, beside the identity providers that the world names for its tenants.
    pub(crate) struct AuthSection {
        /// The folder with stream.pem, which signs stream tokens: the same on all edges (hearth
        /// admin keys init).
        keys: PathBuf = or(r#""keys""#),
        /// Whether tokens signed with dev.pem of that folder are good, for any user of any tenant:
        /// for tests only.
        dev_tokens: bool = or("false"),
    }
}

config::section! {
    /// By which the edges of this region tell each other what they can do without: which sessions
    /// and devices their users have, how much each has asked, and pages of recent history. Redis 7
    /// or later. When a server is away or was wiped, sessions and messages go on.
    pub(crate) struct RedisSection {
        /// host:port of the server of each zone; with a cluster, of some of its servers. No two zones
        /// share one. For a zone that is left out, each edge counts for itself.
        zones: BTreeMap<String, Vec<String>> = or("{}"),
        /// Whether each of them is a cluster.
        cluster: bool = or("false"),
        /// The user that it logs in as. Left out: the default user.
        user: Option<String> = may(r#""hearth""#),
        /// The file with the user's password. Only its owner may read it. Left out: it does not log
        /// in.
        password_file: Option<PathBuf> = may(r#""redis.password""#),
        /// The authority of the servers' certificates, PEM. Left out: connections are not
        /// encrypted.
        tls_ca: Option<PathBuf> = may(r#""redis-ca.pem""#),
        /// The certificate that it shows them, PEM, leaf first, if they ask for one.
        tls_cert: Option<PathBuf> = may(r#""redis-client.pem""#),
        /// The certificate's private key, PEM. Only its owner may read the file.
        tls_key: Option<PathBuf> = may(r#""redis-client.key.pem""#),
    }
}

/// What both kinds of nodes are told.
#[derive(Clone, Debug)]
pub(crate) struct Common {
    /// The file itself.
    pub(crate) file: PathBuf,
    pub(crate) who: WhoSection,
    pub(crate) mesh: MeshSection,
    pub(crate) admin: AdminSection,
    pub(crate) log: LogSection,
    pub(crate) shutdown: ShutdownSection,
}

impl Common {
    /// With all paths as they are for this process.
    fn read(path: &Path, file: &mut File<'_>) -> Option<Self> {
        let (who, mesh, admin) = (file.top(), file.section("mesh"), file.section("admin"));
        let (log, shutdown) = (file.section("log"), file.section("shutdown"));
        let (mut who, mut mesh, mut admin): (WhoSection, MeshSection, AdminSection) =
            (who?, mesh?, admin?);
        let paths = [&mut who.world, &mut who.nodes, &mut mesh.ca, &mut mesh.cert, &mut mesh.key];
        for relative in paths.into_iter().chain(&mut admin.token_file) {
            *relative = beside(path, relative);
        }
        Some(Self { file: path.to_owned(), who, mesh, admin, log: log?, shutdown: shutdown? })
    }
}

/// A core's file, or a worker's.
#[derive(Clone, Debug)]
pub(crate) struct CoreConfig {
    pub(crate) common: Common,
    pub(crate) store: StoreSection,
    pub(crate) services: ServicesSection,
    pub(crate) limits: CoreLimits,
}

impl CoreConfig {
    /// Reads it.
    ///
    /// # Errors
    /// Everything that is wrong with it, each with its line and the cure.
    pub(crate) fn read(path: &Path) -> Result<Self, LoadError> {
        config::read(path, |file| {
            let (common, store) = (Common::read(path, file), file.section("store"));
            let (limits, services) = (file.section("limits"), file.section("services"));
            let (mut store, mut services): (StoreSection, ServicesSection) = (store?, services?);
            let (needs, add) = ("stand together or not at all", "add the one that is missing");
            for (stands, what) in [
                (store.user.is_some() == store.password_file.is_some(), "user and password_file"),
                (store.tls_cert.is_some() == store.tls_key.is_some(), "tls_cert and tls_key"),
            ] {
                if !stands {
                    file.refuse(1, format!("[store] {what} {needs}"), add.to_owned());
                }
            }
            if store.tls_ca.is_none() && (store.tls_name.is_some() || store.tls_cert.is_some()) {
                let problem = "[store] tls_name and tls_cert are good for nothing without tls_ca";
                let cure = "name the file with the authority of the servers' certificates";
                file.refuse(1, problem.to_owned(), cure.to_owned());
            }
            let files = [
                &mut store.password_file,
                &mut store.tls_ca,
                &mut store.tls_cert,
                &mut store.tls_key,
                &mut services.file,
            ];
            for relative in files.into_iter().flatten() {
                *relative = beside(path, relative);
            }
            Some(Self { common: common?, store, services, limits: limits? })
        })
    }
}

/// An edge's file.
#[derive(Clone, Debug)]
pub(crate) struct EdgeConfig {
    pub(crate) common: Common,
    pub(crate) edge: EdgeSection,
    pub(crate) auth: AuthSection,
    pub(crate) redis: RedisSection,
    pub(crate) limits: EdgeLimits,
}

impl EdgeConfig {
    /// Reads it.
    ///
    /// # Errors
    /// Everything that is wrong with it, each with its line and the cure.
    pub(crate) fn read(path: &Path) -> Result<Self, LoadError> {
        config::read(path, |file| {
            let (common, edge, auth) =
                (Common::read(path, file), file.section("edge"), file.section("auth"));
            let (redis, limits) = (file.section("redis"), file.section("limits"));
            let (common, mut edge, mut auth): (Common, EdgeSection, AuthSection) =
                (common?, edge?, auth?);
            let mut redis: RedisSection = redis?;
            let drain = common.shutdown.drain_seconds;
            if edge.spread_seconds >= drain {
                let problem = format!(
                    "[edge] spread_seconds = {} leaves no time to end",
                    edge.spread_seconds
                );
                let cure = format!("write less than [shutdown] drain_seconds = {drain}");
                file.refuse(1, problem, cure);
            }
            if edge.tls_cert.is_some() != edge.tls_key.is_some() {
                let problem = "[edge] tls_cert and tls_key stand together or not at all";
                file.refuse(1, problem.to_owned(), "add the one that is missing".to_owned());
            }
            let paths = [&mut edge.tls_cert, &mut edge.tls_key, &mut edge.tls_tickets];
            for relative in paths.into_iter().flatten() {
                *relative = beside(path, relative);
            }
            auth.keys = beside(path, &auth.keys);
            let add = "add the one that is missing";
            for (stands, problem) in [
                (
                    redis.tls_cert.is_some() == redis.tls_key.is_some(),
                    "tls_cert and tls_key stand together or not at all",
                ),
                (redis.user.is_none() || redis.password_file.is_some(), "user needs password_file"),
                (redis.tls_cert.is_none() || redis.tls_ca.is_some(), "tls_cert needs tls_ca"),
            ] {
                if !stands {
                    file.refuse(1, format!("[redis] {problem}"), add.to_owned());
                }
            }
            let files = [
                &mut redis.password_file,
                &mut redis.tls_ca,
                &mut redis.tls_cert,
                &mut redis.tls_key,
            ];
            for relative in files.into_iter().flatten() {
                *relative = beside(path, relative);
            }
            Some(Self { common, edge, auth, redis, limits: limits? })
        })
    }
}

/// The file of any node.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "there is one a process")]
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

    pub(crate) fn node_role(&self) -> NodeRole {
        match self {
            Self::Core(_) => NodeRole::Core,
            Self::Edge(_) => NodeRole::Edge,
            Self::Worker(_) => NodeRole::Worker,
        }
    }

    /// Over which its sessions leave.
    pub(crate) fn spread(&self) -> Duration {
        match self {
            Self::Core(_) | Self::Worker(_) => Duration::ZERO,
            Self::Edge(config) => Duration::from_secs(config.edge.spread_seconds),
        }
    }
}

/// The example of a core's file.
#[must_use]
pub fn core_example() -> String {
    let head = "A core: sequences, persists, feeds.  hearth core --config core.toml";
    let own = [
        Shape::of::<StoreSection>("[store]"),
        Shape::of::<ServicesSection>("[services]"),
        Shape::of::<CoreLimits>("[limits]"),
    ];
    example(head, &[&common_shapes()[..], &own].concat())
}

/// The example of a worker's file.
#[must_use]
pub fn worker_example() -> String {
    let head = "A worker: runs services outside the cores.  hearth worker --config worker.toml";
    let own = [Shape::of::<StoreSection>("[store]"), Shape::of::<ServicesSection>("[services]")];
    example(head, &[&common_shapes()[..], &own].concat())
        .replace("eu-west/core/1", "eu-west/worker/1")
        .replace("\n#file =", "\nfile =")
}

/// The example of an edge's file.
#[must_use]
pub fn edge_example() -> String {
    let head = "An edge: where clients connect.  hearth edge --config edge.toml";
    let own = [
        Shape::of::<EdgeSection>("[edge]"),
        Shape::of::<AuthSection>("[auth]"),
        Shape::of::<RedisSection>("[redis]"),
        Shape::of::<EdgeLimits>("[limits]"),
    ];
    example(head, &[&common_shapes()[..], &own].concat())
        .replace("eu-west/core/1", "eu-west/edge/1")
}

fn common_shapes() -> [Shape; 5] {
    [
        Shape::of::<WhoSection>(""),
        Shape::of::<MeshSection>("[mesh]"),
        Shape::of::<AdminSection>("[admin]"),
        Shape::of::<LogSection>("[log]"),
        Shape::of::<ShutdownSection>("[shutdown]"),
    ]
}

#[cfg(test)]
mod tests;
