//! The visibility of receipts and typing signals. The read-receipt setting is reciprocal: a user
//! who hides their read receipts does not see those of others.

use std::collections::BTreeMap;

use wire::ConversationId;
use wire::client::event::ReceiptKind;
use wire::limits::MARKS_LISTED;
use wire::signal::{Signal, SignalDelivery};

use super::Session;

/// Maximum number of conversations for which a session holds a read receipt.
const HELD_MAX: usize = 1_024;

pub(crate) fn shares_read_receipts(session: &Session) -> bool {
    session.privacy_settings().is_some_and(|privacy_settings| privacy_settings.read_receipts)
}

/// Returns the signals to send to the home for a client's receipt. A hidden read receipt still
/// implies a visible delivery receipt.
pub(crate) fn signals(
    kind: ReceiptKind,
    seq: u64,
    is_shared: bool,
    is_away: bool,
) -> impl Iterator<Item = Signal> {
    let read = kind == ReceiptKind::Read;
    let private = read && !is_shared;
    let delivered =
        private.then_some(Signal::Receipt { read: false, seq, private: false, away: false });
    delivered.into_iter().chain([Signal::Receipt { read, seq, private, away: is_away && !read }])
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
        Signal::Typing { .. } | Signal::Draft { .. } => !is_own,
        Signal::Receipt { read, seq, .. } if is_own => {
            !session.sent_receipts().covers(delivery.conversation, read, seq)
        }
        Signal::Receipt { read: true, private: false, seq, .. }
            if !shares_read_receipts(session) =>
        {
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
    /// Whether the last receipt was a read receipt, and its `seq` as the client sent it.
    last: (bool, u64),
}

impl SentReceipts {
    /// Records a receipt. `head_seq` is the head as far as this edge knows. A receipt beyond it
    /// covers only its exact echo, or it would hide later receipts of the user's other devices.
    pub(crate) fn record(
        &mut self,
        conversation: ConversationId,
        kind: ReceiptKind,
        seq: u64,
        head_seq: u64,
    ) {
        if self.conversation != Some(conversation) {
            *self = Self { conversation: Some(conversation), ..Self::default() };
        }
        self.last = (kind == ReceiptKind::Read, seq);
        self.delivered = self.delivered.max(seq.min(head_seq));
        if kind == ReceiptKind::Read {
            self.read = self.read.max(seq.min(head_seq));
        }
    }

    pub(crate) fn covers(&self, conversation: ConversationId, read: bool, seq: u64) -> bool {
        let sent = if read { self.read } else { self.delivered };
        let is_echo = self.last == (true, seq) || self.last == (read, seq);
        self.conversation == Some(conversation) && (seq <= sent || is_echo)
    }
}

/// The conversations that a user has marked as unread.
#[derive(Debug, Default)]
pub(crate) struct Marks(pub(crate) Vec<ConversationId>);

impl Marks {
    /// Returns whether a read receipt has to clear a mark, and forgets that mark.
    pub(crate) fn take(&mut self, conversation: ConversationId) -> bool {
        // A full list may be incomplete.
        if self.0.len() >= MARKS_LISTED {
            return true;
        }
        let index = self.0.iter().position(|marked| *marked == conversation);
        index.map(|index| self.0.swap_remove(index)).is_some()
    }

    /// Remembers a mark that could not be cleared.
    pub(crate) fn restore(&mut self, conversation: ConversationId) {
        if self.0.len() < MARKS_LISTED {
            self.0.push(conversation);
        }
    }
}

/// Holds a session's read receipts while the user's settings are being loaded. The settings decide
/// whether a receipt is hidden, which cannot be corrected later, and whether it clears a mark.
#[derive(Debug, Default)]
pub(crate) struct ReadGate {
    /// The number of the latest load. Earlier loads may return outdated settings.
    load: u64,
    is_open: bool,
    held: BTreeMap<ConversationId, u64>,
    pub(crate) marks: Marks,
}

impl ReadGate {
    /// Closes the gate and returns the number of the new load.
    pub(crate) fn begin_load(&mut self) -> u64 {
        (self.load, self.is_open) = (self.load + 1, false);
        self.load
    }

    /// If `load` is the latest load, opens the gate and returns the held receipts.
    pub(crate) fn end_load(&mut self, load: u64, marks: Marks) -> BTreeMap<ConversationId, u64> {
        if load != self.load {
            return BTreeMap::new();
        }
        (self.is_open, self.marks) = (true, marks);
        std::mem::take(&mut self.held)
    }

    /// Returns whether a receipt may be sent now. Otherwise it is held.
    pub(crate) fn admit(&mut self, conversation: ConversationId, seq: u64) -> bool {
        if self.is_open {
            return true;
        }
        if self.held.len() < HELD_MAX || self.held.contains_key(&conversation) {
            let held = self.held.entry(conversation).or_default();
            *held = seq.max(*held);
        } else {
            metrics::counter!("hearth_signals_shed_total").increment(1);
        }
        false
    }

    pub(crate) fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }
}
