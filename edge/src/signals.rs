//! Signals: what members tell each other in passing. They travel beside the changes of a
//! conversation, over the same links, and are the first to go when something is full (DESIGN 3.11).

mod receipts;

use std::collections::VecDeque;
use std::time::Instant;

use wire::ConversationId;
use wire::client::event::{ReceiptKind, ReceiptPayload, TypingPayload, TypingState};
use wire::command::Actor;
use wire::limits::{TYPING_INTERVAL_MS, TYPING_MS};
use wire::signal::{Signal, Signalled};
use wire::stream::ToOwner;

use crate::session::encoded::Encoded;
use crate::session::frame;
use crate::session::outbox::lanes::Lane;
use receipts::Receipts;

/// Signals that wait for one link. The oldest go first.
const WAITING_MAX: usize = 256;

/// Signals on their way to the owner of one shard.
#[derive(Default)]
pub(crate) struct Outgoing {
    passing: VecDeque<ToOwner>,
    receipts: Receipts,
}

impl Outgoing {
    pub(crate) fn push(&mut self, actor: Actor, conversation: ConversationId, signal: Signal) {
        if self.passing.len() == WAITING_MAX {
            self.passing.pop_front();
            metrics::counter!("hearth_signals_shed_total").increment(1);
        }
        self.passing.push_back(ToOwner::Signal { actor, conversation, signal });
    }

    /// Takes a receipt of a session, by its number.
    pub(crate) fn push_receipt(
        &mut self,
        (session, actor): (u64, &Actor),
        conversation: ConversationId,
        said: Signal,
    ) {
        if !self.receipts.push(session, actor, conversation, said) {
            metrics::counter!("hearth_signals_shed_total").increment(1);
        }
    }

    /// Those that are due. `with_receipts`: otherwise these wait, and only the last of each counts.
    pub(crate) fn take(
        &mut self,
        now: Instant,
        with_receipts: bool,
    ) -> impl Iterator<Item = ToOwner> + use<> {
        let receipts = if with_receipts { self.receipts.take(now) } else { Vec::new() };
        std::mem::take(&mut self.passing).into_iter().chain(receipts)
    }

    /// Whether there may be something to send later, without another push.
    pub(crate) fn has_receipts(&self) -> bool {
        !self.receipts.is_empty()
    }

    /// Begins a stream, perhaps to another owner.
    pub(crate) fn begin_stream(&mut self) {
        self.receipts.begin_stream();
    }

    /// Takes out the receipts of a conversation that is in another shard.
    pub(crate) fn take_receipts(&mut self, conversation: &ConversationId) -> Receipts {
        self.receipts.take_conversation(conversation)
    }

    /// Takes them in, at the link of that shard.
    pub(crate) fn put_receipts(&mut self, taken: Receipts) {
        self.receipts.put(taken);
    }
}

/// When a session last said that its user writes, and where.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Typing(Option<(ConversationId, u64)>);

impl Typing {
    /// Whether it is news: writing is told once in a while, and that it has ended once.
    pub(crate) fn is_news(
        &mut self,
        conversation: ConversationId,
        active: bool,
        now_ms: u64,
    ) -> bool {
        let last = self.0.filter(|(last, _)| *last == conversation).map(|(_, at)| at);
        self.0 = if active { Some((conversation, now_ms)) } else { None };
        match (last, active) {
            (Some(at), true) if now_ms.saturating_sub(at) < TYPING_INTERVAL_MS => {
                self.0 = Some((conversation, at));
                false
            }
            (last, active) => active || last.is_some(),
        }
    }
}

/// What a session has said last of what it has read and got, so that it is not told the same.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Said {
    conversation: Option<ConversationId>,
    read: u64,
    delivered: u64,
}

impl Said {
    pub(crate) fn note(&mut self, conversation: ConversationId, kind: ReceiptKind, seq: u64) {
        if self.conversation != Some(conversation) {
            *self = Self { conversation: Some(conversation), ..Self::default() };
        }
        self.delivered = self.delivered.max(seq);
        if kind == ReceiptKind::Read {
            self.read = self.read.max(seq);
        }
    }

    pub(crate) fn covers(&self, conversation: ConversationId, read: bool, seq: u64) -> bool {
        let said = if read { self.read } else { self.delivered };
        self.conversation == Some(conversation) && seq <= said
    }
}

/// As clients see it; none for one that this version does not know.
pub(crate) fn encode(signalled: &Signalled) -> Option<(Lane, Encoded)> {
    let conversation = Some(signalled.conversation.to_string());
    match &signalled.signal {
        Signal::Typing { active } => {
            let payload = TypingPayload {
                user_id: signalled.user.to_string(),
                state: TypingState::of(*active),
                expires_ms: if *active { TYPING_MS } else { 0 },
            };
            Some((Lane::Typing, frame::notice("typing", conversation, payload)))
        }
        Signal::Receipt { read, seq, .. } => {
            let kind = if *read { ReceiptKind::Read } else { ReceiptKind::Delivered };
            Some((Lane::Receipts, encode_receipt(signalled, kind, *seq)))
        }
        Signal::Unknown(_) => None,
    }
}

/// How far the user of a receipt is.
pub(crate) fn encode_receipt(signalled: &Signalled, kind: ReceiptKind, seq: u64) -> Encoded {
    let payload = ReceiptPayload { user_id: signalled.user.to_string(), kind, seq };
    frame::notice("receipt", Some(signalled.conversation.to_string()), payload)
}

#[cfg(test)]
mod tests {
    use wire::{ConversationKind, Durability, RegionId, ShardId, ZoneId};

    use super::*;

    fn conversation(n: u8) -> ConversationId {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        ConversationId { kind: ConversationKind::Group, shard, unique: [n; 16] }
    }

    #[test]
    fn writing_is_told_every_two_seconds_and_its_end_once() {
        let mut typing = Typing::default();
        let mut is_news = |n, active, at| typing.is_news(conversation(n), active, at);
        assert!(!is_news(1, false, 0), "nothing has begun");
        assert!(is_news(1, true, 0));
        assert!(!is_news(1, true, 1_999));
        assert!(is_news(1, true, 2_000));
        assert!(is_news(2, true, 2_001), "another conversation");
        assert!(is_news(2, false, 2_002));
        assert!(!is_news(2, false, 2_003));
        assert!(is_news(2, true, 2_004));
    }
}
