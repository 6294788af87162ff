//! A real Cassandra cluster with one datacenter per region, normally of a single server.
//!
//! The jars are fetched with Maven, pinned by `cassandra/pom.xml` and cached in the target
//! directory. Set `HEARTH_CQL=host,host,host`, with one host per datacenter, to use an existing
//! cluster instead. An existing cluster is never stopped or paused.
//!
//! The servers accept mutual TLS on one port and plaintext connections on another. Both require a
//! password, and the test user is subject to ScyllaDB's limits.

mod maintenance;
mod replicas;

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::access::Access;
use crate::cql::Cql;
use crate::hosts::Hosts;
use crate::reaper::Reaper;

/// Upper bound for startup. The three nodes normally take 10 to 20 s to reach each other.
const START_TIMEOUT: Duration = Duration::from_secs(240);
/// Default port of an existing cluster. Servers started by this crate accept plaintext connections
/// on it.
const CQL_PORT: u16 = 9042;
/// TLS-only port of the servers started by this crate.
const TLS_PORT: u16 = 9142;
/// The files of [`Node::set_clock_ahead`], in a node's directory.
const CLOCK_LIBRARY: &str = "clock.so";
const CLOCK_OFFSET: &str = "clock-offset";
/// Initial tokens, one per region. The first three are spaced evenly around the ring.
const TOKENS: [i64; 4] = [i64::MIN, -3_074_457_345_618_258_603, 3_074_457_345_618_258_602, 0];

/// A running cluster of one, three or four datacenters.
#[derive(Debug)]
pub struct Cluster {
    /// The first node of each datacenter in region order, followed by any further ones.
    pub nodes: Vec<Node>,
    /// The credentials that clients need, if any.
    pub access: Option<Access>,
}

/// A Cassandra node.
#[derive(Debug)]
pub struct Node {
    /// The address of its CQL port.
    pub address: SocketAddr,
    /// The name of its datacenter.
    pub datacenter: String,
    /// `None` if the node belongs to an existing cluster.
    managed: Option<ManagedNode>,
}

#[derive(Debug)]
struct ManagedNode {
    hosts: Arc<Hosts>,
    reaper: Arc<Reaper>,
    /// Region number, starting at 1.
    region: usize,
    home: PathBuf,
    jars: PathBuf,
    /// Set by [`Cluster::start_for_maintenance`].
    jmx_port: Option<u16>,
    /// Set by [`Cluster::start_with_sizes`].
    is_crowded: bool,
    /// Further JVM options.
    options: Vec<String>,
    /// `None` while the node is not running.
    process: Mutex<Option<Child>>,
}

impl Cluster {
    /// Connects to the cluster in `HEARTH_CQL`, or starts a new one on `hosts`. Returns `None` and
    /// prints the reason to stderr if this machine cannot run a cluster.
    ///
    /// # Panics
    /// Panics if the cluster fails to start. With `HEARTH_CI` set, also panics if this machine
    /// cannot run a cluster.
    #[must_use]
    pub fn connect_or_start(hosts: &Arc<Hosts>, reaper: &Arc<Reaper>) -> Option<Self> {
        if let Ok(hosts) = std::env::var("HEARTH_CQL") {
            return Some(Self::connect(&hosts));
        }
        Self::try_start(hosts, reaper)
    }

    /// Like [`Cluster::connect_or_start`], but ignores `HEARTH_CQL`.
    #[must_use]
    pub fn try_start(hosts: &Arc<Hosts>, reaper: &Arc<Reaper>) -> Option<Self> {
        for program in ["java", "mvn"] {
            if !is_installed(program) {
                crate::skip(&format!(
                    "`{program}` not found: install JDK 17 and Maven, or specify a running \
                     cluster with HEARTH_CQL=host,host,host"
                ));
                return None;
            }
        }
        Some(Self::start(hosts, reaper, None, || None))
    }

    /// Connects to an existing cluster. `hosts` is a comma-separated list of three hosts, one per
    /// datacenter.
    ///
    /// # Panics
    /// Panics if a host is unreachable.
    #[must_use]
    pub fn connect(hosts: &str) -> Self {
        let access = Access::from_env();
        let nodes = hosts.split(',').map(|host| {
            let host = host.trim();
            let with_port =
                if host.contains(':') { host.to_owned() } else { format!("{host}:{CQL_PORT}") };
            let address = std::net::ToSocketAddrs::to_socket_addrs(&with_port)
                .ok()
                .and_then(|mut found| found.next())
                .unwrap_or_else(|| panic!("cannot resolve {host}"));
            let datacenter = Cql::connect(address, access.as_ref())
                .and_then(|mut cql| cql.query_text("SELECT data_center FROM system.local"))
                .unwrap_or_else(|error| panic!("{host}: {error}"));
            Node { address, datacenter, managed: None }
        });
        let nodes: Vec<Node> = nodes.collect();
        assert_eq!(nodes.len(), 3, "expected three hosts, one per datacenter");
        Self { nodes, access }
    }

    fn start(
        hosts: &Arc<Hosts>,
        reaper: &Arc<Reaper>,
        sizes: Option<&[u8]>,
        jmx_port: fn() -> Option<u16>,
    ) -> Self {
        let cache = cache();
        let jars = crate::maven::jars(&template_dir().join("pom.xml"), &cache);
        let dir = cache.join(format!("run-{}-{}", std::process::id(), hosts.store(1)));
        reaper.add_dir(&dir);
        let size = |region: usize| sizes.map_or(1, |sizes| sizes[region - 1]);
        let places = (1..=hosts.regions()).flat_map(|it| (0..size(it)).map(move |n| (n, it)));
        let mut places: Vec<(u8, usize)> = places.collect();
        places.sort_unstable();
        let addresses = places.iter().map(|(n, region)| hosts.nth_store(*region, *n));
        let addresses: Vec<IpAddr> = addresses.chain([hosts.spare_store()]).collect();
        let access = Access::generate(&dir.join("access"), &addresses);
        let nodes = places.iter().enumerate().map(|(n, &(rank, region))| {
            let home = dir.join(format!("node-{}", n + 1));
            let datacenter = format!("dc{region}");
            let token = TOKENS[region - 1] + (i64::from(rank) << 60);
            configure(&home, &datacenter, hosts, addresses[n], &access, Some(token));
            let managed = ManagedNode {
                hosts: Arc::clone(hosts),
                reaper: Arc::clone(reaper),
                region,
                home,
                jars: jars.clone(),
                jmx_port: jmx_port(),
                is_crowded: sizes.is_some(),
                options: Vec::new(),
                process: Mutex::new(None),
            };
            let node = Node {
                address: SocketAddr::new(addresses[n], TLS_PORT),
                datacenter,
                managed: Some(managed),
            };
            node.start();
            node
        });
        let cluster = Self { nodes: nodes.collect(), access: Some(access) };
        cluster.retry_on_each_node("creating the test user", START_TIMEOUT, |node| {
            cluster.create_test_user(node)
        });
        cluster.wait_ready();
        cluster
    }

    /// Creates the test user, using Cassandra's default superuser. Idempotent.
    fn create_test_user(&self, node: &Node) -> io::Result<()> {
        let access = self.access.as_ref().expect("a new cluster has credentials");
        let mut cql = Cql::log_in(node.address, Some(access), Some(("cassandra", "cassandra")))?;
        let (user, password) = (access.user(), access.read("password"));
        let replication = self.full_replication();
        for statement in [
            // Passwords are read at a quorum of the local datacenter.
            format!("ALTER KEYSPACE system_auth WITH replication = {replication}"),
            format!(
                "CREATE ROLE IF NOT EXISTS {user} WITH PASSWORD = '{password}' AND LOGIN = true"
            ),
            // The permissions that Hearth requires (docs/reference/database.md).
            format!("GRANT CREATE ON ALL KEYSPACES TO {user}"),
            format!("GRANT SELECT ON KEYSPACE system_views TO {user}"),
            // Needed by `wait_ready`.
            format!("GRANT SELECT ON KEYSPACE system_distributed TO {user}"),
        ] {
            cql.query(&statement, Cql::ONE)?;
        }
        Ok(())
    }

    /// Waits until every node can read from all three datacenters. An open port does not imply a
    /// quorum.
    ///
    /// # Panics
    /// Panics if a node exits or does not become ready in time.
    pub fn wait_ready(&self) {
        self.wait_ready_within(START_TIMEOUT);
    }

    fn wait_ready_within(&self, timeout: Duration) {
        // This table has three replicas, one in each datacenter.
        const ON_ALL: &str = "SELECT parent_id FROM system_distributed.parent_repair_history \
                              WHERE parent_id = 00000000-0000-1000-8000-000000000000";
        let access = self.access.as_ref();
        let level = if self.nodes.len() == 1 { Cql::ONE } else { Cql::ALL };
        self.retry_on_each_node("reading from all datacenters", timeout, |node| {
            Cql::connect(node.address, access)?.query(ON_ALL, level).map(drop)
        });
    }

    fn retry_on_each_node(
        &self,
        action: &str,
        timeout: Duration,
        attempt: impl Fn(&Node) -> io::Result<()>,
    ) {
        let started = Instant::now();
        for node in &self.nodes {
            while let Err(error) = attempt(node) {
                assert!(
                    node.is_alive() && started.elapsed() < timeout,
                    "{action}: {} is not responding ({error}). End of its log:\n{}",
                    node.datacenter,
                    node.log_tail()
                );
                sleep(Duration::from_millis(200));
            }
        }
    }
}

impl Node {
    /// Returns the node's plaintext address, or `None` if it belongs to an existing cluster.
    #[must_use]
    pub fn plaintext_address(&self) -> Option<SocketAddr> {
        self.is_managed().then(|| SocketAddr::new(self.address.ip(), CQL_PORT))
    }

    /// Returns whether this crate started the node, in which case it may be killed or paused.
    #[must_use]
    pub fn is_managed(&self) -> bool {
        self.managed.is_some()
    }

    /// Returns the node's data directory, or `None` if it belongs to an existing cluster.
    #[must_use]
    pub fn dir(&self) -> Option<&Path> {
        self.managed.as_ref().map(|managed| managed.home.as_path())
    }

    /// Returns the node's process id, or `None` if it is not running or belongs to an existing
    /// cluster.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.managed.as_ref().and_then(|managed| managed.process().as_ref().map(Child::id))
    }

    /// Sends SIGSTOP. The node keeps its sockets open but stops responding.
    ///
    /// # Panics
    /// Panics if the node belongs to an existing cluster.
    pub fn pause(&self) {
        self.signal("STOP");
    }

    /// Sends SIGCONT.
    ///
    /// # Panics
    /// Panics if the node belongs to an existing cluster.
    pub fn resume(&self) {
        self.signal("CONT");
    }

    /// Sends SIGKILL and waits for the process to exit.
    ///
    /// # Panics
    /// Panics if the node is not running or belongs to an existing cluster.
    pub fn kill(&self) {
        let managed = self.managed();
        let mut process = managed.process().take().expect("the process is running");
        process.kill().expect("failed to kill the process");
        process.wait().expect("failed to wait for the process");
        managed.reaper.remove_process(process.id());
    }

    /// Starts the node on its existing data. See [`Cluster::wait_ready`].
    ///
    /// # Panics
    /// Panics if the node is already running or belongs to an existing cluster.
    pub fn start(&self) {
        let managed = self.managed();
        let process = managed.launch();
        managed.reaper.add_process(process.id());
        assert!(managed.process().replace(process).is_none(), "the node is already running");
    }

    /// Sets the wall clock this far ahead. The first call takes effect at the next start.
    pub fn set_clock_ahead(&self, seconds: i64) {
        let home = &self.managed().home;
        if !home.join(CLOCK_LIBRARY).exists() {
            let mut cc = Command::new("cc");
            cc.args(["-shared", "-fPIC"]).arg(template_dir().join("clock.c"));
            let status = cc.arg("-o").arg(home.join(CLOCK_LIBRARY)).status();
            assert!(status.is_ok_and(|status| status.success()), "failed to compile clock.c");
        }
        // The server has mapped this file.
        let file =
            File::options().create(true).write(true).truncate(false).open(home.join(CLOCK_OFFSET));
        file.and_then(|mut file| file.write_all(&seconds.to_ne_bytes()))
            .expect("the file is writable");
    }

    fn is_alive(&self) -> bool {
        let Some(managed) = &self.managed else { return true };
        managed
            .process()
            .as_mut()
            .is_some_and(|process| process.try_wait().is_ok_and(|ended| ended.is_none()))
    }

    fn managed(&self) -> &ManagedNode {
        self.managed.as_ref().expect("cannot send signals to the cluster in HEARTH_CQL")
    }

    fn signal(&self, name: &str) {
        let pid = self.pid().expect("the node was started by this crate and is running");
        let status = Command::new("kill").arg(format!("-{name}")).arg(pid.to_string()).status();
        assert!(status.is_ok_and(|status| status.success()), "failed to send SIG{name} to {pid}");
    }

    fn log_tail(&self) -> String {
        let log = self.managed.as_ref().map(|managed| managed.home.join("stdout.log"));
        let log = log.and_then(|log| fs::read_to_string(log).ok()).unwrap_or_default();
        // A clean shutdown and an overload log a line for every table, which would hide the cause.
        let is_noise =
            |line: &str| line.to_lowercase().contains("flush") || line.contains("StatusLogger");
        let lines: Vec<&str> = log.lines().filter(|line| !is_noise(line)).collect();
        let exit = self
            .managed
            .as_ref()
            .and_then(|managed| managed.process().as_mut()?.try_wait().ok()?);
        let exit = exit.map_or_else(String::new, |exit| exit.to_string());
        format!("{}\n{exit}", lines[lines.len().saturating_sub(30)..].join("\n"))
    }
}

impl ManagedNode {
    fn launch(&self) -> Child {
        let home = &self.home;
        let out = File::create(home.join("stdout.log")).expect("the target directory is writable");
        let err = out.try_clone().expect("failed to clone the file handle");
        // Dozens of runnable threads in each server would starve the heartbeats of the nodes.
        let mut java = self.hosts.command(self.region, "nice");
        java.args(["-n", if self.is_crowded { "10" } else { "0" }, "java"]);
        if home.join(CLOCK_LIBRARY).exists() {
            java.env("LD_PRELOAD", home.join(CLOCK_LIBRARY));
            java.env("CLOCK_OFFSET", home.join(CLOCK_OFFSET));
        }
        // Start with a small heap, because Cassandra locks all of it into memory when run as root.
        java.args(["-Xms64m", "-Xmx256m", "-XX:MaxDirectMemorySize=256m", "-Xss512k"]);
        // These options give the fastest startup on few cores.
        java.args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:ActiveProcessorCount=2"]);
        java.args(["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"]);
        // In bytes. Without this setting, Cassandra spends six seconds measuring the overhead.
        java.arg("-Dcassandra.memtable.row_overhead_size=180");
        java.arg("-XX:+ExitOnOutOfMemoryError");
        java.args(["--add-exports", "java.base/jdk.internal.ref=ALL-UNNAMED"]);
        java.args([
            "--add-opens",
            "java.base/java.io=ALL-UNNAMED",
            "--add-opens",
            "java.base/sun.nio.ch=ALL-UNNAMED",
        ]);
        java.args([
            "-Djdk.attach.allowAttachSelf=true",
            "-Dio.netty.tryReflectionSetAccessible=true",
        ]);
        // A server that is not a seed must reach one within this time.
        let ring_delay_ms = if self.is_crowded { 15_000 } else { 1_000 };
        java.arg(format!("-Dcassandra.ring_delay_ms={ring_delay_ms}"));
        java.args(&self.options).arg("-Dcassandra.skip_wait_for_gossip_to_settle=0");
        java.args(["-Dcassandra.consistent.rangemovement=false", "-Dcassandra-foreground=yes"]);
        // Create the superuser early, replicate passwords to every datacenter, and make password
        // checks cheap.
        java.args([
            "-Dcassandra.superuser_setup_delay_ms=500",
            &format!("-Dcassandra.system_auth.default_rf={}", self.hosts.regions()),
            "-Dcassandra.auth_bcrypt_gensalt_log2_rounds=4",
        ]);
        // A full disk crashes the JVM with SIGBUS, and the JVM then writes a crash report.
        java.arg(format!("-XX:ErrorFile={}", home.join("crash.log").display()));
        match self.jmx_port {
            Some(port) => java.args(maintenance::jmx_options(port)),
            // Most tests search the data files for plaintext.
            None => java.arg("-Dcassandra.sstable_compression_default=false"),
        };
        java.arg(format!("-Dcassandra.config=file:{}", home.join("cassandra.yaml").display()));
        java.arg(format!(
            "-Dcassandra-rackdc.properties=file:{}",
            home.join("rackdc.properties").display()
        ));
        java.arg(format!("-Dcassandra.storagedir={}", home.display()));
        java.arg(format!(
            "-Dlogback.configurationFile={}",
            template_dir().join("logback.xml").display()
        ));
        java.arg("-cp").arg(format!("{}/*", self.jars.display()));
        java.arg("org.apache.cassandra.service.CassandraDaemon");
        java.stdin(Stdio::null()).stdout(out).stderr(err).spawn().expect("failed to run java")
    }

    fn process(&self) -> parking_lot::MutexGuard<'_, Option<Child>> {
        self.process.lock()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let managed = || self.nodes.iter().filter_map(|node| node.managed.as_ref());
        for managed in managed() {
            if let Some(process) = managed.process().as_mut() {
                _ = process.kill();
            }
        }
        for managed in managed() {
            if let Some(mut process) = managed.process().take() {
                _ = process.wait();
                managed.reaper.remove_process(process.id());
            }
        }
    }
}

fn is_installed(program: &str) -> bool {
    // `java` requires `-version` with a single dash. `mvn` accepts both forms.
    let run =
        Command::new(program).arg("-version").stdout(Stdio::null()).stderr(Stdio::null()).status();
    run.is_ok_and(|status| status.success())
}

/// Returns the directory with the configuration templates for the nodes.
fn template_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("cassandra")
}

/// Returns the directory for the jars and the servers' data.
fn cache() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("this package is in tests/cluster").join("target/cassandra")
}

/// A server without a `token` takes it, and its data, from the server that it replaces.
fn configure(
    home: &Path,
    datacenter: &str,
    hosts: &Hosts,
    address: IpAddr,
    access: &Access,
    token: Option<i64>,
) {
    let seeds: Vec<_> = (1..=hosts.regions()).map(|n| hosts.store(n).to_string()).collect();
    let values = [
        ("ADDRESS", address.to_string()),
        ("SEEDS", seeds.join(",")),
        ("TOKEN", token.map(|token| token.to_string()).unwrap_or_default()),
        ("BOOTSTRAP", token.is_none().to_string()),
        ("ACCESS", access.dir().display().to_string()),
    ];
    _ = fs::remove_dir_all(home);
    fs::create_dir_all(home).expect("the target directory is writable");
    let mut yaml = fs::read_to_string(template_dir().join("cassandra.yaml"))
        .expect("the file exists in the repository");
    for (name, value) in values {
        yaml = yaml.replace(&format!("@{name}@"), &value);
    }
    fs::write(home.join("cassandra.yaml"), yaml).expect("the target directory is writable");
    let properties = format!("dc={datacenter}\nrack=rack1\n");
    fs::write(home.join("rackdc.properties"), properties)
        .expect("the target directory is writable");
}
