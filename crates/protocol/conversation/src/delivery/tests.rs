//! Tests with one edge, several subscribers and an owner that keeps its whole log. Under any
//! interleaving, every client must end up with the owner's history.

use std::collections::VecDeque;

use proptest::prelude::*;
use wire::{Epoch, UserId};

use super::*;

/// A change committed by the owner: a message or a membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TestChange {
    ver: u64,
    epoch: u64,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Message,
    Adds(u64),
    Removes(u64),
}

impl Deliverable for TestChange {
    fn ver(&self) -> u64 {
        self.ver
    }

    fn epoch(&self) -> Epoch {
        Epoch(self.epoch)
    }

    fn seqs(&self) -> Option<Seqs> {
        Some(Seqs { before: self.ver - 1, after: self.ver })
    }

    fn adds(&self, user: &UserId) -> bool {
        matches!(self.kind, Kind::Adds(id) if *user == user_id(id))
    }

    fn removes(&self, user: &UserId) -> bool {
        matches!(self.kind, Kind::Removes(id) if *user == user_id(id))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct TestSubscriber {
    id: u64,
    user: UserId,
}

impl Subscriber for TestSubscriber {
    fn id(&self) -> SubscriberId {
        SubscriberId(self.id)
    }

    fn user(&self) -> &UserId {
        &self.user
    }

    fn has_ended(&self) -> bool {
        false
    }
}

fn user_id(id: u64) -> UserId {
    UserId::new(format!("user-{id}")).unwrap()
}

/// The changes sent to one client, and the state that it derives from them.
#[derive(Default)]
struct Client {
    received: Vec<TestChange>,
    /// The `ver` after which the client's subscription started.
    base: Option<u64>,
    room: usize,
    is_member: bool,
}

#[derive(Default)]
struct Clients(Vec<Client>);

impl Outboxes<TestSubscriber, TestChange> for Clients {
    fn push(&mut self, to: &TestSubscriber, event: &TestChange) -> Pushed {
        let client = &mut self.0[to.id as usize];
        if client.room == 0 {
            return Pushed::Full;
        }
        client.room -= 1;
        client.receive(to.id, event);
        Pushed::Queued
    }
}

impl Client {
    /// Applies a change as docs/reference/protocol.md specifies: a change with a newer epoch
    /// replaces everything from its `ver` on.
    fn receive(&mut self, id: u64, event: &TestChange) {
        if let Some(at) = self.received.iter().position(|existing| existing.ver >= event.ver) {
            let existing = &self.received[at];
            assert!(
                existing.epoch < event.epoch,
                "{id}: {event:?} again, or older than {existing:?}"
            );
            self.received.truncate(at);
            let is_own = |existing: &&TestChange| matches!(existing.kind, Kind::Adds(user) | Kind::Removes(user) if user == id);
            let last = self.received.iter().rev().find(is_own);
            self.is_member = last.is_none_or(|last| last.kind == Kind::Adds(id));
        }
        match self.received.last() {
            // Changes made while the user was not a member are not delivered.
            Some(last) if event.kind != Kind::Adds(id) => {
                assert_eq!(event.ver, last.ver + 1, "{id}: gap before {event:?}");
            }
            _ => {
                let base = *self.base.get_or_insert(event.ver - 1);
                assert!(
                    event.ver > base || event.epoch > 1,
                    "{id}: change precedes the subscription"
                );
            }
        }
        let epoch = self.received.last().map_or(0, |last| last.epoch);
        assert!(epoch <= event.epoch, "{id}: the epoch decreases at {event:?}");
        match event.kind {
            Kind::Adds(user) if user == id => self.is_member = true,
            Kind::Removes(user) if user == id => {
                assert!(self.is_member, "{id}: removed twice");
                self.is_member = false;
            }
            Kind::Message | Kind::Adds(_) | Kind::Removes(_) => {
                assert!(self.is_member, "{id}: received {event:?} while not a member");
            }
        }
        self.received.push(event.clone());
    }
}

const USERS: u64 = 3;

struct Harness {
    watched: Watched<TestSubscriber, TestChange>,
    log: Vec<TestChange>,
    epoch: u64,
    /// Changes sent by the owner but not yet received.
    feed: VecDeque<TestChange>,
    streaming: bool,
    clients: Clients,
    backfills: Vec<Option<Progress>>,
    members: Vec<bool>,
    subscribed: Vec<bool>,
    rid: u64,
    hole: Option<u64>,
}

impl Harness {
    fn new() -> Self {
        let count = USERS as usize;
        let client = || Client { room: 4, is_member: true, ..Client::default() };
        let mut harness = Self {
            watched: Watched::default(),
            log: (1..=3).map(|ver| TestChange { ver, epoch: 1, kind: Kind::Message }).collect(),
            epoch: 1,
            feed: VecDeque::new(),
            streaming: false,
            clients: Clients((0..USERS).map(|_| client()).collect()),
            backfills: vec![None; count],
            members: vec![true; count],
            subscribed: vec![true; count],
            rid: 0,
            hole: None,
        };
        for id in 0..USERS {
            harness.watched.add_pending(TestSubscriber { id, user: user_id(id) }, 0);
        }
        harness.watch();
        harness
    }

    fn head(&self) -> ChangePosition {
        let ver = self.log.last().map_or(0, |last| last.ver);
        ChangePosition { ver, seq: ver }
    }

    fn watch(&mut self) {
        let request = self.watched.build_request(self.rid, 100);
        let head = self.head();
        let members = self.members.clone();
        let is_member =
            |user: &UserId| (0..USERS).any(|id| members[id as usize] && *user == user_id(id));
        let epoch = self.log.last().map(|last| Epoch(last.epoch));
        let effects = self.watched.on_response(self.rid, head, epoch, is_member);
        self.rid += 1;
        if let Some(after) = request.after_ver {
            let is_received = |change: &&TestChange| {
                change.ver <= after && request.after_epoch.is_none_or(|e| change.epoch <= e.0)
            };
            let after = self.log.iter().rfind(is_received).map_or(0, |change| change.ver);
            self.feed = self.log.iter().filter(|change| change.ver > after).cloned().collect();
        }
        self.streaming = true;
        self.apply(effects);
    }

    fn apply(&mut self, effects: Vec<Effect<TestSubscriber>>) {
        for effect in effects {
            match effect {
                Effect::Backfill { to, position, .. } => {
                    self.backfills[to.id as usize] = Some(Progress::from(position));
                }
                Effect::Detached(subscriber) => self.subscribed[subscriber.id as usize] = false,
                Effect::Hole { after_ver } => self.hole = Some(after_ver),
                Effect::Forked { .. } => {}
            }
        }
    }

    fn receive(&mut self) {
        if let Some(change) = self.feed.pop_front() {
            let effects = self.watched.offer(change, &mut self.clients);
            self.apply(effects);
        }
    }

    fn commit(&mut self, kind: Kind) {
        let change = TestChange { ver: self.head().ver + 1, epoch: self.epoch, kind };
        self.log.push(change.clone());
        if self.streaming {
            self.feed.push_back(change);
        }
    }

    /// Removes a user and re-adds them. The re-add is reported immediately through the user's own
    /// stream.
    fn readd(&mut self, id: u64) {
        self.commit(Kind::Removes(id));
        self.commit(Kind::Adds(id));
        let at_ver = self.head().ver;
        if self.subscribed[id as usize] {
            self.watched.record_readd(SubscriberId(id), at_ver - 1);
        } else {
            self.subscribed[id as usize] = true;
            let effects = self.watched.join(TestSubscriber { id, user: user_id(id) }, at_ver - 1);
            self.apply(effects);
        }
    }

    fn break_stream(&mut self) {
        self.feed.clear();
        self.streaming = false;
        self.hole = None;
        self.watched.begin_stream();
    }

    /// Simulates losing a region along with the latest messages. Membership changes are kept, so
    /// that all parties agree on the members.
    fn lose(&mut self, count: usize) {
        self.break_stream();
        for _ in 0..count {
            if self.log.len() > 3 && self.log.last().is_some_and(|last| last.kind == Kind::Message)
            {
                self.log.pop();
            }
        }
        self.epoch += 1;
        self.commit(Kind::Message);
    }

    /// Drops a change from the feed, unless the history has forked: only the first change after a
    /// fork reveals it, and a stream never drops part of a replay.
    fn drop_one(&mut self) {
        if self.epoch == 1 {
            self.feed.pop_front();
        }
    }

    fn fill_hole(&mut self) {
        if let Some(after) = self.hole.take() {
            for change in self.log.clone().into_iter().filter(|change| change.ver > after).take(3) {
                let effects = self.watched.offer(change, &mut self.clients);
                self.apply(effects);
            }
            self.hole = self.watched.retry_hole();
        }
    }

    /// Runs one backfill step, which either sends one change or rejoins.
    fn backfill(&mut self, id: u64) {
        let Some(mut progress) = self.backfills[id as usize].take() else { return };
        let subscriber = TestSubscriber { id, user: user_id(id) };
        match self.watched.rejoin(SubscriberId(id), &mut progress, &mut self.clients) {
            RejoinOutcome::Live { .. } => return,
            RejoinOutcome::Gone => {
                self.subscribed[id as usize] = false;
                return;
            }
            RejoinOutcome::Missing => {}
        }
        let next = self.log.iter().find(|change| change.ver > progress.position().ver).cloned();
        if let Some(change) = next
            && (!progress.admit(&change, &subscriber.user)
                || self.clients.push(&subscriber, &change) == Pushed::Queued)
        {
            let at = ChangePosition { ver: change.ver, seq: change.ver };
            progress.record_sent(at, change.epoch());
            if change.removes(&subscriber.user) {
                match self.watched.remove(SubscriberId(id), change.ver) {
                    Some(readd) => progress.record_absent(readd.ver),
                    None => {
                        self.subscribed[id as usize] = false;
                        return;
                    }
                }
            }
        }
        self.backfills[id as usize] = Some(progress);
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Commit => self.commit(Kind::Message),
            Step::Readd(id) => self.readd(id),
            Step::Receive => self.receive(),
            Step::Drop => self.drop_one(),
            Step::FillHole => self.fill_hole(),
            Step::Break => self.break_stream(),
            Step::Watch => {
                self.watched.record_lagged();
                self.watch();
            }
            Step::Lose(count) => self.lose(count),
            Step::Read(id) => self.clients.0[id as usize].room = 4,
            Step::Backfill(id) => self.backfill(id),
        }
        self.check_seen();
    }

    /// Checks that no client has received a change beyond the position reported by `seen_by`.
    fn check_seen(&self) {
        for (id, client) in (0..USERS).zip(&self.clients.0) {
            let Some((position, _)) = self.watched.seen_by(|subscriber| subscriber.id == id) else {
                continue;
            };
            let last = client.received.last().map_or(0, |last| last.ver);
            assert!(last <= position.ver, "{id} has seen {last}, which is beyond {position:?}");
        }
    }

    /// Stops injecting failures and delivers everything to every client.
    fn finish(&mut self) {
        self.break_stream();
        self.watch();
        self.commit(Kind::Message);
        for _ in 0..400 {
            self.receive();
            self.fill_hole();
            for id in 0..USERS {
                self.clients.0[id as usize].room = 4;
                self.backfill(id);
            }
        }
        for (id, client) in self.clients.0.iter().enumerate() {
            assert!(client.is_member, "{id} is a member");
            assert_eq!(client.received.last(), self.log.last(), "{id} has everything");
            for change in &client.received {
                assert!(self.log.contains(change), "{id} still has the lost change {change:?}");
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Commit,
    Readd(u64),
    Receive,
    Drop,
    FillHole,
    Break,
    Watch,
    Lose(usize),
    Read(u64),
    Backfill(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => Just(Step::Commit),
        1 => (0..USERS).prop_map(Step::Readd),
        8 => Just(Step::Receive),
        1 => Just(Step::Drop),
        2 => Just(Step::FillHole),
        1 => Just(Step::Break),
        2 => Just(Step::Watch),
        1 => (0..3usize).prop_map(Step::Lose),
        2 => (0..USERS).prop_map(Step::Read),
        6 => (0..USERS).prop_map(Step::Backfill),
    ];
    proptest::collection::vec(step, 0..120)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]
    #[test]
    fn every_subscriber_receives_every_change_once_and_in_order(steps in steps()) {
        let mut harness = Harness::new();
        for step in steps {
            harness.step(step);
        }
        harness.finish();
    }
}

#[test]
fn a_pending_subscriber_is_paused_before_its_first_event() {
    let mut watched: Watched<TestSubscriber, TestChange> = Watched::default();
    let mut clients = Clients(vec![Client { room: 9, is_member: true, ..Client::default() }]);
    watched.add_pending(TestSubscriber { id: 0, user: user_id(0) }, 0);
    assert_eq!(watched.pause(SubscriberId(0)), Some(Pause::Pending));
    watched.build_request(1, 10);
    let effects =
        watched.on_response(1, ChangePosition { ver: 5, seq: 4 }, Some(Epoch(1)), |_| true);
    assert!(
        matches!(
            effects[..],
            [Effect::Backfill { position: ChangePosition { ver: 5, seq: 4 }, overflow: None, .. }]
        ),
        "{effects:?}"
    );
    watched.offer(TestChange { ver: 6, epoch: 1, kind: Kind::Message }, &mut clients);
    assert!(clients.0[0].received.is_empty(), "its sync is answered first");
    let mut progress = Progress::from(ChangePosition { ver: 5, seq: 4 });
    let rejoined = watched.rejoin(SubscriberId(0), &mut progress, &mut clients);
    assert_eq!((live_at(rejoined), clients.0[0].received.len()), (Some(6), 1));
}

#[test]
fn a_subscriber_rejoins_only_after_reaching_the_head_reported_by_the_owner() {
    let mut watched: Watched<TestSubscriber, TestChange> = Watched::default();
    let mut clients = Clients(vec![Client { room: 9, is_member: true, ..Client::default() }]);
    watched.add_pending(TestSubscriber { id: 0, user: user_id(0) }, 0);
    watched.build_request(1, 10);
    watched.on_response(1, ChangePosition { ver: 5, seq: 5 }, Some(Epoch(1)), |_| true);
    watched.begin_stream();
    watched.build_request(2, 10);
    watched.on_response(2, ChangePosition { ver: 8, seq: 8 }, Some(Epoch(1)), |_| true);
    assert_eq!(watched.pause(SubscriberId(0)), Some(Pause::At(ChangePosition { ver: 5, seq: 5 })));
    let mut progress = Progress::from(ChangePosition { ver: 5, seq: 5 });
    let mut rejoin = |watched: &mut Watched<_, _>, progress: &mut Progress| {
        watched.rejoin(SubscriberId(0), progress, &mut clients)
    };
    assert_eq!(rejoin(&mut watched, &mut progress), RejoinOutcome::Missing);
    progress.record_sent(ChangePosition { ver: 8, seq: 8 }, Epoch(1));
    assert_eq!(live_at(rejoin(&mut watched, &mut progress)), Some(8));
}

#[test]
fn the_seen_position_is_known_only_for_live_members() {
    let mut watched: Watched<TestSubscriber, TestChange> = Watched::default();
    let mut clients = Clients(vec![Client { room: 9, is_member: true, ..Client::default() }]);
    let seen = |watched: &Watched<_, _>, id| {
        watched.seen_by(|subscriber: &TestSubscriber| subscriber.id == id)
    };
    watched.add_pending(TestSubscriber { id: 0, user: user_id(0) }, 0);
    assert_eq!(seen(&watched, 0), None, "membership is not confirmed yet");
    watched.build_request(1, 10);
    watched.on_response(1, ChangePosition { ver: 5, seq: 5 }, Some(Epoch(1)), |_| true);
    assert_eq!(seen(&watched, 0), Some((ChangePosition { ver: 5, seq: 5 }, Epoch(1))));
    assert_eq!(seen(&watched, 1), None);
    watched.offer(TestChange { ver: 6, epoch: 2, kind: Kind::Message }, &mut clients);
    watched.begin_stream();
    assert_eq!(
        seen(&watched, 0),
        Some((ChangePosition { ver: 6, seq: 6 }, Epoch(2))),
        "without an owner"
    );
    watched.offer(TestChange { ver: 7, epoch: 2, kind: Kind::Removes(0) }, &mut clients);
    assert_eq!(seen(&watched, 0), None);
}

#[test]
fn the_seen_position_is_known_before_the_first_change_arrives() {
    let mut watched: Watched<TestSubscriber, TestChange> = Watched::default();
    watched.join(TestSubscriber { id: 0, user: user_id(0) }, 5);
    watched.build_request(1, 10);
    let head = ChangePosition { ver: 5, seq: 0 };
    watched.on_response(1, head, Some(Epoch(1)), |_| true);
    assert_eq!(watched.seen_by(|_| true).map(|(position, _)| position), Some(head));
}

/// Returns the seq of the last message queued for the subscriber, if it is live.
fn live_at(rejoined: RejoinOutcome) -> Option<u64> {
    match rejoined {
        RejoinOutcome::Live { head } => Some(head.seq),
        RejoinOutcome::Missing | RejoinOutcome::Gone => None,
    }
}

#[test]
fn a_replay_from_a_floor_reaches_only_its_own_subscriber() {
    let subscriber = |id| TestSubscriber { id, user: user_id(id) };
    let client = || Client { room: 9, is_member: true, ..Client::default() };
    let (mut watched, mut clients) = (Watched::default(), Clients(vec![client(), client()]));
    watched.add_pending(subscriber(0), 1);
    assert!(watched.set_floor(SubscriberId(0), 1, Some((2, Epoch(1)))));
    watched.add_pending(subscriber(1), 0);
    assert_eq!(watched.build_request(1, 9).after_ver, Some(2));
    let (head, epoch) = (ChangePosition { ver: 4, seq: 4 }, Some(Epoch(1)));
    watched.confirm_floors(1, (head, epoch), false, |_| Some(1));
    assert_eq!(watched.on_response(1, head, epoch, |_| true), []);
    for ver in 3..=4 {
        watched.offer(TestChange { ver, epoch: 1, kind: Kind::Message }, &mut clients);
    }
    assert_eq!((clients.0[0].received.len(), clients.0[1].received.len()), (2, 0));
    assert_eq!(watched.live().count(), 2, "both receive signals");
}
