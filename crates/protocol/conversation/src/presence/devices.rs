//! Tracks the users with sessions at one edge, and schedules the publication of their presence
//! changes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use wire::change::StreamPosition;
use wire::stream::{PRESENCE_BLOCKS_PER_FRAME, PRESENCE_USERS_PER_FRAME, ToPresenceHub};

use super::{Presence, Privacy, TenantUser};

/// Delay before a disconnect is published, because the device may reconnect shortly, to this or
/// another edge.
pub const DEPARTURE_DELAY_MS: u64 = 3_000;
/// Delay before a new connection is published, because the device may first request to be
/// invisible. This allows for one round trip, even on a slow link.
pub const ARRIVAL_DELAY_MS: u64 = 1_000;
/// Minimum time between two presence updates for the same user.
pub const INTERVAL_MS: u64 = 1_000;

/// A user's presence to publish, with their privacy settings if those have not been published yet.
pub type PresenceUpdate = (TenantUser, Presence, Option<Arc<Privacy>>);

/// The latest update of each user that a hub has not received.
pub type Unsent = BTreeMap<TenantUser, (Presence, Option<Arc<Privacy>>)>;

/// The presence of the users with sessions at one edge.
#[derive(Debug, Default)]
pub struct Devices {
    users: HashMap<TenantUser, User>,
    due: BTreeSet<(u64, TenantUser)>,
}

#[derive(Debug, Default)]
struct User {
    /// The presence of each session, by session number. Invisible sessions are recorded as offline.
    sessions: Vec<(u64, Presence)>,
    /// `None` until the privacy settings are known. Until then the user is not published as
    /// present.
    privacy: Option<Arc<Privacy>>,
    /// The last time at which the user was visible to others.
    last_seen_ms: u64,
    reported: Presence,
    reported_since: StreamPosition,
    reported_ms: Option<u64>,
    due_ms: Option<u64>,
    /// The earliest time at which the end of the last session may be published.
    departs_ms: u64,
}

impl User {
    fn presence(&self) -> Presence {
        let Some(privacy) = &self.privacy else { return Presence::UNKNOWN };
        let last_seen_ms = if privacy.hides_last_seen { 0 } else { self.last_seen_ms };
        let offline = Presence::Offline { last_seen_ms };
        self.sessions.iter().map(|(_, presence)| *presence).fold(offline, Presence::max)
    }

    /// Returns the privacy settings if they are newer than `since`.
    fn privacy_after(&self, since: StreamPosition) -> Option<Arc<Privacy>> {
        self.privacy.clone().filter(|privacy| privacy.since > since)
    }
}

impl Devices {
    /// Records the start of a session.
    pub fn connect(&mut self, user: &TenantUser, session: u64, now_ms: u64) {
        self.update(user, now_ms + ARRIVAL_DELAY_MS, 0, |entry| {
            entry.sessions.push((session, Presence::Online));
        });
    }

    /// Returns the number of users published as online, away and do-not-disturb.
    #[must_use]
    pub fn counts(&self) -> [u64; 3] {
        let [mut online, mut away, mut dnd] = [0; 3];
        for user in self.users.values() {
            match user.reported {
                Presence::Online => online += 1,
                Presence::Away => away += 1,
                Presence::Dnd => dnd += 1,
                Presence::Offline { .. } => {}
            }
        }
        [online, away, dnd]
    }

    /// Updates a user's privacy settings. The user does not need to have a session at this edge.
    pub fn set_privacy(&mut self, user: &TenantUser, privacy: Arc<Privacy>, now_ms: u64) {
        let is_connecting =
            |entry: &User| entry.reported.is_offline() && !entry.sessions.is_empty();
        let wait_ms =
            if self.users.get(user).is_some_and(is_connecting) { ARRIVAL_DELAY_MS } else { 0 };
        self.update(user, now_ms + wait_ms, 0, |entry| {
            if entry.privacy.as_ref().is_none_or(|entry| entry.since < privacy.since) {
                entry.privacy = Some(privacy);
            }
        });
    }

    /// Sets the presence reported by a session's device. `unix_ms` is the wall-clock time.
    pub fn set(
        &mut self,
        user: &TenantUser,
        session: u64,
        presence: Presence,
        (now_ms, unix_ms): (u64, u64),
    ) {
        self.update(user, now_ms, unix_ms, |user| {
            for (_, entry) in user.sessions.iter_mut().filter(|(entry, _)| *entry == session) {
                *entry = presence;
            }
        });
    }

    /// Returns the presence that was published for a connected user, and the time of publication.
    #[must_use]
    pub fn published(&self, user: &TenantUser) -> Option<(Presence, u64)> {
        let entry = self.users.get(user).filter(|entry| !entry.reported.is_offline())?;
        Some((entry.reported, entry.reported_ms?))
    }

    /// Returns the presence set by a session's device.
    #[must_use]
    pub fn state(&self, user: &TenantUser, session: u64) -> Option<Presence> {
        let mut sessions = self.users.get(user)?.sessions.iter();
        sessions.find(|(id, _)| *id == session).map(|(_, state)| *state)
    }

    /// Returns whether any of the user's sessions is [attended](Presence::is_attended), or `None`
    /// if they have no session at this edge.
    #[must_use]
    pub fn is_attended(&self, user: &TenantUser) -> Option<bool> {
        self.users.get(user)?.sessions.iter().map(|(_, state)| state.is_attended()).max()
    }

    /// Hides a session until the next [`Devices::set`], because it resumes a session that may have
    /// been invisible. The user is published as offline only if that takes longer than
    /// [`DEPARTURE_DELAY_MS`].
    pub fn hide(&mut self, user: &TenantUser, session: u64, now_ms: u64) {
        let last_seen_ms = self.users.get(user).map_or(0, |entry| entry.last_seen_ms);
        self.set(user, session, Presence::UNKNOWN, (now_ms + DEPARTURE_DELAY_MS, last_seen_ms));
    }

    /// Records the end of a session.
    pub fn disconnect(&mut self, user: &TenantUser, session: u64, (now_ms, unix_ms): (u64, u64)) {
        self.update(user, now_ms + DEPARTURE_DELAY_MS, unix_ms, |user| {
            if !user.presence().is_offline() {
                user.departs_ms = now_ms + DEPARTURE_DELAY_MS;
            }
            user.sessions.retain(|(id, _)| *id != session);
        });
    }

    fn update(
        &mut self,
        user: &TenantUser,
        due_ms: u64,
        unix_ms: u64,
        change: impl FnOnce(&mut User),
    ) {
        let entry = self.users.entry(user.clone()).or_default();
        let was_visible = !entry.presence().is_offline() && !entry.reported.is_offline();
        change(entry);
        let presence = entry.presence();
        if presence.is_offline() && was_visible {
            entry.last_seen_ms = unix_ms;
        }
        let old = entry.due_ms.take();
        if let Some(old) = old {
            self.due.remove(&(old, user.clone()));
        }
        let is_reported =
            presence == entry.reported || presence.is_offline() && entry.reported.is_offline();
        if !is_reported || entry.privacy_after(entry.reported_since).is_some() {
            let next_ms = entry.reported_ms.map_or(0, |reported| reported + INTERVAL_MS);
            let due_ms = due_ms.max(next_ms).min(old.unwrap_or(u64::MAX));
            entry.due_ms = Some(due_ms);
            self.due.insert((due_ms, user.clone()));
        } else if entry.sessions.is_empty() {
            self.users.remove(user);
        }
    }

    /// Returns the time at which [`Devices::take_due`] will next return an update.
    #[must_use]
    pub fn next_due_ms(&self) -> Option<u64> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }

    /// Removes and returns the updates that are due for publication.
    pub fn take_due(&mut self, now_ms: u64) -> Vec<PresenceUpdate> {
        let mut reported = Vec::new();
        while self.next_due_ms().is_some_and(|due_ms| due_ms <= now_ms) {
            let Some((_, user)) = self.due.pop_first() else { break };
            let Some(entry) = self.users.get_mut(&user) else { continue };
            // Another change is due, which must not publish the departure before its delay.
            let is_departing = entry.sessions.is_empty() && !entry.reported.is_offline();
            if is_departing && now_ms < entry.departs_ms {
                if let Some(privacy) = entry.privacy_after(entry.reported_since) {
                    (entry.reported_since, entry.reported_ms) = (privacy.since, Some(now_ms));
                    reported.push((user.clone(), entry.reported, Some(privacy)));
                }
                entry.due_ms = Some(entry.departs_ms);
                self.due.insert((entry.departs_ms, user));
                continue;
            }
            // The hub may lack the settings of an invisible user: it evicts offline users, and the
            // snapshot for a new hub omits them.
            if entry.reported.is_offline() {
                entry.reported_since = StreamPosition::default();
            }
            (entry.reported, entry.reported_ms, entry.due_ms) =
                (entry.presence(), Some(now_ms), None);
            let privacy = entry.privacy_after(entry.reported_since);
            entry.reported_since =
                privacy.as_ref().map_or(entry.reported_since, |privacy| privacy.since);
            reported.push((user.clone(), entry.reported, privacy));
            if entry.sessions.is_empty() {
                self.users.remove(&user);
            }
        }
        reported
    }

    /// Returns the last published state of every user who is not offline.
    pub fn reported(&self) -> impl Iterator<Item = PresenceUpdate> {
        let reported = self.users.iter().filter(|(_, entry)| !entry.reported.is_offline());
        reported.map(|(user, entry)| {
            (user.clone(), entry.reported, entry.privacy_after(StreamPosition::default()))
        })
    }
}

/// Builds the next frame for the presence hub from as many of the updates in `unreported` as fit.
/// `is_all` means that `unreported` completes a full snapshot on this stream.
pub fn next_report_frame(unreported: &mut Unsent, is_all: bool) -> ToPresenceHub {
    let (mut users, mut privacy, mut blocks) = (Vec::new(), Vec::new(), 0);
    while users.len() < PRESENCE_USERS_PER_FRAME && blocks <= PRESENCE_BLOCKS_PER_FRAME {
        let Some((user, (presence, settings))) = unreported.pop_first() else { break };
        if let Some(settings) = settings {
            blocks += settings.weight();
            privacy.push((users.len() as u32, (*settings).clone()));
        }
        users.push((user, presence));
    }
    ToPresenceHub::Update { users, is_all: is_all && unreported.is_empty(), privacy }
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

    /// Offset of the wall clock from the test's monotonic clock.
    const DAY: u64 = 1_000_000;

    struct Edge(Devices);

    impl Edge {
        /// Creates an edge with one session whose presence has been published.
        fn new() -> Self {
            let mut edge = Self(Devices::default());
            edge.0.connect(&ann(), 1, 0);
            edge.0.set_privacy(&ann(), Arc::default(), 0);
            assert_eq!(edge.reported(ARRIVAL_DELAY_MS), Some(Presence::Online));
            edge
        }

        fn reported(&mut self, now_ms: u64) -> Option<Presence> {
            self.0.take_due(now_ms).pop().map(|(_, presence, _)| presence)
        }

        fn set(&mut self, session: u64, presence: Presence, now_ms: u64) {
            self.0.set(&ann(), session, presence, (now_ms, DAY + now_ms));
        }

        fn disconnect(&mut self, session: u64, now_ms: u64) {
            self.0.disconnect(&ann(), session, (now_ms, DAY + now_ms));
        }
    }

    #[test]
    fn new_privacy_settings_do_not_shorten_the_departure_delay() {
        let mut edge = Edge::new();
        let since = StreamPosition { ver: 9, ..StreamPosition::default() };
        edge.0.set_privacy(&ann(), Arc::new(Privacy { since, ..Privacy::default() }), 1_100);
        edge.disconnect(1, 1_200);
        assert_eq!(edge.reported(2_000), Some(Presence::Online));
        assert_eq!(edge.reported(1_200 + DEPARTURE_DELAY_MS), Some(offline(DAY + 1_200)));
    }

    #[test]
    fn a_pending_change_does_not_shorten_the_departure_delay() {
        let mut edge = Edge::new();
        edge.0.set(&ann(), 1, Presence::Dnd, (1_100, DAY));
        edge.0.disconnect(&ann(), 1, (1_200, DAY));
        assert_eq!(edge.reported(1_199 + DEPARTURE_DELAY_MS), None);
        assert_eq!(edge.reported(1_200 + DEPARTURE_DELAY_MS), Some(offline(DAY)));
    }

    #[test]
    fn the_highest_device_presence_is_published_and_do_not_disturb_wins() {
        let mut edge = Edge::new();
        edge.0.connect(&ann(), 2, 5_000);
        for (at_ms, one, two, seen) in [
            (10_000, Presence::Away, Presence::Online, None),
            (20_000, Presence::Away, Presence::Away, Some(Presence::Away)),
            (30_000, Presence::Dnd, Presence::Online, Some(Presence::Dnd)),
            (40_000, offline(0), Presence::Online, Some(Presence::Online)),
            (50_000, offline(0), offline(0), Some(offline(DAY + 50_000))),
        ] {
            edge.set(1, one, at_ms);
            edge.set(2, two, at_ms);
            assert_eq!(edge.reported(at_ms), seen, "{one:?} and {two:?}");
        }
    }

    #[test]
    fn a_quick_reconnect_is_not_published_as_offline() {
        let mut edge = Edge::new();
        edge.disconnect(1, 10_000);
        assert_eq!(edge.reported(10_000 + DEPARTURE_DELAY_MS - 1), None);
        edge.0.connect(&ann(), 2, 10_000 + DEPARTURE_DELAY_MS - 1);
        assert_eq!(edge.reported(60_000), None);
        edge.disconnect(2, 60_000);
        assert_eq!(edge.0.next_due_ms(), Some(60_000 + DEPARTURE_DELAY_MS));
        assert_eq!(edge.reported(60_000 + DEPARTURE_DELAY_MS), Some(offline(DAY + 60_000)));
        assert!(edge.0.users.is_empty() && edge.0.due.is_empty());
    }

    #[test]
    fn a_user_who_connects_invisibly_is_never_published() {
        let mut edge = Edge(Devices::default());
        edge.0.connect(&ann(), 1, 0);
        edge.0.set_privacy(&ann(), Arc::default(), 0);
        edge.set(1, offline(0), ARRIVAL_DELAY_MS - 1);
        assert_eq!(edge.reported(60_000), None);
        edge.disconnect(1, 60_000);
        assert_eq!(edge.reported(70_000), None);
        assert!(edge.0.users.is_empty());
    }

    #[test]
    fn the_settings_of_an_invisible_user_do_not_reveal_their_connection_time() {
        let mut edge = Edge(Devices::default());
        let since = StreamPosition { ver: 1, ..StreamPosition::default() };
        edge.0.connect(&ann(), 1, 0);
        edge.0.set_privacy(&ann(), Arc::new(Privacy { since, ..Privacy::default() }), 0);
        edge.set(1, offline(0), 10);
        assert_eq!(edge.reported(60_000), Some(Presence::UNKNOWN));
    }

    #[test]
    fn presence_is_not_published_until_the_privacy_settings_are_known() {
        let privacy = |ver, hides_last_seen| {
            let since = StreamPosition { ver, ..StreamPosition::default() };
            Arc::new(Privacy { since, hides_last_seen, ..Privacy::default() })
        };
        let mut edge = Edge(Devices::default());
        edge.0.connect(&ann(), 1, 0);
        edge.set(1, Presence::Dnd, 10);
        assert_eq!(edge.reported(10_000), None);
        edge.0.set_privacy(&ann(), privacy(5, true), 10_000);
        let reported = (ann(), Presence::Dnd, Some(privacy(5, true)));
        assert_eq!(edge.0.take_due(20_000), std::slice::from_ref(&reported));
        edge.0.set_privacy(&ann(), privacy(4, false), 20_000);
        assert_eq!(
            (edge.reported(30_000), edge.0.reported().collect()),
            (None, vec![reported]),
            "it is older"
        );
        edge.disconnect(1, 30_000);
        assert_eq!(edge.reported(40_000), Some(Presence::UNKNOWN), "the last-seen time is hidden");
        edge.0.set_privacy(&ann(), privacy(6, false), 40_000);
        let reported = (ann(), Presence::UNKNOWN, Some(privacy(6, false)));
        assert_eq!(
            edge.0.take_due(50_000),
            [reported],
            "settings are published even without a session"
        );
        assert!(edge.0.users.is_empty());
    }

    #[test]
    fn settings_are_published_again_when_an_invisible_user_appears() {
        let since = StreamPosition { ver: 1, ..StreamPosition::default() };
        let privacy = Arc::new(Privacy { since, ..Privacy::default() });
        let mut edge = Edge::new();
        edge.0.set_privacy(&ann(), privacy.clone(), 10_000);
        edge.set(1, Presence::UNKNOWN, 10_000);
        assert_eq!(edge.reported(20_000), Some(offline(DAY + 10_000)));
        edge.set(1, Presence::Away, 20_000);
        assert_eq!(edge.0.take_due(30_000), [(ann(), Presence::Away, Some(privacy))]);
        edge.set(1, Presence::Dnd, 30_000);
        assert_eq!(edge.0.take_due(40_000), [(ann(), Presence::Dnd, None)]);
    }

    #[test]
    fn frequent_changes_are_published_once_a_second_with_the_latest_state() {
        let mut edge = Edge::new();
        let mut reported = Vec::new();
        for at_ms in (10_000..12_000).step_by(10) {
            let is_away = at_ms % 20 == 0;
            edge.set(1, if is_away { Presence::Away } else { Presence::Dnd }, at_ms);
            reported.extend(edge.reported(at_ms));
        }
        reported.extend(edge.reported(20_000));
        assert!(reported.len() <= 3, "{reported:?}");
        assert_eq!(reported.last(), Some(&Presence::Dnd));
    }
}
