//! Tests for a client that resumes its session from another edge and reports its position. Under
//! any interleaving, it must receive the missing changes once and in order, followed by the live
//! events.

use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use wire::{Epoch, UserId};

use super::*;

#[derive(Clone, Debug, PartialEq, Eq)]
struct TestChange(u64);

impl Deliverable for TestChange {
    fn ver(&self) -> u64 {
        self.0
    }

    fn epoch(&self) -> Epoch {
        Epoch(1)
    }

    fn seqs(&self) -> Option<Seqs> {
        Some(Seqs { before: self.0 - 1, after: self.0 })
    }

    fn adds(&self, _: &UserId) -> bool {
        false
    }

    fn removes(&self, _: &UserId) -> bool {
        false
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Phone(UserId);

impl Subscriber for Phone {
    fn id(&self) -> SubscriberId {
        SubscriberId(1)
    }

    fn user(&self) -> &UserId {
        &self.0
    }

    fn has_ended(&self) -> bool {
        false
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The owner commits a change and sends it to the watching edges.
    Commit,
    /// The edge receives the next change.
    Receive,
    /// The edge sends a watch request and the owner responds.
    Watch,
    /// The `resume` reaches the edge, or is retried.
    Resume,
    /// The edge sends the next change from history, or lets the session rejoin.
    Backfill,
    /// The queued events are written to the client.
    Write,
}

/// A protocol step that is deliberately omitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// Events do not wait for the `resume`.
    NotHeld,
    /// Queued events are not removed, although the backfill sends them again.
    OutboxNotCleared,
    /// The session stays live during the backfill.
    NotPaused,
}

struct Outbox(Vec<u64>);

impl Outboxes<Phone, TestChange> for Outbox {
    fn push(&mut self, _: &Phone, event: &TestChange) -> Pushed {
        self.0.push(event.0);
        Pushed::Queued
    }
}

struct Harness {
    mutant: Option<Mutant>,
    watched: Watched<Phone, TestChange>,
    head: u64,
    /// Changes in flight from the owner.
    feed: Vec<u64>,
    is_watching: bool,
    settling: Settling,
    outbox: Outbox,
    /// The client's position at the previous edge.
    resume_ver: u64,
    is_resumed: bool,
    progress: Option<Progress>,
    received: Vec<u64>,
}

impl Harness {
    fn new(mutant: Option<Mutant>, (resume_ver, head): (u64, u64)) -> Self {
        let mut watched = Watched::default();
        watched.add_pending(Phone(UserId::new("ann").unwrap()), 0);
        let settling = Settling::begin();
        Self {
            mutant,
            watched,
            head,
            feed: Vec::new(),
            is_watching: false,
            settling,
            outbox: Outbox(Vec::new()),
            resume_ver: resume_ver.min(head),
            is_resumed: false,
            progress: None,
            received: Vec::new(),
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Commit => {
                self.head += 1;
                if self.is_watching {
                    self.feed.push(self.head);
                }
            }
            Step::Receive if !self.feed.is_empty() => {
                let change = TestChange(self.feed.remove(0));
                let effects = self.watched.offer(change, &mut self.outbox);
                self.apply(effects);
            }
            Step::Watch if !self.is_watching => {
                self.watched.build_request(1, 10);
                let head = ChangePosition { ver: self.head, seq: self.head };
                let effects = self.watched.on_response(1, head, Some(Epoch(1)), |_| true);
                self.is_watching = true;
                self.apply(effects);
            }
            Step::Resume if !self.is_resumed => self.resume(),
            Step::Backfill => self.backfill(),
            Step::Write
                if !self.settling.holds_events() || self.mutant == Some(Mutant::NotHeld) =>
            {
                self.received.append(&mut self.outbox.0);
            }
            Step::Receive | Step::Watch | Step::Resume | Step::Write => {}
        }
    }

    fn resume(&mut self) {
        self.is_resumed = true;
        self.settling.on_sync();
        if self.mutant == Some(Mutant::NotPaused) {
            self.begin(ChangePosition { ver: self.head, seq: self.head });
        } else if let Some(Pause::At(position)) = self.watched.pause(SubscriberId(1)) {
            self.begin(position);
        }
        // Otherwise the session is paused before its first event.
        self.settling.on_placed();
    }

    fn apply(&mut self, effects: Vec<Effect<Phone>>) {
        for effect in effects {
            match effect {
                Effect::Backfill { position, .. } => self.begin(position),
                other => panic!("{other:?}"),
            }
        }
    }

    /// Starts a backfill for a paused session that has been sent everything up to `position`.
    fn begin(&mut self, position: ChangePosition) {
        if self.mutant != Some(Mutant::OutboxNotCleared) {
            self.outbox.0.clear();
        }
        let ver = self.resume_ver.min(position.ver);
        self.progress = Some(Progress::from(ChangePosition { ver, seq: ver }));
    }

    fn backfill(&mut self) {
        let Some(mut progress) = self.progress.take() else { return };
        match self.watched.rejoin(SubscriberId(1), &mut progress, &mut self.outbox) {
            RejoinOutcome::Live { .. } => return,
            RejoinOutcome::Gone => panic!("the user is still a member"),
            RejoinOutcome::Missing => {}
        }
        let next = progress.position().ver + 1;
        if next <= self.head {
            self.outbox.0.push(next);
            progress.record_sent(ChangePosition { ver: next, seq: next }, Epoch(1));
        }
        self.progress = Some(progress);
    }

    /// Runs all pending work to completion. Returns the changes that the client received, and the
    /// last `ver`.
    fn finish(mut self) -> (Vec<u64>, u64) {
        for step in [Step::Watch, Step::Resume, Step::Commit] {
            self.step(step);
        }
        for _ in 0..200 {
            for step in [Step::Receive, Step::Backfill, Step::Write] {
                self.step(step);
            }
        }
        (self.received, self.head)
    }
}

/// Returns whether clients receive the missing changes under every generated interleaving.
fn property_holds(mutant: Option<Mutant>) -> bool {
    let step = prop_oneof![
        3 => Just(Step::Commit),
        3 => Just(Step::Receive),
        1 => Just(Step::Watch),
        1 => Just(Step::Resume),
        2 => Just(Step::Backfill),
        2 => Just(Step::Write),
    ];
    let runs = ((0..6_u64, 3..8_u64), proptest::collection::vec(step, 0..40));
    let config = Config { cases: 5_000, failure_persistence: None, ..Config::default() };
    let outcome = TestRunner::new(config).run(&runs, |(positions, steps)| {
        let mut harness = Harness::new(mutant, positions);
        for step in steps {
            harness.step(step);
        }
        let first = harness.resume_ver + 1;
        let (received, head) = harness.finish();
        prop_assert_eq!(received, (first..=head).collect::<Vec<_>>());
        Ok(())
    });
    if let Err(error) = &outcome {
        println!("{mutant:?}: {error}");
    }
    outcome.is_ok()
}

#[test]
fn a_resuming_client_receives_every_change_once_and_in_order_then_live_events() {
    assert!(property_holds(None));
}

#[test]
fn each_step_of_a_resume_is_needed() {
    for mutant in [Mutant::NotHeld, Mutant::OutboxNotCleared, Mutant::NotPaused] {
        assert!(!property_holds(Some(mutant)), "{mutant:?} was not detected");
    }
}

/// A change that carries a text, or replaces the text of the change with the given `ver`.
struct TextChange(u64, Option<u64>);

impl Deliverable for TextChange {
    fn ver(&self) -> u64 {
        self.0
    }

    fn epoch(&self) -> Epoch {
        Epoch(1)
    }

    fn seqs(&self) -> Option<Seqs> {
        TestChange(self.0).seqs()
    }

    fn adds(&self, _: &UserId) -> bool {
        false
    }

    fn removes(&self, _: &UserId) -> bool {
        false
    }

    fn replaces_text_of(&self, earlier: &Self) -> bool {
        self.1 == Some(earlier.0)
    }
}

impl Outboxes<Phone, TextChange> for Vec<u64> {
    fn push(&mut self, _: &Phone, event: &TextChange) -> Pushed {
        self.extend([event.0]);
        Pushed::Queued
    }
}

#[test]
fn replaced_text_is_not_served_from_the_buffer_of_recent_changes() {
    let (mut watched, mut sent) = (Watched::default(), Vec::<u64>::new());
    let at = |ver| ChangePosition { ver, seq: ver };
    watched.add_pending(Phone(UserId::new("bob").unwrap()), 0);
    watched.build_request(1, 1);
    watched.on_response(1, at(1), Some(Epoch(1)), |_| true);
    assert_eq!(watched.pause(SubscriberId(1)), Some(Pause::At(at(1))));
    for change in [TextChange(2, None), TextChange(3, None), TextChange(4, Some(2))] {
        watched.offer(change, &mut sent);
    }
    let mut rejoin = |ver| watched.rejoin(SubscriberId(1), &mut Progress::from(at(ver)), &mut sent);
    assert_eq!(rejoin(1), RejoinOutcome::Missing, "change 2 must be read from history");
    assert_eq!(rejoin(2), RejoinOutcome::Live { head: at(4) });
    assert_eq!(sent, [3, 4]);
}
