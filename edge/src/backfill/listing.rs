//! Lists the conversations of a session, so that its client can find those in which it has missed
//! messages without naming each of them.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use wire::client::event::{Listing, SyncDonePayload};
use wire::{ConversationId, ConversationKind};

use super::Backfills;
use crate::client::Session;

impl Backfills {
    /// Adds the user's conversations that are not in `named` to a `sync.done`. Sends no query.
    pub(crate) fn list(
        &self,
        session: &Session,
        named: &BTreeSet<ConversationId>,
        done: &mut SyncDonePayload,
    ) {
        let partial = !session.is_listed.load(Ordering::Acquire);
        let left = session.history_access.listed_left.get().filter(|_| !partial).cloned();
        let mut listing = Listing { partial, left, ..Listing::default() };
        for id in session.attached() {
            if id.kind == ConversationKind::User || named.contains(&id) {
                continue;
            }
            let head = self.route.interest(&id, |interest| interest.head_for(session, &id));
            done.unknown.insert(id, head.map_or(0, |head| head.seq));
            listing.vers.extend(head.map(|head| (id, head.ver)));
            listing.pending.extend(head.is_none().then_some(id));
            listing.joined_seqs.extend(session.history_access.joined_seq(&id).map(|seq| (id, seq)));
        }
        done.listing = Some(listing);
    }
}
