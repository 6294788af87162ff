//! The state of an outbox between `hello` and the response to the client's first `sync` or
//! `resume`.

use std::collections::BTreeMap;

use wire::ConversationId;

use super::Outbox;
use super::sent::SentEarly;

impl Outbox {
    /// Prepares for a client that can send frames. If its first one is a `sync` or `resume`, only
    /// the conversations that it names are delivered until [`Self::release`] is called.
    pub(crate) fn expect_sync(&self, is_announced: bool) {
        let mut state = self.state.lock();
        state.awaits_sync = true;
        state.sent_early = SentEarly::Recording(BTreeMap::new());
        state.is_sync_announced = is_announced;
        state.events.hold();
    }

    /// Returns whether the client has promised in its URL to begin with a `sync` or `resume`.
    pub(crate) fn is_sync_announced(&self) -> bool {
        self.state.lock().is_sync_announced
    }

    /// Queues a ping, whose pong follows every frame that the client has sent in response to `hello`.
    pub(crate) fn probe(&self) {
        self.state.lock().ping = true;
        self.waker.wake();
    }

    /// Records that the client sent `resume`, whose response omits the changes already sent.
    pub(crate) fn on_resume(&self) {
        let state = &mut *self.state.lock();
        state.sent_early.on_resume(state.events.conversations());
    }

    /// Records that the client sent `sync`, whose response omits nothing.
    pub(crate) fn on_sync(&self) {
        self.state.lock().sent_early = SentEarly::Off;
    }

    /// Lets the events of the conversations that a `sync` or `resume` names pass. Returns whether the
    /// response must list the other conversations.
    pub(crate) fn admit_named(&self, named: impl Iterator<Item = ConversationId>) -> bool {
        let mut state = self.state.lock();
        state.events.admit(named);
        std::mem::take(&mut state.awaits_sync)
    }

    /// Makes the response to the next `sync` list the conversations again.
    pub(crate) fn list_again(&self) {
        self.state.lock().awaits_sync = true;
    }

    /// Makes the further events of a named conversation wait for the response to the first
    /// `sync`, if that is still outstanding.
    pub(crate) fn hold_again(&self, conversation: &ConversationId) {
        self.state.lock().events.hold_again(conversation);
    }

    /// Returns whether any events wait for the response to the first `sync`.
    pub(crate) fn is_holding(&self) -> bool {
        self.state.lock().events.is_holding()
    }

    /// Returns whether the events of this conversation wait for that response.
    pub(crate) fn holds(&self, conversation: &ConversationId) -> bool {
        self.state.lock().events.holds(conversation)
    }

    /// Queues the held events behind all others.
    pub(crate) fn release(&self) {
        self.state.lock().events.release();
        self.waker.wake();
    }
}
