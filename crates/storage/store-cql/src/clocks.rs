//! Compares the clocks of the servers, from which Paxos takes its ballots.
//!
//! With `paxos_variant: v2`, a serial read leaves a promise at its coordinator's time. A conditional
//! write whose ballot lies between the last write and that promise is neither accepted nor retried
//! with a higher ballot, so it times out until its own coordinator's clock has caught up. One write
//! through the server that is ahead ends this: the other coordinators then learn its ballot.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;
use scylla::cluster::Node;
use scylla::policies::load_balancing::LoadBalancingPolicy;
use scylla::statement::{Consistency, Statement};
use tokio::time::Instant;

use super::Scylla;
use super::routing::only;

/// Clocks that differ by more than this disagree. It is also the timeout of a measurement, so that
/// the errors of two measurements cannot add up to it.
pub(super) const SKEW_MAX: Duration = Duration::from_secs(1);
/// A server that is further ahead than the TTL of a core's lease would consider all of them expired.
const USABLE_SKEW_MAX: Duration = Duration::from_secs(23 * 60 * 60);
/// A blocked write is reported for this long. Its caller repeats it within this time.
const BLOCKED_FOR: Duration = Duration::from_secs(30);
/// Like a ballot, `now()` never goes back while the server runs, even if its clock is corrected.
const NOW: &str = "SELECT toUnixTimestamp(now()) FROM system.local WHERE key = 'local'";

/// The problem that [`Scylla::has_blocked_leases`] detects.
pub const BLOCKED_LEASES: &str = "leases can be read but not written, probably because a server's \
    clock was ahead: run `nodetool repair --paxos-only` on Cassandra";

/// The clock of one server.
pub struct Clock {
    node: Arc<Node>,
    /// The difference from the median of all servers. Positive if this clock is ahead.
    pub offset_secs: f64,
}

impl Clock {
    #[must_use]
    pub fn datacenter(&self) -> &str {
        self.node.datacenter.as_deref().unwrap_or_default()
    }

    /// Describes the clock if it disagrees with the others.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let (address, datacenter) = (self.node.address.ip(), self.datacenter());
        let skew_secs = self.offset_secs.abs();
        let state = if self.offset_secs > 0.0 {
            format!("is, or was before a correction, {skew_secs:.0} s ahead of")
        } else {
            format!("is {skew_secs:.0} s behind")
        };
        (skew_secs > SKEW_MAX.as_secs_f64())
            .then(|| format!("the clock of server {address} in {datacenter} {state} the others"))
    }
}

impl Scylla {
    /// Measures the clocks of the servers that respond within a second, and returns them in
    /// ascending order.
    pub async fn clocks(&self) -> Vec<Clock> {
        let state = self.session.get_cluster_state();
        let connected = state.get_nodes_info().iter().filter(|node| node.is_connected());
        let measured = join_all(connected.map(|node| self.measure_clock(node))).await;
        let mut clocks: Vec<Clock> = measured.into_iter().flatten().collect();
        clocks.sort_by(|a, b| a.offset_secs.total_cmp(&b.offset_secs));
        // With an even count, the median is the middle value closer to this machine's clock.
        let middle = clocks.get(clocks.len().saturating_sub(1) / 2..=clocks.len() / 2);
        let middle = middle.into_iter().flatten().map(|clock| clock.offset_secs);
        let median = middle.min_by(|a, b| a.abs().total_cmp(&b.abs())).unwrap_or_default();
        for clock in &mut clocks {
            clock.offset_secs -= median;
        }
        clocks
    }

    /// Returns a server's clock, relative to this machine's.
    async fn measure_clock(&self, node: &Arc<Node>) -> Option<Clock> {
        let mut statement = Statement::new(NOW);
        statement.set_load_balancing_policy(Some(only(node)));
        statement.set_consistency(Consistency::One);
        let (sent_at, started) = (UNIX_EPOCH.elapsed().ok()?, Instant::now());
        let response = Box::pin(self.session.query_unpaged(statement, ()));
        let response = tokio::time::timeout(SKEW_MAX, response).await.ok()?.ok()?;
        let round_trip = Some(started.elapsed()).filter(|it| *it < SKEW_MAX)?;
        let (now_ms,): (i64,) = response.into_rows_result().ok()?.first_row().ok()?;
        let now = Duration::from_millis(now_ms.try_into().ok()?);
        let offset_secs = now.as_secs_f64() - (sent_at + round_trip / 2).as_secs_f64();
        Some(Clock { node: Arc::clone(node), offset_secs })
    }

    /// If the clocks disagree, returns a policy that selects the server with the latest one.
    pub(super) async fn latest_coordinator(&self) -> Option<Arc<dyn LoadBalancingPolicy>> {
        let clocks = self.clocks().await;
        let (earliest, latest) = (clocks.first()?, clocks.last()?);
        let skew = Duration::from_secs_f64(latest.offset_secs - earliest.offset_secs);
        (SKEW_MAX..USABLE_SKEW_MAX).contains(&skew).then(|| only(&latest.node))
    }

    /// Returns whether a conditional write has recently timed out repeatedly, although its
    /// row was readable and unchanged. After the server that was ahead has stopped or restarted,
    /// this is the only trace of its clock.
    #[must_use]
    pub fn has_blocked_leases(&self) -> bool {
        self.blocked_at.lock().is_some_and(|at| at.elapsed() < BLOCKED_FOR)
    }
}
