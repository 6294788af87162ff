//! The Redis servers that hold the soft state of an edge's region, as configured in `[redis]`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, bail};
use region_cache::{RedisOptions, RedisTls, RegionCache};
use topology::World;
use wire::{RegionId, ZoneId};

use super::config::RedisSection;
use super::context::read_text;
use crate::authority;

/// Builds the region's shared state from the `[redis]` section.
///
/// # Errors
/// Fails if two zones share a server, a zone does not include this region, a file cannot be read,
/// or other users can read a secret.
pub(super) fn region_cache(
    config: &RedisSection,
    world: &World,
    region: RegionId,
) -> anyhow::Result<RegionCache> {
    RegionCache::in_process().with_redis(region, servers(config, world, region)?).context("[redis]")
}

pub(super) fn servers(
    config: &RedisSection,
    world: &World,
    region: RegionId,
) -> anyhow::Result<BTreeMap<ZoneId, RedisOptions>> {
    servers_with(&options(config).context("[redis]")?, config, world, region)
}

/// Checks the zones and their servers, without reading a file.
pub(crate) fn check(config: &RedisSection, world: &World, region: RegionId) -> anyhow::Result<()> {
    servers_with(&RedisOptions::default(), config, world, region).map(drop)
}

fn servers_with(
    options: &RedisOptions,
    config: &RedisSection,
    world: &World,
    region: RegionId,
) -> anyhow::Result<BTreeMap<ZoneId, RedisOptions>> {
    if let Some(zone) = config.replicas.keys().find(|zone| !config.zones.contains_key(*zone)) {
        bail!("[redis] replicas: {zone:?} is not in `zones`");
    }
    let mut servers = BTreeMap::new();
    for (zone, addresses) in &config.zones {
        let id = validate_zone(world, region, zone, addresses).context("[redis] zones")?;
        let other_servers = config.zones.iter().filter(|(other, _)| *other != zone);
        let mut other_servers = other_servers.flat_map(|(_, addresses)| addresses);
        if let Some(address) = other_servers.find(|address| addresses.contains(address)) {
            bail!(
                "[redis] zones: {address} is used for two zones; each zone needs its own servers"
            );
        }
        let (name, addresses) = (zone.clone(), addresses.clone());
        let replicas = config.replicas.get(zone).copied();
        servers.insert(id, RedisOptions { name, servers: addresses, replicas, ..options.clone() });
    }
    Ok(servers)
}

/// Validates one entry of `[redis] zones` and returns the zone's ID.
///
/// # Errors
/// Fails if the zone does not exist, does not include `region`, or has no servers.
fn validate_zone(
    world: &World,
    region: RegionId,
    zone: &str,
    addresses: &[String],
) -> anyhow::Result<ZoneId> {
    let name = world.region_name(region);
    let Some(zone) = world.zone_by_name(zone) else { bail!("the world has no zone {zone:?}") };
    if !zone.regions.contains(&region) {
        bail!("data of zone {} may not be stored in {name}: remove this entry", zone.name);
    }
    if addresses.is_empty() {
        bail!("zone {} has no server", zone.name);
    }
    Ok(zone.id)
}

fn options(config: &RedisSection) -> anyhow::Result<RedisOptions> {
    let RedisSection {
        zones: _,
        replicas: _,
        cluster,
        user,
        password_file,
        tls_ca,
        tls_cert,
        tls_key,
    } = config;
    let password = password_file.as_deref().map(|file| read_secret(file, "password_file"));
    let password = password.transpose()?.map(|password| password.trim_end().to_owned());
    let tls = match tls_ca {
        Some(ca) => {
            let client = match (tls_cert, tls_key) {
                (Some(cert), Some(key)) => Some((
                    read_text(cert, "tls_cert")?.into_bytes(),
                    read_secret(key, "tls_key")?.into_bytes(),
                )),
                _ => None,
            };
            Some(RedisTls { ca: Some(read_text(ca, "tls_ca")?.into_bytes()), client })
        }
        None => None,
    };
    let user = user.clone();
    Ok(RedisOptions { is_cluster: *cluster, user, password, tls, ..RedisOptions::default() })
}

fn read_secret(path: &Path, key: &str) -> anyhow::Result<String> {
    authority::ensure_private(path).with_context(|| key.to_owned())?;
    read_text(path, key)
}
