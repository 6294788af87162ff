use wire::{ConversationKind, Durability, RegionId, ShardId, ZoneId};

use super::*;

pub(crate) fn conversation() -> ConversationId {
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::MultiRegion, n: 0 };
    ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] }
}

fn sender(n: u64) -> UserId {
    UserId::new(format!("u{}", n % 2)).unwrap()
}

fn msg_id(n: u64) -> ClientMsgId {
    ClientMsgId::new(format!("m{n}")).unwrap()
}

/// Returns the n-th message as every observer should receive it.
fn message(n: u64) -> Observed {
    let body_hash = body_hash(&format!("body {n}"));
    Observed {
        seq: n,
        ver: n + 1,
        epoch: Epoch(1),
        sender: sender(n),
        client_msg_id: msg_id(n),
        body_hash,
        recovered: false,
    }
}

fn ack(seq: u64) -> Ack {
    Ack { seq, epoch: Epoch(1), ts_ms: 5, duplicate: false, ver: seq + 1 }
}

/// Checks six acknowledged messages from two senders. One observer receives all of them, and the
/// other receives `received`.
fn run(received: &[Observed]) -> Report {
    let mut checker = sent_and_acked();
    for n in 1..=6 {
        checker.observed("near", conversation(), &message(n));
    }
    for message in received {
        checker.observed("far", conversation(), message);
    }
    checker.complete("near", conversation(), 1);
    checker.complete("far", conversation(), 1);
    checker.report()
}

fn sent_and_acked() -> Checker {
    let mut checker = Checker::new();
    for n in 1..=6 {
        checker.sent(n % 2, conversation(), &sender(n), &msg_id(n), &format!("body {n}"));
        checker.acked(conversation(), &sender(n), &msg_id(n), &ack(n));
    }
    checker
}

fn all() -> Vec<Observed> {
    (1..=6).map(message).collect()
}

fn counts(report: &Report) -> [u64; 4] {
    [report.lost, report.duplicated, report.reordered, report.gaps]
}

#[test]
fn a_correct_run_is_clean() {
    let report = run(&all());
    assert!(report.is_clean(), "{report}");
    assert_eq!((report.sent, report.acked), (6, 6));
}

#[test]
fn an_undelivered_acknowledged_message_is_lost_and_a_gap() {
    let mut received = all();
    received.remove(3);
    received.pop();
    let report = run(&received);
    assert_eq!(counts(&report), [2, 0, 0, 2]);
    let gap = |from, to| (conversation(), Finding::Gap { from, to, observer: "far".into() });
    assert!(
        report.findings.contains(&gap(4, 4)) && report.findings.contains(&gap(6, 6)),
        "{report}"
    );
    assert_eq!(
        counts(&run(&[])),
        [6, 0, 0, 6],
        "an observer that received nothing missed every message"
    );
}

#[test]
fn a_partly_delivered_unacknowledged_message_is_only_a_gap() {
    let mut checker = sent_and_acked();
    for n in 1..=7 {
        checker.observed("near", conversation(), &message(n));
    }
    for n in 1..=6 {
        checker.observed("far", conversation(), &message(n));
    }
    checker.complete("far", conversation(), 1);
    assert_eq!(counts(&checker.report()), [0, 0, 0, 1]);
}

#[test]
fn an_acknowledged_message_that_is_never_observed_is_lost() {
    let mut checker = sent_and_acked();
    for n in 1..=5 {
        checker.observed("near", conversation(), &message(n));
    }
    // A different message has the acknowledged seq.
    checker.observed("near", conversation(), &Observed { seq: 6, ver: 7, ..message(8) });
    checker.complete("near", conversation(), 1);
    assert_eq!(counts(&checker.report()), [1, 0, 0, 0]);
}

#[test]
fn an_observer_may_miss_messages_outside_its_complete_range() {
    let mut checker = sent_and_acked();
    for n in 4..=6 {
        checker.observed("late", conversation(), &message(n));
    }
    assert!(checker.report().is_clean());
    checker.complete("late", conversation(), 4);
    assert!(checker.report().is_clean(), "the observer joined at seq 4");
    checker.complete("late", conversation(), 3);
    assert_eq!(counts(&checker.report()), [1, 0, 0, 1]);
}

#[test]
fn one_send_with_two_seqs_is_duplicated() {
    let mut received = all();
    received.push(Observed { seq: 7, ver: 8, ..message(2) });
    let report = run(&received);
    assert_eq!(report.duplicated, 1, "{report}");
    let found = (conversation(), Finding::SentTwice { seqs: (2, 7) });
    assert!(report.findings.contains(&found));
}

#[test]
fn a_message_delivered_twice_is_duplicated() {
    let mut received = all();
    received.push(message(6));
    assert_eq!(counts(&run(&received)), [0, 1, 0, 0]);
}

#[test]
fn a_message_delivered_after_a_later_one_is_reordered() {
    let mut received = all();
    received.swap(1, 2);
    assert_eq!(counts(&run(&received)), [0, 0, 1, 0]);
}

#[test]
fn differences_between_observers_are_detected() {
    let mutations: [fn(Observed) -> Observed; 4] = [
        |m| Observed { body_hash: 0, ..m },
        |m| Observed { epoch: Epoch(2), ..m },
        |m| Observed { ver: 99, ..m },
        |m| Observed { client_msg_id: msg_id(77), ..m },
    ];
    for mutate in mutations {
        let mut received = all();
        received[2] = mutate(received[2].clone());
        assert_eq!(counts(&run(&received)), [0, 0, 1, 0]);
    }
}

#[test]
fn an_ack_that_contradicts_the_message_is_detected() {
    let mut checker = sent_and_acked();
    checker.sent(9, conversation(), &sender(7), &msg_id(7), "body 7");
    checker.acked(conversation(), &sender(7), &msg_id(7), &Ack { epoch: Epoch(2), ..ack(7) });
    checker.observed("near", conversation(), &message(7));
    assert_eq!(counts(&checker.report()), [0, 0, 1, 0]);
}

#[test]
fn a_retry_with_a_different_ack_is_detected() {
    let mut checker = sent_and_acked();
    checker.acked(conversation(), &sender(3), &msg_id(3), &Ack { duplicate: true, ..ack(3) });
    assert!(checker.report().is_clean());
    checker.acked(conversation(), &sender(3), &msg_id(3), &ack(4));
    assert_eq!(counts(&checker.report()), [0, 0, 1, 0]);
}

#[test]
fn decreasing_epochs_and_non_increasing_vers_are_detected() {
    let mut checker = Checker::new();
    for message in [
        message(1),
        Observed { epoch: Epoch(3), ..message(2) },
        Observed { epoch: Epoch(2), ..message(3) },
    ] {
        checker.observed("near", conversation(), &message);
    }
    assert_eq!(counts(&checker.report()), [0, 0, 1, 0]);
    let mut checker = Checker::new();
    for message in [message(1), Observed { ver: 2, ..message(2) }] {
        checker.observed("near", conversation(), &message);
    }
    assert_eq!(counts(&checker.report()), [0, 0, 1, 0]);
}

#[test]
fn a_reordered_lane_is_detected_and_retries_do_not_affect_lane_order() {
    let mut checker = Checker::new();
    for n in [1, 3, 1] {
        checker.sent(0, conversation(), &sender(n), &msg_id(n), "x");
    }
    for (seq, n) in [(1, 3), (2, 1)] {
        let body_hash = body_hash("x");
        let received = Observed {
            seq,
            ver: seq,
            epoch: Epoch(1),
            sender: sender(n),
            client_msg_id: msg_id(n),
            body_hash,
            recovered: false,
        };
        checker.observed("near", conversation(), &received);
    }
    assert_eq!(counts(&checker.report()), [0, 0, 1, 0]);
    assert_eq!(checker.report().sent, 2);
}

#[test]
fn conversations_are_checked_independently() {
    let other = ConversationId { unique: [2; 16], ..conversation() };
    let mut checker = sent_and_acked();
    for n in 1..=6 {
        checker.observed("near", conversation(), &message(n));
    }
    checker.observed("near", other, &message(1));
    checker.complete("near", conversation(), 1);
    checker.complete("near", other, 1);
    assert!(checker.report().is_clean(), "{}", checker.report());
}

/// A conversation whose region is lost after four messages, of which only the first two were
/// replicated. Each test decides which messages are recovered and which observers receive them.
struct Forked(Checker);

impl Forked {
    fn new() -> Self {
        let mut checker = Checker::new();
        checker.may_fork(conversation());
        let mut forked = Self(checker);
        for n in 1..=4 {
            forked.send(n);
            forked.acked(n, n, 1, false);
            forked.observe("near", n, n, 1, false);
        }
        // Messages sequenced by the successor region.
        for n in [5, 6] {
            forked.send(n);
            forked.acked(n, n - 2, 2, false);
            forked.observe("near", n, n - 2, 2, false);
        }
        forked
    }

    fn send(&mut self, n: u64) {
        self.0.sent(n % 2, conversation(), &sender(n), &msg_id(n), &format!("body {n}"));
    }

    fn acked(&mut self, n: u64, seq: u64, epoch: u64, duplicate: bool) {
        let ack = Ack { seq, epoch: Epoch(epoch), ts_ms: 5, duplicate, ver: seq + 1 };
        self.0.acked(conversation(), &sender(n), &msg_id(n), &ack);
    }

    fn observe(&mut self, observer: &str, n: u64, seq: u64, epoch: u64, recovered: bool) {
        let message = Observed { seq, ver: seq + 1, epoch: Epoch(epoch), recovered, ..message(n) };
        self.0.observed(observer, conversation(), &message);
    }

    fn counts(mut self) -> [u64; 4] {
        self.0.complete("near", conversation(), 1);
        counts(&self.0.report())
    }
}

#[test]
fn messages_lost_in_a_fork_and_marked_as_recovered_are_clean() {
    let mut run = Forked::new();
    run.observe("near", 3, 5, 2, true);
    run.observe("near", 4, 6, 2, true);
    // A late observer receives only the surviving messages.
    for (seq, n) in [(1, 1), (2, 2)] {
        run.observe("late", n, seq, 1, false);
    }
    for (seq, n, recovered) in [(3, 5, false), (4, 6, false), (5, 3, true), (6, 4, true)] {
        run.observe("late", n, seq, 2, recovered);
    }
    run.0.complete("late", conversation(), 1);
    // A retry after the recovery.
    run.acked(3, 5, 2, true);
    assert_eq!(run.counts(), [0; 4]);
}

#[test]
fn a_message_resent_before_its_recovery_needs_no_mark() {
    let mut run = Forked::new();
    run.acked(4, 5, 2, false);
    run.observe("near", 4, 5, 2, false);
    run.observe("near", 3, 6, 2, true);
    assert_eq!(run.counts(), [0; 4]);
}

#[test]
fn a_message_that_is_never_recovered_is_lost() {
    let mut run = Forked::new();
    run.observe("near", 3, 5, 2, true);
    assert_eq!(run.counts(), [1, 0, 0, 0]);
}

#[test]
fn a_missing_or_spurious_recovery_mark_is_detected() {
    let mut run = Forked::new();
    run.observe("near", 3, 5, 2, false);
    run.observe("near", 4, 6, 2, true);
    assert_eq!(run.counts(), [0, 0, 1, 0]);
    let mut run = Forked::new();
    run.observe("near", 3, 5, 2, true);
    run.observe("near", 4, 6, 2, true);
    run.send(7);
    run.acked(7, 7, 2, false);
    run.observe("near", 7, 7, 2, true);
    assert_eq!(run.counts(), [0, 0, 1, 0]);
    let mut checker = sent_and_acked();
    for n in 1..=6 {
        checker.observed("near", conversation(), &Observed { recovered: n == 6, ..message(n) });
    }
    assert_eq!(
        counts(&checker.report()),
        [0, 0, 1, 0],
        "a conversation that cannot fork has no recovered messages"
    );
}

#[test]
fn a_message_recovered_twice_is_duplicated() {
    let mut run = Forked::new();
    for (n, seq) in [(3, 5), (4, 6), (3, 7)] {
        run.observe("near", n, seq, 2, true);
    }
    assert_eq!(run.counts(), [0, 1, 0, 0]);
}

#[test]
fn missing_the_messages_that_replaced_lost_ones_is_a_gap() {
    let mut run = Forked::new();
    for (seq, n, recovered) in [(1, 1, false), (2, 2, false), (3, 3, false), (4, 4, false)] {
        run.observe("far", n, seq, 1, recovered);
    }
    for (seq, n) in [(5, 3), (6, 4)] {
        run.observe("near", n, seq, 2, true);
        run.observe("far", n, seq, 2, true);
    }
    run.0.complete("far", conversation(), 1);
    assert_eq!(run.counts(), [2, 0, 0, 2]);
}

#[test]
fn a_lost_message_delivered_after_its_replacement_is_reordered() {
    let mut run = Forked::new();
    run.observe("near", 3, 5, 2, true);
    run.observe("near", 4, 6, 2, true);
    run.observe("far", 5, 3, 2, false);
    run.observe("far", 4, 4, 1, false);
    assert_eq!(run.counts(), [0, 0, 1, 0]);
}

#[test]
fn after_a_fork_an_ack_must_match_its_message_and_have_a_higher_epoch() {
    let mut run = Forked::new();
    run.observe("near", 3, 5, 2, true);
    run.observe("near", 4, 6, 2, true);
    run.acked(3, 6, 2, true);
    run.acked(4, 9, 1, true);
    assert_eq!(run.counts(), [0, 0, 2, 0]);
}
