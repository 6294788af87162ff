//! A user's notification budget and the notifications currently shown on their devices. Performs no
//! I/O.
//!
//! The state is stored in the user's table, because the user's conversations are spread over many
//! shard owners.

use serde::{Deserialize, Serialize};
use wire::ConversationId;

use crate::config::Budget;
use crate::notification::Kind;

/// Maximum number of tracked notifications. A further one evicts the oldest, which then stays on
/// the device until the badge reaches zero.
const SHOWN_MAX: usize = 16;

/// A conversation and a seq in it.
type MessageRef = (ConversationId, u64);

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UserState {
    /// The time at which the token bucket will be full again.
    full_ms: u64,
    /// The message that triggered the summary. No further summary is sent until the bucket is full.
    summary: Option<MessageRef>,
    /// The notifications being shown, oldest first and at most one per conversation.
    shown: Vec<MessageRef>,
    /// One conversation that keeps the badge above zero. Reading other conversations does not
    /// require a recount.
    unread_in: Option<ConversationId>,
}

impl UserState {
    pub(crate) const KEY: &str = "push/state";

    /// Charges a notification to the budget and returns the kind to send, if any. Repeating the
    /// call for the same message is free and returns the same result, because a crash may have
    /// occurred before the send.
    pub(crate) fn charge(
        &mut self,
        message_ref: MessageRef,
        budget: Budget,
        now_ms: u64,
    ) -> Option<Kind> {
        if self.shown.contains(&message_ref) {
            return Some(Kind::Message);
        }
        if self.full_ms <= now_ms {
            (self.full_ms, self.summary) = (now_ms, None);
        }
        let refill_ms = u64::from(budget.refill_s.get()) * 1000;
        if self.full_ms + refill_ms > now_ms + u64::from(budget.burst.get()) * refill_ms {
            let is_first = *self.summary.get_or_insert(message_ref) == message_ref;
            self.unread_in = self.unread_in.or(is_first.then_some(message_ref.0));
            return is_first.then_some(Kind::Summary);
        }
        self.full_ms += refill_ms;
        self.unread_in = Some(message_ref.0);
        self.shown.retain(|(conversation, _)| *conversation != message_ref.0);
        if self.shown.len() >= SHOWN_MAX {
            self.shown.remove(0);
        }
        self.shown.push(message_ref);
        Some(Kind::Message)
    }

    /// Returns whether this read cursor might clear a notification or the badge.
    pub(crate) fn may_clear(&self, (conversation, read_seq): MessageRef) -> bool {
        self.unread_in == Some(conversation)
            || self.shown.iter().any(|(shown, seq)| *shown == conversation && *seq <= read_seq)
    }

    /// Applies a read cursor. `unread_in` is a conversation that is still unread. Returns whether
    /// the devices need a silent push. Providers throttle silent pushes, so none is sent for a
    /// badge that merely decreases.
    pub(crate) fn apply_read(
        &mut self,
        (conversation, read_seq): MessageRef,
        unread_in: Option<ConversationId>,
    ) -> bool {
        let before = (self.shown.len(), self.unread_in.is_some());
        self.shown.retain(|(shown, seq)| *shown != conversation || *seq > read_seq);
        self.unread_in = unread_in;
        before != (self.shown.len(), self.unread_in.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::conversation;

    #[test]
    fn five_hundred_messages_in_a_minute_get_the_budget_and_one_summary() {
        let (mut state, id) = (UserState::default(), conversation(1));
        for hour in 0..2 {
            let mut charge = |n: u64| {
                let (message_ref, now_ms) = ((id, hour * 500 + n), hour * 3_600_000 + n * 120);
                let kind = state.charge(message_ref, Budget::default(), now_ms);
                assert_eq!(
                    state.charge(message_ref, Budget::default(), now_ms),
                    kind,
                    "a replay is free"
                );
                kind
            };
            let sent: Vec<Kind> = (0..500).filter_map(&mut charge).collect();
            assert_eq!(sent, [&[Kind::Message; 20][..], &[Kind::Summary, Kind::Message]].concat());
        }
    }

    #[test]
    fn a_read_clears_its_notification_once_and_the_last_read_clears_the_badge() {
        let (mut state, id, other) = (UserState::default(), conversation(1), conversation(2));
        state.charge((id, 5), Budget::default(), 0);
        assert!(!state.may_clear((other, 1)));
        assert!(!state.apply_read((id, 4), Some(id)));
        assert!(state.apply_read((id, 5), Some(other)));
        assert!(!state.may_clear((id, 6)) && state.may_clear((other, 1)));
        assert!(!state.apply_read((other, 1), Some(other)));
        assert!(state.apply_read((other, 2), None));
        assert!(!state.may_clear((other, 3)));
    }
}
