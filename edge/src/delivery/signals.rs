//! Signals on their way from an owner to the sessions that are to hear of them.

use wire::client::event::ReceiptKind;
use wire::signal::Signalled;
use wire::{ConversationId, ConversationKind};

use super::Interest;
use super::effects::Effects;
use super::recipient::Recipient;
use crate::session::outbox::{Bound, Queued};
use crate::session::reading::{self, Heard};
use crate::signals;

impl Interest {
    /// A signal came from the owner.
    pub(crate) fn signal(&self, signalled: Signalled, effects: &mut Effects) {
        let conversation = signalled.conversation;
        if conversation.kind != ConversationKind::Channel {
            return self.signal_to(&conversation, &signalled, effects.bound);
        }
        // It is one user's own cursor. Their stream finds their sessions without a search among
        // all readers.
        let entry = self.conversations.get(&conversation);
        if let Some(reader) = entry.and_then(|entry| entry.watched.live().next()) {
            effects.own_signals.push((reader.session.actor.tenant.clone(), signalled));
        }
    }

    /// Offers a signal to the live sessions of `watched`, as far as they have room.
    pub(crate) fn signal_to(&self, watched: &ConversationId, signalled: &Signalled, bound: Bound) {
        let Some(entry) = self.conversations.get(watched) else { return };
        let Some((lane, frame)) = signals::encode(signalled) else { return };
        let mut delivered = None;
        for Recipient { session, .. } in entry.watched.live() {
            let frame = match reading::hears(session, signalled) {
                Heard::Nothing => continue,
                Heard::All => frame.clone(),
                Heard::Delivered(seq) => delivered
                    .get_or_insert_with(|| {
                        signals::encode_receipt(signalled, ReceiptKind::Delivered, seq)
                    })
                    .clone(),
            };
            let queued = Queued { conversation: Some(signalled.conversation), seq: 0, frame };
            session.outbox.push_to(lane, queued, bound);
        }
    }
}
