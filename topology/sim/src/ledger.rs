//! Records the sends, acks and deliveries of a run. Each entry is also added to the run's hash.

mod presence;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use checker::{Checker, Count, Observed, body_hash};
use parking_lot::{Mutex, MutexGuard};
use wire::client::event::{AckPayload, MessagePayload};
use wire::{ClientMsgId, ConversationId, Epoch, MessageId, RegionId, UserId};

use crate::outcome::{Counts, Violation};
use crate::timeline::Timeline;

/// Maximum number of invariant violations recorded.
const BROKEN_MAX: usize = 50;

/// The sender's record of one message.
#[derive(Clone, Debug)]
pub struct SendRecord {
    pub conversation: ConversationId,
    pub sender: UserId,
    /// The sender's region.
    pub region: RegionId,
    pub client_msg_id: ClientMsgId,
    /// Hash of the original body.
    pub body_hash: u64,
    /// Time of the first send, in virtual milliseconds.
    pub sent_ms: u64,
    /// Time of the first ack, in virtual milliseconds.
    pub acked_ms: Option<u64>,
    /// Whether the send was permanently rejected, so that no ack is expected.
    pub is_refused: bool,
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
    sends: BTreeMap<String, SendRecord>,
    waiting: BTreeSet<String>,
    /// Conversations that may lose single-region messages until their region returns.
    forkable: BTreeSet<ConversationId>,
    /// The highest acknowledged or delivered (epoch, seq) of each conversation.
    heads: BTreeMap<ConversationId, (u64, u64)>,
    /// The last (epoch, seq) received by each observer that must see a whole conversation.
    watching: BTreeMap<(String, ConversationId), (u64, u64)>,
    /// Messages delivered to guests.
    shown: Vec<GuestDelivery>,
    /// The highest read cursor returned to any client, by conversation and user.
    read: BTreeMap<(ConversationId, String), u64>,
    broken: Vec<Violation>,
    recovered: BTreeSet<String>,
    counts: Counts,
    reconnects: BTreeMap<RegionId, u64>,
    /// The numbers of each group's acknowledged renames.
    renamed: BTreeMap<ConversationId, BTreeSet<u32>>,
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

    /// Passes the entries recorded since the last call to `into`, for hashing.
    pub fn drain_for_hash(&self, into: impl FnOnce(&[u8])) {
        let mut inner = self.lock();
        into(&inner.for_hash);
        inner.for_hash.clear();
    }

    /// Allows this conversation to lose single-region messages until their region returns.
    pub fn may_fork(&self, conversation: ConversationId) {
        let mut inner = self.lock();
        inner.checker.may_fork(conversation);
        inner.forkable.insert(conversation);
    }

    /// Requires `observer` to receive every message of the conversation.
    pub fn watches(&self, observer: &str, conversation: ConversationId) {
        self.lock().watching.entry((observer.to_owned(), conversation)).or_default();
    }

    /// Records a send as the next one in its lane (one sender in one conversation).
    pub fn sending(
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
        inner.note(now_ms, "send", &name);
        inner.checker.sent(lane, conversation, sender, id, body);
        inner.counts.sent += 1;
        inner.waiting.insert(name.clone());
        let sent = SendRecord {
            conversation,
            sender: sender.clone(),
            region,
            client_msg_id: id.clone(),
            body_hash: body_hash(body),
            sent_ms: now_ms,
            acked_ms: None,
            is_refused: false,
        };
        inner.sends.insert(name.clone(), sent);
        drop(inner);
        self.timeline.detail(sender.as_str(), || {
            format!("sends {} to {}", short(&name), short_conversation(&conversation))
        });
    }

    /// Records an ack, which may be a repeated one.
    pub fn acked(
        &self,
        conversation: ConversationId,
        sender: &UserId,
        id: &ClientMsgId,
        ack: &AckPayload,
        now_ms: u64,
    ) {
        let name = MessageId::derive(&conversation, sender, id).to_string();
        let mut inner = self.lock();
        inner.note(now_ms, "ack", &format!("{name} {} {} {}", ack.seq, ack.epoch, ack.duplicate));
        let wire_ack = wire::command::Ack {
            seq: ack.seq,
            epoch: Epoch(ack.epoch),
            ts_ms: ack.ts_ms,
            duplicate: ack.duplicate,
            ver: ack.ver.unwrap_or(0),
        };
        inner.checker.acked(conversation, sender, id, &wire_ack);
        if inner.waiting.remove(&name) {
            inner.counts.acked += 1;
            if let Some(sent) = inner.sends.get_mut(&name) {
                sent.acked_ms = Some(now_ms);
            }
        } else {
            inner.counts.resent += 1;
            if !ack.duplicate && !inner.forkable.contains(&conversation) {
                let what = format!(
                    "{sender} resent {name} after its ack, and the answer is not marked as a duplicate"
                );
                inner.broken("retry", now_ms, what);
            }
        }
        inner.reaches(conversation, (ack.epoch, ack.seq));
        drop(inner);
        let again = if ack.duplicate { ", a duplicate" } else { "" };
        self.timeline.detail(sender.as_str(), || {
            format!(
                "{} is acknowledged as seq {}, epoch {}{again}",
                short(&name),
                ack.seq,
                ack.epoch
            )
        });
    }

    /// Records that a send was permanently rejected.
    pub fn refused(
        &self,
        conversation: ConversationId,
        sender: &UserId,
        id: &ClientMsgId,
        why: &str,
        now_ms: u64,
    ) {
        let name = MessageId::derive(&conversation, sender, id).to_string();
        let mut inner = self.lock();
        inner.note(now_ms, "refused", &format!("{name} {why}"));
        inner.waiting.remove(&name);
        if let Some(sent) = inner.sends.get_mut(&name) {
            sent.is_refused = true;
        }
        inner.broken(
            "refused",
            now_ms,
            format!("{sender}, a member, was refused a message: {why}"),
        );
    }

    /// Records a message delivered to an observer, live or in a history page.
    pub fn shown(
        &self,
        observer: &str,
        conversation: ConversationId,
        message: &MessagePayload,
        now_ms: u64,
    ) {
        let mut inner = self.lock();
        inner.note(
            now_ms,
            observer,
            &format!("{} {} {}", message.message_id, message.seq, message.ver),
        );
        inner.counts.delivered += 1;
        let Some(sent_hash) = inner.sends.get(&message.message_id).map(|sent| sent.body_hash)
        else {
            let what = format!(
                "{observer} was shown seq {} of {conversation}, which no client has sent",
                message.seq
            );
            inner.broken("invented", now_ms, what);
            return;
        };
        if message.recovered {
            inner.recovered.insert(message.message_id.clone());
        }
        let Some(mut observed) = Observed::of_payload(message) else { return };
        if message.deleted || message.edited_ts_ms.is_some() {
            // The verdict checks the current content against the log instead.
            observed.body_hash = sent_hash;
        }
        inner.checker.observed(observer, conversation, &observed);
        if let Some(seen) = inner.watching.get_mut(&(observer.to_owned(), conversation)) {
            *seen = (message.epoch, message.seq).max(*seen);
        }
        inner.reaches(conversation, (message.epoch, message.seq));
        drop(inner);
        self.timeline.detail(observer, || {
            format!("receives seq {} of {}", message.seq, short_conversation(&conversation))
        });
    }

    /// Records a message delivered to a guest.
    pub fn shown_to_guest(
        &self,
        user: &UserId,
        conversation: ConversationId,
        message: &MessagePayload,
        now_ms: u64,
    ) {
        let mut inner = self.lock();
        inner.note(now_ms, user.as_str(), &format!("{} {}", message.message_id, message.ver));
        let (ver, epoch) = (message.ver, Epoch(message.epoch));
        inner.shown.push(GuestDelivery {
            user: user.clone(),
            conversation,
            ver,
            epoch,
            at_ms: now_ms,
        });
    }

    /// Returns the highest read cursor observed so far for each member of a conversation.
    #[must_use]
    pub fn shown_as_read(&self, conversation: ConversationId) -> BTreeMap<String, u64> {
        let inner = self.lock();
        let of_it = inner.read.iter().filter(|((id, _), _)| *id == conversation);
        of_it.map(|((_, user), seq)| (user.clone(), *seq)).collect()
    }

    /// Records the read cursors returned to a member. No cursor may be below its value in
    /// `shown_before`, taken before the request, unless a failover can lose the conversation's
    /// changes.
    pub fn read_up_to(
        &self,
        conversation: ConversationId,
        cursors: impl IntoIterator<Item = (String, u64)>,
        shown_before: &BTreeMap<String, u64>,
        now_ms: u64,
    ) {
        let mut inner = self.lock();
        for (user, seq) in cursors {
            let shown = inner.read.entry((conversation, user.clone())).or_default();
            *shown = seq.max(*shown);
            let before = shown_before.get(&user).copied().unwrap_or(0);
            if seq < before && !inner.forkable.contains(&conversation) {
                let what =
                    format!("{user} had read {before} of {conversation}, and now only {seq}");
                inner.broken("cursor", now_ms, what);
            }
        }
    }

    /// Records an invariant violation.
    pub fn broken(&self, invariant: &str, now_ms: u64, what: String) {
        self.timeline.add("the checker", format!("{invariant}: {what}"));
        self.lock().broken(invariant, now_ms, what);
    }

    /// Records that a client lost its session.
    pub fn reconnecting(&self, who: &str, region: RegionId, why: &str) {
        let mut inner = self.lock();
        *inner.reconnects.entry(region).or_default() += 1;
        inner.counts.reconnects += 1;
        drop(inner);
        self.timeline.detail(who, || format!("lost its session: {why}"));
    }

    /// Records that the `n`-th rename of a group was acknowledged.
    pub fn renamed(&self, group: ConversationId, n: u32) {
        let mut inner = self.lock();
        inner.renamed.entry(group).or_default().insert(n);
        inner.counts.agreed += 1;
        drop(inner);
        self.timeline.detail("a group owner", || format!("renamed {group} (rename {n})"));
    }

    /// Returns the acknowledged renames of all groups.
    #[must_use]
    pub fn renames(&self) -> BTreeMap<ConversationId, BTreeSet<u32>> {
        self.lock().renamed.clone()
    }

    /// Updates the run's counters.
    pub fn count(&self, which: impl FnOnce(&mut Counts)) {
        which(&mut self.lock().counts);
    }

    /// Returns the number of unacknowledged sends.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.lock().waiting.len()
    }

    /// Describes the first few observers that are missing an acknowledged or delivered message.
    #[must_use]
    pub fn behind(&self) -> Vec<String> {
        let inner = self.lock();
        let behind = inner.watching.iter().filter_map(|((observer, conversation), seen)| {
            let head = inner.heads.get(conversation).copied().unwrap_or_default();
            (*seen < head)
                .then(|| format!("{observer} has seen {} of {} in {conversation}", seen.1, head.1))
        });
        behind.take(5).collect()
    }

    /// Describes the first few unacknowledged sends.
    #[must_use]
    pub fn unacknowledged(&self) -> Vec<String> {
        let inner = self.lock();
        let waiting = inner.waiting.iter().filter_map(|name| inner.sends.get(name));
        let words = waiting.map(|sent| {
            format!(
                "{} to {} since {} ms",
                sent.sender,
                sent.conversation,
                sent.sent_ms.saturating_sub(inner.origin_ms)
            )
        });
        words.take(5).collect()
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
        self.lock().shown.clone()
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
            ("lost", Count::Lost, report.lost),
            ("duplicated", Count::Duplicated, report.duplicated),
            ("reordered", Count::Reordered, report.reordered),
            ("gaps", Count::Gaps, report.gaps),
        ];
        for (invariant, which, count) in groups.into_iter().filter(|(_, _, count)| *count > 0) {
            let first = report.findings.iter().find(|(_, finding)| finding.count() == which);
            let first = first
                .map(|(conversation, finding)| format!("{conversation}: {finding:?}"))
                .unwrap_or_default();
            inner.broken(invariant, now_ms, format!("{count}; the first: {first}"));
        }
        (inner.broken.clone(), counts)
    }
}

impl Inner {
    fn reaches(&mut self, conversation: ConversationId, place: (u64, u64)) {
        let head = self.heads.entry(conversation).or_default();
        *head = place.max(*head);
    }

    fn broken(&mut self, invariant: &str, now_ms: u64, what: String) {
        let at_ms = now_ms.saturating_sub(self.origin_ms);
        self.note(now_ms, invariant, &what);
        if self.broken.len() < BROKEN_MAX {
            self.broken.push(Violation { invariant: invariant.to_owned(), at_ms, what });
        }
    }

    fn note(&mut self, now_ms: u64, who: &str, what: &str) {
        self.for_hash.extend_from_slice(&now_ms.to_be_bytes());
        self.for_hash.extend_from_slice(who.as_bytes());
        self.for_hash.push(b' ');
        self.for_hash.extend_from_slice(what.as_bytes());
    }
}

fn short(id: &str) -> &str {
    id.get(id.len().saturating_sub(8)..).unwrap_or(id)
}

fn short_conversation(conversation: &ConversationId) -> String {
    short(&conversation.to_string()).to_owned()
}
