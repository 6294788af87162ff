//! The index from a tenant's external ids to its groups.
//!
//! A conversation id encodes the kind, durability, encryption and first home, on which requests may
//! disagree. It is therefore not derived from the external id, but reserved in a table entry that is
//! written once. Tables are multi-region, and their ids depend only on a zone's founding parameters.
//! An entry has only a hash of the external id, because it outlives the erasure of its group.

use wire::{ConversationId, TenantId};

/// Lookups rarely repeat, and a cold one loads a whole table, so the tables are kept small.
const TABLES: u128 = 16_384;

/// Returns the key of an external id's entry.
#[must_use]
pub fn key(tenant: &TenantId, external_id: &str) -> String {
    format!("{:032x}", u128::from_be_bytes(ConversationId::external_key(tenant, external_id)))
}

/// Returns the name of the table that has this [`key`], or `None` if it is malformed.
#[must_use]
pub fn table(key: &str) -> Option<String> {
    let hash = u128::from_str_radix(key, 16).ok()?;
    Some(format!("external-ids/{}", hash % TABLES))
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    #[test]
    fn every_table_stays_small_with_100_000_consecutive_ids() {
        let (tenant, mut sizes) = (TenantId::new("shop").unwrap(), HashMap::new());
        for n in 0..100_000 {
            *sizes.entry(table(&key(&tenant, &format!("order-{n}")))).or_insert(0) += 1;
        }
        assert!(sizes.values().all(|size| *size <= 24));
    }
}
