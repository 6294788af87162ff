//! One node of a deployment: its directory, its process and its admin endpoint.

use std::fs::{self, File, OpenOptions};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use test_cluster::{Hosts, Reaper};

use super::{FOURTH_REGION, REGIONS};
use crate::http;
use crate::mesh::hearth;
use crate::process::{Process, Signal, signal};

pub use wire::NodeRole;

const MESH_PORT: u16 = 7400;
const EDGE_PORT: u16 = 8080;
const ADMIN_PORT: u16 = 9400;
/// A node that does not respond within this time is assumed to be paused or partitioned.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of log lines to print on failure.
const SHOWN_LINES: usize = 30;

/// A node, which may or may not be running.
#[derive(Debug)]
pub struct Node {
    /// The name used in configuration files, such as `eu-west/core/1`.
    pub name: String,
    /// Region number, starting at 1.
    pub region: usize,
    pub role: NodeRole,
    /// The last component of the node's name and of its IP address.
    pub n: u8,
    address: IpAddr,
    home: PathBuf,
    hosts: Arc<Hosts>,
    reaper: Arc<Reaper>,
    process: Mutex<Option<Process>>,
}

impl Node {
    pub(super) fn new(
        dir: &Path,
        hosts: &Arc<Hosts>,
        reaper: &Arc<Reaper>,
        region: usize,
        role: NodeRole,
        n: u8,
    ) -> Self {
        let kind = kind(role);
        let name = format!("{}/{kind}/{n}", REGIONS.get(region - 1).unwrap_or(&FOURTH_REGION));
        Self {
            home: dir.join(name.replace('/', "-")),
            name,
            region,
            role,
            n,
            address: hosts.node(region, n),
            hosts: Arc::clone(hosts),
            reaper: Arc::clone(reaper),
            process: Mutex::new(None),
        }
    }

    pub(super) fn home(&self) -> &Path {
        &self.home
    }

    /// Returns the path of the node's configuration file.
    #[must_use]
    pub fn config(&self) -> PathBuf {
        self.home.join("config.toml")
    }

    /// Returns the node's entry in `nodes.toml`.
    pub(super) fn entry(&self) -> String {
        let mesh = SocketAddr::new(self.address, MESH_PORT);
        let entry = format!("[[node]]\nid = {:?}\nmesh = \"{mesh}\"\n", self.name);
        if self.role == NodeRole::Edge {
            entry + &format!("url = {:?}\n", self.url())
        } else {
            entry
        }
    }

    /// Writes the node's configuration file. Its certificate must already exist.
    pub(super) fn configure(&self, store: &str) {
        let addr = |port| SocketAddr::new(self.address, port);
        let role_section = match self.role {
            // The regions vote as distant ones would.
            NodeRole::Core => format!("[limits]\nvoter_rtt_min_ms = 0\n{store}"),
            NodeRole::Worker => format!("{store}[services]\nfile = \"../services.toml\"\n"),
            NodeRole::Edge => {
                format!(
                    "[edge]\nbind = \"{}\"\ndrain_window_s = 1\n[auth]\nkeys = \"../keys\"\ndev_tokens = true\n",
                    addr(EDGE_PORT)
                )
            }
        };
        let config = format!(
            "node = {:?}\nworld = \"../world.toml\"\nnodes = \"../nodes.toml\"\n[mesh]\nbind = \"{}\"\n[admin]\nbind = \"{}\"\n\
             token_file = \"../admin.token\"\n[shutdown]\ndrain_timeout_s = 20\n{role_section}",
            self.name,
            addr(MESH_PORT),
            addr(ADMIN_PORT)
        );
        fs::write(self.config(), config).expect("the directory is writable");
    }

    /// Returns the client-facing URL of an edge.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", SocketAddr::new(self.address, EDGE_PORT))
    }

    /// Returns the URL of the admin endpoint.
    #[must_use]
    pub fn admin(&self) -> String {
        format!("http://{}", SocketAddr::new(self.address, ADMIN_PORT))
    }

    /// Fetches the node's status.
    ///
    /// # Errors
    /// Returns an error if the node does not respond.
    pub async fn status(&self) -> Result<Value, String> {
        let admin = self.admin();
        let request = http::request("GET", &admin, "/status", None, "");
        let response = tokio::time::timeout(STATUS_TIMEOUT, request).await;
        response
            .map_err(|_| "the status request timed out".to_owned())?
            .map(|response| response.body)
    }

    /// Fetches the node's metrics in Prometheus format. Returns an empty string if the node does
    /// not respond.
    pub async fn metrics(&self) -> String {
        let admin = self.admin();
        let request = http::request("GET", &admin, "/metrics", None, "");
        let response = tokio::time::timeout(STATUS_TIMEOUT, request).await;
        let metrics = response.ok().and_then(Result::ok).map(|response| response.body);
        metrics.as_ref().and_then(Value::as_str).unwrap_or_default().to_owned()
    }

    /// Starts the node with its existing files.
    ///
    /// # Panics
    /// Panics if the node is already running.
    pub fn start(&self) {
        self.start_program(hearth());
    }

    /// Like [`Node::start`], with another version of the binary.
    pub fn start_program(&self, program: &Path) {
        let kind = kind(self.role);
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log_file())
            .expect("the directory is writable");
        let mut command = self.hosts.command(self.region, program);
        command.arg(kind).arg("--config").arg(self.config());
        let process = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("hearth starts");
        let process = Process::reaped(process, Arc::clone(&self.reaper));
        assert!(self.process().replace(process).is_none(), "{} is already running", self.name);
    }

    /// Returns whether the process exists. A paused process counts as alive.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        let mut process = self.process();
        let Some(alive) = process.as_mut() else { return false };
        if alive.try_wait().is_ok_and(|ended| ended.is_none()) {
            return true;
        }
        *process = None;
        false
    }

    /// Sends SIGKILL and waits for the process to exit.
    ///
    /// # Panics
    /// Panics if the node is not running.
    pub fn kill(&self) {
        drop(self.take_process());
    }

    /// Sends SIGTERM and waits for a graceful shutdown.
    ///
    /// # Panics
    /// Panics if the node is not running, or if it exits with an error.
    pub fn stop(&self) {
        let status = self.take_process().stop();
        assert!(status.success(), "{} exited with {status}:\n{}", self.name, self.log_tail());
    }

    /// Sends SIGSTOP. The node keeps its sockets open but stops responding.
    ///
    /// # Panics
    /// Panics if the node is not running.
    pub fn pause(&self) {
        signal(self.pid(), Signal::SIGSTOP);
    }

    /// Sends SIGHUP, which makes the node reload its files.
    pub fn reload(&self) {
        signal(self.pid(), Signal::SIGHUP);
    }

    /// Sends SIGCONT if the process exists.
    pub fn resume(&self) {
        if self.is_alive() {
            signal(self.pid(), Signal::SIGCONT);
        }
    }

    /// Returns the process id.
    ///
    /// # Panics
    /// Panics if the node is not running.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process().as_ref().unwrap_or_else(|| panic!("{} is dead", self.name)).id()
    }

    /// Returns the current end offset of the node's log.
    #[must_use]
    pub fn log_mark(&self) -> u64 {
        File::open(self.log_file()).and_then(|file| file.metadata()).map_or(0, |file| file.len())
    }

    /// Returns the log entries after the offset `mark`, as JSON objects.
    #[must_use]
    pub fn logged_since(&self, mark: u64) -> Vec<Value> {
        let log = fs::read(self.log_file()).unwrap_or_default();
        let from = usize::try_from(mark).unwrap_or(usize::MAX).min(log.len());
        log[from..]
            .split(|&byte| byte == b'\n')
            .filter_map(|line| serde_json::from_slice(line).ok())
            .collect()
    }

    /// Returns the last lines of the log, for failure messages.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.log_file()).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n")
    }

    fn log_file(&self) -> PathBuf {
        self.home.join("log.jsonl")
    }

    fn take_process(&self) -> Process {
        self.process().take().unwrap_or_else(|| panic!("{} is dead", self.name))
    }

    fn process(&self) -> MutexGuard<'_, Option<Process>> {
        self.process.lock()
    }
}

fn kind(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Core => "core",
        NodeRole::Edge => "edge",
        NodeRole::Worker => "worker",
    }
}
