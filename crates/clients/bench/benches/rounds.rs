//! Runs the load generator of `hearth bench` in rounds.

use std::path::Path;
use std::time::Duration;

use client::Trust;
use hearth_bench::load::{Flow, Load, Outcome, Pace, Sends};
use hearth_bench::sessions::{Login, Role, Sessions};
use tokio::runtime::Runtime;

use crate::people;

pub(crate) const ROUND: Duration = Duration::from_secs(6);

/// The result of one round.
pub(crate) struct Round {
    pub(crate) sent: u64,
    pub(crate) acks_per_s: f64,
    pub(crate) p99_ms: f64,
    pub(crate) cpu_ms_per_1000: f64,
}

/// Returns the mean acks per second. A median would leave out the rounds with compactions.
pub(crate) fn mean_rate(rounds: &[Round]) -> f64 {
    rounds.iter().map(|round| round.acks_per_s).sum::<f64>() / rounds.len() as f64
}

/// Open sessions and the messages that they send.
#[derive(Default)]
pub(crate) struct Clients {
    pub(crate) sessions: Sessions,
    pub(crate) flows: Vec<Flow>,
}

impl Clients {
    /// Connects `count` senders to one edge, each with its own group. `dir` is the data directory
    /// that contains the signing keys.
    pub(crate) fn senders(runtime: &Runtime, dir: &Path, edge: &str, count: usize) -> Self {
        let mut clients = Self::default();
        let mut logins = Vec::new();
        for session in 0..count {
            let token = people::token(dir, &format!("sender-{session}"));
            let before = people::inbox(edge, &token);
            let sends = Sends::Messages(people::group(edge, &token, &[]));
            people::wait_for_inbox(edge, &token, before + 1);
            clients.flows.push(Flow { session, sends, receivers: 0 });
            logins.push(Login { url: edge.to_owned(), token });
        }
        runtime.block_on(clients.open(&logins, Role::Sender));
        clients
    }

    /// Opens one session per login. Sessions are numbered from 0, in this order.
    pub(crate) async fn open(&mut self, logins: &[Login], role: Role) {
        self.sessions.open(&Trust::system(), logins, role).await.unwrap();
    }

    /// Runs a load in which every send must succeed.
    pub(crate) async fn run(&mut self, pace: Pace, duration: Duration) -> Outcome {
        let load =
            Load { name: "round", flows: &self.flows, pace, warm_up: Duration::ZERO, duration };
        let outcome = load.run_to_end(&mut self.sessions).await;
        assert!(outcome.rejected.is_empty(), "rejected sends: {:?}", outcome.rejected);
        assert_eq!(outcome.closed, 0, "sessions were closed");
        assert_eq!(outcome.incomplete, 0, "acks or deliveries are missing");
        outcome
    }

    /// Keeps one message per sender in flight for `duration`. `cpu_s` returns the CPU seconds that
    /// the servers have used.
    pub(crate) async fn round(&mut self, duration: Duration, cpu_s: impl Fn() -> f64) -> Round {
        let cpu_before_s = cpu_s();
        let outcome = self.run(Pace::Closed { window: self.flows.len() }, duration).await;
        Round {
            sent: outcome.sent,
            acks_per_s: outcome.rate(),
            p99_ms: outcome.complete.p99().unwrap(),
            cpu_ms_per_1000: (cpu_s() - cpu_before_s) * 1_000_000.0 / outcome.sent as f64,
        }
    }
}
