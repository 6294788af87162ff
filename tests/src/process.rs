//! Child processes: servers that must not outlive their test, and commands that run to completion.

use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, ExitStatus};
use std::sync::Arc;

pub use nix::sys::signal::Signal;
use nix::unistd::Pid;
use test_cluster::Reaper;

/// A child process that is killed with SIGKILL and waited for when dropped. Declare it before the
/// directory that it uses, so that it is dropped first.
#[derive(Debug)]
pub struct Process {
    child: Child,
    reaper: Option<Arc<Reaper>>,
}

impl Process {
    #[must_use]
    pub fn new(child: Child) -> Self {
        Self { child, reaper: None }
    }

    /// Like [`Process::new`], but `reaper` kills the process if the test program itself is killed.
    #[must_use]
    pub fn reaped(child: Child, reaper: Arc<Reaper>) -> Self {
        reaper.add_process(child.id());
        Self { child, reaper: Some(reaper) }
    }

    /// Sends SIGTERM and waits for the process to exit.
    #[must_use]
    pub fn stop(mut self) -> ExitStatus {
        signal(self.id(), Signal::SIGTERM);
        self.wait().expect("failed to wait for the process")
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.child
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.child
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
        if let Some(reaper) = &self.reaper {
            reaper.remove_process(self.child.id());
        }
    }
}

/// Sends a signal to a process that must exist.
pub fn signal(pid: u32, signal: Signal) {
    let sent = nix::sys::signal::kill(Pid::from_raw(pid.cast_signed()), signal);
    sent.unwrap_or_else(|error| panic!("failed to send {signal} to {pid}: {error}"));
}

/// Runs a command that must succeed, and returns its stdout. Blocks until it exits.
pub fn run_ok(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let stdout = String::from_utf8(output.stdout).expect("UTF-8");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {}: {stdout}{stderr}", output.status);
    stdout
}

/// Runs a program, and returns its stdout if it is installed and succeeds.
#[allow(clippy::must_use_candidate, reason = "a failed cleanup may be ignored")]
pub fn try_run(program: &str, args: &[&str]) -> Option<String> {
    let output = Command::new(program).args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}
