//! Computes one page of an inbox, most recently active conversation first, while reading as few
//! conversation heads as possible. A head is read only if the conversation is on the page, or if it
//! may have been active since its last note and could therefore belong on the page.
//!
//! The caller reads the heads that [`Search::wanted`] returns, passes the results to
//! [`Search::found`], and repeats until no more heads are needed.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use wire::ConversationId;
use wire::change::Activity;
use wire::command::{InboxCursor, InboxItem, InboxPreview};

use super::{Inbox, Join, SortKey, activity};

/// Maximum number of heads requested per round. The first round requests one page, and each further
/// round doubles the number.
const WANTED_MAX: usize = 1_024;
/// Upper bound on the clock skew between owners and on projection lag, in milliseconds.
const LAG_MS: u64 = 10 * 60 * 1_000;

/// The last message of a conversation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Last {
    pub seq: u64,
    pub ts_ms: u64,
}

/// The state of the search for one inbox page.
pub struct Search {
    inbox: Arc<Inbox>,
    after: Option<InboxCursor>,
    limit: usize,
    /// The last candidate examined. All candidates before it in inbox order are in `lines`, have
    /// been requested, or are not on the page.
    seen_to: Option<SortKey>,
    /// The best candidates so far, up to one more than the page size. Each has its last message
    /// once that has been read.
    lines: BTreeMap<SortKey, Option<Option<Last>>>,
    wanted_max: usize,
    /// See [`Search::learned`].
    learned: Vec<Activity>,
}

impl Search {
    /// Starts a search for the page that follows the cursor `after`.
    #[must_use]
    pub fn new(inbox: Arc<Inbox>, after: Option<InboxCursor>, limit: usize) -> Self {
        let lines = BTreeMap::new();
        let (seen_to, wanted_max, learned) = (None, limit + 1, Vec::new());
        Self { inbox, after, limit, seen_to, lines, wanted_max, learned }
    }

    /// Returns the time of the snapshot being paged. Messages sequenced later do not affect the
    /// order.
    #[must_use]
    pub fn as_of_ms(&self) -> u64 {
        self.after.map_or(u64::MAX, |after| after.as_of_ms)
    }

    /// Returns the conversations whose heads must be read next. The list is empty once the page is
    /// complete.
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
                SortPosition::At(key) => self.put(key, None),
                SortPosition::Unknown => wanted.push(id),
                SortPosition::Elsewhere => {}
            }
        }
        if wanted.is_empty() {
            let page = self.lines.iter().rev().take(self.limit);
            wanted.extend(page.filter(|(_, last)| last.is_none()).map(|(key, _)| key.conversation));
        }
        self.wanted_max = (self.wanted_max * 2).min(WANTED_MAX);
        wanted
    }

    /// Returns whether a full page plus one line has been found, and all of those lines precede
    /// `candidate` and the remaining candidates.
    fn is_full_before(&self, candidate: SortKey) -> bool {
        self.lines.len() > self.limit
            && self.lines.first_key_value().is_some_and(|(last, _)| *last > candidate)
    }

    /// Determines a conversation's position from its activity notes alone.
    fn place(&self, id: ConversationId, join: &Join) -> SortPosition {
        if join.joined_ms > self.as_of_ms() {
            return SortPosition::Elsewhere;
        }
        let Some(last) = join.last.filter(|last| last.ts_ms <= self.as_of_ms()) else {
            return SortPosition::Unknown;
        };
        let earliest = self.inbox.key(id, last.ts_ms.max(join.joined_ms));
        if !self.is_after_cursor(earliest) {
            return SortPosition::Elsewhere;
        }
        if last.until_ms <= last.ts_ms { SortPosition::At(earliest) } else { SortPosition::Unknown }
    }

    /// Returns whether `key` belongs to this page or a later one.
    fn is_after_cursor(&self, key: SortKey) -> bool {
        self.after.is_none_or(|after| {
            let InboxCursor { active_ms, conversation, is_pinned, .. } = after;
            key < SortKey { is_pinned, active_ms, conversation }
        })
    }

    fn put(&mut self, key: SortKey, last: Option<Option<Last>>) {
        self.lines.insert(key, last);
        if self.lines.len() > self.limit + 1 {
            self.lines.pop_first();
        }
    }

    /// Records the result of reading a requested head.
    ///
    /// `last` is `None` if the conversation has no messages. `then_ms` is the time of the last
    /// message sequenced up to [`Search::as_of_ms`], or 0 if there is none. `now_ms` must have been
    /// taken before the read.
    pub fn found(&mut self, id: ConversationId, last: Option<Last>, then_ms: u64, now_ms: u64) {
        let inbox = self.inbox.clone();
        let Some(join) = inbox.get(&id) else { return };
        self.learn(id, join, last.unwrap_or_default(), now_ms);
        let reported = join.last.map(|last| inbox.key(id, last.ts_ms.max(join.joined_ms)));
        let there = reported.filter(|reported| self.lines.remove(reported).is_some());
        let key = inbox.key(id, then_ms.max(join.joined_ms));
        let key = if self.is_after_cursor(key) { Some(key) } else { there };
        if let Some(key) = key {
            self.put(key, Some(last));
        }
    }

    /// Records a note that saves the next search this read, if no further message can be sent
    /// without causing a note.
    fn learn(&mut self, id: ConversationId, join: &Join, last: Last, now_ms: u64) {
        let Last { seq, ts_ms } = last;
        let is_settled = activity::no_note_until(&id, seq, ts_ms).saturating_add(LAG_MS) <= now_ms;
        let reported = Activity { conversation: id, seq, ts_ms, until_ms: ts_ms };
        if is_settled && join.is_new_activity(&reported) {
            self.learned.push(reported);
        }
    }

    /// Takes the notes that should be sent to the user stream so that the next search reads fewer
    /// heads.
    #[must_use]
    pub fn learned(&mut self) -> Vec<Activity> {
        std::mem::take(&mut self.learned)
    }

    /// Returns the page without read cursors and, if more lines follow, the cursor for the next
    /// page. `now_ms` is as in [`Search::found`].
    #[must_use]
    pub fn page(&self, now_ms: u64) -> (Vec<InboxItem>, Option<InboxCursor>) {
        let shown = || self.lines.iter().rev().take(self.limit);
        let line = |(key, last): (&SortKey, &Option<Option<Last>>)| {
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
        let place = |(&SortKey { is_pinned, active_ms, conversation }, _)| {
            // A page of only pinned conversations may not include the most recently active one.
            let least = if is_pinned { now_ms } else { 0 };
            let newest = || shown().map(|(key, _)| key.active_ms).fold(least, u64::max);
            let as_of_ms = self.after.map_or_else(newest, |after| after.as_of_ms);
            InboxCursor { as_of_ms, active_ms, conversation, is_pinned }
        };
        let next = shown().next_back().filter(|_| self.lines.len() > self.limit).map(place);
        (shown().map(line).collect(), next)
    }
}

enum SortPosition {
    /// The position is known exactly.
    At(SortKey),
    /// The position depends on the last message, which must be read.
    Unknown,
    /// The conversation is on an earlier page, or on no page because the user joined after the
    /// snapshot.
    Elsewhere,
}

#[cfg(test)]
mod tests;
