//! Validates `[[tenant]]` sections.

use std::sync::Arc;
use std::time::Duration;

use config::{Diagnostics, Located};
use wire::TenantId;
use wire::limits::EMOJI_BYTES;
use wire::users_may::UsersMay;

use super::super::sections;
use super::{Names, issuer, unknown_name};
use crate::world::{SendCheck, Tenant, Zone};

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
    let check = send_check(raw.check, errors).map(Arc::new);
    let name = raw.name?;
    let id = TenantId::new(&name.value).map_err(|error| {
        errors.add(name.line, error.to_string(), "choose a name of 1 to 128 bytes")
    });
    Some(Tenant {
        id: id.ok()?,
        zone: zone?.id,
        display_name: raw.display_name.map(|name| name.value),
        durability: raw.durability?.value,
        home,
        providers: provider.into_iter().collect(),
        follow_members: raw.follow_members,
        known_members_only: raw.known_members_only,
        directory: raw.directory,
        users_may: raw.users_may.map_or(UsersMay::ALL, UsersMay::from_iter),
        limits: raw.limits,
        edit_window_s: raw.edit_window_s,
        custom_reactions,
        accounts: raw.accounts,
        notify: raw.notify,
        self_erasure: raw.self_erasure,
        e2ee: raw.e2ee,
        retention_grace_s: raw.retention_grace_s,
        erasure_grace_s: raw.erasure_grace_s.unwrap_or(raw.retention_grace_s),
        sweep_s: raw.sweep_s,
        check,
    })
}

fn send_check(raw: sections::SendCheck, errors: &Diagnostics) -> Option<SendCheck> {
    let line = raw.check_url.as_ref().or(raw.check_secret_file.as_ref())?.line;
    let Some((url, secret_file)) = raw.check_url.zip(raw.check_secret_file) else {
        errors.add(line, "incomplete send check", "set both check_url and check_secret_file");
        return None;
    };
    let rest = url.value.strip_prefix("https://").or(url.value.strip_prefix("http://"));
    let host = rest.and_then(|rest| rest.split(['/', '?', '#']).next()).unwrap_or_default();
    if host.is_empty() || host.contains('@') || !url.value.bytes().all(|c| c.is_ascii_graphic()) {
        errors.add(line, "check_url is not a valid URL", "use the form https://host/path");
    }
    Some(SendCheck {
        url: url.value,
        secret_file: secret_file.value.into(),
        timeout: Duration::from_millis(raw.check_timeout_ms),
        failure: raw.check_failure,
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

#[cfg(test)]
mod tests {
    use crate::World;

    #[test]
    fn a_send_check_needs_a_web_url_and_a_secret() {
        for (settings, problem) in [
            ("check_url = 'https://a.example'", "set both"),
            ("check_secret_file = 's'", "set both"),
            ("check_secret_file = 's'\ncheck_url = 'a.example'", "not a valid URL"),
            ("check_secret_file = 's'\ncheck_url = 'https://u:p@a.example'", "not a valid URL"),
            ("check_timeout_ms = 0", "check_timeout_ms"),
            ("check_failure = 'open'", "check_failure"),
        ] {
            let tenant = format!("[[tenant]]\n{settings}\n");
            let text = crate::world::SHIPPED[0].1.replacen("[[tenant]]\n", &tenant, 1);
            let error = World::parse(&text).unwrap_err().to_string();
            assert!(error.contains(problem), "{settings}: {error}");
        }
    }
}
