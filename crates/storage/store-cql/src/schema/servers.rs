//! Detects the server implementation, and checks the settings of each server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use scylla::cluster::Node;
use scylla::statement::{Consistency, Statement};

use super::{Schema, SchemaError, SchemaIssue};
use crate::routing::only;

const SCYLLA_SETTINGS: &str = "SELECT name, value FROM system.config";
const CASSANDRA_SETTINGS: &str = "SELECT name, value FROM system_views.settings";

/// The first ScyllaDB release that supports conditional writes in keyspaces with tablets.
const CONDITIONAL_TABLETS_SINCE: (u32, u32) = (2025, 4);

/// The server implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    /// Apache Cassandra 5.0 and later.
    Cassandra,
    /// ScyllaDB. Not every version supports conditional writes on tablets, so the conditional
    /// keyspace uses tablets only if the cluster enforces them.
    Scylla { tablets_enforced: bool },
}

/// The configuration of one server.
struct Settings(BTreeMap<String, Option<String>>);

impl Settings {
    /// ScyllaDB reports values as JSON, so strings are quoted.
    fn value(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_deref().map(|value| value.trim_matches('"'))
    }
}

impl Schema<'_> {
    /// Detects ScyllaDB by one of its system tables. The shard information that it sends on a new
    /// connection is not reliable, because `enable_shard_aware_drivers` can turn it off.
    ///
    /// # Errors
    /// Fails if the cluster does not respond.
    pub async fn is_scylladb(&self) -> Result<bool, SchemaError> {
        let query = "SELECT table_name FROM system_schema.tables \
                     WHERE keyspace_name = 'system_schema' AND table_name = 'scylla_tables'";
        Ok(!self.read::<(String,)>(query).await?.is_empty())
    }

    pub(super) async fn dialect(&self) -> Result<Dialect, SchemaError> {
        if !self.is_scylladb().await? {
            return Ok(Dialect::Cassandra);
        }
        let tablets_enforced =
            self.any_server_has("tablets_mode_for_new_keyspaces", "enforced").await?;
        Ok(Dialect::Scylla { tablets_enforced })
    }

    /// Returns an issue if ScyllaDB's settings would make it reject or break the keyspaces.
    pub(super) async fn check_keyspace_rules(
        &self,
        dialect: Dialect,
    ) -> Result<Option<SchemaIssue>, SchemaError> {
        let Dialect::Scylla { tablets_enforced } = dialect else { return Ok(None) };
        if tablets_enforced {
            let versions = self.read::<(String,)>("SELECT version FROM system.versions").await?;
            if let Some(issue) = versions.iter().find_map(|(it,)| check_enforced_tablets(it)) {
                return Ok(Some(issue));
            }
        }
        if !self.any_server_has("rf_rack_valid_keyspaces", "true").await? {
            return Ok(None);
        }
        let state = self.session.get_cluster_state();
        Ok(self.options.datacenters.iter().find_map(|(_, datacenter)| {
            let nodes = state.get_nodes_info().iter();
            let local = nodes.filter(|node| node.datacenter.as_ref() == Some(datacenter));
            let racks: BTreeSet<_> = local.map(|node| &node.rack).collect();
            check_racks(datacenter, racks.len(), self.options.replication_factor)
        }))
    }

    /// Checks each server for settings that could lose acknowledged writes or slow them down.
    pub(super) async fn check_servers(
        &self,
        dialect: Dialect,
    ) -> Result<Vec<SchemaIssue>, SchemaError> {
        let query = match dialect {
            Dialect::Cassandra => CASSANDRA_SETTINGS,
            Dialect::Scylla { .. } => SCYLLA_SETTINGS,
        };
        let mut issues = Vec::new();
        for (node, settings) in self.settings(query).await? {
            let server =
                format!("{} in {}", node.address, node.datacenter.as_deref().unwrap_or("?"));
            issues.extend(check_settings(dialect, &server, &settings));
        }
        Ok(issues)
    }

    pub(super) async fn any_server_has(
        &self,
        name: &str,
        value: &str,
    ) -> Result<bool, SchemaError> {
        let servers = self.settings(SCYLLA_SETTINGS).await?;
        Ok(servers.iter().any(|(_, settings)| settings.value(name) == Some(value)))
    }

    /// Reads the settings of every connected server.
    async fn settings(&self, query: &str) -> Result<Vec<(Arc<Node>, Settings)>, SchemaError> {
        let state = self.session.get_cluster_state();
        let mut servers = Vec::new();
        for node in state.get_nodes_info().iter().filter(|node| node.is_connected()) {
            let mut statement = Statement::new(query);
            statement.set_load_balancing_policy(Some(only(node)));
            statement.set_consistency(Consistency::One);
            let rows = self.read_with::<(String, Option<String>)>(statement, query).await?;
            servers.push((node.clone(), Settings(rows.into_iter().collect())));
        }
        Ok(servers)
    }
}

/// Checks one setting that is planned for the servers of a datacenter with this many racks.
#[must_use]
pub fn check_setting(
    is_scylladb: bool,
    name: &str,
    value: &str,
    datacenter: &str,
    racks: usize,
    copies: usize,
) -> Option<SchemaIssue> {
    if is_scylladb && (name, value) == ("rf_rack_valid_keyspaces", "true") {
        return check_racks(datacenter, racks, copies);
    }
    let dialect =
        if is_scylladb { Dialect::Scylla { tablets_enforced: false } } else { Dialect::Cassandra };
    let mut settings = BTreeMap::from([("commitlog_sync".to_owned(), Some("batch".to_owned()))]);
    settings.insert(name.to_owned(), Some(value.to_owned()));
    check_settings(dialect, &format!("in {datacenter}"), &Settings(settings)).pop()
}

fn check_settings(dialect: Dialect, server: &str, settings: &Settings) -> Vec<SchemaIssue> {
    let mut issues = Vec::new();
    let problem = match (dialect, settings.value("commitlog_sync")) {
        // ScyllaDB has no group mode, and treats every value other than `batch` as `periodic`.
        (_, Some("batch")) | (Dialect::Cassandra, Some("group")) => None,
        (_, Some(other)) => {
            Some(format!("has commitlog_sync: {other}: it confirms writes before they are on disk"))
        }
        (_, None) => Some(
            "does not report commitlog_sync: it may confirm writes before they are on disk".into(),
        ),
    };
    issues.extend(problem.map(|problem| SchemaIssue {
        problem: format!("server {server} {problem}"),
        hint: "set commitlog_sync: batch and restart the server".into(),
    }));
    if dialect == Dialect::Cassandra && settings.value("paxos_variant") == Some("v1") {
        issues.push(SchemaIssue {
            problem: format!(
                "server {server} has paxos_variant: v1: claims need twice the round trips"
            ),
            hint: "set paxos_variant: v2 on all servers".into(),
        });
    }
    issues
}

fn check_enforced_tablets(version: &str) -> Option<SchemaIssue> {
    let mut numbers = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    let release = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    (release < CONDITIONAL_TABLETS_SINCE).then(|| SchemaIssue {
        problem: format!(
            "the cluster enforces tablets, but ScyllaDB {version} does not support conditional \
             writes on them"
        ),
        hint: "set tablets_mode_for_new_keyspaces: enabled, or upgrade to 2025.4 or later".into(),
    })
}

/// With `rf_rack_valid_keyspaces`, the replication factor must be 1 or the number of racks.
fn check_racks(datacenter: &str, racks: usize, copies: usize) -> Option<SchemaIssue> {
    (copies != 1 && copies != racks).then(|| SchemaIssue {
        problem: format!(
            "the cluster has rf_rack_valid_keyspaces: true, and [store] replication_factor = {copies} differs \
             from the number of racks in datacenter {datacenter} ({racks})"
        ),
        hint: format!("spread the servers of each datacenter over exactly {copies} racks"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCYLLA: Dialect = Dialect::Scylla { tablets_enforced: false };

    fn issues(dialect: Dialect, pairs: &[(&str, &str)]) -> usize {
        let pairs = pairs.iter().map(|&(name, value)| (name.to_owned(), Some(value.to_owned())));
        check_settings(dialect, "a", &Settings(pairs.collect())).len()
    }

    #[test]
    fn a_server_that_confirms_before_syncing_is_reported() {
        assert_eq!(issues(SCYLLA, &[("commitlog_sync", "\"batch\"")]), 0);
        assert_eq!(issues(SCYLLA, &[("commitlog_sync", "\"periodic\"")]), 1);
        assert_eq!(issues(SCYLLA, &[("commitlog_sync", "\"group\"")]), 1);
        assert_eq!(issues(Dialect::Cassandra, &[("commitlog_sync", "group")]), 0);
        assert_eq!(issues(Dialect::Cassandra, &[("commitlog_sync", "periodic")]), 1);
    }

    #[test]
    fn a_missing_sync_setting_is_reported() {
        assert_eq!((issues(SCYLLA, &[]), issues(Dialect::Cassandra, &[])), (1, 1));
    }

    #[test]
    fn the_old_paxos_variant_is_reported_on_cassandra() {
        let settings = [("commitlog_sync", "batch"), ("paxos_variant", "v1")];
        assert_eq!((issues(SCYLLA, &settings), issues(Dialect::Cassandra, &settings)), (0, 1));
    }

    #[test]
    fn enforced_tablets_need_a_version_with_conditional_writes() {
        for old in ["6.2.3", "2025.1.14-0.20250612.abc", "2025.3.0", "unknown"] {
            assert!(check_enforced_tablets(old).is_some(), "{old}");
        }
        for new in ["2025.4.10", "2026.1.0~rc1-0.2026"] {
            assert_eq!(check_enforced_tablets(new), None);
        }
    }

    #[test]
    fn three_copies_need_three_racks_where_the_cluster_requires_it() {
        assert_eq!((check_racks("dc1", 3, 3), check_racks("dc1", 2, 1)), (None, None));
        assert!(check_racks("dc1", 1, 3).unwrap().hint.contains("exactly 3 racks"));
    }
}
