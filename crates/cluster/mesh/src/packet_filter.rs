//! Drops floods of QUIC handshake packets before quinn derives keys for them, which costs far more
//! than receiving them. Packets of established links always pass.

use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;

use crate::handshake_limiter::{Limiter, limiter};

/// The header form bit, which only handshake packets set (RFC 9000, section 17.2).
pub(crate) const LONG_HEADER: u8 = 0x80;
/// Source addresses can be spoofed, so they share a fixed number of token buckets.
const BUCKETS: u64 = 128;
/// The packets per bucket, as (burst, packets per second). A handshake takes about four.
const RATE: (u32, u32) = (12, 12);

pub(crate) struct PacketFilter {
    is_known: Box<dyn Fn(IpAddr) -> bool + Send + Sync>,
    hasher: RandomState,
    buckets: Limiter<u64>,
}

impl PacketFilter {
    /// Creates a filter that exempts the addresses of known nodes.
    pub(crate) fn new(is_known: impl Fn(IpAddr) -> bool + Send + Sync + 'static) -> Self {
        Self { is_known: Box::new(is_known), hasher: RandomState::new(), buckets: limiter(RATE) }
    }

    pub(crate) fn passes(&self, from: IpAddr, datagram: &[u8]) -> bool {
        datagram.first().is_none_or(|byte| byte & LONG_HEADER == 0)
            || (self.is_known)(from)
            || self.buckets.check_key(&(self.hasher.hash_one(from) % BUCKETS)).is_ok()
    }
}

impl fmt::Debug for PacketFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PacketFilter").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_handshake_packets_from_unknown_addresses_are_dropped() {
        let (known, unknown) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        let filter = PacketFilter::new(move |from| from == known);
        let passed = |from, byte| (0..1_000).filter(|_| filter.passes(from, &[byte])).count();
        // On a slow machine some tokens may have been refilled.
        assert!((12..500).contains(&passed(unknown, 0xc0)));
        assert_eq!([passed(unknown, 0x40), passed(known, 0xc0)], [1_000; 2]);
    }
}
