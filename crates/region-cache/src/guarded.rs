//! Protects callers from a slow or unreachable soft state. Each call has a timeout, and several
//! consecutive failures open a circuit that suspends calls for a while.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use wire::DeviceId;

use crate::{
    Charge, Device, EdgeRun, HeartbeatResponse, PageKey, SessionEntry, SoftState, Unavailable,
    UserKey,
};

/// Timeout of a latency-sensitive call.
const DEADLINE: Duration = Duration::from_millis(250);
/// Timeout of a call that covers many users.
const BULK_DEADLINE: Duration = Duration::from_secs(2);
/// Number of consecutive failures that open the circuit.
const FAILURES: u32 = 3;
/// Initial and maximum time for which the circuit stays open.
const PAUSE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));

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
    const CLOSED: Self = Self { failures: 0, pause: PAUSE.0, open_until: None };
}

impl<S> Guarded<S> {
    /// Wraps `inner`. `zone` is the zone name used in logs and metrics.
    pub fn new(inner: S, zone: String) -> Self {
        let guarded = Self { inner, circuit: Mutex::new(Circuit::CLOSED), zone };
        guarded.set_up_gauge(true);
        guarded
    }

    fn circuit(&self) -> MutexGuard<'_, Circuit> {
        self.circuit.lock()
    }

    fn set_up_gauge(&self, is_up: bool) {
        let up = metrics::gauge!("hearth_regional_up", "zone" => self.zone.clone());
        up.set(f64::from(u8::from(is_up)));
    }

    /// Returns whether the circuit allows a call now.
    fn may_call(&self) -> bool {
        let mut circuit = self.circuit();
        let Some(until) = circuit.open_until else { return true };
        let now = Instant::now();
        if now < until {
            return false;
        }
        // This is the trial call. The circuit stays open for other calls until it succeeds.
        circuit.pause = (circuit.pause * 2).min(PAUSE.1);
        circuit.open_until = Some(now + circuit.pause);
        true
    }

    fn succeeded(&self) {
        let before = std::mem::replace(&mut *self.circuit(), Circuit::CLOSED);
        if before.open_until.is_some() {
            self.set_up_gauge(true);
            tracing::info!(zone = %self.zone, "the region's soft state is reachable again");
        }
    }

    fn failed(&self, call: &'static str, why: &Unavailable) {
        let zone = self.zone.clone();
        metrics::counter!("hearth_regional_failures_total", "zone" => zone, "call" => call)
            .increment(1);
        let mut circuit = self.circuit();
        circuit.failures += 1;
        if circuit.failures < FAILURES || circuit.open_until.is_some() {
            return;
        }
        circuit.open_until = Some(Instant::now() + circuit.pause);
        drop(circuit);
        self.set_up_gauge(false);
        tracing::warn!(zone = %self.zone, call, %why, "suspending calls to the region's soft state; messages and sessions continue without it");
    }

    async fn call<T>(
        &self,
        name: &'static str,
        deadline: Duration,
        call: impl Future<Output = Result<T, Unavailable>> + Send,
    ) -> Result<T, Unavailable> {
        if !self.may_call() {
            return Err(Unavailable("circuit open after repeated failures".to_owned()));
        }
        let late = || Unavailable(format!("no response within {deadline:?}"));
        let outcome = tokio::time::timeout(deadline, call).await;
        let outcome = outcome.unwrap_or_else(|_| Err(late()));
        match &outcome {
            Ok(_) => self.succeeded(),
            Err(why) => self.failed(name, why),
        }
        outcome
    }
}

#[async_trait]
impl<S: SoftState> SoftState for Guarded<S> {
    async fn beat(&self, run: &EdgeRun) -> Result<HeartbeatResponse, Unavailable> {
        self.call("beat", BULK_DEADLINE, self.inner.beat(run)).await
    }

    async fn end_session(&self, run: &EdgeRun, number: u64) -> Result<(), Unavailable> {
        self.call("end_session", DEADLINE, self.inner.end_session(run, number)).await
    }

    async fn admit(
        &self,
        session: &SessionEntry,
        most: u32,
        living: &BTreeSet<EdgeRun>,
    ) -> Result<bool, Unavailable> {
        self.call("admit", DEADLINE, self.inner.admit(session, most, living)).await
    }

    async fn keep(&self, sessions: &[SessionEntry]) -> Result<(), Unavailable> {
        self.call("keep", BULK_DEADLINE, self.inner.keep(sessions)).await
    }

    async fn forget(&self, sessions: &[SessionEntry]) -> Result<(), Unavailable> {
        self.call("forget", BULK_DEADLINE, self.inner.forget(sessions)).await
    }

    async fn sessions(&self, user: &UserKey) -> Result<Vec<SessionEntry>, Unavailable> {
        self.call("sessions", DEADLINE, self.inner.sessions(user)).await
    }

    async fn devices(&self, user: &UserKey) -> Result<Vec<Device>, Unavailable> {
        self.call("devices", DEADLINE, self.inner.devices(user)).await
    }

    async fn forget_device(&self, user: &UserKey, device: &DeviceId) -> Result<(), Unavailable> {
        self.call("forget_device", DEADLINE, self.inner.forget_device(user, device)).await
    }

    async fn last_seen(&self, users: &[UserKey]) -> Result<Vec<Option<u64>>, Unavailable> {
        self.call("last_seen", BULK_DEADLINE, self.inner.last_seen(users)).await
    }

    async fn charge(&self, charges: &[Charge]) -> Result<Vec<Duration>, Unavailable> {
        self.call("charge", BULK_DEADLINE, self.inner.charge(charges)).await
    }

    async fn page(&self, key: &PageKey) -> Result<Option<Bytes>, Unavailable> {
        self.call("page", DEADLINE, self.inner.page(key)).await
    }

    async fn keep_page(&self, key: &PageKey, page: Bytes) -> Result<(), Unavailable> {
        self.call("keep_page", DEADLINE, self.inner.keep_page(key, page)).await
    }
}
