//! Runs the current executable as a child process that acts as the server under test.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};

use super::options::Common;

/// A child process that is killed on drop. It also exits when its stdin closes, so it does not
/// outlive a parent that was killed.
pub(crate) struct Child(std::process::Child);

impl Child {
    /// Returns a command that runs the current executable without arguments, pinned to
    /// `--server-cpus` if that is set.
    pub(crate) fn command(common: &Common) -> anyhow::Result<Command> {
        let program = std::env::current_exe().context("cannot find the path of this executable")?;
        let Some(cpus) = &common.own.server_cpus else { return Ok(Command::new(program)) };
        let mut pinned = Command::new("taskset");
        pinned.arg("--cpu-list").arg(cpus).arg(program);
        Ok(pinned)
    }

    /// Spawns the process and waits for its first line of output.
    pub(crate) async fn start(mut command: Command) -> anyhow::Result<(Self, String)> {
        // A separate process group does not receive Ctrl-C, so the server keeps running until the
        // results have been collected.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        if std::env::var_os(admin::telemetry::FILTER_VARIABLE).is_none() {
            command.env(admin::telemetry::FILTER_VARIABLE, "error");
        }
        let program = command.get_program().display().to_string();
        let mut child = Self(command.spawn().with_context(|| format!("cannot run {program}"))?);
        let stdout = child.0.stdout.take().expect("it is piped");
        let line = tokio::task::spawn_blocking(|| BufReader::new(stdout).lines().next()).await?;
        let line = line.transpose()?.unwrap_or_default();
        ensure!(!line.is_empty(), "the process exited before it was ready");
        Ok((child, line))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
