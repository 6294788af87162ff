//! Who hears what a user has read. A user's own wish belongs here, both ways: whoever does not show
//! what they read is not shown what others do.

use wire::ConversationId;
use wire::client::event::ReceiptKind;
use wire::signal::{Signal, Signalled};

use super::Session;

fn shares_read_receipts(session: &Session) -> bool {
    session.privacy_settings().is_some_and(|privacy_settings| privacy_settings.read_receipts)
}

/// What a session says to the home of a conversation. That a device has got what its user has read
/// is no secret.
pub(crate) fn receipts(
    from: &Session,
    kind: ReceiptKind,
    seq: u64,
) -> impl Iterator<Item = Signal> + use<> {
    let (read, private) = (kind == ReceiptKind::Read, !shares_read_receipts(from));
    let delivered = (read && private).then_some(Signal::Receipt { read: false, seq, private });
    delivered.into_iter().chain([Signal::Receipt { read, seq, private }])
}

/// What a session is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visibility {
    Hidden,
    Full,
    /// That a device has got all up to this message, and not that they were read.
    Delivered(u64),
}

/// A session knows what it has said itself.
pub(crate) fn visibility(session: &Session, signalled: &Signalled) -> Visibility {
    let is_own = session.actor.user == signalled.user;
    let is_visible = match signalled.signal {
        Signal::Typing { .. } => !is_own,
        Signal::Receipt { read, seq, .. } if is_own => {
            !session.sent_receipts().covers(signalled.conversation, read, seq)
        }
        Signal::Receipt { read: true, private: false, seq } if !shares_read_receipts(session) => {
            return Visibility::Delivered(seq);
        }
        Signal::Receipt { private, .. } => !private,
        Signal::Unknown(_) => false,
    };
    if is_visible { Visibility::Full } else { Visibility::Hidden }
}

/// What a session has said last of what it has read and got, so that it is not told the same.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SentReceipts {
    conversation: Option<ConversationId>,
    read: u64,
    delivered: u64,
}

impl SentReceipts {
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
        let sent = if read { self.read } else { self.delivered };
        self.conversation == Some(conversation) && seq <= sent
    }
}
