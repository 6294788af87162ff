//! The possible steps of a consumer (R6).

use hearth_conversation::consumer::{ConsumeStatus, Consumer};
use wire::{Epoch, Position, Slot};

use super::{Action, Mutant, POSITIONS, Reader, State, Steps, World, bit, position};
use crate::search::Step;

impl World {
    /// Reads any one of the committed marks in flight, and all rows in flight.
    pub(super) fn reader_steps(&self, state: &State, reader: &Reader, found: &mut Steps) {
        let mut marks: Vec<Position> = state.marks_in_flight().into_iter().flatten().collect();
        if self.mutant == Some(Mutant::CommitMarkEpochIgnored) {
            // The progress mark with the highest slot wins and is attributed to the latest epoch.
            let slot = marks.iter().map(|mark| mark.slot).max();
            let epoch = reader.starts.last().map_or(Epoch(0), |(epoch, _)| epoch);
            marks.extend(slot.map(|slot| Position { epoch, slot }));
        }
        for mark in marks {
            let to = self.consume(state, reader.clone(), mark);
            if to.as_ref().map(|to| to.reader.as_ref()) != Ok(Some(reader)) {
                found.push(Step { action: Action::Consume, to });
            }
        }
    }

    fn consume(&self, state: &State, mut reader: Reader, mark: Position) -> Result<State, String> {
        let mut rows: Vec<_> = (0..POSITIONS).filter_map(|bit| state.row(position(bit))).collect();
        rows.sort_unstable_by_key(|row| (row.at.slot, row.at.epoch));
        rows.retain(|row| row.at.slot >= reader.consumer.next_slot());
        let mut probe = reader.consumer;
        if probe.rewind(&reader.starts) {
            // The rows at the rewound position are read in a later step.
            return Ok(with_reader(state, Reader { consumer: probe, ..reader }));
        }
        let taken = reader.consumer.consume(&rows, true, &reader.starts, mark);
        for row in taken.rows {
            if state.committed & (1 << bit(row.at)) == 0 {
                return Err(format!("{:?} was consumed but is not committed", row.at));
            }
            reader.view[row.at.slot.0 as usize] = row.at.epoch.0 as u8;
        }
        if let ConsumeStatus::StaleStarts(_) = taken.status {
            reader.starts = state.lease.starts.clone();
        }
        if self.mutant == Some(Mutant::NoRewind) {
            // A cursor without an epoch never detects a truncation.
            let slot = reader.consumer.next_slot();
            reader.consumer = Consumer::new(Some(Position { epoch: Epoch(u64::MAX), slot }));
        }
        let caught_up =
            taken.status == ConsumeStatus::CaughtUp && reader.starts == state.lease.starts;
        for slot in (0..reader.consumer.next_slot().0).map(Slot).filter(|_| caught_up) {
            let owner = reader.starts.owner_of(slot).map_or(0, |epoch| epoch.0);
            if u64::from(reader.view[slot.0 as usize]) != owner {
                return Err(format!("the consumer passed slot {} without its valid row", slot.0));
            }
        }
        Ok(with_reader(state, reader))
    }
}

fn with_reader(state: &State, reader: Reader) -> State {
    State { reader: Some(reader), ..state.clone() }
}
