//! A `hearth up` whose arguments can change between starts, and which may never become ready.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{ExitStatus, Output, Stdio};

use hearth_stories::mesh::hearth;
use hearth_stories::process::{Signal, signal};
use hearth_stories::{HANG_TIMEOUT, eventually};
use net::Net as _;
use parking_lot::Mutex;
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::{Child, Command};

/// Outgoing connections use 127.0.0.1, so they cannot take a port of this address during a restart.
pub(super) const IP: &str = "127.0.58.1";

/// Never returns an address twice, as the kernel could while its server is not listening.
pub(super) async fn free_address() -> SocketAddr {
    static RETURNED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    loop {
        let listener = net::OsNet.listen(SocketAddr::new(IP.parse().unwrap(), 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        if RETURNED.lock().insert(address.port()) {
            return address;
        }
    }
}

/// All commands run in one temporary directory, whose data directory is `data`.
pub(super) struct Server {
    process: Option<Child>,
    dir: TempDir,
    /// The binary of later commands.
    pub(super) program: PathBuf,
    /// Further variables of later commands.
    pub(super) env: Vec<(&'static str, String)>,
}

impl Server {
    pub(super) fn new() -> Self {
        let program = hearth().canonicalize().unwrap();
        Self { process: None, dir: tempfile::tempdir().unwrap(), program, env: Vec::new() }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        auth::private::replace(&self.path(name), text.as_bytes()).unwrap();
    }

    /// Writes the self-signed certificate `NAME.pem` and its key `NAME.key`.
    pub(super) fn certificate(&self, name: &str, host: &str, years: std::ops::Range<i32>) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new([host.to_owned()]).unwrap();
        params.not_before = date_time_ymd(years.start, 1, 1);
        params.not_after = date_time_ymd(years.end, 1, 1);
        self.write(&format!("{name}.pem"), &params.self_signed(&key).unwrap().pem());
        self.write(&format!("{name}.key"), &key.serialize_pem());
    }

    /// Builds the command of a line without quotes.
    pub(super) fn command(&self, line: &str) -> Command {
        let (program, args) = line.split_once(' ').unwrap();
        let mut command =
            if program == "hearth" { Command::new(&self.program) } else { Command::new(program) };
        command.args(args.split_whitespace()).current_dir(&self.dir);
        command.env("HEARTH_DATA", "data").env("HEARTH_WITNESS_DIR", self.path("witness"));
        command.envs(self.env.clone()).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    pub(super) async fn run(&self, line: &str) -> Output {
        tokio::time::timeout(HANG_TIMEOUT, self.command(line).output()).await.expect(line).unwrap()
    }

    pub(super) async fn run_ok(&self, line: &str) -> String {
        let output = self.run(line).await;
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command that must fail with one line that contains `reason`. Returns that line.
    pub(super) async fn fails(&self, line: &str, reason: &str) -> String {
        let output = self.run(line).await;
        let error = String::from_utf8(output.stderr).unwrap();
        let is_clear = error.lines().count() == 1 && error.contains(reason);
        assert!(!output.status.success() && is_clear, "{line}: {error}");
        error
    }

    pub(super) async fn spawn(&mut self, args: &str) {
        self.kill().await;
        let mut command = self.command(&format!("hearth up --json {args}"));
        command.stdout(File::create(self.path("ready")).unwrap());
        command.stderr(File::create(self.path("log")).unwrap());
        self.process = Some(command.spawn().unwrap());
    }

    /// Starts or restarts the server, and returns its ready line.
    pub(super) async fn start(&mut self, args: &str) -> Value {
        self.spawn(args).await;
        eventually("the ready line", || async { serde_json::from_str(&self.read("ready")).ok() })
            .await
    }

    pub(super) async fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().await.unwrap();
        }
    }

    /// Sends SIGTERM, and waits for a graceful shutdown.
    pub(super) async fn stop(&mut self) {
        let status = self.try_stop().await;
        assert!(status.success(), "{status}");
    }

    pub(super) async fn try_stop(&mut self) -> ExitStatus {
        let mut process = self.process.take().unwrap();
        signal(process.id().unwrap(), Signal::SIGTERM);
        tokio::time::timeout(HANG_TIMEOUT, process.wait()).await.unwrap().unwrap()
    }

    /// Sends SIGHUP, and waits until the log contains `text`.
    pub(super) async fn reload(&self, text: &str) {
        let pid = self.process.as_ref().unwrap().id().unwrap();
        signal(pid, Signal::SIGHUP);
        self.logs(text).await;
    }

    pub(super) async fn logs(&self, text: &str) {
        eventually(text, || async { self.read("log").contains(text).then_some(()) }).await;
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(self.path("log")).unwrap_or_default());
        }
    }
}
