//! Checks that edits, deletions and reactions are consistent, and computes their effect on what
//! readers see.

use std::collections::{BTreeMap, BTreeSet};

use wire::change::{Change, Event};
use wire::command::MessageAnnotations;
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

/// Describes the first message for which history shows other reactions than the log contains.
pub(super) fn check_shown(log: &[Change], shown: &[MessageAnnotations]) -> Option<String> {
    let mut logged: BTreeMap<u64, BTreeMap<&str, u32>> = BTreeMap::new();
    for change in log {
        if let Event::Reacted(reacted) = &change.event {
            let counts = logged.entry(reacted.seq).or_default();
            counts.insert(&reacted.emoji, reacted.count);
            counts.retain(|_, count| *count > 0);
        }
    }
    log.iter().find_map(|change| {
        let seq = change.event.message().filter(|message| !message.is_deleted())?.seq;
        let reactions = shown.iter().filter(|it| it.seq == seq).flat_map(|it| &it.reactions);
        let found: BTreeMap<_, _> = reactions.map(|it| (it.emoji.as_str(), it.count)).collect();
        let (id, expected) = (change.conversation, logged.remove(&seq).unwrap_or_default());
        (found != expected)
            .then(|| format!("{id} shows {found:?} at seq {seq}, expected {expected:?}"))
    })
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
