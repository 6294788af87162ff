//! Schema migrations.
//!
//! Every statement is idempotent, and a version is recorded in `schema_version` after all of its
//! statements. The next run therefore completes an interrupted one, and there is no lock to clear.
//!
//! The table also has the zone's [stamps](wire::version), as negative numbers, because releases
//! 0.2.0 and 0.3.0 reject a zone by its lowest row.

use std::sync::Arc;

use scylla::cluster::Node;
use scylla::statement::Statement;
use wire::ZoneId;

use super::{
    Dialect, FIRST, RETRY_PAUSE, Schema, SchemaError, SchemaIssue, Step, keyspaces, schema_error,
};
use crate::ScyllaOptions;
use crate::routing::only;

pub(super) type Migration = fn(&ScyllaOptions, Dialect, ZoneId) -> Vec<String>;

/// The versions after [`FIRST`], in order. Only append to this list.
pub(super) const MIGRATIONS: &[Migration] = &[stamp::<4_000>];

pub(super) const NEWEST: i32 = FIRST + MIGRATIONS.len() as i32;

/// A table that a concurrent run has just created is briefly unknown to some of its replicas.
const ATTEMPTS: u32 = 5;

fn stamp<const STAMP: u32>(options: &ScyllaOptions, _: Dialect, zone: ZoneId) -> Vec<String> {
    let (_, z) = keyspaces(options, zone);
    vec![format!("INSERT INTO {z}.schema_version (version) VALUES (-{STAMP})")]
}

pub(super) fn steps(
    migrations: &[Migration],
    options: &ScyllaOptions,
    dialect: Dialect,
    zone: ZoneId,
) -> Vec<Step> {
    let step = |(version, migration): (i32, &Migration)| Step {
        zone,
        version,
        statements: migration(options, dialect, zone),
    };
    (FIRST + 1..).zip(migrations).map(step).collect()
}

impl Schema<'_> {
    /// Executes the missing steps and returns them. Several processes may call this concurrently.
    /// A dropped future leaves the schema partly applied, and the next call completes it.
    ///
    /// # Errors
    /// Fails if the cluster does not execute a statement.
    pub async fn apply(&self) -> Result<Vec<Step>, SchemaError> {
        let (mut applied, mut attempt) = (Vec::new(), 1);
        while let Err(error) = Box::pin(self.apply_missing(&mut applied)).await {
            let may_pass =
                matches!(error, SchemaError::Cluster { .. } | SchemaError::Rejected { .. });
            if !may_pass || attempt == ATTEMPTS {
                return Err(error);
            }
            attempt += 1;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Ok(applied)
    }

    async fn apply_missing(&self, applied: &mut Vec<Step>) -> Result<(), SchemaError> {
        let dialect = self.dialect().await?;
        for step in self.plan().await? {
            for statement in &step.statements {
                self.change(dialect, statement).await?;
            }
            let ((_, z), version) = (keyspaces(self.options, step.zone), step.version);
            self.execute(&format!("INSERT INTO {z}.schema_version (version) VALUES ({version})"))
                .await?;
            applied.push(step);
        }
        Ok(())
    }

    /// Executes a schema change and waits until the servers agree on the schema.
    ///
    /// Two Cassandra servers that create the same table concurrently give it different IDs, which
    /// needs a manual repair (CASSANDRA-10699). Every process therefore sends that statement to
    /// the same server. ScyllaDB orders the changes with Raft.
    pub(super) async fn change(&self, dialect: Dialect, text: &str) -> Result<(), SchemaError> {
        let mut statement = Statement::new(text);
        if dialect == Dialect::Cassandra {
            let state = self.session.get_cluster_state();
            let is_ours = |node: &&Arc<Node>| {
                self.options.datacenters.iter().any(|(_, it)| node.datacenter.as_ref() == Some(it))
            };
            let servers = state.get_nodes_info().iter().filter(is_ours);
            let servers = servers.map(|node| (node.host_id, node.is_connected(), node));
            match coordinator(text, servers) {
                Some((true, node)) => statement.set_load_balancing_policy(Some(only(node))),
                Some((false, node)) => {
                    return Err(SchemaError::Datacenters(SchemaIssue {
                        problem: format!("server {} is unreachable", node.address),
                        hint: "start it or remove it from the cluster: it creates all tables"
                            .into(),
                    }));
                }
                None => {}
            }
        }
        let result = self.session.query_unpaged(statement, ()).await;
        result.map_err(|source| schema_error(text, source))?;
        // The driver does not wait by itself if another process has already made the change.
        let agreed = self.session.await_schema_agreement().await;
        agreed.map(drop).map_err(|source| schema_error(text, source.into()))
    }
}

/// Chooses the server for a statement from `(host ID, is_connected, server)`, and returns whether it
/// is connected. For a creation, the choice must not depend on what this process can reach.
fn coordinator<I: Ord, S>(
    statement: &str,
    servers: impl Iterator<Item = (I, bool, S)>,
) -> Option<(bool, S)> {
    let is_creation = statement.starts_with("CREATE ");
    let eligible = servers.filter(|(_, is_connected, _)| *is_connected || is_creation);
    eligible.min_by(|a, b| a.0.cmp(&b.0)).map(|(_, is_connected, server)| (is_connected, server))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_of_a_partition_choose_the_same_server_to_create_a_table() {
        let near = [(2, false, "b"), (1, true, "a")];
        let far = [(2, true, "b"), (1, false, "a")];
        let create = "CREATE TABLE IF NOT EXISTS t";
        assert_eq!(coordinator(create, near.into_iter()), Some((true, "a")));
        assert_eq!(coordinator(create, far.into_iter()), Some((false, "a")));
        assert_eq!(coordinator("ALTER KEYSPACE k", far.into_iter()), Some((true, "b")));
    }
}
