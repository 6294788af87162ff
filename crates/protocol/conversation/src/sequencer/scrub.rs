//! Decides the steps of a [scrub](crate::scrub), and applies them to the state in memory.

use std::sync::Arc;

use bytes::Bytes;
use wire::change::{Change, Event, RowPartition, RowWrite, Scrubbed, StreamPosition};
use wire::command::{Actor, Refusal, ScrubTarget};
use wire::{ClientMsgId, ConversationKind, Durability, Epoch, ErrorCode, Position, UserId, codec};

use super::{Conversation, Facts, LoadedConversation};
use crate::inbox::Join;
use crate::moving::{DecisionContext, stamp};
use crate::projection::{ClusteringKey, HandshakeRow, Kind, Partition, RowId, UserIndexRow};
use crate::scrub::{
    CurrentState, Cursor, Horizon, Page, Pass, Plan, Scrub, Selection, Stage, Step,
};
use crate::shard::Starts;

impl Conversation {
    /// Returns the step of a scrub that follows `cursor`. `last_fork` is that of the shard's lease.
    ///
    /// # Errors
    /// Returns `not_found` for another tenant's conversation, and `bad_request` if the target does
    /// not apply to this conversation.
    pub fn resume_scrub(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        target: &ScrubTarget,
        cursor: &[u8],
        last_fork: Epoch,
    ) -> Result<Scrub, Refusal> {
        let (applies, stage) = match target {
            ScrubTarget::Contributions(user) | ScrubTarget::User(user) => {
                self.check_tenant(actor)?;
                let has_users = self.id.kind.is_chat() || self.id.kind == ConversationKind::People;
                let has_index = UserIndexRow::covers(self.id, self.head_ver);
                let stage = if has_index { Stage::first(Pass::Lookup) } else { Stage::Changes(0) };
                (has_users && !user.is_erased(), stage)
            }
            ScrubTarget::Superseded { after_ver } => (true, Stage::Changes(*after_ver)),
            ScrubTarget::Alias { hook, .. } => {
                self.check_tenant(actor)?;
                (hook.is_hook(), Stage::Changes(0))
            }
            ScrubTarget::Everything => {
                self.check_tenant(actor)?;
                (self.is_closed || self.head_ver == 0, Stage::Changes(0))
            }
        };
        if !applies {
            let message = "this scrub does not apply to the conversation";
            return Err(Refusal::new(ErrorCode::BadRequest, message));
        }
        let (id, head_ver) = (self.id, self.head_ver);
        // A closed conversation forgets its head seq. Its messages must not pass for lost ones
        // beyond the head, because their changes and dedupe rows could then not be erased.
        let head_seq = if self.is_closed { head_ver } else { self.head_seq };
        let epoch = self.visible_epoch(context);
        // A new term may have lost earlier steps. Starting over is always safe.
        let cursor = codec::read::<Cursor>(cursor).ok().filter(|cursor| {
            (cursor.epoch == epoch || id.shard.durability == Durability::MultiRegion)
                && cursor.required_ver <= head_ver
                && !cursor.selection.is_outdated
        });
        let mut cursor = cursor.unwrap_or(Cursor {
            stage,
            epoch,
            start_ver: head_ver,
            first_seq: self.logged_first_seq,
            required_ver: head_ver,
            deferred_ver: None,
            expired_seq: None,
            touched: None,
            selection: Selection::new(head_ver, self.last_possible_fork(context, last_fork)),
        });
        // This would copy the current name into rows that the erasure has already cleared.
        if self.is_closed
            && matches!(target, ScrubTarget::Superseded { .. } | ScrubTarget::Alias { .. })
        {
            cursor.stage = Stage::Confirm;
        }
        Ok(Scrub { id, target: target.clone(), cursor, head_ver, head_seq })
    }

    /// Returns the client-visible epoch after the last fork that may have affected this conversation.
    /// The forks before a move, a restore or an accepted loss are unknown.
    fn last_possible_fork(&self, context: DecisionContext<'_>, last_fork: Epoch) -> Option<Epoch> {
        let shard_epoch = last_fork.max(context.era.floor());
        let forked = (shard_epoch > Epoch(0)).then(|| self.location.visible_epoch(shard_epoch));
        let moved =
            (self.location.placement.generation > 0).then(|| self.location.epoch_base.next());
        forked.max(moved).filter(|_| self.id.shard.durability == Durability::Region)
    }

    /// Returns the step that removes the members whom the scrub concerns, if there are any. It
    /// takes precedence over every other step and restarts the scrub, so that no send can land
    /// behind the walk.
    #[must_use]
    pub fn remove_before_scrub(
        &self,
        context: DecisionContext<'_>,
        scrub: &Scrub,
        barred: &[UserId],
    ) -> Option<Step> {
        let removal = self.erased_members(&scrub.target, barred, context.now_ms);
        let removal = removal.map(Event::MembersChanged);
        let event = removal.or_else(|| self.reset_for_erasure(&scrub.target))?;
        let changes = vec![self.new_change(context, 0, event)];
        Some(Step { changes, next: Some(Bytes::new()) })
    }

    /// Takes a snapshot of the current values.
    #[must_use]
    pub fn horizon(&self) -> Horizon {
        Horizon {
            ver: self.head_ver,
            ts_ms: self.last_ts_ms,
            name: self.name(),
            settings: self.settings.list(),
            person: self.person.clone(),
            inbox: self.inbox.clone(),
            entries: self.table.positions(),
            listed: self.directory.positions(),
            mls_epoch_ver: self.mls.epoch_ver(),
        }
    }

    /// Decides a step. The conversation must not have changed since `page` was read, and `horizon`
    /// must satisfy [`Scrub::required_ver`] and [`Scrub::needs_replication`].
    ///
    /// If the step has changes, no message may be loaded until they are projected.
    #[must_use]
    pub fn decide_scrub(
        &self,
        context: DecisionContext<'_>,
        scrub: &Scrub,
        horizon: &Horizon,
        page: &Page,
    ) -> Step {
        let (mut events, done_ver) = self.withdrawals(context, scrub, page);
        let is_walking = matches!(scrub.cursor.stage, Stage::Changes(_));
        let next = if matches!(scrub.target, ScrubTarget::Contributions(_)) && is_walking {
            let stage = Stage::Changes(done_ver);
            (scrub.skip_from(done_ver) < scrub.last_ver())
                .then(|| Cursor { stage, ..scrub.cursor.clone() })
        } else if events.is_empty() {
            let (scrubbed, next) = Plan::new(self, scrub, horizon, page, context).decide();
            events.extend(scrubbed.map(Event::Scrubbed));
            next
        } else {
            // If these were lost after the id is gone, nothing would lead to them again.
            let required_ver = self.head_ver + events.len() as u64;
            Some(Cursor { required_ver, ..scrub.cursor.clone() })
        };
        let changes = (0..).zip(events).map(|(n, event)| self.new_change(context, n, event));
        Step { changes: changes.collect(), next: next.map(|cursor| cursor.to_bytes()) }
    }

    /// Empties the message cache and invalidates the reads in progress. Call this for each step
    /// that has changes, because it may affect messages that are not cached.
    pub fn clear_messages(&mut self) {
        self.targets.clear();
    }

    /// Mirrors a scrub's writes in memory. In a replay the event has none, because the earlier
    /// changes are already rewritten.
    pub(super) fn apply_scrubbed(&mut self, scrubbed: &Scrubbed) {
        let mut rewritten = LoadedConversation::default();
        for write in &scrubbed.rows {
            let Some(kind) = Kind::from_code(write.kind) else { continue };
            let key = std::str::from_utf8(&write.key).unwrap_or_default();
            if let RowPartition::Sender(sender) = &write.partition {
                if let Ok(id) = ClientMsgId::new(key) {
                    self.dedupe.forget(sender, &id, write.value.is_none());
                }
            } else if let Some(value) = &write.value {
                // This node has just encoded the row.
                _ = rewritten.add(kind, value);
            } else {
                self.apply_removal(kind, key);
            }
        }
        if let Some(row) = rewritten.facts {
            self.facts = Some(Facts::from(row));
        }
        rewritten.invites.iter().for_each(|row| self.invites.apply(&row.invite));
        rewritten.listed.iter().for_each(|row| self.directory.insert(&row.listed));
        rewritten.restrictions.iter().for_each(|row| self.restrictions.apply(&row.restriction));
        for row in rewritten.inbox {
            if let Some(join) = self.inbox.get(&row.conversation).cloned() {
                let join = Join { name: row.name, ..join };
                Arc::make_mut(&mut self.inbox).put(row.conversation, join);
            }
        }
        if let Some(user) = &scrubbed.user {
            self.removals.set(user, 0);
        } else if self.is_closed && self.members.is_empty() {
            let Self { id, named_ms, head_ver, last_epoch, last_ts_ms, .. } = *self;
            let (location, facts) = (self.location.clone(), self.facts.take());
            *self = Self {
                location,
                facts,
                named_ms,
                head_ver,
                last_epoch,
                last_ts_ms,
                ..Self::empty(id)
            };
            self.close();
        }
    }

    fn apply_removal(&mut self, kind: Kind, key: &str) {
        if kind == Kind::Entry {
            self.table.remove(key);
        } else if let Ok(user) = UserId::new(key) {
            if kind == Kind::Listed {
                self.directory.remove(&user);
            } else if kind == Kind::Block {
                self.person.remove_block(&user);
            } else if kind == Kind::Member {
                self.members.remove(&user);
            }
        }
    }
}

impl CurrentState for Conversation {
    fn has_member(&self, user: &UserId) -> bool {
        self.members.contains_key(user)
    }

    fn has_member_since(&self, user: &UserId, seq: u64) -> bool {
        self.members.get(user).is_some_and(|member| member.joined_seq <= seq)
    }

    fn is_abandoned(&self, stamp: Position, starts: &Starts) -> bool {
        self.location.is_abandoned(stamp, starts)
    }

    fn last_write(&self, key: &str) -> Option<StreamPosition> {
        self.entry_since(key)
    }
}

/// Returns a scrub to recover along with a stranded change from the frame `at`. It removes the
/// change's handshakes in every region, because they contain credentials and are never overwritten.
#[must_use]
pub fn handshake_removal(stranded: &Change, at: Position) -> Option<Change> {
    let Event::Mls(changed) = &stranded.event else { return None };
    let rows = changed.split().1.into_iter().map(|(part, _)| {
        let id = HandshakeRow::id(stranded.conversation, stranded.ver, part);
        // A commit that has reused the `ver` has a higher stamp.
        RowWrite { up_to: Some(stamp(stranded, at)), ..id.removal() }
    });
    let scrubbed = Scrubbed { rows: rows.collect(), ..Scrubbed::default() };
    Some(Change { event: Event::Scrubbed(scrubbed), ..*stranded })
}

/// Returns the event that removes the dedupe row of a stranded request that is dropped. The row
/// names its sender, and no change would lead an erasure to it.
pub(super) fn request_removal(stranded: &Change) -> Option<Event> {
    let (sender, id) = stranded.event.request()?;
    let partition = Partition::Sender(stranded.conversation, sender.clone());
    let row = RowId { partition, kind: Kind::Dedupe, key: ClusteringKey::Send(id.clone()) };
    Some(Event::Scrubbed(Scrubbed { rows: vec![row.removal()], ..Scrubbed::default() }))
}

/// Returns the part of a stranded scrub that is repeated (R7). The caller starts the scrub again,
/// but cannot find a dedupe row if the rewrite of its change was replicated without it.
pub(super) fn recover_scrubbed(stranded: &Scrubbed) -> Option<Scrubbed> {
    let is_repeated = |write: &&RowWrite| {
        matches!(write.partition, RowPartition::Sender(_))
            || (write.kind == Kind::Handshake.code() && write.up_to.is_some())
    };
    let rows: Vec<RowWrite> = stranded.rows.iter().filter(is_repeated).cloned().collect();
    (!rows.is_empty()).then(|| Scrubbed { rows, ..Scrubbed::default() })
}
