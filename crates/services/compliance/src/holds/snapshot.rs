//! Copies the present content of a conversation into a hold.

use std::sync::Arc;

use service::losses;
use wire::change::StreamPosition;
use wire::command::{Answer, Query, Refusal, View};
use wire::{ConversationId, TenantId, UserId};

use super::index::{self, Entry};
use super::originals::Originals;
use super::segment::{Batch, Source};
use super::vault::Vault;
use super::{Hold, unavailable};
use crate::Shared;
use crate::history::{Erasing, History};

/// Returns a conversation's view with one page of its members.
pub(super) async fn view(
    shared: &Shared,
    id: ConversationId,
    members_after: Option<UserId>,
) -> Result<Box<View>, Refusal> {
    let answer = shared.context.query(id, None, Query::View { members_after }).await?;
    let Answer::View { view, .. } = answer else { return Err(unavailable("unexpected response")) };
    Ok(view)
}

/// Returns an entry that covers a conversation from its present head on.
pub(super) async fn entry_at_head(shared: &Shared, id: ConversationId) -> Result<Entry, Refusal> {
    let view = view(shared, id, None).await?;
    let since = StreamPosition { epoch: view.epoch, ver: view.head_ver };
    Ok(Entry { since, snapshot_after: Some(0), joined_in: None })
}

/// Continues the snapshot of `entry` to its end, and stores the entry after each page.
pub(super) async fn complete(
    shared: &Shared,
    tenant: &TenantId,
    hold: &Hold,
    id: ConversationId,
    mut entry: Entry,
) -> Result<(), Refusal> {
    if let Some(after_ver) = entry.snapshot_after {
        let erasing = Arc::new(Erasing::before(shared, tenant, hold.placed_ms).await?);
        let vault = &Vault::new(shared, tenant, &hold.id);
        let mut history = History::new(id, after_ver, erasing.clone());
        while let Some(page) = history.next_page(&shared.context).await? {
            let mut batch = Batch::default();
            page.iter().for_each(|change| batch.push(&shared.context.world, tenant, change));
            vault.write(id, Source::Snapshot, batch).await?;
            let placeholders = page.iter().filter(|change| {
                change.event.message().is_some_and(|it| it.is_deleted() && it.sender.is_erased())
            });
            let vers: Vec<u64> = placeholders.map(|change| change.ver).collect();
            if let Some((&first, &last)) = vers.first().zip(vers.last())
                && has_lost_messages(shared, tenant, id).await?
            {
                vault.write_gap(id, first, last).await?;
            }
            if !history.is_at_end() {
                entry.snapshot_after = page.last().map(|change| change.ver);
                index::write(shared, tenant, hold, id, entry).await?;
            }
        }
        if let Some(shard) = entry.joined_in {
            let since_ver = entry.since.ver;
            let originals = Originals { shared, tenant, vault, erasing, id, shard, since_ver };
            Box::pin(originals.recover()).await?;
        }
    }
    index::write(shared, tenant, hold, id, Entry { snapshot_after: None, ..entry }).await
}

/// The placeholder of a lost message looks like the deleted message of an erased user.
async fn has_lost_messages(
    shared: &Shared,
    tenant: &TenantId,
    id: ConversationId,
) -> Result<bool, Refusal> {
    let losses = losses::list(&shared.context, tenant).await?;
    Ok(losses.iter().any(|loss| loss.conversation == Some(id)))
}
