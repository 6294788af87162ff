//! Checks the delivery invariants against everything that clients observed: every acknowledged
//! message appears exactly once, in the same order everywhere, with no gaps in `seq`. The tests,
//! `hearth replay` and the simulator all use the same [`Checker`] and [`Report`].
//!
//! A **lane** is a sequence of sends by one sender. Within a lane, a later send must get a higher
//! seq. An **observer** is one client's view of one conversation: the messages that it received, in
//! order. At the end of a run, each observer that should have received everything is declared
//! complete.
//!
//! A single-region conversation **may fork** ([`Checker::may_fork`]) if its region is lost and
//! failed over. Messages that were not replicated are then missing until the region returns. New
//! messages reuse their seqs under a higher epoch and replace them, and the lost messages are later
//! appended at new seqs and marked as recovered. In the end, every acknowledged message must appear
//! exactly once, and exactly the re-appended messages must be marked.
//!
//! [`Answers`] checks the responses that are not acknowledgements.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod answers;
mod report;

use std::collections::{BTreeMap, HashMap, HashSet};

use wire::change::{Change, Event};
use wire::client::event::MessagePayload;
use wire::command::Ack;
use wire::{ClientMsgId, ConversationId, Epoch, UserId};
use xxhash_rust::xxh3::xxh3_64;

pub use answers::{Answers, Claim, Span};
pub use report::{Counter, Finding, Report};

/// A message as received by a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    pub seq: u64,
    pub ver: u64,
    pub epoch: Epoch,
    pub sender: UserId,
    pub client_msg_id: ClientMsgId,
    /// The [`body_hash`] of the body.
    pub body_hash: u64,
    /// Whether the message is marked as recovered from a lost region.
    pub recovered: bool,
}

impl Observed {
    /// Returns the message in `change`, or `None` for other events.
    #[must_use]
    pub fn from_change(change: &Change) -> Option<Self> {
        let Event::Message(message) = &change.event else { return None };
        Some(Self {
            seq: message.seq,
            ver: change.ver,
            epoch: change.epoch,
            sender: message.sender.clone(),
            client_msg_id: message.draft.client_msg_id.clone(),
            // Clients receive a non-text body as an empty string.
            body_hash: body_hash(message.draft.body.text().unwrap_or_default()),
            recovered: message.recovered,
        })
    }

    /// Converts a message sent by an edge, live or from history. Returns `None` if it has no valid
    /// sender or `client_msg_id`.
    #[must_use]
    pub fn from_payload(message: &MessagePayload) -> Option<Self> {
        Some(Self {
            seq: message.seq,
            ver: message.ver,
            epoch: Epoch(message.epoch),
            sender: UserId::new(&message.sender).ok()?,
            client_msg_id: ClientMsgId::new(&message.client_msg_id).ok()?,
            body_hash: body_hash(&message.content.body),
            recovered: message.recovered,
        })
    }
}

/// Returns the hash by which message bodies are compared.
#[must_use]
pub fn body_hash(body: &str) -> u64 {
    xxh3_64(body.as_bytes())
}

type SendId = (UserId, ClientMsgId);

/// The epoch and seq of a message. In a conversation that cannot fork, the epoch is always 0 here,
/// so that each seq occurs only once.
type MessagePosition = (Epoch, u64);

/// Collects the observations of clients and reports violations. Observations from different clients
/// may be interleaved in any order.
#[derive(Debug, Default)]
pub struct Checker {
    conversations: BTreeMap<ConversationId, History>,
    sent: u64,
    /// Findings that depend on the order of arrival.
    report: Report,
}

#[derive(Debug, Default)]
struct History {
    may_fork: bool,
    sends: HashMap<SendId, Send>,
    /// The sends of each lane, in order.
    lanes: HashMap<u64, Vec<SendId>>,
    /// The acks for each send, in order of arrival. There are several only if a fork may have
    /// invalidated the earlier ones.
    acks: HashMap<SendId, Vec<Ack>>,
    /// The first message observed at each position.
    messages: BTreeMap<MessagePosition, Observed>,
    observers: BTreeMap<String, Observer>,
}

#[derive(Debug)]
struct Send {
    body_hash: u64,
}

#[derive(Debug, Default)]
struct Observer {
    last: MessagePosition,
    seen: HashSet<MessagePosition>,
    /// The seq from which this observer should have received every message.
    complete_from: Option<u64>,
}

impl Checker {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares that the conversation's region may be lost, and its unreplicated messages recovered
    /// later. Must be called before anything else is recorded for the conversation.
    pub fn may_fork(&mut self, conversation: ConversationId) {
        self.conversations.entry(conversation).or_default().may_fork = true;
    }

    /// Records the first attempt of a send as the next one in `lane`. Retries need not be recorded.
    pub fn sent(
        &mut self,
        lane: u64,
        conversation: ConversationId,
        sender: &UserId,
        id: &ClientMsgId,
        body: &str,
    ) {
        let history = self.conversations.entry(conversation).or_default();
        let send_id = (sender.clone(), id.clone());
        if history.sends.insert(send_id.clone(), Send { body_hash: body_hash(body) }).is_none() {
            self.sent += 1;
            history.lanes.entry(lane).or_default().push(send_id);
        }
    }

    /// Records an ack that a client received for a send or a retry.
    pub fn acked(
        &mut self,
        conversation: ConversationId,
        sender: &UserId,
        id: &ClientMsgId,
        ack: &Ack,
    ) {
        let history = self.conversations.entry(conversation).or_default();
        let may_fork = history.may_fork;
        let acks = history.acks.entry((sender.clone(), id.clone())).or_default();
        let Some(last) = acks.last() else { return acks.push(ack.clone()) };
        if (last.seq, last.epoch) == (ack.seq, ack.epoch) {
            return;
        }
        if may_fork && ack.epoch > last.epoch {
            acks.push(ack.clone());
        } else {
            let finding = Finding::AckChanged { old: last.seq, new: ack.seq };
            self.report.add(conversation, finding, 1);
        }
    }

    /// Records that an observer has just received `message`. The observer's name appears in
    /// findings.
    pub fn observed(&mut self, observer: &str, conversation: ConversationId, message: &Observed) {
        let history = self.conversations.entry(conversation).or_default();
        let seq = message.seq;
        let position = history.position(message.epoch, seq);
        let state = match history.observers.get_mut(observer) {
            Some(state) => state,
            None => history.observers.entry(observer.to_owned()).or_default(),
        };
        let observer = || observer.to_owned();
        if !state.seen.insert(position) {
            self.report.add(conversation, Finding::DeliveredTwice { seq, observer: observer() }, 1);
        } else if position < state.last {
            let finding = Finding::OutOfOrder { seq, after: state.last.1, observer: observer() };
            self.report.add(conversation, finding, 1);
        }
        state.last = state.last.max(position);
        let first_seen = history.messages.entry(position).or_insert_with(|| message.clone());
        if *first_seen != *message {
            self.report.add(conversation, Finding::Disagreement { seq, observer: observer() }, 1);
        }
    }

    /// Declares that an observer should have received every message from `from_seq` on, even if it
    /// received none.
    pub fn complete(&mut self, observer: &str, conversation: ConversationId, from_seq: u64) {
        let history = self.conversations.entry(conversation).or_default();
        history.observers.entry(observer.to_owned()).or_default().complete_from = Some(from_seq);
    }

    /// Runs the final checks and returns the report. Call this after all observations have been
    /// recorded.
    #[must_use]
    pub fn report(&self) -> Report {
        let mut report = self.report.clone();
        report.sent = self.sent;
        for (&conversation, history) in &self.conversations {
            report.acked += history.acks.len() as u64;
            let surviving = history.surviving();
            let positions = history.check_duplicates(conversation, &surviving, &mut report);
            history.check_acks(conversation, &positions, &mut report);
            history.check_order(conversation, &surviving, &positions, &mut report);
            history.check_observers(conversation, &surviving, &mut report);
        }
        report
    }
}

impl History {
    fn position(&self, epoch: Epoch, seq: u64) -> MessagePosition {
        (if self.may_fork { epoch } else { Epoch(0) }, seq)
    }

    /// Returns the positions that no higher epoch has overwritten, by seq.
    fn surviving(&self) -> BTreeMap<u64, MessagePosition> {
        let mut surviving = BTreeMap::new();
        let (mut cutoff, mut epoch, mut lowest) = (u64::MAX, Epoch(u64::MAX), u64::MAX);
        for &position in self.messages.keys().rev() {
            if position.0 != epoch {
                (cutoff, epoch) = (lowest, position.0);
            }
            lowest = lowest.min(position.1);
            if position.1 < cutoff {
                surviving.insert(position.1, position);
            }
        }
        surviving
    }

    /// Checks that each send produced at most one message. Returns the final position of each send.
    fn check_duplicates(
        &self,
        conversation: ConversationId,
        surviving: &BTreeMap<u64, MessagePosition>,
        report: &mut Report,
    ) -> HashMap<SendId, MessagePosition> {
        let mut positions: HashMap<SendId, MessagePosition> = HashMap::new();
        for (seq, position) in surviving {
            let message = &self.messages[position];
            let first = *positions
                .entry((message.sender.clone(), message.client_msg_id.clone()))
                .or_insert(*position);
            if first != *position {
                report.add(conversation, Finding::SentTwice { seqs: (first.1, *seq) }, 1);
            }
        }
        positions
    }

    /// Checks that each ack matches the message observed at its position, and that each
    /// acknowledged message is still there or was recovered.
    fn check_acks(
        &self,
        conversation: ConversationId,
        positions: &HashMap<SendId, MessagePosition>,
        report: &mut Report,
    ) {
        for (send_id, acks) in &self.acks {
            let observer = || "the ack".to_owned();
            let final_position = positions.get(send_id);
            for ack in acks {
                let seq = ack.seq;
                let Some(message) = self.messages.get(&self.position(ack.epoch, seq)) else {
                    continue;
                };
                let same_send =
                    (&message.sender, &message.client_msg_id) == (&send_id.0, &send_id.1);
                let same_body =
                    self.sends.get(send_id).is_none_or(|sent| sent.body_hash == message.body_hash);
                if !same_send && final_position.is_none() && !self.may_fork {
                    report.add(conversation, Finding::Lost { seq, observer: observer() }, 1);
                } else if !same_send || !same_body || message.epoch != ack.epoch {
                    report.add(
                        conversation,
                        Finding::Disagreement { seq, observer: observer() },
                        1,
                    );
                }
            }
            let Some(first) = acks.first().filter(|_| self.may_fork) else { continue };
            let Some(final_position) = final_position else {
                report.add(conversation, Finding::Lost { seq: first.seq, observer: observer() }, 1);
                continue;
            };
            let recovered = self.messages[final_position].recovered;
            let is_at = |ack: &Ack| (ack.epoch, ack.seq) == *final_position;
            // If a message was recovered before it was acknowledged, even its first ack reports a
            // duplicate.
            let is_wrong =
                if recovered { is_at(first) && !first.duplicate } else { !acks.iter().any(is_at) };
            if is_wrong {
                report.add(
                    conversation,
                    Finding::WrongRecoveryMark { seq: final_position.1, recovered },
                    1,
                );
            }
        }
        if !self.may_fork {
            for message in self.messages.values().filter(|message| message.recovered) {
                report.add(
                    conversation,
                    Finding::WrongRecoveryMark { seq: message.seq, recovered: true },
                    1,
                );
            }
        }
    }

    /// Checks that vers increase and epochs never decrease with seq, and that each lane stays in
    /// order, apart from recovered messages.
    fn check_order(
        &self,
        conversation: ConversationId,
        surviving: &BTreeMap<u64, MessagePosition>,
        positions: &HashMap<SendId, MessagePosition>,
        report: &mut Report,
    ) {
        let mut previous: Option<&Observed> = None;
        for message in surviving.values().map(|position| &self.messages[position]) {
            if previous.is_some_and(|previous| {
                message.ver <= previous.ver || message.epoch < previous.epoch
            }) {
                report.add(conversation, Finding::VersionRegressed { seq: message.seq }, 1);
            }
            previous = Some(message);
        }
        let was_recovered = |send_id: &SendId, position: &MessagePosition| {
            let earlier = self.acks.get(send_id).and_then(|acks| acks.first());
            self.messages[position].recovered
                || self.may_fork && earlier.is_some_and(|ack| (ack.epoch, ack.seq) != *position)
        };
        for lane in self.lanes.values() {
            let mut earlier = 0;
            let delivered =
                lane.iter().filter_map(|send_id| Some((send_id, positions.get(send_id)?)));
            for (_, &(_, later)) in
                delivered.filter(|(send_id, position)| !was_recovered(send_id, position))
            {
                if later < earlier {
                    report.add(conversation, Finding::LaneReordered { earlier, later }, 1);
                }
                earlier = earlier.max(later);
            }
        }
    }

    /// Checks that each complete observer received every surviving message.
    fn check_observers(
        &self,
        conversation: ConversationId,
        surviving: &BTreeMap<u64, MessagePosition>,
        report: &mut Report,
    ) {
        let acks = self.acks.values().flatten();
        let acked: HashSet<MessagePosition> =
            acks.map(|ack| self.position(ack.epoch, ack.seq)).collect();
        // Without forks, an ack alone proves that the message exists.
        let head_acked =
            acked.iter().map(|position| position.1).max().filter(|_| !self.may_fork).unwrap_or(0);
        let head = head_acked.max(surviving.last_key_value().map_or(0, |(&seq, _)| seq));
        let mut lost = HashSet::new();
        for (observer_name, observer) in &self.observers {
            let Some(from) = observer.complete_from else { continue };
            let mut missing: Option<(u64, u64)> = None;
            for seq in from..=head + 1 {
                let position = surviving.get(&seq).copied().unwrap_or((Epoch(0), seq));
                if seq <= head && !observer.seen.contains(&position) {
                    if acked.contains(&position) && lost.insert(seq) {
                        report.add(
                            conversation,
                            Finding::Lost { seq, observer: observer_name.clone() },
                            1,
                        );
                    }
                    missing = Some((missing.map_or(seq, |(first, _)| first), seq));
                } else if let Some((from, to)) = missing.take() {
                    report.add(
                        conversation,
                        Finding::Gap { from, to, observer: observer_name.clone() },
                        to - from + 1,
                    );
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
