//! Replicates single-region shards to the other regions of their zone, and serves reads from those
//! replicas to edges.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`follower`] | Projects the logs of shards served in other regions, and records its progress |
//! | [`replica`] | Serves edge queries from this region's rows |
//! | [`watermark`] | Tracks the slot up to which a shard is replicated to every region of the zone |
//! | [`failover`] | Fails a region's shards over to other regions, and back |
//! | [`salvage`] | Offers the frames that a lost region still holds to the shard's owner |

pub(crate) mod failover;
pub(crate) mod follower;
mod freshness;
mod lag;
pub mod region_change;
pub(crate) mod replica;
pub(crate) mod salvage;
pub(crate) mod watermark;
