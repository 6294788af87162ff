//! Compares a keyspace's replication settings with the configuration.
//!
//! A suggested fix never removes a replica, because the configuration may be the part that is
//! wrong.

use std::collections::{BTreeMap, BTreeSet};

use wire::{RegionId, ZoneId};

use super::{Dialect, Schema, SchemaError, SchemaIssue, TABLET_REPAIR};
use super::{keyspaces, missing, zone_datacenters};

const STRATEGY: &str = "org.apache.cassandra.locator.NetworkTopologyStrategy";

/// Replication factor by datacenter.
pub(super) type Copies = BTreeMap<String, usize>;

/// The racks of each datacenter, starting with those that hold replicas. Empty unless the keyspace
/// has rack lists, for which ScyllaDB rejects a different numeric replication factor.
pub(super) type Racks = BTreeMap<String, Vec<String>>;

impl Schema<'_> {
    /// Returns each keyspace of a zone that is replicated to a datacenter outside the zone, with
    /// that datacenter and its region, if it has one.
    ///
    /// # Errors
    /// Fails if the cluster's schema cannot be read.
    pub async fn foreign_replicas(
        &self,
        zone: ZoneId,
    ) -> Result<Vec<(String, String, Option<RegionId>)>, SchemaError> {
        let allowed = zone_datacenters(self.options, zone);
        let mut foreign = Vec::new();
        for keyspace in <[String; 2]>::from(keyspaces(self.options, zone)) {
            for (datacenter, copies) in self.replication(&keyspace).await?.unwrap_or_default() {
                if datacenter != "class" && copies != "0" && !allowed.contains(&*datacenter) {
                    let mut known = self.options.datacenters.iter();
                    let region = known.find(|(_, name)| *name == datacenter).map(|(id, _)| *id);
                    foreign.push((keyspace.clone(), datacenter, region));
                }
            }
        }
        Ok(foreign)
    }

    pub(super) async fn replication(
        &self,
        keyspace: &str,
    ) -> Result<Option<BTreeMap<String, String>>, SchemaError> {
        let query = format!(
            "SELECT replication FROM system_schema.keyspaces WHERE keyspace_name = '{keyspace}'"
        );
        let found: Vec<(BTreeMap<String, String>,)> = self.read(&query).await?;
        Ok(found.into_iter().next().map(|(settings,)| settings))
    }

    pub(super) async fn racks(&self, keyspace: &str) -> Result<Racks, SchemaError> {
        let query = format!(
            "SELECT replication_v2 FROM system_schema.keyspaces WHERE keyspace_name = '{keyspace}'"
        );
        let settings = match self.read::<(Option<BTreeMap<String, String>>,)>(&query).await {
            // Only ScyllaDB 2026.1 and later have this column.
            Err(SchemaError::Rejected { .. }) => None,
            rows => rows?.pop().and_then(|(settings,)| settings),
        };
        let state = self.session.get_cluster_state();
        let nodes = state.get_nodes_info().iter();
        let servers = nodes.filter_map(|node| node.datacenter.clone().zip(node.rack.clone()));
        Ok(settings.map_or_else(Racks::new, |settings| parse_racks(&settings, servers.collect())))
    }

    pub(super) async fn check_replication(
        &self,
        dialect: Dialect,
        zone: ZoneId,
        keyspace: &str,
    ) -> Result<Option<SchemaIssue>, SchemaError> {
        let Some(mut actual) = self.replication(keyspace).await? else {
            return Ok(Some(missing(format!("keyspace {keyspace} does not exist"))));
        };
        let racks = Box::pin(self.racks(keyspace)).await?;
        let keyspace = format!("keyspace {keyspace} of zone {}", zone.0);
        let class = actual.remove("class").unwrap_or_default();
        if class != STRATEGY {
            return Ok(Some(SchemaIssue {
                problem: format!("{keyspace} uses the replication strategy {class}"),
                hint: "Hearth did not create this keyspace: set a unique [store] prefix".into(),
            }));
        }
        let (mut actual, mut configured) = (parse_copies(actual), self.configured_copies(zone));
        // This node does not rely on the datacenter of another region that is joining or leaving.
        let standby = self.options.standby.filter(|region| *region != self.options.region);
        if let Some(datacenter) = standby.and_then(|region| self.options.datacenter(region))
            && configured.remove(datacenter).is_some()
        {
            actual.remove(datacenter);
        }
        if let Some(change) = Box::pin(self.region_change(zone)).await?.filter(|it| !it.in_service)
        {
            if configured.contains_key(&change.datacenter) {
                return Ok(Some(SchemaIssue {
                    problem: format!(
                        "{keyspace} is not in service in datacenter {}",
                        change.datacenter
                    ),
                    hint:
                        "repeat `hearth region add` or `hearth region remove` to see the next step"
                            .into(),
                }));
            }
            actual.remove(&change.datacenter);
        }
        Ok(difference(dialect, &keyspace, &actual, &configured, &racks))
    }

    pub(super) fn configured_copies(&self, zone: ZoneId) -> Copies {
        let datacenters = zone_datacenters(self.options, zone).into_iter();
        datacenters.map(|name| (name.to_owned(), self.options.replication_factor)).collect()
    }
}

/// Omits datacenters without replicas, which ScyllaDB may keep listing.
pub(super) fn parse_copies(settings: BTreeMap<String, String>) -> Copies {
    let listed = settings.into_iter().filter(|(key, value)| key != "class" && value != "0");
    listed.map(|(datacenter, copies)| (datacenter, copies.parse().unwrap_or_default())).collect()
}

/// `settings` has the key `DC:INDEX` for each listed rack, and `DC` for a numeric factor. `servers`
/// has the datacenter and rack of each server.
fn parse_racks(settings: &BTreeMap<String, String>, servers: BTreeSet<(String, String)>) -> Racks {
    let listed = settings.iter().filter(|(_, rack)| !rack.is_empty());
    let listed =
        listed.filter_map(|(key, rack)| Some((key.split_once(':')?.0.to_owned(), rack.clone())));
    let mut racks = Racks::new();
    for (datacenter, rack) in listed.chain(servers).filter(|(it, _)| !settings.contains_key(it)) {
        let known = racks.entry(datacenter).or_default();
        if !known.contains(&rack) {
            known.push(rack);
        }
    }
    racks
}

pub(super) fn alter_keyspace(name: &str, copies: &Copies, racks: &Racks) -> String {
    let entry = |(datacenter, &n): (&String, &usize)| {
        // With too few racks, the number makes the server report that.
        match racks.get(datacenter).and_then(|racks| racks.get(..n)) {
            Some(racks) if n > 0 => format!("'{datacenter}': ['{}']", racks.join("', '")),
            _ => format!("'{datacenter}': {n}"),
        }
    };
    format!(
        "ALTER KEYSPACE {name} WITH replication = {{'class': 'NetworkTopologyStrategy', {}}}",
        copies.iter().map(entry).collect::<Vec<_>>().join(", ")
    )
}

fn difference(
    dialect: Dialect,
    keyspace: &str,
    actual: &Copies,
    configured: &Copies,
    racks: &Racks,
) -> Option<SchemaIssue> {
    if actual == configured {
        return None;
    }
    let problem = format!(
        "{keyspace} has copies in {{{}}}, but the configuration specifies {{{}}}",
        format_copies(actual),
        format_copies(configured)
    );
    let match_existing = "set [store] replication_factor and datacenters, and the zone's regions in the \
        world file, to the values the keyspace was created with";
    let removes_replicas =
        actual.iter().any(|(name, copies)| configured.get(name).is_none_or(|it| it < copies));
    let hint = if !actual.keys().eq(configured.keys()) {
        format!("{match_existing}. To add or remove a region, see docs/guides/regions.md")
    } else if removes_replicas {
        format!("{match_existing}. To remove copies permanently, see docs/guides/database.md")
    } else {
        let name = keyspace.split(' ').nth(1).unwrap_or_default();
        let statements: Vec<_> = replication_steps(dialect, actual, configured)
            .iter()
            .map(|copies| alter_keyspace(name, copies, racks))
            .collect();
        let repair = match dialect {
            Dialect::Cassandra => "nodetool repair --full on every server".to_owned(),
            // `nodetool repair` skips keyspaces that use tablets.
            Dialect::Scylla { .. } => {
                format!("nodetool repair on every server and {TABLET_REPAIR}")
            }
        };
        format!(
            "{match_existing}. Or, to add copies: stop all cores, run {}, run {repair}, and \
             restart the cores",
            statements.join(", then ")
        )
    };
    Some(SchemaIssue { problem, hint })
}

/// Returns the replication settings to apply in turn. With tablets, ScyllaDB accepts only a change
/// of one replica in one datacenter per statement.
fn replication_steps(dialect: Dialect, actual: &Copies, configured: &Copies) -> Vec<Copies> {
    if dialect == Dialect::Cassandra {
        return vec![configured.clone()];
    }
    let (mut current, mut steps) = (actual.clone(), Vec::new());
    for (datacenter, &target) in configured {
        for copies in actual.get(datacenter).map_or(1, |copies| copies + 1)..=target {
            current.insert(datacenter.clone(), copies);
            steps.push(current.clone());
        }
    }
    steps
}

fn format_copies(copies: &Copies) -> String {
    let entries: Vec<_> = copies.iter().map(|(name, n)| format!("'{name}': {n}")).collect();
    entries.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint(
        dialect: Dialect,
        actual: &[(&str, usize)],
        configured: &[(&str, usize)],
    ) -> Option<String> {
        let copies = |entries: &[(&str, usize)]| -> Copies {
            entries.iter().map(|(name, copies)| ((*name).to_owned(), *copies)).collect()
        };
        difference(
            dialect,
            "keyspace z_1 of zone 1",
            &copies(actual),
            &copies(configured),
            &Racks::new(),
        )
        .map(|issue| issue.hint)
    }

    #[test]
    fn a_suggested_fix_never_removes_a_replica() {
        let actual = [("dc1", 2), ("dc2", 2)];
        assert_eq!(hint(Dialect::Cassandra, &actual, &actual), None);
        for fewer in [&[("dc1", 2)][..], &[("dc1", 2), ("dc2", 1)], &[("dc1", 2), ("dc3", 2)]] {
            let hint = hint(Dialect::Cassandra, &actual, fewer).unwrap();
            assert!(hint.contains("was created with") && !hint.contains("ALTER"), "{hint}");
        }
        let more = hint(Dialect::Cassandra, &actual, &[("dc1", 3), ("dc2", 3)]).unwrap();
        assert!(more.contains("ALTER KEYSPACE z_1 WITH") && more.contains("'dc2': 3"), "{more}");
        let wider = hint(Dialect::Cassandra, &actual[..1], &actual).unwrap();
        assert!(wider.contains("regions.md") && !wider.contains("ALTER"), "{wider}");
    }

    #[test]
    fn a_keyspace_with_rack_lists_keeps_its_racks_and_gains_unused_ones() {
        let pair = |(a, b): (&str, &str)| (a.to_owned(), b.to_owned());
        let settings = [("class", STRATEGY), ("a:0", "r2"), ("b", "1")].map(pair).into();
        let servers = [("a", "r1"), ("a", "r2"), ("b", "r1"), ("c", "r1"), ("d", "r1")];
        let racks = parse_racks(&settings, servers.map(pair).into());
        let copies = [("a", 2), ("b", 1), ("c", 1), ("d", 0)].map(|(dc, n)| (dc.to_owned(), n));
        let alter = alter_keyspace("k", &copies.into(), &racks);
        assert!(alter.ends_with("'a': ['r2', 'r1'], 'b': 1, 'c': ['r1'], 'd': 0}"), "{alter}");
    }

    #[test]
    fn scylladb_is_given_one_replica_at_a_time_and_both_repair_commands() {
        let scylla = Dialect::Scylla { tablets_enforced: false };
        let hint = hint(scylla, &[("a", 1), ("b", 1)], &[("a", 2), ("b", 3)]).unwrap();
        let steps: Vec<_> = hint
            .split("'NetworkTopologyStrategy', ")
            .skip(1)
            .map(|rest| rest.split('}').next().unwrap())
            .collect();
        assert_eq!(steps, ["'a': 2, 'b': 1", "'a': 2, 'b': 2", "'a': 2, 'b': 3"]);
        assert!(hint.contains("nodetool repair") && hint.contains("nodetool cluster repair"));
    }
}
