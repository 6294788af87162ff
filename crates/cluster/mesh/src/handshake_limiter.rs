//! Limits the handshake work that unauthenticated clients can cause. An initial packet proves
//! nothing, not even its source address.
//!
//! An address that does not belong to a known node must first pass address validation: a QUIC
//! Retry, which is stateless and smaller than the packet it responds to. Because source addresses
//! can be spoofed, known addresses must also pass it while many handshakes are in progress. Unknown
//! addresses have their own pool of permits, so they cannot starve known nodes.

use std::hash::Hash;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use governor::clock::MonotonicClock;
use governor::middleware::NoOpMiddleware;
use governor::state::keyed::HashMapStateStore;
use governor::{Quota, RateLimiter};
use quinn::Incoming;
use telemetry::queue;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of concurrent handshakes with known addresses. Further attempts are rejected, and
/// the dialer retries.
const KNOWN_MAX: usize = 128;
/// Maximum number of concurrent handshakes with unknown addresses.
const UNKNOWN_MAX: usize = 16;
/// Number of concurrent handshakes at which known addresses must also pass address validation.
const UNVALIDATED_MAX: usize = 8;
/// Handshake rate limit per address, as (burst, handshakes per second).
const KNOWN_RATE: (u32, u32) = (400, 100);
const UNKNOWN_RATE: (u32, u32) = (20, 5);
/// Number of tracked addresses above which those with a fully replenished quota are evicted.
const ADDRESSES_MAX: usize = 4096;

pub(crate) type Limiter<K = IpAddr> =
    RateLimiter<K, HashMapStateStore<K>, MonotonicClock, NoOpMiddleware<std::time::Instant>>;

pub(crate) struct HandshakeLimiter {
    known: Arc<Semaphore>,
    unknown: Arc<Semaphore>,
    known_rate: Limiter,
    unknown_rate: Limiter,
}

impl HandshakeLimiter {
    pub(crate) fn new() -> Self {
        Self {
            known: queue::semaphore("mesh_handshakes", KNOWN_MAX),
            unknown: queue::semaphore("mesh_handshakes", UNKNOWN_MAX),
            known_rate: limiter(KNOWN_RATE),
            unknown_rate: limiter(UNKNOWN_RATE),
        }
    }

    /// Decides whether to start a handshake for an initial packet. `is_known` is whether it comes
    /// from a known node's address. Returns the connection attempt with its permit, or `None` if it
    /// was sent a Retry, ignored or rejected.
    pub(crate) fn decide(
        &self,
        incoming: Incoming,
        is_known: bool,
    ) -> Option<(Incoming, OwnedSemaphorePermit)> {
        let from = incoming.remote_address();
        let in_progress = KNOWN_MAX - self.known.available_permits();
        let must_validate = !is_known || in_progress >= UNVALIDATED_MAX;
        if must_validate && !incoming.remote_address_validated() {
            // This fails only if the packet is already the response to a Retry.
            let _ = incoming.retry();
            return None;
        }
        let (permits, rate) = if is_known {
            (&self.known, &self.known_rate)
        } else {
            (&self.unknown, &self.unknown_rate)
        };
        if !may_begin(rate, from) {
            incoming.ignore();
            return None;
        }
        if let Ok(permit) = permits.clone().try_acquire_owned() {
            Some((incoming, permit))
        } else {
            queue::dropped("mesh_handshakes");
            incoming.refuse();
            None
        }
    }
}

pub(crate) fn limiter<K: Hash + Eq + Clone>((burst, per_second): (u32, u32)) -> Limiter<K> {
    let non_zero = |n: u32| std::num::NonZeroU32::new(n).unwrap_or(std::num::NonZeroU32::MIN);
    let quota = Quota::per_second(non_zero(per_second)).allow_burst(non_zero(burst));
    RateLimiter::new(quota, HashMapStateStore::default(), MonotonicClock)
}

fn may_begin(rate: &Limiter, from: SocketAddr) -> bool {
    if rate.len() >= ADDRESSES_MAX {
        rate.retain_recent();
    }
    rate.check_key(&from.ip().to_canonical()).is_ok()
}
