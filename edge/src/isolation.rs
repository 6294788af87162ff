//! Detects that this edge cannot reach any core, and sends its clients to other edges meanwhile.
//! Clients see a drain: `goaway` for open sessions, and 503 `draining` for new requests.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use wire::client::close;

use crate::admission::residency;
use crate::drain;
use crate::outbox::Close;
use crate::shared::Shared;

/// Number of consecutive checks without a core, one second apart, after which the edge is isolated.
/// Counting them instead of the time ignores a pause of this process.
const FAILED_CHECKS_MAX: u32 = 3;
/// The time over which the clients reconnect. They have no service until then.
const RECONNECT_WINDOW: Duration = Duration::from_secs(1);

const UNREACHABLE: Close =
    Close { code: close::GOING_AWAY, reason: "this edge cannot reach any core" };

#[derive(Default)]
pub(crate) struct IsolationMonitor {
    failed_checks: u32,
}

impl IsolationMonitor {
    /// Called once a second.
    pub(crate) fn check(&mut self, shared: &Shared) {
        let env = &shared.env;
        self.failed_checks =
            if env.mesh.reaches_core() { 0 } else { self.failed_checks.saturating_add(1) };
        let is_isolated = self.failed_checks >= FAILED_CHECKS_MAX;
        match (env.is_isolated.swap(is_isolated, Ordering::Relaxed), is_isolated) {
            (false, true) => tracing::warn!(node = %env.node, "no core is reachable"),
            (true, false) => tracing::info!(node = %env.node, "a core is reachable again"),
            (true, true) | (false, false) => {}
        }
        if is_isolated {
            redirect_sessions(shared);
        }
    }
}

/// A session without an alternative stays open, and continues when a core returns.
fn redirect_sessions(shared: &Shared) {
    let mut by_tenant = BTreeMap::new();
    for session in shared.sessions.registry.all() {
        let tenant = &session.actor.tenant;
        let alternatives = by_tenant
            .entry(tenant.clone())
            .or_insert_with(|| residency::alternatives(&shared.env, tenant));
        if !alternatives.is_empty() && session.outbox.closing().is_none() {
            let delay = RECONNECT_WINDOW.mul_f64(rand::random());
            session.outbox.respond(drain::goaway(alternatives.clone(), delay, "isolated"));
            session.outbox.close(UNREACHABLE);
        }
    }
}
