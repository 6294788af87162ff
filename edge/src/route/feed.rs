//! The interface between the links and the layer that consumes their feeds.

use std::sync::Arc;
use std::time::{Duration, Instant};

use wire::ConversationId;
use wire::command::{Answer, Delivery, Refusal};
use wire::signal::SignalDelivery;
use wire::stream::ToOwner;

/// Consumes the changes and signals that shard owners send.
///
/// Methods that take `watches` run under the link's lock. They record work that needs another lock
/// or a task in `effects`, which the link passes to [`Feed::apply`] after a batch of frames.
pub(crate) trait Feed: Send + Sync + Sized + 'static {
    type Watches: Watches;
    type Effects: Send;

    /// Returns an empty set of effects.
    fn effects(&self) -> Self::Effects;

    fn on_watch_response(
        watches: &mut Self::Watches,
        rid: u64,
        result: Result<Answer, Refusal>,
        effects: &mut Self::Effects,
    );

    fn deliver(&self, watches: &mut Self::Watches, delivery: Delivery, effects: &mut Self::Effects);

    fn signal(watches: &mut Self::Watches, delivery: SignalDelivery, effects: &mut Self::Effects);

    /// Runs the deferred work. The caller must not hold any lock.
    fn apply(self: &Arc<Self>, effects: Self::Effects);
}

/// The conversations that this edge watches in one shard. Each link owns one instance.
pub(crate) trait Watches: RelayWatches + Default + Send {
    /// The state of one conversation, which follows the conversation when it moves to another
    /// shard.
    type Entry;

    /// Returns the number of watched conversations.
    fn len(&self) -> usize;

    /// Returns whether a conversation is watched.
    fn has(&self, conversation: &ConversationId) -> bool;

    /// Returns whether [`Self::frames`] has anything to send.
    fn has_frames(&self) -> bool;

    /// Takes up to `limit` frames for the owner.
    fn frames(&mut self, limit: usize) -> Vec<ToOwner>;

    /// Starts a new stream, on which every conversation is watched again from its last delivered
    /// `ver`.
    fn begin_stream(&mut self);

    /// Retries a watch at the next tick, because the owner could not serve it.
    fn postpone(&mut self, rid: u64);

    /// Watches a conversation again from its last delivered `ver`, because its watch was dropped.
    fn rewatch(&mut self, conversation: &ConversationId);

    /// Removes a conversation that has moved to another shard, with its subscribers.
    fn take(&mut self, conversation: &ConversationId) -> Option<Self::Entry>;

    /// Adds a conversation from another shard, and watches it from its last delivered `ver`.
    fn put(&mut self, conversation: ConversationId, entry: Self::Entry);

    /// Unwatches conversations that have had no session for `linger`, and retries failed watches.
    /// Called about once a second.
    fn tick(&mut self, now: Instant, linger: Duration);

    /// Records that a response has shown a client the conversation at version `ver`.
    fn note_shown(&mut self, conversation: &ConversationId, ver: u64);
}

/// The part of [`Watches`] that switches conversations between the owner and a feed relay.
pub(crate) trait RelayWatches {
    /// Starts moving all watched conversations to a new relay.
    fn begin_relay(&mut self);

    /// Moves all conversations back to the owner, because the relay is gone.
    fn end_relay(&mut self);

    /// Returns whether [`Self::frames_to_relay`] has anything to send.
    fn has_frames_to_relay(&self) -> bool;

    /// Takes up to `limit` frames for the relay.
    fn frames_to_relay(&mut self, limit: usize) -> Vec<ToOwner>;

    /// Handles the relay's response to a watch.
    fn on_relay_response(&mut self, rid: u64, result: Result<Answer, Refusal>);
}
