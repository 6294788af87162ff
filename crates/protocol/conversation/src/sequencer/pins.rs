//! Pinned messages.
//!
//! Any member who may post may also pin. Deleting a message unpins it.

use wire::change::{Event, Pinned};
use wire::command::{Actor, Refusal};
use wire::limits::PINS;
use wire::{ConversationKind, ErrorCode, UserId};

use super::amend::{message_not_loaded, no_message};
use super::targets::MessageMeta;
use super::{Conversation, Decision, Outcome, not_found};
use crate::moving::DecisionContext;
use crate::redact::send_id;

impl Conversation {
    pub(super) fn decide_pin(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        seq: u64,
        pinned: bool,
    ) -> Result<Decision, Refusal> {
        if self.id.kind == ConversationKind::User {
            return Err(not_found());
        }
        if !(self.first_visible_seq(&actor.user)..=self.head_seq).contains(&seq) {
            return Err(no_message());
        }
        let has_effect = self.pins.contains(&seq) != pinned;
        let unchanged = Decision::AlreadyApplied(Outcome::View { created: false });
        if !has_effect && !context.has_forks {
            return Ok(unchanged);
        }
        let sent = self.targets.get(seq).ok_or_else(message_not_loaded)?.meta.as_ref();
        let Some(sent) = sent.filter(|sent| !sent.message.is_deleted()) else {
            return match (has_effect, pinned) {
                (false, _) => Ok(unchanged),
                (true, true) => Err(no_message()),
                (true, false) => {
                    Ok(self.commit(context, Event::Pinned(self.unpin_lost(seq, &actor.user))))
                }
            };
        };
        if has_effect && pinned && self.pins.len() >= PINS {
            let message = format!("a conversation has at most {PINS} pinned messages");
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        Ok(self.commit(context, Event::Pinned(self.pin(sent, &actor.user, pinned))))
    }

    /// Recovers a stranded pin or unpin if it still has an effect (R7).
    pub(super) fn recover_pinned(&self, stranded: &Pinned, first_seq: u64) -> Option<Pinned> {
        let Pinned { seq, by, pinned, author, sent_as, .. } = stranded;
        let seq = self.current_seq(*seq, author, sent_as, first_seq)?;
        let sent = self.targets.get(seq)?.meta.as_ref()?;
        let has_effect = !sent.message.is_deleted() && self.pins.contains(&seq) != *pinned;
        (has_effect && (!pinned || self.pins.len() < PINS)).then(|| self.pin(sent, by, *pinned))
    }

    fn pin(&self, sent: &MessageMeta, by: &UserId, pinned: bool) -> Pinned {
        let seq = sent.message.seq;
        let mut pins = self.without_pin(seq);
        pins.extend(pinned.then_some(seq));
        Pinned {
            seq,
            by: by.clone(),
            pinned,
            pins,
            author: sent.message.sender.clone(),
            sent_as: sent.message.draft.client_msg_id.clone(),
            recovered_from: None,
        }
    }

    /// Unlike a deletion, an accepted loss leaves the message's pin.
    fn unpin_lost(&self, seq: u64, by: &UserId) -> Pinned {
        Pinned {
            seq,
            by: by.clone(),
            pinned: false,
            pins: self.without_pin(seq),
            author: UserId::erased(),
            sent_as: send_id(seq),
            recovered_from: None,
        }
    }

    fn without_pin(&self, seq: u64) -> Vec<u64> {
        self.pins.iter().copied().filter(|pin| *pin != seq).collect()
    }

    /// Returns the pins that remain after message `seq` is deleted, or `None` if it is not pinned.
    pub(super) fn pins_after_deletion(&self, seq: u64) -> Option<Vec<u64>> {
        self.pins.contains(&seq).then(|| self.without_pin(seq))
    }
}
