//! When those who watch a conversation are told of receipts.
//!
//! Each receipt goes to each member, so in a large conversation there could be more of them than
//! messages. A conversation has a budget for each interval. Within it they are told at once; later
//! ones wait, of each user the highest, and those who wait longest are told first.

use std::collections::{BTreeMap, HashMap, VecDeque};

use wire::limits::GROUP_MEMBERS;
use wire::signal::{Signal, SignalDelivery};
use wire::{ConversationId, UserId};

/// Events to sessions for each conversation and interval: receipts times those who are told.
const EVENTS_PER_INTERVAL: usize = 1_000;
/// Receipts of one conversation that wait: all that a group can have. More are not told.
const WAITING_MAX: usize = 2 * GROUP_MEMBERS;

/// See the module. Its driver calls [`Announcer::next_interval`] as long as it is in use.
#[derive(Debug, Default)]
pub struct Announcer {
    conversations: HashMap<ConversationId, Budget>,
}

/// Of one conversation.
#[derive(Debug, Default)]
struct Budget {
    /// Events of this interval.
    spent: usize,
    /// By user, and whether they have read it.
    waiting: BTreeMap<(UserId, bool), (SignalDelivery, usize)>,
    order: VecDeque<(UserId, bool)>,
}

impl Announcer {
    /// Takes a receipt that so many users are to hear of. Returns it when it is told now.
    pub fn announce(
        &mut self,
        signalled: SignalDelivery,
        audience: usize,
    ) -> Option<SignalDelivery> {
        let Signal::Receipt { read, .. } = signalled.signal else { return Some(signalled) };
        let budget = self.conversations.entry(signalled.conversation).or_default();
        if budget.order.is_empty() && budget.spent < EVENTS_PER_INTERVAL {
            budget.spent += audience;
            return Some(signalled);
        }
        let key = (signalled.user.clone(), read);
        if budget.waiting.len() >= WAITING_MAX && !budget.waiting.contains_key(&key) {
            return None;
        }
        if budget.waiting.insert(key.clone(), (signalled, audience)).is_none() {
            budget.order.push_back(key);
        }
        None
    }

    /// Whether there is anything to do at the end of the interval.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        !self.conversations.is_empty()
    }

    /// Begins an interval. Returns what is told now.
    pub fn next_interval(&mut self) -> Vec<SignalDelivery> {
        let mut told = Vec::new();
        self.conversations.retain(|_, budget| {
            budget.spent = 0;
            while budget.spent < EVENTS_PER_INTERVAL
                && let Some(first) = budget.order.pop_front()
            {
                let (signalled, audience) =
                    budget.waiting.remove(&first).expect("what is in order waits");
                budget.spent += audience;
                told.push(signalled);
            }
            budget.spent > 0
        });
        told
    }
}
