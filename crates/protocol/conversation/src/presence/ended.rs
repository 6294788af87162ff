//! Retains the presence settings of ended sessions until they are resumed.

use std::collections::{BTreeMap, HashMap};

use wire::UserId;
use wire::presence::DevicePresence;

use super::TenantUser;

/// Maximum number of ended sessions per user. At the limit, the user's oldest session is evicted.
const PER_USER_MAX: usize = 8;
/// Memory limit across all users. At the limit, the session that expires first is evicted, and its
/// device resumes with default settings.
const BYTES_MAX: usize = 32 * 1024 * 1024;
/// Upper estimate of the size of a session without watches.
const SESSION_BYTES: usize = 512;

/// A session's expiry time in milliseconds, and the number of its resume ticket.
type Key = (u64, u128);

/// The presence settings of ended sessions, by resume ticket.
#[derive(Debug, Default)]
pub struct EndedSessions {
    sessions: BTreeMap<Key, (TenantUser, DevicePresence)>,
    /// Each user's sessions, oldest first.
    by_user: HashMap<TenantUser, Vec<Key>>,
    bytes: usize,
}

impl EndedSessions {
    /// Retains a session until `expires_ms`, unless its device has the default settings.
    pub fn insert(
        &mut self,
        user: TenantUser,
        ticket: u128,
        mut device: DevicePresence,
        expires_ms: u64,
    ) {
        self.take(&user, ticket);
        // Long watch lists must not evict another user's invisible state.
        if self.bytes > BYTES_MAX / 2 {
            device.watches = Vec::new();
        }
        if device == DevicePresence::default() {
            return;
        }
        let keys = self.by_user.entry(user.clone()).or_default();
        keys.push((expires_ms, ticket));
        let oldest = (keys.len() > PER_USER_MAX).then(|| keys[0]);
        self.bytes += bytes_of(&device);
        self.sessions.insert((expires_ms, ticket), (user, device));
        if let Some(oldest) = oldest {
            self.remove(oldest);
        }
        self.expire(0);
    }

    /// Removes and returns the settings of the session with this ticket.
    pub fn take(&mut self, user: &TenantUser, ticket: u128) -> Option<DevicePresence> {
        let key = *self.by_user.get(user)?.iter().find(|(_, number)| *number == ticket)?;
        self.remove(key)
    }

    /// Removes all sessions of the matching users.
    pub fn forget(&mut self, matches: impl Fn(&TenantUser) -> bool) {
        let users = self.by_user.iter().filter(|(user, _)| matches(user));
        let keys: Vec<Key> = users.flat_map(|(_, keys)| keys).copied().collect();
        for key in keys {
            self.remove(key);
        }
    }

    /// Evicts expired sessions, and further sessions while the memory limit is exceeded.
    pub fn expire(&mut self, now_ms: u64) {
        while let Some((&key @ (expires_ms, _), _)) = self.sessions.first_key_value()
            && (expires_ms <= now_ms || self.bytes > BYTES_MAX)
        {
            self.remove(key);
        }
    }

    fn remove(&mut self, key: Key) -> Option<DevicePresence> {
        let (user, device) = self.sessions.remove(&key)?;
        self.bytes -= bytes_of(&device);
        let keys = self.by_user.get_mut(&user)?;
        keys.retain(|other| *other != key);
        if keys.is_empty() {
            self.by_user.remove(&user);
        }
        Some(device)
    }
}

fn bytes_of(device: &DevicePresence) -> usize {
    let watches = device.watches.iter().map(|user| size_of::<UserId>() + user.as_str().len());
    SESSION_BYTES + watches.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use wire::TenantId;
    use wire::presence::Presence;

    use super::*;

    fn user(name: &str) -> TenantUser {
        (TenantId::new("t").unwrap(), UserId::new(name).unwrap())
    }

    fn device(watches: usize) -> DevicePresence {
        DevicePresence { state: Presence::Dnd, watches: vec![user(&"x".repeat(128)).1; watches] }
    }

    #[test]
    fn a_user_with_many_sessions_evicts_only_their_own() {
        let mut ended = EndedSessions::default();
        ended.insert(user("ann"), 0, device(1), 10);
        (1..=1_000).for_each(|ticket| ended.insert(user("eve"), ticket, device(1_000), 20));
        assert_eq!((ended.take(&user("eve"), 0), ended.take(&user("eve"), 1)), (None, None));
        assert_eq!(ended.take(&user("ann"), 0), Some(device(1)));
        assert_eq!(ended.take(&user("ann"), 0), None, "once");
    }

    #[test]
    fn ended_sessions_are_bounded_in_bytes_and_in_time() {
        let mut ended = EndedSessions::default();
        (0..500).for_each(|n| ended.insert(user(&format!("u{n}")), n, device(1_000), 20));
        assert!((BYTES_MAX / 2..=BYTES_MAX).contains(&ended.bytes));
        assert_eq!(ended.sessions.len(), 500, "watches were dropped but every session was kept");
        ended.expire(20);
        assert_eq!((ended.bytes, ended.sessions.len(), ended.by_user.len()), (0, 0, 0));
    }
}
