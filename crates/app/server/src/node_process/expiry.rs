//! Tracks when the certificate chains in use expire, for `/readyz`, `/metrics` and the log.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tasks::clock;

use crate::gauges;

/// `/readyz` warns if a chain expires in fewer days than this.
const WARNING_DAYS: u64 = 14;
const DAY_S: u64 = 24 * 60 * 60;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The earliest expiry in each chain in Unix seconds, by configuration section.
#[derive(Default)]
pub(super) struct Expiries(Mutex<BTreeMap<&'static str, u64>>);

impl Expiries {
    pub(super) fn set_mesh(&self, expires_at: u64) {
        gauges::certificate_expiry("mesh").set(expires_at as f64);
        self.0.lock().insert("mesh", expires_at);
    }

    /// The edge sets the gauge of this chain itself.
    pub(super) fn set_edge(&self, tls: &edge::Tls) {
        self.0.lock().insert("edge", tls.expires_at());
    }

    /// Returns a reason not to be ready for each chain that has expired.
    pub(super) fn problems(&self) -> Vec<String> {
        let expired = self.seconds_left().filter(|(_, left)| *left == 0);
        expired
            .map(|(section, _)| {
                format!(
                    "{section}: this node's certificate has expired, or its issuer's has: renew it"
                )
            })
            .collect()
    }

    /// Returns a warning for each chain that expires soon.
    pub(super) fn warnings(&self) -> Vec<String> {
        let soon = self.seconds_left().filter(|(_, left)| (1..WARNING_DAYS * DAY_S).contains(left));
        soon.map(|(section, left)| {
            let days = left / DAY_S;
            format!(
                "{section}: this node's certificate expires in {days} days, or its issuer's does"
            )
        })
        .collect()
    }

    fn seconds_left(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let (chains, now) = (self.0.lock().clone(), clock::unix_time().as_secs());
        chains.into_iter().map(move |(section, at)| (section, at.saturating_sub(now)))
    }

    /// Logs an error whenever a chain expires. Never returns.
    pub(super) async fn log_expired(&self) {
        let mut logged: Vec<String> = Vec::new();
        loop {
            let problems = self.problems();
            for problem in problems.iter().filter(|problem| !logged.contains(problem)) {
                tracing::error!(%problem, "certificate expired, this node is not ready");
            }
            logged = problems;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}
