//! Reloads a node's files when they change.
//!
//! Contents are polled, because file events and modification times miss the ways in which files are
//! commonly replaced: Kubernetes swaps a symbolic link to a directory, and network file systems send
//! no events. A change is applied once two consecutive polls agree, so that a file that is being
//! written, or a certificate whose key follows, is not read half way.

use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::time::Duration;

use super::Process;
use super::config::Role;
use super::reload::Part;
use crate::reload::report;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Polls between attempts to apply rejected files. A certificate may not be valid yet, or the store
/// may not know a new password yet.
const RETRY_POLLS: u32 = 10;

pub(super) struct Watcher(Vec<Watched>);

struct Watched {
    part: Part,
    files: Vec<PathBuf>,
    /// The digest of the contents at the last poll.
    digest: u64,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Applied,
    Changed,
    Rejected { polls: u32 },
}

impl Watcher {
    /// Records the current contents. Call this before the node reads them, so that no change is
    /// missed.
    pub(super) fn new(role: &Role) -> Self {
        Self(Part::ALL.map(|part| Watched::new(part, role, State::Applied)).into())
    }

    /// Starts polling. The node must have started.
    pub(super) fn start(self, process: &Process) {
        // Testing credentials against an unreachable store must not delay a revocation.
        let (store, others) = self.0.into_iter().partition(|it| matches!(it.part, Part::Store));
        for watcher in [Self(store), Self(others)] {
            process.shared.tasks.spawn_until_stop("watcher", watcher.run(process.clone()));
        }
    }

    async fn run(mut self, process: Process) {
        let mut reported = 0.0_f64;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let process = process.clone();
            let polling = tokio::task::spawn_blocking(move || (self.poll(&process) as f64, self));
            let (rejected, watcher) = polling.await.expect("a reload does not panic");
            metrics::gauge!("hearth_config_rejected").increment(rejected - reported);
            reported = rejected;
            self = watcher;
        }
    }

    /// Applies the changes that have settled. Returns the number of parts that are rejected.
    pub(super) fn poll(&mut self, process: &Process) -> usize {
        self.0.iter_mut().for_each(|watched| watched.poll(process));
        self.0.iter().filter(|watched| matches!(watched.state, State::Rejected { .. })).count()
    }
}

impl Watched {
    fn new(part: Part, role: &Role, state: State) -> Self {
        let files = part.files(role);
        Self { part, digest: digest(&files), files, state }
    }

    fn poll(&mut self, process: &Process) {
        if digest(&self.files) != self.digest {
            // The world may now refer to other key files.
            *self = Self::new(self.part, &process.shared.role, State::Changed);
            return;
        }
        self.state = match self.state {
            State::Applied => State::Applied,
            State::Rejected { polls } if polls < RETRY_POLLS => {
                State::Rejected { polls: polls + 1 }
            }
            State::Changed | State::Rejected { .. } => {
                let outcome = process.reload_part(self.part);
                if outcome.is_ok() || self.state == State::Changed {
                    report(&outcome);
                }
                if outcome.is_ok() { State::Applied } else { State::Rejected { polls: 1 } }
            }
        };
    }
}

fn digest(files: &[PathBuf]) -> u64 {
    let mut hasher = DefaultHasher::new();
    files.iter().for_each(|file| fs::read(file).ok().hash(&mut hasher));
    hasher.finish()
}
