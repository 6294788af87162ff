//! Version and feature negotiation for rolling upgrades.
//!
//! Nodes link only if they have the same [`FORMAT`]. Within a format, each node advertises its
//! [`Features`] when it opens a link or a stream. A frame that older nodes do not support declares
//! the feature that it [`needs`](crate::stream::ToOwner::needs). If the peer does not have that
//! feature, the sender rejects the request or waits instead of sending the frame.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::ErrorCode;
use crate::command::Refusal;

/// The major version of everything that is stored or sent between nodes. Data directories,
/// keyspaces, services directories, buckets, search indexes, backups and peers with another format
/// are rejected. It is frozen since release 0.2.0, whose data every later version must open, so a
/// change needs a [`Feature`] or a migration instead.
pub const FORMAT: u32 = 13;

/// The kind of the query that needs [`Feature::Test`]. No owner implements it.
pub const TEST_QUERY_KIND: u16 = u16::MAX;

/// Maximum number of features in a set. A larger set is malformed.
pub const FEATURES_MAX: usize = 256;

/// Retry delay for a request that needs a missing feature. An upgrade takes minutes.
const UPGRADE_RETRY_MS: u64 = 1_000;

/// A capability that older releases of the same format do not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Feature {
    /// Enables nothing. Tests withhold it to exercise the negotiation.
    Test,
    /// Places a new direct conversation in the shard that a group would get.
    DirectHomes,
    /// Spreads the presence of a region's users over all of its edges.
    PresenceRing,
}

impl Feature {
    /// All features that this version supports.
    pub const ALL: [Self; 3] = [Self::Test, Self::DirectHomes, Self::PresenceRing];

    /// Returns the feature's number on the wire. Numbers are never reused.
    #[must_use]
    pub fn number(self) -> u16 {
        match self {
            Self::Test => 1,
            Self::DirectHomes => 2,
            Self::PresenceRing => 3,
        }
    }

    /// Returns the name used in configuration, logs and errors.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Test => "test",
            Self::DirectHomes => "direct-homes",
            Self::PresenceRing => "presence-ring",
        }
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The set of features that a node supports. Features from newer versions are preserved but never
/// queried.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Features(BTreeSet<u16>);

impl Features {
    /// Returns all features that this version supports.
    #[must_use]
    pub fn all() -> Self {
        Feature::ALL.into_iter().collect()
    }

    /// Returns all features except `withheld`, to emulate an older version.
    #[must_use]
    pub fn all_except(withheld: &[Feature]) -> Self {
        Feature::ALL.into_iter().filter(|feature| !withheld.contains(feature)).collect()
    }

    /// Returns whether the set contains the feature.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature.number())
    }

    /// Advertises that this node handles calls to a [service](crate::service::NAMES).
    pub fn offer(&mut self, service: &str) {
        self.0.extend(offer_number(service));
    }

    /// Returns whether the node handles calls to the service.
    #[must_use]
    pub fn offers(&self, service: &str) -> bool {
        offer_number(service).is_some_and(|number| self.0.contains(&number))
    }

    /// Returns the intersection of two sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        Self(self.0.intersection(&other.0).copied().collect())
    }

    /// Returns the required feature if it is missing from the set.
    #[must_use]
    pub fn missing(&self, needs: Option<Feature>) -> Option<Feature> {
        needs.filter(|feature| !self.has(*feature))
    }
}

fn offer_number(service: &str) -> Option<u16> {
    (1_000..)
        .zip(crate::service::NAMES)
        .chain([
            (2_000, crate::service::STORED_LISTS),
            (2_001, crate::service::ACCOUNTS),
            (2_002, crate::service::CHECKS),
        ])
        .find_map(|(number, name)| (name == service).then_some(number))
}

impl FromIterator<Feature> for Features {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> Self {
        Self(features.into_iter().map(Feature::number).collect())
    }
}

impl<'de> Deserialize<'de> for Features {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let numbers = BTreeSet::<u16>::deserialize(from)?;
        if numbers.len() > FEATURES_MAX {
            return Err(D::Error::custom("too many features"));
        }
        Ok(Self(numbers))
    }
}

/// Prints feature names, or numbers for features that this version does not recognize.
impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, number) in self.0.iter().enumerate() {
            let separator = if n == 0 { "" } else { "," };
            match Feature::ALL.into_iter().find(|feature| feature.number() == *number) {
                Some(feature) => write!(f, "{separator}{feature}")?,
                None => write!(f, "{separator}{number}")?,
            }
        }
        Ok(())
    }
}

/// Returns the error for a request that the peer is too old to handle. The same request succeeds
/// once the peer is upgraded.
#[must_use]
pub fn missing_feature(feature: Feature) -> Refusal {
    let message = format!("a node on the route lacks the feature \"{feature}\"; try again later");
    let mut refusal = Refusal::new(ErrorCode::HomeUnavailable, message);
    refusal.retry_after_ms = Some(UPGRADE_RETRY_MS);
    refusal
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn unknown_features_are_preserved() {
        let numbers: BTreeSet<u16> = [Feature::Test.number(), 999].into();
        let mut bytes = Vec::new();
        codec::write(&numbers, &mut bytes);
        let read: Features = postcard::from_bytes(&bytes).unwrap();
        assert!(read.has(Feature::Test));
        assert_eq!(read.to_string(), "test,999");
        assert_eq!(postcard::to_stdvec(&read).unwrap(), bytes);
    }

    #[test]
    fn withheld_features_are_reported_as_missing() {
        let older = Features::all_except(&[Feature::Test]);
        assert!(!older.has(Feature::Test) && Features::all().has(Feature::Test));
        assert_eq!(
            (older.missing(None), older.missing(Some(Feature::Test))),
            (None, Some(Feature::Test))
        );
        assert_eq!(older.intersection(&Features::all()), older);
        assert!(missing_feature(Feature::Test).code.is_retryable());
    }

    #[test]
    fn oversized_feature_set_is_rejected() {
        let numbers: BTreeSet<u16> = (0..=256).collect();
        let bytes = postcard::to_stdvec(&numbers).unwrap();
        assert!(postcard::from_bytes::<Features>(&bytes).is_err());
    }

    #[test]
    fn feature_numbers_and_names_are_unique() {
        let numbers: BTreeSet<u16> = Feature::ALL.map(Feature::number).into();
        let names: BTreeSet<&str> = Feature::ALL.map(Feature::name).into();
        assert_eq!((numbers.len(), names.len()), (Feature::ALL.len(), Feature::ALL.len()));
    }
}
