//! Orders one conversation's messages. Drops duplicates, requests missing messages, delivers
//! nothing past a gap, and redelivers history that was replaced after a region was lost. Performs
//! no I/O.

use std::collections::BTreeMap;

use wire::Durability;

/// Maximum number of messages buffered after a gap. Further messages are dropped, since the repair
/// fetches them again.
const BUFFERED_MAX: usize = 1_024;

/// Delivery state of one conversation. `M` is the message type.
///
/// In a single-region conversation, delivered messages can be lost with their region. Their
/// sequence numbers are then reused under a higher epoch, and the new messages are delivered as
/// replacements. A live session detects this from the epoch. A new session checks whether the last
/// delivered message is unchanged, and searches further back if it is not.
#[derive(Debug)]
pub(crate) struct MessageOrder<M> {
    /// The last delivered `seq`. `None` until the first message determines where live delivery
    /// starts.
    last: Option<u64>,
    /// Epoch of the last delivered message, if known. `previous_epoch` is that of its predecessor.
    epoch: Option<u64>,
    previous_epoch: Option<u64>,
    /// Whether delivered messages can be lost and replaced, as in a single-region conversation.
    may_fork: bool,
    /// Set while checking whether the message after this `seq` is still the one that was delivered.
    /// All other messages are ignored until the check completes.
    verifying_after: Option<u64>,
    /// The `seq` of the last message that is known to have expired.
    expired: u64,
    /// Buffered messages and their epochs, by `seq`.
    buffered: BTreeMap<u64, (u64, M)>,
    repair: Repair,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Repair {
    /// There is no known gap.
    Complete,
    /// There is a gap that has not been requested yet.
    Needed,
    /// The gap has been requested, and the response is outstanding.
    Requested,
}

impl<M> MessageOrder<M> {
    /// Starts delivery after `last`, or at the first received message if `last` is `None`.
    pub(crate) fn new(durability: Durability, last: Option<u64>) -> Self {
        Self {
            last,
            epoch: None,
            previous_epoch: None,
            may_fork: durability == Durability::Region,
            verifying_after: None,
            expired: 0,
            buffered: BTreeMap::new(),
            repair: Repair::Complete,
        }
    }

    /// Continues after a message of a single-region conversation that an earlier client delivered.
    pub(crate) fn restored(last: u64, epoch: u64) -> Self {
        Self { epoch: Some(epoch), ..Self::new(Durability::Region, Some(last)) }
    }

    /// Returns the last delivered `seq`.
    pub(crate) fn last(&self) -> Option<u64> {
        self.last
    }

    /// Processes a received message. Call [`MessageOrder::pop`] afterwards to get the deliverable
    /// messages.
    pub(crate) fn receive(&mut self, seq: u64, epoch: u64, message: M) {
        let mut last = *self.last.get_or_insert(seq.saturating_sub(1));
        let is_newer = self.epoch.is_some_and(|known| epoch > known);
        if let Some(after) = self.verifying_after {
            if seq != after + 1 {
                return;
            }
            if is_newer && after > self.expired {
                self.verify_after(after / 2);
                return;
            }
            self.verifying_after = None;
        }
        if seq <= last {
            if !(is_newer && self.may_fork) {
                return;
            }
            last = seq - 1;
            self.last = Some(last);
            self.buffered.clear();
        }
        if seq > last + 1 && self.repair == Repair::Complete && !self.is_buffered_between(last, seq)
        {
            self.repair = Repair::Needed;
        }
        if self.buffered.len() < BUFFERED_MAX || seq == last + 1 {
            self.buffered.entry(seq).or_insert((epoch, message));
        }
    }

    /// Returns whether all messages between `last` and `seq` are buffered.
    fn is_buffered_between(&self, last: u64, seq: u64) -> bool {
        self.buffered.range(last + 1..seq).count() as u64 == seq - last - 1
    }

    /// Returns the next message in order, if it has arrived. The caller must deliver it or call
    /// [`MessageOrder::put_back`].
    pub(crate) fn pop(&mut self) -> Option<(u64, M)> {
        let next = self.last? + 1;
        let (epoch, message) = self.buffered.remove(&next)?;
        self.last = Some(next);
        self.previous_epoch = self.epoch.replace(epoch);
        Some((next, message))
    }

    /// Undoes the last pop because the message could not be queued. Discards that message and all
    /// later ones, so that they are requested again.
    pub(crate) fn put_back(&mut self, seq: u64) {
        self.last = Some(seq - 1);
        self.epoch = self.previous_epoch;
        self.buffered.clear();
        self.repair = Repair::Needed;
    }

    /// If a repair is needed, marks it as requested and returns the `seq` to sync after.
    pub(crate) fn request_repair(&mut self) -> Option<u64> {
        (self.repair == Repair::Needed).then(|| {
            self.repair = Repair::Requested;
            self.verifying_after.or(self.last).unwrap_or(0)
        })
    }

    /// Returns whether [`MessageOrder::request_repair`] would return a `seq`.
    pub(crate) fn needs_repair(&self) -> bool {
        self.repair == Repair::Needed
    }

    /// Returns whether no message is known to be missing.
    pub(crate) fn is_complete(&self) -> bool {
        self.repair == Repair::Complete
    }

    /// Requests the rest of an ended membership. A former member cannot search for a fork.
    pub(crate) fn request_ended(&mut self) {
        self.verifying_after = None;
        self.repair = Repair::Needed;
    }

    /// Handles the end of a sync response. `head` is the conversation's last `seq`, if the edge
    /// reported it. Any remaining gap is requested again.
    pub(crate) fn finish_repair(&mut self, head: Option<u64>) {
        if let (Some(after), Some(head)) = (self.verifying_after, head)
            && head <= after
        {
            self.verify_after(head.saturating_sub(1));
            if head <= self.expired {
                (self.last, self.epoch, self.verifying_after) = (Some(head), None, None);
            }
        }
        let is_behind = head.is_some_and(|head| self.last.is_some_and(|last| last < head));
        let has_gap = is_behind || !self.buffered.is_empty() || self.verifying_after.is_some();
        self.repair = if has_gap { Repair::Needed } else { Repair::Complete };
    }

    /// Returns whether the delivered messages are being checked against the history.
    pub(crate) fn is_verifying(&self) -> bool {
        self.verifying_after.is_some()
    }

    /// Continues after `head` if later messages were delivered, because they no longer exist.
    pub(crate) fn rewind_to(&mut self, head: u64) {
        if self.last.is_some_and(|last| last > head) {
            (self.last, self.epoch, self.previous_epoch) = (Some(head), None, None);
            self.buffered.clear();
        }
    }

    /// Skips the messages before `first_seq`, which have expired, and drops those that are buffered.
    pub(crate) fn expire_before(&mut self, first_seq: u64) {
        let expired = self.expired.max(first_seq.saturating_sub(1));
        self.expired = expired;
        self.buffered.retain(|seq, _| *seq > expired);
        self.last = self.last.map(|last| last.max(expired));
        self.verifying_after = self.verifying_after.map(|after| after.max(expired));
    }

    /// Handles a failed sync by marking the repair as needed again.
    pub(crate) fn retry_repair(&mut self) {
        self.repair = Repair::Needed;
    }

    /// Prepares for a new session, which must request the missed messages and verify that the
    /// delivered ones are still part of the history.
    pub(crate) fn begin_session(&mut self) {
        self.repair = Repair::Needed;
        if let Some(last) =
            self.last.filter(|last| *last > self.expired && self.may_fork && self.epoch.is_some())
        {
            self.verify_after(last - 1);
        }
    }

    fn verify_after(&mut self, after: u64) {
        self.verifying_after = Some(after.max(self.expired));
        self.buffered.clear();
        self.repair = Repair::Needed;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn drain(order: &mut MessageOrder<u64>) -> Vec<u64> {
        std::iter::from_fn(|| order.pop()).map(|(seq, _)| seq).collect()
    }

    fn receive(order: &mut MessageOrder<u64>, seqs: &[u64]) -> Vec<u64> {
        seqs.iter()
            .flat_map(|&seq| {
                order.receive(seq, 1, seq);
                drain(order)
            })
            .collect()
    }

    #[test]
    fn delivery_continues_after_messages_that_expired_during_a_disconnect() {
        for durability in [Durability::Region, Durability::MultiRegion] {
            let mut order = MessageOrder::new(durability, Some(0));
            assert_eq!(receive(&mut order, &[1, 2, 4]), [1, 2]);
            order.begin_session();
            order.request_repair();
            order.expire_before(6);
            order.finish_repair(Some(7));
            assert_eq!(order.request_repair(), Some(5));
            assert_eq!(receive(&mut order, &[6, 7]), [6, 7]);
            order.finish_repair(Some(7));
            assert!(!order.needs_repair());
        }
    }

    #[test]
    fn delivery_starts_at_the_first_live_message() {
        let mut order = MessageOrder::new(Durability::MultiRegion, None);
        assert_eq!(receive(&mut order, &[7, 8, 7, 6, 9]), [7, 8, 9]);
        assert!(!order.needs_repair());
    }

    #[test]
    fn nothing_is_delivered_past_a_gap_until_it_is_repaired() {
        let mut order = MessageOrder::new(Durability::MultiRegion, Some(2));
        assert_eq!(receive(&mut order, &[3, 6, 7]), [3]);
        assert_eq!(
            (order.request_repair(), order.request_repair()),
            (Some(3), None),
            "the gap is requested only once"
        );
        assert_eq!(receive(&mut order, &[4, 5, 6]), [4, 5, 6, 7]);
        order.finish_repair(Some(7));
        assert!(!order.needs_repair());
    }

    #[test]
    fn an_incomplete_response_triggers_another_request() {
        let mut order = MessageOrder::new(Durability::MultiRegion, Some(0));
        receive(&mut order, &[3]);
        assert_eq!(order.request_repair(), Some(0));
        receive(&mut order, &[1]);
        order.finish_repair(None);
        assert_eq!(order.request_repair(), Some(1), "3 is still buffered");
        receive(&mut order, &[2]);
        order.finish_repair(Some(4));
        assert_eq!(order.request_repair(), Some(3), "the edge reported 4 as the head");
        order.retry_repair();
        assert!(order.needs_repair());
    }

    #[test]
    fn a_message_that_could_not_be_queued_is_requested_again() {
        let mut order = MessageOrder::new(Durability::MultiRegion, Some(0));
        order.receive(1, 1, 1);
        order.receive(2, 1, 2);
        assert_eq!(order.pop(), Some((1, 1)));
        let (seq, _) = order.pop().unwrap();
        order.put_back(seq);
        assert_eq!((order.last(), order.request_repair()), (Some(1), Some(1)));
        assert_eq!(receive(&mut order, &[2, 3]), [2, 3]);
    }

    /// Returns a single-region order that has delivered one live message for each of the given
    /// epochs.
    fn delivered(epochs: &[u64]) -> MessageOrder<u64> {
        let mut order = MessageOrder::new(Durability::Region, Some(0));
        for (seq, epoch) in (1..).zip(epochs) {
            order.receive(seq, *epoch, seq);
            assert_eq!(drain(&mut order), [seq]);
        }
        order
    }

    /// Returns the messages that a new session delivers if the history now has the given epochs.
    fn caught_up(order: &mut MessageOrder<u64>, epochs: &[u64]) -> Vec<u64> {
        let head = epochs.len() as u64;
        let mut delivered = Vec::new();
        order.begin_session();
        while let Some(after) = order.request_repair() {
            for (seq, epoch) in (1..).zip(epochs).skip(usize::try_from(after).unwrap()) {
                order.receive(seq, *epoch, seq);
                delivered.extend(drain(order));
            }
            order.finish_repair(Some(head));
        }
        delivered
    }

    #[test]
    fn a_newer_history_replaces_the_lost_one() {
        let mut order = delivered(&[1, 1, 1, 1]);
        order.receive(3, 1, 3);
        assert_eq!(drain(&mut order), [] as [u64; 0]);
        for seq in 3..=5 {
            order.receive(seq, 2, seq);
            assert_eq!(drain(&mut order), [seq]);
        }
    }

    #[test]
    fn a_new_session_detects_lost_messages() {
        assert_eq!(
            caught_up(&mut delivered(&[1, 1, 2]), &[1, 1, 2, 2, 3]),
            [4, 5],
            "nothing was lost"
        );
        assert_eq!(
            caught_up(&mut delivered(&[1; 40]), &[1; 40]),
            [] as [u64; 0],
            "nothing was lost and nothing is new"
        );
        let history = [vec![1; 9], vec![2; 41]].concat();
        assert_eq!(caught_up(&mut delivered(&[1; 40]), &history), (10..=50).collect::<Vec<_>>());
        assert_eq!(
            caught_up(&mut delivered(&[1; 40]), &history[..12]),
            [10, 11, 12],
            "the new history is shorter"
        );
        assert_eq!(
            caught_up(&mut delivered(&[1; 40]), &history[..9]),
            [] as [u64; 0],
            "the new history ends at the fork"
        );
        assert_eq!(
            caught_up(&mut delivered(&[1; 3]), &[2, 2, 2, 2]),
            [1, 2, 3, 4],
            "the whole history was replaced"
        );
        assert_eq!(
            caught_up(&mut delivered(&[1; 3]), &[]),
            [] as [u64; 0],
            "the whole history was lost and not replaced"
        );
    }

    #[test]
    fn the_message_buffer_is_bounded() {
        let mut order = MessageOrder::new(Durability::MultiRegion, Some(0));
        for seq in 2..10_000 {
            order.receive(seq, 1, seq);
        }
        assert_eq!(order.buffered.len(), BUFFERED_MAX);
        assert_eq!(receive(&mut order, &[1]).len(), BUFFERED_MAX + 1);
        order.finish_repair(Some(9_999));
        assert!(order.needs_repair(), "the remaining messages are requested");
    }

    proptest! {
        /// Live messages may be lost, duplicated and reordered. A sync is either served from the
        /// history or fails.
        #[test]
        fn every_message_is_delivered_once_in_order_despite_edge_faults(
            head in 1..60u64,
            live in proptest::collection::vec(1..60u64, 0..120),
            fails in proptest::collection::vec(any::<bool>(), 8),
        ) {
            let mut order = MessageOrder::new(Durability::MultiRegion, Some(0));
            let mut delivered = receive(&mut order, &live.into_iter().map(|seq| seq.min(head)).collect::<Vec<_>>());
            // A new session requests everything, and the request may fail a few times.
            order.retry_repair();
            for fails in fails.into_iter().chain([false; 2]) {
                let Some(after) = order.request_repair() else { break };
                if fails {
                    order.retry_repair();
                    continue;
                }
                delivered.extend(receive(&mut order, &(after + 1..=head).collect::<Vec<_>>()));
                order.finish_repair(Some(head));
            }
            prop_assert_eq!(delivered, (1..=head).collect::<Vec<_>>());
            prop_assert!(!order.needs_repair());
        }
    }
}
