//! Validates `[[tenant]]` sections.

use config::Diagnostics;
use wire::TenantId;

use super::super::sections;
use super::{Names, issuer, unknown_name};
use crate::world::{Tenant, Zone};

pub(super) fn tenant(
    raw: sections::Tenant,
    names: &Names,
    zones: &[Zone],
    errors: &Diagnostics,
) -> Option<Tenant> {
    let zone = raw.zone.as_ref().and_then(|name| {
        let zone = zones.iter().find(|zone| zone.name == name.value);
        if zone.is_none() {
            unknown_name("zone", name, zones.iter().map(|zone| &zone.name), errors);
        }
        zone
    });
    if let (Some(zone), Some(durability)) = (zone, &raw.durability)
        && !zone.offers(durability.value)
        && names.complete_zones.contains(&zone.name)
    {
        let problem = format!(
            "multi-region durability needs three regions to keep a quorum after losing one, but zone \"{}\" has {}",
            zone.name,
            zone.regions.len()
        );
        let hint = "add regions to the zone, or use durability = \"region\"";
        errors.add(durability.line, problem, hint);
    }
    let home = raw.home.as_ref().and_then(|name| names.region(name, errors));
    if let (Some(home), Some(zone), Some(name)) = (home, zone, &raw.home)
        && !zone.regions.contains(&home)
    {
        let problem = format!("home region \"{}\" is not in zone \"{}\"", name.value, zone.name);
        errors.add(name.line, problem, "choose one of the zone's regions, or remove `home`");
    }
    let own_name = raw.name.as_ref().map_or("", |name| &name.value);
    let provider = issuer::from_tenant(own_name, raw.issuer, raw.keys, raw.client, errors);
    let name = raw.name?;
    let id = TenantId::new(&name.value).map_err(|error| {
        errors.add(name.line, error.to_string(), "choose a name of 1 to 128 bytes")
    });
    Some(Tenant {
        id: id.ok()?,
        zone: zone?.id,
        durability: raw.durability?.value,
        home,
        providers: provider.into_iter().collect(),
        known_members_only: raw.known_members_only,
        directory: raw.directory,
        limits: raw.limits,
        edit_window_s: raw.edit_window_s,
    })
}
