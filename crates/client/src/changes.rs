//! Orders a conversation's non-message changes: edits, deletions, reactions and membership changes.
//! Each is delivered once and in order, even across reconnects. Performs no I/O.
//!
//! Within a session, the edge sends every change. A new session first requests the missed messages.
//! The response also reports the latest `ver`; if there were more changes than messages, the client
//! requests the changes as well. Live changes are buffered until then.

use std::collections::BTreeMap;

/// Maximum number of buffered changes. Further changes are dropped, and the application is notified
/// that it must reload the messages it displays.
const BUFFERED_MAX: usize = 2_048;

/// Identifies and orders a change. If two changes have the same `ver`, the higher epoch wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChangeVersion {
    pub(crate) epoch: u64,
    pub(crate) ver: u64,
}

/// The client's position in a conversation's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Position {
    at: ChangeVersion,
    /// The last message at or before this position, if any has been received.
    seq: Option<u64>,
}

/// Ordering state for the changes of one conversation. `C` is the change type.
#[derive(Debug)]
pub(crate) struct ChangeOrder<C> {
    /// `None` until the first change or message is received.
    position: Option<Position>,
    /// Set while missed changes are being requested.
    waiting: Option<Waiting<C>>,
}

#[derive(Debug)]
struct Waiting<C> {
    held: BTreeMap<ChangeVersion, C>,
    /// The newest position received while waiting.
    newest: Position,
    /// Whether any changes were dropped.
    is_truncated: bool,
}

/// The action to take after a sync response from the edge.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SyncOutcome<C> {
    /// Request the changes after this `ver`.
    RequestChanges(u64),
    /// The client has caught up: deliver these changes and all later ones.
    Complete {
        changes: Vec<C>,
        /// Whether other changes were omitted.
        is_truncated: bool,
    },
}

impl<C> Default for ChangeOrder<C> {
    fn default() -> Self {
        Self { position: None, waiting: None }
    }
}

impl Position {
    fn note(&mut self, at: ChangeVersion, seq: Option<u64>) {
        if at > self.at {
            (self.at, self.seq) = (at, seq.or(self.seq));
        }
    }
}

impl<C> ChangeOrder<C> {
    /// Records a received message.
    pub(crate) fn note_message(&mut self, at: ChangeVersion, seq: u64) {
        self.note(at, Some(seq));
    }

    fn note(&mut self, at: ChangeVersion, seq: Option<u64>) {
        match &mut self.waiting {
            Some(waiting) => waiting.newest.note(at, seq),
            None => self.position.get_or_insert_default().note(at, seq),
        }
    }

    /// Processes a non-message change. Returns it if it can be delivered now.
    pub(crate) fn take(&mut self, at: ChangeVersion, change: C) -> Option<C> {
        if self.position.is_some_and(|position| at <= position.at) {
            return None;
        }
        self.note(at, None);
        let Some(waiting) = &mut self.waiting else { return Some(change) };
        if waiting.held.len() < BUFFERED_MAX {
            waiting.held.entry(at).or_insert(change);
        } else {
            waiting.is_truncated = true;
        }
        None
    }

    /// Starts buffering changes after a disconnect, until the client knows what it missed. If no
    /// message is known to sync from, returns the `ver` after which to request changes.
    pub(crate) fn begin_session(&mut self) -> Option<u64> {
        let position = self.position?;
        // Previously buffered changes will be received again.
        let (held, newest) = (BTreeMap::new(), Position::default());
        self.waiting = Some(Waiting { held, newest, is_truncated: false });
        position.seq.is_none().then_some(position.at.ver)
    }

    /// Handles the end of a sync response, which contained either messages or, if `by_ver` is set,
    /// all changes. `head_seq` is the conversation's last message and `head_ver` its last change.
    pub(crate) fn answered(
        &mut self,
        head_seq: u64,
        head_ver: u64,
        by_ver: bool,
    ) -> SyncOutcome<C> {
        let position = self.position.unwrap_or_default();
        if self.waiting.is_none() {
            self.note(ChangeVersion { epoch: position.at.epoch, ver: head_ver }, Some(head_seq));
        }
        let changes = head_ver.saturating_sub(position.at.ver);
        let messages = position.seq.map_or(0, |seq| head_seq.saturating_sub(seq));
        if self.waiting.is_some() && changes > messages && !by_ver {
            return SyncOutcome::RequestChanges(position.at.ver);
        }
        let Some(Waiting { held, mut newest, is_truncated }) = self.waiting.take() else {
            return SyncOutcome::Complete { changes: Vec::new(), is_truncated: false };
        };
        // The response omits the head's epoch. Use the newest known one, since no older epoch can
        // follow.
        let epoch = newest.at.epoch.max(position.at.epoch);
        newest.note(ChangeVersion { epoch, ver: head_ver }, Some(head_seq));
        newest.seq = newest.seq.or(position.seq);
        self.position = Some(newest);
        SyncOutcome::Complete { changes: held.into_values().collect(), is_truncated }
    }

    /// Records that too many changes were missed for the edge to send them.
    pub(crate) fn cut(&mut self) {
        if let Some(waiting) = &mut self.waiting {
            waiting.is_truncated = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ver: u64) -> ChangeVersion {
        ChangeVersion { epoch: 1, ver }
    }

    fn whole(changes: &[u64]) -> SyncOutcome<u64> {
        SyncOutcome::Complete { changes: changes.to_vec(), is_truncated: false }
    }

    /// Returns an order in which message 1 is change 2, and change 3 edits that message.
    fn order() -> ChangeOrder<u64> {
        let mut order = ChangeOrder::default();
        order.note_message(at(2), 1);
        assert_eq!(order.take(at(3), 3), Some(3));
        assert_eq!(order.take(at(3), 3), None, "once");
        order
    }

    #[test]
    fn changes_are_not_requested_if_only_messages_were_missed() {
        let mut order = order();
        order.begin_session();
        for seq in 2..=4 {
            order.note_message(at(seq + 2), seq);
        }
        assert_eq!(order.take(at(7), 7), None, "the change is buffered");
        assert_eq!(order.answered(4, 6, false), whole(&[7]));
        assert_eq!((order.take(at(7), 7), order.take(at(8), 8)), (None, Some(8)));
    }

    #[test]
    fn a_missed_edit_is_delivered_before_live_edits() {
        let mut order = order();
        order.begin_session();
        order.note_message(at(5), 2);
        assert_eq!(order.take(at(6), 6), None);
        assert_eq!(order.answered(2, 5, false), SyncOutcome::RequestChanges(3));
        assert_eq!(
            order.answered(2, 5, false),
            SyncOutcome::RequestChanges(3),
            "a response to a different request"
        );
        for ver in [4, 6] {
            assert_eq!(order.take(at(ver), ver), None);
        }
        assert_eq!(order.answered(2, 6, true), whole(&[4, 6]));
        assert_eq!(order.take(at(7), 7), Some(7));
    }

    #[test]
    fn changes_are_requested_immediately_if_no_message_is_known() {
        let mut order = ChangeOrder::default();
        assert_eq!(order.begin_session(), None);
        assert_eq!(order.take(at(9), 9), Some(9));
        assert_eq!(order.begin_session(), Some(9));
    }

    #[test]
    fn too_many_missed_changes_are_reported_as_truncated() {
        let mut order = order();
        order.begin_session();
        assert_eq!(order.answered(1, 5_000, false), SyncOutcome::RequestChanges(3));
        order.cut();
        assert_eq!(
            order.answered(1, 5_000, true),
            SyncOutcome::Complete { changes: vec![], is_truncated: true }
        );
        assert_eq!((order.take(at(5_000), 0), order.take(at(5_001), 1)), (None, Some(1)));
    }

    #[test]
    fn changes_of_a_higher_epoch_are_accepted_after_a_region_is_lost() {
        let mut order = order();
        assert_eq!(order.take(ChangeVersion { epoch: 2, ver: 3 }, 30), Some(30));
        order.begin_session();
        assert_eq!(order.answered(1, 2, false), whole(&[]), "the history is shorter now");
        assert_eq!(order.take(ChangeVersion { epoch: 3, ver: 3 }, 31), Some(31));
    }
}
