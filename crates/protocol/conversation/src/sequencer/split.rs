//! Splits a full [part](wire::Part) of a table or a directory.
//!
//! No entry moves. A part that has split keeps its keys, and **never accepts a key that it does not
//! have**. A key is therefore in at most one part, and a reader that misses it can continue at the
//! child without a lock.

use wire::change::{Change, Event, Split, TableEvent};
use wire::command::Refusal;
use wire::{ErrorCode, Part};

use super::{Conversation, Decision, Outcome};
use crate::moving::DecisionContext;

impl Conversation {
    pub(super) fn can_split(&self) -> bool {
        self.id.has_parts() && self.id.part().depth() < Part::DEPTH_MAX
    }

    /// Commits `changes`, and redirects the write of a key that this part does not have.
    pub(super) fn redirect_to_child(
        &self,
        context: DecisionContext<'_>,
        key: &str,
        mut changes: Vec<Change>,
    ) -> Result<Decision, Refusal> {
        if !self.can_split() {
            return Err(table_full());
        }
        let child = self.id.child(key);
        if self.is_split && changes.is_empty() {
            return Ok(Decision::AlreadyApplied(Outcome::Split(child)));
        }
        // The last change determines the response.
        let event = Event::Table(TableEvent::Split(Split { next: child.part() }));
        changes.push(self.new_change(context, changes.len() as u64, event));
        Ok(Decision::Commit(changes))
    }
}

pub(super) fn table_full() -> Refusal {
    Refusal::new(ErrorCode::QuotaExceeded, "the table is full")
}
