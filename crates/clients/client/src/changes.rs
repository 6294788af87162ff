//! Orders a conversation's non-message changes: edits, deletions, reactions and membership changes.
//! Each is delivered once and in order, even across reconnects. Performs no I/O.
//!
//! Within a session, the edge sends every change. A new session first requests the missed messages.
//! The response also reports the latest `ver`; if there were more changes than messages, the client
//! requests the changes as well. Live changes are buffered until then.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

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
    version: ChangeVersion,
    /// The last message at or before this position, if any has been received.
    seq: Option<u64>,
}

/// The stored form of a [`Position`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub(crate) ver: u64,
    /// The last message as of `ver`, or a later one, if known.
    pub(crate) seq: Option<u64>,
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
    buffered: BTreeMap<ChangeVersion, C>,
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
    fn advance(&mut self, version: ChangeVersion, seq: Option<u64>) {
        if version > self.version {
            (self.version, self.seq) = (version, seq.or(self.seq));
        }
    }
}

impl<C> ChangeOrder<C> {
    /// Continues after a checkpoint. Changes are buffered until the next sync response.
    pub(crate) fn restored(Checkpoint { ver, seq }: Checkpoint) -> Self {
        let position = Position { version: ChangeVersion { epoch: 0, ver }, seq };
        let mut order = Self { position: Some(position), waiting: None };
        order.begin_session();
        order
    }

    /// Returns the position up to which all changes have been delivered.
    pub(crate) fn checkpoint(&self) -> Option<Checkpoint> {
        self.position.map(|Position { version, seq }| Checkpoint { ver: version.ver, seq })
    }

    /// Records a received message.
    pub(crate) fn record_message(&mut self, version: ChangeVersion, seq: u64) {
        self.advance(version, Some(seq));
    }

    fn advance(&mut self, version: ChangeVersion, seq: Option<u64>) {
        match &mut self.waiting {
            Some(waiting) => waiting.newest.advance(version, seq),
            None => self.position.get_or_insert_default().advance(version, seq),
        }
    }

    /// Processes a non-message change. Returns it if it can be delivered now.
    pub(crate) fn on_change(&mut self, version: ChangeVersion, change: C) -> Option<C> {
        if self.position.is_some_and(|position| version <= position.version) {
            return None;
        }
        self.advance(version, None);
        let Some(waiting) = &mut self.waiting else { return Some(change) };
        if waiting.buffered.len() < BUFFERED_MAX {
            waiting.buffered.entry(version).or_insert(change);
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
        let (buffered, newest) = (BTreeMap::new(), Position::default());
        self.waiting = Some(Waiting { buffered, newest, is_truncated: false });
        position.seq.is_none().then_some(position.version.ver)
    }

    /// Handles the end of a sync response, which contained either messages or, if `by_ver` is set,
    /// all changes. `head_seq` is the conversation's last message and `head_ver` its last change.
    pub(crate) fn on_sync_done(
        &mut self,
        head_seq: u64,
        head_ver: u64,
        by_ver: bool,
    ) -> SyncOutcome<C> {
        let position = self.position.unwrap_or_default();
        if self.waiting.is_none() {
            self.advance(
                ChangeVersion { epoch: position.version.epoch, ver: head_ver },
                Some(head_seq),
            );
        }
        let changes = head_ver.saturating_sub(position.version.ver);
        let messages = position.seq.map_or(0, |seq| head_seq.saturating_sub(seq));
        if self.waiting.is_some() && changes > messages && !by_ver {
            return SyncOutcome::RequestChanges(position.version.ver);
        }
        let Some(Waiting { buffered, mut newest, is_truncated }) = self.waiting.take() else {
            return SyncOutcome::Complete { changes: Vec::new(), is_truncated: false };
        };
        // The response omits the head's epoch. Use the newest known one, since no older epoch can
        // follow.
        let epoch = newest.version.epoch.max(position.version.epoch);
        newest.advance(ChangeVersion { epoch, ver: head_ver }, Some(head_seq));
        newest.seq = newest.seq.or(position.seq);
        self.position = Some(newest);
        SyncOutcome::Complete { changes: buffered.into_values().collect(), is_truncated }
    }

    /// Records that too many changes were missed for the edge to send them.
    pub(crate) fn mark_truncated(&mut self) {
        if let Some(waiting) = &mut self.waiting {
            waiting.is_truncated = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(ver: u64) -> ChangeVersion {
        ChangeVersion { epoch: 1, ver }
    }

    fn complete(changes: &[u64]) -> SyncOutcome<u64> {
        SyncOutcome::Complete { changes: changes.to_vec(), is_truncated: false }
    }

    /// Returns an order in which message 1 is change 2, and change 3 edits that message.
    fn order() -> ChangeOrder<u64> {
        let mut order = ChangeOrder::default();
        order.record_message(version(2), 1);
        assert_eq!(order.on_change(version(3), 3), Some(3));
        assert_eq!(order.on_change(version(3), 3), None, "once");
        order
    }

    #[test]
    fn changes_are_not_requested_if_only_messages_were_missed() {
        let mut order = order();
        order.begin_session();
        for seq in 2..=4 {
            order.record_message(version(seq + 2), seq);
        }
        assert_eq!(order.on_change(version(7), 7), None, "the change is buffered");
        assert_eq!(order.on_sync_done(4, 6, false), complete(&[7]));
        assert_eq!(
            (order.on_change(version(7), 7), order.on_change(version(8), 8)),
            (None, Some(8))
        );
    }

    #[test]
    fn a_missed_edit_is_delivered_before_live_edits() {
        let mut order = order();
        order.begin_session();
        order.record_message(version(5), 2);
        assert_eq!(order.on_change(version(6), 6), None);
        assert_eq!(order.on_sync_done(2, 5, false), SyncOutcome::RequestChanges(3));
        assert_eq!(
            order.on_sync_done(2, 5, false),
            SyncOutcome::RequestChanges(3),
            "a response to a different request"
        );
        for ver in [4, 6] {
            assert_eq!(order.on_change(version(ver), ver), None);
        }
        assert_eq!(order.on_sync_done(2, 6, true), complete(&[4, 6]));
        assert_eq!(order.on_change(version(7), 7), Some(7));
    }

    #[test]
    fn changes_are_requested_immediately_if_no_message_is_known() {
        let mut order = ChangeOrder::default();
        assert_eq!(order.begin_session(), None);
        assert_eq!(order.on_change(version(9), 9), Some(9));
        assert_eq!(order.begin_session(), Some(9));
    }

    #[test]
    fn too_many_missed_changes_are_reported_as_truncated() {
        let mut order = order();
        order.begin_session();
        assert_eq!(order.on_sync_done(1, 5_000, false), SyncOutcome::RequestChanges(3));
        order.mark_truncated();
        assert_eq!(
            order.on_sync_done(1, 5_000, true),
            SyncOutcome::Complete { changes: vec![], is_truncated: true }
        );
        assert_eq!(
            (order.on_change(version(5_000), 0), order.on_change(version(5_001), 1)),
            (None, Some(1))
        );
    }

    #[test]
    fn changes_of_a_higher_epoch_are_accepted_after_a_region_is_lost() {
        let mut order = order();
        assert_eq!(order.on_change(ChangeVersion { epoch: 2, ver: 3 }, 30), Some(30));
        order.begin_session();
        assert_eq!(order.on_sync_done(1, 2, false), complete(&[]), "the history is shorter now");
        assert_eq!(order.on_change(ChangeVersion { epoch: 3, ver: 3 }, 31), Some(31));
    }
}
