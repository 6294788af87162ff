//! Records all sends, acknowledgements and deliveries.

use std::collections::{HashMap, HashSet};
use std::time::Instant;

use checker::{Checker, Observed};
use client::Event;
use parking_lot::{Mutex, MutexGuard};
use wire::client::event::MessagePayload;
use wire::{ClientMsgId, ConversationId, Epoch, MessageId};

use super::{Acked, Writer};

const ERRORS_MAX: usize = 30;

/// A message's epoch and seq.
pub(super) type MessagePosition = (u64, u64);

#[derive(Default)]
pub(super) struct Ledger(Mutex<Inner>);

#[derive(Default)]
pub(super) struct Inner {
    pub(super) checker: Checker,
    /// The `client_msg_id` of each message, because live events do not include it.
    pub(super) ids: HashMap<String, ClientMsgId>,
    pub(super) acks: Vec<Acked>,
    pub(super) lanes: HashMap<u64, WriterState>,
    /// The highest position in each group that was acknowledged or delivered to any client.
    pub(super) heads: HashMap<ConversationId, MessagePosition>,
    /// The last position that each watcher has received in each group.
    pub(super) seen: HashMap<(usize, ConversationId), MessagePosition>,
    /// Messages that were salvaged from a lost region.
    pub(super) recovered: HashSet<String>,
    /// The timestamp in each message's first acknowledgement, from its shard's clock.
    pub(super) acked_ms: HashMap<String, u64>,
    pub(super) reconnects: u64,
    pub(super) client_errors: Vec<String>,
    /// Recent errors and disconnections, for failure messages.
    pub(super) errors: Vec<String>,
}

/// The state of one writer.
pub(super) struct WriterState {
    pub(super) home: usize,
    /// Send time of the most recently acknowledged message.
    pub(super) sent_last_acked: Option<Instant>,
}

impl Inner {
    pub(super) fn advance_head(&mut self, conversation: ConversationId, position: MessagePosition) {
        let head = self.heads.entry(conversation).or_default();
        *head = position.max(*head);
    }

    pub(super) fn writers(&self, home: usize) -> impl Iterator<Item = &WriterState> {
        self.lanes.values().filter(move |state| state.home == home)
    }
}

impl Ledger {
    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    pub(super) fn record_send(&self, writer: &Writer, id: &ClientMsgId, body: &str) -> Instant {
        let conversation = writer.group.conversation;
        let mut inner = self.lock();
        inner
            .ids
            .insert(MessageId::derive(&conversation, &writer.user, id).to_string(), id.clone());
        inner.checker.sent(writer.lane, conversation, &writer.user, id, body);
        Instant::now()
    }

    pub(super) fn record_ack(
        &self,
        writer: &Writer,
        id: &ClientMsgId,
        sent: Instant,
        ack: &client::Ack,
    ) {
        let conversation = writer.group.conversation;
        let client::Ack { seq, ver, epoch, ts_ms, duplicate, .. } = *ack;
        let ver = ver.unwrap_or(0);
        let ack = wire::command::Ack { seq, epoch: Epoch(epoch), ts_ms, duplicate, ver };
        let mut inner = self.lock();
        inner.checker.acked(conversation, &writer.user, id, &ack);
        let name = MessageId::derive(&conversation, &writer.user, id).to_string();
        inner.acked_ms.entry(name).or_insert(ts_ms);
        inner.acks.push(Acked {
            home: writer.group.home,
            from: writer.from,
            sent,
            acked: Instant::now(),
        });
        inner.lanes.entry(writer.lane).and_modify(|state| state.sent_last_acked = Some(sent));
        inner.advance_head(conversation, (epoch, seq));
    }

    pub(super) fn observe(
        &self,
        observer: &str,
        conversation: ConversationId,
        message: &MessagePayload,
    ) {
        let mut inner = self.lock();
        let observed = Observed::from_payload(message).expect("a message has an id and a sender");
        inner.checker.observed(observer, conversation, &observed);
        inner.advance_head(conversation, (message.epoch, message.seq));
        if message.recovered {
            inner.recovered.insert(message.message_id.clone());
        }
    }

    pub(super) fn record_event(&self, client: &str, event: &Event) {
        match event {
            Event::Disconnected { why: reason } => {
                self.lock().reconnects += 1;
                self.record_error(format!("{client}: {reason}"));
            }
            Event::Error(error) => {
                let error = format!("{client}: {}: {}", error.code, error.message);
                self.lock().client_errors.push(error.clone());
                self.record_error(error);
            }
            Event::Closed { why: reason } => {
                self.record_error(format!("{client} was closed: {reason}"))
            }
            _ => {}
        }
    }

    pub(super) fn record_error(&self, error: String) {
        let mut inner = self.lock();
        // Keep the most recent errors, which are the most informative.
        if inner.errors.len() == ERRORS_MAX {
            inner.errors.remove(0);
        }
        inner.errors.push(error);
    }
}
