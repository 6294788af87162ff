//! The statements with which `hearth upkeep` purges a zone.

use std::sync::Arc;

use scylla::cluster::Node;
use scylla::statement::{Consistency, Statement};
use wire::ZoneId;

use super::replication::parse_copies;
use super::tables::{CLAIM_COMMENT, CLAIM_SECS, Grace, row_table_graces};
use super::{Schema, SchemaError, keyspaces};
use crate::routing::only;

/// Part of ScyllaDB's REST API. The setting applies to the whole cluster.
pub const TABLET_BALANCING: &str = "http://127.0.0.1:10000/storage_service/tablets/balancing";

/// A database server.
#[derive(Clone)]
pub struct Server(Arc<Node>);

impl Server {
    #[must_use]
    pub fn host_id(&self) -> String {
        self.0.host_id.to_string()
    }

    #[must_use]
    pub fn is_up(&self) -> bool {
        self.0.is_connected()
    }
}

impl std::fmt::Display for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} in {}", self.0.address.ip(), self.0.datacenter.as_deref().unwrap_or("?"))
    }
}

#[allow(clippy::missing_errors_doc, reason = "each method fails if a statement does")]
impl Schema<'_> {
    /// Returns the name of the keyspace that holds a zone's messages.
    #[must_use]
    pub fn data_keyspace(&self, zone: ZoneId) -> String {
        keyspaces(self.options, zone).1
    }

    /// Returns the servers of the datacenters that replicate a zone, ordered by host ID. It asks the
    /// cluster, because the configuration may predate a new region.
    pub async fn servers(&self, zone: ZoneId) -> Result<Vec<Server>, SchemaError> {
        let replication = self.replication(&self.data_keyspace(zone)).await?;
        let copies = parse_copies(replication.unwrap_or_default());
        let mut nodes = self.session.get_cluster_state().get_nodes_info().to_vec();
        nodes.retain(|node| node.datacenter.as_ref().is_some_and(|it| copies.contains_key(it)));
        nodes.sort_by_key(|node| node.host_id);
        Ok(nodes.into_iter().map(Server).collect())
    }

    /// Returns the state of each table of projection rows, as one server knows it.
    pub async fn graces(&self, zone: ZoneId, server: &Server) -> Result<Vec<Grace>, SchemaError> {
        let query = format!(
            "SELECT table_name, comment FROM system_schema.tables WHERE keyspace_name = '{}'",
            self.data_keyspace(zone)
        );
        let mut statement = Statement::new(query.as_str());
        statement.set_load_balancing_policy(Some(only(&server.0)));
        statement.set_consistency(Consistency::One);
        let rows: Vec<(String, Option<String>)> = self.read_with(statement, &query).await?;
        let comment = |table: &str| rows.iter().find(|row| row.0 == table)?.1.as_deref();
        let tables = row_table_graces(self.options, zone).into_iter();
        Ok(tables.map(|(table, _)| Grace::of_comment(comment(table))).collect())
    }

    /// Lets compactions drop the tombstones from before a Unix time, and returns the claim. That
    /// limit advances with the clock, so the caller must repeat this or restore the tables.
    pub async fn lower_graces(&self, zone: ZoneId, before: u64) -> Result<Grace, SchemaError> {
        let now = tasks::clock::unix_time().as_secs();
        let (age, until) = (now.saturating_sub(before), now + CLAIM_SECS);
        self.set_graces(zone, age, &format!("{CLAIM_COMMENT}{until}")).await?;
        Ok(Grace::ClaimedUntil(until))
    }

    pub async fn restore_graces(&self, zone: ZoneId) -> Result<(), SchemaError> {
        self.set_graces(zone, u64::MAX, "").await
    }

    async fn set_graces(&self, zone: ZoneId, limit: u64, comment: &str) -> Result<(), SchemaError> {
        let z = self.data_keyspace(zone);
        for (table, normal) in row_table_graces(self.options, zone) {
            let settings =
                format!("gc_grace_seconds = {} AND comment = '{comment}'", normal.min(limit));
            self.execute(&format!("ALTER TABLE {z}.{table} WITH {settings}")).await?;
        }
        Ok(())
    }

    /// Makes every Cassandra server flush its memtables and delete its commit log. Besides a
    /// shutdown, only the removal of a table does that (`ColumnFamilyStore.onTableDropped`).
    pub async fn discard_commit_logs(&self, zone: ZoneId) -> Result<(), SchemaError> {
        let table = format!("{}.purge_scratch", self.data_keyspace(zone));
        let definition = "(id int PRIMARY KEY) WITH allow_auto_snapshot = false";
        self.execute(&format!("CREATE TABLE IF NOT EXISTS {table} {definition}")).await?;
        self.execute(&format!("DROP TABLE {table}")).await
    }
}
