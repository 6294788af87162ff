//! Remembers when each member's receipts last advanced. Receipts have no `ver`, so this is how a
//! client with a cursor gets those that it missed between two requests.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use wire::UserId;
use wire::limits::SIGNAL_MEMBERS;

pub(super) struct ReceiptTimes {
    /// Any member's receipts may have advanced up to this time.
    unknown_until: Option<Instant>,
    /// Starts again when it exceeds [`SIGNAL_MEMBERS`].
    by_user: BTreeMap<UserId, Instant>,
    last: Option<Instant>,
}

impl ReceiptTimes {
    /// Returns the state of a conversation that has just been loaded.
    pub(super) fn new(has_messages: bool) -> Self {
        let unknown_until = has_messages.then(Instant::now);
        Self { unknown_until, by_user: BTreeMap::new(), last: unknown_until }
    }

    pub(super) fn record(&mut self, user: &UserId, now: Instant) {
        self.last = Some(now);
        self.by_user.insert(user.clone(), now);
        if self.by_user.len() > SIGNAL_MEMBERS {
            self.by_user.clear();
            self.unknown_until = Some(now);
        }
    }

    /// Returns a lower bound on the time since the last receipt, or `None` if there is none.
    pub(super) fn age_ms(&self) -> Option<u64> {
        self.last.map(|last| u64::try_from(last.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    pub(super) fn may_have_advanced(&self, user: &UserId, within: Duration) -> bool {
        let last = self.by_user.get(user).copied().or(self.unknown_until);
        last.is_some_and(|last| last.elapsed() <= within)
    }
}
