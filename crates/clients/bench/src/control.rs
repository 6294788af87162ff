//! Starts and connects to the bare server, the baseline that benchmarks compare Hearth with. It
//! runs as a separate process on the same CPUs and disk as the mesh, and is driven by the same load
//! generator.

mod replicas;
pub(super) mod server;

use anyhow::Context as _;
use client::Trust;

use super::Run;
use super::child::Child;
use super::options::ControlOptions;
use super::report::Report;
use super::sessions::{Login, Role, Sessions};
use super::target::Target;

/// A running bare server. The process is killed on drop.
pub(super) struct BareServer {
    child: Child,
    url: String,
    trust: Trust,
    replicas: Option<u8>,
}

impl BareServer {
    /// Starts the server, with TLS if the target uses TLS.
    pub(super) async fn start(run: &Run<'_>, target: &Target) -> anyhow::Result<Self> {
        Self::start_with(run, target, &ControlOptions::default()).await
    }

    pub(super) async fn start_with(
        run: &Run<'_>,
        target: &Target,
        options: &ControlOptions,
    ) -> anyhow::Result<Self> {
        let dir = target.local.as_ref().map_or_else(std::env::temp_dir, |local| local.dir.clone());
        let mut command = Child::command(run.common)?;
        command.args(["bench", "bare-server", "--dir"]).arg(dir);
        command.args(target.tenant().is_tls().then_some("--tls"));
        command.args(options.control_replicas.map(|count| format!("--replicas={count}")));
        let (child, line) =
            Child::start(command).await.context("failed to start the control server")?;
        let server::Ready { url, certificate } = serde_json::from_str(&line)?;
        let trust = certificate.map_or(Ok(Trust::system()), |pem| Trust::authorities(&pem))?;
        Ok(Self { child, url, trust, replicas: options.control_replicas })
    }

    pub(super) fn describe(&self, report: &mut Report) {
        if let Some(count) = self.replicas {
            report
                .note(format!("The control synced every message to a majority of {count} files."));
        }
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
