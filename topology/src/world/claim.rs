//! Digests of a world, which nodes exchange to detect that their configurations differ.
//!
//! A digest is the start of the SHA-256 of one [`codec`] record for each zone, region and tenant.
//! Enums are encoded by their names in the world file.

use std::collections::BTreeSet;

use serde::Serialize;
use sha2::{Digest, Sha256};
use wire::stream::WorldDigests;
use wire::{ZoneId, codec};

use super::{Region, Tenant, TenantLimits, Transit, World, Zone};

impl World {
    /// Returns the digests that nodes compare. They do not depend on any order in the file, the
    /// public keys of identity providers, edit windows, link delays and loss rates, log
    /// retention, or points of presence.
    #[must_use]
    pub fn digests(&self) -> WorldDigests {
        let mut founding: Vec<(ZoneId, u64)> =
            self.zones.iter().map(|zone| (zone.id, digest(&zone.founding_line()))).collect();
        founding.sort_unstable();
        let mut records: Vec<Vec<u8>> = self.zones.iter().map(zone_record).collect();
        records.extend(self.core_regions().chain(&self.retired).map(region_record));
        records.push(encode(&("tenants", self.tenants.cached_digest(tenants_digest))));
        records.sort_unstable();
        WorldDigests { digest: digest(&records), founding, mesh_id: None }
    }
}

impl Zone {
    /// Formats the zone's immutable settings as one line. Edges have no access to the founding
    /// record, so linked nodes compare this line too.
    fn founding_line(&self) -> String {
        let regions: Vec<String> =
            self.founding_regions.iter().map(|region| region.0.to_string()).collect();
        let encryption = if self.is_encrypted { ", encryption on" } else { "" };
        format!("regions {}, shards {}{encryption}", regions.join(" "), self.founding_shards)
    }
}

fn zone_record(zone: &Zone) -> Vec<u8> {
    let Zone { id, name, transit, shards, fence, max_rpo, .. } = zone;
    let regions: BTreeSet<_> = zone.regions.iter().collect();
    let transit = match transit {
        Transit::Allow => "allow",
        Transit::Deny => "deny",
    };
    let founding = zone.founding_line();
    encode(&("zone", id, name, regions, transit, shards, fence.name(), max_rpo, founding))
}

fn region_record(region: &Region) -> Vec<u8> {
    let Region { id, name, lat, lon, edges, cores, successors, state } = region;
    encode(&("region", id, name, lat, lon, edges, cores, successors, state.name()))
}

fn tenants_digest(tenants: &[Tenant]) -> u64 {
    let mut records: Vec<Vec<u8>> = tenants.iter().map(tenant_record).collect();
    records.extend(tenants.iter().filter_map(check_record));
    records.sort_unstable();
    digest(&records)
}

fn tenant_record(tenant: &Tenant) -> Vec<u8> {
    let Tenant { id, zone, home, known_members_only, directory, .. } = tenant;
    let durability = tenant.durability.to_string();
    let issuers: BTreeSet<_> = tenant.providers.iter().map(|it| (&it.issuer, it.app)).collect();
    let limits = (limits_record(&tenant.limits), tenant.users_may.names());
    encode(&("tenant", id, zone, durability, home, issuers, limits, known_members_only, directory))
}

/// An edge that lacks a tenant's check lets messages bypass it, so the difference must be reported.
fn check_record(tenant: &Tenant) -> Option<Vec<u8>> {
    let check = tenant.check.as_ref()?;
    Some(encode(&("check", &tenant.id, &check.url, check.failure as u8)))
}

fn limits_record(limits: &TenantLimits) -> Vec<u8> {
    let TenantLimits {
        sends_per_second,
        sends_burst,
        tenant_sends_per_second,
        conversations_per_minute,
        conversations_burst,
        members_added_per_hour,
        requests_per_minute,
        frames_per_second,
        sessions_per_device_type,
        sessions_per_user,
        open_requests_per_user,
        presence_watches_per_user,
        conversations_per_user,
        bot_sends_per_second,
        bot_sends_burst,
        bot_requests_per_minute,
        app_requests_per_second,
    } = limits;
    encode(&(
        (sends_per_second, sends_burst, tenant_sends_per_second),
        (conversations_per_minute, conversations_burst, conversations_per_user),
        (members_added_per_hour, requests_per_minute, frames_per_second),
        (sessions_per_device_type, sessions_per_user),
        (open_requests_per_user, presence_watches_per_user),
        (bot_sends_per_second, bot_sends_burst, bot_requests_per_minute),
        app_requests_per_second,
    ))
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::write(value, &mut bytes);
    bytes
}

pub(crate) fn digest(value: &impl Serialize) -> u64 {
    let digest = Sha256::digest(encode(value));
    u64::from_be_bytes(digest[..8].try_into().expect("a digest has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::Fence;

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

    #[test]
    fn the_fence_setting_affects_the_digest() {
        let digest_with = |fence| {
            let mut world = World::default_world();
            world.zones[0].fence = fence;
            world.digests().digest
        };
        assert_ne!(digest_with(Fence::Votes), digest_with(Fence::Read));
    }

    /// Versions that run in one mesh must compute the same digest for the same file.
    #[test]
    fn the_digest_of_the_default_world_is_stable() {
        assert_eq!(World::default_world().digests().digest, 0xefce_36fe_189a_b22f);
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
