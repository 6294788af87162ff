//! A user's budget, and the notifications on their devices. Pure.
//!
//! The state rests in the user's table, because the user's conversations have many owners.

use serde::{Deserialize, Serialize};
use wire::ConversationId;

use crate::config::Budget;
use crate::notification::Kind;

/// One more forgets the oldest. That notification then stays until the badge is zero.
const SHOWN_MAX: usize = 16;

/// A conversation, and a seq in it.
type Place = (ConversationId, u64);

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UserState {
    /// When the token bucket is full again.
    full_ms: u64,
    /// The message that caused the summary. No second summary follows until the bucket is full.
    summary: Option<Place>,
    /// Oldest first, one for each conversation.
    shown: Vec<Place>,
    /// One conversation that keeps the badge above zero. Reads of others need no new count.
    unread_in: Option<ConversationId>,
}

impl UserState {
    pub(crate) const KEY: &str = "push/state";

    /// Pays for a notification, and says which kind to send. The same message again is free and
    /// gets the same answer: a crash may have come before the send.
    pub(crate) fn charge(&mut self, place: Place, budget: Budget, now_ms: u64) -> Option<Kind> {
        if self.shown.contains(&place) {
            return Some(Kind::Message);
        }
        if self.full_ms <= now_ms {
            (self.full_ms, self.summary) = (now_ms, None);
        }
        let refill_ms = u64::from(budget.refill_s.get()) * 1000;
        if self.full_ms + refill_ms > now_ms + u64::from(budget.burst.get()) * refill_ms {
            let is_first = *self.summary.get_or_insert(place) == place;
            self.unread_in = self.unread_in.or(is_first.then_some(place.0));
            return is_first.then_some(Kind::Summary);
        }
        self.full_ms += refill_ms;
        self.unread_in = Some(place.0);
        self.shown.retain(|(conversation, _)| *conversation != place.0);
        if self.shown.len() >= SHOWN_MAX {
            self.shown.remove(0);
        }
        self.shown.push(place);
        Some(Kind::Message)
    }

    /// Whether this read cursor may clear a notification or the badge.
    pub(crate) fn awaits(&self, (conversation, read_seq): Place) -> bool {
        self.unread_in == Some(conversation)
            || self.shown.iter().any(|(shown, seq)| *shown == conversation && *seq <= read_seq)
    }

    /// Takes a read cursor, and a conversation that is still unread. Returns whether the devices
    /// must be told. Providers ration silent pushes, so a badge that only shrinks is no reason.
    pub(crate) fn read(
        &mut self,
        (conversation, read_seq): Place,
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
                let (place, now_ms) = ((id, hour * 500 + n), hour * 3_600_000 + n * 120);
                let kind = state.charge(place, Budget::default(), now_ms);
                assert_eq!(state.charge(place, Budget::default(), now_ms), kind, "a replay");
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
        assert!(!state.awaits((other, 1)));
        assert!(!state.read((id, 4), Some(id)));
        assert!(state.read((id, 5), Some(other)));
        assert!(!state.awaits((id, 6)) && state.awaits((other, 1)));
        assert!(!state.read((other, 1), Some(other)));
        assert!(state.read((other, 2), None));
        assert!(!state.awaits((other, 3)));
    }
}
