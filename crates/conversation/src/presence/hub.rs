//! The presence hub of a region. It receives presence reports from the region's edges and forwards
//! changes to watchers.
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

use super::{Presence, Privacy, TenantUser};

/// Maximum number of offline users retained for their last-seen time.
const OFFLINE_USERS_MAX: usize = 100_000;

/// Maximum number of present users per edge. Reports of further users are ignored.
const USERS_PER_EDGE_MAX: usize = 1_000_000;

/// Identifies a peer's stream. Unique within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// The state of a region's presence hub.
#[derive(Debug, Default)]
pub struct Hub {
    users: HashMap<TenantUser, User>,
    streams: BTreeMap<StreamId, Stream>,
    gone: VecDeque<TenantUser>,
    /// Streams that may have pending updates.
    touched: BTreeSet<StreamId>,
    /// Whether the region's edges have had time to report their users.
    is_settled: bool,
}

#[derive(Debug, Default)]
struct User {
    /// Whether the user is in [`Hub::gone`]. Each user is listed at most once, or a single user
    /// could evict all others.
    is_listed: bool,
    /// The presence reported by each edge of this region.
    here: Vec<(StreamId, Presence)>,
    /// The presence in each other region, or `None` while that region's response is pending.
    elsewhere: Vec<(RegionId, Option<Presence>)>,
    watchers: Vec<(StreamId, u32)>,
    last_seen_ms: u64,
    /// The latest privacy settings reported by an edge or another hub.
    privacy: Option<Box<Privacy>>,
}

#[derive(Debug)]
struct Stream {
    node: NodeId,
    /// Whether the peer is in this region.
    is_near: bool,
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
    fn presence(&self, is_near: bool) -> Presence {
        let offline = Presence::Offline { last_seen_ms: self.last_seen_ms };
        let here = self.here.iter().map(|(_, presence)| *presence);
        let elsewhere = self.elsewhere.iter().filter_map(|(_, presence)| *presence);
        let elsewhere = elsewhere.filter(|_| is_near);
        here.chain(elsewhere).fold(offline, Presence::max)
    }

    /// Returns whether all regions relevant to this kind of peer have responded.
    fn is_complete(&self, is_near: bool) -> bool {
        !is_near || self.elsewhere.iter().all(|(_, presence)| presence.is_some())
    }
}

impl Hub {
    /// Registers a new stream.
    pub fn begin(&mut self, stream: StreamId, node: NodeId, is_near: bool) {
        let (watched, changed) = (HashMap::new(), BTreeSet::new());
        let begun = Stream { node, is_near, has_ended: false, reported: 0, watched, changed };
        self.streams.insert(stream, begun);
    }

    /// Records a user's presence as reported by an edge of this region.
    pub fn report_local(&mut self, stream: StreamId, user: TenantUser, presence: Presence) {
        let from = self.streams.get_mut(&stream).filter(|from| from.is_near && !from.has_ended);
        let Some(from) = from else { return };
        let known = self.users.entry(user.clone()).or_default();
        let before = known.here.len();
        known.here.retain(|(from, _)| *from != stream);
        from.reported -= before - known.here.len();
        match presence {
            Presence::Offline { last_seen_ms } => {
                known.last_seen_ms = known.last_seen_ms.max(last_seen_ms);
            }
            present if from.reported < USERS_PER_EDGE_MAX => {
                from.reported += 1;
                known.here.push((stream, present));
            }
            _ => {}
        }
        self.changed(&user);
    }

    /// Records a user's privacy settings as reported by a peer, if they are newer. They apply to
    /// all presence reports for that user.
    pub fn allow(&mut self, name: &TenantUser, privacy: Privacy) {
        let user = self.users.entry(name.clone()).or_default();
        if user.privacy.as_ref().is_none_or(|known| known.since < privacy.since) {
            user.privacy = Some(Box::new(privacy));
            self.touch(name);
        }
    }

    /// Records that an edge has sent its full snapshot, and discards the reports from its earlier
    /// streams.
    pub fn complete_snapshot(&mut self, stream: StreamId) {
        let Some(node) = self.streams.get(&stream).map(|reported| reported.node.clone()) else {
            return;
        };
        let earlier = self.ended(|earlier| *earlier == node);
        earlier.into_iter().for_each(|stream| self.forget(stream));
    }

    /// Records the end of a stream. Its reports stay valid until [`Hub::forget`], because the edge
    /// may only have lost its connection. Returns the users that are no longer watched by any edge
    /// of this region.
    pub fn end(&mut self, stream: StreamId) -> Vec<TenantUser> {
        let Some(ended) = self.streams.get_mut(&stream) else { return Vec::new() };
        ended.has_ended = true;
        let numbers: Vec<u32> = ended.watched.keys().copied().collect();
        numbers.into_iter().filter_map(|number| self.unwatch(stream, number)).collect()
    }

    /// Returns the ended but not yet forgotten streams of the nodes that match `of`.
    #[must_use]
    pub fn ended(&self, of: impl Fn(&NodeId) -> bool) -> Vec<StreamId> {
        let ended = self.streams.iter().filter(|(_, stream)| stream.has_ended && of(&stream.node));
        ended.map(|(id, _)| *id).collect()
    }

    /// Discards the reports of an ended stream whose edge is dead or has been disconnected for too
    /// long.
    pub fn forget(&mut self, stream: StreamId) {
        if !self.streams.get(&stream).is_some_and(|stream| stream.has_ended) {
            return;
        }
        self.streams.remove(&stream);
        let reported = |user: &User| user.here.iter().any(|(from, _)| *from == stream);
        self.change_all(reported, |user| user.here.retain(|(from, _)| *from != stream));
    }

    fn change_all(&mut self, which: impl Fn(&User) -> bool, change: impl Fn(&mut User)) {
        let affected = self.users.iter_mut().filter(|(_, user)| which(user));
        let affected: Vec<_> = affected
            .map(|(name, user)| {
                change(user);
                name.clone()
            })
            .collect();
        affected.iter().for_each(|name| self.changed(name));
    }

    /// Subscribes a peer to a user. Returns `true` if the peer is the first edge of this region to
    /// watch the user, in which case the caller must subscribe at the hubs of `regions`.
    pub fn watch(
        &mut self,
        stream: StreamId,
        number: u32,
        name: TenantUser,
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
                user: name.clone(),
                last_sent: None,
                last_sent_since: StreamPosition::default(),
            },
        );
        peer.changed.insert(number);
        self.touched.insert(stream);
        let is_near = peer.is_near;
        let is_first = is_near && !self.is_watched_here(&name);
        let user = self.users.entry(name).or_default();
        user.watchers.push((stream, number));
        if is_first {
            user.elsewhere = regions.into_iter().map(|region| (region, None)).collect();
        }
        is_first
    }

    fn is_watched_here(&self, name: &TenantUser) -> bool {
        let is_near = |stream: &StreamId| self.streams.get(stream).is_some_and(|peer| peer.is_near);
        self.users
            .get(name)
            .is_some_and(|user| user.watchers.iter().any(|(stream, _)| is_near(stream)))
    }

    /// Unsubscribes a peer from a user. Returns the user if the last watching edge of this region
    /// has unsubscribed.
    pub fn unwatch(&mut self, stream: StreamId, number: u32) -> Option<TenantUser> {
        let peer = self.streams.get_mut(&stream)?;
        let Watched { user: name, .. } = peer.watched.remove(&number)?;
        peer.changed.remove(&number);
        let is_near = peer.is_near;
        self.users.get_mut(&name)?.watchers.retain(|watcher| *watcher != (stream, number));
        let was_last = is_near && !self.is_watched_here(&name);
        if was_last && let Some(user) = self.users.get_mut(&name) {
            user.elsewhere.clear();
        }
        self.evict_idle(&name);
        was_last.then_some(name)
    }

    /// Returns the number of users that a stream watches.
    #[must_use]
    pub fn watched(&self, stream: StreamId) -> usize {
        self.streams.get(&stream).map_or(0, |peer| peer.watched.len())
    }

    /// Records a user's presence in another region, as reported by that region's hub.
    pub fn report_remote(&mut self, region: RegionId, name: &TenantUser, presence: Presence) {
        let Some(user) = self.users.get_mut(name) else { return };
        for (_, known) in user.elsewhere.iter_mut().filter(|(asked, _)| *asked == region) {
            *known = Some(presence);
        }
        self.changed(name);
    }

    /// Records that another region now has live edges. Returns the users to subscribe to at its
    /// hub.
    pub fn region_up(
        &mut self,
        region: RegionId,
        may_know: impl Fn(&TenantId) -> bool,
    ) -> Vec<TenantUser> {
        let here: Vec<_> = self.users.keys().filter(|name| may_know(&name.0)).cloned().collect();
        let here: Vec<_> = here.into_iter().filter(|name| self.is_watched_here(name)).collect();
        for name in &here {
            if let Some(user) = self.users.get_mut(name) {
                user.elsewhere.retain(|(known, _)| *known != region);
                user.elsewhere.push((region, None));
            }
        }
        here
    }

    /// Records that another region has no live edges, so no user is present there.
    pub fn region_down(&mut self, region: RegionId) {
        let knows = |user: &User| user.elsewhere.iter().any(|(known, _)| *known == region);
        self.change_all(knows, |user| user.elsewhere.retain(|(known, _)| *known != region));
    }

    /// Sets whether the region's edges have had time to report their users. Until then, the hub
    /// reports no user as offline.
    pub fn settle(&mut self, is_settled: bool) {
        self.is_settled = is_settled;
        self.touched.extend(self.streams.keys());
    }

    /// Returns and clears the set of streams for which [`Hub::updates`] may have updates.
    pub fn take_touched(&mut self) -> BTreeSet<StreamId> {
        std::mem::take(&mut self.touched)
    }

    fn changed(&mut self, name: &TenantUser) {
        self.touch(name);
        self.evict_idle(name);
    }

    /// Marks a user as changed for all of their watchers.
    fn touch(&mut self, name: &TenantUser) {
        if let Some(user) = self.users.get(name) {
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
    fn evict_idle(&mut self, name: &TenantUser) {
        let is_idle = |user: &User| user.here.is_empty() && user.watchers.is_empty();
        let Some(user) = self.users.get_mut(name).filter(|user| is_idle(user)) else { return };
        if user.last_seen_ms == 0 && user.privacy.is_none() {
            self.users.remove(name);
            return;
        }
        if !std::mem::replace(&mut user.is_listed, true) {
            self.gone.push_back(name.clone());
        }
        if self.gone.len() > OFFLINE_USERS_MAX
            && let Some(oldest) = self.gone.pop_front()
            && let Some(user) = self.users.get_mut(&oldest)
        {
            user.is_listed = false;
            if is_idle(user) {
                self.users.remove(&oldest);
            }
        }
    }

    /// Returns the pending updates for a peer, for at most `most` users.
    pub fn updates(&mut self, stream: StreamId, most: usize) -> PresenceBatch {
        let Self { users, streams, is_settled, .. } = self;
        let mut updates = PresenceBatch::default();
        let Some(peer) = streams.get_mut(&stream) else { return updates };
        let Stream { is_near, watched, changed, .. } = peer;
        let mut blocks = 0;
        changed.retain(|number| {
            if updates.users.len().max(updates.privacy.len()) == most
                || blocks > PRESENCE_BLOCKS_PER_FRAME
            {
                return true;
            }
            let Some(watch) = watched.get_mut(number) else { return false };
            let Some(user) = users.get(&watch.user) else { return false };
            let now = user.presence(*is_near);
            let was_offline = watch.last_sent.is_some_and(Presence::is_offline);
            if now.is_offline() && !was_offline && !(*is_settled && user.is_complete(*is_near)) {
                // The presence is not known yet. Keep the user pending until it is.
                return true;
            }
            if let Some(privacy) =
                user.privacy.as_ref().filter(|it| it.since > watch.last_sent_since)
            {
                watch.last_sent_since = privacy.since;
                blocks += privacy.blocked.len();
                updates.privacy.push((*number, (**privacy).clone()));
            }
            if watch.last_sent != Some(now) && !(now.is_offline() && was_offline) {
                watch.last_sent = Some(now);
                updates.users.push((*number, now));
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

    fn user(name: &str) -> TenantUser {
        (TenantId::new("t").unwrap(), UserId::new(name).unwrap())
    }

    /// Creates a hub with two edges of its own region and the hub of another region as peers.
    fn hub() -> Hub {
        let mut hub = Hub::default();
        hub.settle(true);
        for (stream, node) in [(EDGE, "r1/edge/1"), (OTHER, "r1/edge/2"), (FAR, "r2/edge/1")] {
            hub.begin(stream, node.parse().unwrap(), stream != FAR);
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
    fn no_user_is_reported_offline_before_the_edges_had_time_to_report() {
        let mut hub = hub();
        hub.settle(false);
        hub.report_local(OTHER, user("ann"), Presence::Away);
        hub.watch(EDGE, 1, user("ann"), []);
        hub.watch(EDGE, 2, user("bob"), []);
        assert_eq!(hub.updates(EDGE, 9).users, [(1, Presence::Away)]);
        hub.settle(true);
        assert_eq!(hub.updates(EDGE, 9).users, [(2, Presence::UNKNOWN)]);
    }

    #[test]
    fn users_of_a_dead_edge_go_offline_and_users_of_a_disconnected_edge_stay() {
        let mut hub = hub();
        hub.watch(EDGE, 1, user("ann"), []);
        hub.report_local(OTHER, user("ann"), Presence::Online);
        assert_eq!(hub.updates(EDGE, 9).users, [(1, Presence::Online)]);
        hub.end(OTHER);
        assert_eq!(hub.updates(EDGE, 9).users, []);
        // The edge reconnects, and one of its users has left in the meantime.
        let again = StreamId(9);
        hub.begin(again, "r1/edge/2".parse().unwrap(), true);
        hub.report_local(again, user("bob"), Presence::Online);
        assert_eq!(hub.updates(EDGE, 9).users, []);
        hub.complete_snapshot(again);
        assert_eq!(hub.updates(EDGE, 9).users, [(1, Presence::UNKNOWN)]);
        hub.watch(EDGE, 2, user("bob"), []);
        assert_eq!(hub.updates(EDGE, 9).users, [(2, Presence::Online)]);
        hub.end(again);
        hub.ended(|node| node.to_string() == "r1/edge/2").into_iter().for_each(|it| hub.forget(it));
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
            Privacy { since, hides_last_seen: true, blocked: vec![ver] }
        };
        let mut hub = hub();
        hub.watch(EDGE, 1, user("ann"), [REGION]);
        hub.allow(&user("ann"), privacy(5));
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
        hub.allow(&user("ann"), privacy(4));
        assert_eq!(hub.updates(EDGE, 9), PresenceBatch::default(), "it is older");
        hub.report_remote(REGION, &user("ann"), Presence::Online);
        hub.allow(&user("ann"), privacy(6));
        assert_eq!(hub.updates(EDGE, 9), updates(&[], 6));
        // The user goes offline and is watched again later.
        hub.unwatch(EDGE, 1);
        hub.report_local(OTHER, user("ann"), Presence::UNKNOWN);
        hub.watch(EDGE, 1, user("ann"), []);
        assert_eq!(hub.updates(EDGE, 9), updates(&[(1, Presence::UNKNOWN)], 6));
    }
}
