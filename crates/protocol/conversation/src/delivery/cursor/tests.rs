//! Tests with a client that reconnects using only its cursor, and shard owners with skewed clocks.

use proptest::prelude::*;
use wire::{ConversationKind, RegionId, ShardId, ZoneId};

use super::*;

const CONVERSATIONS: usize = 3;

fn conversation(n: usize) -> ConversationId {
    let (zone, home, durability) = (ZoneId(1), RegionId(1), Durability::Region);
    let shard = ShardId { zone, home, durability, n: 0 };
    ConversationId { kind: ConversationKind::Group, shard, unique: [n as u8; 16] }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Commit(usize),
    /// Advances time by this many milliseconds.
    Wait(u64),
    /// The session sends the next change of this conversation, if there is one.
    Send(usize),
    /// The client disconnects and reconnects with its latest cursor.
    Reconnect,
}

struct Harness {
    now_ms: u64,
    skews: [i64; CONVERSATIONS],
    logs: [Vec<ChangeAt>; CONVERSATIONS],
    tracker: Tracker,
    /// The `ver` that the session sends next.
    next: [u64; CONVERSATIONS],
    /// The last `ver` of each conversation when the session started.
    heads: [u64; CONVERSATIONS],
    /// The changes that the client has received in each conversation.
    received: [Vec<u64>; CONVERSATIONS],
}

impl Harness {
    fn new(skews: [i64; CONVERSATIONS]) -> Self {
        let tracker = Tracker::begin(1_000_000_000, std::iter::empty(), None);
        let mut harness = Self {
            now_ms: 1_000_000_000,
            skews,
            logs: Default::default(),
            tracker,
            next: [1; CONVERSATIONS],
            heads: [0; CONVERSATIONS],
            received: Default::default(),
        };
        (0..CONVERSATIONS).for_each(|n| harness.commit(n));
        harness.begin(None);
        harness
    }

    fn commit(&mut self, n: usize) {
        let log = &mut self.logs[n];
        let last = log.last().map_or(0, |last: &ChangeAt| last.ts_ms);
        let ts_ms = self.now_ms.saturating_add_signed(self.skews[n]).max(last);
        log.push(ChangeAt { ver: log.len() as u64 + 1, epoch: Epoch(1), ts_ms });
    }

    fn begin(&mut self, from: Option<Cursor>) {
        let heads = || {
            self.logs
                .iter()
                .enumerate()
                .filter_map(|(n, log)| Some((conversation(n), *log.last()?)))
        };
        for (id, head) in heads() {
            let n = usize::from(id.unique[0]);
            let log = &self.logs[n];
            let missing = from.as_ref().map_or(Missing::Nothing, |from| from.missing(&id, head));
            self.next[n] = match missing {
                Missing::Nothing => head.ver + 1,
                Missing::After(ver) => ver + 1,
                Missing::Search { up_to, received } => {
                    let searched = log.iter().take_while(|change| change.ver <= up_to);
                    searched.take_while(|change| received.includes(**change)).count() as u64 + 1
                }
            };
        }
        self.tracker = Tracker::begin(self.now_ms, heads(), from);
        self.heads = self.logs.each_ref().map(|log| log.len() as u64);
        self.note_caught_up();
    }

    /// The session sends in any order. It has caught up once it has sent every change that existed
    /// when it started.
    fn note_caught_up(&mut self) {
        if self.heads.iter().zip(self.next).all(|(head, next)| next > *head) {
            self.tracker.caught_up();
        }
    }

    fn send(&mut self, n: usize) {
        if let Some(change) = self.logs[n].get(self.next[n] as usize - 1).copied() {
            assert!(self.tracker.send(&conversation(n), change), "{change:?} of {n} is new");
            self.next[n] += 1;
            self.received[n].push(change.ver);
            self.note_caught_up();
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Commit(n) => self.commit(n),
            Step::Wait(ms) => self.now_ms += ms,
            Step::Send(n) => self.send(n),
            Step::Reconnect => self.begin(Some(self.tracker.cursor())),
        }
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        4 => (0..CONVERSATIONS).prop_map(Step::Commit),
        2 => prop_oneof![Just(1), Just(1_000), Just(60_000), Just(600_000)].prop_map(Step::Wait),
        5 => (0..CONVERSATIONS).prop_map(Step::Send),
        2 => Just(Step::Reconnect),
    ];
    proptest::collection::vec(step, 0..80)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]
    #[test]
    fn a_client_reconnecting_with_its_cursor_receives_every_change_once_and_in_order(
        skews in proptest::array::uniform3(-60_000..60_000i64),
        steps in steps(),
    ) {
        let mut harness = Harness::new(skews);
        for step in steps {
            harness.step(step);
        }
        harness.step(Step::Reconnect);
        for n in 0..CONVERSATIONS {
            for _ in 0..100 {
                harness.send(n);
            }
            // Each conversation had one change before the client first connected.
            let expected: Vec<_> = (2..=harness.logs[n].len() as u64).collect();
            prop_assert_eq!(&harness.received[n], &expected);
        }
    }
}

#[test]
fn a_quiet_conversation_is_not_listed_and_a_forked_one_is_searched() {
    let change = |ver, epoch, ts_ms| ChangeAt { ver, epoch: Epoch(epoch), ts_ms };
    let (quiet, busy) = (conversation(1), conversation(2));
    let heads = [(quiet, change(900, 1, 5)), (busy, change(7, 1, 999_999))];
    let mut tracker = Tracker::begin(1_000_000, heads.into_iter(), None);
    assert_eq!(tracker.cursor().named.len(), 1);
    assert!(tracker.send(&busy, change(8, 2, 1_000_000)));
    let cursor = tracker.cursor();
    assert_eq!(cursor.missing(&quiet, change(900, 1, 5)), Missing::Nothing);
    assert_eq!(cursor.missing(&busy, change(9, 2, 1_000_001)), Missing::After(8));
    let received = ReceivedUpTo::Term(Epoch(2));
    assert_eq!(
        cursor.missing(&busy, change(6, 3, 1_000_001)),
        Missing::Search { up_to: 6, received }
    );
    assert!(received.includes(change(5, 1, 0)) && !received.includes(change(6, 3, 0)));
}
