//! Queues the frames for each hub of one region.

use std::collections::BTreeMap;
use std::sync::Arc;

use conversation::presence::devices::{self, PresenceUpdate, Unsent};
use conversation::presence::{Subscription, TenantUser};
use tokio::sync::Notify;
use wire::NodeId;
use wire::stream::ToPresenceHub;

use super::placement::Ring;

#[derive(Default)]
pub(super) struct Outgoing {
    ring: Ring,
    /// Has an entry for each hub of the ring.
    streams: BTreeMap<NodeId, Stream>,
}

#[derive(Default)]
struct Stream {
    subscription: Subscription,
    unsent: Unsent,
    /// Whether all local users have been sent on the current stream.
    has_sent_snapshot: bool,
    /// Wakes the stream's writer. `None` while there is no stream.
    writer: Option<Arc<Notify>>,
}

impl Stream {
    fn wake(&self) {
        self.writer.iter().for_each(|writer| writer.notify_one());
    }

    fn add(&mut self, (user, presence, privacy): PresenceUpdate) {
        let earlier = self.unsent.remove(&user).and_then(|(_, privacy)| privacy);
        self.unsent.insert(user, (presence, privacy.or(earlier)));
    }
}

impl Outgoing {
    pub(super) fn ring(&self) -> &Ring {
        &self.ring
    }

    /// Moves each subscription to its user's new hub, and returns the previous ring.
    pub(super) fn set_ring(&mut self, ring: Ring) -> Ring {
        let mut moved = Vec::new();
        for (hub, stream) in &mut self.streams {
            moved.extend(stream.subscription.unwatch_if(|user| ring.hub_of(user) != Some(hub)));
            stream.wake();
        }
        let stream = |hub: &NodeId| (hub.clone(), self.streams.remove(hub).unwrap_or_default());
        self.streams = ring.hubs.iter().map(stream).collect();
        let previous = std::mem::replace(&mut self.ring, ring);
        moved.into_iter().for_each(|user| self.watch(user));
        previous
    }

    /// Returns the stream to a user's hub for a change, which its writer then sends.
    fn stream_of(&mut self, user: &TenantUser) -> Option<&mut Stream> {
        self.streams.get_mut(self.ring.hub_of(user)?).inspect(|stream| stream.wake())
    }

    pub(super) fn watch(&mut self, user: TenantUser) {
        if let Some(stream) = self.stream_of(&user) {
            stream.subscription.watch(user);
        }
    }

    pub(super) fn unwatch(&mut self, user: &TenantUser) {
        if let Some(stream) = self.stream_of(user) {
            stream.subscription.unwatch(user);
        }
    }

    pub(super) fn report(&mut self, update: PresenceUpdate) {
        if let Some(stream) = self.stream_of(&update.0) {
            stream.add(update);
        }
    }

    /// Like [`Self::report`], for any hub.
    pub(super) fn report_to(&mut self, hub: &NodeId, update: PresenceUpdate) {
        if let Some(stream) = self.streams.get_mut(hub) {
            stream.add(update);
            stream.wake();
        }
    }

    /// Returns the watched user with this number at a hub.
    pub(super) fn user(&self, hub: &NodeId, number: u32) -> Option<&TenantUser> {
        self.streams.get(hub)?.subscription.user(number)
    }

    pub(super) fn has_stream_for(&self, user: &TenantUser) -> bool {
        self.ring.hub_of(user).is_some_and(|hub| self.streams[hub].writer.is_some())
    }

    /// Starts a stream, on which the hub has no state yet. `present` has all local users.
    pub(super) fn begin_stream(
        &mut self,
        hub: &NodeId,
        writer: Arc<Notify>,
        present: impl Iterator<Item = PresenceUpdate>,
    ) {
        let Some(stream) = self.streams.get_mut(hub) else { return };
        stream.subscription.begin_stream();
        present.filter(|it| self.ring.hub_of(&it.0) == Some(hub)).for_each(|it| stream.add(it));
        (stream.has_sent_snapshot, stream.writer) = (false, Some(writer));
    }

    pub(super) fn end_stream(&mut self, hub: &NodeId) {
        if let Some(stream) = self.streams.get_mut(hub) {
            stream.writer = None;
        }
    }

    /// Returns the frames to send to a hub now.
    pub(super) fn frames(&mut self, hub: &NodeId) -> Vec<ToPresenceHub> {
        let Some(stream) = self.streams.get_mut(hub) else { return Vec::new() };
        let mut frames = Vec::new();
        if !stream.unsent.is_empty() || !stream.has_sent_snapshot {
            frames.push(devices::next_report_frame(&mut stream.unsent, !stream.has_sent_snapshot));
            stream.has_sent_snapshot |= stream.unsent.is_empty();
        }
        frames.extend(stream.subscription.next_frame());
        frames
    }
}
