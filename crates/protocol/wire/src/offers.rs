//! The services that a node announces when it opens a link, and through gossip.

use std::collections::BTreeSet;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::service::{ACCOUNTS, CHECKS, NAMES, STORED_LISTS};

/// Maximum number of offers of one node. A larger set is malformed.
const OFFERS_MAX: usize = 256;

/// The services whose calls a node handles. Unknown numbers are preserved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Offers(BTreeSet<u16>);

impl Offers {
    /// Adds a [service](NAMES).
    pub fn add(&mut self, service: &str) {
        self.0.extend(number(service));
    }

    /// Returns whether the node handles calls to the service.
    #[must_use]
    pub fn has(&self, service: &str) -> bool {
        number(service).is_some_and(|number| self.0.contains(&number))
    }

    /// Returns one bit for each known service, because gossip must fit many nodes into a datagram.
    #[must_use]
    pub fn to_bits(&self) -> u16 {
        let offered = numbers().enumerate().filter(|(_, (number, _))| self.0.contains(number));
        offered.map(|(bit, _)| 1_u16 << bit).sum()
    }

    /// Reverses [`Offers::to_bits`].
    #[must_use]
    pub fn from_bits(bits: u16) -> Self {
        let offered = numbers().enumerate().filter(|(bit, _)| bits & (1 << bit) != 0);
        Self(offered.map(|(_, (number, _))| number).collect())
    }
}

/// Returns each service with its number on the wire. Numbers are never reused.
fn numbers() -> impl Iterator<Item = (u16, &'static str)> {
    (1_000..).zip(NAMES).chain([(2_000, STORED_LISTS), (2_001, ACCOUNTS), (2_002, CHECKS)])
}

fn number(service: &str) -> Option<u16> {
    numbers().find_map(|(number, name)| (name == service).then_some(number))
}

impl<'de> Deserialize<'de> for Offers {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let numbers = BTreeSet::<u16>::deserialize(from)?;
        if numbers.len() > OFFERS_MAX {
            return Err(D::Error::custom("too many offers"));
        }
        Ok(Self(numbers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_offers_are_preserved() {
        let bytes = postcard::to_stdvec(&vec![999_u16, 2_001]).unwrap();
        let read: Offers = postcard::from_bytes(&bytes).unwrap();
        assert!(read.has(ACCOUNTS) && !read.has(CHECKS));
        assert_eq!(postcard::to_stdvec(&read).unwrap(), bytes);
    }

    #[test]
    fn every_service_has_its_own_bit() {
        for (_, service) in numbers() {
            let mut offers = Offers::default();
            offers.add(service);
            assert_eq!(Offers::from_bits(offers.to_bits()), offers, "{service}");
        }
    }

    #[test]
    fn an_oversized_set_is_rejected() {
        let numbers: BTreeSet<u16> = (0..=256).collect();
        let bytes = postcard::to_stdvec(&numbers).unwrap();
        assert!(postcard::from_bytes::<Offers>(&bytes).is_err());
    }
}
