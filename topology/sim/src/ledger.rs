//! Records the sends, acks and deliveries of a run. Each entry is also added to the run's hash.

mod answers;
mod presence;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use checker::{Answers, Checker, Counter, Observed, body_hash};
use parking_lot::{Mutex, MutexGuard};
use wire::client::event::{AckPayload, MessagePayload};
use wire::{ClientMsgId, ConversationId, Epoch, MessageId, RegionId, UserId};

use crate::outcome::{Counts, Violation};
use crate::timeline::Timeline;

/// Maximum number of invariant violations recorded.
const VIOLATIONS_MAX: usize = 50;

/// The sender's record of one message.
#[derive(Clone, Debug)]
pub struct SendRecord {
    pub conversation: ConversationId,
    pub sender: UserId,
    /// The sender's region.
    pub region: RegionId,
    /// Hash of the original body.
    pub body_hash: u64,
    /// Time of the first send, in virtual milliseconds.
    pub sent_ms: u64,
    /// Time of the first ack, in virtual milliseconds.
    pub acked_ms: Option<u64>,
    /// The newest epoch of the conversation that any client had seen before the first send.
    pub known_epoch: u64,
}

/// A message delivered to a guest, who is allowed to see only part of a conversation.
#[derive(Clone, Debug)]
pub struct GuestDelivery {
    pub user: UserId,
    pub conversation: ConversationId,
    pub ver: u64,
    pub epoch: Epoch,
    pub at_ms: u64,
}

/// The record of all client activity, shared by writers and watchers. Cheap to clone.
#[derive(Clone)]
pub struct Ledger {
    inner: Arc<Mutex<Inner>>,
    /// The event timeline of the run.
    pub timeline: Timeline,
}

#[derive(Default)]
struct Inner {
    origin_ms: u64,
    checker: Checker,
    answers: Answers,
    sends: BTreeMap<String, SendRecord>,
    unacked: BTreeSet<String>,
    /// Conversations that may lose single-region messages until their region returns.
    forkable: BTreeSet<ConversationId>,
    /// Whether a clock may drift by more than timed leases tolerate.
    has_clock_drift: bool,
    /// The highest acknowledged or delivered (epoch, seq) of each conversation.
    heads: BTreeMap<ConversationId, (u64, u64)>,
    /// The last (epoch, seq) received by each observer that must see a whole conversation.
    watching: BTreeMap<(String, ConversationId), (u64, u64)>,
    /// Messages delivered to guests.
    guest_deliveries: Vec<GuestDelivery>,
    /// The highest read cursor returned to any client, by conversation and user.
    read_cursors: BTreeMap<(ConversationId, String), u64>,
    violations: Vec<Violation>,
    recovered: BTreeSet<String>,
    counts: Counts,
    reconnects: BTreeMap<RegionId, u64>,
    /// The numbers of each group's acknowledged renames.
    renames: BTreeMap<ConversationId, BTreeSet<u32>>,
    for_hash: Vec<u8>,
    presences: presence::Presences,
}

impl Ledger {
    /// Creates an empty ledger.
    #[must_use]
    pub fn new(timeline: Timeline) -> Self {
        Self { inner: Arc::default(), timeline }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Sets the time from which reported times are measured.
    pub fn set_origin(&self, origin_ms: u64) {
        self.lock().origin_ms = origin_ms;
        self.timeline.set_origin(origin_ms);
    }

    /// Passes the entries recorded since the last call to `sink`, for hashing.
    pub fn drain_for_hash(&self, sink: impl FnOnce(&[u8])) {
        let mut inner = self.lock();
        sink(&inner.for_hash);
        inner.for_hash.clear();
    }

    /// Allows this conversation to lose single-region messages until their region returns.
    pub fn may_fork(&self, conversation: ConversationId) {
        let mut inner = self.lock();
        inner.checker.may_fork(conversation);
        inner.forkable.insert(conversation);
    }

    /// Allows a failed-over region to acknowledge messages after its leases should have expired.
    pub fn allow_clock_drift(&self) {
        self.lock().has_clock_drift = true;
    }

    /// Requires `observer` to receive every message of the conversation.
    pub fn require_all_messages(&self, observer: &str, conversation: ConversationId) {
        self.lock().watching.entry((observer.to_owned(), conversation)).or_default();
    }

    /// Records a send as the next one in its lane (one sender in one conversation).
    pub fn record_send(
        &self,
        (lane, region): (u64, RegionId),
        conversation: ConversationId,
        sender: &UserId,
        id: &ClientMsgId,
        body: &str,
        now_ms: u64,
    ) {
        let name = MessageId::derive(&conversation, sender, id).to_string();
        let mut inner = self.lock();
        inner.hash_event(now_ms, "send", &name);
        inner.checker.sent(lane, conversation, sender, id, body);
        inner.counts.sent += 1;
        inner.unacked.insert(name.clone());
        let sent = SendRecord {
            conversation,
            sender: sender.clone(),
            region,
            body_hash: body_hash(body),
            sent_ms: now_ms,
            acked_ms: None,
            known_epoch: inner.heads.get(&conversation).map_or(0, |(epoch, _)| *epoch),
        };
        inner.sends.insert(name.clone(), sent);
        drop(inner);
        self.timeline.detail(sender.as_str(), || {
            format!("sends {} to {}", short(&name), short_conversation(&conversation))
        });
    }

    /// Records an ack, which may be a repeated one.
    pub fn record_ack(
        &self,
        conversation: ConversationId,
        sender: &UserId,
        id: &ClientMsgId,
        ack: &AckPayload,
        now_ms: u64,
    ) {
        let name = MessageId::derive(&conversation, sender, id).to_string();
        let mut inner = self.lock();
        inner.hash_event(
            now_ms,
            "ack",
            &format!("{name} {} {} {}", ack.seq, ack.epoch, ack.duplicate),
        );
        let wire_ack = wire::command::Ack {
            seq: ack.seq,
            epoch: Epoch(ack.epoch),
            ts_ms: ack.ts_ms,
            duplicate: ack.duplicate,
            ver: ack.ver.unwrap_or(0),
        };
        inner.checker.acked(conversation, sender, id, &wire_ack);
        if inner.unacked.remove(&name) {
            inner.counts.acked += 1;
            if let Some(sent) = inner.sends.get_mut(&name) {
                sent.acked_ms = Some(now_ms);
                let span = sent.sent_ms..=now_ms;
                let known_epoch = sent.known_epoch;
                inner.answers.acked(conversation, wire_ack.ver, span);
                let may_overlap = inner.has_clock_drift && inner.forkable.contains(&conversation);
                if ack.epoch < known_epoch && !may_overlap {
                    let detail = format!(
                        "{name} was sent in epoch {known_epoch} and acknowledged by epoch {}",
                        ack.epoch
                    );
                    inner.record_violation("split-brain", now_ms, detail);
                }
            }
        } else {
            inner.counts.resent += 1;
            if !ack.duplicate && !inner.forkable.contains(&conversation) {
                let detail = format!(
                    "{sender} resent {name} after its ack, and the new ack is not marked as a duplicate"
                );
                inner.record_violation("retry", now_ms, detail);
            }
        }
        inner.advance_head(conversation, (ack.epoch, ack.seq));
        drop(inner);
        let suffix = if ack.duplicate { ", a duplicate" } else { "" };
        self.timeline.detail(sender.as_str(), || {
            format!(
                "{} is acknowledged as seq {}, epoch {}{suffix}",
                short(&name),
                ack.seq,
                ack.epoch
            )
        });
    }

    /// Records that a send was permanently rejected.
    pub fn record_rejection(
        &self,
        conversation: ConversationId,
        sender: &UserId,
        id: &ClientMsgId,
        reason: &str,
        now_ms: u64,
    ) {
        let name = MessageId::derive(&conversation, sender, id).to_string();
        let mut inner = self.lock();
        inner.hash_event(now_ms, "refused", &format!("{name} {reason}"));
        inner.unacked.remove(&name);
        inner.record_violation(
            "refused",
            now_ms,
            format!("a message from member {sender} was rejected: {reason}"),
        );
    }

    /// Records a message delivered to an observer, live or in a history page.
    pub fn record_delivery(
        &self,
        observer: &str,
        conversation: ConversationId,
        message: &MessagePayload,
        now_ms: u64,
    ) {
        let mut inner = self.lock();
        inner.hash_event(
            now_ms,
            observer,
            &format!("{} {} {}", message.message_id, message.seq, message.ver),
        );
        inner.counts.delivered += 1;
        let Some(sent_hash) = inner.sends.get(&message.message_id).map(|sent| sent.body_hash)
        else {
            let detail = format!(
                "{observer} received seq {} of {conversation}, which no client sent",
                message.seq
            );
            inner.record_violation("invented", now_ms, detail);
            return;
        };
        if message.recovered {
            inner.recovered.insert(message.message_id.clone());
        }
        let Some(mut observed) = Observed::from_payload(message) else { return };
        if message.deleted || message.edited_ts_ms.is_some() {
            // The verdict checks the current content against the log instead.
            observed.body_hash = sent_hash;
        }
        inner.checker.observed(observer, conversation, &observed);
        if let Some(seen) = inner.watching.get_mut(&(observer.to_owned(), conversation)) {
            *seen = (message.epoch, message.seq).max(*seen);
        }
        inner.advance_head(conversation, (message.epoch, message.seq));
        drop(inner);
        self.timeline.detail(observer, || {
            format!("receives seq {} of {}", message.seq, short_conversation(&conversation))
        });
    }

    /// Records a message delivered to a guest.
    pub fn record_guest_delivery(
        &self,
        user: &UserId,
        conversation: ConversationId,
        message: &MessagePayload,
        now_ms: u64,
    ) {
        let mut inner = self.lock();
        inner.hash_event(now_ms, user.as_str(), &format!("{} {}", message.message_id, message.ver));
        let (ver, epoch) = (message.ver, Epoch(message.epoch));
        inner.guest_deliveries.push(GuestDelivery {
            user: user.clone(),
            conversation,
            ver,
            epoch,
            at_ms: now_ms,
        });
    }

    /// Returns the highest read cursor observed so far for each member of a conversation.
    #[must_use]
    pub fn read_cursors(&self, conversation: ConversationId) -> BTreeMap<String, u64> {
        let inner = self.lock();
        let cursors = inner.read_cursors.iter().filter(|((id, _), _)| *id == conversation);
        cursors.map(|((_, user), seq)| (user.clone(), *seq)).collect()
    }

    /// Records the read cursors returned to a member. No cursor may be below its value in
    /// `previous`, taken before the request, unless a failover can lose the conversation's
    /// changes.
    pub fn record_read_cursors(
        &self,
        conversation: ConversationId,
        cursors: impl IntoIterator<Item = (String, u64)>,
        previous: &BTreeMap<String, u64>,
        now_ms: u64,
    ) {
        let mut inner = self.lock();
        for (user, seq) in cursors {
            let highest = inner.read_cursors.entry((conversation, user.clone())).or_default();
            *highest = seq.max(*highest);
            let before = previous.get(&user).copied().unwrap_or(0);
            if seq < before && !inner.forkable.contains(&conversation) {
                let detail = format!(
                    "read cursor of {user} in {conversation} moved back from {before} to {seq}"
                );
                inner.record_violation("cursor", now_ms, detail);
            }
        }
    }

    /// Records an invariant violation.
    pub fn record_violation(&self, invariant: &str, now_ms: u64, detail: String) {
        self.timeline.add("checker", format!("{invariant}: {detail}"));
        self.lock().record_violation(invariant, now_ms, detail);
    }

    /// Records that a client lost its session.
    pub fn record_disconnect(&self, client: &str, region: RegionId, reason: &str) {
        let mut inner = self.lock();
        *inner.reconnects.entry(region).or_default() += 1;
        inner.counts.reconnects += 1;
        drop(inner);
        self.timeline.detail(client, || format!("lost its session: {reason}"));
    }

    /// Records that the `n`-th rename of a group was acknowledged.
    pub fn record_rename(&self, group: ConversationId, n: u32) {
        let mut inner = self.lock();
        inner.renames.entry(group).or_default().insert(n);
        inner.counts.agreed += 1;
        drop(inner);
        self.timeline.detail("group owner", || format!("renamed {group} (rename {n})"));
    }

    /// Returns the acknowledged renames of all groups.
    #[must_use]
    pub fn renames(&self) -> BTreeMap<ConversationId, BTreeSet<u32>> {
        self.lock().renames.clone()
    }

    /// Updates the run's counters.
    pub fn count(&self, update: impl FnOnce(&mut Counts)) {
        update(&mut self.lock().counts);
    }

    /// Returns the number of unacknowledged sends.
    #[must_use]
    pub fn unacked_count(&self) -> usize {
        self.lock().unacked.len()
    }

    /// Describes the first few observers that are missing an acknowledged or delivered message.
    #[must_use]
    pub fn lagging_observers(&self) -> Vec<String> {
        let inner = self.lock();
        let behind = inner.watching.iter().filter_map(|((observer, conversation), seen)| {
            let head = inner.heads.get(conversation).copied().unwrap_or_default();
            (*seen < head)
                .then(|| format!("{observer} is at seq {} of {} in {conversation}", seen.1, head.1))
        });
        behind.take(5).collect()
    }

    /// Describes the first few unacknowledged sends.
    #[must_use]
    pub fn unacknowledged(&self) -> Vec<String> {
        let inner = self.lock();
        let waiting = inner.unacked.iter().filter_map(|name| inner.sends.get(name));
        let descriptions = waiting.map(|sent| {
            format!(
                "no ack for the message that {} sent to {} at {} ms",
                sent.sender,
                sent.conversation,
                sent.sent_ms.saturating_sub(inner.origin_ms)
            )
        });
        descriptions.take(5).collect()
    }

    /// Returns whether the message has been acknowledged.
    #[must_use]
    pub fn is_acked(&self, message_id: &str) -> bool {
        self.lock().sends.get(message_id).is_some_and(|sent| sent.acked_ms.is_some())
    }

    /// Returns the records of all sends.
    #[must_use]
    pub fn sends(&self) -> Vec<SendRecord> {
        self.lock().sends.values().cloned().collect()
    }

    /// Returns the messages delivered to guests.
    #[must_use]
    pub fn guest_deliveries(&self) -> Vec<GuestDelivery> {
        self.lock().guest_deliveries.clone()
    }

    /// Returns the number of lost sessions by region.
    #[must_use]
    pub fn reconnects(&self) -> BTreeMap<RegionId, u64> {
        self.lock().reconnects.clone()
    }

    /// Runs the final checks and returns the violations and totals. Call this after convergence.
    #[must_use]
    pub fn close(&self, now_ms: u64) -> (Vec<Violation>, Counts) {
        let mut inner = self.lock();
        let watching: Vec<(String, ConversationId)> = inner.watching.keys().cloned().collect();
        for (observer, conversation) in watching {
            inner.checker.complete(&observer, conversation, 1);
        }
        let report = inner.checker.report();
        let mut counts = inner.counts.clone();
        (counts.lost, counts.duplicated) = (report.lost, report.duplicated);
        (counts.reordered, counts.gaps) = (report.reordered, report.gaps);
        counts.recovered = inner.recovered.len() as u64;
        let groups = [
            ("lost", Counter::Lost, report.lost),
            ("duplicated", Counter::Duplicated, report.duplicated),
            ("reordered", Counter::Reordered, report.reordered),
            ("gaps", Counter::Gaps, report.gaps),
        ];
        for (invariant, kind, count) in groups.into_iter().filter(|(_, _, count)| *count > 0) {
            let first = report.findings.iter().find(|(_, finding)| finding.counter() == kind);
            let first = first
                .map(|(conversation, finding)| format!("{conversation}: {finding:?}"))
                .unwrap_or_default();
            inner.record_violation(invariant, now_ms, format!("{count} in total; first: {first}"));
        }
        (inner.violations.clone(), counts)
    }
}

impl Inner {
    fn advance_head(&mut self, conversation: ConversationId, position: (u64, u64)) {
        let head = self.heads.entry(conversation).or_default();
        *head = position.max(*head);
    }

    fn record_violation(&mut self, invariant: &str, now_ms: u64, detail: String) {
        let at_ms = now_ms.saturating_sub(self.origin_ms);
        self.hash_event(now_ms, invariant, &detail);
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(Violation {
                invariant: invariant.to_owned(),
                at_ms,
                what: detail,
            });
        }
    }

    fn hash_event(&mut self, now_ms: u64, source: &str, detail: &str) {
        self.for_hash.extend_from_slice(&now_ms.to_be_bytes());
        self.for_hash.extend_from_slice(source.as_bytes());
        self.for_hash.push(b' ');
        self.for_hash.extend_from_slice(detail.as_bytes());
    }
}

fn short(id: &str) -> &str {
    id.get(id.len().saturating_sub(8)..).unwrap_or(id)
}

fn short_conversation(conversation: &ConversationId) -> String {
    short(&conversation.to_string()).to_owned()
}
