//! Rate-limits the receipts sent to a conversation's watchers.
//!
//! Every receipt goes to every member, so in a large conversation receipts could outnumber
//! messages. Each conversation therefore has a budget per interval. Receipts within the budget are
//! sent immediately. Later ones are queued, keeping only the highest per user, and the users who
//! have waited longest are sent first.

use std::collections::{BTreeMap, HashMap, VecDeque};

use wire::limits::GROUP_MEMBERS;
use wire::signal::{Signal, SignalDelivery};
use wire::{ConversationId, UserId};

/// Budget of events per conversation and interval, counted as receipts times recipients.
const EVENTS_PER_INTERVAL: usize = 1_000;
/// Maximum number of queued receipts per conversation, which is enough for a full group. Further
/// receipts are not announced.
const WAITING_MAX: usize = 2 * GROUP_MEMBERS;

/// The rate limiter for receipt announcements. The driver calls [`Announcer::next_interval`]
/// periodically while it is in use.
#[derive(Debug, Default)]
pub struct Announcer {
    conversations: HashMap<ConversationId, Budget>,
}

/// The budget and queued receipts of one conversation.
#[derive(Debug, Default)]
struct Budget {
    /// Number of events sent in the current interval.
    spent: usize,
    /// Queued receipts with their audience size, keyed by user and by whether they are read
    /// receipts.
    waiting: BTreeMap<(UserId, bool), (SignalDelivery, usize)>,
    order: VecDeque<(UserId, bool)>,
}

impl Announcer {
    /// Submits a receipt for `audience` recipients. Returns it if it should be sent immediately.
    pub fn announce(
        &mut self,
        delivery: SignalDelivery,
        audience: usize,
    ) -> Option<SignalDelivery> {
        let Signal::Receipt { read, .. } = delivery.signal else { return Some(delivery) };
        let budget = self.conversations.entry(delivery.conversation).or_default();
        if budget.order.is_empty() && budget.spent < EVENTS_PER_INTERVAL {
            budget.spent += audience;
            return Some(delivery);
        }
        let key = (delivery.user.clone(), read);
        if budget.waiting.len() >= WAITING_MAX && !budget.waiting.contains_key(&key) {
            return None;
        }
        if budget.waiting.insert(key.clone(), (delivery, audience)).is_none() {
            budget.order.push_back(key);
        }
        None
    }

    /// Returns whether there is work to do at the end of the interval.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        !self.conversations.is_empty()
    }

    /// Starts a new interval. Returns the queued receipts to send now.
    pub fn next_interval(&mut self) -> Vec<SignalDelivery> {
        let mut announcements = Vec::new();
        self.conversations.retain(|_, budget| {
            budget.spent = 0;
            while budget.spent < EVENTS_PER_INTERVAL
                && let Some(first) = budget.order.pop_front()
            {
                let (delivery, audience) = budget
                    .waiting
                    .remove(&first)
                    .expect("every key in `order` is also in `waiting`");
                budget.spent += audience;
                announcements.push(delivery);
            }
            budget.spent > 0
        });
        announcements
    }
}
