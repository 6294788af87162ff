//! A token bucket that a user's conversations share by dynamic thresholds (Choudhury and Hahne,
//! 1998): a conversation must leave as many tokens as it has used, up to half of the bucket. A busy
//! conversation therefore cannot silence a quiet one. Performs no I/O.
//!
//! The bucket is stored and shared between nodes, which the in-memory limiters do not support.

use serde::{Deserialize, Serialize};
use wire::ConversationId;

use crate::config::Budget;
use crate::notification::Kind;

/// Maximum number of deferred conversations, and of those whose usage is tracked. A further one
/// evicts the oldest. An evicted deferral is represented only by the summary.
const CONVERSATIONS_MAX: usize = 128;

/// A conversation and a seq in it.
pub(crate) type MessageRef = (ConversationId, u64);

/// Each class of messages has its own bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Separate from mentions, because one sender can mention a user in any number of groups.
    Direct,
    Mention,
    Other,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Bucket {
    /// The time at which the bucket will be full again.
    full_ms: u64,
    /// The message that triggered the summary. No further summary is sent until the bucket is full.
    summary: Option<MessageRef>,
    usage: Vec<Usage>,
    /// Oldest first.
    deferred: Vec<Deferred>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Usage {
    conversation: ConversationId,
    /// The tokens used since the bucket was full or the user read the conversation.
    tokens: u16,
    /// The message of the last deferred push, which may still have been in its grace period.
    covered_seq: u64,
}

/// A conversation that waits for a token. The message is chosen when the push is sent, so a flood
/// causes no further writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deferred {
    pub(crate) conversation: ConversationId,
    pub(crate) from_seq: u64,
    /// The newest direct message or mention, which other messages may have buried by then.
    pub(crate) personal_seq: Option<u64>,
}

impl Bucket {
    /// Takes a token for a new message or defers it. Returns the kind of push to send now, if any.
    pub(crate) fn charge(
        &mut self,
        (conversation, seq): MessageRef,
        class: Class,
        budget: Budget,
        now_ms: u64,
    ) -> Option<Kind> {
        let message_ref = (conversation, seq);
        let empty_ms =
            self.full_ms.saturating_sub(u64::from(budget.burst.get()) * refill_ms(budget));
        if conversation::dates::is_future(empty_ms, now_ms) {
            self.full_ms = now_ms;
        }
        if now_ms < self.full_ms && seq <= self.usage(conversation).covered_seq {
            return None;
        }
        // A waiting conversation keeps its place in the queue.
        let is_waiting = self.deferred.iter().any(|it| it.conversation == conversation);
        if !is_waiting && self.take(conversation, budget, now_ms) {
            return Some(Kind::Message);
        }
        self.defer(message_ref, class);
        (*self.summary.get_or_insert(message_ref) == message_ref).then_some(Kind::Summary)
    }

    /// Takes a token, if the conversation may have one.
    pub(crate) fn take(&mut self, id: ConversationId, budget: Budget, now_ms: u64) -> bool {
        if self.full_ms <= now_ms {
            (self.full_ms, self.summary, self.usage) = (now_ms, None, Vec::new());
        }
        if now_ms < self.ready_ms(id, budget) {
            return false;
        }
        self.full_ms += refill_ms(budget);
        let usage = self.usage(id);
        self.usage.retain(|it| it.conversation != id);
        append(&mut self.usage, Usage { tokens: usage.tokens.saturating_add(1), ..usage });
        true
    }

    pub(crate) fn defer(&mut self, (conversation, seq): MessageRef, class: Class) {
        let personal_seq = (class != Class::Other).then_some(seq);
        match self.deferred.iter_mut().find(|it| it.conversation == conversation) {
            Some(waiting) => waiting.personal_seq = waiting.personal_seq.max(personal_seq),
            None => {
                append(&mut self.deferred, Deferred { conversation, from_seq: seq, personal_seq });
            }
        }
    }

    /// Returns the deferral that gets the next token, and when.
    pub(crate) fn next_deferred(&self, budget: Budget) -> Option<(u64, Deferred)> {
        let waiting = self.deferred.iter().map(|it| (self.ready_ms(it.conversation, budget), *it));
        waiting.min_by_key(|(due_ms, _)| *due_ms)
    }

    /// Ends a deferral, unless a personal message after `sent_seq` has joined it in the meantime.
    pub(crate) fn finish(&mut self, done: Deferred, sent_seq: Option<u64>) {
        let (id, handled_seq) = (done.conversation, done.personal_seq.max(sent_seq));
        self.deferred.retain(|it| it.conversation != id || it.personal_seq > handled_seq);
        if let Some(usage) = self.usage.iter_mut().find(|it| it.conversation == id) {
            usage.covered_seq = sent_seq.unwrap_or(usage.covered_seq);
        }
    }

    /// Restores the share of a conversation that the user has read.
    pub(crate) fn reset_usage(&mut self, id: ConversationId) {
        self.usage.iter_mut().filter(|it| it.conversation == id).for_each(|it| it.tokens = 0);
    }

    fn ready_ms(&self, conversation: ConversationId, budget: Budget) -> u64 {
        let burst = budget.burst.get();
        let reserve = self.usage(conversation).tokens.min(burst / 2);
        self.full_ms.saturating_sub(u64::from(burst - 1 - reserve) * refill_ms(budget))
    }

    fn usage(&self, conversation: ConversationId) -> Usage {
        let found = self.usage.iter().find(|it| it.conversation == conversation);
        found.copied().unwrap_or(Usage { conversation, tokens: 0, covered_seq: 0 })
    }
}

fn refill_ms(budget: Budget) -> u64 {
    u64::from(budget.refill_s.get()) * 1000
}

fn append<T>(list: &mut Vec<T>, item: T) {
    if list.len() >= CONVERSATIONS_MAX {
        list.remove(0);
    }
    list.push(item);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::conversation;

    #[test]
    fn busy_groups_take_turns_and_leave_tokens_for_a_quiet_one() {
        let (mut bucket, budget) = (Bucket::default(), Budget::default());
        let (busy, mut sent) = ([1, 2, 3].map(conversation), Vec::new());
        for second in 1..=3_600 {
            let now_ms = second * 1000;
            for id in busy {
                if bucket.charge((id, second), Class::Other, budget, now_ms) == Some(Kind::Message)
                {
                    sent.push(id);
                }
            }
            if let Some((_, due)) = bucket.next_deferred(budget).filter(|it| it.0 <= now_ms) {
                assert!(bucket.take(due.conversation, budget, now_ms));
                bucket.finish(due, Some(second));
                sent.push(due.conversation);
            }
            let quiet = ConversationId { unique: [9; 16], ..busy[0] };
            assert!(bucket.clone().take(quiet, budget, now_ms), "after {second} s");
        }
        assert_eq!(busy.map(|id| sent.iter().filter(|it| **it == id).count()), [43; 3]);
    }

    #[test]
    fn a_push_by_a_fast_clock_does_not_silence_later_ones() {
        let (mut bucket, budget, id) = (Bucket::default(), Budget::default(), conversation(1));
        for (seq, now_ms) in [(1, 86_400_000), (2, 1_000)] {
            assert_eq!(bucket.charge((id, seq), Class::Other, budget, now_ms), Some(Kind::Message));
        }
    }

    #[test]
    fn a_mention_that_arrives_during_a_deferred_push_stays_deferred() {
        let (mut bucket, budget, id) = (Bucket::default(), Budget::default(), conversation(1));
        bucket.defer((id, 1), Class::Mention);
        let (_, first) = bucket.next_deferred(budget).unwrap();
        bucket.defer((id, 2), Class::Mention);
        bucket.finish(first, Some(1));
        let (_, second) = bucket.next_deferred(budget).unwrap();
        bucket.finish(second, None);
        assert_eq!(bucket.next_deferred(budget), None);
    }
}
