//! Opens direct conversations, and places them (decision 0061).
//!
//! The id that is derived from two users is their *pair record*. It either becomes their
//! conversation, or records the id of that conversation once and for all. A record with such an
//! entry changes no more, and redirects openings and blocks.

use bytes::Bytes;
use wire::change::{Created, Event, Stored, StreamPosition, TableEvent};
use wire::command::{Actor, Answer, Refusal};
use wire::{ConversationId, ConversationKind, ErrorCode, ShardId, UserId};

use super::closed::check_not_reserved;
use super::{Conversation, Decision, Outcome};
use crate::moving::DecisionContext;
use crate::rights;

/// The key of a pair record's only entry.
const KEY: &str = "conversation";

/// Returns the conversation that an entry of a pair record names.
#[must_use]
pub fn placed_direct(entry: &Stored) -> Option<ConversationId> {
    ConversationId::from_bytes(entry.value.as_deref().filter(|_| entry.key == KEY)?).ok()
}

impl Conversation {
    /// Returns the direct conversation of this pair record's users, if that is elsewhere.
    pub(super) fn placed_direct(&self) -> Option<ConversationId> {
        let is_record = self.id.kind == ConversationKind::Direct && self.facts.is_none();
        self.table.with_prefix(KEY).find_map(placed_direct).filter(|_| is_record)
    }

    fn check_pair(&self, actor: &Actor, with: &UserId) -> Result<(), Refusal> {
        let bad_request = |message| Err(Refusal::new(ErrorCode::BadRequest, message));
        if *with == actor.user {
            return bad_request("a direct conversation must be with another user");
        }
        check_not_reserved(std::slice::from_ref(with))?;
        rights::check_not_app(&actor.user)?;
        if !self.id.is_direct_of(&actor.tenant, &actor.user, with) {
            return bad_request("not the id of this direct conversation");
        }
        Ok(())
    }

    pub(super) fn decide_direct(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        with: UserId,
    ) -> Result<Decision, Refusal> {
        self.check_pair(actor, &with)?;
        if self.facts.is_some() {
            return Ok(Decision::AlreadyApplied(Outcome::View { created: false }));
        }
        if self.placed_direct().is_some() {
            return Ok(Decision::AlreadyApplied(Outcome::Direct { is_new: false }));
        }
        self.counterpart_of(&actor.user).check()?;
        let role = Created::creator_role(ConversationKind::Direct);
        let mut members = vec![(actor.user.clone(), role), (with, role)];
        members.sort_unstable();
        let by = actor.user.clone();
        Ok(self.commit(
            context,
            Event::Created(Created {
                tenant: actor.tenant.clone(),
                name: None,
                by,
                members,
                // The kind implies it, also for the direct conversations of release 0.2.0.
                follows_members: false,
            }),
        ))
    }

    pub(super) fn place_direct(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        with: &UserId,
        shard: Option<ShardId>,
    ) -> Result<Decision, Refusal> {
        self.check_pair(actor, with)?;
        let is_new = self.facts.is_none() && self.placed_direct().is_none();
        // A blocked user does not choose the home. Their opening is rejected here.
        let may_place = is_new && !self.is_blocked(&actor.user);
        let Some(shard) = shard.filter(|shard| may_place && *shard != self.id.shard) else {
            return Ok(Decision::AlreadyApplied(Outcome::Direct { is_new }));
        };
        let since = StreamPosition { epoch: self.visible_epoch(context), ver: self.head_ver + 1 };
        let entry = Stored {
            tenant: actor.tenant.clone(),
            table: Default::default(),
            key: KEY.into(),
            value: Some(Bytes::copy_from_slice(&ConversationId { shard, ..self.id }.to_bytes())),
            etag: 1,
            since,
            lineage: self.table.lineage(KEY, since.ver),
            expires_ms: None,
        };
        Ok(self.commit(context, Event::Table(TableEvent::Stored(entry))))
    }

    pub(super) fn direct_answer(&self, is_new: bool) -> Answer {
        let Some(conversation) = self.placed_direct() else {
            return Answer::Direct { conversation: self.id, is_new, blocks: Vec::new() };
        };
        let blocks = self.person.all_blocks();
        let blocks = blocks.map(|(user, block)| (user.clone(), block.active, block.since));
        Answer::Direct { conversation, is_new, blocks: blocks.collect() }
    }
}
