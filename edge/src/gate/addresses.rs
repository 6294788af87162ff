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

use crate::options::Limits;
use crate::rates::{Single, per_second};

/// How long a stranger counts at least.
const MINUTE: Duration = Duration::from_secs(60);
/// Strangers who have left and are remembered for the rest of their minute. More are forgotten.
const LEFT_MAX: usize = 100_000;

/// Strangers that are one too many and are told so, in a second. More are closed.
const TOLD_PER_SECOND: u16 = 10;

/// See the module.
pub(crate) struct Addresses {
    connections_max: u32,
    strangers_max: u32,
    count_loopback: bool,
    connections: KeyedSemaphore<IpAddr>,
    strangers: KeyedSemaphore<IpAddr>,
    /// Those who have left, with the end of their minute.
    left: Mutex<Vec<(Instant, Permit<IpAddr>)>>,
    told: Single,
}

/// A connection of an address, as long as it is held. None when it does not count.
pub(crate) type Counted = Option<Permit<IpAddr>>;

/// Somebody who has not shown a good token. Dropped, they still count for the rest of their minute.
pub(crate) struct Stranger {
    addresses: Arc<Addresses>,
    until: Instant,
    place: Counted,
}

/// The address has all that it may have.
#[derive(Debug)]
pub(crate) struct TooMany;

/// What counts as one address.
pub(crate) fn block_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            IpAddr::from([a, b, c, d, 0, 0, 0, 0])
        }
    }
}

impl Addresses {
    pub(crate) fn new(limits: &Limits) -> Arc<Self> {
        let number = |most: usize| u32::try_from(most).unwrap_or(u32::MAX);
        Arc::new(Self {
            connections_max: number(limits.connections_per_address),
            strangers_max: number(limits.strangers_per_minute),
            count_loopback: limits.count_loopback,
            connections: KeyedSemaphore::default(),
            strangers: KeyedSemaphore::default(),
            left: Mutex::default(),
            told: per_second(TOLD_PER_SECOND),
        })
    }

    /// Counts one more connection.
    pub(crate) fn connect(&self, address: IpAddr) -> Result<Counted, TooMany> {
        self.take(&self.connections, address, self.connections_max)
    }

    /// Counts one more stranger.
    pub(crate) fn arrive(self: &Arc<Self>, address: IpAddr) -> Result<Stranger, TooMany> {
        let place = self.take(&self.strangers, address, self.strangers_max)?;
        Ok(Stranger { addresses: self.clone(), until: Instant::now() + MINUTE, place })
    }

    /// Whether one too many is told so: an answer costs more than a close.
    pub(crate) fn may_tell(&self) -> bool {
        self.told.check().is_ok()
    }

    fn take(
        &self,
        places: &KeyedSemaphore<IpAddr>,
        address: IpAddr,
        most: u32,
    ) -> Result<Counted, TooMany> {
        if !self.count_loopback && address.to_canonical().is_loopback() {
            return Ok(None);
        }
        places.try_acquire(block_of(address), most).map(Some).ok_or(TooMany)
    }

    /// Forgets the strangers whose minute is over.
    pub(crate) fn tidy(&self) {
        let now = Instant::now();
        let mut left = self.left();
        left.retain(|(until, _)| *until > now);
        if left.is_empty() {
            *left = Vec::new();
        }
    }

    fn left(&self) -> MutexGuard<'_, Vec<(Instant, Permit<IpAddr>)>> {
        self.left.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Stranger {
    /// They are none: they have shown a good token.
    pub(crate) fn prove(mut self) {
        self.place = None;
    }
}

impl Drop for Stranger {
    fn drop(&mut self) {
        let Some(place) = self.place.take() else { return };
        let mut left = self.addresses.left();
        if self.until > Instant::now() && left.len() < LEFT_MAX {
            left.push((self.until, place));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn two_each(count_loopback: bool) -> Arc<Addresses> {
        Addresses::new(&Limits {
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
            addresses.arrive(from).unwrap().prove();
        }
        let stays = addresses.arrive(from).unwrap();
        drop(addresses.arrive(from).unwrap());
        addresses.tidy();
        assert!(addresses.arrive(from).is_err(), "one has left, and counts");
        assert!(addresses.arrive(address("192.0.2.2")).is_ok());
        tokio::time::advance(MINUTE).await;
        addresses.tidy();
        let second = addresses.arrive(from).unwrap();
        assert!(addresses.arrive(from).is_err(), "one is still here, and counts");
        stays.prove();
        assert!(addresses.arrive(from).is_ok());
        second.prove();
    }

    #[test]
    fn loopback_is_not_counted_where_everybody_is_on_it() {
        let addresses = two_each(false);
        let held: Vec<_> = (0..3).map(|_| addresses.connect(address("127.0.0.1"))).collect();
        assert!(held.iter().all(|held| matches!(held, Ok(None))));
    }
}
