//! The conversations that a hold covers. Each shard has its own tables, so that its consumer loads
//! only its own conversations.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use service::Cache;
use wire::change::StreamPosition;
use wire::command::Refusal;
use wire::{ConversationId, ErrorCode, ShardId, TenantId};

use super::{Hold, Phase, TABLE};
use crate::Shared;

const TABLES_PER_SHARD: u8 = 4;
const CACHED_TABLES_MAX: usize = 4096;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The consumer copies the changes after this position. Earlier frames may contain text that
    /// was deleted before the hold.
    pub(super) since: StreamPosition,
    /// The `ver` after which the snapshot continues, or `None` if it is complete.
    pub(super) snapshot_after: Option<u64>,
    /// If a join that follows `since` added the conversation, the shard that committed it.
    pub(super) joined_in: Option<ShardId>,
}

type Entries = Arc<HashMap<String, Entry>>;
type Version = (Phase, u64);

/// A cache of the index. It is reloaded when a hold enters a new phase. From [`Phase::Copying`] on,
/// only the consumer of a conversation's shard adds to it, unless [`Hold::index_version`] changes.
pub(super) struct Index(Cache<String, (Version, Entries)>);

impl Default for Index {
    fn default() -> Self {
        Self(Cache::new(CACHED_TABLES_MAX, Duration::MAX))
    }
}

impl Index {
    pub(super) async fn entry(
        &self,
        shared: &Shared,
        tenant: &TenantId,
        hold: &Hold,
        id: ConversationId,
    ) -> Result<Option<Entry>, Refusal> {
        self.load(shared, tenant, hold, id, true).await
    }

    /// Like [`Index::entry`], but refreshes the cache first.
    pub(super) async fn reload(
        &self,
        shared: &Shared,
        tenant: &TenantId,
        hold: &Hold,
        id: ConversationId,
    ) -> Result<Option<Entry>, Refusal> {
        self.load(shared, tenant, hold, id, false).await
    }

    async fn load(
        &self,
        shared: &Shared,
        tenant: &TenantId,
        hold: &Hold,
        id: ConversationId,
        may_be_cached: bool,
    ) -> Result<Option<Entry>, Refusal> {
        let (name, version) = (table_name(hold, id), (hold.phase, hold.index_version));
        let load = async {
            let entries = Box::pin(shared.context.table(tenant, &name).list("")).await?;
            Ok((version, Arc::new(entries.into_iter().collect())))
        };
        let is_valid = |(cached, _): &(Version, Entries)| may_be_cached && *cached == version;
        let (_, entries) = self.0.get_matching(name.clone(), is_valid, load).await?;
        Ok(entries.get(&id.to_string()).copied())
    }
}

/// Reads one entry without a cache.
pub(super) async fn read(
    shared: &Shared,
    tenant: &TenantId,
    hold: &Hold,
    id: ConversationId,
) -> Result<Option<Entry>, Refusal> {
    shared.context.table(tenant, &table_name(hold, id)).get(&id.to_string()).await
}

/// Adds a conversation, or records the progress of its snapshot.
pub(super) async fn write(
    shared: &Shared,
    tenant: &TenantId,
    hold: &Hold,
    id: ConversationId,
    new: Entry,
) -> Result<(), Refusal> {
    let merge = |old: Option<Entry>| {
        let old = old.unwrap_or(new);
        let snapshot_after = old.snapshot_after.zip(new.snapshot_after).map(|(a, b)| a.max(b));
        let earlier = if new.since < old.since { new } else { old };
        Ok(Some(Entry { snapshot_after, ..earlier }))
    };
    let table = shared.context.table(tenant, &table_name(hold, id));
    let table = if hold.is_whole_tenant { table.bounded() } else { table };
    match Box::pin(table.update(&id.to_string(), merge)).await {
        // Such a hold uses the entry only to avoid repeating a snapshot after an interruption.
        Err(refusal) if hold.is_whole_tenant && refusal.code == ErrorCode::QuotaExceeded => Ok(()),
        result => result.map(drop),
    }
}

fn table_name(hold: &Hold, id: ConversationId) -> String {
    format!("{TABLE}/{}/{}/{}", hold.id, id.shard, id.unique[9] % TABLES_PER_SHARD)
}
