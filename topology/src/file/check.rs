//! Validates a world file and builds the [`World`]. An invalid section is reported but still used
//! as far as possible, so that it causes no follow-up errors in the sections that refer to it.

mod issuer;
mod tenant;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use config::{Diagnostics, Located, suggest};
use wire::{RegionId, ZoneId};

use super::sections::{self, Text, WorldFile};
use crate::world::{Link, Region, ReloadedTenants, World, Zone};
use tenant::tenant;

const REGIONS_MAX: usize = 64;
/// A region with one of these names would share its data directory with other files.
const RESERVED_REGIONS: [&str; 1] = ["keys"];

pub(super) fn world(file: WorldFile, errors: &Diagnostics) -> World {
    let WorldFile { name, regions, zones, tenants, issuers, links: raw_links } = file;
    let counts = [("region", regions.len()), ("zone", zones.len()), ("tenant", tenants.len())];
    for (kind, _) in counts.into_iter().filter(|(_, count)| *count == 0) {
        errors.add(1, format!("the world has no {kind}"), format!("add a [[{kind}]]"));
    }
    if let Some(excess) = regions.get(REGIONS_MAX) {
        errors.add(excess.line, format!("more than {REGIONS_MAX} regions"), "split the world");
    }
    check_unique("region", "id", regions.iter().map(|it| &it.id), errors);
    check_unique("region", "name", regions.iter().map(|it| &it.name), errors);
    check_unique("zone", "id", zones.iter().map(|it| &it.id), errors);
    check_unique("zone", "name", zones.iter().map(|it| &it.name), errors);
    check_unique("tenant", "name", tenants.iter().map(|it| &it.name), errors);

    let names = Names::new(&regions, &zones);
    let lines: Vec<_> = regions.iter().map(|raw| raw.line).collect();
    let regions: Vec<Region> =
        regions.into_iter().map(|raw| region(raw.value, &names, errors)).collect();
    let ids: Vec<RegionId> = regions.iter().map(|region| region.id).collect();
    let zones: Vec<Zone> = zones.into_iter().map(|raw| zone(raw, &names, errors)).collect();
    let mut tenants: Vec<_> =
        tenants.into_iter().filter_map(|raw| tenant(raw, &names, &zones, errors)).collect();
    issuer::add_all(issuers, &mut tenants, errors);
    let tenants = tenants.into();
    let links = links(&raw_links, &names, errors);
    let (name, reloaded) = (name.unwrap_or_default(), ReloadedTenants::default());
    let mut world = World { name, regions, retired: Vec::new(), zones, tenants, links, reloaded };
    world.apply_states();
    for (id, line) in ids.into_iter().zip(lines) {
        if let Err(refused) = world.check_state(id) {
            errors.add(line, refused.problem, refused.hint);
        }
    }
    world
}

/// Resolves the names that sections use to refer to each other.
struct Names {
    regions: BTreeMap<String, RegionId>,
    /// For each region, the regions with which it shares a zone.
    neighbours: BTreeMap<String, Vec<String>>,
    points_of_presence: BTreeSet<String>,
    /// Zones whose regions all exist.
    complete_zones: BTreeSet<String>,
}

impl Names {
    fn new(raw_regions: &[Located<sections::Region>], zones: &[Located<sections::Zone>]) -> Self {
        // A missing or duplicate ID is reported elsewhere. Replace it with an unused one, so that
        // references to the region are not confused with references to another.
        let (mut regions, mut used_ids) = (BTreeMap::new(), BTreeSet::new());
        for (substitute, raw) in (0..=u16::MAX).rev().zip(raw_regions) {
            let id = raw.id.as_deref().copied().filter(|id| used_ids.insert(*id));
            if let Some(name) = &raw.name {
                regions.entry(name.value.clone()).or_insert(RegionId(id.unwrap_or(substitute)));
            }
        }
        let mut neighbours: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut complete_zones = BTreeSet::new();
        for raw in zones {
            let members: Vec<String> =
                raw.regions.iter().flatten().map(|name| name.value.clone()).collect();
            for member in &members {
                neighbours.entry(member.clone()).or_default().extend(members.clone());
            }
            if let Some(name) = &raw.name
                && !members.is_empty()
                && members.iter().all(|member| regions.contains_key(member))
            {
                complete_zones.insert(name.value.clone());
            }
        }
        let without_cores = raw_regions.iter().filter(|raw| raw.cores == 0);
        let points_of_presence =
            without_cores.filter_map(|raw| raw.name.as_deref().cloned()).collect();
        Self { regions, neighbours, points_of_presence, complete_zones }
    }

    fn region(&self, name: &Text, errors: &Diagnostics) -> Option<RegionId> {
        let known = self.regions.get(&name.value).copied();
        if known.is_none() {
            unknown_name("region", name, self.regions.keys(), errors);
        }
        known
    }

    /// Resolves a list of regions and rejects duplicates.
    fn regions(&self, names: &[Text], errors: &Diagnostics) -> Vec<RegionId> {
        let mut ids = Vec::new();
        for name in names {
            let Some(id) = self.region(name, errors) else { continue };
            if ids.contains(&id) {
                let problem = format!("region \"{}\" is listed twice", name.value);
                errors.add(name.line, problem, "remove one of them");
            } else {
                ids.push(id);
            }
        }
        ids
    }
}

fn region(raw: sections::Region, names: &Names, errors: &Diagnostics) -> Region {
    if let Some(name) = raw.name.as_ref().filter(|name| RESERVED_REGIONS.contains(&name.as_str())) {
        let problem = format!("the region name \"{}\" is reserved", name.value);
        errors.add(name.line, problem, "choose another name");
    }
    let name = checked_name("region", raw.name, errors);
    for Located { value: successor, line } in &raw.successors {
        if *successor == name {
            let problem = format!("\"{name}\" is its own successor");
            errors.add(*line, problem, "remove it from the list");
        } else if names.regions.contains_key(successor)
            && !names.neighbours.get(&name).is_some_and(|neighbours| neighbours.contains(successor))
        {
            let problem = format!("\"{name}\" shares no zone with its successor \"{successor}\"");
            errors.add(*line, problem, "remove it from the list, or put both in one zone");
        }
    }
    Region {
        id: RegionId(raw.id.map_or(0, |id| id.value)),
        name,
        lat: raw.lat.unwrap_or_default(),
        lon: raw.lon.unwrap_or_default(),
        edges: raw.edges,
        cores: raw.cores,
        successors: names.regions(&raw.successors, errors),
        state: raw.state,
    }
}

fn zone(raw: Located<sections::Zone>, names: &Names, errors: &Diagnostics) -> Zone {
    let Located { value: raw, line } = raw;
    let name = checked_name("zone", raw.name, errors);
    if raw.regions.as_ref().is_some_and(Vec::is_empty) {
        let problem = format!("zone \"{name}\" has no regions");
        errors.add(line, problem, "list at least one in `regions`");
    }
    let listed = raw.regions.unwrap_or_default();
    for region in listed.iter().filter(|it| names.points_of_presence.contains(&it.value)) {
        let problem = format!(
            "\"{}\" is a point of presence (cores = 0), so it cannot be in zone \"{name}\"",
            region.value
        );
        errors.add(region.line, problem, "remove it from `regions`, or give it cores");
    }
    let regions = names.regions(&listed, errors);
    let founding = raw.founding_regions.unwrap_or_default();
    for region in &founding {
        if names.regions.get(&region.value).is_some_and(|id| !regions.contains(id)) {
            let problem = format!("founding region \"{}\" is not in zone \"{name}\"", region.value);
            errors.add(region.line, problem, "it stores conversations, so keep it in `regions`");
        }
    }
    let mut founding_regions = names.regions(&founding, errors);
    if founding_regions.is_empty() {
        founding_regions.clone_from(&regions);
    }
    // The placement of conversations must not depend on the order in the file.
    founding_regions.sort_unstable();
    Zone {
        id: ZoneId(raw.id.map_or(0, |id| id.value)),
        name,
        regions,
        standby: None,
        retired: Vec::new(),
        transit: raw.transit,
        shards: raw.shards,
        fence: raw.fence,
        max_rpo: raw.max_rpo_s.map(|seconds| Duration::from_secs(seconds.into())),
        log_kept: days(raw.log_days),
        purge_within: days(purge_days(raw.purge_days, raw.log_days, errors)),
        archive_after: raw.archive_after_days.map(days),
        backups_kept: days(raw.backup_days),
        is_encrypted: raw.encryption == sections::Switch::On,
        founding_regions,
        founding_shards: raw.founding_shards.unwrap_or(raw.shards),
    }
}

fn days(count: u16) -> Duration {
    Duration::from_secs(u64::from(count) * 24 * 60 * 60)
}

fn purge_days(configured: Option<Located<u16>>, log_days: u16, errors: &Diagnostics) -> u16 {
    let Some(purge_days) = configured else { return (log_days + 1).max(30) };
    if purge_days.value <= log_days {
        let problem = format!("purge_days must be more than log_days, which is {log_days}");
        errors.add(purge_days.line, problem, "raise purge_days or lower log_days");
    }
    purge_days.value
}

fn links(raw: &[Located<sections::Link>], names: &Names, errors: &Diagnostics) -> Vec<Link> {
    let mut links: Vec<Link> = Vec::new();
    for raw in raw {
        let loss = raw.loss.value;
        if !(0.0..1.0).contains(&loss) {
            let hint = "use a value of at least 0 and less than 1, such as 0.001";
            errors.add(raw.loss.line, format!("loss = {loss} is out of range"), hint);
        }
        let Some(ends) = &raw.between else { continue };
        let ids: Vec<_> = ends.iter().map(|name| names.region(name, errors)).collect();
        let &[a, b] = ids.as_slice() else {
            let hint = "example: between = [\"eu-west\", \"us-east\"]";
            errors.add(raw.line, "a link must connect exactly two regions", hint);
            continue;
        };
        let (Some(a), Some(b)) = (a, b) else { continue };
        let (from, to) = (&ends[0].value, &ends[1].value);
        if from == to {
            let problem = format!("the link connects \"{from}\" to itself");
            errors.add(raw.line, problem, "list two different regions, or remove the link");
        } else if links.iter().any(|link| [(a, b), (b, a)].contains(&(link.a, link.b))) {
            let problem = format!("duplicate link between \"{from}\" and \"{to}\"");
            errors.add(raw.line, problem, "remove one: a link applies to both directions");
        } else {
            links.push(Link { a, b, delay_ms: raw.delay_ms.unwrap_or_default(), loss });
        }
    }
    links
}

fn check_unique<'a, T: Ord + std::fmt::Debug + 'a>(
    kind: &str,
    key: &str,
    values: impl Iterator<Item = &'a Option<Located<T>>>,
    errors: &Diagnostics,
) {
    let mut lines = BTreeMap::new();
    for next in values.flatten() {
        match lines.get_key_value(&next.value) {
            Some((value, line)) => errors.add(
                next.line,
                format!("duplicate {kind} {key} {value:?} (first used on line {line})"),
                format!("give each {kind} a unique {key}"),
            ),
            None => _ = lines.insert(&next.value, next.line),
        }
    }
}

fn unknown_name<'a>(
    kind: &str,
    name: &Text,
    known: impl Iterator<Item = &'a String>,
    errors: &Diagnostics,
) {
    let hint = suggest(name, known.map(String::as_str));
    let hint = hint.unwrap_or_else(|| format!("add a [[{kind}]] with name = \"{}\"", name.value));
    errors.add(name.line, format!("unknown {kind} \"{}\"", name.value), hint);
}

/// Returns an empty string for a missing name, which the reader has already reported.
fn checked_name(kind: &str, name: Option<Text>, errors: &Diagnostics) -> String {
    let Some(Located { value: name, line }) = name else { return String::new() };
    let is_valid = name.len() <= 64
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    if !is_valid {
        let hint = "use up to 64 characters from a-z, 0-9 and -, starting with a letter";
        errors.add(line, format!("invalid {kind} name {name:?}"), hint);
    }
    name
}
