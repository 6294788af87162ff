//! Starts and connects to the bare server, the baseline that benchmarks compare Hearth with. It
//! runs as a separate process on the same CPUs and disk as the mesh, and is driven by the same load
//! generator.

pub(super) mod server;

use anyhow::Context as _;
use client::Trust;

use super::Run;
use super::child::Child;
use super::sessions::{Login, Role, Sessions};
use super::target::Target;

/// A running bare server. The process is killed on drop.
pub(super) struct BareServer {
    child: Child,
    url: String,
    trust: Trust,
}

impl BareServer {
    /// Starts the server, with TLS if the target uses TLS.
    pub(super) async fn start(run: &Run<'_>, target: &Target) -> anyhow::Result<Self> {
        let dir = target.local.as_ref().map_or_else(std::env::temp_dir, |local| local.dir.clone());
        let mut command = Child::command(run.common)?;
        command.args(["bench", "bare-server", "--dir"]).arg(dir);
        command.args(target.tenant().is_tls().then_some("--tls"));
        let (child, line) =
            Child::start(command).await.context("failed to start the control server")?;
        let server::Ready { url, certificate } = serde_json::from_str(&line)?;
        let trust = certificate.map_or(Ok(Trust::system()), |pem| Trust::authorities(&pem))?;
        Ok(Self { child, url, trust })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.pid()
    }

    /// Opens `count` sessions to the server and adds them to `sessions`.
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
