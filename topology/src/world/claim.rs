//! Digests of a world, which nodes exchange to detect that their configurations differ.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};
use wire::ZoneId;
use wire::stream::WorldDigests;

use super::{Fence, World, Zone};

impl World {
    /// Returns the digests that nodes compare. They do not depend on any order in the file, the
    /// public keys of identity providers, edit windows, link delays and loss rates, or log
    /// retention.
    #[must_use]
    pub fn digests(&self) -> WorldDigests {
        let mut founding: Vec<(ZoneId, u64)> =
            self.zones.iter().map(|zone| (zone.id, digest([zone.founding_line()]))).collect();
        founding.sort_unstable();
        let mut lines: Vec<String> = self.zones.iter().map(zone_line).collect();
        lines.extend(self.regions.iter().chain(&self.retired).map(|region| {
            let super::Region { id, name, lat, lon, edges, cores, successors, state } = region;
            // Release 0.1.0 has no states, and must compute the same digest for the same file.
            let state = if *state == super::RegionState::Active { "" } else { state.name() };
            format!("region {id:?} {name} {lat} {lon} {edges} {cores} {successors:?}{state}")
        }));
        lines.extend(self.tenants.iter().map(|tenant| {
            let super::Tenant { id, zone, durability, home, providers, .. } = tenant;
            let super::Tenant { known_members_only, directory, limits, .. } = tenant;
            let issuers: BTreeSet<String> = providers.iter().map(|it| it.issuer.clone()).collect();
            let issuer = issuers.into_iter().reduce(|all, next| all + " " + &next);
            let known_flag = if *known_members_only { " known" } else { "" };
            let directory_flag = if *directory { " found" } else { "" };
            format!(
                "tenant {id} {zone:?} {durability} {home:?} {issuer:?} {limits:?}{known_flag}{directory_flag}"
            )
        }));
        lines.sort_unstable();
        WorldDigests { digest: digest(lines), founding }
    }
}

impl Zone {
    /// Formats the zone's immutable settings as one line, which the store persists.
    #[must_use]
    pub fn founding_line(&self) -> String {
        let regions: Vec<String> =
            self.founding_regions.iter().map(|region| region.0.to_string()).collect();
        let encryption = if self.is_encrypted { ", encryption on" } else { "" };
        format!("regions {}, shards {}{encryption}", regions.join(" "), self.founding_shards)
    }
}

fn zone_line(zone: &Zone) -> String {
    let Zone { id, name, transit, shards, fence, max_rpo, .. } = zone;
    // Release 0.1.0 has another default, and must compute the same digest for the same file.
    let fence = if *fence == Fence::Votes { Fence::Read } else { *fence };
    let mut regions = zone.regions.clone();
    regions.sort_unstable();
    let founding = zone.founding_line();
    format!("zone {id:?} {name} {regions:?} {transit:?} {shards} {fence:?} {max_rpo:?} {founding}")
}

fn digest(lines: impl IntoIterator<Item = String>) -> u64 {
    let mut hash = Sha256::new();
    for line in lines {
        hash.update(line);
        hash.update([b'\n']);
    }
    let digest = hash.finalize();
    u64::from_be_bytes(digest[..8].try_into().expect("a digest has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reordered() -> World {
        let mut world = World::default_world();
        world.regions.reverse();
        world.zones.reverse();
        world.tenants.reverse();
        world.links.clear();
        for zone in &mut world.zones {
            zone.regions.reverse();
        }
        world
    }

    /// The lines contain `Debug` output, so an unrelated change could make versions disagree.
    #[test]
    fn the_default_world_has_the_same_digest_as_in_the_first_release() {
        assert_eq!(World::default_world().digests().digest, 0x5e31_9d7f_7e74_a324);
    }

    #[test]
    fn the_order_in_the_file_does_not_affect_the_digests() {
        assert_eq!(reordered().digests(), World::default_world().digests());
    }

    #[test]
    fn founding_shards_affect_the_founding_digest_and_limits_only_the_main_digest() {
        let world = World::default_world();
        let (mut shards, mut limit) = (world.clone(), world.clone());
        shards.zones[0].founding_shards += 1;
        assert_ne!(shards.digests().founding, world.digests().founding);
        limit.tenants[0].limits.sends_burst += 1;
        assert_eq!(limit.digests().founding, world.digests().founding);
        assert_ne!(limit.digests().digest, world.digests().digest);
    }

    /// Regression test: an edge whose file listed a zone's regions in a different order mapped
    /// users to different conversations.
    #[test]
    fn the_order_of_a_zones_regions_does_not_affect_conversation_ids() {
        let text = include_str!("../../worlds/three-regions.toml");
        let world = World::parse(text).unwrap();
        let order = r#"regions = ["eu-west", "us-east", "ap-south"]"#;
        assert!(text.contains(order));
        let other = text.replace(order, r#"regions = ["ap-south", "eu-west", "us-east"]"#);
        let other = World::parse(&other).unwrap();
        let tenant = &world.tenants[0].id;
        for n in 0..50 {
            let users = [n, n + 1].map(|n| wire::UserId::new(format!("user-{n}")).unwrap());
            assert_eq!(
                world.direct_id(tenant, &users[0], &users[1]),
                other.direct_id(tenant, &users[0], &users[1])
            );
            assert_eq!(
                world.user_stream_id(tenant, &users[0]),
                other.user_stream_id(tenant, &users[0])
            );
        }
        assert_eq!(world.digests(), other.digests());
    }
}
