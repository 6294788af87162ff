//! Coalesces read and delivery receipts. Only the highest of each conversation is sent, at most
//! once per second.
//!
//! Receipts are not acknowledged, so recent ones are resent in the next session.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use wire::ConversationId;
use wire::client::event::ReceiptKind;
use wire::client::request::{Request, RequestBody};

const INTERVAL: Duration = Duration::from_secs(1);
/// Receipts sent longer ago than this are assumed to be durable and are not resent.
const RESEND_WINDOW: Duration = Duration::from_secs(30);

/// Receipt cursors by conversation. Bounded by the number of conversations that the application
/// knows.
#[derive(Debug, Default)]
pub(crate) struct Receipts {
    conversations: Mutex<BTreeMap<ConversationId, Cursors>>,
    pub(super) changed: Notify,
}

#[derive(Debug, Default)]
struct Cursors {
    read: Cursor,
    delivered: Cursor,
    sent_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Cursor {
    recorded: u64,
    sent: u64,
}

impl Cursors {
    fn has_unsent(&self) -> bool {
        [self.read, self.delivered].iter().any(|cursor| cursor.recorded > cursor.sent)
    }

    fn due_at(&self, now: Instant) -> Option<Instant> {
        self.has_unsent().then(|| self.sent_at.map_or(now, |at| at + INTERVAL))
    }
}

impl Receipts {
    pub(crate) fn record(&self, conversation: ConversationId, kind: ReceiptKind, seq: u64) {
        let mut all = self.conversations.lock();
        let cursors = all.entry(conversation).or_default();
        // A read receipt implies delivery.
        cursors.delivered.recorded = cursors.delivered.recorded.max(seq);
        if kind == ReceiptKind::Read {
            cursors.read.recorded = cursors.read.recorded.max(seq);
            // A read receipt is sent even if it does not advance, because it clears `marked_unread`.
            cursors.read.sent = 0;
            cursors.delivered.sent = cursors.delivered.sent.max(seq);
        }
        drop(all);
        self.changed.notify_one();
    }

    pub(super) fn clear(&self) {
        self.conversations.lock().clear();
    }

    /// Marks recent receipts for resending, because the previous session may have lost them.
    pub(super) fn begin_session(&self, now: Instant) {
        self.conversations.lock().retain(|_, cursors| {
            let is_recent = cursors.sent_at.is_none_or(|at| at + RESEND_WINDOW > now);
            if is_recent {
                cursors.delivered.sent = cursors.read.recorded;
                (cursors.read.sent, cursors.sent_at) = (0, None);
            }
            is_recent || cursors.has_unsent()
        });
    }

    /// Returns the receipts that are due, and marks them as sent.
    pub(super) fn take(&self, now: Instant) -> Vec<Request> {
        let mut requests = Vec::new();
        for (conversation, cursors) in self.conversations.lock().iter_mut() {
            if cursors.due_at(now).is_none_or(|at| at > now) {
                continue;
            }
            cursors.sent_at = Some(now);
            for (kind, cursor) in [
                (ReceiptKind::Read, &mut cursors.read),
                (ReceiptKind::Delivered, &mut cursors.delivered),
            ] {
                if cursor.recorded > cursor.sent {
                    cursor.sent = cursor.recorded;
                    let (conversation, seq) = (*conversation, cursor.recorded);
                    let body = RequestBody::Receipt { conversation, kind, seq, thread: None };
                    requests.push(Request { id: None, body });
                }
            }
        }
        requests
    }

    /// Returns when the next receipt is due.
    pub(super) fn wakes_at(&self, now: Instant) -> Option<Instant> {
        self.conversations.lock().values().filter_map(|cursors| cursors.due_at(now)).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(receipts: &Receipts, now: Instant) -> Vec<(ReceiptKind, u64)> {
        let requests = receipts.take(now).into_iter();
        requests
            .map(|request| match request.body {
                RequestBody::Receipt { kind, seq, .. } => (kind, seq),
                other => panic!("{other:?}"),
            })
            .collect()
    }

    #[test]
    fn a_repeated_read_receipt_is_sent_again() {
        let (receipts, start) = (Receipts::default(), Instant::now());
        let id = ConversationId::from_bytes(&[0x11; 23]).unwrap();
        for now in [start, start + INTERVAL] {
            receipts.record(id, ReceiptKind::Read, 7);
            assert_eq!(taken(&receipts, now), [(ReceiptKind::Read, 7)]);
        }
    }

    #[test]
    fn the_highest_receipt_is_sent_once_per_second_and_again_in_the_next_session() {
        let (receipts, start) = (Receipts::default(), Instant::now());
        let id = ConversationId::from_bytes(&[0x11; 23]).unwrap();
        receipts.record(id, ReceiptKind::Delivered, 3);
        assert_eq!(taken(&receipts, start), [(ReceiptKind::Delivered, 3)]);
        for seq in [4, 7, 6] {
            receipts.record(id, ReceiptKind::Read, seq);
        }
        assert!(taken(&receipts, start).is_empty());
        assert_eq!(receipts.wakes_at(start), Some(start + INTERVAL));
        assert_eq!(taken(&receipts, start + INTERVAL), [(ReceiptKind::Read, 7)]);
        assert_eq!(receipts.wakes_at(start), None);
        receipts.begin_session(start + INTERVAL);
        assert_eq!(taken(&receipts, start + INTERVAL), [(ReceiptKind::Read, 7)]);
        receipts.begin_session(start + INTERVAL + RESEND_WINDOW);
        assert!(taken(&receipts, start + INTERVAL + RESEND_WINDOW).is_empty());
    }
}
