//! Fixtures for the unit tests.

use topology::World;
use wire::{ConversationId, UserId};

use crate::schedule::Candidate;

pub(crate) fn user(name: &str) -> UserId {
    name.parse().unwrap()
}

pub(crate) fn conversation(number: usize) -> ConversationId {
    let (tenant, other) = ("demo".parse().unwrap(), user(&format!("u{number}")));
    World::default_world().direct_id(&tenant, &user("ann"), &other).unwrap()
}

pub(crate) fn candidate(seq: u64, sender: &str, mentions: &[&str]) -> Candidate {
    let mentions = mentions.iter().map(|it| user(it)).collect();
    Candidate {
        seq,
        sender: user(sender),
        mentions,
        keeps_cursor: false,
        thread: None,
        hides_mentions: false,
        added_by: None,
        is_followed: false,
    }
}
