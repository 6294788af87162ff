//! A cache of the messages targeted by edits, reactions and thread replies.
//!
//! A message is loaded from the projections for the first request that targets it, and is kept up
//! to date from then on. A decision therefore never waits for earlier changes to be projected.

use std::collections::{BTreeMap, BTreeSet};

use crate::redact::without_text;
use smol_str::SmolStr;
use wire::change::{Change, Reacted, Recorded, Revised};
use wire::message::Message;
use wire::{Epoch, UserId};

use crate::dedupe::fingerprint_of_message;
use crate::projection::LoadedMessage;

/// Maximum number of cached messages per conversation. Above the limit, messages whose changes are
/// all projected are evicted.
const TARGETS_MAX: usize = 64;
/// Upper estimates of the size of a cached message or attachment, and of one user's reactions to a
/// message, in bytes.
const TARGET_BYTES: usize = 640;
const REACTOR_BYTES: usize = 160;

/// The cached state of one message.
#[derive(Clone, Debug)]
pub(super) struct Target {
    /// The message's metadata, or `None` if it does not exist.
    pub(super) meta: Option<MessageMeta>,
    /// Whether `meta` is missing because the message could not be read. It exists and is no reply.
    pub(super) is_unread_root: bool,
    pub(super) reactions: BTreeMap<SmolStr, u32>,
    /// See [`LoadedMessage::generations`].
    generations: BTreeMap<SmolStr, u32>,
    /// The reactions of each user whose reactions have been loaded.
    by_user: BTreeMap<UserId, BTreeSet<SmolStr>>,
    pub(super) replies: u32,
    /// See [`LoadedMessage::last_reply_seq`].
    pub(super) last_reply_seq: u64,
    /// The `ver` of the last change applied to this entry.
    touched_ver: u64,
}

/// A message without its text. The attachments, mentions and `meta` are kept, because an edit may
/// preserve them.
#[derive(Clone, Debug)]
pub(super) struct MessageMeta {
    pub(super) ver: u64,
    pub(super) epoch: Epoch,
    pub(super) ts_ms: u64,
    pub(super) message: Message,
    /// The fingerprint of the draft as originally sent.
    pub(super) fingerprint: u64,
}

impl Target {
    /// Returns whether this user's reactions are cached.
    pub(super) fn is_user_cached(&self, user: &UserId) -> bool {
        self.by_user.contains_key(user)
    }

    /// Returns the user's reactions, or `None` if they are not cached.
    pub(super) fn reactions_of(&self, user: &UserId) -> Option<&BTreeSet<SmolStr>> {
        self.by_user.get(user)
    }

    /// See [`Reacted::generation`].
    pub(super) fn generation_of(&self, emoji: &str) -> u32 {
        self.generations.get(emoji).copied().unwrap_or(0)
    }
}

/// The cached messages of one conversation.
#[derive(Clone, Debug, Default)]
pub(super) struct Targets {
    cached: BTreeMap<u64, Target>,
    /// Incremented on every eviction. A read that started in an earlier generation is discarded,
    /// because it may be older than the evicted state.
    generation: u64,
}

impl Targets {
    pub(super) fn get(&self, seq: u64) -> Option<&Target> {
        self.cached.get(&seq)
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Caches a loaded message. The read started in `generation`, at which time all uncached
    /// changes to the message were projected.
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
        let LoadedMessage {
            change,
            reactions,
            generations,
            mut user_reactions,
            replies,
            last_reply_seq,
            ..
        } = loaded;
        let generations: BTreeMap<SmolStr, u32> = generations.into_iter().collect();
        let target = self.cached.entry(seq).or_insert_with(|| Target {
            meta: None,
            is_unread_root: true,
            reactions: reactions.into_iter().collect(),
            generations: generations.clone(),
            by_user: BTreeMap::new(),
            replies,
            last_reply_seq,
            touched_ver: 0,
        });
        if std::mem::take(&mut target.is_unread_root) {
            target.meta = change.map(Recorded::into_change).and_then(MessageMeta::from_change);
        }
        if let Some(user) = user {
            // The rows may not reflect a removal of all reactions that is already cached.
            user_reactions.retain(|emoji| {
                generations.get(emoji).copied().unwrap_or(0) == target.generation_of(emoji)
            });
            // If the user's reactions are already cached, they are newer than the loaded ones.
            target
                .by_user
                .entry(user.clone())
                .or_insert_with(|| user_reactions.into_iter().collect());
        }
    }

    /// Like [`Self::load`] without the message itself, which a later load adds.
    pub(super) fn load_unread_root(&mut self, generation: u64, seq: u64, loaded: LoadedMessage) {
        if !self.cached.contains_key(&seq) {
            self.load(generation, seq, None, loaded);
            self.cached.entry(seq).and_modify(|root| root.is_unread_root = true);
        }
    }

    /// If the cache exceeds its limit, evicts the messages that have not changed after
    /// `projected_ver`.
    pub(super) fn evict(&mut self, projected_ver: u64) {
        if self.cached.len() <= TARGETS_MAX && self.reactors() <= TARGETS_MAX * TARGETS_MAX {
            return;
        }
        let before = self.cached.len();
        self.cached.retain(|_, target| target.touched_ver > projected_ver);
        self.generation += u64::from(self.cached.len() < before);
    }

    pub(super) fn clear(&mut self) {
        self.cached.clear();
        self.generation += 1;
    }

    fn reactors(&self) -> usize {
        self.cached.values().map(|target| target.by_user.len()).sum()
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        let meta = self.cached.values().filter_map(|target| target.meta.as_ref());
        let content = |MessageMeta { message: Message { draft, .. }, .. }: &MessageMeta| {
            draft.attachments.len() * TARGET_BYTES
                + draft.mentions.len() * wire::limits::NAME_BYTES
                + draft.meta.as_ref().map_or(0, String::len)
        };
        self.cached.len() * TARGET_BYTES
            + meta.map(content).sum::<usize>()
            + self.reactors() * REACTOR_BYTES
    }

    pub(super) fn on_revised(&mut self, change: &Change, revised: &Revised) {
        let Some(target) = self.cached.get_mut(&revised.message.seq) else { return };
        target.touched_ver = change.ver;
        if revised.message.is_deleted() {
            target.reactions.clear();
            target.by_user.values_mut().for_each(BTreeSet::clear);
        }
        if let Some(meta) = &mut target.meta {
            meta.message = without_text(revised.message.clone());
        }
    }

    pub(super) fn on_reacted(&mut self, change: &Change, reacted: &Reacted) {
        let Some(target) = self.cached.get_mut(&reacted.seq) else { return };
        target.touched_ver = change.ver;
        let emoji = reacted.emoji.clone();
        if reacted.count == 0 {
            target.reactions.remove(&emoji);
        } else {
            target.reactions.insert(emoji.clone(), reacted.count);
        }
        let Some(reactor) = reacted.reactor() else {
            for user_reactions in target.by_user.values_mut() {
                user_reactions.remove(&emoji);
            }
            target.generations.insert(emoji, reacted.generation);
            return;
        };
        if let Some(user_reactions) = target.by_user.get_mut(reactor) {
            if reacted.active {
                user_reactions.insert(emoji)
            } else {
                user_reactions.remove(&emoji)
            };
        }
    }

    /// Drops the messages before `first_seq`, and discards reads that could bring them back.
    pub(super) fn on_expired(&mut self, first_seq: u64) {
        // A thread outlives its root, and its last replies may not be projected yet.
        self.cached.retain(|seq, target| target.last_reply_seq.max(*seq) >= first_seq);
        self.cached.range_mut(..first_seq).for_each(|(_, root)| root.meta = None);
        self.generation += 1;
    }

    /// Records a reply in the thread started by message `root`.
    pub(super) fn on_reply(&mut self, change: &Change, root: u64, reply_no: u32) {
        let Some(target) = self.cached.get_mut(&root) else { return };
        (target.touched_ver, target.replies) = (change.ver, reply_no);
        target.last_reply_seq = change.event.message().map_or(0, |reply| reply.seq);
    }
}

impl MessageMeta {
    pub(super) fn from_change(change: Change) -> Option<Self> {
        let Change { ver, epoch, ts_ms, event, .. } = change;
        let message = event.message()?;
        let fingerprint = fingerprint_of_message(message);
        let message = without_text(message.clone());
        Some(Self { ver, epoch, ts_ms, message, fingerprint })
    }
}
