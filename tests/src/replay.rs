//! Runs `hearth replay` as a child process and tracks its progress.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Output, Stdio};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;

use crate::eventually;
use crate::mesh::Mesh;

/// A replay of real logs through a mesh.
pub struct Replay {
    process: Child,
    progress: Arc<Mutex<Progress>>,
    reader: JoinHandle<()>,
}

/// The progress of a replay.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// Number of messages that the mesh has acknowledged.
    pub acked: u64,
    /// Total number of messages in all logs, or 0 until the replay has reported it.
    pub planned: u64,
}

impl Replay {
    /// Starts replaying `logs`.
    #[must_use]
    pub fn start(mesh: &Mesh, logs: &[PathBuf]) -> Self {
        let mut command = mesh.command(&["replay", "--json"]);
        let piped = command.args(logs).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = piped.spawn().expect("hearth replay starts");
        let lines = BufReader::new(process.stderr.take().expect("the stream is piped"));
        let progress = Arc::new(Mutex::new(Progress::default()));
        let shared = Arc::clone(&progress);
        let reader = thread::spawn(move || {
            for line in lines.lines().map_while(Result::ok) {
                match Progress::parse(&line) {
                    Some(latest) => *shared.lock() = latest,
                    None => eprintln!("{line}"),
                }
            }
        });
        Self { process, progress, reader }
    }

    #[must_use]
    pub fn progress(&self) -> Progress {
        *self.progress.lock()
    }

    /// Waits until `percent` of all messages are acknowledged, while the replay is still running.
    ///
    /// # Panics
    /// Panics on timeout, or if the replay has already finished, because the test would then be
    /// meaningless.
    pub async fn until_acked(&mut self, percent: u64) -> Progress {
        let latest = eventually(&format!("{percent} % acknowledged"), || async {
            let latest = self.progress();
            (latest.planned > 0 && latest.acked * 100 >= latest.planned * percent).then_some(latest)
        })
        .await;
        self.assert_running();
        latest
    }

    /// # Panics
    /// Panics if the replay has finished.
    pub fn assert_running(&mut self) {
        let Progress { acked, planned } = self.progress();
        let exit_status = self.process.try_wait().expect("failed to query the process status");
        assert!(
            exit_status.is_none() && acked < planned,
            "the replay finished too early to test anything: {acked} of {planned} \
             acknowledged, {exit_status:?}"
        );
    }

    /// Blocks until the replay exits, and returns its output.
    ///
    /// # Panics
    /// Panics if the output cannot be read.
    #[must_use]
    pub fn wait(self) -> Output {
        let output = self.process.wait_with_output().expect("failed to wait for the process");
        self.reader.join().expect("the reader thread does not panic");
        output
    }
}

impl Progress {
    /// Parses a line such as "replay: 12 of 300 messages acknowledged".
    fn parse(line: &str) -> Option<Self> {
        let (acked, rest) = line.strip_prefix("replay: ")?.split_once(" of ")?;
        let (planned, _) = rest.split_once(' ')?;
        Some(Self { acked: acked.parse().ok()?, planned: planned.parse().ok()? })
    }
}
