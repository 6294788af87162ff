//! The interface between the links and the layer that consumes their feeds.

use std::sync::Arc;
use std::time::{Duration, Instant};

use wire::ConversationId;
use wire::command::{Answer, Delivery, Refusal};
use wire::signal::Signalled;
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

    fn watch_answered(
        watches: &mut Self::Watches,
        rid: u64,
        result: Result<Answer, Refusal>,
        effects: &mut Self::Effects,
    );

    fn deliver(&self, watches: &mut Self::Watches, delivery: Delivery, effects: &mut Self::Effects);

    fn signal(watches: &mut Self::Watches, signalled: Signalled, effects: &mut Self::Effects);

    /// Runs the deferred work. The caller must not hold any lock.
    fn apply(self: &Arc<Self>, effects: Self::Effects);
}

/// The conversations that this edge watches in one shard. Each link owns one instance.
pub(crate) trait Watches: RelayWatches + Default + Send {
    /// The state of one conversation, which follows the conversation when it moves to another shard.
    type Entry;

    /// How many conversations are watched.
    fn len(&self) -> usize;

    /// Whether anything is known of a conversation.
    fn has(&self, conversation: &ConversationId) -> bool;

    /// Whether [`Self::frames`] has something.
    fn has_frames(&self) -> bool;

    /// What the owner is to be told, at most `limit` frames.
    fn frames(&mut self, limit: usize) -> Vec<ToOwner>;

    /// A new stream to the owner: everything is watched again, after the last `ver` delivered.
    fn begin_stream(&mut self);

    /// The owner could not answer a watch: it is asked again at the next tick.
    fn postpone(&mut self, rid: u64);

    /// The owner has dropped a watch: watch again after the last `ver`.
    fn lagged(&mut self, conversation: &ConversationId);

    /// Takes a conversation out, with all who get it: it is in another shard.
    fn take(&mut self, conversation: &ConversationId) -> Option<Self::Entry>;

    /// Takes in a conversation that was in another shard: it is watched here after the last `ver`
    /// delivered.
    fn put(&mut self, conversation: ConversationId, entry: Self::Entry);

    /// About once a second: gives up what has had no session for `linger`, and asks again what
    /// could not be answered.
    fn tick(&mut self, now: Instant, linger: Duration);

    /// An answer of the owner shows a conversation as of this change.
    fn note_shown(&mut self, conversation: &ConversationId, ver: u64);
}

/// The part of [`Watches`] that switches conversations between the owner and a feed relay.
pub(crate) trait RelayWatches {
    /// There is a relay now: whatever is watched is to come through it.
    fn begin_relay(&mut self);

    /// The relay is gone: the owner is asked for what came after the last change.
    fn end_relay(&mut self);

    /// Whether [`Self::frames_to_relay`] has something.
    fn has_frames_to_relay(&self) -> bool;

    /// What the relay is to be told, at most `limit` frames.
    fn frames_to_relay(&mut self, limit: usize) -> Vec<ToOwner>;

    /// The relay's answer to a watch.
    fn relay_answered(&mut self, rid: u64, result: Result<Answer, Refusal>);
}
