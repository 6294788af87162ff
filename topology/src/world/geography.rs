//! Network delay and loss between regions.

use std::time::Duration;

use wire::{Durability, RegionId, ShardId};

use super::{Fence, Link, Region, World, Zone};

/// Mean radius of the Earth in kilometres.
const EARTH_KM: f64 = 6371.0;
/// Speed of light in fibre in kilometres per millisecond, two thirds of its speed in a vacuum.
const FIBRE_KM_PER_MS: f64 = 200.0;
/// Typical measured ratio of cable length to great-circle distance.
const DETOUR: f64 = 1.5;
/// A relay must save this much for messages, because other events take the longer path for nothing.
const RELAY_GAIN_MIN: Duration = Duration::from_millis(15);

impl World {
    /// Returns the one-way delay between two regions, as configured or else as estimated from their
    /// coordinates. The delay is zero within a region and for an unknown region.
    #[must_use]
    pub fn delay(&self, a: RegionId, b: RegionId) -> Duration {
        Duration::from_secs_f64(self.delay_ms(a, b) / 1000.0)
    }

    /// Returns the configured fraction of datagrams lost between two regions, which defaults to 0.
    #[must_use]
    pub fn loss(&self, a: RegionId, b: RegionId) -> f64 {
        self.link(a, b).map_or(0.0, |link| link.loss)
    }

    /// Returns `regions` sorted by their delay from `from`. Ties are broken by ID.
    #[must_use]
    pub fn nearest_first(&self, from: RegionId, regions: &[RegionId]) -> Vec<RegionId> {
        let mut sorted = regions.to_vec();
        sorted.sort_by(|a, b| {
            self.delay_ms(from, *a).total_cmp(&self.delay_ms(from, *b)).then(a.cmp(b))
        });
        sorted
    }

    /// Returns the region whose core may relay a shard's feed to the edges of `edge`.
    /// That is the edge's own region, unless it is a point of presence.
    ///
    /// With a majority of two, a voter knows that a message is committed as soon as it arrives. A
    /// point of presence uses the voter through which messages arrive first. If that gains little,
    /// the result is the region of the `owner`, which needs no relay.
    #[must_use]
    pub fn feed_region(&self, shard: &ShardId, owner: RegionId, edge: RegionId) -> RegionId {
        if !self.is_point_of_presence(edge) {
            return edge;
        }
        let has_votes = |zone: &&Zone| {
            shard.durability == Durability::MultiRegion
                && zone.fence == Fence::Votes
                && zone.majority() == 2
        };
        let zone = self.zone(shard.zone).filter(has_votes);
        let voters = || zone.into_iter().flat_map(Zone::active_regions).filter(|it| *it != owner);
        let commit = voters().map(|voter| 2 * self.delay(owner, voter)).min().unwrap_or_default();
        let direct = commit + self.delay(owner, edge);
        let relayed = voters().map(|it| (self.delay(owner, it) + self.delay(it, edge), it)).min();
        relayed.filter(|(delay, _)| *delay + RELAY_GAIN_MIN < direct).map_or(owner, |(_, it)| it)
    }

    fn link(&self, a: RegionId, b: RegionId) -> Option<&Link> {
        self.links.iter().find(|link| (link.a, link.b) == (a, b) || (link.a, link.b) == (b, a))
    }

    fn delay_ms(&self, a: RegionId, b: RegionId) -> f64 {
        if a == b {
            return 0.0;
        }
        if let Some(link) = self.link(a, b) {
            return link.delay_ms;
        }
        match (self.any_region(a), self.any_region(b)) {
            (Some(a), Some(b)) => estimated_delay_ms(a, b.lat, b.lon),
            _ => 0.0,
        }
    }
}

impl Region {
    /// Returns the one-way delay from a place, as estimated from its coordinates in degrees.
    #[must_use]
    pub fn delay_from(&self, lat: f64, lon: f64) -> Duration {
        Duration::from_secs_f64(estimated_delay_ms(self, lat, lon) / 1000.0)
    }
}

fn estimated_delay_ms(region: &Region, lat: f64, lon: f64) -> f64 {
    great_circle_km(region, lat, lon) * DETOUR / FIBRE_KM_PER_MS
}

/// Returns the great-circle distance in kilometres, using the haversine formula.
fn great_circle_km(a: &Region, lat: f64, lon: f64) -> f64 {
    let haversine = |from: f64, to: f64| ((to - from).to_radians() / 2.0).sin().powi(2);
    let h = haversine(a.lat, lat)
        + a.lat.to_radians().cos() * lat.to_radians().cos() * haversine(a.lon, lon);
    2.0 * EARTH_KM * h.sqrt().min(1.0).asin()
}
