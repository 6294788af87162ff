//! Zones, regions, shards and positions in a shard log.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A residency zone's number in the world file. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ZoneId(pub u16);

/// A region's number in the world file. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RegionId(pub u16);

/// The replication that a change reaches before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum Durability {
    /// A quorum within the home datacenter.
    Region,
    /// A quorum across the zone's datacenters.
    MultiRegion,
}

impl Durability {
    /// Returns the name used in the protocol.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Region => "region",
            Self::MultiRegion => "multi-region",
        }
    }
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The number of an owner's term for a shard. It only increases, and is 0 before the first owner.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
pub struct Epoch(pub u64);

impl Epoch {
    /// Returns the next epoch.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// An index into a shard log, starting at 0.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
pub struct Slot(pub u64);

impl Slot {
    /// Returns the next slot.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A slot and the epoch that wrote it. Progress marks, cursors and projections compare by (epoch,
/// slot): after a fork, the successor's slots start below the lost ones but must still take
/// precedence.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
pub struct Position {
    /// The epoch that wrote the slot.
    pub epoch: Epoch,
    /// The slot.
    pub slot: Slot,
}

/// A partition of the conversations that share a zone, home region and durability class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShardId {
    /// The residency zone.
    pub zone: ZoneId,
    /// The home region.
    pub home: RegionId,
    /// The durability class.
    pub durability: Durability,
    /// The partition index.
    pub n: u16,
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "z{}-r{}-{}-{}", self.zone.0, self.home.0, self.durability, self.n)
    }
}
