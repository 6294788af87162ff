//! Holds the events of each encrypted conversation until the device has decrypted them, so that
//! they stay in order and no conversation delays another. Held events count as unread.

use std::collections::{BTreeMap, VecDeque};

use wire::ConversationId;

use super::{DROPPABLE_MAX, Event, Queue};

/// Maximum number of events that are decrypted with one write of the state.
const BATCH_MAX: usize = 128;

/// Something for the device to handle.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// A session has started.
    Session,
    /// A conversation has held events. It is not announced again until they have run out.
    Events(ConversationId),
}

/// Identifies the events that [`Queue::peek_held`] has returned.
#[derive(Clone, Copy)]
pub(crate) struct Ticket {
    id: ConversationId,
    count: usize,
    restores: u64,
}

#[derive(Debug, Default)]
pub(super) struct Held {
    is_enabled: bool,
    conversations: BTreeMap<ConversationId, VecDeque<Event>>,
    pub(super) arrivals: VecDeque<Arrival>,
    /// Invalidates the tickets from before a restore.
    restores: u64,
}

impl Held {
    /// Returns the event unless it is held or dropped.
    pub(super) fn intercept(&mut self, event: Event) -> Option<Event> {
        if !self.is_enabled {
            return Some(event);
        }
        if matches!(event, Event::Connected(_)) && !self.arrivals.contains(&Arrival::Session) {
            self.arrivals.push_back(Arrival::Session);
        }
        let Some(id) = event.encrypted_conversation() else { return Some(event) };
        let events = self.conversations.entry(id).or_insert_with(|| {
            self.arrivals.push_back(Arrival::Events(id));
            VecDeque::new()
        });
        // The queue's capacity bounds the messages, and the device fetches what it misses.
        if events.len() >= DROPPABLE_MAX && !matches!(event, Event::Message { .. }) {
            return Some(event).filter(|event| !event.is_droppable());
        }
        events.push_back(event);
        None
    }

    pub(super) fn events(&self) -> impl Iterator<Item = &Event> + Clone {
        self.conversations.values().flatten()
    }

    pub(super) fn message_count(&self) -> usize {
        self.events().filter(|event| matches!(event, Event::Message { .. })).count()
    }

    pub(super) fn drop_messages(&mut self) {
        self.restores += 1;
        for events in self.conversations.values_mut() {
            events.retain(|event| !matches!(event, Event::Message { .. }));
        }
    }
}

impl Queue {
    /// Starts to hold the events of encrypted conversations.
    pub(crate) fn hold_encrypted(&self) {
        self.inner.lock().held.is_enabled = true;
    }

    /// Cancel safe.
    pub(crate) async fn next_arrival(&self) -> Arrival {
        loop {
            if let Some(arrival) = self.inner.lock().held.arrivals.pop_front() {
                return arrival;
            }
            self.arrived.notified().await;
        }
    }

    /// Returns copies of a conversation's oldest held events, or `None` if they have run out.
    pub(crate) fn peek_held(&self, id: ConversationId) -> Option<(Ticket, Vec<Event>)> {
        let held = &mut self.inner.lock().held;
        let events: Vec<_> = held.conversations.get(&id)?.iter().take(BATCH_MAX).cloned().collect();
        if events.is_empty() {
            held.conversations.remove(&id);
            return None;
        }
        Some((Ticket { id, count: events.len(), restores: held.restores }, events))
    }

    /// Returns whether the held messages leave enough room for those of other conversations.
    pub(crate) fn may_keep_holding(&self) -> bool {
        self.inner.lock().held.message_count() <= self.capacity / 2
    }

    /// Replaces held events with those for the application, which must include every message.
    pub(crate) fn release(&self, ticket: Ticket, events: Vec<Event>) {
        let mut inner = self.inner.lock();
        if inner.ended || inner.held.restores != ticket.restores {
            return;
        }
        inner.held.conversations.entry(ticket.id).or_default().drain(..ticket.count);
        for event in events {
            self.deliver(&mut inner, event);
        }
    }
}

impl Event {
    /// Returns the conversation if it is encrypted and the event is ordered with its messages.
    pub(crate) fn encrypted_conversation(&self) -> Option<ConversationId> {
        let (Self::Message { conversation, .. }
        | Self::Edited { conversation, .. }
        | Self::Deleted { conversation, .. }
        | Self::Reaction { conversation, .. }
        | Self::Receipt { conversation, .. }
        | Self::Updated { conversation, .. }
        | Self::Handshake { conversation, .. }
        | Self::Discovered { conversation, .. }
        | Self::Outdated { conversation }
        | Self::Rewound { conversation, .. }
        | Self::Expired { conversation, .. }
        | Self::Left { conversation, .. }) = self
        else {
            let Self::Joined(joined) = self else { return None };
            return Some(joined.conversation_id).filter(|id| id.is_encrypted());
        };
        Some(*conversation).filter(|id| id.is_encrypted())
    }
}
