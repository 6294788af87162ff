//! Hides the withdrawals of erased users' reactions from the readers who do not need them.
//!
//! An erasure forgets each reaction, but keeps its withdrawal to correct the counts that clients
//! have. A client that receives the message itself in the same page has no such count, unless
//! another user's reaction carries one.

use std::collections::BTreeSet;

use wire::UserId;
use wire::change::{Change, Event};
use wire::command::Delivery;

/// Replaces the needless withdrawals in a page for a client that has the changes up to `after_ver`.
pub(crate) fn hide_needless(page: &mut [Delivery], after_ver: u64) {
    let mut first_new_seq = u64::MAX;
    let mut counted = BTreeSet::new();
    for delivery in page.iter_mut().filter(|delivery| delivery.change.ver > after_ver) {
        if let Some(message) = delivery.change.event.message() {
            first_new_seq = first_new_seq.min(message.seq);
        }
        let Event::Reacted(reacted) = &delivery.change.event else { continue };
        let reaction = (reacted.seq, reacted.emoji.clone());
        let is_erased = reacted.reactor().is_some_and(UserId::is_erased);
        if is_erased && reacted.seq >= first_new_seq && !counted.contains(&reaction) {
            delivery.change = Change { event: Event::hidden(), ..*delivery.change }.into();
        } else {
            counted.insert(reaction);
        }
    }
}
