//! The classes of a zone's shards, and the durability that they provide (decision 0039).
//!
//! The class in a [`ShardId`] is permanent, and selects the protocol: a `multi-region` shard commits
//! to a majority of its zone. That survives the loss of a region only while the zone has three, so
//! clients must be given [`World::durability_of`] instead of the class.

use wire::{Durability, ShardId};

use super::{World, Zone};

/// The minimum number of regions of which a majority remains after losing one.
pub(super) const MULTI_REGION_MIN: usize = 3;

impl Zone {
    /// Returns whether conversations in the zone can have this durability.
    #[must_use]
    pub fn offers(&self, durability: Durability) -> bool {
        durability == Durability::Region || self.active_regions().count() >= MULTI_REGION_MIN
    }

    /// Returns whether files need a copy in a second region. Any file may be posted in a
    /// multi-region conversation, so the copies must exist before a third region becomes active.
    #[must_use]
    pub fn replicates_files(&self) -> bool {
        self.regions.len() >= MULTI_REGION_MIN
    }

    /// Returns whether the zone has shards of this class. The shards that a joining region adds
    /// stay unused until it is active, because some nodes may not know them yet.
    pub(super) fn has_shards(&self, class: Durability) -> bool {
        class == Durability::MultiRegion
            || self.founding_regions.len() > 1
            || self.regions.len() >= MULTI_REGION_MIN
    }

    /// Returns the class of the shard for a new group, or `None` if the zone does not offer the
    /// durability. A zone that began with one region uses only `multi-region` shards until it has
    /// three, so that all of its conversations then become that durable.
    pub(super) fn class_for(&self, durability: Durability) -> Option<Durability> {
        let is_growing = self.founding_regions.len() == 1 && !self.offers(Durability::MultiRegion);
        let class = if is_growing { Durability::MultiRegion } else { durability };
        self.offers(durability).then_some(class)
    }
}

impl World {
    /// Returns the durability of the changes that a shard acknowledges.
    #[must_use]
    pub fn durability_of(&self, shard: &ShardId) -> Durability {
        let is_offered = self.zone(shard.zone).is_some_and(|zone| zone.offers(shard.durability));
        if is_offered { shard.durability } else { Durability::Region }
    }
}

#[cfg(test)]
mod tests {
    use wire::Durability::{MultiRegion, Region};
    use wire::{RegionId, TenantId, UserId, ZoneId};

    use super::*;

    /// Returns the default world, in which the pinned zone has grown to `count` regions.
    fn grown(count: u16, is_joining: bool) -> World {
        let mut world = World::default_world();
        world.zones[1].regions = (1..=count).map(RegionId).collect();
        world.zones[1].standby = is_joining.then_some(RegionId(count));
        world
    }

    #[test]
    fn conversations_keep_their_shards_and_become_multi_region_with_the_third_active_region() {
        let (tenant, ann) = (TenantId::new("demo-eu").unwrap(), UserId::new("ann").unwrap());
        let ids = |world: &World| {
            [
                world.user_stream_id(&tenant, &ann).unwrap(),
                world.zone_table_id(ZoneId(2)).unwrap(),
                world.new_group_id(&tenant, RegionId(1), Region, [7; 16]).unwrap(),
            ]
        };
        let first = ids(&grown(1, false));
        for world in [grown(1, false), grown(2, true), grown(2, false), grown(3, true)] {
            assert_eq!(ids(&world), first);
            assert_eq!(first.map(|id| world.durability_of(&id.shard)), [Region; 3]);
        }
        let world = grown(3, false);
        assert_eq!(first.map(|id| world.durability_of(&id.shard)), [MultiRegion; 3]);
        let [stream, table, group] = ids(&world);
        assert_eq!([stream, table], first[..2]);
        assert_eq!(world.durability_of(&group.shard), Region);
        assert!(grown(3, true).has_shard(&group.shard), "nodes that restart later must know it");
    }
}
