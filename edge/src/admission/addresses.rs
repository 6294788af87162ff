//! What comes from one address: an IPv4 address, or the /64 of an IPv6 address, which is what one
//! customer gets. It may have so many connections at once, and send so many strangers in a minute.
//!
//! A connection is a stranger's until it has shown a good token. Then it counts as none: thousands
//! of users may come back at once from behind one address.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use limits::{KeyedSemaphore, Permit};
use tokio::time::Instant;

use crate::admission::rates::{DirectLimiter, per_second};
use crate::options::Limits;

/// How long a stranger counts at least.
const MINUTE: Duration = Duration::from_secs(60);
/// Strangers who have left and are remembered for the rest of their minute. More are forgotten.
const DISCONNECTED_MAX: usize = 100_000;

/// Strangers that are one too many and are told so, in a second. More are closed.
const RESPONSES_PER_SECOND: u16 = 10;

/// See the module.
pub(crate) struct AddressLimiter {
    connections_max: u32,
    unauthenticated_max: u32,
    count_loopback: bool,
    connections: KeyedSemaphore<IpAddr>,
    unauthenticated: KeyedSemaphore<IpAddr>,
    /// Those who have left, with the end of their minute.
    disconnected: Mutex<Vec<(Instant, Permit<IpAddr>)>>,
    responses: DirectLimiter,
}

/// A connection of an address, as long as it is held. None when it does not count.
pub(crate) type AddressPermit = Option<Permit<IpAddr>>;

/// Somebody who has not shown a good token. Dropped, they still count for the rest of their minute.
pub(crate) struct Unauthenticated {
    addresses: Arc<AddressLimiter>,
    until: Instant,
    permit: AddressPermit,
}

/// The address has all that it may have.
#[derive(Debug)]
pub(crate) struct LimitExceeded;

/// What counts as one address.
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
        let number = |max: usize| u32::try_from(max).unwrap_or(u32::MAX);
        Arc::new(Self {
            connections_max: number(limits.connections_per_address),
            unauthenticated_max: number(limits.strangers_per_minute),
            count_loopback: limits.count_loopback,
            connections: KeyedSemaphore::default(),
            unauthenticated: KeyedSemaphore::default(),
            disconnected: Mutex::default(),
            responses: per_second(RESPONSES_PER_SECOND),
        })
    }

    /// Counts one more connection.
    pub(crate) fn connect(&self, address: IpAddr) -> Result<AddressPermit, LimitExceeded> {
        self.acquire(&self.connections, address, self.connections_max)
    }

    /// Counts one more stranger.
    pub(crate) fn track_unauthenticated(
        self: &Arc<Self>,
        address: IpAddr,
    ) -> Result<Unauthenticated, LimitExceeded> {
        let permit = self.acquire(&self.unauthenticated, address, self.unauthenticated_max)?;
        Ok(Unauthenticated { addresses: self.clone(), until: Instant::now() + MINUTE, permit })
    }

    /// Whether one too many is told so: an answer costs more than a close.
    pub(crate) fn may_respond(&self) -> bool {
        self.responses.check().is_ok()
    }

    fn acquire(
        &self,
        semaphore: &KeyedSemaphore<IpAddr>,
        address: IpAddr,
        max: u32,
    ) -> Result<AddressPermit, LimitExceeded> {
        if !self.count_loopback && address.to_canonical().is_loopback() {
            return Ok(None);
        }
        semaphore.try_acquire(prefix_of(address), max).map(Some).ok_or(LimitExceeded)
    }

    /// Forgets the strangers whose minute is over.
    pub(crate) fn evict_expired(&self) {
        let now = Instant::now();
        let mut disconnected = self.disconnected();
        disconnected.retain(|(until, _)| *until > now);
        if disconnected.is_empty() {
            *disconnected = Vec::new();
        }
    }

    fn disconnected(&self) -> MutexGuard<'_, Vec<(Instant, Permit<IpAddr>)>> {
        self.disconnected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Unauthenticated {
    /// They are none: they have shown a good token.
    pub(crate) fn mark_authenticated(mut self) {
        self.permit = None;
    }
}

impl Drop for Unauthenticated {
    fn drop(&mut self) {
        let Some(permit) = self.permit.take() else { return };
        let mut disconnected = self.addresses.disconnected();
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

    fn two_each(count_loopback: bool) -> Arc<AddressLimiter> {
        AddressLimiter::new(&Limits {
            connections_per_address: 2,
            strangers_per_minute: 2,
            count_loopback,
            ..Limits::default()
        })
    }

    #[test]
    fn an_address_or_a_64_has_so_many_connections_and_gets_them_back() {
        let addresses = two_each(true);
        for [one, other, third] in [
            ["192.0.2.1", "::ffff:192.0.2.1", "192.0.2.1"],
            ["2001:db8::1", "2001:db8::2", "2001:db8::ffff:1"],
            ["127.0.0.1", "127.0.0.1", "127.0.0.1"],
        ] {
            let held = [one, other].map(|from| addresses.connect(address(from)).unwrap());
            assert!(addresses.connect(address(third)).is_err(), "{third}");
            assert!(addresses.connect(address("2001:db8:0:1::1")).is_ok());
            drop(held);
            assert!(addresses.connect(address(third)).is_ok());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stranger_counts_for_a_minute_and_one_with_a_good_token_does_not() {
        let (addresses, from) = (two_each(true), address("192.0.2.1"));
        for _ in 0..10 {
            addresses.track_unauthenticated(from).unwrap().mark_authenticated();
        }
        let stays = addresses.track_unauthenticated(from).unwrap();
        drop(addresses.track_unauthenticated(from).unwrap());
        addresses.evict_expired();
        assert!(addresses.track_unauthenticated(from).is_err(), "one has left, and counts");
        assert!(addresses.track_unauthenticated(address("192.0.2.2")).is_ok());
        tokio::time::advance(MINUTE).await;
        addresses.evict_expired();
        let second = addresses.track_unauthenticated(from).unwrap();
        assert!(addresses.track_unauthenticated(from).is_err(), "one is still here, and counts");
        stays.mark_authenticated();
        assert!(addresses.track_unauthenticated(from).is_ok());
        second.mark_authenticated();
    }

    #[test]
    fn loopback_is_not_counted_where_everybody_is_on_it() {
        let addresses = two_each(false);
        let held: Vec<_> = (0..3).map(|_| addresses.connect(address("127.0.0.1"))).collect();
        assert!(held.iter().all(|held| matches!(held, Ok(None))));
    }
}
