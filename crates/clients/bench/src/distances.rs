//! Round-trip times between regions, and the least time that they allow for a message.

use topology::World;
use wire::{Durability, RegionId};

/// Round-trip times in milliseconds, indexed by two regions in the tenant's order. The time within
/// a region is zero.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Distances(pub(super) Vec<Vec<f64>>);

impl Distances {
    /// Returns the distances of a local mesh, which are zero unless it emulates those of its world.
    pub(super) fn of_world(world: &World, regions: &[RegionId], is_emulated: bool) -> Self {
        let round_trip = |a: RegionId, b: RegionId| match is_emulated && a != b {
            true => (world.delay(a, b) * 2).as_micros() as f64 / 1e3,
            false => 0.0,
        };
        Self(regions.iter().map(|a| regions.iter().map(|b| round_trip(*a, *b)).collect()).collect())
    }

    pub(super) fn is_zero(&self) -> bool {
        self.0.iter().flatten().all(|ms| *ms == 0.0)
    }

    pub(super) fn round_trip(&self, from: usize, to: usize) -> f64 {
        self.0[from][to]
    }

    /// Returns the round-trip time from `home` to the nearest majority of the regions.
    pub(super) fn quorum_round_trip(&self, home: usize) -> f64 {
        self.floor([home; 3], Durability::MultiRegion)
    }

    /// Returns the least network time of a message that `home` orders. A multi-region message
    /// cannot be shown in `to` before confirmations from a majority of the regions have arrived
    /// there. For an ack, `to` is the sender's region.
    pub(super) fn floor(&self, route: [usize; 3], durability: Durability) -> f64 {
        self.floor_with_replicas(self.0.len(), route, durability)
    }

    /// Returns the least floor over all homes, for two users in the last region. That region is only
    /// their location, and the others are the zone.
    pub(super) fn best_floor_of_last(&self, durability: Durability) -> f64 {
        let last = self.0.len() - 1;
        let floor = |home| self.floor_with_replicas(last, [last, home, last], durability);
        (0..last).map(floor).fold(f64::INFINITY, f64::min)
    }

    /// Like [`Distances::floor`], if only the first `replicas` regions store the message.
    fn floor_with_replicas(
        &self,
        replicas: usize,
        route: [usize; 3],
        durability: Durability,
    ) -> f64 {
        let [from, home, to] = route;
        let via = |region: usize| self.round_trip(home, region) + self.round_trip(region, to);
        let onward = match durability {
            Durability::Region => via(home),
            Durability::MultiRegion => {
                let mut confirmations: Vec<_> = (0..replicas).map(via).collect();
                confirmations.sort_by(f64::total_cmp);
                confirmations[confirmations.len() / 2]
            }
        };
        (self.round_trip(from, home) + onward) / 2.0
    }

    /// Lists the round-trip time of each pair of regions.
    pub(super) fn describe(&self, names: &[&str]) -> String {
        let pairs = (0..names.len()).flat_map(|a| (a + 1..names.len()).map(move |b| (a, b)));
        let describe = |(a, b): (usize, usize)| {
            format!("{} to {} {:.0} ms", names[a], names[b], self.round_trip(a, b))
        };
        pairs.map(describe).collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three_regions(is_emulated: bool) -> Distances {
        Distances::of_world(&World::default_world(), &[1, 2, 3].map(RegionId), is_emulated)
    }

    #[test]
    fn a_receiver_outside_the_home_is_itself_the_second_of_three_regions() {
        let floor = |route| three_regions(true).floor(route, Durability::MultiRegion);
        assert_eq!([[0, 0, 1], [1, 0, 1], [1, 2, 1]].map(floor), [34.0, 68.0, 190.0]);
    }

    #[test]
    fn only_a_multi_region_ack_at_the_home_takes_a_round_trip() {
        let distances = three_regions(true);
        assert_eq!([0, 1, 2].map(|home| distances.quorum_round_trip(home)), [68.0, 68.0, 124.0]);
        assert_eq!(distances.floor([0, 0, 0], Durability::Region), 0.0);
    }

    #[test]
    fn five_regions_need_a_confirmation_from_a_third() {
        let on_a_line = |a: i32| (0..5).map(|b: i32| f64::from((a - b).abs() * 20)).collect();
        let distances = Distances((0..5).map(on_a_line).collect());
        assert_eq!(distances.floor([0, 0, 1], Durability::MultiRegion), 30.0);
    }

    #[test]
    fn the_best_home_of_two_neighbours_is_found_with_the_zones_regions_as_the_only_voters() {
        let best = |place, durability| {
            let regions = [1, 2, 3, place].map(RegionId);
            Distances::of_world(&World::default_world(), &regions, true)
                .best_floor_of_last(durability)
        };
        assert_eq!([1, 2, 3].map(|at| best(at, Durability::MultiRegion)), [68.0, 68.0, 124.0]);
        assert_eq!(best(3, Durability::Region), 0.0);
    }

    #[test]
    fn a_mesh_without_emulation_has_no_distances() {
        assert!(three_regions(false).is_zero() && !three_regions(true).is_zero());
    }
}
