//! Runs `hearth up` and the other commands as child processes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::OnceLock;

use serde_json::Value;
use tempfile::TempDir;

use crate::HANG_TIMEOUT;
use crate::files::dir_contains;
use crate::process::{Process, run_ok};

/// Returns the path of the `hearth` binary: `HEARTH_BIN` if set, and otherwise a build with the
/// same profile as the tests.
///
/// The test scripts build the binary and set `HEARTH_BIN`.
pub fn hearth() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| {
        if let Some(path) = std::env::var_os("HEARTH_BIN") {
            return path.into();
        }
        let this = std::env::current_exe().expect("the test binary has a path");
        // The path is target/PROFILE/deps/NAME for tests, and target/PROFILE/NAME for binaries.
        let profile_dir =
            this.ancestors().skip(1).find(|dir| !dir.ends_with("deps")).expect("a directory");
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["build", "--quiet", "--package", "hearth"]);
        if profile_dir.file_name().is_some_and(|name| name == "release") {
            // Some soak suites test the release build.
            cargo.args(["--release", "--features", "full"]);
        } else {
            cargo.args(["--features", "dev"]);
        }
        // Remove the variables that cargo sets for this test's crate. They are part of the build
        // fingerprint of `ring`, so passing them on would rebuild `ring` and everything that
        // depends on it.
        let is_crate_var = |name: &OsString| {
            name.to_str()
                .is_some_and(|it| it.starts_with("CARGO_PKG_") || it.starts_with("CARGO_MANIFEST_"))
        };
        for name in std::env::vars_os().map(|(name, _)| name).filter(is_crate_var) {
            cargo.env_remove(name);
        }
        let built = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).status().expect("cargo runs");
        assert!(built.success(), "failed to build hearth");
        profile_dir.join("hearth")
    })
}

/// Returns the source tree of the last release, in which `tests/soak upgrade` has built the programs
/// and the TypeScript SDK.
#[must_use]
pub fn release_source() -> PathBuf {
    std::env::var_os("HEARTH_RELEASE_SOURCE").expect("run `tests/soak upgrade`").into()
}

/// Returns the binary of the last release.
#[must_use]
pub fn released_hearth() -> PathBuf {
    release_source().join("target/debug/hearth")
}

/// Makes every purge of a world's first zone move all full buckets to cold history.
#[must_use]
pub fn with_cold_history(world: &str) -> String {
    world.replacen("[[zone]]\n", "[[zone]]\narchive_after_days = 0\n", 1)
}

/// Returns the text of a shipped world, with limits that no test reaches.
#[must_use]
pub fn load_world(name: &str) -> String {
    let (_, text) =
        topology::world::SHIPPED.iter().find(|(shipped, _)| *shipped == name).expect("a world");
    let limits: String = [
        "sends_per_second",
        "sends_burst",
        "conversations_per_minute",
        "conversations_burst",
        "members_added_per_hour",
        "requests_per_minute",
        "frames_per_second",
        "sessions_per_device_type",
        "sessions_per_user",
        "open_requests_per_user",
        "presence_watches_per_user",
        "conversations_per_user",
    ]
    .map(|limit| format!("{limit} = 65535\n"))
    .concat();
    text.replace("[[tenant]]\n", &format!("[[tenant]]\n{limits}"))
}

/// Returns [`load_world`] for three regions, with one core per region and one shard per home and
/// durability. It starts, erases and purges with much less work.
#[must_use]
pub fn small_world() -> String {
    load_world("three-regions")
        .replace("[[region]]\n", "[[region]]\ncores = 1\n")
        .replace("[[zone]]\n", "[[zone]]\nshards = 1\n")
}

/// Turns on encryption for the first zone of a world.
#[must_use]
pub fn with_encryption(world: &str) -> String {
    world.replacen("[[zone]]\n", "[[zone]]\nencryption = \"on\"\n", 1)
}

/// Returns the variables that shift a program's wall clock by an offset such as `+1d`. Needs
/// `faketime`.
#[must_use]
pub fn clock_env(offset: &str) -> [(&'static str, String); 3] {
    let library = run_ok(Command::new("faketime").args(["-m", "now", "printenv", "LD_PRELOAD"]));
    [
        ("LD_PRELOAD", library.trim().into()),
        ("FAKETIME", offset.into()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
    ]
}

/// Runs a command that must exit with code 1, and checks that its error contains `reason`.
pub async fn assert_fails(command: Command, reason: &str) {
    let output = tokio::process::Command::from(command).kill_on_drop(true).output();
    let output = tokio::time::timeout(HANG_TIMEOUT, output).await;
    let output = output.unwrap_or_else(|_| panic!("still running, but expected: {reason}"));
    let output = output.expect("hearth runs");
    let has_reason = String::from_utf8_lossy(&output.stderr).contains(reason);
    assert!(output.status.code() == Some(1) && has_reason, "expected {reason}: {output:?}");
}

/// A local mesh with its own data directory. It is killed when dropped.
pub struct Mesh {
    process: Option<Process>,
    dir: TempDir,
    args: Vec<String>,
    /// Temporary configuration files for this mesh.
    files: Vec<tempfile::NamedTempFile>,
    /// The file that receives the mesh's log, instead of the test's stderr.
    log: Option<PathBuf>,
    /// Environment variables for `hearth up`.
    env: Vec<(&'static str, OsString)>,
    /// Otherwise a start without `--backup-to` has `--no-backups`, so that the result of
    /// `hearth backup create` stays as it is.
    remembers_backups: bool,
    /// The JSON line that `hearth up` prints when it is ready.
    pub ready: Value,
}

impl Mesh {
    /// Starts the default world.
    #[must_use]
    pub fn up() -> Self {
        Self::up_with(&[])
    }

    /// Starts a mesh with `world` as the content of its world file.
    #[must_use]
    pub fn in_world(world: &str) -> Self {
        Self::in_world_with(world, &[])
    }

    /// Like [`Mesh::in_world`], with additional arguments for `hearth up`.
    #[must_use]
    pub fn in_world_with(world: &str, args: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("world.toml"), world).expect("a world");
        Self::up_on_with(dir, args)
    }

    /// Starts a mesh with configuration files outside its data directory. Each is given as its
    /// option, such as `--world`, and its content.
    #[must_use]
    pub fn with_files(files: &[(&str, &str)], args: &[&str]) -> Self {
        let mut mesh = Self::stopped(tempfile::tempdir().expect("a directory"), Vec::new(), None);
        for (option, content) in files {
            let file = tempfile::NamedTempFile::new().expect("a file");
            std::fs::write(&file, content).expect("the file is writable");
            mesh.args.push(format!("{option}={}", file.path().display()));
            mesh.files.push(file);
        }
        mesh.start_adding(args);
        mesh
    }

    /// Starts a shipped world with very high rate limits, for tests that send as fast as possible.
    #[must_use]
    pub fn for_load(world: &str) -> Self {
        Self::for_load_with(world, &[])
    }

    /// Like [`Mesh::for_load`], with additional arguments for `hearth up`.
    #[must_use]
    pub fn for_load_with(world: &str, args: &[&str]) -> Self {
        Self::with_files(&[("--world", &load_world(world))], args)
    }

    /// Like [`Mesh::for_load`] for three regions, with `services` as the content of
    /// `services.toml`.
    #[must_use]
    pub fn with_services(services: &str) -> Self {
        Self::with_files(
            &[("--world", &load_world("three-regions")), ("--services", services)],
            &[],
        )
    }

    /// Starts a mesh with additional arguments for `hearth up`.
    #[must_use]
    pub fn up_with(args: &[&str]) -> Self {
        Self::up_on_with(tempfile::tempdir().expect("a directory"), args)
    }

    /// Like [`Mesh::up_with`], in `dir`.
    #[must_use]
    pub fn up_on_with(dir: TempDir, args: &[&str]) -> Self {
        Self::started(dir, args.iter().map(ToString::to_string).collect(), None)
    }

    /// Starts the default world in `dir`.
    #[must_use]
    pub fn up_on(dir: TempDir) -> Self {
        Self::started(dir, Vec::new(), None)
    }

    /// Like [`Mesh::up_on`], as on a machine whose external witnesses are in `witnesses`.
    #[must_use]
    pub fn up_with_witnesses(dir: TempDir, witnesses: &Path) -> Self {
        let mut mesh = Self::stopped(dir, Vec::new(), None);
        mesh.env.push(("HEARTH_WITNESS_DIR", witnesses.into()));
        mesh.start();
        mesh
    }

    /// Like [`Mesh::up_on`], with these variables for all commands, and with arguments for this start
    /// only.
    #[must_use]
    pub fn up_once_with(dir: TempDir, args: &[&str], env: &[(&'static str, String)]) -> Self {
        let mut mesh = Self::stopped(dir, Vec::new(), None);
        mesh.env.extend(env.iter().map(|(name, value)| (*name, value.into())));
        mesh.remembers_backups = true;
        mesh.start_adding(args);
        mesh.args.clear();
        mesh
    }

    /// Like [`Mesh::up_on`], and writes the mesh's log to `log`.
    #[must_use]
    pub fn up_logging_to(dir: TempDir, log: &Path) -> Self {
        Self::started(dir, Vec::new(), Some(log.to_owned()))
    }

    /// Like [`Mesh::up_with`], and writes the log of every level to `log`.
    #[must_use]
    pub fn up_tracing_to(log: &Path, args: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let args = args.iter().map(ToString::to_string).collect();
        let mut mesh = Self::stopped(dir, args, Some(log.to_owned()));
        mesh.env.push(("HEARTH_LOG", "trace".into()));
        mesh.start();
        mesh
    }

    fn started(dir: TempDir, args: Vec<String>, log: Option<PathBuf>) -> Self {
        let mut mesh = Self::stopped(dir, args, log);
        mesh.start();
        mesh
    }

    fn stopped(dir: TempDir, args: Vec<String>, log: Option<PathBuf>) -> Self {
        Self {
            process: None,
            dir,
            args,
            files: Vec::new(),
            log,
            env: Vec::new(),
            remembers_backups: false,
            ready: Value::Null,
        }
    }

    /// Starts the mesh on its existing data directory.
    pub fn start(&mut self) {
        self.start_program(hearth());
    }

    /// Starts the default world with another version of the binary.
    #[must_use]
    pub fn up_with_program(program: &Path) -> Self {
        let mut mesh = Self::stopped(tempfile::tempdir().expect("a directory"), Vec::new(), None);
        mesh.start_program(program);
        mesh
    }

    /// Like [`Mesh::start`], with another version of the binary.
    pub fn start_program(&mut self, program: &Path) {
        assert!(self.process.is_none(), "the mesh is already running");
        let log = self.log.as_ref().map(|path| std::fs::File::create(path).expect("a log file"));
        let mut process = Command::new(program)
            .args(["up", "--json", "--data"])
            .arg(self.dir.path())
            .args((program == hearth() && !self.remembers_backups).then_some("--no-backups"))
            .args(&self.args)
            .envs(self.env.clone())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log.map_or_else(Stdio::inherit, Stdio::from))
            .spawn()
            .expect("hearth up starts");
        let mut line = String::new();
        BufReader::new(process.stdout.take().expect("the stream is piped"))
            .read_line(&mut line)
            .expect("failed to read the ready line");
        self.ready = serde_json::from_str(&line).unwrap_or_else(|_| panic!("not ready: {line:?}"));
        self.process = Some(Process::new(process));
    }

    /// Like [`Mesh::start`], with additional arguments for this and all later starts.
    pub fn start_adding(&mut self, args: &[&str]) {
        self.args.extend(args.iter().map(ToString::to_string));
        self.start();
    }

    /// Like [`Mesh::start`], and writes the log of this and all later starts to `log`.
    pub fn start_logging_to(&mut self, log: &Path) {
        self.log = Some(log.to_owned());
        self.start();
    }

    /// Restarts the mesh with its wall clock shifted by an offset such as `+1d`, and shifts that of
    /// later commands too. Needs `faketime`.
    pub fn restart_with_clock(&mut self, offset: &str) {
        self.stop();
        self.env.extend(clock_env(offset).map(|(name, value)| (name, value.into())));
        self.start();
    }

    /// Kills the mesh with SIGKILL, without notifying clients.
    pub fn kill_9(&mut self) {
        drop(self.process.take().expect("the mesh is running"));
    }

    #[must_use]
    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Sends SIGTERM and waits for a graceful shutdown.
    pub fn stop(&mut self) {
        let status = self.process.take().expect("the mesh is running").stop();
        assert!(status.success(), "hearth up exited with {status}");
    }

    /// Returns the process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("the mesh is running").id()
    }

    /// Returns the anonymous resident memory of the process, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let id = self.pid();
        let status =
            std::fs::read_to_string(format!("/proc/{id}/status")).expect("the mesh is running");
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
        kib.expect("Linux reports RssAnon") * 1024
    }

    /// Returns the data directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the regions whose directories have a file that contains `text`.
    #[must_use]
    pub fn regions_containing(&self, text: &str) -> Vec<String> {
        let contains = |region: &String| dir_contains(&self.dir().join(region), text.as_bytes());
        self.regions().into_iter().filter(contains).collect()
    }

    /// Returns the URL of a region's edge.
    #[must_use]
    pub fn edge(&self, region: &str) -> String {
        self.url(region, "edge")
    }

    /// Returns the URL of a region's admin listener.
    #[must_use]
    pub fn admin(&self, region: &str) -> String {
        self.url(region, "admin")
    }

    /// Returns every series, summed over the admin listeners of all regions.
    pub async fn series(&self) -> BTreeMap<String, f64> {
        let mut sums = BTreeMap::new();
        for region in self.regions() {
            for (name, value) in crate::http::series(&self.admin(&region)).await {
                *sums.entry(name).or_default() += value;
            }
        }
        sums
    }

    /// Returns the sum of a counter over all regions. `name` includes the labels.
    pub async fn counter(&self, name: &str) -> u64 {
        let mut sum = 0;
        for region in self.regions() {
            sum += crate::http::counter(&self.admin(&region), name).await;
        }
        sum
    }

    fn url(&self, region: &str, kind: &str) -> String {
        let regions = self.ready["regions"].as_array().expect("regions");
        let region = regions
            .iter()
            .find(|found| found["name"] == region)
            .expect("the region exists in this world");
        region[kind].as_str().expect("a URL").to_owned()
    }

    /// Returns the region names, in the order of the world file.
    #[must_use]
    pub fn regions(&self) -> Vec<String> {
        let regions = self.ready["regions"].as_array().expect("regions");
        regions.iter().map(|region| region["name"].as_str().expect("a name").to_owned()).collect()
    }

    /// Builds a `hearth` command for this mesh, without starting it.
    #[must_use]
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(hearth());
        command.args(args).env("HEARTH_DATA", self.dir.path()).stdin(Stdio::null());
        command.envs(self.env.iter().filter(|(name, _)| !name.starts_with("HEARTH_")).cloned());
        command
    }

    /// Runs a command against this mesh, and blocks until it exits.
    #[must_use]
    pub fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("hearth runs")
    }

    /// Runs a command that must succeed, and returns its stdout. Blocks until it exits.
    pub fn run_ok(&self, args: &[&str]) -> String {
        run_ok(&mut self.command(args))
    }

    /// Returns the lines of `hearth region status --json`.
    #[must_use]
    pub fn statuses(&self) -> Vec<Value> {
        let output = self.run_ok(&["region", "status", "--json"]);
        output.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    /// Runs `hearth admin purge`, which must succeed, and returns its report.
    pub fn purge(&self, zone: &str) -> Value {
        let report = self.run_ok(&["admin", "purge", "--zone", zone, "--json"]);
        serde_json::from_str(&report).expect("JSON")
    }

    /// Issues an identity token for a user of the first tenant.
    #[must_use]
    pub fn token(&self, user: &str) -> String {
        self.run_ok(&["token", "--user", user]).trim().to_owned()
    }

    /// Issues an identity token for a user of `tenant`.
    #[must_use]
    pub fn tenant_token(&self, tenant: &str, user: &str) -> String {
        self.token_with_roles(tenant, user, &[])
    }

    /// Issues an identity token for a user with `roles` in `tenant`.
    #[must_use]
    pub fn token_with_roles(&self, tenant: &str, user: &str, roles: &[&str]) -> String {
        let mut args = vec!["token", "--user", user, "--tenant", tenant];
        args.extend(roles.iter().flat_map(|role| ["--role", *role]));
        self.run_ok(&args).trim().to_owned()
    }
}
