//! Keeps the session of a long poll attached after its response, so that the next poll at this edge
//! receives the receipts, typing signals and settings events from in between. Other edges
//! must query the receipts, and cannot recover typing signals.
//!
//! A parked session has ended in every other respect: it has no presence, counts against no session
//! limit and discards messages.

use std::sync::Arc;

use limits::TenantMap;
use wire::command::Actor;
use wire::limits::TYPING_MS;
use wire::{TenantId, UserId};

use super::Sessions;
use crate::client::Session;
use crate::outbox::encoded::Encoded;

/// A session ends unless the next poll arrives within this time.
const RETENTION_MS: u64 = 30_000;
/// Beyond this number, a user's oldest parked session ends.
const SESSIONS_PER_USER: usize = 4;
const USERS_MAX: usize = 8_192;

pub(super) struct Parked(TenantMap<TenantId, UserId, Vec<Entry>>);

struct Entry {
    /// Random, because the next poll may present it to another edge.
    id: u64,
    since_ms: u64,
    session: Arc<Session>,
}

impl Default for Parked {
    fn default() -> Self {
        Self(TenantMap::new(USERS_MAX))
    }
}

impl Sessions {
    /// Parks a session in place of [`Self::end`], and returns the ID for [`Self::unpark`]. If there
    /// is no room, the session ends.
    pub(crate) fn park(&self, session: &Arc<Session>) -> u64 {
        session.outbox.park();
        self.release(session);
        let (id, since_ms) = (rand::random(), self.env.now_ms());
        let key = (session.actor.tenant.clone(), session.actor.user.clone());
        let displaced = self.parked.0.update(key, Vec::new, |entries| {
            entries.push(Entry { id, since_ms, session: session.clone() });
            (entries.len() > SESSIONS_PER_USER).then(|| entries.remove(0).session)
        });
        if let Some(displaced) = displaced.unwrap_or_else(|| Some(session.clone())) {
            self.detach(&displaced);
        }
        id
    }

    /// Returns whether this edge has the user's parked session.
    pub(crate) fn is_parked(&self, actor: &Actor, id: u64) -> bool {
        let has_id = |entries: &mut Vec<Entry>| entries.iter().any(|entry| entry.id == id);
        self.parked.0.with(&actor.tenant, &actor.user, has_id).unwrap_or(false)
    }

    /// Ends a parked session of the successor's user, and returns the events that it has collected.
    pub(crate) fn unpark(&self, successor: &Session, id: u64) -> Vec<Encoded> {
        let actor = &successor.actor;
        let entry = self.parked.0.with(&actor.tenant, &actor.user, |entries| {
            entries.extract_if(.., |entry| entry.id == id).next()
        });
        let Some(Entry { since_ms, session, .. }) = entry.flatten() else { return Vec::new() };
        // After a longer gap, a typing signal may have expired.
        let events = session.outbox.take_parked(self.env.now_ms() < since_ms + TYPING_MS);
        self.detach(&session);
        events
    }

    /// Ends the parked sessions whose client has not returned.
    pub(crate) fn end_expired_parked(&self) {
        let now_ms = self.env.now_ms();
        self.end_parked(|_, since_ms| since_ms + RETENTION_MS <= now_ms);
    }

    /// Ends the parked sessions that match, given the time at which they were parked.
    pub(super) fn end_parked(&self, matches: impl Fn(&Session, u64) -> bool) {
        let mut expired = Vec::new();
        self.parked.0.evict(|entries| {
            expired.extend(entries.extract_if(.., |entry| matches(&entry.session, entry.since_ms)));
            entries.is_empty()
        });
        for entry in expired {
            self.detach(&entry.session);
        }
    }
}
