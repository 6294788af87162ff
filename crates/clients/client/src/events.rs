//! The bounded event queue between the connection task and the application.
//!
//! A full queue rejects messages, and the connection task requests them from the edge again once
//! there is room. Events that cannot be requested again are never rejected. They are coalesced
//! instead: updates of the same conversation are merged, and only the latest connection state is
//! kept.

mod event;
mod held;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::Notify;
use wire::client::event::UpdatedPayload;
use wire::{ConversationId, Era};

pub use self::event::Event;
pub(crate) use self::held::Arrival;
use self::held::Held;
use crate::Position;

/// Queue length at which edits, deletions, reactions and other droppable events are discarded.
const DROPPABLE_MAX: usize = 8_192;

#[derive(Debug)]
pub(crate) struct Queue {
    capacity: usize,
    inner: Mutex<Inner>,
    /// Notified when an event is available or the queue has ended.
    readable: Notify,
    /// Notified when a full queue has drained to half its capacity.
    room: Notify,
    /// Notified when there is an [`Arrival`].
    arrived: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    events: VecDeque<Event>,
    held: Held,
    /// Covers the messages that have left the queue.
    position: Position,
    /// The former cursors of the conversations whose `Rewound` event has not been read.
    unread_rewinds: BTreeMap<ConversationId, (u64, Era)>,
    /// The number of messages in `events` and `held`.
    messages: usize,
    overflowed: bool,
    reader_gone: bool,
    ended: bool,
}

/// The queue has no room for another message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Full;

impl Queue {
    pub(crate) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            capacity: capacity.max(1),
            inner: Mutex::default(),
            readable: Notify::new(),
            room: Notify::new(),
            arrived: Notify::new(),
        })
    }

    /// Adds an event. Only messages can be rejected.
    pub(crate) fn push(&self, event: Event) -> Result<(), Full> {
        let mut inner = self.inner.lock();
        // The device needs the events of encrypted conversations even without a reader.
        let is_unwanted = inner.reader_gone && event.encrypted_conversation().is_none();
        if inner.ended || (is_unwanted && !matches!(event, Event::Connected(_))) {
            return Ok(());
        }
        if let Event::Message { conversation, message } = &event {
            inner.position.limit(*conversation, message.seq.saturating_sub(1));
            if inner.messages >= self.capacity {
                inner.overflowed = true;
                return Err(Full);
            }
            inner.messages += 1;
        }
        if let Some(event) = inner.held.intercept(event) {
            self.deliver(&mut inner, event);
        }
        if !inner.held.arrivals.is_empty() {
            self.arrived.notify_one();
        }
        Ok(())
    }

    /// Makes an event available to the reader. A message has already been counted.
    fn deliver(&self, inner: &mut Inner, mut event: Event) {
        if inner.reader_gone {
            return self.on_read(inner, &event);
        }
        if event.is_droppable() {
            if inner.events.len() >= DROPPABLE_MAX {
                return;
            }
        } else if !matches!(event, Event::Message { .. }) {
            inner.coalesce_into(&mut event);
        }
        inner.events.push_back(event);
        self.readable.notify_one();
    }

    /// Locks the queue and returns the reader's position.
    pub(crate) fn position(&self) -> MappedMutexGuard<'_, Position> {
        MutexGuard::map(self.inner.lock(), |inner| &mut inner.position)
    }

    /// Records the era in a `hello`, and returns whether it has risen. Unread messages are then
    /// dropped, and those that still exist are requested again.
    pub(crate) fn enter(&self, era: Era) -> bool {
        let mut inner = self.inner.lock();
        let is_restored = inner.position.enter(era);
        if is_restored {
            inner.events.retain(|event| !matches!(event, Event::Message { .. }));
            inner.held.drop_messages();
            (inner.messages, inner.overflowed) = (0, false);
        }
        is_restored
    }

    /// Moves a cursor back after a restore, and adds `Rewound` if the reader was beyond `seq`.
    pub(crate) fn rewind(&self, conversation: ConversationId, seq: u64) {
        let mut inner = self.inner.lock();
        let Some(former) = inner.position.rewind(conversation, seq) else { return };
        inner.unread_rewinds.entry(conversation).or_insert(former);
        drop(inner);
        _ = self.push(Event::Rewound { conversation, seq });
    }

    /// Returns the position to store. A client that starts from it repeats unread `Rewound` events.
    pub(crate) fn checkpoint(&self) -> Position {
        let inner = self.inner.lock();
        let mut position = inner.position.clone();
        for (id, former) in &inner.unread_rewinds {
            position.undo_rewind(*id, *former);
        }
        let unread = inner.events.iter().chain(inner.held.events());
        for (id, ver) in unread.clone().filter_map(change_position) {
            position.exclude_change(id, ver);
        }
        for event in unread {
            if let Event::Message { conversation, message } = event
                && message.ver < position.left_ver(*conversation)
            {
                position.leave(*conversation, message.ver.saturating_sub(1));
            }
        }
        position
    }

    /// Marks the end of the event stream.
    pub(crate) fn end(&self) {
        self.inner.lock().ended = true;
        self.readable.notify_one();
    }

    /// Waits until a queue that rejected a message has room again. Cancel safe.
    pub(crate) async fn wait_for_room(&self) {
        self.room.notified().await;
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.inner.lock().ended
    }

    /// Waits until an event has been added or the queue has ended.
    pub(crate) async fn wait_until_readable(&self) {
        self.readable.notified().await;
    }

    /// Discards all present and future events.
    pub(crate) fn close_reader(&self) {
        let mut inner = self.inner.lock();
        inner.reader_gone = true;
        inner.events.clear();
        inner.messages = inner.held.message_count();
        drop(inner);
        self.room.notify_one();
    }

    pub(crate) fn pop(&self) -> Option<Event> {
        let mut inner = self.inner.lock();
        let event = inner.events.pop_front()?;
        self.on_read(&mut inner, &event);
        Some(event)
    }

    fn on_read(&self, inner: &mut Inner, event: &Event) {
        if let Event::Rewound { conversation, .. } = event {
            inner.unread_rewinds.remove(conversation);
        }
        if let Event::Message { conversation, message } = event {
            inner.position.advance(*conversation, message.seq, message.epoch);
            inner.messages -= 1;
            if inner.overflowed && inner.messages <= self.capacity / 2 {
                inner.overflowed = false;
                self.room.notify_one();
            }
        }
    }
}

/// Returns the conversation and the `ver` of an edit, a deletion, a reaction or an update.
fn change_position(event: &Event) -> Option<(ConversationId, u64)> {
    if let Event::Edited { conversation, edit } = event {
        Some((*conversation, edit.ver))
    } else if let Event::Deleted { conversation, deletion } = event {
        Some((*conversation, deletion.ver))
    } else if let Event::Reaction { conversation, reaction } = event {
        Some((*conversation, reaction.ver))
    } else if let Event::Updated { conversation, update } = event {
        Some((*conversation, update.ver))
    } else {
        None
    }
}

impl Inner {
    /// If the queue is long, removes older events that `event` supersedes and merges older updates
    /// of the same conversation into it.
    fn coalesce_into(&mut self, event: &mut Event) {
        const COALESCE_AT: usize = 256;
        if self.events.len() < COALESCE_AT {
            return;
        }
        self.events.retain_mut(|old| match (old, &mut *event) {
            (
                Event::Updated { conversation: old_id, update: old },
                Event::Updated { conversation: new_id, update: new },
            ) if old_id == new_id => {
                **new =
                    UpdatedPayload::merged(std::mem::take(&mut **old), std::mem::take(&mut **new));
                false
            }
            (
                Event::Expired { conversation: old_id, first_seq: old },
                Event::Expired { conversation: new_id, first_seq: new },
            ) => old_id != new_id || old > new,
            (Event::Presence(old), Event::Presence(new)) => old.user_id != new.user_id,
            (
                Event::Connected(_) | Event::Disconnected { .. },
                Event::Connected(_) | Event::Disconnected { .. },
            )
            | (Event::RateLimited { .. }, Event::RateLimited { .. })
            | (Event::Listed, Event::Listed)
            | (Event::StatusChanged, Event::StatusChanged)
            | (Event::Error(_), Event::Error(_)) => false,
            _ => true,
        });
    }
}

#[cfg(test)]
mod tests {
    use wire::client::event::MessagePayload;

    use super::*;

    fn message(seq: u64) -> Event {
        let message: MessagePayload = serde_json::from_value(serde_json::json!({
            "message_id": "m", "seq": seq, "ver": seq, "epoch": 1, "sender": "a", "device_id": "", "ts_ms": 0, "body": "x",
        }))
        .unwrap();
        let conversation = ConversationId::from_bytes(&[0x10; 23]).unwrap();
        Event::Message { conversation, message: Box::new(message) }
    }

    fn disconnected() -> Event {
        Event::Disconnected { why: "x".into() }
    }

    #[tokio::test]
    async fn a_full_queue_rejects_messages_and_signals_when_there_is_room() {
        let queue = Queue::new(2);
        assert_eq!(queue.push(message(1)), Ok(()));
        assert_eq!(queue.push(message(2)), Ok(()));
        assert_eq!(queue.push(message(3)), Err(Full));
        assert_eq!(
            queue.push(disconnected()),
            Ok(()),
            "events that cannot be requested again are never rejected"
        );
        assert!(queue.pop().is_some());
        queue.wait_for_room().await;
        assert_eq!(queue.push(message(3)), Ok(()));
    }

    #[test]
    fn a_stored_position_includes_a_rewind_only_after_its_event_is_read() {
        let (queue, id) = (Queue::new(2), ConversationId::from_bytes(&[0x10; 23]).unwrap());
        queue.enter(Era(0));
        queue.position().limit(id, 8);
        queue.enter(Era(1));
        let stale = queue.checkpoint();
        queue.rewind(id, 5);
        assert_eq!(queue.checkpoint(), stale);
        assert_eq!(queue.pop(), Some(Event::Rewound { conversation: id, seq: 5 }));
        assert_eq!(queue.checkpoint().seq(id), Some(5));
    }

    fn updated(update: serde_json::Value) -> Event {
        let conversation = ConversationId::from_bytes(&[0x11; 23]).unwrap();
        let update = serde_json::from_value(update).unwrap();
        Event::Updated { conversation, update }
    }

    #[tokio::test]
    async fn updates_of_a_conversation_are_merged_for_a_slow_reader() {
        let queue = Queue::new(2);
        for ver in 1..=10_000_u64 {
            let (added_user, removed_user) =
                (format!("u{}", ver % 7), format!("u{}", (ver + 3) % 7));
            let update = serde_json::json!({"ver": ver, "epoch": 1, "by": "ann", "removed": [removed_user],
                "added": [{"user_id": added_user, "role": "member"}], "roles": {"ann": "owner"},
                "member_count": 5});
            assert_eq!(queue.push(updated(update)), Ok(()));
        }
        assert!(queue.inner.lock().events.len() <= 256);
        let (mut members, mut last) = (std::collections::BTreeSet::new(), 0);
        while let Some(Event::Updated { update, .. }) = queue.pop() {
            assert!(update.ver > last);
            last = update.ver;
            members.extend(update.added.iter().map(|added| added.user_id.clone()));
            for user in &update.removed {
                members.remove(user);
            }
        }
        // Each user's last change wins: updates 9,997 to 10,000 added users 1 to 4, and users 0, 5
        // and 6 were removed.
        let expected = ["u1", "u2", "u3", "u4"];
        assert_eq!(last, 10_000);
        assert!(members.iter().eq(expected), "{members:?}");
    }

    #[tokio::test]
    async fn a_flapping_connection_does_not_fill_the_queue() {
        let queue = Queue::new(2);
        for _ in 0..10_000 {
            assert_eq!(queue.push(disconnected()), Ok(()));
        }
        assert!(queue.inner.lock().events.len() <= 256);
    }
}
