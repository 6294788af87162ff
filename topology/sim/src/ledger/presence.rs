//! Tracks the presence that each user has set and the presence that each watcher has received.

use std::collections::{BTreeMap, BTreeSet};

use wire::client::event::PresenceState;

use super::Ledger;

#[derive(Default)]
pub(super) struct Presences {
    /// The state that each user should appear to have.
    users: BTreeMap<String, PresenceState>,
    /// The state that each watcher has received for each user in its current session, if any.
    seen: BTreeMap<(String, String), Option<PresenceState>>,
    /// Watchers who share no group with the users that they watch.
    strangers: BTreeSet<String>,
    /// Users who are known to have written in a group. The others may appear offline.
    consenting: BTreeSet<String>,
}

impl Ledger {
    /// Records that every user must appear offline to a watcher.
    pub fn hide_presence_from(&self, watcher: &str) {
        self.lock().presences.strangers.insert(watcher.to_owned());
    }

    /// Records that a user has written in a group, whose members must now see their presence.
    pub fn record_consent(&self, user: &str) {
        self.lock().presences.consenting.insert(user.to_owned());
    }

    /// Records the presence that a user has set, which applies at every edge.
    pub fn record_presence(&self, user: &str, state: PresenceState, now_ms: u64) {
        let mut inner = self.lock();
        inner.hash_event(now_ms, user, &format!("is {state:?}"));
        inner.presences.users.insert(user.to_owned(), state);
    }

    /// Records that a watcher subscribed to the presence of `users` in a new session.
    pub fn record_presence_subscription<'a>(
        &self,
        watcher: &str,
        users: impl IntoIterator<Item = &'a str>,
    ) {
        let mut inner = self.lock();
        for user in users {
            inner.presences.seen.insert((watcher.to_owned(), user.to_owned()), None);
        }
    }

    /// Records a presence update that a watcher received.
    pub fn record_presence_update(
        &self,
        watcher: &str,
        user: &str,
        state: PresenceState,
        now_ms: u64,
    ) {
        let mut inner = self.lock();
        inner.hash_event(now_ms, watcher, &format!("sees {user} {state:?}"));
        inner.presences.seen.insert((watcher.to_owned(), user.to_owned()), Some(state));
    }

    /// Describes the first few watchers whose view of a user's presence is wrong.
    #[must_use]
    pub fn presence_mismatches(&self) -> Vec<String> {
        let inner = self.lock();
        let presence_mismatches =
            inner.presences.seen.iter().filter_map(|((watcher, user), seen)| {
                let expected = inner.presences.users.get(user).copied();
                let expected = expected.filter(|_| !inner.presences.strangers.contains(watcher));
                let expected = expected.unwrap_or(PresenceState::Offline);
                let received = seen.map_or("no presence".to_owned(), |seen| format!("{seen:?}"));
                let is_withheld = *seen == Some(PresenceState::Offline)
                    && !inner.presences.consenting.contains(user);
                (*seen != Some(expected) && !is_withheld)
                    .then(|| format!("{watcher} has {received} for {user}, expected {expected:?}"))
            });
        presence_mismatches.take(5).collect()
    }
}
