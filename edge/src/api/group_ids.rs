//! Chooses the ID of a new group, and recognises the retry of a creation.
//!
//! With a `client_group_id` the ID is derived, so the shard owner deduplicates retries. An ID also
//! contains the home region, which by default depends on the edge. The creator's inbox is therefore
//! searched for the IDs that the edges of other regions would have chosen.

use topology::World;
use wire::command::{Actor, Answer, Query};
use wire::{ClientMsgId, ConversationId, ConversationKind, Durability, RegionId};

use crate::problem::{Refused, internal};
use crate::shared::Shared;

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
        let answer = shared.route.query(stream, Some(self.creator.clone()), query).await?;
        let Answer::InboxEntry { conversation, .. } = answer else { return Err(internal().into()) };
        Ok(conversation)
    }
}
