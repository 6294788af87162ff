//! A production-like deployment: one process per node, each with its own configuration file and in
//! its region's network, on a real Cassandra cluster of three datacenters. It is set up with the
//! program's own admin commands.
//!
//! The tests in one test binary share a deployment and use it one at a time.
//! [`Deployment::healthy`] restores it before each test. After a test fails, the next test gets a
//! new deployment.

mod growth;
mod large;
mod moved;
mod node;
mod proxied;
mod servers;
mod trace;
mod workers;

use std::collections::BTreeSet;
use std::fs;
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use test_cluster::{Cluster, Hosts, Reaper};
use tokio::sync::{Mutex, MutexGuard};

pub use node::{Node, NodeRole};
pub use servers::{ClusterGuard, Servers, fresh_prefix};
pub use trace::{Takeover, Trace};
pub use workers::Workers;

use crate::mesh::hearth;
use crate::{eventually, eventually_within};

/// The names of the regions in [`world`], in order.
pub const REGIONS: [&str; 3] = ["eu-west", "us-east", "ap-south"];
/// The region that [`Deployment::enroll_fourth_region`] adds.
pub const FOURTH_REGION: &str = "eu-north";
const CORES: u8 = 2;
/// Name of the file that contains the admin token.
const ADMIN_TOKEN: &str = "admin.token";
/// Maximum time for the deployment to recover. Cassandra has to replay its commit log first.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);
/// After this many failed tests, the remaining ones fail immediately, because each could wait for
/// minutes.
const FAILED_MAX: usize = 3;

/// Returns the default world of `hearth up`, with limits that no test reaches and an app issuer.
#[must_use]
pub fn world() -> String {
    // Use fewer shards. Even idle shards put load on the servers, which all share this machine.
    crate::mesh::load_world("three-regions").replacen("# shards = 4", "shards = 2", 1)
        + &crate::app::issuer("demo")
}

/// Nine nodes and three store servers.
#[derive(Debug)]
pub struct Deployment {
    /// Two cores and an edge in each region.
    pub nodes: Vec<Node>,
    /// One store server in each region.
    pub cluster: Arc<Cluster>,
    /// The networks of the regions.
    pub hosts: Arc<Hosts>,
    servers: Servers,
    dir: PathBuf,
    /// Prefix of the deployment's keyspaces.
    pub prefix: String,
}

/// State shared by the tests in this binary.
#[derive(Debug)]
struct Shared {
    deployment: Option<Deployment>,
    /// Number of tests that have failed.
    failed: usize,
}

/// Exclusive access to the shared deployment, for one test.
#[derive(Debug)]
pub struct DeploymentGuard {
    shared: MutexGuard<'static, Shared>,
    _guard: ClusterGuard,
}

impl Deref for DeploymentGuard {
    type Target = Deployment;

    fn deref(&self) -> &Deployment {
        self.shared.deployment.as_ref().expect("the deployment was started")
    }
}

impl Drop for DeploymentGuard {
    /// Discards the deployment if the test failed, because it may be in a state that a restart
    /// cannot fix, such as a failed-over region.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.shared.deployment = None;
            self.shared.failed += 1;
        }
    }
}

impl Deployment {
    /// Acquires exclusive access to the shared deployment, with all nodes running, no partitions
    /// and every shard in its home region. Returns `None` and prints the reason to stderr if this
    /// machine cannot run a deployment.
    pub async fn healthy() -> Option<DeploymentGuard> {
        static SHARED: Mutex<Shared> = Mutex::const_new(Shared { deployment: None, failed: 0 });
        let guard = servers::lock_cluster().await;
        let servers = Servers::shared().await?;
        let mut healthy = DeploymentGuard { shared: SHARED.lock().await, _guard: guard };
        assert!(healthy.shared.failed < FAILED_MAX, "not run: too many earlier tests have failed");
        if healthy.shared.deployment.is_none() {
            let start = move || {
                servers.heal();
                Self::start_on(servers, &world(), None)
            };
            let started = tokio::task::spawn_blocking(start).await.expect("startup must not panic");
            healthy.shared.deployment = Some(started);
        }
        healthy.repair().await;
        Some(healthy)
    }

    /// Starts a new deployment, blocking the thread. Returns `None` and prints the reason to stderr
    /// if this machine cannot run one.
    ///
    /// # Panics
    /// Panics if a server or node fails to start.
    #[must_use]
    pub fn start() -> Option<Self> {
        Servers::start().map(|servers| Self::start_on(servers, &world(), None))
    }

    /// Starts a deployment on loopback with its own cluster, which accepts `nodetool`. Each region
    /// has one core, which runs `services`. Blocks the thread, and requires Java and Maven.
    #[must_use]
    pub fn with_services(services: &str) -> Self {
        Self::with_world(&world(), services)
    }

    /// Like [`Deployment::with_services`], with a variant of [`world`].
    #[must_use]
    pub fn with_world(world: &str, services: &str) -> Self {
        let reaper = Arc::new(Reaper::start());
        let hosts = Arc::new(Hosts::loopback(REGIONS.len(), reaper.clone()));
        let cluster = Arc::new(Cluster::start_for_maintenance(&hosts, &reaper));
        let world = world.replacen("\nshards = 2", "\nshards = 1", 1);
        Self::start_on(Servers { cluster, hosts, reaper, proxies: None }, &world, Some(services))
    }

    /// Like [`Deployment::with_services`], with one region and one server.
    #[must_use]
    pub fn in_one_region(services: &str) -> Self {
        let reaper = Arc::new(Reaper::start());
        let hosts = Arc::new(Hosts::single(reaper.clone()));
        let cluster = Arc::new(Cluster::start_for_maintenance(&hosts, &reaper));
        let world = crate::mesh::load_world("one-region");
        Self::start_on(Servers { cluster, hosts, reaper, proxies: None }, &world, Some(services))
    }

    /// Creates the directory, with the admin token and the CA.
    fn empty_on(servers: Servers) -> Self {
        let prefix = fresh_prefix();
        let Servers { cluster, hosts, reaper, .. } = servers.clone();
        let dir = tempfile::Builder::new()
            .prefix("hearth-deployment-")
            .tempdir()
            .expect("a temporary directory")
            .keep();
        if std::env::var_os("HEARTH_KEEP").is_some() {
            println!("configs and logs of the nodes: {}", dir.display());
        } else {
            reaper.add_dir(&dir);
        }
        let deployment = Self { nodes: Vec::new(), cluster, hosts, servers, dir, prefix };
        deployment.write_secret(ADMIN_TOKEN, "what operators show");
        deployment.admin(1, &["ca", "init", "--dir", "ca"]);
        deployment
    }

    fn write_secret(&self, name: &str, text: &str) {
        fs::write(self.file(name), text).expect("the directory is writable");
        fs::set_permissions(self.file(name), fs::Permissions::from_mode(0o600))
            .expect("it is owned by this process");
    }

    fn start_on(servers: Servers, world: &str, services: Option<&str>) -> Self {
        let reaper = servers.reaper.clone();
        let mut deployment = Self::empty_on(servers);
        deployment.set_world(world);
        let is_small = services.is_some() || deployment.hosts.regions() == 1;
        deployment.prepare(&reaper, if is_small { 1 } else { CORES });
        if let Some(services) = services {
            fs::write(deployment.file("services.toml"), services)
                .expect("the directory is writable");
            for core in deployment.nodes_with(NodeRole::Core) {
                let store = deployment.store_section(core.region);
                core.configure(&format!("{store}[services]\nfile = \"../services.toml\"\n"));
            }
        }
        for node in &deployment.nodes {
            node.start();
        }
        deployment
    }

    /// Writes the files of all nodes, without `hearth init`.
    fn prepare(&mut self, reaper: &Arc<Reaper>, cores: u8) {
        let kms = "[[key]]\nzone = 'global'\nkms = { kind = 'file', path = 'global.key' }";
        self.write_secret("kms.toml", kms);
        self.write_secret("global.key", &"5a".repeat(32));
        self.admin(1, &["keys", "init", "--dev", "--dir", "keys"]);
        for region in 1..=REGIONS.len().min(self.hosts.regions()) {
            for n in 1..=cores {
                self.nodes.push(Node::new(
                    &self.dir,
                    &self.hosts,
                    reaper,
                    region,
                    NodeRole::Core,
                    n,
                ));
            }
            self.nodes.push(Node::new(
                &self.dir,
                &self.hosts,
                reaper,
                region,
                NodeRole::Edge,
                CORES + 1,
            ));
        }
        self.list_nodes();
        for node in &self.nodes {
            self.enroll(node);
        }
        let config = self.nodes[0].config();
        self.admin(1, &["schema", "apply", "--config", config.to_str().expect("UTF-8")]);
    }

    /// Issues a node's certificate and writes its configuration file.
    fn enroll(&self, node: &Node) {
        let out = node.home().to_str().expect("UTF-8");
        self.admin(
            1,
            &[
                "ca",
                "issue",
                "--dir",
                "ca",
                "--node",
                &node.name,
                "--world",
                "world.toml",
                "--out",
                out,
            ],
        );
        node.configure(&self.store_section(node.region));
    }

    fn store_section(&self, region: usize) -> String {
        self.store_section_for(region, &REGIONS)
    }

    fn store_section_for(&self, region: usize, regions: &[&str]) -> String {
        let is_proxied = self.servers.proxies.is_some();
        let points = self.cluster.nodes.iter().map(|server| {
            let port = if is_proxied { test_cluster::proxy::PORT } else { server.address.port() };
            format!("\"{}\"", std::net::SocketAddr::new(server.address.ip(), port))
        });
        let mut points: Vec<String> = points.collect();
        // List the server in the node's own region first.
        points.rotate_left(region - 1);
        let datacenters = regions.iter().zip(&self.cluster.nodes);
        let datacenters: Vec<String> = datacenters
            .map(|(region, server)| format!("{region} = {:?}", server.datacenter))
            .collect();
        let prefix = &self.prefix;
        // The size of the smallest datacenter.
        let replicas = self.cluster.nodes.len() / self.hosts.regions();
        let access = self.cluster.access.as_ref().map(|access| {
            let [password, ca, cert, key] = ["password", "ca.pem", "client.pem", "client.key.pem"]
                .map(|name| access.file(name));
            let login = format!("user = {:?}\npassword_file = {password:?}\n", access.user());
            let tls = format!("tls_ca = {ca:?}\ntls_cert = {cert:?}\ntls_key = {key:?}\n");
            if is_proxied { login } else { login + &tls }
        });
        format!(
            "[store]\nkms_file = '../kms.toml'\ncontact_points = [{}]\ndatacenters = {{ {} }}\nreplication_factor = {replicas}\nprefix = {prefix:?}\n{}",
            points.join(", "),
            datacenters.join(", "),
            access.unwrap_or_default()
        )
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Runs `hearth admin` in a region, and asserts that it succeeds.
    fn admin(&self, region: usize, args: &[&str]) {
        let mut command = self.command(region);
        let output = command.arg("admin").args(args).output().expect("hearth runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "hearth admin {args:?}: {}: {stderr}", output.status);
    }

    /// Returns a `hearth` command that runs in `region` and uses this deployment's directory.
    #[must_use]
    pub fn command(&self, region: usize) -> Command {
        let mut command = self.hosts.command(region, hearth());
        command
            .current_dir(&self.dir)
            .env("HEARTH_DATA", &self.dir)
            .stdin(std::process::Stdio::null());
        command
    }

    /// Sends an admin command (`hearth region` or `hearth conversation`) to a core. Returns the
    /// JSON response or the error text, and whether the command succeeded.
    ///
    /// # Panics
    /// Panics if the program cannot be started.
    pub async fn admin_command(&self, core: &Node, args: &[&str]) -> (Value, bool) {
        let mut command = self.command(core.region);
        command.args(args).args(["--json", "--admin", &core.admin(), "--token-file", ADMIN_TOKEN]);
        let output = tokio::task::spawn_blocking(move || command.output())
            .await
            .expect("the blocking task does not panic")
            .expect("hearth runs");
        let (response, error) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        let response = serde_json::from_str(response.trim())
            .unwrap_or_else(|_| Value::String(error.into_owned()));
        (response, output.status.success())
    }

    /// Returns the directory that contains the configuration files and logs.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the node with this name.
    ///
    /// # Panics
    /// Panics if there is no such node.
    #[must_use]
    pub fn node(&self, name: &str) -> &Node {
        self.nodes.iter().find(|node| node.name == name).unwrap_or_else(|| panic!("no node {name}"))
    }

    /// Returns the nodes of a region. Regions are numbered from 1.
    pub fn nodes_of(&self, region: usize) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.region == region)
    }

    /// Returns all nodes with this role.
    pub fn nodes_with(&self, role: NodeRole) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.role == role)
    }

    /// Returns the URLs of all edges, starting with those in `region`.
    #[must_use]
    pub fn edges_from(&self, region: usize) -> Vec<String> {
        let mut edges: Vec<&Node> = self.nodes_with(NodeRole::Edge).collect();
        edges.sort_by_key(|edge| (edge.region + REGIONS.len() - region) % REGIONS.len());
        edges.into_iter().map(Node::url).collect()
    }

    /// Issues an identity token for a user with `roles` in `tenant`.
    #[must_use]
    pub fn token(&self, tenant: &str, user: &str, roles: &[&str]) -> String {
        let issuer = auth::DevIssuer::load(&self.dir().join("keys")).unwrap();
        let tenant = tenant.parse().unwrap();
        let user = user.parse().unwrap();
        let roles: Vec<_> = roles.iter().map(ToString::to_string).collect();
        issuer.issue_with_roles(&tenant, &user, None, &roles, 3_600, tasks::clock::unix_ms())
    }

    /// Returns the cores that report that they are serving `shard`.
    pub async fn owners(&self, shard: &str) -> Vec<&Node> {
        let mut owners = Vec::new();
        for core in self.nodes_with(NodeRole::Core) {
            let Ok(status) = core.status().await else { continue };
            let shards = status["shards"].as_array().cloned().unwrap_or_default();
            if shards.iter().any(|found| found["shard"] == shard && found["stage"] == "serving") {
                owners.push(core);
            }
        }
        owners
    }

    /// Waits until `shard` has exactly one owner, and returns it.
    ///
    /// # Panics
    /// Panics on timeout.
    pub async fn owner(&self, shard: &str) -> &Node {
        eventually(&format!("one owner of {shard}"), || async {
            match self.owners(shard).await.as_slice() {
                [owner] => Some(*owner),
                _ => None,
            }
        })
        .await
    }

    /// Replaces the world file. Nodes read it when they start.
    ///
    /// # Panics
    /// Panics if the file cannot be written.
    pub fn set_world(&self, text: &str) {
        fs::write(self.file("world.toml"), text).expect("the directory is writable");
    }

    /// Waits until every core is ready, and all messages from a lost region have been salvaged.
    pub async fn until_salvaged(&self) {
        eventually_within(
            RECOVERY_TIMEOUT,
            "the lost region's messages to be salvaged",
            || async {
                for core in self.nodes_with(NodeRole::Core) {
                    let status =
                        core.status().await.ok().filter(|status| status["ready"] == true)?;
                    let shards = status["shards"].as_array()?;
                    let busy = |shard: &&Value| {
                        shard["forks"].as_u64().is_some() || shard["stage"] == "claiming"
                    };
                    if shards.iter().find(busy).is_some() {
                        return None;
                    }
                }
                Some(())
            },
        )
        .await;
    }

    /// Restarts dead processes, resumes paused ones, heals all partitions, and waits until the
    /// deployment is healthy.
    ///
    /// # Panics
    /// Panics on timeout.
    pub async fn repair(&self) {
        self.restart_all();
        self.until_healthy().await;
    }

    /// Like [`Deployment::repair`], but does not wait.
    ///
    /// # Panics
    /// Panics if a server or node fails to start.
    pub fn restart_all(&self) {
        self.servers.heal();
        for node in &self.nodes {
            node.resume();
            if !node.is_alive() {
                node.start();
            }
        }
    }

    /// Waits until every node is ready and connected to all others, and every shard is served by a
    /// core in its home region.
    ///
    /// # Panics
    /// Panics on timeout, with the remaining problem in the message.
    pub async fn until_healthy(&self) {
        let last_problem = Mutex::new(String::new());
        let check = || async {
            let found = self.first_problem().await;
            let healthy = found.is_none();
            *last_problem.lock().await = found.unwrap_or_default();
            healthy.then_some(())
        };
        let waited = tokio::time::timeout(
            RECOVERY_TIMEOUT,
            eventually_within(RECOVERY_TIMEOUT * 2, "a healthy deployment", check),
        );
        if waited.await.is_err() {
            panic!("the deployment did not recover: {}", last_problem.lock().await);
        }
    }

    /// Returns the first problem found, or `None` if the deployment is healthy.
    async fn first_problem(&self) -> Option<String> {
        let (mut known, mut served) = (BTreeSet::new(), BTreeSet::new());
        for node in &self.nodes {
            let status = match node.status().await {
                Ok(status) => status,
                Err(error) => {
                    return Some(format!("{}: {error}\n{}", node.name, node.log_tail()));
                }
            };
            if status["ready"] != true
                || status["peers_missing"].as_array().is_none_or(|missing| !missing.is_empty())
            {
                return Some(format!("{}: {}", node.name, status["reasons"]));
            }
            for shard in status["shards"].as_array().into_iter().flatten() {
                let name = text(&shard["shard"]);
                // For example, the home of z1-r2-multi-region-0 is the second region.
                let at_home = name.split('-').nth(1) == Some(&format!("r{}", node.region));
                if at_home && shard["stage"] == "serving" {
                    served.insert(name.clone());
                } else if shard["stage"] == "serving" {
                    return Some(format!("{name} is served by {}", node.name));
                }
                known.insert(name);
            }
        }
        known.difference(&served).next().map(|shard| format!("{shard} is not served"))
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
