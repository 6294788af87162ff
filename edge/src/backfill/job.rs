//! The state machine that catches one session up in one conversation.

use conversation::delivery::{ChangePosition, Progress};
use tokio::time::Instant;
use wire::client::request::SyncAfter;
use wire::command::{Delivery, Query};

use super::gap::Gap;
use crate::client::history_access::Access;

/// Maximum number of messages or changes per query. The home also limits a page by bytes.
pub(super) const PAGE_SIZE: u16 = 100;

#[derive(Debug)]
pub(super) struct Job {
    /// Responses to queries of an earlier generation are discarded.
    pub(super) generation: u64,
    pub(super) step: Step,
    /// The session's position. Valid once the session is paused.
    pub(super) progress: Progress,
    /// The session's position when a `sync` paused it.
    pub(super) live_until: ChangePosition,
    /// The numbers of the `sync` frames that wait for this job.
    pub(super) syncs: Vec<u64>,
    /// Whether an outbox overflow, not a client request, started the job.
    pub(super) overflowed: bool,
    /// Whether the home has confirmed that the user may read the conversation.
    pub(super) probed: bool,
    /// Whether the client's position has been compared with the head at the home.
    pub(super) is_verified: bool,
    /// Whether the job replaces live events, so that it skips the time between two memberships.
    pub(super) is_for_cursor: bool,
    /// The client is reset if it is missing more changes than this.
    pub(super) changes_max: u64,
    /// Whether the client has requested the rest of an ended membership.
    pub(super) wants_ended: bool,
    /// The change at which [`Step::Ended`] stops.
    pub(super) removal: Option<Box<Delivery>>,
    /// When the job started.
    pub(super) started_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The session is not attached, so membership is checked at the home first. `after` is the
    /// client's position.
    Probe { after: SyncAfter },
    /// The session is about to be attached; see [`conversation::delivery::Pause::Pending`].
    Await { after: SyncAfter },
    /// Sends the changes of an ended membership. The session is not attached.
    Ended { after: SyncAfter },
    /// Sends the messages after `after`, up to where the session was paused.
    Messages { after: u64 },
    /// Sends the changes after the session's position.
    Changes,
    /// Reads the retention floor for a `sync.reset`, which skips to where the session was paused.
    Reset,
}

impl Job {
    pub(super) fn position(&self) -> ChangePosition {
        self.progress.position()
    }

    /// Returns the next query, for up to `limit` entries, and whether to send it on behalf of the
    /// user.
    pub(super) fn next_query(&self, limit: u16) -> Option<(Query, bool)> {
        let heads = Query::confirmed_heads();
        match self.step {
            Step::Probe { .. } => Some((Query::Membership, true)),
            Step::Await { .. } => None,
            Step::Messages { after } => Some((
                Query::History { before: None, after: Some(after), limit, notes: false },
                true,
            )),
            Step::Reset => Some((heads, false)),
            Step::Changes if self.must_verify() => Some((heads, false)),
            // A removed user must still receive their removal, so the edge queries on its own
            // behalf and stops at that change.
            Step::Changes | Step::Ended { .. } => {
                Some((Query::Changes { after_ver: self.position().ver, limit }, false))
            }
        }
    }

    /// Returns whether the client claims changes that this edge has not seen. Only the home can tell
    /// whether the edge lags or the changes no longer exist.
    fn must_verify(&self) -> bool {
        !self.is_verified && self.progress.is_behind_client()
    }

    /// Compares the client's position with the head at the home. If it is beyond, continues from the
    /// head and returns true.
    pub(super) fn verify(&mut self, head: ChangePosition) -> bool {
        self.is_verified = true;
        let is_ahead = self.progress.is_client_beyond(head);
        if is_ahead {
            self.progress.set_client_ver(head.ver);
        }
        is_ahead
    }

    /// Returns whether the next page may contain something that is hidden from a user with this
    /// access, so that the owner must filter it.
    pub(super) fn needs_filtering(&self, access: Access) -> bool {
        match self.step {
            Step::Probe { .. } | Step::Await { .. } | Step::Ended { .. } | Step::Reset => false,
            Step::Messages { after } => after < access.joined_seq - 1,
            // A cursor starts within a membership, and the owner would hide all but the last one.
            Step::Changes if self.is_for_cursor => false,
            Step::Changes => self.position().ver < self.filtered_until(access),
        }
    }

    /// Returns the last change that the owner must filter. That applies only to the history that a
    /// `sync` has requested. Later changes are delayed live events, which the user receives even if
    /// they have been removed in the meantime.
    pub(super) fn filtered_until(&self, access: Access) -> u64 {
        access.ver.min(self.live_until.ver)
    }

    /// Returns the range to fetch, if other sessions could share it.
    pub(super) fn gap(&self) -> Option<Gap> {
        let ChangePosition { ver, .. } = self.position();
        match self.step {
            Step::Probe { .. } | Step::Await { .. } | Step::Ended { .. } | Step::Reset => None,
            Step::Messages { after } => Some(Gap::Messages { after, at_ver: ver }),
            Step::Changes => (!self.must_verify()).then_some(Gap::Changes { after: ver }),
        }
    }

    /// Starts a `sync` for a session that is paused at `position` and whose client is at `after`.
    /// If too much is missing, returns the position that the client must reset to.
    pub(super) fn begin(
        &mut self,
        after: SyncAfter,
        position: ChangePosition,
    ) -> Option<ChangePosition> {
        (self.live_until, self.is_verified) = (position, false);
        self.progress = Progress::from(position);
        match after {
            SyncAfter::Seq(after) => {
                self.progress.set_client_seq(after);
                self.continue_after(after);
                None
            }
            SyncAfter::Ver(after) => {
                self.step = Step::Changes;
                if position.ver.saturating_sub(after) > self.changes_max {
                    return Some(position);
                }
                if after < position.ver {
                    // The `seq` at that version is unknown until the next message arrives.
                    self.progress = Progress::from(ChangePosition { ver: after, seq: 0 });
                    if !self.is_for_cursor {
                        self.progress.set_history_until(position.ver);
                    }
                } else {
                    self.progress.set_client_ver(after);
                }
                None
            }
        }
    }

    /// Returns whether a page has an expired message that the client has requested with a `sync`.
    pub(super) fn misses_expired(&self, changes: &[Delivery]) -> bool {
        let requested = self.position().ver + 1..=self.live_until.ver;
        let mut changes = changes.iter().map(|delivery| &delivery.change);
        changes.any(|it| requested.contains(&it.ver) && it.event.expired_seq().is_some())
    }

    /// Skips what the client is missing, and returns the position that it must reset to.
    pub(super) fn skip_missing(&mut self) -> ChangePosition {
        if self.position() < self.live_until {
            self.progress = Progress::from(self.live_until);
        }
        self.step = Step::Changes;
        self.position()
    }

    /// Returns an upper bound on the `seq` of the messages that precede the changes. A join
    /// position has no `seq`; its `ver` gives the bound, because the first change is never a
    /// message.
    pub(super) fn seq_max(&self) -> u64 {
        match self.position() {
            ChangePosition { ver, seq: 0 } => ver.saturating_sub(1),
            ChangePosition { seq, .. } => seq,
        }
    }

    /// Returns whether the message at `sent` precedes the changes.
    pub(super) fn is_before_changes(&self, sent: ChangePosition) -> bool {
        match self.position() {
            ChangePosition { ver, seq: 0 } => sent.ver <= ver,
            ChangePosition { seq, .. } => sent.seq <= seq,
        }
    }

    /// Continues with the messages after `after`, or with the changes if no messages remain.
    pub(super) fn continue_after(&mut self, after: u64) {
        let is_done = after >= self.seq_max();
        self.step = if is_done { Step::Changes } else { Step::Messages { after } };
    }

    /// Handles another `sync` of the same conversation. Returns the same as [`Job::begin`].
    pub(super) fn restart(&mut self, after: SyncAfter) -> Option<ChangePosition> {
        self.is_verified = false;
        match (self.step, after) {
            (Step::Probe { .. } | Step::Ended { .. }, _) => self.step = Step::Probe { after },
            (Step::Await { .. }, _) => self.step = Step::Await { after },
            (Step::Messages { .. } | Step::Changes | Step::Reset, SyncAfter::Seq(after)) => {
                self.progress.set_client_seq(after);
                self.continue_after(after);
            }
            (Step::Messages { .. } | Step::Changes | Step::Reset, SyncAfter::Ver(_)) => {
                let position = self.progress.skip_absence().max(self.live_until);
                return self.begin(after, position);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use wire::limits::SYNC_CHANGES;

    use super::*;

    fn job(step: Step, position: ChangePosition) -> Job {
        Job {
            generation: 1,
            step,
            progress: Progress::from(position),
            live_until: position,
            syncs: Vec::new(),
            overflowed: false,
            probed: false,
            is_verified: false,
            is_for_cursor: false,
            wants_ended: false,
            removal: None,
            changes_max: SYNC_CHANGES,
            started_at: Instant::now(),
        }
    }

    #[test]
    fn a_sync_by_seq_during_the_backfill_of_a_join_skips_no_message() {
        let mut job = job(Step::Changes, ChangePosition { ver: 9, seq: 0 });
        assert_eq!(job.restart(SyncAfter::Seq(3)), None);
        assert_eq!(job.step, Step::Messages { after: 3 });
        assert!(job.is_before_changes(ChangePosition { ver: 9, seq: 5 }));
        assert!(
            !job.is_before_changes(ChangePosition { ver: 11, seq: 6 }),
            "it is delivered as a change"
        );
        job.continue_after(job.seq_max());
        assert_eq!((job.step, job.position().ver), (Step::Changes, 9));
    }

    #[test]
    fn a_second_sync_restarts_the_messages_and_keeps_the_change_position() {
        let mut job = job(Step::Changes, ChangePosition { ver: 9, seq: 7 });
        for (after, step) in
            [(3, Step::Messages { after: 3 }), (7, Step::Changes), (0, Step::Messages { after: 0 })]
        {
            assert_eq!(job.restart(SyncAfter::Seq(after)), None);
            assert_eq!((job.step, job.position().ver), (step, 9));
        }
    }

    #[test]
    fn a_sync_by_ver_sends_every_change_or_returns_a_reset_position() {
        let mut job = job(Step::Await { after: SyncAfter::Ver(5) }, ChangePosition::default());
        let position = ChangePosition { ver: 5 + SYNC_CHANGES, seq: 900 };
        assert_eq!(job.begin(SyncAfter::Ver(5), position), None);
        assert_eq!((job.step, job.position().ver), (Step::Changes, 5));
        assert_eq!(job.begin(SyncAfter::Ver(4), position), Some(position));
        assert_eq!((job.step, job.position()), (Step::Changes, position));
        assert_eq!(
            job.restart(SyncAfter::Ver(u64::MAX)),
            None,
            "the client claims a version past the head"
        );
        assert_eq!(job.position().ver, position.ver);
    }
}
