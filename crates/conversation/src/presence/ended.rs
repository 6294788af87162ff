//! What the devices of ended sessions had set, until a resume asks for it.

use std::collections::{BTreeMap, HashMap};

use wire::UserId;
use wire::presence::DevicePresence;

use super::TenantUser;

/// Sessions of one user. Full: their oldest is forgotten.
const PER_USER_MAX: usize = 8;
/// Of all users. Full: the one that expires first is forgotten, and its device starts as a new one.
const BYTES_MAX: usize = 32 * 1024 * 1024;
/// An upper estimate of a session without watches.
const SESSION_BYTES: usize = 512;

/// When it expires, milliseconds, and the number of its resume ticket.
type Key = (u64, u128);

/// See the module.
#[derive(Debug, Default)]
pub struct EndedSessions {
    sessions: BTreeMap<Key, (TenantUser, DevicePresence)>,
    /// Oldest first.
    by_user: HashMap<TenantUser, Vec<Key>>,
    bytes: usize,
}

impl EndedSessions {
    /// Remembers a session until `expires_ms`, if its device had set anything.
    pub fn keep(
        &mut self,
        user: TenantUser,
        ticket: u128,
        mut device: DevicePresence,
        expires_ms: u64,
    ) {
        self.take(&user, ticket);
        // Long lists of watches must not push out that somebody is invisible.
        if self.bytes > BYTES_MAX / 2 {
            device.watches = Vec::new();
        }
        if device == DevicePresence::default() {
            return;
        }
        let theirs = self.by_user.entry(user.clone()).or_default();
        theirs.push((expires_ms, ticket));
        let oldest = (theirs.len() > PER_USER_MAX).then(|| theirs[0]);
        self.bytes += bytes_of(&device);
        self.sessions.insert((expires_ms, ticket), (user, device));
        if let Some(oldest) = oldest {
            self.remove(oldest);
        }
        self.expire(0);
    }

    /// Takes out what the session of this ticket had set.
    pub fn take(&mut self, user: &TenantUser, ticket: u128) -> Option<DevicePresence> {
        let key = *self.by_user.get(user)?.iter().find(|(_, number)| *number == ticket)?;
        self.remove(key)
    }

    /// Forgets what is too old, and what has no room.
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
        let theirs = self.by_user.get_mut(&user)?;
        theirs.retain(|other| *other != key);
        if theirs.is_empty() {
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
    fn a_user_with_sessions_without_end_pushes_out_only_their_own() {
        let mut ended = EndedSessions::default();
        ended.keep(user("ann"), 0, device(1), 10);
        (1..=1_000).for_each(|ticket| ended.keep(user("eve"), ticket, device(1_000), 20));
        assert_eq!((ended.take(&user("eve"), 0), ended.take(&user("eve"), 1)), (None, None));
        assert_eq!(ended.take(&user("ann"), 0), Some(device(1)));
        assert_eq!(ended.take(&user("ann"), 0), None, "once");
    }

    #[test]
    fn ended_sessions_are_bounded_in_bytes_and_in_time() {
        let mut ended = EndedSessions::default();
        (0..500).for_each(|n| ended.keep(user(&format!("u{n}")), n, device(1_000), 20));
        assert!((BYTES_MAX / 2..=BYTES_MAX).contains(&ended.bytes));
        assert_eq!(ended.sessions.len(), 500, "watches went, and no state");
        ended.expire(20);
        assert_eq!((ended.bytes, ended.sessions.len(), ended.by_user.len()), (0, 0, 0));
    }
}
