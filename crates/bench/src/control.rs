//! The bare server as the benchmarks see it: a process beside the mesh, on the same CPUs and the
//! same disk, asked by the same generator.

pub(super) mod child;
pub(super) mod server;

use anyhow::Context as _;
use client::Trust;

use self::child::Child;
use super::Run;
use super::sessions::{Login, Role, Sessions};
use super::target::Target;

/// Killed when dropped.
pub(super) struct BareServer {
    child: Child,
    url: String,
    trust: Trust,
}

impl BareServer {
    /// It speaks TLS if the target does.
    pub(super) async fn start(run: &Run<'_>, target: &Target) -> anyhow::Result<Self> {
        let dir = target.local.as_ref().map_or_else(std::env::temp_dir, |local| local.dir.clone());
        let mut command = Child::command(run.common)?;
        command.args(["bench", "bare-server", "--dir"]).arg(dir);
        command.args(target.tenant().is_tls().then_some("--tls"));
        let (child, line) = Child::start(command).await.context("the control did not start")?;
        let server::Ready { url, certificate } = serde_json::from_str(&line)?;
        let trust = certificate.map_or(Ok(Trust::system()), |pem| Trust::authorities(&pem))?;
        Ok(Self { child, url, trust })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.pid()
    }

    /// Adds so many sessions.
    pub(super) async fn open(
        &self,
        sessions: &mut Sessions,
        count: usize,
        role: Role,
    ) -> anyhow::Result<std::ops::Range<usize>> {
        let login = Login { url: self.url.clone(), token: "none".into() };
        sessions.open(&self.trust, &vec![login; count], role).await
    }
}
