//! Conformance suite for the store contract. A store passes if [`suite`] returns.
//!
//! The suite uses regions 1, 2 and 3. Zone 1 contains all three, and zone 2 contains only region 1.
//! Shard numbers 0 to 999 must be unused.

mod channels;
mod control;
mod dedupe;
mod floors;
mod log;
mod projections;
mod regions;
mod removals;
mod residency;
mod user_index;
mod votes;

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use boxed_async::boxed_async;
use wire::{
    ConversationId, ConversationKind, Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId,
};

pub use self::dedupe::listed_sends;
use crate::contract::Store;

/// A store under test.
#[boxed_async]
pub trait Subject: Send + Sync {
    /// Returns the store handle of a region.
    fn store(&self, region: RegionId) -> Arc<dyn Store>;

    /// Returns whether two regions use the same files or servers, so that residency between them
    /// cannot be tested.
    fn shares_storage(&self, one: RegionId, other: RegionId) -> bool {
        one == other
    }

    /// Returns whether these bytes occur anywhere in the region's files or tables.
    async fn contains_bytes(&self, region: RegionId, needle: &[u8]) -> bool;
}

/// The regions that the suite uses.
pub const REGIONS: [RegionId; 3] = [RegionId(1), RegionId(2), RegionId(3)];

/// Returns the zones that the suite uses, with their regions.
#[must_use]
pub fn zones() -> Vec<(ZoneId, Vec<RegionId>)> {
    vec![(WIDE_ZONE, REGIONS.to_vec()), (NARROW_ZONE, vec![RegionId(1)])]
}

const WIDE_ZONE: ZoneId = ZoneId(1);
const NARROW_ZONE: ZoneId = ZoneId(2);

/// Runs all cases.
///
/// # Panics
/// Panics at the first case that fails.
pub async fn suite(subject: &dyn Subject) {
    let fixture = Fixture { subject, shards: AtomicU16::new(0) };
    control::cases(&fixture).await;
    regions::cases(&fixture).await;
    log::cases(&fixture).await;
    votes::cases(&fixture).await;
    projections::cases(&fixture).await;
    dedupe::a_send_is_recorded_with_its_log_position(&fixture).await;
    floors::cases(&fixture).await;
    user_index::the_buckets_of_a_user_are_listed_until_removed(&fixture).await;
    channels::cases(&fixture).await;
    removals::cases(&fixture).await;
    residency::cases(&fixture).await;
}

/// Gives a case access to the store under test and to shards that no other case uses.
struct Fixture<'a> {
    subject: &'a dyn Subject,
    shards: AtomicU16,
}

impl Fixture<'_> {
    /// Returns the region's view of the data acknowledged by region 1, the home of all shards in
    /// the suite.
    fn store(&self, region: u16) -> Arc<dyn Store> {
        self.subject.store(RegionId(region)).at(RegionId(1))
    }

    /// Returns one new shard of each durability, both homed in region 1.
    fn shards(&self) -> [ShardId; 2] {
        [self.shard(Durability::MultiRegion), self.shard(Durability::Region)]
    }

    fn shard(&self, durability: Durability) -> ShardId {
        let n = self.shards.fetch_add(1, Ordering::Relaxed);
        ShardId { zone: WIDE_ZONE, home: RegionId(1), durability, n }
    }
}

fn at(epoch: u64, slot: u64) -> Position {
    Position { epoch: Epoch(epoch), slot: Slot(slot) }
}

fn conversation(shard: ShardId, unique: u8, kind: ConversationKind) -> ConversationId {
    ConversationId { kind, shard, unique: [unique; 16] }
}
