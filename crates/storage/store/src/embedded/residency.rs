//! Finds a zone's rows in a replica, whether or not its region belongs to the zone.

use wire::{RegionId, ZoneId};

use super::Embedded;
use crate::cell::{Table, zone_range};

impl Embedded {
    /// Returns the names of the tables in which a region's replica has rows of a zone, or `None` if
    /// the replica cannot be read. Blocks for one seek per table.
    #[must_use]
    pub fn tables_with_zone(&self, region: RegionId, zone: ZoneId) -> Option<Vec<&'static str>> {
        let engine = self.shared.replica(region)?.engine().ok()?;
        let (from, to) = zone_range(zone);
        let mut tables = Vec::new();
        for table in Table::ALL {
            if engine.raw_rows(table, &from, &to).next().transpose().ok()?.is_some() {
                tables.push(table.name());
            }
        }
        Some(tables)
    }
}
