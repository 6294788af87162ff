//! Counts what has become of the later changes.

use compliance::decisions::Counts;
use wire::command::Refusal;
use wire::{ConversationId, ErrorCode};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Changed,
    /// The restored data has the change, or lacks its subject.
    Unchanged,
    /// The operator has excluded it, or the restored data rejects it.
    Skipped,
    /// The key belongs to this part of the table.
    Redirected(ConversationId),
}

impl Effect {
    pub(super) fn of_refusal(refusal: &Refusal) -> Self {
        let lacks_subject = [ErrorCode::NotFound, ErrorCode::NotAMember].contains(&refusal.code);
        if lacks_subject { Self::Unchanged } else { Self::Skipped }
    }
}

/// The numbers of one tenant's later changes.
#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) repeated: Counts,
    pub(crate) skipped: Counts,
}

impl Tally {
    pub(super) fn count(&mut self, kinds: impl IntoIterator<Item = &'static str>, effect: Effect) {
        let counts = match effect {
            Effect::Changed => &mut self.repeated,
            Effect::Skipped => &mut self.skipped,
            Effect::Unchanged | Effect::Redirected(_) => return,
        };
        // Departures only repeat the removals.
        for kind in kinds.into_iter().filter(|kind| *kind != compliance::later::DEPARTURES) {
            *counts.entry(kind.to_owned()).or_default() += 1;
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        add(&mut self.repeated, &other.repeated);
        add(&mut self.skipped, &other.skipped);
    }
}

pub(crate) fn add(total: &mut Counts, counts: &Counts) {
    counts.iter().for_each(|(kind, count)| *total.entry(kind.clone()).or_default() += count);
}
