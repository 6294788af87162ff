//! The founding record: the ID of a mesh, and every setting of its world on which IDs or the
//! placement of stored data depend (decision 0040).
//!
//! The record is stored with the data. A start, a reload, a restore and `hearth doctor` compare
//! their world with it, because a world that differs would look for the data in the wrong place.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use wire::{RegionId, TenantId};

use crate::world::{Region, RegionState, Tenant, World, Zone};

/// Precedes the tenant in the name of an issuer's section.
const OF_TENANT: &str = " of tenant ";

/// The random ID that a mesh gets at its first start. A restore keeps it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshId(pub u64);

impl fmt::Display for MeshId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for MeshId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

/// The founding record of a mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    pub mesh_id: MeshId,
    /// Increases with every change, so that an outdated copy can be recognised.
    pub revision: u64,
    sections: Sections,
    /// The zone of each tenant whose erasure is purged. Only these tenants may leave the world.
    erased: BTreeMap<String, String>,
}

/// The recorded keys of each section of the world file, by its kind and name.
type Sections = BTreeMap<Kind, BTreeMap<String, Keys>>;
type Keys = BTreeMap<String, Value>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Region,
    Zone,
    Tenant,
    Issuer,
}

/// A recorded value, and the way in which it may change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Value {
    /// The value as it is written in the world file.
    Exactly(String),
    AtLeast(u16),
    Includes(Vec<String>),
    StartsWith(Vec<String>),
}

/// The error for a world that contradicts the founding record. It lists each key with the stored
/// value and the new one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the world differs from the founding record of the existing data: {}", .0.join("; "))]
pub struct FoundingMismatch(pub Vec<String>);

impl Founding {
    /// Returns the record of a mesh that starts with this world.
    #[must_use]
    pub fn new(mesh_id: MeshId, world: &World) -> Self {
        Self { mesh_id, ..Self::default() }.extended(world)
    }

    /// Checks that the world finds all data that was stored under this record.
    ///
    /// # Errors
    /// Returns every key that has changed in a way that the data does not allow.
    pub fn check(&self, world: &World) -> Result<(), FoundingMismatch> {
        let (new, mut differences) = (sections(world, None), Vec::new());
        for (kind, stored) in &self.sections {
            let new = &new[kind];
            for (name, keys) in stored {
                let replacement =
                    || replacing_issuer(name, stored, new).filter(|_| *kind == Kind::Issuer);
                if let Some(new_keys) = new.get(name).or_else(replacement) {
                    let changes = changes(keys, new_keys);
                    differences.extend(changes.map(|change| format!("{kind} {name}: {change}")));
                } else if !self.may_remove(*kind, name) {
                    let added = new.keys().filter(|it| !stored.contains_key(*it));
                    let added: Vec<_> = added.map(|it| format!("{it:?}")).collect();
                    let new = if added.is_empty() { "missing".into() } else { added.join(" or ") };
                    let hint = removal_hint(*kind, name);
                    differences.push(format!(
                        "{kind} {name}: `name` was {name:?} and is now {new} ({hint})"
                    ));
                }
            }
        }
        for (name, zone) in &self.erased {
            let new = new[&Kind::Tenant].get(name).map(|keys| &keys["zone"]);
            if let Some(new) = new.filter(|new| **new != Value::exactly(zone)) {
                differences.push(format!(
                    "tenant {name}: `zone` was {zone:?} and is now {new} (the name of an erased \
                     tenant cannot be used again)"
                ));
            }
        }
        if differences.is_empty() { Ok(()) } else { Err(FoundingMismatch(differences)) }
    }

    fn may_remove(&self, kind: Kind, name: &str) -> bool {
        match kind {
            Kind::Region | Kind::Zone => false,
            Kind::Tenant => self.erased.contains_key(name),
            Kind::Issuer => true,
        }
    }

    /// Allows the removal of a tenant whose erasure is purged.
    pub fn mark_erased(&mut self, world: &World, tenant: &TenantId) {
        let Some(zone) = world.zone_of(tenant) else { return };
        let is_new = self.erased.insert(tenant.to_string(), zone.name.clone()).is_none();
        self.revision += u64::from(is_new);
    }

    /// Returns whether any tenant may be removed.
    #[must_use]
    pub fn has_erasures(&self) -> bool {
        !self.erased.is_empty()
    }

    /// Allows the same removals of tenants as another record.
    pub fn adopt_erasures(&mut self, other: &Self) {
        self.erased.clone_from(&other.erased);
    }

    /// Returns the tenants that may have data in a zone.
    #[must_use]
    pub fn unerased_tenants(&self, zone: &str) -> Vec<&str> {
        let (all, zone) = (self.sections.get(&Kind::Tenant), Value::exactly(zone));
        let in_zone = all.into_iter().flatten().filter(|(_, keys)| keys.get("zone") == Some(&zone));
        let names = in_zone.map(|(name, _)| name.as_str());
        names.filter(|name| !self.erased.contains_key(*name)).collect()
    }

    /// Requires the tenants again whose data returns with an older backup or copy of a zone.
    pub fn restore_tenants(&mut self, backup: &Self, zone: &str) {
        for name in backup.unerased_tenants(zone) {
            if self.erased.remove(name).is_some() {
                let keys = backup.sections[&Kind::Tenant][name].clone();
                self.sections.entry(Kind::Tenant).or_default().insert(name.to_owned(), keys);
                self.revision += 1;
            }
        }
    }

    /// Returns the record with the additions of a world that has passed [`Founding::check`].
    #[must_use]
    pub fn extended(&self, world: &World) -> Self {
        // A region stores nothing of its own until it is active, and its addition can be cancelled.
        let regions = self.sections.get(&Kind::Region);
        let is_new = |region: &&Region| !regions.is_some_and(|it| it.contains_key(&region.name));
        let joining = world.regions.iter().find(|region| region.state == RegionState::Joining);
        let mut sections = sections(world, joining.filter(is_new).map(|region| region.id));
        // A point of presence never stores anything, so it can be renamed or removed.
        let has_cores = |name: &str| world.region_by_name(name).is_none_or(|it| it.cores > 0);
        sections.entry(Kind::Region).or_default().retain(|name, _| has_cores(name));
        let revision = self.revision + u64::from(sections != self.sections);
        Self { mesh_id: self.mesh_id, revision, sections, erased: self.erased.clone() }
    }

    /// Returns the record without the tenants whose data the region may not store.
    #[must_use]
    pub fn for_region(&self, world: &World, region: RegionId) -> Self {
        let mut tenants = world.current_tenants();
        tenants.retain(|tenant| world.zones_of(region).any(|zone| zone.id == tenant.zone));
        let mut sections = tenant_sections(world, &tenants);
        for (kind, section) in &self.sections {
            sections.entry(*kind).or_insert_with(|| section.clone());
        }
        let mut copy = Self { sections, erased: self.erased.clone(), ..*self };
        copy.erased.retain(|_, name| world.zones_of(region).any(|zone| zone.name == *name));
        copy
    }

    /// Returns a checksum with which a damaged copy can be detected.
    #[must_use]
    pub fn checksum(&self) -> u64 {
        crate::world::digest(self)
    }
}

/// Returns an issuer that was added to the tenant of a removed one. It usually serves the same users
/// under another URL or other required claims.
fn replacing_issuer<'a>(
    removed: &str,
    stored: &BTreeMap<String, Keys>,
    new: &'a BTreeMap<String, Keys>,
) -> Option<&'a Keys> {
    let of_tenant = &removed[removed.find(OF_TENANT)?..];
    let added =
        new.iter().filter(|(name, _)| name.ends_with(of_tenant) && !stored.contains_key(*name));
    added.map(|(_, keys)| keys).min_by_key(|keys| **keys != stored[removed])
}

fn changes(stored: &Keys, new: &Keys) -> impl Iterator<Item = String> {
    stored.iter().filter_map(|(key, stored)| {
        let new = new.get(key);
        if new.is_some_and(|new| stored.allows(new)) {
            return None;
        }
        let new = new.map_or_else(|| "not".to_owned(), ToString::to_string);
        Some(format!("`{key}` was {stored} and is now {new} ({})", hint(key, stored)))
    })
}

fn removal_hint(kind: Kind, name: &str) -> String {
    if kind != Kind::Tenant {
        return format!("a {kind} cannot be renamed or removed, so put it back");
    }
    format!(
        "a tenant cannot be renamed, and can be removed only once its erasure is purged, so put it \
         back; to destroy its data, run `hearth admin tenant erase {name}` and `hearth admin purge`"
    )
}

fn hint(key: &str, stored: &Value) -> String {
    if let Some(source) = key.strip_prefix("founding_") {
        return format!("it defaults to `{source}`; to add {source}, set {key} = {stored}");
    }
    let hint = match stored {
        Value::Exactly(_) if key.starts_with("user_") => {
            "its users would get other IDs and lose their conversations; if that is intended, \
             apply a world without this issuer first"
        }
        Value::Exactly(_) => "it cannot change, so restore the stored value",
        Value::AtLeast(_) => "it can only increase",
        Value::Includes(_) | Value::StartsWith(_) => "you can only append to it",
    };
    hint.to_owned()
}

fn sections(world: &World, omitted: Option<RegionId>) -> Sections {
    let regions = world.regions.iter().chain(&world.retired).filter(|it| Some(it.id) != omitted);
    let regions = regions.map(|region| (region.name.clone(), region_keys(world, region)));
    let zones = world.zones.iter().map(|zone| (zone.name.clone(), zone_keys(world, zone, omitted)));
    let mut sections = tenant_sections(world, &world.current_tenants());
    sections.extend([(Kind::Region, regions.collect()), (Kind::Zone, zones.collect())]);
    sections
}

fn region_keys(world: &World, region: &Region) -> Keys {
    let mut keys = Keys::from([("id".into(), Value::exactly(region.id.0))]);
    if region.state == RegionState::Retired {
        keys.insert("state".into(), Value::exactly(region.state.name()));
        keys.insert("successors".into(), Value::StartsWith(names(world, &region.successors)));
    }
    keys
}

fn zone_keys(world: &World, zone: &Zone, omitted: Option<RegionId>) -> Keys {
    let mut regions: Vec<_> = zone.homes().filter(|region| Some(*region) != omitted).collect();
    regions.sort_unstable();
    Keys::from([
        ("id".into(), Value::exactly(zone.id.0)),
        ("regions".into(), Value::Includes(names(world, &regions))),
        ("shards".into(), Value::AtLeast(zone.max_shards())),
        ("founding_regions".into(), Value::exactly(names(world, &zone.founding_regions))),
        ("founding_shards".into(), Value::exactly(zone.founding_shards)),
        ("encryption".into(), Value::exactly(if zone.is_encrypted { "on" } else { "off" })),
    ])
}

fn tenant_sections(world: &World, tenants: &[Tenant]) -> Sections {
    let (mut zones, mut issuers) = (BTreeMap::new(), BTreeMap::new());
    for tenant in tenants {
        let zone = world.zone(tenant.zone).map_or("", |zone| &zone.name);
        zones.insert(tenant.id.to_string(), Keys::from([("zone".into(), Value::exactly(zone))]));
        for provider in &tenant.providers {
            let keys = Keys::from([
                ("user_claim".into(), Value::exactly(&provider.user_claim)),
                ("user_prefix".into(), Value::exactly(&provider.user_prefix)),
            ]);
            // A tenant can list one URL several times, with different required claims.
            let claims = Some(&provider.require).filter(|claims| !claims.is_empty());
            let claims = claims.map(|claims| format!(" for {claims:?}")).unwrap_or_default();
            issuers.insert(format!("{}{claims}{OF_TENANT}{}", provider.issuer, tenant.id), keys);
        }
    }
    Sections::from([(Kind::Tenant, zones), (Kind::Issuer, issuers)])
}

fn names(world: &World, regions: &[RegionId]) -> Vec<String> {
    regions.iter().map(|region| world.region_name(*region)).collect()
}

impl Value {
    fn exactly(value: impl fmt::Debug) -> Self {
        Self::Exactly(format!("{value:?}"))
    }

    fn allows(&self, new: &Self) -> bool {
        match (self, new) {
            (Self::AtLeast(stored), Self::AtLeast(new)) => new >= stored,
            (Self::Includes(stored), Self::Includes(new)) => {
                stored.iter().all(|name| new.contains(name))
            }
            (Self::StartsWith(stored), Self::StartsWith(new)) => new.starts_with(stored),
            (stored, new) => stored == new,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exactly(text) => f.write_str(text),
            Self::AtLeast(number) => write!(f, "{number}"),
            Self::Includes(names) | Self::StartsWith(names) => write!(f, "{names:?}"),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Region => "region",
            Self::Zone => "zone",
            Self::Tenant => "tenant",
            Self::Issuer => "issuer",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOURTH: RegionId = RegionId(4);

    fn founded() -> Founding {
        Founding::new(MeshId(7), &World::default_world())
    }

    fn with_fourth_region(state: RegionState) -> World {
        let mut world = World::default_world();
        world.regions.push(Region { id: FOURTH, name: "new".into(), ..world.regions[0].clone() });
        world.zones[0].regions.push(FOURTH);
        world.with_state(FOURTH, state).unwrap()
    }

    #[test]
    fn shards_that_were_added_cannot_be_removed_again() {
        let (first, mut grown) = (World::default_world(), World::default_world());
        grown.zones[0].shards = 8;
        assert_eq!(founded().check(&grown), Ok(()));
        assert_eq!(founded().extended(&first), founded());
        let record = founded().extended(&grown);
        assert_eq!((record.mesh_id, record.revision), (MeshId(7), 2));
        let error = record.check(&first).unwrap_err().to_string();
        assert!(error.contains("zone global: `shards` was 8 and is now 4"), "{error}");
    }

    #[test]
    fn a_tenant_can_be_removed_only_while_no_data_of_it_exists() {
        let (world, mut without) = (World::default_world(), World::default_world());
        let (tenant, mut record) = (without.tenants.remove(1).id, founded());
        let error = record.check(&without).unwrap_err().to_string();
        assert!(error.contains("hearth admin tenant erase demo-eu"), "{error}");
        record.mark_erased(&world, &tenant);
        assert_eq!(record.check(&without), Ok(()));

        let (mut record, mut moved) = (record.extended(&without), world.clone());
        assert_eq!(record.check(&world), Ok(()), "a node may restart during the roll-out");
        moved.tenants[1].zone = world.zones[0].id;
        assert!(record.check(&moved).is_err());
        record.restore_tenants(&founded(), "global");
        assert_eq!(record.check(&without), Ok(()));
        record.restore_tenants(&founded(), "eu");
        assert!(record.check(&without).is_err());
    }

    #[test]
    fn a_region_is_permanent_once_it_has_been_active() {
        let [joining, active] = [RegionState::Joining, RegionState::Active].map(with_fourth_region);
        assert_eq!(founded().extended(&joining), founded());
        let record = founded().extended(&active);
        assert_eq!(record.check(&joining), Ok(()), "a node may restart during the roll-out");
        assert!(record.extended(&joining).check(&World::default_world()).is_err());
    }

    #[test]
    fn a_retired_region_cannot_return_or_change_its_successor() {
        let mut retired = with_fourth_region(RegionState::Retired);
        let record = founded().extended(&retired);
        let error = |world: &World| record.check(world).unwrap_err().to_string();
        assert!(error(&with_fourth_region(RegionState::Active)).contains("`state`"));
        retired.retired[0].successors.push(RegionId(1));
        assert_eq!(record.check(&retired), Ok(()));
        retired.retired[0].successors.reverse();
        assert!(error(&retired).contains("`successors`"));
    }

    #[test]
    fn the_user_ids_of_an_issuer_can_change_only_after_it_was_removed() {
        let with = |claim: &str| {
            let issuer = format!("url = 'https://id'\ntenant = 'demo'\nuser_claim = '{claim}'");
            World::parse(&format!("{}\n[[issuer]]\n{issuer}", crate::world::SHIPPED[0].1)).unwrap()
        };
        let (record, without) = (founded().extended(&with("sub")), World::default_world());
        assert!(record.check(&with("email")).is_err());
        for claim in ["sub", "email"] {
            let mut moved = with(claim);
            moved.tenants[0].providers[0].issuer = "https://moved".into();
            assert_eq!(record.check(&moved).is_ok(), claim == "sub");
        }
        assert_eq!(record.check(&without), Ok(()));
        assert_eq!(record.extended(&without).check(&with("email")), Ok(()));
    }
}
