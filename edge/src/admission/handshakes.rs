//! An adaptive limit on concurrent session handshakes. When an edge fails, thousands of clients
//! reconnect to the others at once, and an edge that accepted all of them would serve none.
//!
//! The limit shrinks while the edge's scheduling delay is above a target, and grows otherwise. Each
//! rejected client gets its own retry time, spaced at the recent handshake rate. A tenant with few
//! handshakes may exceed the limit, so that it does not wait behind the clients of another.

use std::sync::Arc;
use std::time::Duration;

use limits::{KeyedSemaphore, Permit};
use parking_lot::Mutex;
use tokio::time::Instant;
use wire::TenantId;

/// The scheduling delay above which the limit shrinks.
const DELAY_TARGET: Duration = Duration::from_millis(100);
/// Lower bound of the adaptive limit.
const LIMIT_MIN: f64 = 128.0;
/// Handshakes per second assumed before the first measurement.
const RATE_INITIAL: f64 = 500.0;
const RATE_MIN: f64 = 20.0;
/// Bounds of the retry delay.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// Weight of the newest sample in the moving average of the rate.
const SMOOTHING: f64 = 0.3;

/// A tenant may always have this fraction of the limit, up to twice the limit for all tenants.
const TENANT_SHARE: f64 = 1.0 / 8.0;

pub(crate) struct HandshakeLimiter(Mutex<State>);

/// A handshake in progress. Drop it when the handshake completes or is abandoned.
pub(crate) struct HandshakePermit {
    limiter: Arc<HandshakeLimiter>,
    _tenant: Permit<TenantId>,
}

struct State {
    limit_max: f64,
    /// The current limit on concurrent handshakes.
    limit: f64,
    /// False while new sessions are shed.
    is_open: bool,
    in_progress: usize,
    by_tenant: KeyedSemaphore<TenantId>,
    /// Handshakes that ended since the last sample.
    completed: u32,
    has_rejected: bool,
    sampled_at: Instant,
    /// Handshakes per second, measured while the limiter is saturated.
    rate: f64,
    next_slot: Instant,
}

impl HandshakeLimiter {
    pub(crate) fn new(limit_max: usize, now: Instant) -> Arc<Self> {
        let limiter = Arc::new(Self(Mutex::new(State {
            limit_max: limit_max as f64,
            limit: limit_max as f64,
            is_open: true,
            in_progress: 0,
            by_tenant: KeyedSemaphore::default(),
            completed: 0,
            has_rejected: false,
            sampled_at: now,
            rate: RATE_INITIAL,
            next_slot: now,
        })));
        telemetry::queue::track("edge_handshakes", &limiter, |limiter| {
            let state = limiter.0.lock();
            (state.in_progress, state.limit as usize)
        });
        limiter
    }

    /// Starts a handshake.
    ///
    /// # Errors
    /// Returns how long the client should wait before it retries.
    pub(crate) fn try_acquire(
        self: &Arc<Self>,
        tenant: &TenantId,
        now: Instant,
    ) -> Result<HandshakePermit, Duration> {
        let mut state = self.0.lock();
        let load = state.in_progress as f64 / state.limit;
        let tenant_max = if load < 1.0 { u32::MAX } else { (state.limit * TENANT_SHARE) as u32 };
        if state.is_open
            && load < 2.0
            && let Some(permit) = state.by_tenant.try_acquire(tenant.clone(), tenant_max)
        {
            state.in_progress += 1;
            return Ok(HandshakePermit { limiter: self.clone(), _tenant: permit });
        }
        state.has_rejected = true;
        let slot = state.next_slot.max(now + RETRY_MIN).min(now + RETRY_MAX);
        state.next_slot = slot + Duration::from_secs_f64(1.0 / state.rate);
        Err(slot - now)
    }

    /// Adapts the limit to the sustained scheduling `delay`. `is_open` is false to reject all
    /// handshakes. Called several times a second.
    pub(crate) fn sample(&self, delay: Duration, is_open: bool, now: Instant) {
        let mut state = self.0.lock();
        let elapsed = now.saturating_duration_since(state.sampled_at).as_secs_f64();
        let completed = f64::from(std::mem::take(&mut state.completed));
        state.sampled_at = now;
        // The rate cannot be measured while all handshakes are rejected.
        let was_open = std::mem::replace(&mut state.is_open, is_open);
        if std::mem::take(&mut state.has_rejected) && elapsed > 0.0 && was_open {
            let measured = completed / elapsed;
            state.rate = (state.rate + (measured - state.rate) * SMOOTHING).max(RATE_MIN);
        }
        let limit = if delay > DELAY_TARGET { state.limit * 0.7 } else { state.limit * 1.1 };
        state.limit = limit.max(LIMIT_MIN).min(state.limit_max);
    }
}

impl Drop for HandshakePermit {
    fn drop(&mut self) {
        let mut state = self.limiter.0.lock();
        state.in_progress -= 1;
        state.completed += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(125);

    fn tenant() -> TenantId {
        TenantId::new("demo").unwrap()
    }

    #[test]
    fn one_tenant_cannot_keep_another_from_connecting() {
        let (now, other) = (Instant::now(), TenantId::new("other").unwrap());
        let limiter = HandshakeLimiter::new(800, now);
        let fill = |id: &TenantId| -> Vec<_> {
            std::iter::from_fn(|| limiter.try_acquire(id, now).ok()).collect()
        };
        let first = fill(&tenant());
        assert_eq!((first.len(), fill(&other).len()), (800, 100));
    }

    #[test]
    fn overload_lowers_the_limit_and_spreads_retries() {
        let started = Instant::now();
        let limiter = HandshakeLimiter::new(1_000, started);
        let all: Vec<_> =
            (0..1_000).map(|_| limiter.try_acquire(&tenant(), started).ok().unwrap()).collect();
        assert_eq!(limiter.try_acquire(&tenant(), started).err(), Some(RETRY_MIN));
        drop(all);
        let mut now = started;
        for _ in 0..20 {
            now += INTERVAL;
            limiter.sample(DELAY_TARGET * 2, true, now);
        }
        let mut permits: Vec<_> =
            (0..128).map(|_| limiter.try_acquire(&tenant(), now).ok().unwrap()).collect();
        // Ten handshakes complete per interval while more are waiting.
        for _ in 0..40 {
            permits.drain(..10);
            permits.extend((0..10).map_while(|_| limiter.try_acquire(&tenant(), now).ok()));
            assert!(limiter.try_acquire(&tenant(), now).is_err());
            now += INTERVAL;
            limiter.sample(DELAY_TARGET * 2, true, now);
        }
        now += RETRY_MAX;
        let waits: Vec<_> =
            (0..=80).map(|_| limiter.try_acquire(&tenant(), now).err().unwrap()).collect();
        let span = waits[80] - waits[0];
        assert!(
            (span.as_secs_f64() - 1.0).abs() < 0.2,
            "retries are spaced at 80 per second: {span:?}"
        );
        assert!(
            (0..10_000).all(|_| limiter.try_acquire(&tenant(), now).err().unwrap() <= RETRY_MAX)
        );
        for _ in 0..40 {
            limiter.sample(Duration::ZERO, true, now);
        }
        permits.extend((0..2_000).map_while(|_| limiter.try_acquire(&tenant(), now).ok()));
        assert_eq!(permits.len(), 1_000, "the limit has recovered");
        permits.clear();
        limiter.sample(DELAY_TARGET * 9, false, now);
        assert!(limiter.try_acquire(&tenant(), now).is_err(), "new sessions are shed");
        limiter.sample(DELAY_TARGET * 9, true, now);
        assert!(limiter.try_acquire(&tenant(), now).is_ok());
    }
}
