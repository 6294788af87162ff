//! The users who have sessions at one edge, and when others are told of a change.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use wire::change::StreamPosition;
use wire::stream::{PRESENCE_BLOCKS_PER_FRAME, PRESENCE_USERS_PER_FRAME, ToPresenceHub};

use super::{Presence, Privacy, TenantUser};

/// Others are told so long after a user's device has gone: it may be back within a moment, here or
/// at another edge.
pub const LEAVE_MS: u64 = 3_000;
/// Others are told so long after a device has come: it may say first that it wants to be invisible.
/// That takes it a round trip, on a slow link too.
pub const COME_MS: u64 = 1_000;
/// Others are told of one user no more often.
pub const INTERVAL_MS: u64 = 1_000;

/// What others are told of a user; also what the user lets them see, if that is news.
pub type Told = (TenantUser, Presence, Option<Arc<Privacy>>);

/// See the module.
#[derive(Debug, Default)]
pub struct Devices {
    users: HashMap<TenantUser, User>,
    due: BTreeSet<(u64, TenantUser)>,
}

#[derive(Debug, Default)]
struct User {
    /// By number. Those who want to be invisible are offline.
    sessions: Vec<(u64, Presence)>,
    /// Not known yet: nobody is told that they are there.
    privacy: Option<Arc<Privacy>>,
    /// When others could last see them.
    last_seen_ms: u64,
    told: Presence,
    told_since: StreamPosition,
    told_ms: Option<u64>,
    due_ms: Option<u64>,
}

impl User {
    fn presence(&self) -> Presence {
        let Some(privacy) = &self.privacy else { return Presence::UNKNOWN };
        let last_seen_ms = if privacy.hides_last_seen { 0 } else { self.last_seen_ms };
        let offline = Presence::Offline { last_seen_ms };
        self.sessions.iter().map(|(_, presence)| *presence).fold(offline, Presence::max)
    }

    /// What others are to hear of it.
    fn privacy_after(&self, since: StreamPosition) -> Option<Arc<Privacy>> {
        self.privacy.clone().filter(|privacy| privacy.since > since)
    }
}

impl Devices {
    /// A session has begun.
    pub fn come(&mut self, user: &TenantUser, session: u64, now_ms: u64) {
        self.change(user, now_ms + COME_MS, 0, |known| {
            known.sessions.push((session, Presence::Online));
        });
    }

    /// Whether the user has a session here, or had one a moment ago.
    #[must_use]
    pub fn has(&self, user: &TenantUser) -> bool {
        self.users.contains_key(user)
    }

    /// How many users others see as online, away, and not to be disturbed.
    #[must_use]
    pub fn counts(&self) -> [u64; 3] {
        let [mut online, mut away, mut dnd] = [0; 3];
        for user in self.users.values() {
            match user.told {
                Presence::Online => online += 1,
                Presence::Away => away += 1,
                Presence::Dnd => dnd += 1,
                Presence::Offline { .. } => {}
            }
        }
        [online, away, dnd]
    }

    /// What a user lets others see; they need no session here.
    pub fn allow(&mut self, user: &TenantUser, privacy: Arc<Privacy>, now_ms: u64) {
        let is_coming = |known: &User| known.told.is_offline() && !known.sessions.is_empty();
        let wait_ms = if self.users.get(user).is_some_and(is_coming) { COME_MS } else { 0 };
        self.change(user, now_ms + wait_ms, 0, |known| {
            if known.privacy.as_ref().is_none_or(|known| known.since < privacy.since) {
                known.privacy = Some(privacy);
            }
        });
    }

    /// A device says how it is. `unix_ms`: the time of day.
    pub fn set(
        &mut self,
        user: &TenantUser,
        session: u64,
        presence: Presence,
        (now_ms, unix_ms): (u64, u64),
    ) {
        self.change(user, now_ms, unix_ms, |user| {
            for (_, known) in user.sessions.iter_mut().filter(|(known, _)| *known == session) {
                *known = presence;
            }
        });
    }

    /// How the device of a session wants to be seen.
    #[must_use]
    pub fn state(&self, user: &TenantUser, session: u64) -> Option<Presence> {
        let mut sessions = self.users.get(user)?.sessions.iter();
        sessions.find(|(known, _)| *known == session).map(|(_, state)| *state)
    }

    /// Hides a session until the next [`Devices::set`]: it resumes one that may have been invisible.
    /// Others do not see the user go either, unless that takes longer than [`LEAVE_MS`].
    pub fn hold(&mut self, user: &TenantUser, session: u64, now_ms: u64) {
        let last_seen_ms = self.users.get(user).map_or(0, |known| known.last_seen_ms);
        self.set(user, session, Presence::UNKNOWN, (now_ms + LEAVE_MS, last_seen_ms));
    }

    /// A session has ended.
    pub fn leave(&mut self, user: &TenantUser, session: u64, (now_ms, unix_ms): (u64, u64)) {
        self.change(user, now_ms + LEAVE_MS, unix_ms, |user| {
            user.sessions.retain(|(known, _)| *known != session);
        });
    }

    fn change(
        &mut self,
        user: &TenantUser,
        due_ms: u64,
        unix_ms: u64,
        change: impl FnOnce(&mut User),
    ) {
        let known = self.users.entry(user.clone()).or_default();
        let was_seen = !known.presence().is_offline() && !known.told.is_offline();
        change(known);
        let presence = known.presence();
        if presence.is_offline() && was_seen {
            known.last_seen_ms = unix_ms;
        }
        let old = known.due_ms.take();
        if let Some(old) = old {
            self.due.remove(&(old, user.clone()));
        }
        let is_told = presence == known.told || presence.is_offline() && known.told.is_offline();
        if !is_told || known.privacy_after(known.told_since).is_some() {
            let next_ms = known.told_ms.map_or(0, |told| told + INTERVAL_MS);
            let due_ms = due_ms.max(next_ms).min(old.unwrap_or(u64::MAX));
            known.due_ms = Some(due_ms);
            self.due.insert((due_ms, user.clone()));
        } else if known.sessions.is_empty() {
            self.users.remove(user);
        }
    }

    /// When [`Devices::take_due`] has something.
    #[must_use]
    pub fn next_due_ms(&self) -> Option<u64> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }

    /// What others are to be told now.
    pub fn take_due(&mut self, now_ms: u64) -> Vec<Told> {
        let mut told = Vec::new();
        while self.next_due_ms().is_some_and(|due_ms| due_ms <= now_ms) {
            let Some((_, user)) = self.due.pop_first() else { break };
            let Some(known) = self.users.get_mut(&user) else { continue };
            (known.told, known.told_ms, known.due_ms) = (known.presence(), Some(now_ms), None);
            let privacy = known.privacy_after(known.told_since);
            known.told_since = privacy.as_ref().map_or(known.told_since, |privacy| privacy.since);
            told.push((user.clone(), known.told, privacy));
            if known.sessions.is_empty() {
                self.users.remove(&user);
            }
        }
        told
    }

    /// What others were told of those who are there.
    pub fn told(&self) -> impl Iterator<Item = Told> {
        let told = self.users.iter().filter(|(_, known)| !known.told.is_offline());
        told.map(|(user, known)| {
            (user.clone(), known.told, known.privacy_after(StreamPosition::default()))
        })
    }
}

/// The next frame to the presence hub, with as much as it holds. `is_all`: nothing was told on this
/// stream that is not said with the last of `untold`.
pub fn tell(untold: &mut VecDeque<Told>, is_all: bool) -> ToPresenceHub {
    let (mut users, mut privacy, mut blocks) = (Vec::new(), Vec::new(), 0);
    while users.len() < PRESENCE_USERS_PER_FRAME && blocks <= PRESENCE_BLOCKS_PER_FRAME {
        let Some((user, presence, allowed)) = untold.pop_front() else { break };
        if let Some(allowed) = allowed {
            blocks += allowed.blocked.len();
            privacy.push((users.len() as u32, (*allowed).clone()));
        }
        users.push((user, presence));
    }
    ToPresenceHub::Update { users, is_all: is_all && untold.is_empty(), privacy }
}

#[cfg(test)]
mod tests {
    use wire::{TenantId, UserId};

    use super::*;

    fn ann() -> TenantUser {
        (TenantId::new("t").unwrap(), UserId::new("ann").unwrap())
    }

    fn offline(last_seen_ms: u64) -> Presence {
        Presence::Offline { last_seen_ms }
    }

    /// A minute after the start it was so late.
    const DAY: u64 = 1_000_000;

    struct Edge(Devices);

    impl Edge {
        /// With one session that others know of.
        fn new() -> Self {
            let mut edge = Self(Devices::default());
            edge.0.come(&ann(), 1, 0);
            edge.0.allow(&ann(), Arc::default(), 0);
            assert_eq!(edge.told(COME_MS), Some(Presence::Online));
            edge
        }

        fn told(&mut self, now_ms: u64) -> Option<Presence> {
            self.0.take_due(now_ms).pop().map(|(_, presence, _)| presence)
        }

        fn set(&mut self, session: u64, presence: Presence, now_ms: u64) {
            self.0.set(&ann(), session, presence, (now_ms, DAY + now_ms));
        }

        fn leave(&mut self, session: u64, now_ms: u64) {
            self.0.leave(&ann(), session, (now_ms, DAY + now_ms));
        }
    }

    #[test]
    fn the_most_present_device_counts_and_the_one_that_is_not_to_be_disturbed_wins() {
        let mut edge = Edge::new();
        edge.0.come(&ann(), 2, 5_000);
        for (at_ms, one, two, seen) in [
            (10_000, Presence::Away, Presence::Online, None),
            (20_000, Presence::Away, Presence::Away, Some(Presence::Away)),
            (30_000, Presence::Dnd, Presence::Online, Some(Presence::Dnd)),
            (40_000, offline(0), Presence::Online, Some(Presence::Online)),
            (50_000, offline(0), offline(0), Some(offline(DAY + 50_000))),
        ] {
            edge.set(1, one, at_ms);
            edge.set(2, two, at_ms);
            assert_eq!(edge.told(at_ms), seen, "{one:?} and {two:?}");
        }
    }

    #[test]
    fn a_device_that_is_back_within_seconds_was_never_gone() {
        let mut edge = Edge::new();
        edge.leave(1, 10_000);
        assert_eq!(edge.told(10_000 + LEAVE_MS - 1), None);
        edge.0.come(&ann(), 2, 10_000 + LEAVE_MS - 1);
        assert_eq!(edge.told(60_000), None);
        edge.leave(2, 60_000);
        assert_eq!(edge.0.next_due_ms(), Some(60_000 + LEAVE_MS));
        assert_eq!(edge.told(60_000 + LEAVE_MS), Some(offline(DAY + 60_000)));
        assert!(edge.0.users.is_empty() && edge.0.due.is_empty());
    }

    #[test]
    fn who_comes_invisible_is_never_seen_and_leaves_no_trace() {
        let mut edge = Edge(Devices::default());
        edge.0.come(&ann(), 1, 0);
        edge.0.allow(&ann(), Arc::default(), 0);
        edge.set(1, offline(0), COME_MS - 1);
        assert_eq!(edge.told(60_000), None);
        edge.leave(1, 60_000);
        assert_eq!(edge.told(70_000), None);
        assert!(edge.0.users.is_empty());
    }

    #[test]
    fn the_settings_of_an_invisible_user_do_not_carry_the_time_at_which_they_came() {
        let mut edge = Edge(Devices::default());
        let since = StreamPosition { ver: 1, ..StreamPosition::default() };
        edge.0.come(&ann(), 1, 0);
        edge.0.allow(&ann(), Arc::new(Privacy { since, ..Privacy::default() }), 0);
        edge.set(1, offline(0), 10);
        assert_eq!(edge.told(60_000), Some(Presence::UNKNOWN));
    }

    #[test]
    fn nobody_is_told_of_a_user_before_it_is_known_what_they_let_others_see() {
        let privacy = |ver, hides_last_seen| {
            let since = StreamPosition { ver, ..StreamPosition::default() };
            Arc::new(Privacy { since, hides_last_seen, ..Privacy::default() })
        };
        let mut edge = Edge(Devices::default());
        edge.0.come(&ann(), 1, 0);
        edge.set(1, Presence::Dnd, 10);
        assert_eq!(edge.told(10_000), None);
        edge.0.allow(&ann(), privacy(5, true), 10_000);
        let told = (ann(), Presence::Dnd, Some(privacy(5, true)));
        assert_eq!(edge.0.take_due(20_000), std::slice::from_ref(&told));
        edge.0.allow(&ann(), privacy(4, false), 20_000);
        assert_eq!((edge.told(30_000), edge.0.told().collect()), (None, vec![told]), "it is older");
        edge.leave(1, 30_000);
        assert_eq!(edge.told(40_000), Some(Presence::UNKNOWN), "not when they were last seen");
        edge.0.allow(&ann(), privacy(6, false), 40_000);
        let told = (ann(), Presence::UNKNOWN, Some(privacy(6, false)));
        assert_eq!(edge.0.take_due(50_000), [told], "without a session, too");
        assert!(edge.0.users.is_empty());
    }

    #[test]
    fn who_changes_all_the_time_is_told_of_once_a_second_and_as_they_are_then() {
        let mut edge = Edge::new();
        let mut told = Vec::new();
        for at_ms in (10_000..12_000).step_by(10) {
            let is_away = at_ms % 20 == 0;
            edge.set(1, if is_away { Presence::Away } else { Presence::Dnd }, at_ms);
            told.extend(edge.told(at_ms));
        }
        told.extend(edge.told(20_000));
        assert!(told.len() <= 3, "{told:?}");
        assert_eq!(told.last(), Some(&Presence::Dnd));
    }
}
