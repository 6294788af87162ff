//! The versions that an edge remembers about a watched conversation, beside the position of its
//! feed. They decide whether a cached page, a replica's response or a delivered text is current.

use wire::change::Event;

/// Each mark is a `ver` of the conversation. Within one history, none falls, except `replayed`,
/// which is unknown during a new watch. A fork reuses versions, so it resets the three marks that
/// vouch for content. The other two only cause additional checks if they are too high, and stay.
#[derive(Default)]
pub(super) struct VersionMarks {
    /// The highest version that a response has shown to any client of this edge.
    shown: u64,
    /// No delivered change after this version has replaced any text. `None` until the owner has
    /// responded, because changes before the watch are unknown.
    text_current: Option<u64>,
    /// The last edit, deletion or expiry that was delivered, or 0. At most `text_current`.
    last_revision: u64,
    /// The head of the last replay from history.
    replayed: Replayed,
    /// No received change after this version has reduced anyone's access. Valid once the owner has
    /// reported a head.
    access_current: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Replayed {
    UpTo(u64),
    /// A replay has been requested, and the owner has not reported its head yet.
    Pending,
}

impl Default for Replayed {
    fn default() -> Self {
        Self::UpTo(0)
    }
}

impl VersionMarks {
    pub(super) fn shown(&self) -> u64 {
        self.shown
    }

    pub(super) fn text_current(&self) -> Option<u64> {
        self.text_current
    }

    pub(super) fn is_revised_after(&self, ver: u64) -> bool {
        ver < self.last_revision
    }

    pub(super) fn may_be_restricted_after(&self, ver: u64) -> bool {
        ver < self.access_current
    }

    pub(super) fn is_replay_pending(&self) -> bool {
        self.replayed == Replayed::Pending
    }

    /// Returns whether a change may have been read from history. The owner takes the head before it
    /// reads, so even the last replayed change can have text from after a removal.
    pub(super) fn may_be_replayed(&self, ver: u64) -> bool {
        match self.replayed {
            Replayed::UpTo(head) => ver <= head,
            Replayed::Pending => true,
        }
    }

    pub(super) fn on_shown(&mut self, ver: u64) {
        self.shown = self.shown.max(ver);
    }

    pub(super) fn on_restriction(&mut self, ver: u64) {
        self.access_current = self.access_current.max(ver);
    }

    pub(super) fn on_replay_requested(&mut self) {
        self.replayed = Replayed::Pending;
    }

    /// Records the head in the owner's response to a watch.
    pub(super) fn on_watch_response(&mut self, head: u64) {
        self.replayed = Replayed::UpTo(match self.replayed {
            Replayed::UpTo(earlier) => earlier.min(head),
            Replayed::Pending => head,
        });
        self.text_current.get_or_insert(head);
    }

    /// Records the head in the response to a query that fills a hole.
    pub(super) fn on_hole_response(&mut self, head: u64) {
        if let Replayed::UpTo(earlier) = &mut self.replayed {
            *earlier = head.max(*earlier);
        }
    }

    pub(super) fn on_delivered(&mut self, ver: u64, event: &Event) {
        let is_revision = matches!(event, Event::Revised(_) | Event::Expired(_));
        let may_hide_text = matches!(
            event,
            Event::Mls(_) | Event::SettingsChanged(_) | Event::Scrubbed(_) | Event::Closed(_)
        );
        if is_revision {
            self.last_revision = self.last_revision.max(ver);
        }
        if is_revision || may_hide_text {
            self.text_current = self.text_current.max(Some(ver));
        }
    }

    /// Records that the change `ver` belongs to another history than those before it.
    pub(super) fn on_fork(&mut self, ver: u64) {
        self.shown = 0;
        self.text_current = Some(ver);
        self.last_revision = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_that_fill_a_hole_count_as_replayed() {
        let mut marks = VersionMarks::default();
        marks.on_hole_response(7);
        marks.on_hole_response(5);
        assert!(marks.may_be_replayed(7) && !marks.may_be_replayed(8));
    }
}
