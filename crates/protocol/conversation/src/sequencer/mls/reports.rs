//! Resets of a group, and reports of commits and messages that a device cannot process.

use wire::change::{Event, MlsAction, MlsUnreadable, Role};
use wire::command::{Actor, Answer, Refusal};
use wire::{DeviceId, UserId};

use super::{MlsDecision, group_event, is_leaving, mismatch};
use crate::dates;
use crate::moving::DecisionContext;
use crate::sequencer::Conversation;

/// Minimum time between two resets by members who are not admins.
const RESET_INTERVAL_MS: u64 = 10 * 60 * 1_000;

impl Conversation {
    /// One report resets the group. Requiring more would not stop a malicious member, who can cause
    /// them with a bad commit, and would leave the group stuck while most devices are offline.
    pub(super) fn decide_unprocessable(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        device: &DeviceId,
        generation: u64,
        epoch: u64,
    ) -> Result<MlsDecision, Refusal> {
        self.check_mls_member(actor)?;
        let known = self.mls.device(&actor.user, device).filter(|it| !is_leaving(it));
        let leaf = known.and_then(|it| it.leaf);
        // A device that has joined again since then no longer needs that commit.
        if !self.has_group_of(generation) || leaf.is_some_and(|leaf| epoch < leaf.since_epoch) {
            return Ok(self.decision(context, Vec::new(), Answer::Noted));
        }
        if leaf.is_none() && !self.may_always_reset(&actor.user) {
            return Err(mismatch("the device is not in the group"));
        }
        self.decide_reset(context, actor, generation)
    }

    pub(super) fn decide_reset(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        generation: u64,
    ) -> Result<MlsDecision, Refusal> {
        self.check_mls_member(actor)?;
        if !self.has_group_of(generation) {
            return Ok(self.decision(context, Vec::new(), Answer::Noted));
        }
        let mut group = self.mls.next_generation(self.head_ver + 1);
        if !self.may_always_reset(&actor.user) {
            let now_ms = context.now_ms;
            let last_ms = group.member_reset_ts_ms.filter(|ms| !dates::is_future(*ms, now_ms));
            let allowed_ms = last_ms.map_or(0, |last| last + RESET_INTERVAL_MS);
            if now_ms < allowed_ms {
                let answer = Answer::RateLimited { retry_after_ms: allowed_ms - now_ms };
                return Ok(self.decision(context, Vec::new(), answer));
            }
            group.member_reset_ts_ms = Some(now_ms);
        }
        Ok(self.decision(context, vec![group_event(group, MlsAction::Reset)], Answer::Noted))
    }

    fn has_group_of(&self, generation: u64) -> bool {
        generation == self.mls.group.generation && self.mls.group.epoch > 0
    }

    fn may_always_reset(&self, user: &UserId) -> bool {
        self.id.kind.has_roles() && self.members.get(user).is_some_and(|it| it.role >= Role::Admin)
    }

    pub(super) fn decide_unreadable(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        report: MlsUnreadable,
    ) -> Result<MlsDecision, Refusal> {
        self.check_mls_member(actor)?;
        let user = actor.user.clone();
        let from_seq = report.from_seq.max(1);
        let event = self.unreadable_event(MlsUnreadable { user, from_seq, ..report });
        Ok(self.decision(context, Vec::from_iter(event), Answer::Noted))
    }

    /// Returns `None` if the report covers no message, or is not that of a member.
    pub(super) fn unreadable_event(&self, mut report: MlsUnreadable) -> Option<Event> {
        report.to_seq = report.to_seq.min(self.head_seq);
        let applies = report.from_seq <= report.to_seq && self.members.contains_key(&report.user);
        // A block stops receipts too.
        (applies && !self.has_block())
            .then(|| self.mls.event(MlsAction::Unreadable(report), Vec::new(), None))
    }
}
