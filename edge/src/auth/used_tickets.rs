//! Replay protection for resume tickets. A ticket can be used once, and the issuing edge remembers
//! a used ticket until it expires.

use std::collections::BTreeSet;

use auth::{RESUME_TTL_S, ResumeTicket};
use limits::TenantMap;
use wire::{Subject, TenantId};

/// Maximum number of used tickets stored per user. Beyond it the oldest is dropped, and all tickets
/// of that age or older are rejected.
const TICKETS_PER_USER: usize = 64;
/// Maximum number of tracked users. Beyond a tenant's share, the tickets of its other users are
/// rejected, and their clients fall back to `sync`.
const USERS_MAX: usize = 1_000_000;

/// Keyed by subject, because an entry outlives the user's sessions.
pub(crate) struct UsedTickets(TenantMap<TenantId, Subject, Used>);

impl Default for UsedTickets {
    fn default() -> Self {
        Self(TenantMap::new(USERS_MAX))
    }
}

#[derive(Default)]
struct Used {
    /// The issue time and number of each used ticket.
    tickets: BTreeSet<(u64, u128)>,
    /// Tickets issued at or before this time count as used.
    watermark_ms: u64,
}

impl Used {
    fn redeem(&mut self, ticket: (u64, u128)) -> bool {
        if ticket.0 <= self.watermark_ms || !self.tickets.insert(ticket) {
            return false;
        }
        if self.tickets.len() > TICKETS_PER_USER
            && let Some((made_ms, _)) = self.tickets.pop_first()
        {
            self.watermark_ms = made_ms;
        }
        true
    }
}

impl UsedTickets {
    /// Marks a ticket as used. Returns false if it was, or may have been, used before.
    pub(crate) fn redeem(&self, ticket: &ResumeTicket) -> bool {
        let ResumeTicket { tenant, user, id: number, issued_ms: made_ms, .. } = ticket;
        let key = (tenant.clone(), Subject::of(tenant, user));
        self.0.update(key, Used::default, |used| used.redeem((*made_ms, *number))).unwrap_or(false)
    }

    pub(crate) fn evict_expired(&self, now_ms: u64) {
        let oldest = now_ms.saturating_sub(RESUME_TTL_S * 1_000);
        self.0.evict(|used| {
            used.tickets = used.tickets.split_off(&(oldest, 0));
            used.tickets.is_empty() && used.watermark_ms <= oldest
        });
    }
}

#[cfg(test)]
mod tests {
    use wire::UserId;

    use super::*;

    fn ticket(user: &str, number: u128, made_ms: u64) -> ResumeTicket {
        let (tenant, user) = (TenantId::new("demo").unwrap(), UserId::new(user).unwrap());
        let edge = "r1/edge/1".parse().unwrap();
        ResumeTicket { tenant, user, edge, session: 1, id: number, issued_ms: made_ms }
    }

    #[test]
    fn a_ticket_is_accepted_once_even_after_it_is_dropped_from_the_table() {
        let used = UsedTickets::default();
        let many: Vec<_> = (1..=500).map(|n| ticket("ann", n.into(), n)).collect();
        assert!(many.iter().all(|ticket| used.redeem(ticket)));
        assert!(!many.iter().any(|ticket| used.redeem(ticket)));
        assert!(used.redeem(&ticket("bob", 1, 1)), "users are tracked separately");
        used.0.evict(|user| user.tickets.len() <= 64);
        assert!(used.0.is_empty(), "no user has more than 64 tickets stored");
    }

    #[test]
    fn expired_tickets_are_evicted() {
        let (used, day) = (UsedTickets::default(), RESUME_TTL_S * 1_000);
        assert!(used.redeem(&ticket("ann", 1, 10)) && used.redeem(&ticket("ann", 2, 20)));
        used.evict_expired(day + 20);
        assert!(!used.redeem(&ticket("ann", 2, 20)));
        used.evict_expired(day + 21);
        assert!(used.0.is_empty());
    }
}
