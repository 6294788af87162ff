//! The presence hub of a region: it hears from the region's edges who has sessions there, and tells
//! those who watch.
//!
//! An edge of its own region hears how a user is anywhere; the hub asks the hubs of the other
//! regions for that. Those hear only how the user is in this region, so no news goes in a circle,
//! and one copy of a change crosses to a region, however many of its edges watch.
//!
//! What waits for a peer is a set of users and no list of changes: a slow peer costs no memory, and
//! gets what is true when it reads.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use wire::change::StreamPosition;
use wire::stream::PRESENCE_BLOCKS_PER_FRAME;
use wire::{NodeId, RegionId, TenantId};

use super::{Presence, Privacy, TenantUser};

/// So many of those who are gone are remembered, for when they were last seen.
const GONE_MAX: usize = 100_000;

/// Users that one edge has at most; more are not told.
const TOLD_MAX: usize = 1_000_000;

/// A stream of a peer: no two have the same, in one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// See the module.
#[derive(Debug, Default)]
pub struct Hub {
    users: HashMap<TenantUser, User>,
    streams: BTreeMap<StreamId, Stream>,
    gone: VecDeque<TenantUser>,
    /// Streams that may have news.
    touched: BTreeSet<StreamId>,
    /// The edges of the region have had time to tell whom they have.
    is_settled: bool,
}

#[derive(Debug, Default)]
struct User {
    /// They stand in [`Hub::gone`]: once, or one user could push out all others.
    is_listed: bool,
    /// At the edges of this region.
    here: Vec<(StreamId, Presence)>,
    /// In other regions; none: they are asked and have not answered.
    elsewhere: Vec<(RegionId, Option<Presence>)>,
    watchers: Vec<(StreamId, u32)>,
    last_seen_ms: u64,
    /// The latest that an edge or another hub has told.
    privacy: Option<Box<Privacy>>,
}

#[derive(Debug)]
struct Stream {
    node: NodeId,
    /// Of this region.
    is_near: bool,
    has_ended: bool,
    /// Users of whom it has told that they are there.
    told: usize,
    watched: HashMap<u32, Watched>,
    changed: BTreeSet<u32>,
}

#[derive(Debug)]
struct Watched {
    user: TenantUser,
    said: Option<Presence>,
    said_since: StreamPosition,
}

/// What a peer is to hear, by the numbers of the users.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct News {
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

    /// Whether everybody who is asked has answered.
    fn is_complete(&self, is_near: bool) -> bool {
        !is_near || self.elsewhere.iter().all(|(_, presence)| presence.is_some())
    }
}

impl Hub {
    /// A stream has begun.
    pub fn begin(&mut self, stream: StreamId, node: NodeId, is_near: bool) {
        let (watched, changed) = (HashMap::new(), BTreeSet::new());
        let begun = Stream { node, is_near, has_ended: false, told: 0, watched, changed };
        self.streams.insert(stream, begun);
    }

    /// An edge of this region tells of a user.
    pub fn tell(&mut self, stream: StreamId, user: TenantUser, presence: Presence) {
        let from = self.streams.get_mut(&stream).filter(|from| from.is_near && !from.has_ended);
        let Some(from) = from else { return };
        let known = self.users.entry(user.clone()).or_default();
        let before = known.here.len();
        known.here.retain(|(from, _)| *from != stream);
        from.told -= before - known.here.len();
        match presence {
            Presence::Offline { last_seen_ms } => {
                known.last_seen_ms = known.last_seen_ms.max(last_seen_ms);
            }
            present if from.told < TOLD_MAX => {
                from.told += 1;
                known.here.push((stream, present));
            }
            _ => {}
        }
        self.changed(&user);
    }

    /// What a user lets others see, as a peer knows it. It counts for whatever is told of them.
    pub fn allow(&mut self, name: &TenantUser, privacy: Privacy) {
        let user = self.users.entry(name.clone()).or_default();
        if user.privacy.as_ref().is_none_or(|known| known.since < privacy.since) {
            user.privacy = Some(Box::new(privacy));
            self.touch(name);
        }
    }

    /// An edge has told everything: what it told on earlier streams is over.
    pub fn told_all(&mut self, stream: StreamId) {
        let Some(node) = self.streams.get(&stream).map(|told| told.node.clone()) else { return };
        let earlier = self.ended(|earlier| *earlier == node);
        earlier.into_iter().for_each(|stream| self.forget(stream));
    }

    /// A stream has ended. What it told holds until [`Hub::forget`]: its edge may only have lost
    /// the way. Returns the users whom no edge of this region watches any more.
    pub fn end(&mut self, stream: StreamId) -> Vec<TenantUser> {
        let Some(ended) = self.streams.get_mut(&stream) else { return Vec::new() };
        ended.has_ended = true;
        let numbers: Vec<u32> = ended.watched.keys().copied().collect();
        numbers.into_iter().filter_map(|number| self.unwatch(stream, number)).collect()
    }

    /// The streams of such nodes that have ended and are not forgotten.
    #[must_use]
    pub fn ended(&self, of: impl Fn(&NodeId) -> bool) -> Vec<StreamId> {
        let ended = self.streams.iter().filter(|(_, stream)| stream.has_ended && of(&stream.node));
        ended.map(|(id, _)| *id).collect()
    }

    /// What an ended stream told is true no more: its edge is dead, or has been away for too long.
    pub fn forget(&mut self, stream: StreamId) {
        if !self.streams.get(&stream).is_some_and(|stream| stream.has_ended) {
            return;
        }
        self.streams.remove(&stream);
        let told = |user: &User| user.here.iter().any(|(from, _)| *from == stream);
        self.change_all(told, |user| user.here.retain(|(from, _)| *from != stream));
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

    /// A peer wants to hear of a user. True: an edge of this region, as the first. Then ask
    /// `regions`.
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
            Watched { user: name.clone(), said: None, said_since: StreamPosition::default() },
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

    /// The inverse. The user, if no edge of this region watches them any more.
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
        self.tidy(&name);
        was_last.then_some(name)
    }

    /// How many users a stream watches.
    #[must_use]
    pub fn watched(&self, stream: StreamId) -> usize {
        self.streams.get(&stream).map_or(0, |peer| peer.watched.len())
    }

    /// The hub of another region says how a user is there.
    pub fn hear(&mut self, region: RegionId, name: &TenantUser, presence: Presence) {
        let Some(user) = self.users.get_mut(name) else { return };
        for (_, known) in user.elsewhere.iter_mut().filter(|(asked, _)| *asked == region) {
            *known = Some(presence);
        }
        self.changed(name);
    }

    /// Another region has edges now. Returns the users to ask it about.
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

    /// Another region has no living edge: nobody is there.
    pub fn region_down(&mut self, region: RegionId) {
        let knows = |user: &User| user.elsewhere.iter().any(|(known, _)| *known == region);
        self.change_all(knows, |user| user.elsewhere.retain(|(known, _)| *known != region));
    }

    /// Whether the edges of the region have had time to tell whom they have. Before, it says of
    /// nobody that they are offline.
    pub fn settle(&mut self, is_settled: bool) {
        self.is_settled = is_settled;
        self.touched.extend(self.streams.keys());
    }

    /// The streams for which [`Hub::news`] may have something new.
    pub fn take_touched(&mut self) -> BTreeSet<StreamId> {
        std::mem::take(&mut self.touched)
    }

    fn changed(&mut self, name: &TenantUser) {
        self.touch(name);
        self.tidy(name);
    }

    /// Those who watch a user may have news.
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

    /// Forgets who is neither here nor watched, when there are too many of them.
    fn tidy(&mut self, name: &TenantUser) {
        let is_idle = |user: &User| user.here.is_empty() && user.watchers.is_empty();
        let Some(user) = self.users.get_mut(name).filter(|user| is_idle(user)) else { return };
        if user.last_seen_ms == 0 && user.privacy.is_none() {
            self.users.remove(name);
            return;
        }
        if !std::mem::replace(&mut user.is_listed, true) {
            self.gone.push_back(name.clone());
        }
        if self.gone.len() > GONE_MAX
            && let Some(oldest) = self.gone.pop_front()
            && let Some(user) = self.users.get_mut(&oldest)
        {
            user.is_listed = false;
            if is_idle(user) {
                self.users.remove(&oldest);
            }
        }
    }

    /// What a peer is to hear now, at most so many users.
    pub fn news(&mut self, stream: StreamId, most: usize) -> News {
        let Self { users, streams, is_settled, .. } = self;
        let mut news = News::default();
        let Some(peer) = streams.get_mut(&stream) else { return news };
        let Stream { is_near, watched, changed, .. } = peer;
        let mut blocks = 0;
        changed.retain(|number| {
            if news.users.len().max(news.privacy.len()) == most
                || blocks > PRESENCE_BLOCKS_PER_FRAME
            {
                return true;
            }
            let Some(watch) = watched.get_mut(number) else { return false };
            let Some(user) = users.get(&watch.user) else { return false };
            let now = user.presence(*is_near);
            let was_offline = watch.said.is_some_and(Presence::is_offline);
            if now.is_offline() && !was_offline && !(*is_settled && user.is_complete(*is_near)) {
                // Not known yet: said as soon as it is.
                return true;
            }
            if let Some(privacy) = user.privacy.as_ref().filter(|it| it.since > watch.said_since) {
                watch.said_since = privacy.since;
                blocks += privacy.blocked.len();
                news.privacy.push((*number, (**privacy).clone()));
            }
            if watch.said != Some(now) && !(now.is_offline() && was_offline) {
                watch.said = Some(now);
                news.users.push((*number, now));
            }
            false
        });
        news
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

    /// Two edges of the region, and the hub of another one.
    fn hub() -> Hub {
        let mut hub = Hub::default();
        hub.settle(true);
        for (stream, node) in [(EDGE, "r1/edge/1"), (OTHER, "r1/edge/2"), (FAR, "r2/edge/1")] {
            hub.begin(stream, node.parse().unwrap(), stream != FAR);
        }
        hub
    }

    #[test]
    fn edges_hear_of_all_regions_and_other_regions_only_of_this_one() {
        let mut hub = hub();
        assert!(hub.watch(EDGE, 7, user("ann"), [REGION]), "the first of the region");
        assert!(!hub.watch(FAR, 8, user("ann"), [REGION]));
        assert_eq!(hub.news(FAR, 9).users, [(8, Presence::UNKNOWN)]);
        assert_eq!(hub.news(EDGE, 9).users, [], "the other region has not answered");
        hub.hear(REGION, &user("ann"), Presence::Online);
        assert_eq!(hub.news(EDGE, 9).users, [(7, Presence::Online)]);
        assert_eq!(hub.news(FAR, 9).users, [], "it knows better");
        hub.tell(OTHER, user("ann"), Presence::Dnd);
        assert_eq!(hub.news(EDGE, 9).users, [(7, Presence::Dnd)]);
        assert_eq!(hub.news(FAR, 9).users, [(8, Presence::Dnd)]);
        assert_eq!(hub.unwatch(FAR, 8), None);
        assert_eq!(hub.unwatch(EDGE, 7), Some(user("ann")), "the last of the region");
    }

    #[test]
    fn nobody_is_said_to_be_gone_before_the_edges_had_time_to_tell() {
        let mut hub = hub();
        hub.settle(false);
        hub.tell(OTHER, user("ann"), Presence::Away);
        hub.watch(EDGE, 1, user("ann"), []);
        hub.watch(EDGE, 2, user("bob"), []);
        assert_eq!(hub.news(EDGE, 9).users, [(1, Presence::Away)]);
        hub.settle(true);
        assert_eq!(hub.news(EDGE, 9).users, [(2, Presence::UNKNOWN)]);
    }

    #[test]
    fn users_of_a_dead_edge_are_gone_and_those_of_one_that_lost_its_way_stay() {
        let mut hub = hub();
        hub.watch(EDGE, 1, user("ann"), []);
        hub.tell(OTHER, user("ann"), Presence::Online);
        assert_eq!(hub.news(EDGE, 9).users, [(1, Presence::Online)]);
        hub.end(OTHER);
        assert_eq!(hub.news(EDGE, 9).users, []);
        // It is back, and somebody left meanwhile.
        let again = StreamId(9);
        hub.begin(again, "r1/edge/2".parse().unwrap(), true);
        hub.tell(again, user("bob"), Presence::Online);
        assert_eq!(hub.news(EDGE, 9).users, []);
        hub.told_all(again);
        assert_eq!(hub.news(EDGE, 9).users, [(1, Presence::UNKNOWN)]);
        hub.watch(EDGE, 2, user("bob"), []);
        assert_eq!(hub.news(EDGE, 9).users, [(2, Presence::Online)]);
        hub.end(again);
        hub.ended(|node| node.to_string() == "r1/edge/2").into_iter().for_each(|it| hub.forget(it));
        assert_eq!(hub.news(EDGE, 9).users, [(2, Presence::UNKNOWN)]);
    }

    #[test]
    fn a_lost_region_has_nobody_and_is_asked_again_when_it_is_back() {
        let mut hub = hub();
        hub.watch(EDGE, 1, user("ann"), [REGION]);
        hub.hear(REGION, &user("ann"), Presence::Online);
        assert_eq!(hub.news(EDGE, 9).users, [(1, Presence::Online)]);
        hub.region_down(REGION);
        assert_eq!(hub.news(EDGE, 9).users, [(1, Presence::UNKNOWN)]);
        assert_eq!(hub.region_up(REGION, |_| false), []);
        assert_eq!(hub.region_up(REGION, |_| true), [user("ann")]);
        hub.hear(REGION, &user("ann"), Presence::Away);
        assert_eq!(hub.news(EDGE, 9).users, [(1, Presence::Away)]);
    }

    #[test]
    fn a_peer_that_does_not_read_gets_what_is_true_when_it_does() {
        let mut hub = hub();
        hub.watch(EDGE, 1, user("ann"), []);
        for _ in 0..1_000 {
            hub.tell(OTHER, user("ann"), Presence::Away);
            hub.tell(OTHER, user("ann"), Presence::Online);
        }
        assert_eq!(hub.news(EDGE, 9).users, [(1, Presence::Online)]);
        hub.tell(OTHER, user("ann"), Presence::Away);
        hub.tell(OTHER, user("ann"), Presence::Online);
        assert_eq!(hub.news(EDGE, 9).users, [], "it heard that already");
    }

    #[test]
    fn when_somebody_was_last_seen_is_remembered_for_those_who_ask_later() {
        let mut hub = hub();
        hub.tell(OTHER, user("ann"), Presence::Online);
        hub.tell(OTHER, user("ann"), Presence::Offline { last_seen_ms: 5 });
        hub.watch(EDGE, 1, user("ann"), []);
        assert_eq!(hub.news(EDGE, 9).users, [(1, Presence::Offline { last_seen_ms: 5 })]);
    }

    #[test]
    fn what_a_user_lets_others_see_comes_with_their_presence_and_the_latest_counts() {
        let privacy = |ver| {
            let since = StreamPosition { ver, ..StreamPosition::default() };
            Privacy { since, hides_last_seen: true, blocked: vec![ver] }
        };
        let mut hub = hub();
        hub.watch(EDGE, 1, user("ann"), [REGION]);
        hub.allow(&user("ann"), privacy(5));
        assert_eq!(hub.news(EDGE, 9), News::default(), "the other region has not answered");
        hub.tell(OTHER, user("ann"), Presence::Online);
        let news = |users: &[(u32, Presence)], ver| News {
            users: users.to_vec(),
            privacy: vec![(1, privacy(ver))],
        };
        assert_eq!(hub.news(EDGE, 9), news(&[(1, Presence::Online)], 5));
        hub.allow(&user("ann"), privacy(4));
        assert_eq!(hub.news(EDGE, 9), News::default(), "it is older");
        hub.hear(REGION, &user("ann"), Presence::Online);
        hub.allow(&user("ann"), privacy(6));
        assert_eq!(hub.news(EDGE, 9), news(&[], 6));
        // They go, and somebody asks later.
        hub.unwatch(EDGE, 1);
        hub.tell(OTHER, user("ann"), Presence::UNKNOWN);
        hub.watch(EDGE, 1, user("ann"), []);
        assert_eq!(hub.news(EDGE, 9), news(&[(1, Presence::UNKNOWN)], 6));
    }
}
