//! A real Cassandra cluster: a datacenter of one node in each region.
//!
//! The jars come from Maven, pinned by `cassandra/pom.xml`, and are kept under the target folder.
//! `HEARTH_CQL=host,host,host` takes a cluster that runs already instead, one host of each
//! datacenter; it is neither stopped nor paused.
//!
//! Its servers take TLS with certificates on both sides at one port, and plain connections at
//! another. Both want a password.

use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::access::Access;
use crate::cql::Cql;
use crate::hosts::Hosts;
use crate::reaper::Reaper;

/// Ends a hang: the three need 10 to 20 s until they answer each other.
const START_TIMEOUT: Duration = Duration::from_secs(240);
/// The port of a running cluster, unless it says another; our own servers take plain connections
/// there.
const CQL_PORT: u16 = 9042;
/// Where our own servers take TLS only.
const TLS_PORT: u16 = 9142;
/// Evenly over the ring.
const TOKENS: [&str; 3] = ["-9223372036854775808", "-3074457345618258603", "3074457345618258602"];

/// Three datacenters that answer.
#[derive(Debug)]
pub struct Cluster {
    /// One of each datacenter, in the order of the regions.
    pub nodes: Vec<Node>,
    /// What they ask of everybody who connects. None: nothing.
    pub access: Option<Access>,
}

/// A node.
#[derive(Debug)]
pub struct Node {
    /// The address of its CQL port.
    pub address: SocketAddr,
    /// The name of its datacenter.
    pub datacenter: String,
    /// None when it was not started here.
    ours: Option<Ours>,
}

#[derive(Debug)]
struct Ours {
    hosts: Arc<Hosts>,
    reaper: Arc<Reaper>,
    /// From 1.
    region: usize,
    home: PathBuf,
    jars: PathBuf,
    /// None while it is dead.
    process: Mutex<Option<Child>>,
}

impl Cluster {
    /// The cluster that `HEARTH_CQL` names, or a new one on these hosts. None, with the reason on
    /// stderr, when this machine cannot run one.
    ///
    /// # Panics
    /// When the cluster does not come up; and with `HEARTH_CI` set also when this machine cannot
    /// run one.
    #[must_use]
    pub fn take(hosts: &Arc<Hosts>, reaper: &Arc<Reaper>) -> Option<Self> {
        if let Ok(hosts) = std::env::var("HEARTH_CQL") {
            return Some(Self::running(&hosts));
        }
        for program in ["java", "mvn"] {
            if !runs(program) {
                crate::skip(&format!(
                    "`{program}` is not there: install JDK 17 and Maven, or name a running cluster in HEARTH_CQL=host,host,host"
                ));
                return None;
            }
        }
        Some(Self::start(hosts, reaper))
    }

    /// One that runs already: three hosts, one of each datacenter, with commas between them.
    ///
    /// # Panics
    /// When one of them is not there.
    #[must_use]
    pub fn running(hosts: &str) -> Self {
        let access = Access::given();
        let nodes = hosts.split(',').map(|host| {
            let host = host.trim();
            let with_port =
                if host.contains(':') { host.to_owned() } else { format!("{host}:{CQL_PORT}") };
            let address = std::net::ToSocketAddrs::to_socket_addrs(&with_port)
                .ok()
                .and_then(|mut found| found.next())
                .unwrap_or_else(|| panic!("{host} is no address"));
            let datacenter = Cql::connect(address, access.as_ref())
                .and_then(|mut cql| cql.text("SELECT data_center FROM system.local"))
                .unwrap_or_else(|error| panic!("{host}: {error}"));
            Node { address, datacenter, ours: None }
        });
        let nodes: Vec<Node> = nodes.collect();
        assert_eq!(nodes.len(), TOKENS.len(), "three hosts are wanted, one of each datacenter");
        Self { nodes, access }
    }

    fn start(hosts: &Arc<Hosts>, reaper: &Arc<Reaper>) -> Self {
        let cache = cache();
        let jars = crate::maven::jars(&recipe().join("pom.xml"), &cache);
        let folder = cache.join(format!("run-{}-{}", std::process::id(), hosts.store(1)));
        reaper.folder(&folder);
        let addresses: Vec<IpAddr> = (1..=TOKENS.len()).map(|region| hosts.store(region)).collect();
        let access = Access::make(&folder.join("access"), &addresses);
        let seeds = addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(",");
        let nodes = TOKENS.iter().enumerate().map(|(n, token)| {
            let home = folder.join(format!("node-{}", n + 1));
            let datacenter = format!("dc{}", n + 1);
            configure(
                &home,
                &datacenter,
                &[
                    ("ADDRESS", &addresses[n].to_string()),
                    ("SEEDS", &seeds),
                    ("TOKEN", token),
                    ("ACCESS", &access.folder().display().to_string()),
                ],
            );
            let ours = Ours {
                hosts: Arc::clone(hosts),
                reaper: Arc::clone(reaper),
                region: n + 1,
                home,
                jars: jars.clone(),
                process: Mutex::new(None),
            };
            let node = Node {
                address: SocketAddr::new(addresses[n], TLS_PORT),
                datacenter,
                ours: Some(ours),
            };
            node.start();
            node
        });
        let cluster = Self { nodes: nodes.collect(), access: Some(access) };
        cluster.until("our user", |node| cluster.admit(node));
        cluster.wait();
        cluster
    }

    /// Makes our own user, as the one that a new cluster has. May be repeated.
    fn admit(&self, node: &Node) -> io::Result<()> {
        let access = self.access.as_ref().expect("it was made");
        let mut cql = Cql::log_in(node.address, Some(access), Some(("cassandra", "cassandra")))?;
        let (user, password) = (access.user(), access.text("password"));
        let copies: String =
            self.nodes.iter().map(|node| format!(", '{}': 1", node.datacenter)).collect();
        for statement in [
            // Passwords are read at a quorum of the own datacenter.
            format!(
                "ALTER KEYSPACE system_auth WITH replication = {{'class': 'NetworkTopologyStrategy'{copies}}}"
            ),
            format!(
                "CREATE ROLE IF NOT EXISTS {user} WITH PASSWORD = '{password}' AND LOGIN = true"
            ),
            // What Hearth asks for (docs/operations.md).
            format!("GRANT CREATE ON ALL KEYSPACES TO {user}"),
            format!("GRANT SELECT ON KEYSPACE system_views TO {user}"),
            // What `wait` reads.
            format!("GRANT SELECT ON KEYSPACE system_distributed TO {user}"),
        ] {
            cql.query(&statement, Cql::ONE)?;
        }
        Ok(())
    }

    /// Waits until each node reads from all three: an open port is not a quorum.
    ///
    /// # Panics
    /// When one of them ends, or is not there in time.
    pub fn wait(&self) {
        // Three copies, so one in each datacenter.
        const ON_ALL: &str = "SELECT parent_id FROM system_distributed.parent_repair_history \
                              WHERE parent_id = 00000000-0000-1000-8000-000000000000";
        let access = self.access.as_ref();
        self.until("an answer of all", |node| {
            Cql::connect(node.address, access)?.query(ON_ALL, Cql::ALL).map(drop)
        });
    }

    fn until(&self, what: &str, ask: impl Fn(&Node) -> io::Result<()>) {
        let begun = Instant::now();
        for node in &self.nodes {
            while let Err(error) = ask(node) {
                assert!(
                    node.is_alive() && begun.elapsed() < START_TIMEOUT,
                    "{what}: {} does not answer ({error}). The end of its log:\n{}",
                    node.datacenter,
                    node.end_of_log()
                );
                sleep(Duration::from_millis(200));
            }
        }
    }
}

impl Node {
    /// Where it takes connections without TLS; none when it was not started here.
    #[must_use]
    pub fn plain(&self) -> Option<SocketAddr> {
        self.is_ours().then(|| SocketAddr::new(self.address.ip(), CQL_PORT))
    }

    /// Whether it may be killed and paused: it was started here.
    #[must_use]
    pub fn is_ours(&self) -> bool {
        self.ours.is_some()
    }

    /// The folder of all its files; none when it was not started here.
    #[must_use]
    pub fn folder(&self) -> Option<&Path> {
        self.ours.as_ref().map(|ours| ours.home.as_path())
    }

    /// Its process; none when it was not started here, or is dead.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.ours.as_ref().and_then(|ours| ours.process().as_ref().map(Child::id))
    }

    /// SIGSTOP: it holds its sockets and answers nothing.
    ///
    /// # Panics
    /// When it was not started here.
    pub fn pause(&self) {
        self.signal("STOP");
    }

    /// SIGCONT.
    ///
    /// # Panics
    /// When it was not started here.
    pub fn wake(&self) {
        self.signal("CONT");
    }

    /// SIGKILL, and waits for its end.
    ///
    /// # Panics
    /// When it was not started here, or is dead.
    pub fn kill(&self) {
        let ours = self.ours();
        let mut process = ours.process().take().expect("it lives");
        process.kill().expect("a signal");
        process.wait().expect("its end");
        ours.reaper.gone(process.id());
    }

    /// Starts it on what it has on its disk. See [`Cluster::wait`].
    ///
    /// # Panics
    /// When it was not started here, or lives.
    pub fn start(&self) {
        let ours = self.ours();
        let process = ours.launch();
        ours.reaper.process(process.id());
        assert!(ours.process().replace(process).is_none(), "it lives already");
    }

    fn is_alive(&self) -> bool {
        let Some(ours) = &self.ours else { return true };
        ours.process()
            .as_mut()
            .is_some_and(|process| process.try_wait().is_ok_and(|ended| ended.is_none()))
    }

    fn ours(&self) -> &Ours {
        self.ours.as_ref().expect("a cluster of HEARTH_CQL is not ours to signal")
    }

    fn signal(&self, name: &str) {
        let pid = self.pid().expect("it was started here, and lives");
        let status = Command::new("kill").arg(format!("-{name}")).arg(pid.to_string()).status();
        assert!(status.is_ok_and(|status| status.success()), "SIG{name} to {pid}");
    }

    fn end_of_log(&self) -> String {
        let log = self.ours.as_ref().map(|ours| ours.home.join("stdout.log"));
        let log = log.and_then(|log| fs::read_to_string(log).ok()).unwrap_or_default();
        // An orderly shutdown flushes every table, which would hide its cause.
        let lines: Vec<&str> =
            log.lines().filter(|line| !line.to_lowercase().contains("flush")).collect();
        let exit = self.ours.as_ref().and_then(|ours| ours.process().as_mut()?.try_wait().ok()?);
        let exit = exit.map_or_else(String::new, |exit| exit.to_string());
        format!("{}\n{exit}", lines[lines.len().saturating_sub(30)..].join("\n"))
    }
}

impl Ours {
    fn launch(&self) -> Child {
        let home = &self.home;
        let out = File::create(home.join("stdout.log")).expect("the target folder can be written");
        let err = out.try_clone().expect("a file has two handles");
        let mut java = self.hosts.command(self.region, "java");
        // A small first heap: as root, Cassandra locks all of it into memory.
        java.args(["-Xms64m", "-Xmx256m", "-XX:MaxDirectMemorySize=256m", "-Xss512k"]);
        // These start fastest on few cores.
        java.args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:ActiveProcessorCount=2"]);
        java.args(["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"]);
        // Bytes. It would measure them for six seconds.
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
        // No other server joins.
        java.args([
            "-Dcassandra.ring_delay_ms=1000",
            "-Dcassandra.skip_wait_for_gossip_to_settle=0",
        ]);
        java.args(["-Dcassandra.consistent.rangemovement=false", "-Dcassandra-foreground=yes"]);
        // The first user soon, passwords in every datacenter, and checked in no time.
        java.args([
            "-Dcassandra.superuser_setup_delay_ms=500",
            "-Dcassandra.system_auth.default_rf=3",
            "-Dcassandra.auth_bcrypt_gensalt_log2_rounds=4",
        ]);
        // A full disk ends it with SIGBUS, of which it writes a report.
        java.arg(format!("-XX:ErrorFile={}", home.join("crash.log").display()));
        // Tests look for bytes in its files.
        java.arg("-Dcassandra.sstable_compression_default=false");
        java.arg(format!("-Dcassandra.config=file:{}", home.join("cassandra.yaml").display()));
        java.arg(format!(
            "-Dcassandra-rackdc.properties=file:{}",
            home.join("rackdc.properties").display()
        ));
        java.arg(format!("-Dcassandra.storagedir={}", home.display()));
        java.arg(format!("-Dlogback.configurationFile={}", recipe().join("logback.xml").display()));
        java.arg("-cp").arg(format!("{}/*", self.jars.display()));
        java.arg("org.apache.cassandra.service.CassandraDaemon");
        java.stdin(Stdio::null())
            .stdout(out)
            .stderr(err)
            .spawn()
            .expect("java was there a moment ago")
    }

    fn process(&self) -> std::sync::MutexGuard<'_, Option<Child>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let ours = || self.nodes.iter().filter_map(|node| node.ours.as_ref());
        for ours in ours() {
            if let Some(process) = ours.process().as_mut() {
                _ = process.kill();
            }
        }
        for ours in ours() {
            if let Some(mut process) = ours.process().take() {
                _ = process.wait();
                ours.reaper.gone(process.id());
            }
        }
    }
}

fn runs(program: &str) -> bool {
    // java says its version with one dash, mvn with either.
    let run =
        Command::new(program).arg("-version").stdout(Stdio::null()).stderr(Stdio::null()).status();
    run.is_ok_and(|status| status.success())
}

/// The folder with what every node is started with.
fn recipe() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("cassandra")
}

/// Where the jars and the servers' data are kept.
fn cache() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("this package is in tests/cluster").join("target/cassandra")
}

fn configure(home: &Path, datacenter: &str, values: &[(&str, &str)]) {
    _ = fs::remove_dir_all(home);
    fs::create_dir_all(home).expect("the target folder can be written");
    let mut yaml = fs::read_to_string(recipe().join("cassandra.yaml")).expect("the tree has it");
    for (name, value) in values {
        yaml = yaml.replace(&format!("@{name}@"), value);
    }
    fs::write(home.join("cassandra.yaml"), yaml).expect("the target folder can be written");
    let place = format!("dc={datacenter}\nrack=rack1\n");
    fs::write(home.join("rackdc.properties"), place).expect("the target folder can be written");
}
