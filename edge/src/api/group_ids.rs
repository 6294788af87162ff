//! Chooses the ID of a new group, and recognises the retry of a creation.
//!
//! With a `client_group_id` the ID is derived, so the shard owner deduplicates retries. An ID also
//! contains the home region, which by default depends on the edge. The creator's inbox is therefore
//! searched for the IDs that the edges of other regions would have chosen. Attempts that overlap
//! agree on the home through a conditional write to the creator's stream. A backend's rate could
//! fill that stream, so its writes are spread over the tables of external ids.

use std::time::Duration;

use conversation::inbox::NEW_GROUP_PREFIX;
use futures_util::future::join_all;
use tasks::clock::unix_ms;
use topology::World;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::{ClientMsgId, ConversationId, ConversationKind, Durability, ErrorCode, RegionId};

use super::reservations::OnceEntry;
use crate::problem::{Refused, internal};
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

    /// Returns the error for a group that [has no ID](Self::id_in) in a valid home.
    pub(super) fn not_offered(&self) -> Refused {
        let durability = self.durability;
        Refused::bad_request(format!(
            "the tenant's zone does not offer durability {durability}: it has too few regions"
        ))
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
        if self.creator.is_app() {
            return Ok(Box::pin(find_existing(shared, self.creator, candidates)).await?);
        }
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
        let Some(key) = self.key.as_ref().filter(|_| has_choice) else {
            return Ok(id);
        };
        let scope = format!("{kind:?} {durability} {is_encrypted}");
        let hash = ConversationId::group_key(&creator.tenant, &creator.user, key.as_str(), &scope);
        let hash = format!("{:032x}", u128::from_be_bytes(hash));
        let first = Box::pin(first_home(shared, creator, &hash, id.shard.home));
        let home = if_available(first).await?.flatten();
        Ok(home.and_then(|home| self.id_in(world, home)).unwrap_or(id))
    }
}

/// Queries each candidate, because the stream of `app:` records nothing about its groups.
async fn find_existing(
    shared: &Shared,
    app: &Actor,
    candidates: Vec<ConversationId>,
) -> Result<Option<ConversationId>, Refusal> {
    let mut queries = Vec::new();
    for id in &candidates {
        queries.push(if_available(shared.route.query(
            *id,
            Some(app.clone()),
            Query::Listing { is_admin: true },
        )));
    }
    for (id, answer) in candidates.into_iter().zip(join_all(queries).await) {
        match answer {
            Ok(Some(_)) => return Ok(Some(id)),
            Err(refusal) if refusal.code != ErrorCode::NotFound => return Err(refusal),
            Ok(None) | Err(_) => {}
        }
    }
    Ok(None)
}

/// Writes `home` to an entry unless it exists, and returns the home that the entry then has.
async fn first_home(
    shared: &Shared,
    creator: &Actor,
    hash: &str,
    home: RegionId,
) -> Result<Option<RegionId>, Refusal> {
    let entry = if creator.is_backend() {
        OnceEntry::of_app(shared, Actor::app(creator.tenant.clone()), hash.to_owned())?
    } else {
        let stream = shared.env.world.user_stream_id(&creator.tenant, &creator.user);
        OnceEntry {
            actor: creator.clone(),
            table_id: stream.ok_or_else(internal)?,
            table: String::new(),
            key: format!("{NEW_GROUP_PREFIX}{hash}"),
        }
    };
    let first = entry.get_or_insert(shared, home.0, Some(unix_ms() + RESERVATION_MS)).await?;
    Ok(first.map(RegionId))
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
