//! The user's chosen presence and the set of watched users. The application sets them once, and the
//! client resends them on every session.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::sync::Notify;
use wire::UserId;
use wire::client::request::{PresenceChoice, Request, RequestBody};

/// Maximum number of users per frame, so that a frame stays within the size limit even with the
/// longest ids.
const USERS_PER_FRAME: usize = 200;

/// Presence state shared between the client handle and the connection task.
#[derive(Debug, Default)]
pub(crate) struct Presences {
    desired: Mutex<DesiredPresence>,
    pub(crate) changed: Notify,
}

#[derive(Debug, Default)]
struct DesiredPresence {
    choice: Option<PresenceChoice>,
    watched: BTreeSet<UserId>,
    /// Whether the choice has yet to be sent to the edge. `unsent` tracks the same for watched
    /// users.
    unsent_choice: bool,
    unsent: BTreeSet<UserId>,
}

impl Presences {
    pub(crate) fn set(&self, choice: PresenceChoice) {
        let mut desired = self.desired.lock();
        (desired.choice, desired.unsent_choice) = (Some(choice), true);
        self.changed.notify_one();
    }

    pub(crate) fn watch(&self, users: impl IntoIterator<Item = UserId>) {
        let mut desired = self.desired.lock();
        for user in users {
            desired.watched.insert(user.clone());
            desired.unsent.insert(user);
        }
        self.changed.notify_one();
    }

    pub(crate) fn unwatch(&self, users: impl IntoIterator<Item = UserId>) {
        let mut desired = self.desired.lock();
        for user in users {
            if desired.watched.remove(&user) {
                desired.unsent.insert(user);
            }
        }
        self.changed.notify_one();
    }

    /// Marks everything as unsent. A new session's edge has either no state or only that of the
    /// resumed session.
    pub(crate) fn begin_session(&self) {
        let mut desired = self.desired.lock();
        desired.unsent_choice = desired.choice.is_some();
        let DesiredPresence { watched, unsent, .. } = &mut *desired;
        unsent.extend(watched.iter().cloned());
    }

    /// Returns the next frame to send to the edge, if any.
    pub(crate) fn next_request(&self) -> Option<Request> {
        let mut desired = self.desired.lock();
        if let Some(choice) = desired.choice
            && std::mem::take(&mut desired.unsent_choice)
        {
            return Some(Request { id: None, body: RequestBody::SetPresence(choice) });
        }
        let DesiredPresence { watched, unsent, .. } = &mut *desired;
        let is_watched = watched.contains(unsent.first()?);
        let same_kind = unsent.iter().filter(|user| watched.contains(*user) == is_watched);
        let users: Vec<UserId> = same_kind.take(USERS_PER_FRAME).cloned().collect();
        unsent.retain(|user| !users.contains(user));
        let body = if is_watched {
            RequestBody::WatchPresence(users)
        } else {
            RequestBody::UnwatchPresence(users)
        };
        Some(Request { id: None, body })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_presence_state_is_sent_on_every_session() {
        let user = |name: &str| UserId::new(name).unwrap();
        let desired = Presences::default();
        let drain_requests =
            || std::iter::from_fn(|| desired.next_request()).map(|request| request.body).collect();
        desired.set(PresenceChoice::Away);
        desired.watch([user("ann"), user("bob")]);
        desired.unwatch([user("ann")]);
        desired.begin_session();
        let all = vec![
            RequestBody::SetPresence(PresenceChoice::Away),
            RequestBody::UnwatchPresence(vec![user("ann")]),
            RequestBody::WatchPresence(vec![user("bob")]),
        ];
        let first: Vec<RequestBody> = drain_requests();
        assert_eq!(first, all);
        desired.unwatch([user("bob"), user("eve")]);
        let second: Vec<RequestBody> = drain_requests();
        assert_eq!(second, [RequestBody::UnwatchPresence(vec![user("bob")])]);
    }
}
