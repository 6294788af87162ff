//! A counter of stored bytes that stays exact although it is not written together with the records.
//!
//! A file is *open* in the counter while its record is being created or removed. An open file is
//! always counted, so after a crash its record tells whether to subtract it. Every step can be
//! repeated.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The write of a record has succeeded or failed long before this time.
const ABANDONED_MS: u64 = 60_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Stored")]
pub(super) struct Usage {
    pub(super) bytes: u64,
    /// The number of subtractions so far.
    pub(super) releases: u64,
    open: BTreeMap<String, Open>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Open {
    pub(super) bytes: u64,
    pub(super) since_ms: u64,
    pub(super) is_removal: bool,
}

/// Releases 0.2.0 and 0.3.0 stored only the number.
#[derive(Deserialize)]
#[serde(untagged)]
enum Stored {
    Bytes(u64),
    Usage { bytes: u64, releases: u64, open: BTreeMap<String, Open> },
}

impl From<Stored> for Usage {
    fn from(stored: Stored) -> Self {
        match stored {
            Stored::Bytes(bytes) => Self { bytes, ..Self::default() },
            Stored::Usage { bytes, releases, open } => Self { bytes, releases, open },
        }
    }
}

impl Usage {
    /// Counts a new file, and opens it.
    pub(super) fn add(&mut self, id: &str, open: Open) {
        if self.open.insert(id.to_owned(), open).is_none() {
            self.bytes = self.bytes.saturating_add(open.bytes);
        }
    }

    /// Opens a file that was counted when the counter had made `releases` subtractions. Returns
    /// `false` if there were more since, because one of them may have been this file's.
    pub(super) fn reopen(&mut self, id: &str, open: Open, releases: u64) -> bool {
        let is_current = self.releases == releases;
        if is_current {
            self.open.insert(id.to_owned(), open);
        }
        is_current
    }

    /// Closes a file that stays counted, unless it was opened again.
    pub(super) fn keep(&mut self, id: &str, open: Open) {
        if self.open.get(id) == Some(&open) {
            self.open.remove(id);
        }
    }

    /// Closes and subtracts a file, if it is open.
    pub(super) fn release(&mut self, id: &str) {
        if let Some(open) = self.open.remove(id) {
            self.bytes = self.bytes.saturating_sub(open.bytes);
            self.releases += 1;
        }
    }

    /// Returns the open files that nobody will close.
    pub(super) fn abandoned(&self, now_ms: u64) -> Vec<(String, Open)> {
        let old = self.open.iter().filter(|(_, it)| it.since_ms.abs_diff(now_ms) > ABANDONED_MS);
        old.map(|(id, open)| (id.clone(), *open)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREATION: Open = Open { bytes: 10, since_ms: 0, is_removal: false };
    const REMOVAL: Open = Open { is_removal: true, ..CREATION };

    fn of_an_old_release() -> Usage {
        serde_json::from_str("500").unwrap()
    }

    #[test]
    fn the_count_is_exact_after_a_crash_at_any_step_and_when_steps_are_repeated() {
        let steps: [fn(&mut Usage, &mut bool); 6] = [
            |usage, _| usage.add("a", CREATION),
            |_, has_record| *has_record = true,
            |usage, _| usage.keep("a", CREATION),
            |usage, _| assert!(usage.reopen("a", REMOVAL, 0)),
            |_, has_record| *has_record = false,
            |usage, _| usage.release("a"),
        ];
        for done in 0..=steps.len() {
            let (mut usage, mut has_record) = (of_an_old_release(), false);
            for step in steps[..done].iter().flat_map(|step| [step, step]) {
                step(&mut usage, &mut has_record);
                usage = serde_json::from_str(&serde_json::to_string(&usage).unwrap()).unwrap();
            }
            assert_eq!(usage.abandoned(ABANDONED_MS), []);
            for (id, open) in usage.abandoned(ABANDONED_MS + 1) {
                if has_record {
                    usage.keep(&id, open);
                } else {
                    usage.release(&id);
                }
            }
            assert_eq!(usage.bytes, if has_record { 510 } else { 500 }, "after {done} steps");
            assert!(usage.open.is_empty(), "after {done} steps");
        }
    }

    #[test]
    fn late_steps_of_other_nodes_do_not_change_a_removal() {
        let mut usage = of_an_old_release();
        usage.add("a", CREATION);
        assert!(usage.reopen("a", REMOVAL, 0));
        usage.keep("a", CREATION);
        usage.release("a");
        assert_eq!(usage.bytes, 500);
        assert!(!usage.reopen("a", REMOVAL, 0));
        usage.release("a");
        assert_eq!(usage.bytes, 500);
    }
}
