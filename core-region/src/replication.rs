//! What the regions of a zone have of shards that are served in another: single-region shards are
//! replicated to them, and edges read there.
//!
//! | module | what it does |
//! |---|---|
//! | [`follower`] | projects the logs of shards served elsewhere, and records how far |
//! | [`replica`] | answers edges from the rows of this region |
//! | [`watermark`] | the slot up to which every region of the zone has a shard |
//! | [`failover`] | the decision that other regions serve the shards of a region, and its reversal |
//! | [`salvage`] | offers the frames that a lost region still holds to the shard's owner |

pub(crate) mod failover;
pub(crate) mod follower;
pub(crate) mod replica;
pub(crate) mod salvage;
pub(crate) mod watermark;
