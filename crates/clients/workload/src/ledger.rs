//! Records all sends, acks and deliveries.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use checker::{Checker, Observed, Report};
use client::{Ack, Event, Http, HttpError};
use parking_lot::Mutex;
use wire::client::event::MessagePayload;
use wire::{ClientMsgId, ConversationId, Epoch, MessageId, UserId};

/// Number of the earliest errors to keep. They usually show the cause of a failure.
const FIRST_ERRORS_MAX: usize = 20;
/// Number of the latest errors to keep. They show why a client is still waiting.
const LAST_ERRORS_MAX: usize = 30;

/// A message to send.
pub struct Message<'a> {
    /// The messages of one lane must be delivered in the order in which they were sent.
    pub lane: u64,
    pub conversation: ConversationId,
    pub id: &'a ClientMsgId,
    pub text: &'a str,
}

/// The timing of an acknowledged message.
#[derive(Clone, Debug)]
pub struct Acked {
    pub lane: u64,
    pub conversation: ConversationId,
    /// When the message was passed to its client.
    pub sent: Instant,
    /// When the client received the ack.
    pub acked: Instant,
}

/// The totals of a workload so far.
#[derive(Clone, Copy, Debug)]
pub struct Counts {
    pub sent: u64,
    pub acked: u64,
    /// Live deliveries, summed over all watchers.
    pub delivered: u64,
    pub reconnects: u64,
    /// Messages that were salvaged from a lost region and marked as recovered.
    pub recovered: usize,
    /// Received messages with an invalid ID or sender, which the checker cannot verify.
    pub malformed: u64,
}

/// The record that all clients of a workload share.
pub struct Ledger {
    conversations: Vec<ConversationId>,
    ignores_other_conversations: bool,
    state: Mutex<State>,
}

/// Messages are keyed by their message ID, because live events have no `client_msg_id`.
#[derive(Default)]
struct State {
    checker: Checker,
    sent_at: HashMap<String, Instant>,
    in_flight: HashSet<String>,
    /// In the order of their arrival.
    acks: Vec<Acked>,
    /// The timestamp in each message's ack, from its shard's clock.
    acked_ms: HashMap<String, u64>,
    slowest_ack: Duration,
    delivery_latencies: Vec<Duration>,
    /// The highest positions that were acknowledged or observed by any client.
    heads: Positions,
    /// The highest positions that each watcher has received.
    received: HashMap<String, Positions>,
    /// The watchers, and the histories that were read completely. Each must have every message.
    observers: Vec<String>,
    recovered: HashSet<String>,
    progress_at: Option<Instant>,
    delivered: u64,
    reconnects: u64,
    malformed: u64,
    client_errors: Vec<String>,
    errors: Vec<String>,
}

/// Ordered by epoch first, because seqs are reused after a fork.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    epoch: u64,
    seq: u64,
}

type Positions = HashMap<ConversationId, Position>;

impl Ledger {
    /// Creates a ledger for conversations that have no messages yet.
    pub fn new(conversations: Vec<ConversationId>) -> Self {
        Self { conversations, ignores_other_conversations: false, state: Mutex::default() }
    }

    /// Ignores deliveries from other conversations, so that concurrent workloads can share the
    /// watchers' user.
    #[must_use]
    pub fn ignoring_other_conversations(self) -> Self {
        Self { ignores_other_conversations: true, ..self }
    }

    /// Allows the conversations to fork, as single-region conversations do in a forced failover.
    pub fn allow_forks(&self) {
        let mut state = self.state.lock();
        for &conversation in &self.conversations {
            state.checker.may_fork(conversation);
        }
    }

    /// Reads and records the history of every conversation. `http` must use an edge in `region`.
    ///
    /// # Errors
    /// Fails if a request fails. The conversations read so far are still checked, but this history
    /// is then not required to be complete.
    pub async fn read_history(&self, region: &str, http: &Http) -> Result<(), HttpError> {
        let observer = format!("the history at {region}");
        for &conversation in &self.conversations {
            for message in &http.history_after(conversation, 0).await? {
                self.state.lock().observe(&observer, conversation, message);
            }
        }
        self.state.lock().observers.push(observer);
        Ok(())
    }

    /// Returns the checker's findings. Call this after all observations are recorded.
    pub fn report(&self) -> Report {
        let state = &mut *self.state.lock();
        for &conversation in &self.conversations {
            for observer in &state.observers {
                state.checker.complete(observer, conversation, 1);
            }
        }
        state.checker.report()
    }

    pub fn counts(&self) -> Counts {
        let state = self.state.lock();
        Counts {
            sent: state.sent_at.len() as u64,
            acked: state.acks.len() as u64,
            delivered: state.delivered,
            reconnects: state.reconnects,
            recovered: state.recovered.len(),
            malformed: state.malformed,
        }
    }

    /// Returns the conversations with messages that the watcher with this name has not received.
    pub fn missing(&self, watcher: &str) -> Vec<ConversationId> {
        let state = self.state.lock();
        let is_behind = |id: &ConversationId| state.is_behind(&state.received[watcher], *id);
        self.conversations.iter().copied().filter(is_behind).collect()
    }

    /// Returns whether every watcher has received every message that is known to exist.
    pub fn is_delivered(&self) -> bool {
        self.state.lock().is_delivered(&self.conversations)
    }

    /// Returns the time since the last ack or delivery, counting only time during which one was
    /// expected.
    pub fn stalled_for(&self) -> Duration {
        let state = self.state.lock();
        let is_waiting = !state.in_flight.is_empty() || !state.is_delivered(&self.conversations);
        state.progress_at.filter(|_| is_waiting).map_or(Duration::ZERO, |at| at.elapsed())
    }

    /// Returns the longest wait for an ack, including the messages that are still waiting.
    pub fn longest_wait(&self) -> Duration {
        let state = self.state.lock();
        let waits = state.in_flight.iter().map(|id| state.sent_at[id].elapsed());
        waits.fold(state.slowest_ack, Duration::max)
    }

    pub fn acks(&self) -> Vec<Acked> {
        self.state.lock().acks.clone()
    }

    /// Returns the acks in one conversation that arrived after `since`.
    pub fn acks_after(&self, conversation: ConversationId, since: Instant) -> Vec<Acked> {
        let state = self.state.lock();
        let first = state.acks.partition_point(|ack| ack.acked <= since);
        state.acks[first..].iter().filter(|ack| ack.conversation == conversation).cloned().collect()
    }

    /// Returns the time from each send to its delivery at each watcher.
    pub fn delivery_latencies(&self) -> Vec<Duration> {
        self.state.lock().delivery_latencies.clone()
    }

    /// Returns the earliest timestamp in the acks of recovered messages, in Unix milliseconds.
    pub fn earliest_recovered_ms(&self) -> Option<u64> {
        let state = self.state.lock();
        state.recovered.iter().filter_map(|id| state.acked_ms.get(id)).min().copied()
    }

    /// Returns the errors that clients reported to their application, other than failed sends.
    pub fn client_errors(&self) -> Vec<String> {
        self.state.lock().client_errors.clone()
    }

    /// Returns the earliest and the latest errors and disconnections, oldest first.
    pub fn errors(&self) -> Vec<String> {
        self.state.lock().errors.clone()
    }

    /// Records an error to report if the run fails.
    pub fn record_error(&self, error: String) {
        self.state.lock().record_error(error);
    }

    pub(crate) fn conversations(&self) -> &[ConversationId] {
        &self.conversations
    }

    pub(crate) fn add_watcher(&self, name: &str) {
        let mut state = self.state.lock();
        state.received.insert(name.to_owned(), Positions::new());
        state.observers.push(name.to_owned());
    }

    /// Records that a message is being passed to its client, and returns its message ID.
    pub(crate) fn record_send(&self, user: &UserId, message: &Message<'_>) -> String {
        let message_id = MessageId::derive(&message.conversation, user, message.id).to_string();
        let mut state = self.state.lock();
        state.checker.sent(message.lane, message.conversation, user, message.id, message.text);
        let now = Instant::now();
        // The first message in flight starts the stall timer.
        if state.in_flight.is_empty() {
            state.progress_at = Some(now);
        }
        state.in_flight.insert(message_id.clone());
        state.sent_at.insert(message_id.clone(), now);
        message_id
    }

    pub(crate) fn record_ack(
        &self,
        user: &UserId,
        message: &Message<'_>,
        message_id: String,
        ack: &Ack,
    ) {
        let Message { lane, conversation, id, .. } = *message;
        let Ack { seq, ver, epoch, ts_ms, duplicate, .. } = *ack;
        let ver = ver.unwrap_or(0);
        let ack = wire::command::Ack { seq, epoch: Epoch(epoch), ts_ms, duplicate, ver };
        let mut state = self.state.lock();
        let sent = state.sent_at[&message_id];
        // Read under the lock, which keeps `acks` sorted.
        let acked = Instant::now();
        state.checker.acked(conversation, user, id, &ack);
        state.acks.push(Acked { lane, conversation, sent, acked });
        state.slowest_ack = state.slowest_ack.max(acked - sent);
        state.in_flight.remove(&message_id);
        state.acked_ms.insert(message_id, ts_ms);
        state.progress_at = Some(acked);
        advance(&mut state.heads, conversation, Position { epoch, seq });
    }

    /// Records that a send failed permanently.
    pub(crate) fn record_failure(&self, message_id: &str) {
        self.state.lock().in_flight.remove(message_id);
    }

    /// Records that a watcher received a message live.
    pub(crate) fn record_delivery(
        &self,
        watcher: &str,
        conversation: ConversationId,
        message: &MessagePayload,
    ) {
        if self.ignores_other_conversations && !self.conversations.contains(&conversation) {
            return;
        }
        let now = Instant::now();
        let mut state = self.state.lock();
        state.observe(watcher, conversation, message);
        let latency = state.sent_at.get(&message.message_id).map(|sent| now - *sent);
        state.delivery_latencies.extend(latency);
        state.delivered += 1;
        state.progress_at = Some(now);
        let received = state.received.get_mut(watcher).expect("a watcher is added before it runs");
        advance(received, conversation, Position { epoch: message.epoch, seq: message.seq });
    }

    /// Records a client's event if it is a disconnection or an error.
    pub(crate) fn record_event(&self, client: &str, event: &Event) {
        let mut state = self.state.lock();
        if let Event::Disconnected { why: reason } = event {
            state.reconnects += 1;
            state.record_error(format!("{client}: {reason}"));
        } else if let Event::Closed { why: reason } = event {
            state.record_error(format!("{client} was closed: {reason}"));
        } else if let Event::Error(error) = event {
            let error = format!("{client}: {}: {}", error.code, error.message);
            state.client_errors.push(error.clone());
            state.record_error(error);
        }
    }
}

impl State {
    /// Records that an observer received a message, live or from history.
    fn observe(&mut self, observer: &str, conversation: ConversationId, message: &MessagePayload) {
        let seq = message.seq;
        let Some(observed) = Observed::from_payload(message) else {
            self.malformed += 1;
            self.record_error(format!(
                "{observer}: message {seq} of {conversation} has an invalid ID"
            ));
            return;
        };
        self.checker.observed(observer, conversation, &observed);
        advance(&mut self.heads, conversation, Position { epoch: message.epoch, seq });
        if message.recovered {
            self.recovered.insert(message.message_id.clone());
        }
    }

    fn is_behind(&self, received: &Positions, conversation: ConversationId) -> bool {
        received.get(&conversation) < self.heads.get(&conversation)
    }

    fn is_delivered(&self, conversations: &[ConversationId]) -> bool {
        let is_behind = |received| conversations.iter().any(|id| self.is_behind(received, *id));
        !self.received.values().any(is_behind)
    }

    fn record_error(&mut self, error: String) {
        if self.errors.len() == FIRST_ERRORS_MAX + LAST_ERRORS_MAX {
            self.errors.remove(FIRST_ERRORS_MAX);
        }
        self.errors.push(error);
    }
}

fn advance(positions: &mut Positions, conversation: ConversationId, position: Position) {
    let highest = positions.entry(conversation).or_insert(position);
    *highest = position.max(*highest);
}
