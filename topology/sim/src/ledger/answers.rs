//! Records rejections and responses to requests without effect, for the checker's [`Answers`].
//!
//! [`Answers`]: checker::Answers

use checker::{Claim, Span};
use wire::ConversationId;
use wire::change::Change;

use super::Ledger;

impl Ledger {
    /// Returns the seq of the conversation's newest message that any client knows of.
    #[must_use]
    pub fn newest_seq(&self, conversation: ConversationId) -> u64 {
        self.lock().heads.get(&conversation).map_or(0, |(_, seq)| *seq)
    }

    /// Records what a final response stated about a conversation. It is not checked if a failover
    /// can lose the conversation's changes.
    pub fn record_claim(&self, conversation: ConversationId, claim: Claim, span: Span) {
        let mut inner = self.lock();
        inner.hash_event(*span.end(), "claim", &format!("{conversation} {claim:?}"));
        if !inner.forkable.contains(&conversation) {
            inner.answers.claimed(conversation, claim, span);
        }
    }

    /// Describes the responses that contradict the conversation's committed history.
    #[must_use]
    pub fn false_answers(&self, conversation: ConversationId, log: &[Change]) -> Vec<String> {
        self.lock().answers.check(conversation, log)
    }
}
