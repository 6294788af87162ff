//! The rules for tenants.

use config::errors::Found;
use wire::{Durability, TenantId};

use super::super::read;
use super::{Names, choice, count, issuer, unknown_name};
use crate::world::{Tenant, TenantLimits, Zone};

pub(super) fn tenant(
    raw: read::Tenant,
    names: &Names,
    zones: &[Zone],
    found: &mut Found,
) -> Option<Tenant> {
    let classes = [("region", Durability::Region), ("multi-region", Durability::MultiRegion)];
    let class_line = raw.durability.as_ref().map_or(raw.line, |at| at.line);
    let durability = choice("durability", raw.durability, &classes, found);
    let zone_name = raw.zone;
    let known = zone_name.as_ref().and_then(|name| {
        let known = names.zones.get(&name.value);
        if known.is_none() {
            unknown_name("zone", name, names.zones.keys(), found);
        }
        zones.iter().find(|zone| zone.name == name.value)
    });
    if let (Some(zone), Some(durability)) = (known, durability)
        && !zone.offers(durability)
        && names.whole_zones.contains(&zone.name)
    {
        too_few_regions(zone, class_line, found);
    }
    let home = raw.home.as_ref().and_then(|name| names.region(name, found));
    if let (Some(home), Some(zone), Some(name)) = (home, known, &raw.home)
        && !zone.regions.contains(&home)
    {
        let problem = format!("the home \"{}\" is not in the zone \"{}\"", name.value, zone.name);
        found.add(name.line, problem, "choose one of the zone's regions, or leave the line out");
    }
    let own_name = raw.name.as_ref().map_or("", |name| &name.value);
    let provider = issuer::of_tenant(own_name, raw.issuer, raw.keys, raw.client, found);
    let known_members_only = raw.known_members_only.unwrap_or(false);
    let listed = [("off", false), ("on", true)];
    let directory =
        raw.directory.and_then(|at| choice("directory", Some(at), &listed, found)).unwrap_or(false);
    let limits = limits(raw.limits, found);
    let name = raw.name?;
    let id = TenantId::new(&name.value).map_err(|error| {
        found.add(name.line, error.to_string(), "choose a name of 1 to 128 bytes")
    });
    let (id, zone, durability) = (id.ok()?, known?.id, durability?);
    Some(Tenant {
        id,
        zone,
        durability,
        home,
        providers: provider.into_iter().collect(),
        known_members_only,
        directory,
        limits,
        edit_window_s: raw.edit_window_s.map(|at| at.value),
    })
}

fn too_few_regions(zone: &Zone, line: usize, found: &mut Found) {
    let (problem, cure) = match zone.regions.len() {
        1 => (
            "a zone of one region cannot offer multi-region: losing it leaves nothing",
            "add two more regions to the zone, or use durability = \"region\"",
        ),
        _ => (
            "a zone of two regions cannot offer multi-region: losing one leaves no quorum",
            "add a third region in the zone, or use durability = \"region\"",
        ),
    };
    found.add(line, format!("{problem} (zone \"{}\")", zone.name), cure);
}

fn limits(given: read::TenantLimits, found: &mut Found) -> TenantLimits {
    let default = TenantLimits::default();
    let mut at = |key, given, default| count(key, given, default, u16::MAX, found);
    TenantLimits {
        sends_per_second: at("sends_per_second", given.sends_per_second, default.sends_per_second),
        sends_burst: at("sends_burst", given.sends_burst, default.sends_burst),
        tenant_sends_per_second: given
            .tenant_sends_per_second
            .map(|given| at("tenant_sends_per_second", Some(given), 1)),
        conversations_per_minute: at(
            "conversations_per_minute",
            given.conversations_per_minute,
            default.conversations_per_minute,
        ),
        conversations_burst: at(
            "conversations_burst",
            given.conversations_burst,
            default.conversations_burst,
        ),
        members_added_per_hour: at(
            "members_added_per_hour",
            given.members_added_per_hour,
            default.members_added_per_hour,
        ),
        requests_per_minute: at(
            "requests_per_minute",
            given.requests_per_minute,
            default.requests_per_minute,
        ),
        frames_per_second: at(
            "frames_per_second",
            given.frames_per_second,
            default.frames_per_second,
        ),
        sessions_per_device_type: at(
            "sessions_per_device_type",
            given.sessions_per_device_type,
            default.sessions_per_device_type,
        ),
        conversations_per_user: at(
            "conversations_per_user",
            given.conversations_per_user,
            default.conversations_per_user,
        ),
        bot_sends_per_second: at(
            "bot_sends_per_second",
            given.bot_sends_per_second,
            default.bot_sends_per_second,
        ),
        bot_sends_burst: at("bot_sends_burst", given.bot_sends_burst, default.bot_sends_burst),
        bot_requests_per_minute: at(
            "bot_requests_per_minute",
            given.bot_requests_per_minute,
            default.bot_requests_per_minute,
        ),
    }
}
