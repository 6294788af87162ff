//! Compares a keyspace's replication settings with the configuration.
//!
//! A suggested fix never removes a replica, because the configuration may be the part that is
//! wrong.

use std::collections::BTreeMap;

use wire::ZoneId;

use super::{Schema, SchemaError, SchemaIssue, missing, zone_datacenters};

const STRATEGY: &str = "org.apache.cassandra.locator.NetworkTopologyStrategy";

/// Replication factor by datacenter.
type Copies = BTreeMap<String, usize>;

impl Schema<'_> {
    pub(super) async fn check_replication(
        &self,
        zone: ZoneId,
        keyspace: &str,
    ) -> Result<Option<SchemaIssue>, SchemaError> {
        let query = format!(
            "SELECT replication FROM system_schema.keyspaces WHERE keyspace_name = '{keyspace}'"
        );
        let found: Vec<(BTreeMap<String, String>,)> = self.read(&query).await?;
        let Some((mut actual,)) = found.into_iter().next() else {
            return Ok(Some(missing(format!("keyspace {keyspace} does not exist"))));
        };
        let keyspace = format!("keyspace {keyspace} of zone {}", zone.0);
        let class = actual.remove("class").unwrap_or_default();
        if class != STRATEGY {
            return Ok(Some(SchemaIssue {
                problem: format!("{keyspace} uses the replication strategy {class}"),
                hint: "Hearth did not create this keyspace: set a unique [store] prefix".into(),
            }));
        }
        let actual = actual
            .into_iter()
            .map(|(datacenter, copies)| (datacenter, copies.parse().unwrap_or_default()))
            .collect();
        let configured = zone_datacenters(self.options, zone);
        let configured =
            configured.into_iter().map(|name| (name.to_owned(), self.options.copies)).collect();
        Ok(difference(&keyspace, &actual, &configured))
    }
}

fn difference(keyspace: &str, actual: &Copies, configured: &Copies) -> Option<SchemaIssue> {
    if actual == configured {
        return None;
    }
    let problem = format!(
        "{keyspace} has copies in {{{}}}, but the configuration specifies {{{}}}",
        format_copies(actual),
        format_copies(configured)
    );
    let match_existing = "set [store] copies and datacenters, and the zone's regions in the \
        world file, to the values the keyspace was created with";
    let removes_replicas =
        actual.iter().any(|(name, copies)| configured.get(name).is_none_or(|it| it < copies));
    let hint = if removes_replicas {
        format!("{match_existing}. To remove copies permanently, see docs/guides/database.md")
    } else {
        let name = keyspace.split(' ').nth(1).unwrap_or_default();
        format!(
            "{match_existing}. Or, to add copies: stop all cores, run ALTER KEYSPACE {name} WITH \
             replication = {{'class': 'NetworkTopologyStrategy', {}}}, run a full repair, \
             and restart the cores",
            format_copies(configured)
        )
    };
    Some(SchemaIssue { problem, hint })
}

fn format_copies(copies: &Copies) -> String {
    let entries: Vec<_> = copies.iter().map(|(name, n)| format!("'{name}': {n}")).collect();
    entries.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint(actual: &[(&str, usize)], configured: &[(&str, usize)]) -> Option<String> {
        let copies = |entries: &[(&str, usize)]| -> Copies {
            entries.iter().map(|(name, copies)| ((*name).to_owned(), *copies)).collect()
        };
        difference("keyspace z_1 of zone 1", &copies(actual), &copies(configured))
            .map(|issue| issue.hint)
    }

    #[test]
    fn a_suggested_fix_never_removes_a_replica() {
        let actual = [("dc1", 2), ("dc2", 2)];
        assert_eq!(hint(&actual, &actual), None);
        for fewer in [&[("dc1", 2)][..], &[("dc1", 2), ("dc2", 1)], &[("dc1", 2), ("dc3", 2)]] {
            let hint = hint(&actual, fewer).unwrap();
            assert!(hint.contains("was created with") && !hint.contains("ALTER"), "{hint}");
        }
        let more = hint(&actual, &[("dc1", 2), ("dc2", 2), ("dc3", 2)]).unwrap();
        assert!(more.contains("ALTER KEYSPACE z_1 WITH") && more.contains("'dc3': 2"), "{more}");
    }
}
