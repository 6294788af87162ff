//! The servers that keep the soft state of an edge's region, as `[redis]` names them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, bail};
use region_cache::{RedisOptions, RedisTls, Regional};
use topology::World;
use wire::{RegionId, ZoneId};

use super::config::RedisSection;
use crate::authority;

/// # Errors
/// When a zone's data would rest in another zone's server or outside its regions, a file cannot be
/// read, or others may read a secret.
pub(super) fn regional(
    config: &RedisSection,
    world: &World,
    region: RegionId,
) -> anyhow::Result<Regional> {
    let options = options(config).context("[redis]")?;
    let mut servers = BTreeMap::new();
    for (zone, addresses) in &config.zones {
        let id = own_server(world, region, zone, addresses).context("[redis] zones")?;
        let of_others = config.zones.iter().filter(|(other, _)| *other != zone);
        let mut of_others = of_others.flat_map(|(_, addresses)| addresses);
        if let Some(address) = of_others.find(|address| addresses.contains(address)) {
            bail!("[redis] zones: {address} is named for two zones; each has servers of its own");
        }
        let (name, addresses) = (zone.clone(), addresses.clone());
        servers.insert(id, RedisOptions { name, servers: addresses, ..options.clone() });
    }
    Regional::in_process().with_redis(region, servers).context("[redis]")
}

/// The zone, if its data may rest in the region.
///
/// # Errors
/// When it may not, or there is no such zone, or no server is named.
fn own_server(
    world: &World,
    region: RegionId,
    zone: &str,
    addresses: &[String],
) -> anyhow::Result<ZoneId> {
    let name = world.region_name(region);
    let Some(zone) = world.zone_by_name(zone) else { bail!("the world has no zone {zone:?}") };
    if !zone.regions.contains(&region) {
        bail!("data of zone {} may not rest in {name}: take it out", zone.name);
    }
    if addresses.is_empty() {
        bail!("zone {} has no server", zone.name);
    }
    Ok(zone.id)
}

fn options(config: &RedisSection) -> anyhow::Result<RedisOptions> {
    let RedisSection { zones: _, cluster, user, password_file, tls_ca, tls_cert, tls_key } = config;
    let password = password_file.as_deref().map(|file| secret(file, "password_file"));
    let password = password.transpose()?.map(|password| password.trim_end().to_owned());
    let tls = match tls_ca {
        Some(ca) => {
            let client = match (tls_cert, tls_key) {
                (Some(cert), Some(key)) => Some((
                    text(cert, "tls_cert")?.into_bytes(),
                    secret(key, "tls_key")?.into_bytes(),
                )),
                _ => None,
            };
            Some(RedisTls { ca: Some(text(ca, "tls_ca")?.into_bytes()), client })
        }
        None => None,
    };
    let user = user.clone();
    Ok(RedisOptions { is_cluster: *cluster, user, password, tls, ..RedisOptions::default() })
}

fn secret(path: &Path, what: &str) -> anyhow::Result<String> {
    authority::refuse_exposed(path).with_context(|| what.to_owned())?;
    text(path, what)
}

fn text(path: &Path, what: &str) -> anyhow::Result<String> {
    fs::read_to_string(path).with_context(|| format!("{what}: cannot read {}", path.display()))
}
