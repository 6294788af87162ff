//! Manages a driver process, which reads commands and writes events as one JSON object per line.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use hearth_stories::HANG_TIMEOUT;
use hearth_stories::mesh::release_source;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::conformance_dir;
use crate::scenario::Mutant;
use crate::trace::Trace;

pub(crate) enum Runtime {
    Rust,
    Node,
    Deno,
    Bun,
    Page {
        chromium: PathBuf,
    },
    /// The Rust SDK of the last release.
    ReleasedRust,
    /// The TypeScript SDK of the last release, in Node.
    ReleasedNode,
    /// A mutated TypeScript SDK, which runs in Node.
    Mutant(Mutant),
}

impl Runtime {
    /// Returns Deno, Bun and Chromium, skipping those that are not installed.
    pub(crate) fn others() -> Vec<Self> {
        let find = |program: &str| {
            let path = on_path(program);
            if path.is_none() {
                test_cluster::skip(&format!("SDK conformance in {program}: it is not on the PATH"));
            }
            path
        };
        let from_env = std::env::var_os("HEARTH_CHROMIUM").map(PathBuf::from);
        let chromium = from_env.filter(|path| path.is_file()).or_else(|| find("chromium"));
        let page = chromium.map(|chromium| Self::Page { chromium });
        let runtimes = [Self::Deno, Self::Bun].into_iter();
        runtimes.filter(|runtime| find(runtime.name()).is_some()).chain(page).collect()
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Rust => "rust",
            Self::Node => "node",
            Self::Deno => "deno",
            Self::Bun => "bun",
            Self::Page { .. } => "page",
            Self::ReleasedRust => "released-rust",
            Self::ReleasedNode => "released-node",
            Self::Mutant(mutant) => &mutant.name,
        }
    }

    /// Returns false for a scenario that is newer than the SDK.
    pub(crate) fn supports(&self, scenario: &str) -> bool {
        !matches!(self, Self::ReleasedRust | Self::ReleasedNode)
            || released_suite().join(format!("scenarios/{scenario}.json")).exists()
    }

    fn command(&self, scratch: &Path) -> Command {
        const SCRIPT: &str = "drivers/process.js";
        let mut command = Command::new(match self {
            Self::Rust => env!("CARGO_BIN_EXE_conformance-driver").into(),
            Self::ReleasedRust => release_source().join("target/debug/conformance-driver"),
            Self::Deno | Self::Bun => self.name().into(),
            Self::Node | Self::ReleasedNode | Self::Page { .. } | Self::Mutant(_) => "node".into(),
        });
        match self {
            Self::Rust | Self::ReleasedRust => command.arg(scratch),
            Self::ReleasedNode => command.arg(released_suite().join(SCRIPT)).arg(scratch),
            Self::Node | Self::Bun => command.arg(SCRIPT).arg(scratch),
            Self::Deno => command
                .args(["run", "--allow-all", "--no-lock", SCRIPT])
                .arg(scratch)
                .env("DENO_DIR", scratch.join("deno"))
                .env("DENO_NO_UPDATE_CHECK", "1"),
            Self::Page { chromium } => {
                command.arg("drivers/page.js").env("HEARTH_CHROMIUM", chromium)
            }
            Self::Mutant(Mutant { name, .. }) => {
                command.arg(SCRIPT).arg(scratch).arg(scratch.join(format!("{name}.mjs")))
            }
        };
        command.current_dir(conformance_dir()).stdin(Stdio::piped()).stdout(Stdio::piped());
        command.kill_on_drop(true);
        command
    }
}

/// A driver process. It runs one client at a time, and is reused for all scenarios.
pub(crate) struct Driver {
    pub(crate) runtime: Runtime,
    pub(crate) trace: Trace,
    command: Command,
    process: Child,
}

impl Driver {
    pub(crate) async fn start(runtime: Runtime, scratch: &Path) -> Self {
        let (trace, mut command) = (Trace::default(), runtime.command(scratch));
        let driver = Self { process: spawn(&mut command, trace.clone()), runtime, trace, command };
        driver.wait_for("started").await;
        driver
    }

    pub(crate) async fn send(&mut self, command: &Value) {
        let stdin = self.process.stdin.as_mut().expect("the stream is piped");
        let written = stdin.write_all(format!("{command}\n").as_bytes()).await;
        written
            .unwrap_or_else(|error| panic!("the driver {} exited: {error}", self.runtime.name()));
    }

    pub(crate) async fn reload(&mut self) {
        if matches!(self.runtime, Runtime::Page { .. }) {
            self.send(&json!({"do": "reload"})).await;
        } else {
            self.stop().await;
            self.process = spawn(&mut self.command, self.trace.clone());
        }
        self.wait_for("started").await;
    }

    pub(crate) async fn close_client(&mut self) {
        self.send(&json!({"do": "close"})).await;
        self.wait_for("closed").await;
    }

    /// Closes the driver's stdin, which makes it exit, and waits for it.
    pub(crate) async fn stop(&mut self) {
        drop(self.process.stdin.take());
        let ended = tokio::time::timeout(HANG_TIMEOUT, self.process.wait()).await;
        assert!(ended.unwrap().unwrap().success(), "the driver {} failed", self.runtime.name());
    }

    async fn wait_for(&self, event: &str) {
        let result = self.trace.expect(1, &json!({"event": event})).await;
        result.unwrap_or_else(|error| panic!("the driver {}: {error}", self.runtime.name()));
    }
}

fn spawn(command: &mut Command, trace: Trace) -> Child {
    let mut process = command.spawn().expect("the driver starts");
    let mut lines = BufReader::new(process.stdout.take().expect("the stream is piped")).lines();
    // The task ends when the process exits.
    tokio::spawn(async move {
        while let Ok(Some(line)) = lines.next_line().await {
            trace.push(serde_json::from_str(&line).unwrap_or_else(|_| json!({"garbage": line})));
        }
    });
    process
}

fn released_suite() -> PathBuf {
    release_source().join("tests/conformance")
}

fn on_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(program)).find(|file| file.is_file())
}
