//! Checks that edits, deletions and reactions are consistent, and computes their effect on what
//! readers see.

use std::collections::{BTreeMap, BTreeSet};

use wire::change::{Change, Event};
use wire::message::Message;

/// Describes the first inconsistent change: one that modifies a deleted message or has a wrong
/// reaction count.
pub(super) fn check(log: &[Change]) -> Option<String> {
    let mut deleted = BTreeSet::new();
    let mut reactors: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for change in log {
        let location = || format!("{} at ver {}", change.conversation, change.ver);
        let seq = match &change.event {
            Event::Revised(revised) => revised.message.seq,
            Event::Reacted(reacted) => reacted.seq,
            _ => continue,
        };
        if deleted.contains(&seq) {
            return Some(format!("{} changes seq {seq}, which was deleted", location()));
        }
        match &change.event {
            Event::Revised(revised) if revised.message.is_deleted() => {
                deleted.insert(seq);
            }
            Event::Reacted(reacted) => {
                let users = reactors.entry((seq, &reacted.emoji)).or_default();
                match reacted.reactor() {
                    Some(user) if reacted.active => _ = users.insert(user),
                    Some(user) => _ = users.remove(user),
                    None => users.clear(),
                }
                if users.len() != reacted.count as usize {
                    let (count, expected) = (reacted.count, users.len());
                    return Some(format!(
                        "{} has {count} reactions to seq {seq}, expected {expected}",
                        location()
                    ));
                }
            }
            _ => {}
        }
    }
    None
}

/// Returns the log as readers see it, with each message's content replaced by its latest revision.
pub(super) fn as_read(mut log: Vec<Change>) -> Vec<Change> {
    let mut latest: BTreeMap<u64, Message> = BTreeMap::new();
    for change in log.iter_mut().rev() {
        match &mut change.event {
            Event::Revised(revised) => {
                let message = &mut revised.message;
                message.draft = latest.entry(message.seq).or_insert(message.clone()).draft.clone();
            }
            Event::Message(message) => {
                if let Some(latest) = latest.remove(&message.seq) {
                    *message = latest;
                }
            }
            _ => {}
        }
    }
    log
}
