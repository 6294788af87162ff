//! Finds one page of an inbox, the conversation last active first, and reads as few heads as that
//! takes: those of conversations that may have been active since the stream was told, as long as
//! they may still belong on the page, and those of the lines.
//!
//! The caller reads what [`Search::wanted`] names, says what it found ([`Search::found`]), and asks
//! again until nothing is wanted.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use wire::ConversationId;
use wire::change::Activity;
use wire::command::{InboxCursor, InboxItem, InboxPreview};

use super::{Inbox, Join, Key, activity};

/// Heads wanted at once: at first for a page, then more each time.
const WANTED_MAX: usize = 1_024;
/// Clocks of owners differ by less, and projections lag by less, milliseconds.
const LAG_MS: u64 = 10 * 60 * 1_000;

/// The last message of a conversation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Last {
    pub seq: u64,
    pub ts_ms: u64,
}

/// See the module.
pub struct Search {
    inbox: Arc<Inbox>,
    after: Option<InboxCursor>,
    limit: usize,
    /// All that may have been active later than this are in `lines`, wanted, or not on the page.
    seen_to: Option<Key>,
    /// The best so far, one more than the page has. With their last messages, once these are read.
    lines: BTreeMap<Key, Option<Option<Last>>>,
    wanted_max: usize,
    /// See [`Search::learned`].
    learned: Vec<Activity>,
}

impl Search {
    /// `after`: the page behind this place.
    #[must_use]
    pub fn new(inbox: Arc<Inbox>, after: Option<InboxCursor>, limit: usize) -> Self {
        let lines = BTreeMap::new();
        let (seen_to, wanted_max, learned) = (None, limit + 1, Vec::new());
        Self { inbox, after, limit, seen_to, lines, wanted_max, learned }
    }

    /// Messages that were ordered later change no order.
    #[must_use]
    pub fn as_of_ms(&self) -> u64 {
        self.after.map_or(u64::MAX, |after| after.as_of_ms)
    }

    /// Whose heads must be read now; none: the page is complete.
    pub fn wanted(&mut self) -> Vec<ConversationId> {
        let mut wanted = Vec::new();
        let inbox = self.inbox.clone();
        let before = self.seen_to.map_or(Bound::Unbounded, Bound::Excluded);
        for &candidate in inbox.by_latest.range((Bound::Unbounded, before)).rev() {
            if wanted.len() == self.wanted_max || self.is_full_before(candidate) {
                break;
            }
            self.seen_to = Some(candidate);
            let id = candidate.conversation;
            match self.place(id, &inbox.joins[&id]) {
                Place::At(key) => self.put(key, None),
                Place::Unknown => wanted.push(id),
                Place::Elsewhere => {}
            }
        }
        if wanted.is_empty() {
            let page = self.lines.iter().rev().take(self.limit);
            wanted.extend(page.filter(|(_, last)| last.is_none()).map(|(key, _)| key.conversation));
        }
        self.wanted_max = (self.wanted_max * 2).min(WANTED_MAX);
        wanted
    }

    /// Whether the page and one line more are there, and this one and all behind it come later.
    fn is_full_before(&self, candidate: Key) -> bool {
        self.lines.len() > self.limit
            && self.lines.first_key_value().is_some_and(|(last, _)| *last > candidate)
    }

    /// Where a conversation stands by what the stream was told.
    fn place(&self, id: ConversationId, join: &Join) -> Place {
        if join.joined_ms > self.as_of_ms() {
            return Place::Elsewhere;
        }
        let Some(last) = join.last.filter(|last| last.ts_ms <= self.as_of_ms()) else {
            return Place::Unknown;
        };
        let earliest = self.inbox.key(id, last.ts_ms.max(join.joined_ms));
        if !self.is_behind(earliest) {
            return Place::Elsewhere;
        }
        if last.until_ms <= last.ts_ms { Place::At(earliest) } else { Place::Unknown }
    }

    /// Whether it belongs to this page or a later one.
    fn is_behind(&self, key: Key) -> bool {
        self.after.is_none_or(|after| {
            let InboxCursor { active_ms, conversation, is_pinned, .. } = after;
            key < Key { is_pinned, active_ms, conversation }
        })
    }

    fn put(&mut self, key: Key, last: Option<Option<Last>>) {
        self.lines.insert(key, last);
        if self.lines.len() > self.limit + 1 {
            self.lines.pop_first();
        }
    }

    /// Takes the last message of a conversation that was wanted; none: nothing was ever sent.
    /// `then_ms`: when the last one up to [`Search::as_of_ms`] was ordered; 0 without one.
    /// `now_ms`: before the read.
    pub fn found(&mut self, id: ConversationId, last: Option<Last>, then_ms: u64, now_ms: u64) {
        let inbox = self.inbox.clone();
        let Some(join) = inbox.get(&id) else { return };
        self.learn(id, join, last.unwrap_or_default(), now_ms);
        let told = join.last.map(|last| inbox.key(id, last.ts_ms.max(join.joined_ms)));
        let there = told.filter(|told| self.lines.remove(told).is_some());
        let key = inbox.key(id, then_ms.max(join.joined_ms));
        let key = if self.is_behind(key) { Some(key) } else { there };
        if let Some(key) = key {
            self.put(key, Some(last));
        }
    }

    /// Remembers what spares the next search this read: nothing more will be sent without a note.
    fn learn(&mut self, id: ConversationId, join: &Join, last: Last, now_ms: u64) {
        let Last { seq, ts_ms } = last;
        let is_settled = activity::untold_until(&id, seq, ts_ms).saturating_add(LAG_MS) <= now_ms;
        let told = Activity { conversation: id, seq, ts_ms, until_ms: ts_ms };
        if is_settled && join.is_news(&told) {
            self.learned.push(told);
        }
    }

    /// What the stream should be told, so that the next search reads less.
    #[must_use]
    pub fn learned(&mut self) -> Vec<Activity> {
        std::mem::take(&mut self.learned)
    }

    /// The page, without read cursors, and the place of its last line if there are more. `now_ms`: as
    /// in [`Search::found`].
    #[must_use]
    pub fn page(&self, now_ms: u64) -> (Vec<InboxItem>, Option<InboxCursor>) {
        let shown = || self.lines.iter().rev().take(self.limit);
        let line = |(key, last): (&Key, &Option<Option<Last>>)| {
            let id = key.conversation;
            let (join, last) = (&self.inbox.joins[&id], last.flatten().unwrap_or_default());
            InboxItem {
                conversation: id,
                name: join.name.clone(),
                at_ver: join.at_ver,
                joined_seq: join.joined_seq,
                head_seq: last.seq,
                read_seq: join.joined_seq.saturating_sub(1),
                last_ts_ms: last.ts_ms.max(join.joined_ms),
                preview: InboxPreview::default(),
                settings: self.inbox.settings(&id),
            }
        };
        let place = |(&Key { is_pinned, active_ms, conversation }, _)| {
            // On a page of pinned ones the last to be active may be missing.
            let least = if is_pinned { now_ms } else { 0 };
            let newest = || shown().map(|(key, _)| key.active_ms).fold(least, u64::max);
            let as_of_ms = self.after.map_or_else(newest, |after| after.as_of_ms);
            InboxCursor { as_of_ms, active_ms, conversation, is_pinned }
        };
        let next = shown().next_back().filter(|_| self.lines.len() > self.limit).map(place);
        (shown().map(line).collect(), next)
    }
}

enum Place {
    /// Here, surely.
    At(Key),
    /// Only its last message tells.
    Unknown,
    /// On a page before, or on none: the user has joined since.
    Elsewhere,
}

#[cfg(test)]
mod tests;
