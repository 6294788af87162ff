//! Delivers typing signals and receipts from an owner to sessions.

use wire::client::event::{ReceiptKind, ReceiptPayload, TypingPayload, TypingState};
use wire::limits::TYPING_MS;
use wire::signal::{Signal, SignalDelivery};
use wire::{ConversationId, ConversationKind};

use super::Interest;
use super::effects::Effects;
use super::recipient::Recipient;
use crate::client::receipts::{self, Visibility};
use crate::outbox::encoded::Encoded;
use crate::outbox::frame;
use crate::outbox::lanes::Lane;
use crate::outbox::{Bound, Queued};

impl Interest {
    /// Handles a signal from the owner.
    pub(crate) fn signal(&self, signalled: SignalDelivery, effects: &mut Effects) {
        let conversation = signalled.conversation;
        if conversation.kind != ConversationKind::Channel {
            return self.signal_to(&conversation, &signalled, effects.bound);
        }
        // In a channel, a signal is a user's own read position. Their own stream finds their
        // sessions without scanning all readers.
        let entry = self.conversations.get(&conversation);
        if let Some(reader) = entry.and_then(|entry| entry.watched.live().next()) {
            effects.own_signals.push((reader.session.actor.tenant.clone(), signalled));
        }
    }

    /// Queues a signal for the live sessions of `watched` that have space for it.
    pub(crate) fn signal_to(
        &self,
        watched: &ConversationId,
        signalled: &SignalDelivery,
        bound: Bound,
    ) {
        let Some(entry) = self.conversations.get(watched) else { return };
        let Some((lane, frame)) = encode(signalled) else { return };
        let mut delivered = None;
        for Recipient { session, .. } in entry.watched.live() {
            let frame = match receipts::visibility(session, signalled) {
                Visibility::Hidden => continue,
                Visibility::Full => frame.clone(),
                Visibility::Delivered(seq) => delivered
                    .get_or_insert_with(|| encode_receipt(signalled, ReceiptKind::Delivered, seq))
                    .clone(),
            };
            let queued = Queued { conversation: Some(signalled.conversation), seq: 0, frame };
            session.outbox.push_to(lane, queued, bound);
        }
    }
}

/// Encodes a signal for clients. Returns `None` for an unknown kind.
fn encode(signalled: &SignalDelivery) -> Option<(Lane, Encoded)> {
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

fn encode_receipt(signalled: &SignalDelivery, kind: ReceiptKind, seq: u64) -> Encoded {
    let payload = ReceiptPayload { user_id: signalled.user.to_string(), kind, seq };
    frame::notice("receipt", Some(signalled.conversation.to_string()), payload)
}
