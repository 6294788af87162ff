//! The immutable founding parameters of a zone, stored with its data. A node whose world file has
//! different values would map the same users to different conversations.

use wire::ZoneId;

use super::{Schema, SchemaError, SchemaIssue, keyspaces};
use crate::ScyllaOptions;

/// Returns the statements that create the table and, if the options provide the parameters, insert
/// its only row.
pub(super) fn statements(options: &ScyllaOptions, zone: ZoneId, z: &str) -> Vec<String> {
    let table =
        format!("CREATE TABLE IF NOT EXISTS {z}.founding (zone int PRIMARY KEY, says text)");
    let row = founding_record(options, zone).map(|founding_record| {
        format!("INSERT INTO {z}.founding (zone, says) VALUES ({}, '{founding_record}')", zone.0)
    });
    [table].into_iter().chain(row).collect()
}

fn founding_record(options: &ScyllaOptions, zone: ZoneId) -> Option<&str> {
    options
        .founding_params
        .iter()
        .find(|(id, _)| *id == zone)
        .map(|(_, founding_record)| founding_record.as_str())
}

impl Schema<'_> {
    /// Checks that the zone's stored founding parameters match this node's.
    pub(super) async fn check_founding(
        &self,
        zone: ZoneId,
    ) -> Result<Option<SchemaIssue>, SchemaError> {
        let Some(configured) = founding_record(self.options, zone) else { return Ok(None) };
        let (_, z) = keyspaces(self.options, zone);
        let query = format!(
            "SELECT table_name FROM system_schema.tables WHERE keyspace_name = '{z}' AND table_name = 'founding'"
        );
        if self.read::<(String,)>(&query).await?.is_empty() {
            return Ok(Some(SchemaIssue {
                problem: format!("table {z}.founding does not exist"),
                hint: "apply the schema".to_owned(),
            }));
        }
        let rows: Vec<(String,)> =
            self.read(&format!("SELECT says FROM {z}.founding WHERE zone = {}", zone.0)).await?;
        Ok(match rows.first() {
            Some((stored,)) if stored == configured => None,
            Some((stored,)) => Some(SchemaIssue {
                problem: format!(
                    "zone {} was founded with `{stored}`, but the world file specifies `{configured}`",
                    zone.0
                ),
                hint: "restore the original founding_regions and founding_shards: changing them \
                 would map users to different conversations. Encryption cannot be switched either"
                    .to_owned(),
            }),
            None => Some(SchemaIssue {
                problem: format!("{z}.founding has no founding parameters for zone {}", zone.0),
                hint: format!(
                    "if the world file is correct, run INSERT INTO {z}.founding (zone, \
                     says) VALUES ({}, '{configured}')",
                    zone.0
                ),
            }),
        })
    }
}
