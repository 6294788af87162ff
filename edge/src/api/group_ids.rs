//! Chooses the ID of a new group, and recognises the retry of a creation.
//!
//! With a `client_group_id` the ID is derived, so the shard owner deduplicates retries. An ID also
//! contains the home region, which by default depends on the edge. The creator's inbox is therefore
//! searched for the IDs that the edges of other regions would have chosen. Attempts that overlap
//! agree on the home through a conditional write to the creator's stream.

use std::time::Duration;

use conversation::inbox::NEW_GROUP_PREFIX;
use tasks::clock::unix_ms;
use topology::World;
use wire::command::{Actor, Answer, Query, Refusal, TableWrite};
use wire::{ClientMsgId, ConversationId, ConversationKind, Durability, ErrorCode, RegionId};

use crate::client::mqtt::table_write;
use crate::problem::{Refused, internal};
use crate::route::OwnerRequest;
use crate::shared::Shared;

/// The timeout for the creator's stream, which allows for a takeover.
const STREAM_TIMEOUT: Duration = Duration::from_secs(4);
/// After this time the next write drops a reservation. A later retry finds the group in the inbox.
const RESERVATION_MS: u64 = 3_600_000;

/// The parts of a request that determine the ID, except for the home region.
pub(super) struct NewGroup<'a> {
    pub(super) creator: &'a Actor,
    pub(super) key: Option<ClientMsgId>,
    pub(super) kind: ConversationKind,
    pub(super) durability: Durability,
    pub(super) is_encrypted: bool,
}

impl NewGroup<'_> {
    /// Returns `None` if the zone does not accept this home or offer the durability.
    pub(super) fn id_in(&self, world: &World, home: RegionId) -> Option<ConversationId> {
        let Self { creator, kind, durability, is_encrypted, .. } = *self;
        let unique = self.key.as_ref().map_or_else(rand::random, |key| {
            let scope = format!("{} {kind:?} {durability} {is_encrypted}", home.0);
            ConversationId::group_key(&creator.tenant, &creator.user, key.as_str(), &scope)
        });
        let id = world.new_group_id(&creator.tenant, home, durability, unique)?;
        let id = ConversationId { kind, ..id };
        Some(if is_encrypted { id.encrypted() } else { id })
    }

    /// Returns the group that an earlier request with the same key has created.
    pub(super) async fn earlier(&self, shared: &Shared) -> Result<Option<ConversationId>, Refused> {
        if self.key.is_none() {
            return Ok(None);
        }
        let world = &shared.env.world;
        let stream = super::people::user_stream_id(shared, self.creator, &self.creator.user)?;
        let zone = world.zone(stream.shard.zone).ok_or_else(internal)?;
        let candidates = zone.regions.iter().filter_map(|home| self.id_in(world, *home)).collect();
        let query = Query::InboxEntry { candidates };
        let answer = shared.route.query(stream, Some(self.creator.clone()), query);
        match if_available(answer).await? {
            Some(Answer::InboxEntry { conversation, .. }) => Ok(conversation),
            Some(_) => Err(internal().into()),
            None => Ok(None),
        }
    }

    /// Reserves the home of `id` for this key. Returns the ID that the first attempt has chosen.
    pub(super) async fn reserve(
        &self,
        shared: &Shared,
        id: ConversationId,
    ) -> Result<ConversationId, Refused> {
        let Self { creator, kind, durability, is_encrypted, .. } = *self;
        let world = &shared.env.world;
        let has_choice = world.zone(id.shard.zone).is_some_and(|zone| zone.regions.len() > 1);
        let Some(key) = self.key.as_ref().filter(|_| has_choice) else { return Ok(id) };
        let scope = format!("{kind:?} {durability} {is_encrypted}");
        let hash = ConversationId::group_key(&creator.tenant, &creator.user, key.as_str(), &scope);
        let key = format!("{NEW_GROUP_PREFIX}{:032x}", u128::from_be_bytes(hash));
        let stream = super::people::user_stream_id(shared, creator, &creator.user)?;
        let first = Box::pin(first_home(shared, creator, stream, &key, id.shard.home));
        let home = if_available(first).await?.flatten();
        Ok(home.and_then(|home| self.id_in(world, home)).unwrap_or(id))
    }
}

/// Writes `home` to an entry unless it exists, and returns the home that the entry then has.
async fn first_home(
    shared: &Shared,
    creator: &Actor,
    stream: ConversationId,
    key: &str,
    home: RegionId,
) -> Result<Option<RegionId>, Refusal> {
    let write = table_write(key, Some(home.0.to_string().into()), Some(0));
    let write = TableWrite { expires_ms: Some(unix_ms() + RESERVATION_MS), ..write };
    match shared.route.call(stream, OwnerRequest::Write(creator.clone(), write)).await {
        Err(refusal) if refusal.code == ErrorCode::Conflict => {}
        result => return result.map(|_| Some(home)),
    }
    let query = Query::Entries { prefix: key.into(), after: None, limit: 1 };
    let answer = shared.route.query(stream, Some(creator.clone()), query).await?;
    let Answer::Entries { mut entries, .. } = answer else { return Err(internal()) };
    let value = entries.pop().and_then(|entry| entry.value);
    Ok(value.and_then(|value| str::from_utf8(&value).ok()?.parse().ok()).map(RegionId))
}

/// Returns `None` if the creator's stream is unavailable. The group can be created without it.
async fn if_available<T>(
    request: impl Future<Output = Result<T, Refusal>>,
) -> Result<Option<T>, Refusal> {
    match tokio::time::timeout(STREAM_TIMEOUT, request).await {
        Ok(Ok(response)) => Ok(Some(response)),
        Ok(Err(refusal)) if !refusal.code.is_retryable() => Err(refusal),
        Ok(Err(_)) | Err(_) => Ok(None),
    }
}
