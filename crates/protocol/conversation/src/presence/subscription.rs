//! A node's subscriptions at a presence hub. All subscriptions are resent on a new stream, so no
//! state stays missing after a disconnect.

use std::collections::{BTreeMap, HashMap};

use wire::stream::{PRESENCE_USERS_PER_FRAME, ToPresenceHub};

use super::TenantUser;

/// The users that a node watches at one hub, and the numbers that identify them on the stream.
#[derive(Debug, Default)]
pub struct Subscription {
    numbers: HashMap<TenantUser, u32>,
    users: BTreeMap<u32, TenantUser>,
    /// The first number that has not been sent to the hub yet.
    first_unsent: u32,
    unwatched: Vec<u32>,
    /// The next number to assign. Numbers are never reused on a stream.
    next: u32,
}

impl Subscription {
    pub fn watch(&mut self, user: TenantUser) {
        if !self.numbers.contains_key(&user) {
            self.numbers.insert(user.clone(), self.next);
            self.users.insert(self.next, user);
            self.next += 1;
        }
    }

    pub fn unwatch(&mut self, user: &TenantUser) {
        let Some(number) = self.numbers.remove(user) else { return };
        self.users.remove(&number);
        if number < self.first_unsent {
            self.unwatched.push(number);
        }
    }

    /// Unwatches the users that match, and returns them.
    pub fn unwatch_if(&mut self, matches: impl Fn(&TenantUser) -> bool) -> Vec<TenantUser> {
        let users: Vec<_> = self.users.values().filter(|user| matches(user)).cloned().collect();
        users.iter().for_each(|user| self.unwatch(user));
        users
    }

    /// Renumbers the users for a new stream, so that all subscriptions are sent again.
    pub fn begin_stream(&mut self) {
        self.unwatched.clear();
        let users = std::mem::take(&mut self.users).into_values();
        self.users = (0..).zip(users).collect();
        self.numbers = self.users.iter().map(|(number, user)| (user.clone(), *number)).collect();
        (self.first_unsent, self.next) = (0, u32::try_from(self.users.len()).unwrap_or(u32::MAX));
    }

    /// Returns the user with this number, or `None` if the user is no longer watched.
    #[must_use]
    pub fn user(&self, number: u32) -> Option<&TenantUser> {
        self.users.get(&number)
    }

    /// Returns the next frame to send, or `None` if the hub is up to date.
    pub fn next_frame(&mut self) -> Option<ToPresenceHub> {
        if !self.unwatched.is_empty() {
            let remaining = self.unwatched.len().saturating_sub(PRESENCE_USERS_PER_FRAME);
            return Some(ToPresenceHub::Unwatch { users: self.unwatched.split_off(remaining) });
        }
        let new = self.users.range(self.first_unsent..).take(PRESENCE_USERS_PER_FRAME);
        let users: Vec<_> = new.map(|(number, user)| (*number, user.clone())).collect();
        self.first_unsent = users.last()?.0 + 1;
        Some(ToPresenceHub::Watch { users })
    }
}

#[cfg(test)]
mod tests {
    use wire::{TenantId, UserId};

    use super::*;

    fn user(n: usize) -> TenantUser {
        (TenantId::new("t").unwrap(), UserId::new(n.to_string()).unwrap())
    }

    #[test]
    fn numbers_are_not_reused_on_a_stream_and_a_new_stream_resubscribes_to_all_users() {
        let mut subscription = Subscription::default();
        (0..3).for_each(|n| subscription.watch(user(n)));
        subscription.unwatch(&user(1));
        let watch = |users: &[(u32, usize)]| {
            let users = users.iter().map(|(number, n)| (*number, user(*n))).collect();
            Some(ToPresenceHub::Watch { users })
        };
        assert_eq!(subscription.next_frame(), watch(&[(0, 0), (2, 2)]));
        assert_eq!(subscription.next_frame(), None);
        subscription.unwatch(&user(2));
        subscription.watch(user(3));
        assert_eq!(subscription.next_frame(), Some(ToPresenceHub::Unwatch { users: vec![2] }));
        assert_eq!(subscription.next_frame(), watch(&[(3, 3)]));
        assert_eq!((subscription.user(2), subscription.user(3)), (None, Some(&user(3))));
        subscription.begin_stream();
        assert_eq!(subscription.next_frame(), watch(&[(0, 0), (1, 3)]));
        assert_eq!(subscription.next_frame(), None);
    }

    #[test]
    fn a_large_subscription_is_split_into_several_frames() {
        let mut subscription = Subscription::default();
        (0..PRESENCE_USERS_PER_FRAME + 1).for_each(|n| subscription.watch(user(n)));
        let frames: Vec<_> = std::iter::from_fn(|| subscription.next_frame()).collect();
        assert_eq!(frames.len(), 2);
    }
}
