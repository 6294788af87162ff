//! The states of a region that is being added or removed, and the changes that are refused.
//!
//! Nodes whose worlds differ by one step in one region's state agree on the owner of every shard
//! that is in use, so each step can be applied with a rolling restart.

use serde::Deserialize;
use wire::{Durability, RegionId, ShardId};

use super::durability::MULTI_REGION_MIN;
use super::{Region, World, Zone};

/// The life cycle of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RegionState {
    /// Its nodes may connect. It gets no conversations and does not count towards a majority.
    Joining,
    /// It is a full member of its zones.
    Active,
    /// It gets no new conversations or files, and does not count towards a majority.
    Leaving,
    /// It has no nodes and no data. Its successor serves the shards that are named after it.
    Retired,
}

impl RegionState {
    /// Returns the name that the world file uses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Active => "active",
            Self::Leaving => "leaving",
            Self::Retired => "retired",
        }
    }
}

/// The reason why a region cannot have a state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}: {hint}")]
pub struct ChangeRefused {
    pub problem: String,
    pub hint: &'static str,
}

impl Zone {
    /// Returns the regions that are neither joining nor leaving.
    pub fn active_regions(&self) -> impl Iterator<Item = RegionId> {
        self.regions.iter().copied().filter(|region| Some(*region) != self.standby)
    }

    /// Returns every region that a shard ID may name, including retired ones.
    pub fn homes(&self) -> impl Iterator<Item = RegionId> {
        self.regions.iter().chain(&self.retired).copied()
    }

    /// Returns whether a conversation may be created in or moved to `home`. The shards that a
    /// joining region adds stay unused, because some nodes may not know them yet.
    #[must_use]
    pub fn accepts(&self, home: RegionId) -> bool {
        self.active_regions().any(|region| region == home)
    }
}

impl World {
    /// Like [`World::region`], but also finds a retired region.
    #[must_use]
    pub fn any_region(&self, id: RegionId) -> Option<&Region> {
        self.regions.iter().chain(&self.retired).find(|region| region.id == id)
    }

    /// Returns whether the region is being removed.
    #[must_use]
    pub fn is_leaving(&self, id: RegionId) -> bool {
        self.region(id).is_some_and(|region| region.state == RegionState::Leaving)
    }

    /// Returns the region that normally serves a shard: its home or, if that is retired, the home's
    /// first successor in the zone.
    #[must_use]
    pub fn serving_home(&self, shard: &ShardId) -> RegionId {
        let retired = self.retired.iter().find(|region| region.id == shard.home);
        let successor = retired.zip(self.zone(shard.zone)).and_then(|(home, zone)| {
            home.successors.iter().copied().find(|region| zone.regions.contains(region))
        });
        successor.unwrap_or(shard.home)
    }

    /// Returns this world with a new state for a region that is not retired.
    ///
    /// # Errors
    /// Fails if a world file with that state would be invalid.
    pub fn with_state(&self, id: RegionId, state: RegionState) -> Result<Self, ChangeRefused> {
        let mut world = self.clone();
        if let Some(region) = world.regions.iter_mut().find(|region| region.id == id) {
            region.state = state;
        }
        world.apply_states();
        for region in world.regions.iter().chain(&world.retired) {
            world.check_state(region.id)?;
        }
        Ok(world)
    }

    /// Sorts the regions of the world and of each zone into the fields for their states.
    pub(crate) fn apply_states(&mut self) {
        self.retired.extend(self.regions.extract_if(.., |it| it.state == RegionState::Retired));
        let standby = self.regions.iter().find(|it| it.state != RegionState::Active);
        for zone in &mut self.zones {
            let is_retired = |id: &mut RegionId| self.retired.iter().any(|it| it.id == *id);
            zone.retired.extend(zone.regions.extract_if(.., is_retired));
            zone.standby = standby.map(|it| it.id).filter(|id| zone.regions.contains(id));
        }
    }

    pub(crate) fn check_state(&self, id: RegionId) -> Result<(), ChangeRefused> {
        let region = self.any_region(id).filter(|it| it.state != RegionState::Active);
        let Some(region) = region else { return Ok(()) };
        let refuse = |reason: String, hint| {
            let (name, state) = (&region.name, region.state.name());
            let problem =
                format!("the `state` of region \"{name}\" cannot be {state}, because {reason}");
            Err(ChangeRefused { problem, hint })
        };
        if region.is_point_of_presence() {
            let hint = "remove `state`, and simply add or delete its [[region]]";
            return refuse("it is a point of presence".to_owned(), hint);
        }
        let other = self.regions.iter().find(|it| it.id != id && it.state != RegionState::Active);
        if let Some(other) = other.filter(|_| region.state != RegionState::Retired) {
            let reason = format!("\"{}\" is {}", other.name, other.state.name());
            return refuse(reason, "add or remove one region at a time");
        }
        if let Some(tenant) = self.tenants.iter().find(|tenant| tenant.home == Some(id)) {
            let reason = format!("it is the home of tenant \"{}\"", tenant.id);
            return refuse(reason, "set the tenant's `home` to an active region");
        }
        for zone in self.zones.iter().filter(|zone| zone.homes().any(|home| home == id)) {
            let obstacle = if region.state == RegionState::Joining {
                self.obstacle_to_joining(region, zone)
            } else {
                self.obstacle_to_leaving(region, zone)
            };
            if let Some((reason, hint)) = obstacle {
                return refuse(format!("zone \"{}\" {reason}", zone.name), hint);
            }
        }
        Ok(())
    }

    fn obstacle_to_joining(
        &self,
        region: &Region,
        zone: &Zone,
    ) -> Option<(&'static str, &'static str)> {
        if zone.founding_regions.contains(&region.id) {
            Some((
                "would spread its existing users over it",
                "set the zone's founding_regions to the regions that it was created with",
            ))
        } else if self.has_multi_region_tenant(zone)
            && zone.active_regions().count() < MULTI_REGION_MIN
        {
            Some(("needs it for a multi-region tenant", "add the tenant when the region is active"))
        } else {
            None
        }
    }

    fn obstacle_to_leaving(
        &self,
        region: &Region,
        zone: &Zone,
    ) -> Option<(&'static str, &'static str)> {
        let remaining = zone.active_regions().count();
        let had_multi_region = self.has_multi_region_tenant(zone)
            || zone.founding_regions.len() >= MULTI_REGION_MIN
            || (region.state == RegionState::Leaving && zone.regions.len() >= MULTI_REGION_MIN);
        let mut successors = region.successors.iter().copied();
        let successor = successors.find(|id| zone.regions.contains(id) && !self.is_leaving(*id));
        if remaining == 0 {
            Some(("may store its data nowhere else", "add another region to the zone first"))
        } else if had_multi_region && remaining < MULTI_REGION_MIN {
            Some((
                "needs three regions for its multi-region conversations",
                "add another region to the zone first",
            ))
        } else if successor.is_none() || successor == zone.standby {
            Some((
                "has no successor to inherit its conversations",
                "list an active region of the zone in its `successors`, before any joining one",
            ))
        } else {
            None
        }
    }

    fn has_multi_region_tenant(&self, zone: &Zone) -> bool {
        self.tenants.iter().any(|it| it.zone == zone.id && it.durability == Durability::MultiRegion)
    }
}

#[cfg(test)]
mod tests {
    use wire::{TenantId, UserId, ZoneId};

    use super::RegionState::{Active, Leaving, Retired};
    use super::*;
    use crate::placement::{self, FailedOver, LiveNodes, Owners};

    const FIRST: RegionId = RegionId(1);
    const FOURTH: RegionId = RegionId(4);

    /// Returns the default world with a fourth region that is joining both zones.
    fn text() -> String {
        let mut text = crate::world::SHIPPED[0].1.replace('"', "'");
        for old in ["'eu-west', 'us-east', 'ap-south'", "'eu-west'"] {
            let new = format!("\nregions = [{old}, 'new']\nfounding_regions = [{old}]");
            text = text.replace(&format!("\nregions = [{old}]"), &new);
        }
        text.replace("['us-east', 'ap-south']\n\n", "['us-east', 'new']\n")
            + "[[region]]\nid = 4\nname = 'new'\nlat = 59.0\nlon = 18.0\nstate = 'joining'\n"
    }

    fn grown() -> World {
        World::parse(&text()).unwrap().with_state(FOURTH, Active).unwrap()
    }

    #[test]
    fn a_joining_region_gets_no_conversations_and_no_vote() {
        let (world, demo) = (World::parse(&text()).unwrap(), TenantId::new("demo").unwrap());
        assert_eq!(world.default_home(&demo, FOURTH), Some(FIRST));
        assert_eq!(world.new_group_id(&demo, FOURTH, Durability::Region, [0; 16]), None);
        assert_eq!((world.zones[0].majority(), grown().zones[0].majority()), (2, 3));
        assert_ne!(world.digests().digest, grown().digests().digest);
        let live = LiveNodes::new(world.nodes().into_iter().filter(|it| it.region.0 % 2 == 0));
        let shard =
            ShardId { zone: ZoneId(1), home: FIRST, durability: Durability::MultiRegion, n: 0 };
        let owner = placement::owner(&world, &shard, &live).unwrap();
        assert!(!placement::may_claim(&world, &shard, &owner, &live));
        let live = live.with_failed_over([(ZoneId(1), FIRST)].into());
        let shard = ShardId { durability: Durability::Region, ..shard };
        assert!(!placement::region_order(&world, &shard, &live).contains(&FOURTH));
    }

    #[test]
    fn consecutive_worlds_agree_on_every_owner_whichever_regions_are_up() {
        let (joining, active) = (World::parse(&text()).unwrap(), grown());
        let [leaving, retired] = [Leaving, Retired].map(|it| active.with_state(FIRST, it).unwrap());
        for up in 0..16 {
            let is_up = |region: RegionId| up & (1 << (region.0 - 1)) != 0;
            let live = LiveNodes::new(active.nodes().into_iter().filter(|it| is_up(it.region)));
            assert_eq!(Owners::compute(&joining, &live), Owners::compute(&active, &live));
            assert_eq!(Owners::compute(&active, &live), Owners::compute(&leaving, &live));
            if !is_up(FIRST) {
                let live = live.with_failed_over([(ZoneId(1), FIRST), (ZoneId(2), FIRST)].into());
                assert_eq!(Owners::compute(&leaving, &live), Owners::compute(&retired, &live));
            }
        }
    }

    #[test]
    fn the_successor_of_a_retired_region_acts_as_the_home_of_its_shards() {
        let (before, world) = (World::default_world(), grown().with_state(FIRST, Retired).unwrap());
        let (tenant, ann) = (TenantId::new("demo-eu").unwrap(), UserId::new("ann").unwrap());
        let stream = before.user_stream_id(&tenant, &ann).unwrap();
        assert_eq!(world.user_stream_id(&tenant, &ann), Some(stream));
        assert_eq!(world.zone_table_id(ZoneId(1)), before.zone_table_id(ZoneId(1)));
        assert_eq!(world.serving_home(&stream.shard), FOURTH, "us-east is outside the zone");
        let shard = ShardId { zone: ZoneId(1), durability: Durability::Region, ..stream.shard };
        let order = |failed_over: FailedOver| {
            let live = LiveNodes::default().with_failed_over(failed_over);
            placement::region_order(&world, &shard, &live)
        };
        assert_eq!(order([(ZoneId(1), FIRST)].into()), [RegionId(2)]);
        assert_eq!(order([(ZoneId(1), RegionId(2))].into()), [FOURTH, RegionId(3)]);
    }

    #[test]
    fn impossible_changes_are_refused() {
        let refusal = |world: &World| world.with_state(FIRST, Leaving).unwrap_err().problem;
        assert!(refusal(&World::default_world()).contains("needs three regions"));
        assert!(refusal(&World::shipped("one-region").unwrap()).contains("nowhere else"));
        assert!(refusal(&World::parse(&text()).unwrap()).contains("is joining"));
        let mut world = grown();
        world.regions[0].successors.pop();
        assert!(refusal(&world).contains("zone \"eu\" has no successor"));
        world.tenants[0].home = Some(FIRST);
        assert!(refusal(&world).contains("home of tenant"));
        let errors = World::parse(&text().replace("\nfounding_regions", "\n#")).unwrap_err();
        assert!(errors.to_string().contains("founding_regions"), "{errors}");
    }
}
