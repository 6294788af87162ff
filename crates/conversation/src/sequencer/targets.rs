//! What is at hand of messages that others change: edits, reactions, replies in a thread.
//!
//! A message is read from the projections when the first change of it is asked for, and kept up to
//! date from then on. So a decision never waits for the projections of the changes before it.

use std::collections::{BTreeMap, BTreeSet};

use crate::redact::without_text;
use smol_str::SmolStr;
use wire::change::{Change, Reacted, Recorded, Revised};
use wire::message::Message;
use wire::{Epoch, UserId};

use crate::dedupe::fingerprint_of_message;

/// Messages at hand for each conversation. More are forgotten once they are projected.
const TARGETS_MAX: usize = 64;
/// An upper estimate of a message at hand or an attachment, and of one user's reactions to it, bytes.
const TARGET_BYTES: usize = 640;
const REACTOR_BYTES: usize = 160;

/// A message as the projections show it, for a decision about it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadedMessage {
    /// The message; none when there is none.
    pub change: Option<Recorded>,
    /// Users by reaction.
    pub reactions: Vec<(SmolStr, u32)>,
    /// The reactions of the user who was asked about.
    pub of_user: Vec<SmolStr>,
    /// Replies in its thread.
    pub replies: u32,
}

/// A message that is being changed.
#[derive(Clone, Debug)]
pub(super) struct Target {
    /// When and where it was sent; none when there is no such message.
    pub(super) sent: Option<Sent>,
    pub(super) reactions: BTreeMap<SmolStr, u32>,
    /// Of the users who were asked about.
    by: BTreeMap<UserId, BTreeSet<SmolStr>>,
    pub(super) replies: u32,
    /// The last change of it.
    touched_ver: u64,
}

/// A message without its text. The attachments stay: an edit keeps them, a deletion names them.
#[derive(Clone, Debug)]
pub(super) struct Sent {
    pub(super) ver: u64,
    pub(super) epoch: Epoch,
    pub(super) ts_ms: u64,
    pub(super) message: Message,
    /// Of the draft as it was sent.
    pub(super) fingerprint: u64,
}

impl Target {
    /// Whether this user's reactions are at hand.
    pub(super) fn knows(&self, user: &UserId) -> bool {
        self.by.contains_key(user)
    }

    /// Whether the user reacts so; none when their reactions are not at hand.
    pub(super) fn reacts(&self, user: &UserId, emoji: &SmolStr) -> Option<bool> {
        self.by.get(user).map(|of_user| of_user.contains(emoji))
    }
}

/// The messages at hand of one conversation.
#[derive(Clone, Debug, Default)]
pub(super) struct Targets {
    known: BTreeMap<u64, Target>,
    /// Grows when something is forgotten. What was read before that may be older than what was
    /// forgotten, and does not count.
    generation: u64,
}

impl Targets {
    pub(super) fn get(&self, seq: u64) -> Option<&Target> {
        self.known.get(&seq)
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Takes what was read of a message. The read began in `generation`, when all changes of the
    /// message that were not at hand were projected.
    pub(super) fn load(
        &mut self,
        generation: u64,
        seq: u64,
        user: Option<&UserId>,
        loaded: LoadedMessage,
    ) {
        if generation != self.generation {
            return;
        }
        let LoadedMessage { change, reactions, of_user, replies } = loaded;
        let target = self.known.entry(seq).or_insert_with(|| Target {
            sent: change.map(Recorded::into_change).and_then(Sent::of),
            reactions: reactions.into_iter().collect(),
            by: BTreeMap::new(),
            replies,
            touched_ver: 0,
        });
        if let Some(user) = user {
            // Were they there, they would be newer.
            target.by.entry(user.clone()).or_insert_with(|| of_user.into_iter().collect());
        }
    }

    /// Forgets messages over the bound of which everything is projected, the changes up to
    /// `projected_ver`.
    pub(super) fn forget(&mut self, projected_ver: u64) {
        if self.known.len() <= TARGETS_MAX && self.reactors() <= TARGETS_MAX * TARGETS_MAX {
            return;
        }
        let before = self.known.len();
        self.known.retain(|_, target| target.touched_ver > projected_ver);
        self.generation += u64::from(self.known.len() < before);
    }

    fn reactors(&self) -> usize {
        self.known.values().map(|target| target.by.len()).sum()
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        let sent = self.known.values().filter_map(|target| target.sent.as_ref());
        let attachments: usize = sent.map(|sent| sent.message.draft.attachments.len()).sum();
        (self.known.len() + attachments) * TARGET_BYTES + self.reactors() * REACTOR_BYTES
    }

    pub(super) fn revised(&mut self, change: &Change, revised: &Revised) {
        let Some(target) = self.known.get_mut(&revised.message.seq) else { return };
        target.touched_ver = change.ver;
        if revised.message.is_deleted() {
            target.reactions.clear();
            target.by.values_mut().for_each(BTreeSet::clear);
        }
        if let Some(sent) = &mut target.sent {
            sent.message = without_text(revised.message.clone());
        }
    }

    pub(super) fn reacted(&mut self, change: &Change, reacted: &Reacted) {
        let Some(target) = self.known.get_mut(&reacted.seq) else { return };
        target.touched_ver = change.ver;
        let emoji = reacted.emoji.clone();
        if reacted.count == 0 {
            target.reactions.remove(&emoji);
        } else {
            target.reactions.insert(emoji.clone(), reacted.count);
        }
        if let Some(of_user) = target.by.get_mut(&reacted.by) {
            if reacted.active {
                of_user.insert(emoji)
            } else {
                of_user.remove(&emoji)
            };
        }
    }

    /// A reply in the thread that this message started.
    pub(super) fn replied(&mut self, change: &Change, root: u64, reply_no: u32) {
        let Some(target) = self.known.get_mut(&root) else { return };
        (target.touched_ver, target.replies) = (change.ver, reply_no);
    }
}

impl Sent {
    fn of(change: Change) -> Option<Self> {
        let Change { ver, epoch, ts_ms, event, .. } = change;
        let message = event.message()?;
        let fingerprint = fingerprint_of_message(message);
        let message = without_text(message.clone());
        Some(Self { ver, epoch, ts_ms, message, fingerprint })
    }
}
