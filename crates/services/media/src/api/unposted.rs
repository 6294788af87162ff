//! Lists the caller's files in this region that are in no message: avatars, and uploads that have
//! not been posted yet. A takeout cannot find these in the user's conversations.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use service::{Call, Reply};
use wire::command::{Actor, Refusal};

use crate::access;
use crate::record::Record;
use crate::shared::{Shared, not_found};
use crate::storage::{DUE_MARKERS, record_tables};

const CONCURRENT_TABLES_MAX: usize = 4;

/// File names by media id.
type Names = BTreeMap<String, String>;

pub(super) async fn list(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    let (owner, context) = (&call.actor()?, &shared.context);
    let zone = context.world.zone_of(&owner.tenant).ok_or_else(not_found)?.id;
    let Some(storage) = shared.existing_storage(zone).await? else {
        return Ok(Reply::json(200, &Names::new()));
    };
    // Only a posted file loses its marker.
    let tables = record_tables(storage, DUE_MARKERS, &owner.tenant).await?;
    let reads = stream::iter(tables).map(|table| Box::pin(list_in(shared, owner, table)));
    let names: Names = reads.buffer_unordered(CONCURRENT_TABLES_MAX).try_concat().await?;
    Ok(Reply::json(200, &names))
}

async fn list_in(shared: &Arc<Shared>, owner: &Actor, table: String) -> Result<Names, Refusal> {
    let mut names = Names::new();
    for (id, record) in shared.context.table(&owner.tenant, &table).list::<Record>("").await? {
        if record.owner != owner.user || record.content().is_none() || record.is_posted() {
            continue;
        }
        // A deleted attachment or a replaced avatar may still be stored, but is hidden.
        if !access::is_unused(&shared.file(&owner.tenant, &id)?, record.clone()).await? {
            names.insert(id, record.declared.name);
        }
    }
    Ok(names)
}
