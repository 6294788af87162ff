//! Removes an erased user's membership, messages and reactions. These are ordinary changes by
//! `erased:`, so clients and consumers need no special handling.

use std::collections::BTreeSet;

use wire::UserId;
use wire::change::{Change, Event, MembersChanged, Reactors, Revised};
use wire::command::ScrubTarget;
use wire::limits::MEMBERS_PER_CHANGE;

use super::amend::{Requester, revise};
use super::reactions::ReactionChange;
use super::targets::{MessageMeta, Targets};
use super::{Conversation, LoadedMessage};
use crate::dedupe::FORGOTTEN;
use crate::moving::DecisionContext;
use crate::projection::ChangeContent;
use crate::scrub::{Page, Scrub, request_id};

/// A step ends once it has this many changes. Each is delivered to every member.
const STEP_CHANGES: usize = 128;

impl Conversation {
    /// Returns the change that removes the erased user, or the next members of a closed group.
    pub(super) fn erased_members(
        &self,
        target: &ScrubTarget,
        barred: &[UserId],
        now_ms: u64,
    ) -> Option<MembersChanged> {
        let by = UserId::erased();
        match target {
            ScrubTarget::Contributions(user) | ScrubTarget::User(user) => {
                self.members.get(user)?;
                Some(self.with_successor(self.removal(&by, vec![user.clone()]), barred, now_ms))
            }
            ScrubTarget::Everything if self.id.kind.has_roles() && !self.members.is_empty() => {
                Some(
                    self.removal(
                        &by,
                        self.members.keys().take(MEMBERS_PER_CHANGE).cloned().collect(),
                    ),
                )
            }
            ScrubTarget::Everything
            | ScrubTarget::Superseded { .. }
            | ScrubTarget::Alias { .. } => None,
        }
    }

    /// Returns the events that undo the user's messages and reactions in a page of changes, and the
    /// `ver` up to which they cover the page.
    pub(super) fn withdrawals(
        &self,
        context: DecisionContext<'_>,
        scrub: &Scrub,
        page: &Page,
    ) -> (Vec<Event>, u64) {
        let (mut events, (mut done_ver, _)) = (Vec::new(), scrub.changes());
        let Some(user) = scrub.user() else { return (events, done_ver) };
        let (mut pins, mut seen) = (self.pins.clone(), BTreeSet::new());
        for entry in &page.entries {
            if events.len() >= STEP_CHANGES {
                break;
            }
            done_ver += 1;
            let ver = self.head_ver + 1 + events.len() as u64;
            if let ChangeContent::Message(seq) = entry.content
                && let Some((sent, message)) = page.message(seq)
                && message.sender == *user
                && !message.is_deleted()
                && seq >= self.first_seq()
            {
                events.extend(deletion(sent, ver, self.ts_ms(context), &mut pins));
            } else if let Some(seq) = scrub.reacted_seq(entry)
                && let Some(loaded) = page.annotated.get(&seq)
                && seq >= self.first_seq()
                && seen.insert(seq)
            {
                events.extend(reaction_removals(user, seq, loaded, ver).unwrap_or_default());
            }
        }
        (events, done_ver)
    }
}

fn deletion(sent: &Change, ver: u64, ts_ms: u64, pins: &mut Vec<u64>) -> Option<Event> {
    let sent = MessageMeta::from_change(sent.clone())?;
    let by =
        Requester { by: &UserId::erased(), client_msg_id: request_id(ver), fingerprint: FORGOTTEN };
    let revised = revise(ts_ms, &sent, by, None);
    let was_pinned = pins.contains(&sent.message.seq);
    pins.retain(|seq| *seq != sent.message.seq);
    Some(Event::Revised(Revised { pins: was_pinned.then(|| pins.clone()), ..revised }))
}

fn reaction_removals(
    user: &UserId,
    seq: u64,
    loaded: &LoadedMessage,
    first_ver: u64,
) -> Option<Vec<Event>> {
    let mut targets = Targets::default();
    targets.load(targets.generation(), seq, Some(user), loaded.clone());
    let target = targets.get(seq)?;
    // The user's own messages lose all reactions when they are deleted.
    let sent =
        target.meta.as_ref().filter(|it| !it.message.is_deleted() && it.message.sender != *user)?;
    let removals = (first_ver..).zip(target.reactions_of(user)?).map(|(ver, emoji)| {
        let by = Requester {
            by: &UserId::erased(),
            client_msg_id: request_id(ver),
            fingerprint: FORGOTTEN,
        };
        let change = ReactionChange::Remove(Reactors::User(user.clone()));
        change.event(target, sent, by, emoji.clone()).ok().map(Event::Reacted)
    });
    removals.collect()
}
