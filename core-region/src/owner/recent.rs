//! The last messages of a conversation, which pushes and resumed sessions would otherwise read from
//! the store shortly after they were written.

use std::collections::VecDeque;

use bytes::Bytes;
use wire::change::{Event, Recorded};
use wire::codec::SCRATCH_BYTES;
use wire::command::{Answer, Delivery};
use wire::limits::HISTORY_PAGE_MAX;

use crate::reads::Read;

/// Maximum memory for the messages of one conversation.
const BYTES_MAX: usize = 4_096;

/// The encoded messages that directly precede the committed head. Any other change could alter or
/// hide them, so it discards them all.
#[derive(Default)]
pub(super) struct RecentMessages(VecDeque<Bytes>);

impl RecentMessages {
    pub(super) fn record_committed(&mut self, change: &Recorded) {
        if !matches!(change.event, Event::Message(_)) {
            self.0 = VecDeque::new();
            return;
        }
        self.0.push_back(change.bytes().clone());
        while self.estimated_bytes() > BYTES_MAX {
            self.0.pop_front();
        }
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        self.0.iter().map(|bytes| bytes.len().max(SCRATCH_BYTES)).sum()
    }

    /// Returns the response to a read, unless it needs the store.
    pub(super) fn answer(&self, read: &Read) -> Option<Answer> {
        if let Read::History { page, reader: None, head_seq, head_ver, .. } = *read {
            let messages = self.last(head_seq.checked_sub(page.first()?)? + 1)?;
            return Some(page.answer(messages, (head_seq, head_ver)));
        }
        let Read::Changes { after_ver, limit, head_ver, .. } = *read else { return None };
        let changes = self.last(head_ver.checked_sub(after_ver)?)?.into_iter();
        let page = changes.take(limit.clamp(1, HISTORY_PAGE_MAX).into());
        let changes = page.map(|change| Delivery { change, view: None, trace: None }).collect();
        Some(Answer::Changes { changes, head_ver })
    }

    fn last(&self, count: u64) -> Option<Vec<Recorded>> {
        let skipped =
            self.0.len().checked_sub(usize::try_from(count).ok().filter(|it| *it > 0)?)?;
        self.0.range(skipped..).map(|bytes| Recorded::from_bytes(bytes.clone()).ok()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::message;

    #[test]
    fn only_the_newest_messages_are_kept() {
        let mut recent = RecentMessages::default();
        (1..=100).for_each(|seq| recent.record_committed(&message(seq)));
        assert_eq!(recent.last(2), Some(vec![message(99), message(100)]));
        assert_eq!(recent.last(100), None);
    }
}
