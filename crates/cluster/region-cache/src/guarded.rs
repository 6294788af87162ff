//! Protects callers from a slow or unreachable soft state. Each call has a timeout, and several
//! consecutive failures open a circuit breaker that suspends calls for a while.

use std::collections::BTreeSet;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use wire::DeviceId;

use crate::{
    Charge, Device, EdgeRun, HeartbeatResponse, PageKey, SessionEntry, SessionLimit, SoftState,
    Unavailable, UserFilter, UserKey,
};

/// Timeout of a latency-sensitive call.
const TIMEOUT: Duration = Duration::from_millis(250);
/// Timeout of a call that covers many users.
const BULK_TIMEOUT: Duration = Duration::from_secs(2);
const PURGE_TIMEOUT: Duration = Duration::from_secs(300);
/// Number of consecutive failures that open the circuit.
const FAILURE_THRESHOLD: u32 = 3;
/// Initial time for which the circuit stays open. It doubles with each trial call.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Wraps a [`SoftState`] with timeouts and a circuit that opens after repeated failures.
pub struct Guarded<S> {
    inner: S,
    circuit: Mutex<Circuit>,
    zone: String,
}

struct Circuit {
    failures: u32,
    pause: Duration,
    /// Calls fail immediately until this time. After it, one trial call is allowed.
    open_until: Option<Instant>,
}

impl Circuit {
    const CLOSED: Self = Self { failures: 0, pause: PAUSE_MIN, open_until: None };
}

impl<S> Guarded<S> {
    /// Wraps `inner`. `zone` is the zone name used in logs and metrics.
    pub fn new(inner: S, zone: String) -> Self {
        let guarded = Self { inner, circuit: Mutex::new(Circuit::CLOSED), zone };
        guarded.report_availability(true);
        guarded
    }

    fn report_availability(&self, is_up: bool) {
        let up = metrics::gauge!("hearth_region_cache_up", "zone" => self.zone.clone());
        up.set(f64::from(u8::from(is_up)));
    }

    /// Returns whether the circuit allows a call now.
    fn may_call(&self) -> bool {
        let mut circuit = self.circuit.lock();
        let Some(until) = circuit.open_until else { return true };
        let now = Instant::now();
        if now < until {
            return false;
        }
        // This is the trial call. The circuit stays open for other calls until it succeeds.
        circuit.pause = (circuit.pause * 2).min(PAUSE_MAX);
        circuit.open_until = Some(now + circuit.pause);
        true
    }

    fn succeeded(&self) {
        let before = std::mem::replace(&mut *self.circuit.lock(), Circuit::CLOSED);
        if before.open_until.is_some() {
            self.report_availability(true);
            tracing::info!(zone = %self.zone, "the region's soft state is reachable again");
        }
    }

    fn failed(&self, call: &'static str, error: &Unavailable) {
        let zone = self.zone.clone();
        metrics::counter!("hearth_region_cache_failures_total", "zone" => zone, "operation" => call)
            .increment(1);
        let mut circuit = self.circuit.lock();
        circuit.failures += 1;
        if circuit.failures < FAILURE_THRESHOLD || circuit.open_until.is_some() {
            return;
        }
        circuit.open_until = Some(Instant::now() + circuit.pause);
        drop(circuit);
        self.report_availability(false);
        tracing::warn!(zone = %self.zone, call, why = %error, "suspending calls to the region's soft state; messages and sessions continue without it");
    }

    async fn call<T>(
        &self,
        name: &'static str,
        limit: Duration,
        call: impl Future<Output = Result<T, Unavailable>> + Send,
    ) -> Result<T, Unavailable> {
        if !self.may_call() {
            return Err(Unavailable("circuit open after repeated failures".to_owned()));
        }
        let timed_out = || Unavailable(format!("no response within {limit:?}"));
        let outcome = tokio::time::timeout(limit, call).await;
        let outcome = outcome.unwrap_or_else(|_| Err(timed_out()));
        match &outcome {
            Ok(_) => self.succeeded(),
            Err(error) => self.failed(name, error),
        }
        outcome
    }
}

#[boxed_async]
impl<S: SoftState> SoftState for Guarded<S> {
    async fn heartbeat(&self, run: &EdgeRun) -> Result<HeartbeatResponse, Unavailable> {
        self.call("heartbeat", BULK_TIMEOUT, self.inner.heartbeat(run)).await
    }

    async fn admit(
        &self,
        session: &SessionEntry,
        limit: SessionLimit,
        live_edges: &BTreeSet<EdgeRun>,
    ) -> Result<bool, Unavailable> {
        self.call("admit", TIMEOUT, self.inner.admit(session, limit, live_edges)).await
    }

    async fn register(&self, sessions: &[SessionEntry]) -> Result<(), Unavailable> {
        self.call("register", BULK_TIMEOUT, self.inner.register(sessions)).await
    }

    async fn unregister(&self, sessions: &[SessionEntry]) -> Result<(), Unavailable> {
        self.call("unregister", BULK_TIMEOUT, self.inner.unregister(sessions)).await
    }

    async fn sessions(&self, user: &UserKey) -> Result<Vec<SessionEntry>, Unavailable> {
        self.call("sessions", TIMEOUT, self.inner.sessions(user)).await
    }

    async fn devices(&self, user: &UserKey) -> Result<Vec<Device>, Unavailable> {
        self.call("devices", TIMEOUT, self.inner.devices(user)).await
    }

    async fn remove_device(&self, user: &UserKey, device: &DeviceId) -> Result<(), Unavailable> {
        self.call("remove_device", TIMEOUT, self.inner.remove_device(user, device)).await
    }

    async fn last_seen(&self, users: &[UserKey]) -> Result<Vec<Option<u64>>, Unavailable> {
        self.call("last_seen", BULK_TIMEOUT, self.inner.last_seen(users)).await
    }

    async fn charge(&self, charges: &[Charge]) -> Result<Vec<Duration>, Unavailable> {
        self.call("charge", BULK_TIMEOUT, self.inner.charge(charges)).await
    }

    async fn page(&self, key: &PageKey) -> Result<Option<Bytes>, Unavailable> {
        self.call("page", TIMEOUT, self.inner.page(key)).await
    }

    async fn put_page(&self, key: &PageKey, page: Bytes) -> Result<(), Unavailable> {
        self.call("put_page", TIMEOUT, self.inner.put_page(key, page)).await
    }

    async fn purge(&self, users: UserFilter<'_>) -> Result<(), Unavailable> {
        // Bypass the circuit: a server that cannot rewrite its files can still serve sessions.
        let purged = tokio::time::timeout(PURGE_TIMEOUT, self.inner.purge(users)).await;
        purged.unwrap_or_else(|_| Err(Unavailable("the purge timed out".to_owned())))
    }
}
