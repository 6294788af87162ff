//! Forgets an erased user's reactions.
//!
//! The first pass forgets the changes that added them, and corrects the counts in other users'
//! changes. A replay then no longer needs the withdrawals, so the second pass forgets those.

use wire::Position;
use wire::change::{Event, Reacted, Recounted, Scrubbed};
use wire::command::ScrubTarget;

use super::{Plan, Scrub, Stage};
use crate::projection::{
    ChangeContent, ChangeEntry, ClusteringKey, Kind, LoadedMessage, Partition, ReactorIndexRow,
    ReactorRow, RowId,
};

impl Scrub {
    /// Returns the message whose current reactions are needed to rewrite this change, if any.
    pub(super) fn recounted_seq(&self, entry: &ChangeEntry) -> Option<u64> {
        let ScrubTarget::User(user) = &self.target else { return None };
        let ChangeContent::Change(change) = &entry.content else { return None };
        let Event::Reacted(reacted) = &change.event else { return None };
        let is_needed = if matches!(self.cursor.stage, Stage::Changes(_)) {
            reacted.count > u32::from(reacted.active)
        } else {
            reacted.reactor() == Some(user)
        };
        is_needed.then_some(reacted.seq)
    }
}

impl Plan<'_> {
    /// Limits a count that may include the erased user to the current one. Unlike a decrement, this
    /// can be repeated. It makes the last count of each emoji exact.
    pub(super) fn correct_count(&self, reacted: &mut Reacted) {
        let Some(loaded) = self.page.annotated.get(&reacted.seq) else { return };
        let is_counted = loaded.user_reactions.contains(&reacted.emoji);
        if is_counted || loaded.user_withdrawn.contains(&reacted.emoji) {
            let others = count_of(loaded, &reacted.emoji).saturating_sub(u32::from(is_counted));
            reacted.count = reacted.count.min(others.max(u32::from(reacted.active)));
        }
    }

    /// Returns the event that replaces a change of the erased user's reaction with this stamp.
    pub(super) fn forget_reaction(&mut self, reacted: &Reacted, stamp: Position) -> Event {
        let Reacted { seq, emoji, active, .. } = reacted;
        let page = self.page;
        let loaded = page.annotated.get(seq);
        if *active && loaded.is_some_and(|it| it.user_withdrawn.contains(emoji)) {
            // The reactor row identifies the counts to correct, so it stays until the withdrawal is
            // forgotten. That may belong to a later generation, which has another index row.
            self.remove_index(reacted);
        } else {
            self.remove_reactor(reacted);
        }
        let Some(loaded) = loaded.filter(|_| !active) else {
            return Event::Scrubbed(Scrubbed::default());
        };
        if count_of(loaded, emoji) == 0 && loaded.generations.iter().all(|(it, _)| it != emoji) {
            self.remove_count(reacted);
        }
        let unchanged = loaded.stamps.iter().copied().filter(|it| *it < stamp).collect();
        let recounted = Some(Recounted { seq: *seq, unchanged });
        Event::Scrubbed(Scrubbed { recounted, ..Scrubbed::default() })
    }

    pub(super) fn remove_count(&mut self, reacted: &Reacted) {
        let partition = Partition::bucket(self.scrub.id, reacted.seq);
        let key = ClusteringKey::Reaction(reacted.seq, reacted.emoji.clone());
        self.remove(RowId { partition, kind: Kind::Reaction, key });
    }

    pub(super) fn remove_reactor(&mut self, reacted: &Reacted) {
        if let Some(row) = self.reactor_row(reacted) {
            self.remove(RowId::of(&row));
        }
        self.remove_index(reacted);
    }

    fn remove_index(&mut self, reacted: &Reacted) {
        if let Some(row) = self.reactor_row(reacted) {
            self.remove(RowId::of(&ReactorIndexRow(row)));
        }
    }

    fn reactor_row(&self, reacted: &Reacted) -> Option<ReactorRow> {
        let user = reacted.reactor()?.clone();
        let Reacted { seq, emoji, active, generation, .. } = reacted.clone();
        let (conversation, at) = (self.scrub.id, Position::default());
        Some(ReactorRow { conversation, seq, emoji, user, active, generation, at })
    }
}

fn count_of(loaded: &LoadedMessage, emoji: &str) -> u32 {
    loaded.reactions.iter().find(|(it, _)| it.as_str() == emoji).map_or(0, |(_, count)| *count)
}
