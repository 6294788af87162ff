//! Decides each command against the state left by all earlier decisions, and adds its changes and
//! its reply to the open frame. The rules are in [`conversation::sequencer`].

use std::sync::Arc;

use conversation::dedupe::DedupeEntry;
use conversation::moving::DecisionContext;
use conversation::sequencer::{Decision, Outcome as Decided};
use conversation::shard::Starts;
use mesh::WallClock;
use topology::World;
use wire::change::{Change, Recorded};
use wire::command::{Actor, Answer, Command, MeshCommand, MlsCommand, Refusal, UserCommand};
use wire::timeline::{Now, Timeline};
use wire::{
    ConversationKind, Epoch, Era, ErrorCode, NodeRole, Position, RegionId, ShardId, UserId,
};

use super::commit::batch::{Pending, PendingReply};
use super::entry::Entry;
use crate::mutants;
use crate::outbox::{Outbox, Outcome};
use crate::status::Progress;
use crate::votes::VoteCollector;

/// The destination of the reply to a request.
pub(super) struct ReplyTo {
    pub(super) outbox: Arc<Outbox>,
    pub(super) rid: u64,
}

impl ReplyTo {
    pub(super) fn reply(self, outcome: Outcome) {
        self.outbox.reply(self.rid, outcome);
    }
}

/// The decision context of one term, and the uncommitted results of its decisions.
pub(super) struct Decider {
    pub(super) region: RegionId,
    pub(super) shard: ShardId,
    pub(super) epoch: Epoch,
    pub(super) era: Era,
    pub(super) starts: Starts,
    /// The epoch of the newest fork that was open when the term began.
    pub(super) last_fork: Option<Epoch>,
    /// The wall clock in milliseconds since the Unix epoch, read once per iteration of the owner
    /// task.
    pub(super) now_ms: u64,
    pub(super) timeline: Arc<Timeline>,
    pub(super) pending: Pending,
    pub(super) progress: Arc<Progress>,
    /// Provides the settings of the actor's tenant.
    pub(super) world: Arc<World>,
    /// `None` unless the term commits by votes.
    pub(super) collector: Option<Arc<VoteCollector>>,
}

impl Decider {
    pub(super) fn read_clock(&mut self, clock: &WallClock) {
        Now { ms: self.now_ms, timeline: self.timeline } = clock.now(self.shard.zone);
    }

    pub(super) fn context(&self) -> DecisionContext<'_> {
        DecisionContext {
            now_ms: self.now_ms,
            shard: self.shard,
            epoch: self.epoch,
            starts: &self.starts,
            edit_window_ms: None,
            custom_reactions: &[],
            timeline: &self.timeline,
            has_forks: self.progress.has_forks(),
            era: self.era,
        }
    }

    pub(super) fn open_fork(&self) -> Option<Epoch> {
        self.last_fork.filter(|_| self.progress.has_forks())
    }

    fn mark_fork(&mut self, entry: &mut Entry) {
        if let Some(marker) = entry.conversation.mls_fork_marker(self.context(), self.open_fork()) {
            self.apply(entry, vec![marker]);
        }
    }

    pub(super) fn decide(
        &mut self,
        entry: &mut Entry,
        to: ReplyTo,
        actor: &Actor,
        mut command: Command,
        duplicate: Option<&DedupeEntry>,
    ) {
        entry.conversation.enter_stretch(self.timeline.stretch());
        self.mark_fork(entry);
        mutants::corrupt_command(&mut command);
        if let Command::Mesh(MeshCommand::Write(write)) = &command {
            entry.measure_table(write.may_split);
        }
        let is_send =
            matches!(command, Command::User(UserCommand::Send(_) | UserCommand::SendAfter { .. }));
        let is_advisory = matches!(command, Command::DryRun { is_confirmed: false, .. });
        let outcome =
            if matches!(command, Command::Mesh(MeshCommand::Move { .. } | MeshCommand::UnpinHome))
                && self.progress.has_forks()
            {
                // The salvage expects the conversation to be in this shard.
                Err(Refusal::new(
                    ErrorCode::BadRequest,
                    "this shard is still recovering messages from a lost region; try again when \
                 the recovery has finished",
                ))
            } else if matches!(command, Command::Mesh(MeshCommand::Move { to }) if to != self.shard)
                && let Some(stay) = entry.remaining_stay()
            {
                // A retryable code would make the sender's shard client hold up its other requests.
                let message = "another command has just moved the conversation; try again";
                let retry_after_ms = u64::try_from(stay.as_millis() + 1).ok();
                Err(Refusal { retry_after_ms, ..Refusal::new(ErrorCode::Conflict, message) })
            } else if let Command::User(UserCommand::Mls(command)) = command {
                self.decide_mls(entry, actor, command, duplicate)
            } else {
                let tenant = self.world.tenancy(&actor.tenant);
                let edit_window_ms = tenant
                    .and_then(|it| it.edit_window_s)
                    .map(|seconds| u64::from(seconds) * 1_000);
                let custom_reactions = self.world.custom_reactions(&actor.tenant);
                let custom_reactions = custom_reactions.as_deref().unwrap_or_default();
                let context =
                    DecisionContext { edit_window_ms, custom_reactions, ..self.context() };
                let decision = entry.conversation.decide(context, actor, command, duplicate);
                self.outcome(entry, decision, Some(&actor.user))
            };
        if is_advisory && matches!(outcome, Ok(Answer::Noted)) {
            return to.reply(outcome);
        }
        // A placement is permanent, and the opening that follows checks that there is none.
        if matches!(outcome, Ok(Answer::Direct { .. })) {
            return self.reply_unconfirmed(entry, to, outcome);
        }
        if is_send {
            self.send_provisional_ack(entry, &to, &outcome);
        }
        self.reply(entry, to, outcome);
    }

    /// Lets a distant edge acknowledge a new message as soon as its voter knows of the commit (V7).
    /// Reads [wait](super::held_reads) only for messages, so other changes are not eligible.
    fn send_provisional_ack(&self, entry: &mut Entry, to: &ReplyTo, outcome: &Outcome) {
        let peer = to.outbox.peer();
        if let (Ok(Answer::Ack(ack)), Some(slot)) = (outcome, entry.last_slot)
            && !ack.duplicate
            && peer.role == NodeRole::Edge
            && self.collector.as_ref().is_some_and(|it| it.acks_early_in(peer.region))
        {
            entry.provisional_seq = ack.seq;
            to.outbox.provisional(to.rid, Position { epoch: self.epoch, slot }, ack.clone());
        }
    }

    fn decide_mls(
        &mut self,
        entry: &mut Entry,
        actor: &Actor,
        mut command: MlsCommand,
        duplicate: Option<&DedupeEntry>,
    ) -> Outcome {
        mutants::corrupt_commit(&mut command, &entry.conversation, self.context(), actor);
        let decision = entry.conversation.decide_mls(self.context(), actor, command, duplicate)?;
        if !decision.changes.is_empty() {
            self.apply(entry, decision.changes);
        }
        Ok(decision.answer)
    }

    /// Appends a change that was stranded in a lost region, unless the conversation already
    /// contains it.
    pub(super) fn recover(
        &mut self,
        entry: &mut Entry,
        to: ReplyTo,
        stranded: &Change,
        duplicate: Option<&DedupeEntry>,
        first_seq: u64,
    ) {
        self.mark_fork(entry);
        let mut recovered =
            entry.conversation.recover(self.context(), stranded, duplicate, first_seq);
        mutants::corrupt_recovery(&mut recovered, stranded, &entry.conversation);
        if let Some(change) = recovered {
            metrics::counter!("hearth_changes_recovered_total").increment(1);
            self.apply(entry, vec![change]);
        } else if let Some(change) = entry.conversation.discard(self.context(), stranded, duplicate)
        {
            self.apply(entry, vec![change]);
        }
        self.reply(entry, to, Ok(Answer::Noted));
    }

    /// Replies once all decided changes of the conversation are committed and the term has been
    /// confirmed. A request that changed nothing waits too, because its result may depend on
    /// unacknowledged changes, or may have been overtaken by the changes of a successor. Only a
    /// retryable error needs no confirmation, because it makes no claim about the state.
    pub(super) fn reply(&mut self, entry: &Entry, to: ReplyTo, outcome: Outcome) {
        if outcome.as_ref().is_err_and(|refusal| refusal.code.is_retryable()) {
            return self.reply_unconfirmed(entry, to, outcome);
        }
        let ReplyTo { outbox, rid } = to;
        self.pending.reply_confirmed(entry.last_slot, PendingReply { to: outbox, rid, outcome });
    }

    /// Replies once all decided changes of the conversation are committed, even if another owner
    /// has taken over. Use this only for reads that may be stale.
    pub(super) fn reply_unconfirmed(&mut self, entry: &Entry, to: ReplyTo, outcome: Outcome) {
        let ReplyTo { outbox, rid } = to;
        self.pending.reply_after(entry.last_slot, PendingReply { to: outbox, rid, outcome });
    }

    /// Applies a decision and returns the response. `requester` is the requesting user, or `None`
    /// for a node.
    pub(super) fn outcome(
        &mut self,
        entry: &mut Entry,
        decision: Decision,
        requester: Option<&UserId>,
    ) -> Outcome {
        let decided = match decision {
            Decision::Commit(changes) => self.apply(entry, changes),
            Decision::AlreadyApplied(decided) => decided,
            Decision::Reject(refusal) => return Err(refusal),
            // Both cases are handled before a command is decided.
            Decision::Moved(_) | Decision::NeedsReload => return Err(transfer_not_ready()),
        };
        Ok(self.in_era(entry.conversation.answer(decided, self.region, requester)))
    }

    /// Raises the epoch in the view of a conversation that has not changed since a restore.
    pub(super) fn in_era(&self, mut answer: Answer) -> Answer {
        if let Answer::View { view, .. } = &mut answer {
            view.epoch = view.epoch.max(self.era.floor());
        }
        answer
    }

    /// Applies the changes to the conversation and adds them to the open frame.
    pub(super) fn apply(&mut self, entry: &mut Entry, mut changes: Vec<Change>) -> Decided {
        let decided = changes.last().map_or(Decided::Noted, Decided::from_change);
        changes.extend(entry.conversation.mls_proposals_after(&changes));
        // Changes are encoded only here. The log, the feed and the projections reuse these bytes.
        let changes: Vec<Recorded> = changes.into_iter().map(Recorded::from).collect();
        let slot = self.pending.reserve(&changes);
        let at = Position { epoch: self.epoch, slot };
        for change in changes {
            entry
                .conversation
                .apply(&change, at)
                .expect("a change applies to the state on which it was decided");
            entry.record_applied(&change, slot);
            let view =
                includes_view(&change).then(|| Box::new(entry.conversation.outline(self.region)));
            self.pending.push(change, view);
        }
        decided
    }
}

pub(super) fn transfer_not_ready() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "the transfer cannot be accepted yet; try again")
}

/// Returns whether watchers receive the conversation's view with this change.
fn includes_view(change: &Change) -> bool {
    change.event.view_needed() && change.conversation.kind != ConversationKind::User
}
