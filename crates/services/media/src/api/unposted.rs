//! Lists the caller's files in this region that are in no message: avatars, uploads that have not
//! been posted yet, and those of lost messages. A takeout cannot find these in the user's
//! conversations.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::TryStreamExt as _;
use service::losses::Loss;
use service::{Call, Reply, Target};
use wire::command::{Actor, Refusal};

use crate::shared::{File, Shared, not_found};
use crate::{access, index, losses};

const CONCURRENT_READS_MAX: usize = 16;

/// File names by media id.
type Names = BTreeMap<String, String>;

pub(super) async fn list(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    let (owner, context) = (&call.actor()?, &shared.context);
    let zone = context.world.zone_of(&owner.tenant).ok_or_else(not_found)?.id;
    if shared.existing_storage(zone).await?.is_none() {
        return Ok(Reply::json(200, &Names::new()));
    }
    let target = Target::User(owner.user.clone());
    let entries = Box::pin(index::entries(shared, zone, &owner.tenant, &target)).await?;
    let losses = &Box::pin(losses::unhandled(shared, &owner.tenant)).await?;
    let reads = entries.map_ok(|entry| Box::pin(name_of(entry.file, owner, losses)));
    let names: Names = reads.try_buffer_unordered(CONCURRENT_READS_MAX).try_concat().await?;
    Ok(Reply::json(200, &names))
}

/// Returns the file's name if it is to be listed.
async fn name_of(file: File, owner: &Actor, losses: &[Loss]) -> Result<Names, Refusal> {
    let Some(record) = file.record().await? else { return Ok(Names::new()) };
    let is_listed = record.owner == owner.user
        && record.content().is_some()
        && !losses::is_posted(&file, &record, losses).await?
        && file.regions(record.content()).contains(&file.shared.context.node.region)
        // A deleted attachment or a replaced avatar may still be stored, but is hidden.
        && !access::is_unused(&file, record.clone()).await?;
    Ok(Names::from_iter(is_listed.then(|| (file.id.to_string(), record.declared.name))))
}
