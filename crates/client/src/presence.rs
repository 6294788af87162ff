//! How the user wants to be seen, and whom they watch. The program says it once, the client on
//! every session.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use wire::UserId;
use wire::client::request::{PresenceChoice, Request, RequestBody};

/// Users named in one frame, so that it keeps its size whatever their ids.
const USERS_PER_FRAME: usize = 200;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Presences {
    wishes: Mutex<Wishes>,
    pub(crate) changed: Notify,
}

#[derive(Debug, Default)]
struct Wishes {
    choice: Option<PresenceChoice>,
    watched: BTreeSet<UserId>,
    /// What the edge does not know yet.
    unsaid_choice: bool,
    unsaid: BTreeSet<UserId>,
}

impl Presences {
    pub(crate) fn set(&self, choice: PresenceChoice) {
        let mut wishes = self.lock();
        (wishes.choice, wishes.unsaid_choice) = (Some(choice), true);
        self.changed.notify_one();
    }

    pub(crate) fn watch(&self, users: impl IntoIterator<Item = UserId>) {
        let mut wishes = self.lock();
        for user in users {
            wishes.watched.insert(user.clone());
            wishes.unsaid.insert(user);
        }
        self.changed.notify_one();
    }

    pub(crate) fn unwatch(&self, users: impl IntoIterator<Item = UserId>) {
        let mut wishes = self.lock();
        for user in users {
            if wishes.watched.remove(&user) {
                wishes.unsaid.insert(user);
            }
        }
        self.changed.notify_one();
    }

    /// The edge of a new session knows nothing, or what a resumed session was told.
    pub(crate) fn begin_session(&self) {
        let mut wishes = self.lock();
        wishes.unsaid_choice = wishes.choice.is_some();
        let Wishes { watched, unsaid, .. } = &mut *wishes;
        unsaid.extend(watched.iter().cloned());
    }

    /// The next frame for the edge.
    pub(crate) fn take(&self) -> Option<Request> {
        let mut wishes = self.lock();
        if let Some(choice) = wishes.choice
            && std::mem::take(&mut wishes.unsaid_choice)
        {
            return Some(Request { id: None, body: RequestBody::SetPresence(choice) });
        }
        let Wishes { watched, unsaid, .. } = &mut *wishes;
        let watches = watched.contains(unsaid.first()?);
        let alike = unsaid.iter().filter(|user| watched.contains(*user) == watches);
        let users: Vec<UserId> = alike.take(USERS_PER_FRAME).cloned().collect();
        unsaid.retain(|user| !users.contains(user));
        let body = if watches {
            RequestBody::WatchPresence(users)
        } else {
            RequestBody::UnwatchPresence(users)
        };
        Some(Request { id: None, body })
    }

    fn lock(&self) -> MutexGuard<'_, Wishes> {
        self.wishes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_session_is_told_the_last_wishes() {
        let user = |name: &str| UserId::new(name).unwrap();
        let wishes = Presences::default();
        let said = || std::iter::from_fn(|| wishes.take()).map(|request| request.body).collect();
        wishes.set(PresenceChoice::Away);
        wishes.watch([user("ann"), user("bob")]);
        wishes.unwatch([user("ann")]);
        wishes.begin_session();
        let all = vec![
            RequestBody::SetPresence(PresenceChoice::Away),
            RequestBody::UnwatchPresence(vec![user("ann")]),
            RequestBody::WatchPresence(vec![user("bob")]),
        ];
        let first: Vec<RequestBody> = said();
        assert_eq!(first, all);
        wishes.unwatch([user("bob"), user("eve")]);
        let then: Vec<RequestBody> = said();
        assert_eq!(then, [RequestBody::UnwatchPresence(vec![user("bob")])]);
    }
}
