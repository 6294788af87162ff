//! This program once more, as a server under test.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};

use super::super::options::Common;

/// Killed when dropped. It ends by itself when its stdin closes, so it outlives no killed parent.
pub(crate) struct Child(std::process::Child);

impl Child {
    /// This program without arguments, on the CPUs of the servers.
    pub(crate) fn command(common: &Common) -> anyhow::Result<Command> {
        let program = std::env::current_exe().context("the path of this program")?;
        let Some(cpus) = &common.own.server_cpus else { return Ok(Command::new(program)) };
        let mut pinned = Command::new("taskset");
        pinned.arg("--cpu-list").arg(cpus).arg(program);
        Ok(pinned)
    }

    /// Waits for its first line.
    pub(crate) async fn start(mut command: Command) -> anyhow::Result<(Self, String)> {
        // In a group of its own it does not hear Ctrl-C, and serves until the figures are read.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        if std::env::var_os(admin::telemetry::FILTER_VARIABLE).is_none() {
            command.env(admin::telemetry::FILTER_VARIABLE, "error");
        }
        let program = command.get_program().display().to_string();
        let mut child = Self(command.spawn().with_context(|| format!("cannot run {program}"))?);
        let stdout = child.0.stdout.take().expect("it is piped");
        let line = tokio::task::spawn_blocking(|| BufReader::new(stdout).lines().next()).await?;
        let line = line.transpose()?.unwrap_or_default();
        ensure!(!line.is_empty(), "it ended before it was ready");
        Ok((child, line))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
