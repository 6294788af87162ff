//! The visibility of receipts and typing signals. The read-receipt setting is reciprocal: a user
//! who hides their read receipts does not see those of others.

use wire::ConversationId;
use wire::client::event::ReceiptKind;
use wire::signal::{Signal, SignalDelivery};

use super::Session;

fn shares_read_receipts(session: &Session) -> bool {
    session.privacy_settings().is_some_and(|privacy_settings| privacy_settings.read_receipts)
}

/// Returns the signals to send to the home for a client's receipt. A hidden read receipt still
/// implies a visible delivery receipt.
pub(crate) fn receipts(
    from: &Session,
    kind: ReceiptKind,
    seq: u64,
) -> impl Iterator<Item = Signal> + use<> {
    let (read, private) = (kind == ReceiptKind::Read, !shares_read_receipts(from));
    let delivered = (read && private).then_some(Signal::Receipt { read: false, seq, private });
    delivered.into_iter().chain([Signal::Receipt { read, seq, private }])
}

/// The part of a signal that a session receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visibility {
    Hidden,
    Full,
    /// A read receipt up to this `seq` is downgraded to a delivery receipt.
    Delivered(u64),
}

/// Returns how much of a signal a session may see. A session's own signals are not echoed to it.
pub(crate) fn visibility(session: &Session, delivery: &SignalDelivery) -> Visibility {
    let is_own = session.actor.user == delivery.user;
    let is_visible = match delivery.signal {
        Signal::Typing { .. } => !is_own,
        Signal::Receipt { read, seq, .. } if is_own => {
            !session.sent_receipts().covers(delivery.conversation, read, seq)
        }
        Signal::Receipt { read: true, private: false, seq } if !shares_read_receipts(session) => {
            return Visibility::Delivered(seq);
        }
        Signal::Receipt { private, .. } => !private,
        Signal::Unknown(_) => false,
    };
    if is_visible { Visibility::Full } else { Visibility::Hidden }
}

/// The latest receipts that a session has sent, used to suppress their echo.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SentReceipts {
    conversation: Option<ConversationId>,
    read: u64,
    delivered: u64,
}

impl SentReceipts {
    pub(crate) fn record(&mut self, conversation: ConversationId, kind: ReceiptKind, seq: u64) {
        if self.conversation != Some(conversation) {
            *self = Self { conversation: Some(conversation), ..Self::default() };
        }
        self.delivered = self.delivered.max(seq);
        if kind == ReceiptKind::Read {
            self.read = self.read.max(seq);
        }
    }

    pub(crate) fn covers(&self, conversation: ConversationId, read: bool, seq: u64) -> bool {
        let sent = if read { self.read } else { self.delivered };
        self.conversation == Some(conversation) && seq <= sent
    }
}
