//! Resume tickets that were used. Each is good once, and the edge that has made one remembers it
//! for as long as it would be good.

use std::collections::BTreeSet;

use auth::{RESUME_TTL_S, ResumeTicket};
use limits::ExpiringMap;
use wire::{TenantId, UserId};

/// Used tickets remembered of one user. Full: the oldest is forgotten, and none that is as old or
/// older is taken any more.
const TICKETS_PER_USER: usize = 64;
/// Users of whom something is remembered. Full: no ticket of others is taken, and they `sync`.
const USERS_MAX: usize = 1_000_000;

/// See the module.
pub(crate) struct UsedTickets(ExpiringMap<(TenantId, UserId), Used>);

impl Default for UsedTickets {
    fn default() -> Self {
        Self(ExpiringMap::new(USERS_MAX))
    }
}

#[derive(Default)]
struct Used {
    /// When each was made, and its number.
    tickets: BTreeSet<(u64, u128)>,
    /// Tickets made until then count as used.
    watermark_ms: u64,
}

impl Used {
    fn take(&mut self, ticket: (u64, u128)) -> bool {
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
    /// Uses a ticket. False when it was used before, or when that is not known any more.
    pub(crate) fn take(&self, ticket: &ResumeTicket) -> bool {
        let ResumeTicket { tenant, user, number, made_ms, .. } = ticket;
        let key = (tenant.clone(), user.clone());
        self.0.update(key, Used::default, |used| used.take((*made_ms, *number))).unwrap_or(false)
    }

    /// Forgets those that are too old to be taken.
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
    use super::*;

    fn ticket(user: &str, number: u128, made_ms: u64) -> ResumeTicket {
        let (tenant, user) = (TenantId::new("demo").unwrap(), UserId::new(user).unwrap());
        let edge = "r1/edge/1".parse().unwrap();
        ResumeTicket { tenant, user, edge, session: 1, number, made_ms }
    }

    #[test]
    fn a_ticket_is_taken_once_however_many_its_user_has_used() {
        let used = UsedTickets::default();
        let many: Vec<_> = (1..=500).map(|n| ticket("ann", n.into(), n)).collect();
        assert!(many.iter().all(|ticket| used.take(ticket)));
        assert!(!many.iter().any(|ticket| used.take(ticket)));
        assert!(used.take(&ticket("bob", 1, 1)), "another user's are their own");
        used.0.evict(|user| user.tickets.len() <= 64);
        assert!(used.0.is_empty(), "no user has more than 64 tickets stored");
    }

    #[test]
    fn what_is_too_old_to_be_taken_is_forgotten() {
        let (used, day) = (UsedTickets::default(), RESUME_TTL_S * 1_000);
        assert!(used.take(&ticket("ann", 1, 10)) && used.take(&ticket("ann", 2, 20)));
        used.evict_expired(day + 20);
        assert!(!used.take(&ticket("ann", 2, 20)));
        used.evict_expired(day + 21);
        assert!(used.0.is_empty());
    }
}
