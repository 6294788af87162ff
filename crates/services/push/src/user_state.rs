//! A user's notification budget and the notifications currently shown on their devices. Performs no
//! I/O.
//!
//! The state is stored in the user's table, because the user's conversations are spread over many
//! shard owners.

use serde::{Deserialize, Serialize};
use wire::{ConversationId, UserId};

use crate::budget::{Bucket, Class, Deferred, MessageRef};
use crate::config::Budget;
use crate::notification::Kind;

/// Maximum number of tracked notifications. A further one evicts the oldest, which then stays on
/// the device until the badge reaches zero.
const SHOWN_MAX: usize = 64;
/// Maximum number of pushes between two notifications that only lower the badge. Beyond that, the
/// badge is corrected when it reaches zero.
const BADGE_UPDATES_MAX: u8 = 16;
/// Maximum number of pushes that replace the text of one notification.
const EDITS_MAX: u8 = 16;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UserState {
    /// A reader of the log needs the user for the timer of deferred pushes.
    pub(crate) user: Option<UserId>,
    direct: Bucket,
    mentions: Bucket,
    other: Bucket,
    /// The badge of the last push.
    pub(crate) badge: u32,
    badge_updates: u8,
    /// The notifications being shown, oldest first and at most one per conversation.
    shown: Vec<Shown>,
    /// When message text was last sent, if ever.
    text_ms: Option<u64>,
    /// Notifications that were read, but may remain in browsers, which get no push for a read.
    lingering: Vec<MessageRef>,
    /// One conversation that keeps the badge above zero. Reading other conversations does not
    /// require a recount.
    unread_in: Option<ConversationId>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Shown {
    conversation: ConversationId,
    seq: u64,
    /// Devices that were in their quiet hours at this time do not show it.
    since_ms: u64,
    edits: u8,
    /// The seq of the root, if the message is a reply.
    thread: Option<u64>,
}

impl UserState {
    pub(crate) const KEY: &str = "push/state";

    /// Charges a notification to the budget and returns the kind to send, if any. Repeating the
    /// call for the same message is free and returns the same result, because a crash may have
    /// occurred before the send.
    pub(crate) fn charge(
        &mut self,
        message_ref: MessageRef,
        class: Class,
        budget: Budget,
        now_ms: u64,
    ) -> Option<Kind> {
        if self.is_shown(message_ref) {
            return Some(Kind::Message);
        }
        let kind = self.bucket(class).charge(message_ref, class, budget, now_ms)?;
        if kind == Kind::Message {
            self.show(message_ref, now_ms);
        }
        self.unread_in = self.unread_in.or(Some(message_ref.0));
        Some(kind)
    }

    /// Like [`UserState::charge`], for a deferred push that is due.
    pub(crate) fn charge_deferred(
        &mut self,
        message_ref: MessageRef,
        class: Class,
        budget: Budget,
        now_ms: u64,
    ) -> bool {
        let is_paid =
            self.is_shown(message_ref) || self.bucket(class).take(message_ref.0, budget, now_ms);
        if is_paid {
            self.show(message_ref, now_ms);
        }
        is_paid
    }

    pub(crate) fn bucket(&mut self, class: Class) -> &mut Bucket {
        match class {
            Class::Direct => &mut self.direct,
            Class::Mention => &mut self.mentions,
            Class::Other => &mut self.other,
        }
    }

    /// Returns the next deferred push with its due time and class.
    pub(crate) fn next_deferred(&self, budget: Budget) -> Option<(u64, Class, Deferred)> {
        let buckets = [
            (Class::Direct, &self.direct),
            (Class::Mention, &self.mentions),
            (Class::Other, &self.other),
        ];
        let next = buckets.into_iter().filter_map(|(class, bucket)| {
            bucket.next_deferred(budget).map(|(due_ms, deferred)| (due_ms, class, deferred))
        });
        next.min_by_key(|(due_ms, ..)| *due_ms)
    }

    fn show(&mut self, (conversation, seq): MessageRef, now_ms: u64) {
        self.badge_updates = 0;
        self.lingering.retain(|(other, _)| *other != conversation);
        self.unread_in = Some(conversation);
        self.shown.retain(|it| it.conversation != conversation);
        if self.shown.len() >= SHOWN_MAX {
            self.shown.remove(0);
        }
        self.shown.push(Shown { conversation, seq, since_ms: now_ms, edits: 0, thread: None });
    }

    fn shown(&self, conversation: ConversationId) -> Option<&Shown> {
        self.shown.iter().find(|it| it.conversation == conversation)
    }

    fn is_shown(&self, (conversation, seq): MessageRef) -> bool {
        self.shown_seq(conversation) == Some(seq)
    }

    /// Returns the seq of the conversation's current notification.
    pub(crate) fn shown_seq(&self, conversation: ConversationId) -> Option<u64> {
        self.shown(conversation).map(|it| it.seq)
    }

    /// Returns when that notification was sent, or 0.
    pub(crate) fn shown_ms(&self, conversation: ConversationId) -> u64 {
        self.shown(conversation).map_or(0, |it| it.since_ms)
    }

    /// Records the thread of a message, if it is shown.
    pub(crate) fn note_thread(&mut self, message_ref: MessageRef, thread: Option<u64>) {
        let shown = self.shown.iter_mut().find(|it| (it.conversation, it.seq) == message_ref);
        if let Some(shown) = shown {
            shown.thread = thread;
        }
    }

    /// Limits the cursor of a thread, or of the conversation itself, so that it does not cover a
    /// notification from elsewhere.
    pub(crate) fn limit_cursor(
        &self,
        (conversation, read_seq): MessageRef,
        thread: Option<u64>,
    ) -> MessageRef {
        let other = self.shown(conversation).filter(|it| it.thread != thread);
        (conversation, other.map_or(read_seq, |it| read_seq.min(it.seq - 1)))
    }

    /// Records a push that shows a message.
    pub(crate) fn note_sent(&mut self, badge: u32, has_text: bool, now_ms: u64) {
        self.badge = badge;
        self.text_ms = self.text_ms.max(has_text.then_some(now_ms));
    }

    /// Returns whether the conversation's notification may have text, whatever the preview level is
    /// now.
    pub(crate) fn may_show_text(&self, conversation: ConversationId) -> bool {
        self.text_ms >= Some(self.shown_ms(conversation))
    }

    /// Returns how often its text may still be replaced.
    pub(crate) fn edits_left(&self, conversation: ConversationId) -> u8 {
        EDITS_MAX.saturating_sub(self.shown(conversation).map_or(0, |it| it.edits))
    }

    /// Counts a push that has replaced the text of a notification.
    pub(crate) fn apply_edit(&mut self, message_ref: MessageRef) {
        let shown = self.shown.iter_mut().find(|it| (it.conversation, it.seq) == message_ref);
        if let Some(shown) = shown {
            shown.edits = shown.edits.saturating_add(1);
        }
    }

    pub(crate) fn lingering_seq(&self, conversation: ConversationId) -> Option<u64> {
        self.lingering.iter().find(|(shown, _)| *shown == conversation).map(|(_, seq)| *seq)
    }

    /// Applies deletions, after which the badge is `badge`. `recalled` is a deleted message that
    /// the devices show. Returns the kind of push to send, if any.
    pub(crate) fn apply_deletion(
        &mut self,
        recalled: Option<MessageRef>,
        badge: u32,
    ) -> Option<Kind> {
        let may_update = badge == 0 || self.badge_updates < BADGE_UPDATES_MAX;
        let kind = if recalled.is_some() {
            self.shown.retain(|it| Some((it.conversation, it.seq)) != recalled);
            self.lingering.retain(|shown| Some(*shown) != recalled);
            Kind::Recall
        } else if badge < self.badge && may_update {
            self.badge_updates = self.badge_updates.saturating_add(1);
            Kind::Badge
        } else {
            return None;
        };
        self.badge = badge;
        Some(kind)
    }

    /// Returns whether this read cursor might clear a notification or the badge.
    pub(crate) fn may_clear(&self, (conversation, read_seq): MessageRef) -> bool {
        self.unread_in == Some(conversation)
            || self.shown_seq(conversation).is_some_and(|seq| seq <= read_seq)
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
        if let Some(seq) = self.shown_seq(conversation).filter(|seq| *seq <= read_seq) {
            self.shown.retain(|it| it.conversation != conversation);
            self.lingering.insert(0, (conversation, seq));
            self.lingering.truncate(SHOWN_MAX);
        }
        self.unread_in = unread_in;
        self.direct.reset_usage(conversation);
        self.mentions.reset_usage(conversation);
        self.other.reset_usage(conversation);
        before != (self.shown.len(), self.unread_in.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::conversation;

    #[test]
    fn five_hundred_messages_in_a_minute_get_half_a_bucket_a_summary_and_a_deferred_push() {
        let (mut state, id) = (UserState::default(), conversation(1));
        for hour in 0..2 {
            let mut charge = |n: u64| {
                let (message_ref, now_ms) = ((id, hour * 500 + n + 1), hour * 3_600_000 + n * 120);
                let kind = state.charge(message_ref, Class::Other, Budget::default(), now_ms);
                assert_eq!(
                    state.charge(message_ref, Class::Other, Budget::default(), now_ms),
                    kind,
                    "a replay is free"
                );
                kind
            };
            let sent: Vec<Kind> = (0..500).filter_map(&mut charge).collect();
            assert_eq!(sent, [&[Kind::Message; 10][..], &[Kind::Summary]].concat());
            let (due_ms, class, deferred) = state.next_deferred(Budget::default()).unwrap();
            assert_eq!(due_ms, hour * 3_600_000 + 30_000);
            state.bucket(class).finish(deferred, None);
        }
    }

    #[test]
    fn each_notification_has_its_own_limit_of_edits() {
        let (mut state, id) = (UserState::default(), conversation(1));
        for seq in [1, 2] {
            state.charge((id, seq), Class::Other, Budget::default(), 0);
            assert_eq!(state.edits_left(id), EDITS_MAX);
            (0..300).for_each(|_| state.apply_edit((id, seq)));
            assert_eq!(state.edits_left(id), 0);
        }
    }

    #[test]
    fn groups_cannot_use_the_budget_of_direct_messages_and_mentions() {
        let mut state = UserState::default();
        let mut charge = |n, class| state.charge((conversation(n), 1), class, Budget::default(), 0);
        assert_eq!((0..30).filter_map(|n| charge(n, Class::Other)).count(), 21);
        assert_eq!((30..60).filter_map(|n| charge(n, Class::Mention)).count(), 21);
        assert_eq!(charge(60, Class::Direct), Some(Kind::Message));
    }

    #[test]
    fn deleting_many_messages_causes_few_badge_updates_and_ends_at_zero() {
        let mut state = UserState { badge: 500, ..UserState::default() };
        let updates = (0..=500).rev().filter_map(|badge| state.apply_deletion(None, badge)).count();
        assert_eq!((updates, state.badge), (usize::from(BADGE_UPDATES_MAX) + 1, 0));
    }

    #[test]
    fn a_read_clears_its_notification_once_and_the_last_read_clears_the_badge() {
        let (mut state, id, other) = (UserState::default(), conversation(1), conversation(2));
        state.charge((id, 5), Class::Other, Budget::default(), 0);
        assert!(!state.may_clear((other, 1)));
        assert!(!state.apply_read((id, 4), Some(id)));
        assert!(state.apply_read((id, 5), Some(other)));
        assert!(!state.may_clear((id, 6)) && state.may_clear((other, 1)));
        assert!(!state.apply_read((other, 1), Some(other)));
        assert!(state.apply_read((other, 2), None));
        assert!(!state.may_clear((other, 3)));
    }
}
