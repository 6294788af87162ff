//! A presence hub. For its share of the users, it receives presence reports from the region's edges
//! and forwards changes to watchers.
//!
//! An edge in the hub's own region receives a user's presence across all regions, for which the hub
//! subscribes to the other regions' hubs. Other hubs receive only the user's presence in this
//! region. Updates therefore never loop, and each change is sent to a region once, however many of
//! its edges are watching.
//!
//! For each peer the hub keeps a set of changed users instead of a queue of changes. A slow peer
//! thus needs no extra memory, and receives the current state when it reads.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use wire::change::StreamPosition;
use wire::stream::PRESENCE_BLOCKS_PER_FRAME;
use wire::{NodeId, RegionId, TenantId};

use super::{Presence, Privacy, TenantUser, slot_of};

/// Maximum number of offline users retained for their last-seen time.
const OFFLINE_USERS_MAX: usize = 100_000;

/// Maximum number of present users per edge. Reports of further users are ignored.
const USERS_PER_EDGE_MAX: usize = 1_000_000;

/// Identifies a peer's stream. Unique within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// The state of a presence hub.
#[derive(Debug, Default)]
pub struct Hub {
    users: HashMap<TenantUser, User>,
    streams: BTreeMap<StreamId, Stream>,
    offline: VecDeque<TenantUser>,
    /// Streams that may have pending updates.
    touched: BTreeSet<StreamId>,
    /// See [`Hub::set_settled`].
    settled: Vec<bool>,
}

#[derive(Debug, Default)]
struct User {
    /// Whether the user is in [`Hub::offline`]. Each user is listed at most once, or a single user
    /// could evict all others.
    is_listed: bool,
    /// The presence reported by each edge of this region.
    local: Vec<(StreamId, Presence)>,
    /// The presence in each other region, or `None` while that region's response is pending.
    remote: Vec<(RegionId, Option<Presence>)>,
    watchers: Vec<(StreamId, u32)>,
    last_seen_ms: u64,
    /// The latest privacy settings reported by an edge or another hub.
    privacy: Option<Box<Privacy>>,
}

#[derive(Debug)]
struct Stream {
    node: NodeId,
    /// Whether the peer is in this region.
    is_local: bool,
    has_ended: bool,
    /// Number of users that the peer has reported as present.
    reported: usize,
    watched: HashMap<u32, Watched>,
    changed: BTreeSet<u32>,
}

#[derive(Debug)]
struct Watched {
    user: TenantUser,
    last_sent: Option<Presence>,
    last_sent_since: StreamPosition,
}

/// Updates for a peer. Users are identified by the numbers that the peer assigned to them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PresenceBatch {
    pub users: Vec<(u32, Presence)>,
    pub privacy: Vec<(u32, Privacy)>,
}

impl User {
    fn presence(&self, is_local: bool) -> Presence {
        let offline = Presence::Offline { last_seen_ms: self.last_seen_ms };
        let local = self.local.iter().map(|(_, presence)| *presence);
        let remote = self.remote.iter().filter_map(|(_, presence)| *presence);
        let remote = remote.filter(|_| is_local);
        local.chain(remote).fold(offline, Presence::max)
    }

    /// Returns whether all regions relevant to this kind of peer have responded.
    fn is_complete(&self, is_local: bool) -> bool {
        !is_local || self.remote.iter().all(|(_, presence)| presence.is_some())
    }
}

impl Hub {
    /// Counts the users who are present, watched or remembered as offline.
    #[must_use]
    pub fn user_count(&self) -> usize {
        self.users.len()
    }

    /// Registers a new stream.
    pub fn add_stream(&mut self, stream: StreamId, node: NodeId, is_local: bool) {
        let (watched, changed) = (HashMap::new(), BTreeSet::new());
        let peer = Stream { node, is_local, has_ended: false, reported: 0, watched, changed };
        self.streams.insert(stream, peer);
    }

    /// Records a user's presence as reported by an edge of this region.
    pub fn report_local(&mut self, stream: StreamId, user: TenantUser, presence: Presence) {
        let from = self.streams.get_mut(&stream).filter(|from| from.is_local && !from.has_ended);
        let Some(from) = from else { return };
        let entry = self.users.entry(user.clone()).or_default();
        let before = entry.local.len();
        entry.local.retain(|(from, _)| *from != stream);
        from.reported -= before - entry.local.len();
        match presence {
            Presence::Offline { last_seen_ms: 0 } => {}
            Presence::Offline { last_seen_ms } => {
                entry.last_seen_ms = crate::dates::after(entry.last_seen_ms, last_seen_ms);
            }
            present if from.reported < USERS_PER_EDGE_MAX => {
                from.reported += 1;
                entry.local.push((stream, present));
            }
            _ => {}
        }
        self.on_changed(&user);
    }

    /// Records a user's privacy settings as reported by a peer, if they are newer. They apply to
    /// all presence reports for that user.
    pub fn set_privacy(&mut self, key: &TenantUser, privacy: Privacy) {
        let user = self.users.entry(key.clone()).or_default();
        if user.privacy.as_ref().is_none_or(|known| known.since < privacy.since) {
            user.privacy = Some(Box::new(privacy));
            self.touch(key);
        }
    }

    /// Records that an edge has sent its full snapshot, and discards the reports from its earlier
    /// streams.
    pub fn complete_snapshot(&mut self, stream: StreamId) {
        let Some(node) = self.streams.get(&stream).map(|reported| reported.node.clone()) else {
            return;
        };
        let earlier = self.ended_streams(|earlier| *earlier == node);
        earlier.into_iter().for_each(|stream| self.remove_stream(stream));
    }

    /// Records the end of a stream. Its reports stay valid until [`Hub::remove_stream`], because
    /// the edge may only have lost its connection. Returns the users that are no longer watched by
    /// any edge of this region.
    pub fn end_stream(&mut self, stream: StreamId) -> Vec<TenantUser> {
        let Some(ended) = self.streams.get_mut(&stream) else { return Vec::new() };
        ended.has_ended = true;
        let numbers: Vec<u32> = ended.watched.keys().copied().collect();
        numbers.into_iter().filter_map(|number| self.unwatch(stream, number)).collect()
    }

    /// Returns the ended but not yet forgotten streams of the nodes that match `predicate`.
    #[must_use]
    pub fn ended_streams(&self, predicate: impl Fn(&NodeId) -> bool) -> Vec<StreamId> {
        let ended =
            self.streams.iter().filter(|(_, stream)| stream.has_ended && predicate(&stream.node));
        ended.map(|(id, _)| *id).collect()
    }

    /// Discards the reports of an ended stream whose edge is dead or has been disconnected for too
    /// long.
    pub fn remove_stream(&mut self, stream: StreamId) {
        if !self.streams.get(&stream).is_some_and(|stream| stream.has_ended) {
            return;
        }
        self.streams.remove(&stream);
        let reported = |user: &User| user.local.iter().any(|(from, _)| *from == stream);
        self.change_all(reported, |user| user.local.retain(|(from, _)| *from != stream));
    }

    fn change_all(&mut self, predicate: impl Fn(&User) -> bool, change: impl Fn(&mut User)) {
        let affected = self.users.iter_mut().filter(|(_, user)| predicate(user));
        let affected: Vec<_> = affected
            .map(|(key, user)| {
                change(user);
                key.clone()
            })
            .collect();
        affected.iter().for_each(|key| self.on_changed(key));
    }

    /// Subscribes a peer to a user. Returns `true` if the peer is the first edge of this region to
    /// watch the user, in which case the caller must subscribe at the hubs of `regions`.
    pub fn watch(
        &mut self,
        stream: StreamId,
        number: u32,
        key: TenantUser,
        regions: impl IntoIterator<Item = RegionId>,
    ) -> bool {
        let Some(peer) = self.streams.get_mut(&stream).filter(|peer| !peer.has_ended) else {
            return false;
        };
        if peer.watched.contains_key(&number) {
            return false;
        }
        peer.watched.insert(
            number,
            Watched {
                user: key.clone(),
                last_sent: None,
                last_sent_since: StreamPosition::default(),
            },
        );
        peer.changed.insert(number);
        self.touched.insert(stream);
        let is_local = peer.is_local;
        let is_first = is_local && !self.is_watched_here(&key);
        let user = self.users.entry(key).or_default();
        user.watchers.push((stream, number));
        if is_first {
            user.remote = regions.into_iter().map(|region| (region, None)).collect();
        }
        is_first
    }

    fn is_watched_here(&self, key: &TenantUser) -> bool {
        let is_local =
            |stream: &StreamId| self.streams.get(stream).is_some_and(|peer| peer.is_local);
        self.users
            .get(key)
            .is_some_and(|user| user.watchers.iter().any(|(stream, _)| is_local(stream)))
    }

    /// Unsubscribes a peer from a user. Returns the user if the last watching edge of this region
    /// has unsubscribed.
    pub fn unwatch(&mut self, stream: StreamId, number: u32) -> Option<TenantUser> {
        let peer = self.streams.get_mut(&stream)?;
        let Watched { user: key, .. } = peer.watched.remove(&number)?;
        peer.changed.remove(&number);
        let is_local = peer.is_local;
        self.users.get_mut(&key)?.watchers.retain(|watcher| *watcher != (stream, number));
        let was_last = is_local && !self.is_watched_here(&key);
        if was_last && let Some(user) = self.users.get_mut(&key) {
            user.remote.clear();
        }
        self.evict_idle(&key);
        was_last.then_some(key)
    }

    /// Returns the number of users that a stream watches.
    #[must_use]
    pub fn watch_count(&self, stream: StreamId) -> usize {
        self.streams.get(&stream).map_or(0, |peer| peer.watched.len())
    }

    /// Records a user's presence in another region, as reported by that region's hub.
    pub fn report_remote(&mut self, region: RegionId, key: &TenantUser, presence: Presence) {
        let Some(user) = self.users.get_mut(key) else { return };
        for (_, known) in user.remote.iter_mut().filter(|(id, _)| *id == region) {
            *known = Some(presence);
        }
        self.on_changed(key);
    }

    /// Records that another region now has live edges. Returns the users to subscribe to at its
    /// hub.
    pub fn region_up(
        &mut self,
        region: RegionId,
        may_know: impl Fn(&TenantId) -> bool,
    ) -> Vec<TenantUser> {
        let watched: Vec<_> = self.users.keys().filter(|key| may_know(&key.0)).cloned().collect();
        let watched: Vec<_> = watched.into_iter().filter(|key| self.is_watched_here(key)).collect();
        for key in &watched {
            if let Some(user) = self.users.get_mut(key) {
                user.remote.retain(|(known, _)| *known != region);
                user.remote.push((region, None));
            }
        }
        watched
    }

    /// Records that another region has no live edges, so no user is present there.
    pub fn region_down(&mut self, region: RegionId) {
        let has_region = |user: &User| user.remote.iter().any(|(known, _)| *known == region);
        self.change_all(has_region, |user| user.remote.retain(|(known, _)| *known != region));
    }

    /// Sets for each slot whether the region's edges have had time to report its users to this hub.
    /// Until then, the hub reports none of them as offline.
    pub fn set_settled(&mut self, slots: Vec<bool>) {
        self.settled = slots;
        self.touched.extend(self.streams.keys());
    }

    /// Forgets the users without a session in this region for whom `is_due` holds, given their
    /// last-seen time. The privacy settings of a watched user stay, because they still apply.
    pub fn forget(&mut self, is_due: impl Fn(&TenantUser, u64) -> bool) {
        let before = self.users.len();
        self.users.retain(|key, user| {
            if !user.local.is_empty() || !is_due(key, user.last_seen_ms) {
                return true;
            }
            user.last_seen_ms = 0;
            !user.watchers.is_empty()
        });
        if self.users.len() < before {
            self.offline.retain(|key| self.users.contains_key(key));
        }
    }

    /// Returns and clears the set of streams for which [`Hub::updates`] may have updates.
    pub fn take_touched(&mut self) -> BTreeSet<StreamId> {
        std::mem::take(&mut self.touched)
    }

    fn on_changed(&mut self, key: &TenantUser) {
        self.touch(key);
        self.evict_idle(key);
    }

    /// Marks a user as changed for all of their watchers.
    fn touch(&mut self, key: &TenantUser) {
        if let Some(user) = self.users.get(key) {
            for (stream, number) in &user.watchers {
                if let Some(peer) = self.streams.get_mut(stream) {
                    peer.changed.insert(*number);
                    self.touched.insert(*stream);
                }
            }
        }
    }

    /// Handles a user who may be neither present nor watched: keeps their last-seen time and
    /// privacy settings, if any, and evicts the oldest such user when there are too many.
    fn evict_idle(&mut self, key: &TenantUser) {
        let is_idle = |user: &User| user.local.is_empty() && user.watchers.is_empty();
        let Some(user) = self.users.get_mut(key).filter(|user| is_idle(user)) else { return };
        if user.last_seen_ms == 0 && user.privacy.is_none() {
            self.users.remove(key);
            return;
        }
        if !std::mem::replace(&mut user.is_listed, true) {
            self.offline.push_back(key.clone());
        }
        if self.offline.len() > OFFLINE_USERS_MAX
            && let Some(oldest) = self.offline.pop_front()
            && let Some(user) = self.users.get_mut(&oldest)
        {
            user.is_listed = false;
            if is_idle(user) {
                self.users.remove(&oldest);
            }
        }
    }

    /// Returns the pending updates for a peer, for at most `limit` users.
    pub fn updates(&mut self, stream: StreamId, limit: usize) -> PresenceBatch {
        let Self { users, streams, settled, .. } = self;
        let mut updates = PresenceBatch::default();
        let Some(peer) = streams.get_mut(&stream) else { return updates };
        let Stream { is_local, watched, changed, .. } = peer;
        let mut blocks = 0;
        changed.retain(|number| {
            if updates.users.len().max(updates.privacy.len()) == limit
                || blocks > PRESENCE_BLOCKS_PER_FRAME
            {
                return true;
            }
            let Some(watch) = watched.get_mut(number) else { return false };
            let Some(user) = users.get(&watch.user) else { return false };
            let presence = user.presence(*is_local);
            let was_offline = watch.last_sent.is_some_and(Presence::is_offline);
            let is_settled = || settled.get(slot_of(&watch.user)) == Some(&true);
            if presence.is_offline()
                && !was_offline
                && !(is_settled() && user.is_complete(*is_local))
            {
                // The presence is not known yet. Keep the user pending until it is.
                return true;
            }
            if let Some(privacy) =
                user.privacy.as_ref().filter(|it| it.since > watch.last_sent_since)
            {
                watch.last_sent_since = privacy.since;
                blocks += privacy.weight();
                updates.privacy.push((*number, (**privacy).clone()));
            }
            if watch.last_sent != Some(presence) && !(presence.is_offline() && was_offline) {
                watch.last_sent = Some(presence);
                updates.users.push((*number, presence));
            }
            false
        });
        updates
    }
}

#[cfg(test)]
mod tests {
    use wire::UserId;

    use super::*;

    const EDGE: StreamId = StreamId(1);
    const OTHER: StreamId = StreamId(2);
    const FAR: StreamId = StreamId(3);
    const REGION: RegionId = RegionId(2);

    fn user(key: &str) -> TenantUser {
        (TenantId::new("t").unwrap(), UserId::new(key).unwrap())
    }

    /// Creates a hub with two edges of its own region and the hub of another region as peers.
    fn hub() -> Hub {
        let mut hub = Hub::default();
        hub.set_settled(vec![true; crate::presence::SLOTS]);
        for (stream, node) in [(EDGE, "r1/edge/1"), (OTHER, "r1/edge/2"), (FAR, "r2/edge/1")] {
            hub.add_stream(stream, node.parse().unwrap(), stream != FAR);
        }
        hub
    }

    #[test]
    fn edges_receive_global_presence_and_other_hubs_only_regional_presence() {
        let mut hub = hub();
        assert!(hub.watch(EDGE, 7, user("ann"), [REGION]), "the first watcher in the region");
        assert!(!hub.watch(FAR, 8, user("ann"), [REGION]));
        assert_eq!(hub.updates(FAR, 9).users, [(8, Presence::UNKNOWN)]);
        assert_eq!(hub.updates(EDGE, 9).users, [], "the other region has not responded");
        hub.report_remote(REGION, &user("ann"), Presence::Online);
        assert_eq!(hub.updates(EDGE, 9).users, [(7, Presence::Online)]);
        assert_eq!(hub.updates(FAR, 9).users, [], "updates are not echoed to other regions");
        hub.report_local(OTHER, user("ann"), Presence::Dnd);
        assert_eq!(hub.updates(EDGE, 9).users, [(7, Presence::Dnd)]);
        assert_eq!(hub.updates(FAR, 9).users, [(8, Presence::Dnd)]);
        assert_eq!(hub.unwatch(FAR, 8), None);
        assert_eq!(hub.unwatch(EDGE, 7), Some(user("ann")), "the last watcher in the region");
    }

    #[test]
    fn a_forgotten_user_has_no_last_seen_time() {
        let mut hub = hub();
        hub.watch(FAR, 1, user("watched"), []);
        for (name, last_seen_ms) in [("watched", 5), ("idle", 5), ("recent", 9)] {
            hub.report_local(EDGE, user(name), Presence::Offline { last_seen_ms });
        }
        hub.report_local(EDGE, user("online"), Presence::Online);
        hub.forget(|_, last_seen_ms| last_seen_ms < 9);
        assert_eq!(hub.updates(FAR, 9).users, [(1, Presence::UNKNOWN)]);
        assert_eq!(hub.offline, [user("recent")]);
        assert!(hub.users.len() == 3 && !hub.users.contains_key(&user("idle")));
    }

    #[test]
    fn no_user_is_reported_offline_before_the_edges_had_time_to_report() {
        let mut hub = hub();
        hub.set_settled(Vec::new());
        hub.report_local(OTHER, user("ann"), Presence::Away);
        hub.watch(EDGE, 1, user("ann"), []);
        hub.watch(EDGE, 2, user("bob"), []);
        assert_eq!(hub.updates(EDGE, 9).users, [(1, Presence::Away)]);
        hub.set_settled(vec![true; crate::presence::SLOTS]);
        assert_eq!(hub.updates(EDGE, 9).users, [(2, Presence::UNKNOWN)]);
    }

    #[test]
    fn users_of_a_dead_edge_go_offline_and_users_of_a_disconnected_edge_stay() {
        let mut hub = hub();
        hub.watch(EDGE, 1, user("ann"), []);
        hub.report_local(OTHER, user("ann"), Presence::Online);
        assert_eq!(hub.updates(EDGE, 9).users, [(1, Presence::Online)]);
        hub.end_stream(OTHER);
        assert_eq!(hub.updates(EDGE, 9).users, []);
        // The edge reconnects, and one of its users has left in the meantime.
        let reconnected = StreamId(9);
        hub.add_stream(reconnected, "r1/edge/2".parse().unwrap(), true);
        hub.report_local(reconnected, user("bob"), Presence::Online);
        assert_eq!(hub.updates(EDGE, 9).users, []);
        hub.complete_snapshot(reconnected);
        assert_eq!(hub.updates(EDGE, 9).users, [(1, Presence::UNKNOWN)]);
        hub.watch(EDGE, 2, user("bob"), []);
        assert_eq!(hub.updates(EDGE, 9).users, [(2, Presence::Online)]);
        hub.end_stream(reconnected);
        hub.ended_streams(|node| node.to_string() == "r1/edge/2")
            .into_iter()
            .for_each(|it| hub.remove_stream(it));
        assert_eq!(hub.updates(EDGE, 9).users, [(2, Presence::UNKNOWN)]);
    }

    #[test]
    fn a_lost_region_has_no_present_users_and_is_resubscribed_when_it_returns() {
        let mut hub = hub();
        hub.watch(EDGE, 1, user("ann"), [REGION]);
        hub.report_remote(REGION, &user("ann"), Presence::Online);
        assert_eq!(hub.updates(EDGE, 9).users, [(1, Presence::Online)]);
        hub.region_down(REGION);
        assert_eq!(hub.updates(EDGE, 9).users, [(1, Presence::UNKNOWN)]);
        assert_eq!(hub.region_up(REGION, |_| false), []);
        assert_eq!(hub.region_up(REGION, |_| true), [user("ann")]);
        hub.report_remote(REGION, &user("ann"), Presence::Away);
        assert_eq!(hub.updates(EDGE, 9).users, [(1, Presence::Away)]);
    }

    #[test]
    fn a_slow_peer_receives_only_the_current_state() {
        let mut hub = hub();
        hub.watch(EDGE, 1, user("ann"), []);
        for _ in 0..1_000 {
            hub.report_local(OTHER, user("ann"), Presence::Away);
            hub.report_local(OTHER, user("ann"), Presence::Online);
        }
        assert_eq!(hub.updates(EDGE, 9).users, [(1, Presence::Online)]);
        hub.report_local(OTHER, user("ann"), Presence::Away);
        hub.report_local(OTHER, user("ann"), Presence::Online);
        assert_eq!(hub.updates(EDGE, 9).users, [], "the peer already has this state");
    }

    #[test]
    fn the_last_seen_time_is_retained_for_later_watchers() {
        let mut hub = hub();
        hub.report_local(OTHER, user("ann"), Presence::Online);
        hub.report_local(OTHER, user("ann"), Presence::Offline { last_seen_ms: 5 });
        hub.watch(EDGE, 1, user("ann"), []);
        assert_eq!(hub.updates(EDGE, 9).users, [(1, Presence::Offline { last_seen_ms: 5 })]);
    }

    #[test]
    fn privacy_settings_are_sent_with_presence_and_the_latest_win() {
        let privacy = |ver| {
            let since = StreamPosition { ver, ..StreamPosition::default() };
            Privacy { since, hides_last_seen: true, blocked: vec![ver], ..Privacy::default() }
        };
        let mut hub = hub();
        hub.watch(EDGE, 1, user("ann"), [REGION]);
        hub.set_privacy(&user("ann"), privacy(5));
        assert_eq!(
            hub.updates(EDGE, 9),
            PresenceBatch::default(),
            "the other region has not responded"
        );
        hub.report_local(OTHER, user("ann"), Presence::Online);
        let updates = |users: &[(u32, Presence)], ver| PresenceBatch {
            users: users.to_vec(),
            privacy: vec![(1, privacy(ver))],
        };
        assert_eq!(hub.updates(EDGE, 9), updates(&[(1, Presence::Online)], 5));
        hub.set_privacy(&user("ann"), privacy(4));
        assert_eq!(hub.updates(EDGE, 9), PresenceBatch::default(), "it is older");
        hub.report_remote(REGION, &user("ann"), Presence::Online);
        hub.set_privacy(&user("ann"), privacy(6));
        assert_eq!(hub.updates(EDGE, 9), updates(&[], 6));
        // The user goes offline and is watched again later.
        hub.unwatch(EDGE, 1);
        hub.report_local(OTHER, user("ann"), Presence::UNKNOWN);
        hub.watch(EDGE, 1, user("ann"), []);
        assert_eq!(hub.updates(EDGE, 9), updates(&[(1, Presence::UNKNOWN)], 6));
    }
}
