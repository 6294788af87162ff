//! The way of one session through one conversation, as a state machine: what to ask next, and what
//! an answer means.

use conversation::delivery::{Place, Progress};
use tokio::time::Instant;
use wire::client::request::SyncAfter;
use wire::command::Query;
use wire::limits::SYNC_CHANGES;

use super::gap::Gap;

/// Messages or changes asked for at once. The home cuts a page by bytes as well.
pub(super) const PAGE: u16 = 100;

/// See the module.
#[derive(Debug)]
pub(super) struct Job {
    /// An answer to an older question than this is thrown away.
    pub(super) generation: u64,
    pub(super) step: Step,
    /// What it has, once the session is paused.
    pub(super) progress: Progress,
    /// Where the session was when a `sync` paused it.
    pub(super) live_until: Place,
    /// The numbers of the `sync` frames that wait for it.
    pub(super) syncs: Vec<u64>,
    /// The session was too slow, it did not ask.
    pub(super) slow: bool,
    /// The home was asked whether the user may read.
    pub(super) probed: bool,
    /// When it began.
    pub(super) since: Instant,
}

/// Where it stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Not attached, perhaps not a member: the home is asked first. `after`: what the client has.
    Probe { after: SyncAfter },
    /// Attached soon; see [`conversation::delivery::Pause::Pending`].
    Await { after: SyncAfter },
    /// Messages after this one, up to where the session was paused.
    Messages { after: u64 },
    /// Changes after what it has.
    Changes,
}

impl Job {
    pub(super) fn have(&self) -> Place {
        self.progress.have()
    }

    /// What to ask the home now, and whether in the user's name.
    /// Asks for at most so many messages or changes.
    pub(super) fn next_query(&self, limit: u16) -> Option<(Query, bool)> {
        match self.step {
            Step::Probe { .. } => {
                Some((Query::History { before: None, after: None, limit: 1, notes: false }, true))
            }
            Step::Await { .. } => None,
            Step::Messages { after } => Some((
                Query::History { before: None, after: Some(after), limit, notes: false },
                true,
            )),
            // A user who was removed must still be told so: the edge asks for itself, and stops at
            // that change.
            Step::Changes => Some((Query::Changes { after_ver: self.have().ver, limit }, false)),
        }
    }

    /// What of this others may want, too.
    pub(super) fn gap(&self) -> Option<Gap> {
        let Place { ver, .. } = self.have();
        match self.step {
            Step::Probe { .. } | Step::Await { .. } => None,
            Step::Messages { after } => Some(Gap::Messages { after, at_ver: ver }),
            Step::Changes => Some(Gap::Changes { after: ver }),
        }
    }

    /// The session is paused at `have`, and its client has what stands up to `after`. Returns the
    /// place from which the client goes on, if more is missing than a `sync` brings.
    pub(super) fn begin(&mut self, after: SyncAfter, have: Place) -> Option<Place> {
        self.live_until = have;
        self.progress = Progress::from(have);
        match after {
            SyncAfter::Seq(after) => {
                self.progress.claim(after);
                self.continue_after(after);
                None
            }
            SyncAfter::Ver(after) => {
                self.step = Step::Changes;
                if have.ver.saturating_sub(after) > SYNC_CHANGES {
                    return Some(have);
                }
                // Which message stood there is told by the first message that follows.
                self.progress = Progress::from(Place { ver: after.min(have.ver), seq: 0 });
                None
            }
        }
    }

    /// No message before the changes has a higher seq. The place of a join has no seq: its `ver`
    /// bounds it, because the first change is no message.
    pub(super) fn seq_max(&self) -> u64 {
        match self.have() {
            Place { ver, seq: 0 } => ver.saturating_sub(1),
            Place { seq, .. } => seq,
        }
    }

    /// Whether the message that was sent at this place stands before the changes.
    pub(super) fn is_before_changes(&self, sent: Place) -> bool {
        match self.have() {
            Place { ver, seq: 0 } => sent.ver <= ver,
            Place { seq, .. } => sent.seq <= seq,
        }
    }

    /// On with the messages after `after`, or with the changes if there are no more messages.
    pub(super) fn continue_after(&mut self, after: u64) {
        let is_done = after >= self.seq_max();
        self.step = if is_done { Step::Changes } else { Step::Messages { after } };
    }

    /// A new `sync` of the same conversation. As [`Job::begin`].
    pub(super) fn restart(&mut self, after: SyncAfter) -> Option<Place> {
        match (self.step, after) {
            (Step::Probe { .. }, _) => self.step = Step::Probe { after },
            (Step::Await { .. }, _) => self.step = Step::Await { after },
            (Step::Messages { .. } | Step::Changes, SyncAfter::Seq(after)) => {
                self.progress.claim(after);
                self.continue_after(after);
            }
            (Step::Messages { .. } | Step::Changes, SyncAfter::Ver(_)) => {
                let have = self.have().max(self.live_until);
                return self.begin(after, have);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(step: Step, have: Place) -> Job {
        Job {
            generation: 1,
            step,
            progress: Progress::from(have),
            live_until: have,
            syncs: Vec::new(),
            slow: false,
            probed: false,
            since: Instant::now(),
        }
    }

    #[test]
    fn a_sync_by_seq_that_meets_the_backfill_of_a_join_skips_no_message() {
        let mut job = job(Step::Changes, Place { ver: 9, seq: 0 });
        assert_eq!(job.restart(SyncAfter::Seq(3)), None);
        assert_eq!(job.step, Step::Messages { after: 3 });
        assert!(job.is_before_changes(Place { ver: 9, seq: 5 }));
        assert!(!job.is_before_changes(Place { ver: 11, seq: 6 }), "it comes as a change");
        job.continue_after(job.seq_max());
        assert_eq!((job.step, job.have().ver), (Step::Changes, 9));
    }

    #[test]
    fn a_second_sync_starts_over_without_losing_the_place_of_the_changes() {
        let mut job = job(Step::Changes, Place { ver: 9, seq: 7 });
        for (after, step) in
            [(3, Step::Messages { after: 3 }), (7, Step::Changes), (0, Step::Messages { after: 0 })]
        {
            assert_eq!(job.restart(SyncAfter::Seq(after)), None);
            assert_eq!((job.step, job.have().ver), (step, 9));
        }
    }

    #[test]
    fn a_sync_by_ver_brings_every_change_or_tells_where_to_go_on() {
        let mut job = job(Step::Await { after: SyncAfter::Ver(5) }, Place::default());
        let have = Place { ver: 5 + SYNC_CHANGES, seq: 900 };
        assert_eq!(job.begin(SyncAfter::Ver(5), have), None);
        assert_eq!((job.step, job.have().ver), (Step::Changes, 5));
        assert_eq!(job.begin(SyncAfter::Ver(4), have), Some(have));
        assert_eq!((job.step, job.have()), (Step::Changes, have));
        assert_eq!(job.restart(SyncAfter::Ver(u64::MAX)), None, "more than there is");
        assert_eq!(job.have().ver, have.ver);
    }
}
