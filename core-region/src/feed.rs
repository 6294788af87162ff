//! Delivers committed changes, in slot order, to the streams that watch their conversations.
//!
//! Each delivery is encoded once, and all streams share the bytes. A watch that starts in the past
//! is [replayed](replay) from the projections while live deliveries are buffered, so there are no
//! gaps or duplicates. A stream that falls behind loses the watch and receives `Lagged`. Other
//! readers of the log use [`consumer::log_tail`].
//!
//! Edges in other regions watch through a [`relay`] in their own region.

mod openings;
pub(crate) mod relay;
pub(crate) mod replay;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use wire::change::{Home, Recorded};
use wire::command::{Delivery, View};
use wire::signal::SignalDelivery;
use wire::stream::FromOwner;
use wire::trace::TraceContext;
use wire::{ConversationId, ConversationKind, RegionId};

use self::openings::Openings;
use crate::outbox::Outbox;

/// The watches of one shard during one term.
pub(crate) struct Feed {
    region: RegionId,
    streams: HashMap<u64, Stream>,
    watches: HashMap<ConversationId, Vec<Watch>>,
    openings: Openings,
    buffered_max: usize,
    last_generation: u64,
    delivered: metrics::Counter,
    cross_region: CrossRegionCounters,
    lagged: metrics::Counter,
}

struct Stream {
    outbox: Arc<Outbox>,
    watched: HashSet<ConversationId>,
}

struct Watch {
    outbox: Arc<Outbox>,
    /// Distinguishes this watch from earlier watches of the same stream.
    generation: u64,
    /// All changes up to this version have been delivered or are being replayed.
    last_ver: u64,
    /// During a replay, the buffered live deliveries, oldest first.
    buffered: Option<Vec<Bytes>>,
}

/// Counts the deliveries sent to other regions.
struct CrossRegionCounters {
    conversations: metrics::Counter,
    user_streams: metrics::Counter,
}

impl CrossRegionCounters {
    fn new() -> Self {
        let counter =
            |kind| metrics::counter!("hearth_feed_cross_region_changes_total", "kind" => kind);
        Self { conversations: counter("conversations"), user_streams: counter("user-streams") }
    }

    fn for_kind(&self, kind: ConversationKind) -> &metrics::Counter {
        match kind {
            ConversationKind::User => &self.user_streams,
            ConversationKind::Group
            | ConversationKind::Channel
            | ConversationKind::Direct
            | ConversationKind::People
            | ConversationKind::Registry => &self.conversations,
        }
    }
}

impl Feed {
    pub(crate) fn new(region: RegionId, buffered_max: usize) -> Self {
        Self {
            region,
            streams: HashMap::new(),
            watches: HashMap::new(),
            openings: Openings::default(),
            buffered_max,
            last_generation: 0,
            delivered: metrics::counter!("hearth_feed_deliveries_total"),
            cross_region: CrossRegionCounters::new(),
            lagged: metrics::counter!("hearth_feed_lagged_total"),
        }
    }

    pub(crate) fn attach(&mut self, outbox: Arc<Outbox>) {
        self.streams.insert(outbox.id(), Stream { outbox, watched: HashSet::new() });
    }

    /// Removes a closed stream and its watches.
    pub(crate) fn detach(&mut self, outbox: &Outbox) {
        let Some(stream) = self.streams.remove(&outbox.id()) else { return };
        for conversation in stream.watched {
            remove(&mut self.watches, &conversation, outbox.id());
        }
    }

    /// Returns all streams, so that they can be closed when the term ends.
    pub(crate) fn into_streams(self) -> impl Iterator<Item = Arc<Outbox>> {
        self.streams.into_values().map(|stream| stream.outbox)
    }

    /// Returns whether the stream watches the conversation.
    pub(crate) fn is_watching(&self, outbox: &Outbox, conversation: &ConversationId) -> bool {
        self.streams.get(&outbox.id()).is_some_and(|stream| stream.watched.contains(conversation))
    }

    /// Starts a watch after `last_ver`, replacing the stream's previous watch of the conversation.
    /// Returns the generation of the watch, or `None` if the stream is closed. If `needs_replay` is
    /// set, live deliveries are buffered until [`Feed::finish_replay`] is called.
    pub(crate) fn watch(
        &mut self,
        outbox: &Arc<Outbox>,
        conversation: ConversationId,
        last_ver: u64,
        needs_replay: bool,
    ) -> Option<u64> {
        let stream = self.streams.get_mut(&outbox.id())?;
        if !stream.watched.insert(conversation) {
            remove(&mut self.watches, &conversation, outbox.id());
        }
        self.last_generation += 1;
        let buffered = needs_replay.then(Vec::new);
        let watch =
            Watch { outbox: outbox.clone(), generation: self.last_generation, last_ver, buffered };
        self.watches.entry(conversation).or_default().push(watch);
        Some(self.last_generation)
    }

    /// Starts a watch of a new conversation, and replays its changes after `after_ver` from memory.
    /// Returns false without any effect if some of them are not there.
    pub(crate) fn watch_opening(
        &mut self,
        outbox: &Arc<Outbox>,
        conversation: ConversationId,
        after_ver: u64,
        head_ver: u64,
    ) -> bool {
        let Some(missed) = self.openings.get(conversation, after_ver, head_ver) else {
            return false;
        };
        if self.watch(outbox, conversation, head_ver, false).is_some()
            && !missed.iter().all(|encoded| outbox.deliver(encoded))
        {
            self.drop_lagged(outbox, conversation);
        }
        true
    }

    /// Ends a watch.
    pub(crate) fn unwatch(&mut self, outbox: &Outbox, conversation: &ConversationId) {
        if let Some(stream) = self.streams.get_mut(&outbox.id())
            && stream.watched.remove(conversation)
        {
            remove(&mut self.watches, conversation, outbox.id());
        }
    }

    /// Delivers a committed change to all watchers. For a membership change, `view` is the state of
    /// the conversation right after it.
    pub(crate) fn publish(
        &mut self,
        change: &Recorded,
        view: &Option<Box<View>>,
        trace: Option<TraceContext>,
    ) {
        self.openings.record(change, view);
        let conversation = change.conversation;
        let Some(watches) = self.watches.get_mut(&conversation) else { return };
        let encoded = Delivery::encode(change, view, trace);
        let mut lagged = Vec::new();
        let mut cross_region = 0;
        for watch in watches.iter_mut() {
            if !watch.push(change.ver, &encoded, self.buffered_max) {
                lagged.push(watch.outbox.clone());
            } else if watch.outbox.peer().region != self.region {
                cross_region += 1;
            }
        }
        self.delivered.increment((watches.len() - lagged.len()) as u64);
        self.cross_region.for_kind(conversation.kind).increment(cross_region);
        for outbox in lagged {
            self.drop_lagged(&outbox, conversation);
        }
    }

    /// Forwards a signal to all watchers that are not being replayed.
    pub(crate) fn signal(&self, signal: SignalDelivery) {
        let Some(watches) = self.watches.get(&signal.conversation) else { return };
        let encoded = FromOwner::Signal(signal).to_bytes();
        for watch in watches.iter().filter(|watch| watch.buffered.is_none()) {
            watch.outbox.signal(&encoded);
        }
    }

    /// Handles the end of a replay. Sends the buffered live deliveries, or ends the watch as lagged
    /// if the replay failed.
    pub(crate) fn finish_replay(&mut self, done: &replay::Done) {
        let watches = self.watches.get_mut(&done.conversation);
        let watch = watches.and_then(|watches| {
            watches.iter_mut().find(|watch| watch.generation == done.generation)
        });
        // During the replay the watch was removed or replaced, or the stream closed.
        let Some(watch) = watch else { return };
        let buffered = watch.buffered.take().unwrap_or_default();
        let kept_up = done.complete && buffered.iter().all(|encoded| watch.outbox.deliver(encoded));
        if !kept_up {
            let outbox = watch.outbox.clone();
            self.drop_lagged(&outbox, done.conversation);
        }
    }

    /// Ends all watches of a conversation that has moved, and sends the watchers its new shard.
    pub(crate) fn redirect(&mut self, conversation: ConversationId, placement: Home) {
        for outbox in self.take_watches(&conversation) {
            outbox.moved(None, conversation, placement);
        }
    }

    /// Ends all watches of a conversation as lagged, because its changes no longer arrive.
    fn drop_all_lagged(&mut self, conversation: ConversationId) {
        self.take_watches(&conversation).iter().for_each(|outbox| outbox.lagged(conversation));
    }

    fn take_watches(&mut self, conversation: &ConversationId) -> Vec<Arc<Outbox>> {
        let watches = self.watches.remove(conversation).unwrap_or_default();
        for watch in &watches {
            if let Some(stream) = self.streams.get_mut(&watch.outbox.id()) {
                stream.watched.remove(conversation);
            }
        }
        watches.into_iter().map(|watch| watch.outbox).collect()
    }

    /// Returns whether any stream watches the conversation.
    fn has_watches(&self, conversation: &ConversationId) -> bool {
        self.watches.contains_key(conversation)
    }

    fn drop_lagged(&mut self, outbox: &Arc<Outbox>, conversation: ConversationId) {
        self.lagged.increment(1);
        self.unwatch(outbox, &conversation);
        outbox.lagged(conversation);
    }
}

impl Watch {
    /// Delivers or buffers a change. Returns `false` if the stream has fallen behind.
    fn push(&mut self, ver: u64, encoded: &Bytes, buffered_max: usize) -> bool {
        if ver <= self.last_ver {
            return true;
        }
        self.last_ver = ver;
        match &mut self.buffered {
            None => self.outbox.deliver(encoded),
            Some(buffered) if buffered.len() < buffered_max => {
                buffered.push(encoded.clone());
                true
            }
            Some(_) => false,
        }
    }
}

fn remove(
    watches: &mut HashMap<ConversationId, Vec<Watch>>,
    conversation: &ConversationId,
    stream: u64,
) {
    if let Some(watchers) = watches.get_mut(conversation) {
        watchers.retain(|watch| watch.outbox.id() != stream);
        if watchers.is_empty() {
            watches.remove(conversation);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use wire::change::{Change, Event, Left, UserEvent};
    use wire::command::Answer;
    use wire::stream::{FromOwner, feed_frame};
    use wire::{Durability, Epoch, ShardId, ZoneId};

    use super::*;
    use crate::outbox::Outgoing;

    pub(super) fn conversation() -> ConversationId {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] }
    }

    pub(super) fn change(ver: u64) -> Recorded {
        let event = Event::User(UserEvent::Left(Left {
            conversation: conversation(),
            at_ver: ver,
            since: Default::default(),
        }));
        Change { conversation: conversation(), ver, epoch: Epoch(1), ts_ms: 1, event }.into()
    }

    pub(super) fn stream(feed: &mut Feed, feed_bytes: usize) -> Arc<Outbox> {
        let outbox = Arc::new(Outbox::new("r1/edge/1".parse().unwrap(), 9, feed_bytes));
        feed.attach(outbox.clone());
        outbox
    }

    /// Drains the outbox. Returns the delivered versions, the head versions in replies, and the
    /// number of `Lagged` frames.
    pub(super) async fn delivered(outbox: &Outbox) -> (Vec<u64>, Vec<u64>, usize) {
        let (mut vers, mut heads, mut lagged) = (Vec::new(), Vec::new(), 0);
        if outbox.queued() == 0 {
            return (vers, heads, lagged);
        }
        let mut taken = VecDeque::new();
        outbox.take(&mut taken).await;
        for out in taken {
            match out {
                Outgoing::Delivery(encoded) => {
                    let FromOwner::Feed { deliveries } =
                        FromOwner::from_bytes(&feed_frame(&[encoded])).unwrap()
                    else {
                        unreachable!()
                    };
                    vers.extend(deliveries.iter().map(|delivery| delivery.change.ver));
                }
                Outgoing::Reply { outcome: Ok(Answer::Watching { head_ver, .. }), .. } => {
                    heads.push(head_ver);
                }
                Outgoing::Lagged(_) => lagged += 1,
                other => unreachable!("{other:?}"),
            }
        }
        (vers, heads, lagged)
    }

    #[tokio::test]
    async fn each_stream_receives_its_watched_changes_once_and_in_order() {
        let mut feed = Feed::new(RegionId(1), 10);
        let (a, b) = (stream(&mut feed, 1000), stream(&mut feed, 1000));
        feed.watch(&a, conversation(), 0, false);
        feed.publish(&change(1), &None, None);
        feed.watch(&b, conversation(), 1, false);
        feed.watch(&a, conversation(), 1, false);
        feed.publish(&change(2), &None, None);
        feed.unwatch(&b, &conversation());
        feed.publish(&change(3), &None, None);
        assert_eq!(delivered(&a).await, (vec![1, 2, 3], vec![], 0));
        assert_eq!(delivered(&b).await, (vec![2], vec![], 0));
        feed.detach(&a);
        assert!(feed.watches.is_empty());
    }

    #[tokio::test]
    async fn live_deliveries_are_buffered_during_a_replay() {
        let mut feed = Feed::new(RegionId(1), 10);
        let a = stream(&mut feed, 1000);
        let generation = feed.watch(&a, conversation(), 5, true).unwrap();
        feed.publish(&change(5), &None, None);
        feed.publish(&change(6), &None, None);
        assert_eq!(delivered(&a).await, (vec![], vec![], 0));
        feed.finish_replay(&replay::Done {
            conversation: conversation(),
            generation,
            complete: true,
        });
        feed.publish(&change(7), &None, None);
        assert_eq!(delivered(&a).await, (vec![6, 7], vec![], 0));
    }

    #[tokio::test]
    async fn watchers_of_a_moved_conversation_are_redirected_and_receive_no_more_changes() {
        let mut feed = Feed::new(RegionId(1), 2);
        let (a, b) = (stream(&mut feed, 1000), stream(&mut feed, 1000));
        feed.watch(&a, conversation(), 0, false);
        let placement = Home { generation: 1, shard: conversation().shard };
        feed.redirect(conversation(), placement);
        feed.publish(&change(1), &None, None);
        let mut taken = VecDeque::new();
        a.take(&mut taken).await;
        assert_eq!(taken, [Outgoing::Moved { rid: None, conversation: conversation(), placement }]);
        assert!(!feed.is_watching(&a, &conversation()));
        assert_eq!(b.queued(), 0);
    }

    #[tokio::test]
    async fn a_slow_stream_loses_its_watch_and_receives_lagged() {
        let mut feed = Feed::new(RegionId(1), 2);
        let (slow, replaying) = (stream(&mut feed, 1), stream(&mut feed, 1000));
        feed.watch(&slow, conversation(), 0, false);
        feed.watch(&replaying, conversation(), 0, true);
        for ver in 1..=4 {
            feed.publish(&change(ver), &None, None);
        }
        assert_eq!(delivered(&slow).await, (vec![1], vec![], 1), "the first delivery always fits");
        assert_eq!(delivered(&replaying).await, (vec![], vec![], 1));
        assert!(feed.watches.is_empty());
    }
}
