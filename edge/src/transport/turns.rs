//! Large frames of one user's sessions take turns, those that are read and those that are written.
//!
//! The runtime is fair to tasks, and each session is one. So a user with 200 sessions would get 200
//! times the share of a user with one. Here each large frame reserves time in its user's name
//! (virtual scheduling, ITU-T I.371), and its session waits for that. Nothing is dropped.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use wire::command::Actor;
use wire::{TenantId, UserId};

/// A smaller frame costs less than its system call. It is not counted and never waits.
pub(crate) const LARGE_BYTES: usize = 4 * 1024;
/// How much a user may have at once, as time at their pace.
const BURST: Duration = Duration::from_millis(8);

/// For each user with recent large frames, when their last turn ends.
#[derive(Default)]
pub(crate) struct Turns(Mutex<HashMap<(TenantId, UserId), Instant>>);

impl Turns {
    /// Reserves the next turn of a user. Returns when it begins, unless that is now.
    pub(crate) fn reserve(
        &self,
        actor: &Actor,
        bytes: usize,
        bytes_per_second: u64,
    ) -> Option<Instant> {
        let now = Instant::now();
        let mut users = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let ends = users.entry((actor.tenant.clone(), actor.user.clone())).or_insert(now);
        let begins = (*ends).max(now);
        *ends = begins + Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64);
        (begins > now + BURST).then(|| begins - BURST)
    }

    /// Forgets the users whose turns have ended.
    pub(crate) fn tidy(&self) {
        let now = Instant::now();
        let mut users = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        users.retain(|_, ends| *ends > now);
        users.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn after_a_burst_a_user_waits_in_order_and_nobody_else_does() {
        let turns = Turns::default();
        let reserve = |user: &str| {
            let (tenant, user) = (TenantId::new("t").unwrap(), UserId::new(user).unwrap());
            turns.reserve(&Actor { tenant, user, device: None }, 1_000, 1_000_000)
        };
        let after = |ms| Some(Instant::now() + Duration::from_millis(ms));
        assert!((0..9).all(|_| reserve("ann").is_none()));
        assert_eq!([reserve("ann"), reserve("ann"), reserve("bob")], [after(1), after(2), None]);
        tokio::time::advance(Duration::from_millis(11)).await;
        turns.tidy();
        assert!(turns.0.lock().unwrap().is_empty());
    }
}
