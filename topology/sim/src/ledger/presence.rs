//! Tracks the presence that each user has set and the presence that each watcher has received.

use std::collections::BTreeMap;

use wire::client::event::PresenceState;

use super::Ledger;

#[derive(Default)]
pub(super) struct Presences {
    /// The state that each user should appear to have.
    users: BTreeMap<String, PresenceState>,
    /// The state that each watcher has received for each user in its current session, if any.
    seen: BTreeMap<(String, String), Option<PresenceState>>,
}

impl Ledger {
    /// Records the presence that a user has set, which applies at every edge.
    pub fn is_present(&self, user: &str, state: PresenceState, now_ms: u64) {
        let mut inner = self.lock();
        inner.note(now_ms, user, &format!("is {state:?}"));
        inner.presences.users.insert(user.to_owned(), state);
    }

    /// Records that a watcher subscribed to the presence of `users` in a new session.
    pub fn watches_presence<'a>(&self, watcher: &str, users: impl IntoIterator<Item = &'a str>) {
        let mut inner = self.lock();
        for user in users {
            inner.presences.seen.insert((watcher.to_owned(), user.to_owned()), None);
        }
    }

    /// Records a presence update that a watcher received.
    pub fn sees(&self, watcher: &str, user: &str, state: PresenceState, now_ms: u64) {
        let mut inner = self.lock();
        inner.note(now_ms, watcher, &format!("sees {user} {state:?}"));
        inner.presences.seen.insert((watcher.to_owned(), user.to_owned()), Some(state));
    }

    /// Describes the first few watchers whose view of a user's presence is wrong.
    #[must_use]
    pub fn presence_mismatches(&self) -> Vec<String> {
        let inner = self.lock();
        let presence_mismatches =
            inner.presences.seen.iter().filter_map(|((watcher, user), seen)| {
                let is = inner.presences.users.get(user).copied();
                let is = is.unwrap_or(PresenceState::Offline);
                let sees = seen.map_or("nothing".to_owned(), |seen| format!("{seen:?}"));
                (*seen != Some(is)).then(|| format!("{watcher} sees of {user} {sees}, not {is:?}"))
            });
        presence_mismatches.take(5).collect()
    }
}
