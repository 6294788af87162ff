//! Per-address limits on concurrent connections and on unauthenticated connections per minute. An
//! address is an IPv4 address or an IPv6 /64, the usual allocation for one customer.
//!
//! A connection stops counting as unauthenticated once it presents a valid token, because thousands
//! of users may reconnect at once from behind one address. Those users also measure their distance
//! to every edge without a token, so measurements have a separate allowance of the same size as
//! the address's connections.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use limits::{KeyedSemaphore, Permit};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::admission::rates::{DirectLimiter, per_second};
use crate::options::Limits;

/// The minimum time for which an unauthenticated connection is counted.
const MINUTE: Duration = Duration::from_secs(60);
/// Maximum number of closed unauthenticated connections that are counted for the rest of their
/// minute. Further ones are released immediately.
const DISCONNECTED_MAX: usize = 100_000;

/// Maximum rate of error responses to connections over the limit. The rest are closed without a
/// response.
const RESPONSES_PER_SECOND: u16 = 10;

pub(crate) struct AddressLimiter {
    connections_max: u32,
    unauthenticated_max: u32,
    limit_loopback: bool,
    connections: KeyedSemaphore<IpAddr>,
    unauthenticated: KeyedSemaphore<IpAddr>,
    measurements: KeyedSemaphore<IpAddr>,
    /// The permits of closed unauthenticated connections, with their expiry times.
    disconnected: Mutex<Vec<(Instant, Permit<IpAddr>)>>,
    responses: DirectLimiter,
}

/// Counts a connection against its address until dropped. `None` if the address is exempt.
pub(crate) type AddressPermit = Option<Permit<IpAddr>>;

/// A connection that has not presented a valid token. If dropped, it is counted for the rest of its
/// minute.
pub(crate) struct Unauthenticated {
    addresses: Arc<AddressLimiter>,
    address: IpAddr,
    until: Instant,
    permit: AddressPermit,
}

/// The address has reached its limit.
#[derive(Debug)]
pub(crate) struct LimitExceeded;

/// Returns the prefix under which an address is counted.
pub(crate) fn prefix_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            IpAddr::from([a, b, c, d, 0, 0, 0, 0])
        }
    }
}

impl AddressLimiter {
    pub(crate) fn new(limits: &Limits) -> Arc<Self> {
        let to_u32 = |max: usize| u32::try_from(max).unwrap_or(u32::MAX);
        Arc::new(Self {
            connections_max: to_u32(limits.connections_per_address),
            unauthenticated_max: to_u32(limits.unauthenticated_per_minute),
            limit_loopback: limits.limit_loopback,
            connections: KeyedSemaphore::default(),
            unauthenticated: KeyedSemaphore::default(),
            measurements: KeyedSemaphore::default(),
            disconnected: Mutex::default(),
            responses: per_second(RESPONSES_PER_SECOND),
        })
    }

    /// Counts a new connection.
    pub(crate) fn connect(&self, address: IpAddr) -> Result<AddressPermit, LimitExceeded> {
        self.acquire(&self.connections, address, self.connections_max)
    }

    /// Counts a new unauthenticated connection.
    pub(crate) fn track_unauthenticated(
        self: &Arc<Self>,
        address: IpAddr,
    ) -> Result<Unauthenticated, LimitExceeded> {
        let permit = self.acquire(&self.unauthenticated, address, self.unauthenticated_max)?;
        let until = Instant::now() + MINUTE;
        Ok(Unauthenticated { addresses: self.clone(), address, until, permit })
    }

    /// Returns whether a rejected connection may get an error response, which costs more than
    /// closing it.
    pub(crate) fn may_respond(&self) -> bool {
        self.responses.check().is_ok()
    }

    fn acquire(
        &self,
        semaphore: &KeyedSemaphore<IpAddr>,
        address: IpAddr,
        max: u32,
    ) -> Result<AddressPermit, LimitExceeded> {
        if !self.limit_loopback && address.to_canonical().is_loopback() {
            return Ok(None);
        }
        semaphore.try_acquire(prefix_of(address), max).map(Some).ok_or(LimitExceeded)
    }

    /// Releases the permits of closed unauthenticated connections whose minute has ended.
    pub(crate) fn evict_expired(&self) {
        let now = Instant::now();
        let mut disconnected = self.disconnected.lock();
        disconnected.retain(|(until, _)| *until > now);
        if disconnected.is_empty() {
            *disconnected = Vec::new();
        }
    }
}

impl Unauthenticated {
    /// Counts the connection as a measurement instead, unless the address has too many of those.
    pub(crate) fn mark_measuring(&mut self) {
        let limiter = &self.addresses;
        if let Ok(permit) =
            limiter.acquire(&limiter.measurements, self.address, limiter.connections_max)
        {
            self.permit = permit;
        }
    }

    /// Releases the permit immediately.
    pub(crate) fn mark_authenticated(mut self) {
        self.permit = None;
    }
}

impl Drop for Unauthenticated {
    fn drop(&mut self) {
        let Some(permit) = self.permit.take() else { return };
        let mut disconnected = self.addresses.disconnected.lock();
        if self.until > Instant::now() && disconnected.len() < DISCONNECTED_MAX {
            disconnected.push((self.until, permit));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn two_each(limit_loopback: bool) -> Arc<AddressLimiter> {
        AddressLimiter::new(&Limits {
            connections_per_address: 2,
            unauthenticated_per_minute: 2,
            limit_loopback,
            ..Limits::default()
        })
    }

    #[test]
    fn connections_are_limited_per_ipv4_address_or_ipv6_prefix() {
        let addresses = two_each(true);
        for [one, other, third] in [
            ["192.0.2.1", "::ffff:192.0.2.1", "192.0.2.1"],
            ["2001:db8::1", "2001:db8::2", "2001:db8::ffff:1"],
            ["127.0.0.1", "127.0.0.1", "127.0.0.1"],
        ] {
            let permits = [one, other].map(|from| addresses.connect(address(from)).unwrap());
            assert!(addresses.connect(address(third)).is_err(), "{third}");
            assert!(addresses.connect(address("2001:db8:0:1::1")).is_ok());
            drop(permits);
            assert!(addresses.connect(address(third)).is_ok());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_unauthenticated_connections_count_for_a_minute() {
        let (addresses, from) = (two_each(true), address("192.0.2.1"));
        for _ in 0..10 {
            addresses.track_unauthenticated(from).unwrap().mark_authenticated();
        }
        let still_open = addresses.track_unauthenticated(from).unwrap();
        drop(addresses.track_unauthenticated(from).unwrap());
        addresses.evict_expired();
        assert!(
            addresses.track_unauthenticated(from).is_err(),
            "the closed connection still counts"
        );
        assert!(addresses.track_unauthenticated(address("192.0.2.2")).is_ok());
        tokio::time::advance(MINUTE).await;
        addresses.evict_expired();
        let second = addresses.track_unauthenticated(from).unwrap();
        assert!(addresses.track_unauthenticated(from).is_err(), "the open connection still counts");
        still_open.mark_authenticated();
        assert!(addresses.track_unauthenticated(from).is_ok());
        second.mark_authenticated();
    }

    #[test]
    fn loopback_is_exempt_when_configured() {
        let addresses = two_each(false);
        let permits: Vec<_> = (0..3).map(|_| addresses.connect(address("127.0.0.1"))).collect();
        assert!(permits.iter().all(|permits| matches!(permits, Ok(None))));
    }
}
