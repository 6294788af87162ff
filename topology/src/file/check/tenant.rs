//! Validates `[[tenant]]` sections.

use config::{Diagnostics, Located};
use wire::TenantId;
use wire::limits::EMOJI_BYTES;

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
    let custom_reactions = raw.custom_reactions.iter();
    let custom_reactions = custom_reactions.filter_map(|it| custom_reaction(it, errors)).collect();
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
        custom_reactions,
        accounts: raw.accounts,
        self_erasure: raw.self_erasure,
        e2ee: raw.e2ee,
        retention_grace_s: raw.retention_grace_s,
        erasure_grace_s: raw.erasure_grace_s.unwrap_or(raw.retention_grace_s),
        sweep_s: raw.sweep_s,
    })
}

/// Validates the name of a custom reaction, with or without its colons, and returns `:name:`.
fn custom_reaction(text: &Located<String>, errors: &Diagnostics) -> Option<String> {
    let name = text.value.trim_matches(':');
    let is_allowed = |c: u8| c.is_ascii_alphanumeric() || b"_-+".contains(&c);
    if name.is_empty() || name.len() + 2 > EMOJI_BYTES || !name.bytes().all(is_allowed) {
        let problem = format!("\"{}\" is not a valid name for a custom reaction", text.value);
        errors.add(text.line, problem, "use 1 to 62 ASCII letters, digits, `_`, `-` and `+`");
        return None;
    }
    Some(format!(":{name}:"))
}
