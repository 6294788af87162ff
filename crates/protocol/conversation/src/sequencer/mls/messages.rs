//! Decides which ciphertexts are accepted, and which stranded changes survive a fork.

use wire::change::{Change, Event, MlsAction, MlsRequest, MlsUnreadable, StreamPosition};
use wire::command::{Actor, Refusal};
use wire::message::Body;
use wire::mls::ApplicationHeader;
use wire::{Epoch, ErrorCode};

use super::{is_leaving, mismatch};
use crate::dedupe::{DedupeEntry, fingerprint_of_message};
use crate::moving::DecisionContext;
use crate::sequencer::Conversation;

/// Stranded messages are recovered for the current MLS epoch and the two before it.
pub(super) const EPOCHS_ACCEPTED: usize = 3;

impl Conversation {
    /// Checks that a message is encrypted if and only if the conversation is, and that no removed
    /// device has the keys of its epoch.
    pub(in crate::sequencer) fn check_encryption(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        body: &Body,
    ) -> Result<(), Refusal> {
        let bad = |message| Refusal::new(ErrorCode::BadRequest, message);
        let ciphertext = match (self.id.is_encrypted(), body.ciphertext()) {
            (false, None) => return Ok(()),
            (false, Some(_)) => return Err(bad("ciphertext: the conversation is not encrypted")),
            (true, None) => return Err(bad("body: an encrypted conversation needs a ciphertext")),
            (true, Some(ciphertext)) => ciphertext,
        };
        let header = ApplicationHeader::parse(ciphertext);
        let header = header.ok_or_else(|| bad("ciphertext: not an MLS application message"))?;
        let is_current = header.epoch == self.mls.group.epoch;
        if self.committed_in(&header).is_none() || !is_current {
            return Err(self.stale_epoch());
        }
        if self.mls.removals > 0 {
            return Err(mismatch("the removal of a device must be committed first"));
        }
        // If the predecessor has only left the cache, the sender encrypts again without naming it.
        let predecessor = header.predecessor();
        if predecessor.is_some_and(|id| self.dedupe.find(&actor.user, &id).is_none()) {
            return Err(mismatch("the sender's previous message has not been accepted"));
        }
        header.position().map_or(Ok(()), |position| self.check_position(context, position))
    }

    /// Checks that the sender knew the current commit and all members. A position that fails once
    /// fails for ever, so a pipelined message cannot overtake a rejected one.
    fn check_position(
        &self,
        context: DecisionContext<'_>,
        known: StreamPosition,
    ) -> Result<(), Refusal> {
        let group = &self.mls.group;
        // A sender on the lost side of a fork can have a higher `ver`, but not a higher epoch.
        let is_unknown =
            |change: StreamPosition| change.ver > known.ver || change.epoch > known.epoch;
        let epoch = group.committed_in.first().copied().unwrap_or_default();
        if is_unknown(StreamPosition { epoch, ver: group.epoch_ver }) {
            return Err(self.stale_epoch());
        }
        if is_unknown(group.last_addition) {
            return Err(mismatch("a member was added after the message was encrypted"));
        }
        if self.needs_commit(context) {
            return Err(mismatch("the group needs a commit after a failover or restore"));
        }
        Ok(())
    }

    pub(super) fn stale_epoch(&self) -> Refusal {
        let message = format!("the group is in MLS epoch {}", self.mls.group.epoch);
        Refusal::new(ErrorCode::MlsStaleEpoch, message)
    }

    /// Returns the client-visible epoch of the commit that started a message's MLS epoch, or `None`
    /// if messages of that epoch are not accepted.
    fn committed_in(&self, header: &ApplicationHeader<'_>) -> Option<Epoch> {
        let group = &self.mls.group;
        let age = group.epoch.checked_sub(header.epoch).filter(|_| group.id == header.group_id)?;
        group.committed_in.get(usize::try_from(age).ok()?).copied()
    }

    /// Returns whether a stranded message or edit is encrypted for an MLS epoch that does not
    /// precede the fork or is no longer accepted. Members could not decrypt it. They also reject an
    /// edit of any but the current epoch.
    pub(in crate::sequencer) fn is_epoch_lost(&self, stranded: &Change) -> bool {
        let revised =
            if let Event::Revised(it) = &stranded.event { Some(&it.message) } else { None };
        let message = stranded.event.message().or(revised);
        message.and_then(|it| it.draft.body.ciphertext()).is_some_and(|ciphertext| {
            let header = ApplicationHeader::parse(ciphertext);
            let header = header.filter(|it| revised.is_none() || it.epoch == self.mls.group.epoch);
            let epoch = header.and_then(|it| self.committed_in(&it));
            epoch.is_none_or(|epoch| epoch > stranded.epoch)
        })
    }

    /// Recovers a stranded MLS change (R7). A commit is never replayed, because the members may have
    /// moved on with another commit for its epoch.
    pub(in crate::sequencer) fn recover_mls(
        &self,
        context: DecisionContext<'_>,
        stranded: &Event,
        stored: Option<&DedupeEntry>,
        first_seq: u64,
    ) -> Option<Event> {
        let Event::Mls(changed) = stranded else { return None };
        if let MlsAction::Unreadable(report) = &changed.action {
            // Recovered messages are delivered again, and are then reported with their new seqs.
            let to_seq = report.to_seq.min(first_seq.saturating_sub(1));
            let read_seq = report.read_seq.min(first_seq.saturating_sub(1));
            let event = self.unreadable_event(MlsUnreadable { to_seq, read_seq, ..report.clone() });
            // The messages may have been edited since a withdrawal.
            return event.filter(|_| !report.withdrawn);
        }
        if changed.action != (MlsAction::ProposeRemove { is_deleted: true }) {
            return self.report_lost(stranded, stored);
        }
        let deleted = changed.devices.first()?;
        self.mls.device(&deleted.user, &deleted.device).filter(|it| !is_leaving(it))?;
        self.revocation_events(context, &deleted.user, Some(&deleted.device)).pop()
    }

    /// Returns the event that reports a stranded request as lost, unless it has been retried or
    /// reported since the fork.
    pub(in crate::sequencer) fn report_lost(
        &self,
        stranded: &Event,
        stored: Option<&DedupeEntry>,
    ) -> Option<Event> {
        let (by, client_msg_id) = stranded.request()?;
        if self.facts.is_none() || self.dedupe.find(by, client_msg_id).or(stored).is_some() {
            return None;
        }
        let fingerprint = if let Event::Mls(changed) = stranded {
            changed.request.as_ref()?.fingerprint
        } else if let Event::Revised(revised) = stranded {
            revised.fingerprint
        } else {
            fingerprint_of_message(stranded.message()?)
        };
        let (by, client_msg_id, seq) = (by.clone(), client_msg_id.clone(), MlsRequest::LOST_SEQ);
        let request = MlsRequest { by, client_msg_id, fingerprint, seq };
        Some(self.mls.event(MlsAction::Lost, Vec::new(), Some(request)))
    }
}
