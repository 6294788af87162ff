//! Compares the unread, mention and reply counts of the projections with a naive model, over random
//! histories that the sequencer has decided.

use conversation::log::LogFrame;
use conversation::moving::DecisionContext;
use conversation::projection::{ReplyRow, StampedRow, project_all};
use conversation::sequencer::{Conversation, Decision};
use conversation::shard::Starts;
use hearth_store::Store;
use hearth_store::conformance::{self, REGIONS};
use hearth_store::simulated::{FaultProfile, Simulated, SimulatedOptions};
use proptest::prelude::*;
use proptest::sample::Index;
use wire::command::{Actor, Amendment, Command, Draft, MeshCommand, UserCommand};
use wire::limits::MENTIONS_COUNTED;
use wire::receipt::Receipt;
use wire::{
    ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, Position, RegionId, ShardId,
    Slot, TenantId, UserId, ZoneId,
};

const SHARD: ShardId =
    ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::MultiRegion, n: 1 };
const ID: ConversationId =
    ConversationId { kind: ConversationKind::Group, shard: SHARD, unique: [7; 16] };
const USERS: usize = 3;
/// The bit of `mentions` for `@all`.
const EVERYONE: u8 = 1 << USERS;

fn user(n: usize) -> UserId {
    UserId::new(format!("u{n}")).unwrap()
}

#[derive(Clone, Debug)]
enum Step {
    /// `count` equal messages. Bit `n` of `mentions` stands for user `n`.
    Send {
        by: usize,
        mentions: u8,
        thread: Option<Index>,
        count: usize,
    },
    Edit {
        message: Index,
        mentions: u8,
    },
    /// Deletes up to `count` consecutive messages.
    Delete {
        from: Index,
        count: usize,
    },
    Read {
        by: usize,
        up_to: Index,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let count = || prop_oneof![9 => Just(1_usize), 1 => 40..70_usize];
    let send = (0..USERS, 0..11_u8, any::<Option<Index>>(), count());
    prop_oneof![
        5 => send.prop_map(|(by, mentions, thread, count)| Step::Send { by, mentions, thread, count }),
        1 => (any::<Index>(), 0..11_u8).prop_map(|(message, mentions)| Step::Edit { message, mentions }),
        3 => (any::<Index>(), count()).prop_map(|(from, count)| Step::Delete { from, count }),
        1 => (0..USERS, any::<Index>()).prop_map(|(by, up_to)| Step::Read { by, up_to }),
    ]
}

#[derive(Clone, Copy)]
struct Sent {
    by: usize,
    mentions: u8,
    thread: Option<u64>,
    is_deleted: bool,
}

/// A conversation in a store, and the model of it.
struct History {
    store: std::sync::Arc<dyn Store>,
    state: Conversation,
    epoch: Epoch,
    slot: u64,
    body: String,
    messages: Vec<Sent>,
    read: [usize; USERS],
}

impl History {
    async fn commit(&mut self, changes: Vec<wire::change::Change>, receipts: Vec<Receipt>) {
        self.slot += 1;
        let changes = changes.into_iter().map(Into::into).collect();
        let frame =
            LogFrame { epoch: self.epoch, slot: Slot(self.slot), ts_ms: 1, changes, receipts };
        for change in &frame.changes {
            self.state.apply(change, frame.at()).unwrap();
        }
        self.store.project(self.state.id().shard, project_all(&[frame])).await.unwrap();
    }

    async fn run(&mut self, by: usize, command: UserCommand) {
        self.run_as(user(by), command.into()).await;
    }

    async fn run_as(&mut self, user: UserId, command: Command) {
        let actor = Actor { tenant: TenantId::new("demo").unwrap(), user, device: None };
        if let Some(required) = self.state.needs_message(&actor, &command) {
            let loaded = self.store.message(self.state.id(), &required).await.unwrap();
            self.state.load_message(self.state.messages_generation(), &required, loaded);
        }
        let starts = Starts::default();
        let context = DecisionContext {
            now_ms: 1_000 + self.slot,
            shard: self.state.id().shard,
            epoch: self.epoch,
            starts: &starts,
            edit_window_ms: None,
            custom_reactions: &[],
            timeline: &wire::timeline::UNREAD,
            has_forks: false,
            era: wire::Era(0),
        };
        match self.state.decide(context, &actor, command, None) {
            Decision::Commit(changes) => self.commit(changes, Vec::new()).await,
            other => panic!("{other:?}"),
        }
    }

    fn draft(&self, mentions: u8) -> Draft {
        let users = (0..USERS).filter(|n| mentions & (1 << n) != 0).map(user);
        let mentions = users.chain((mentions & EVERYONE != 0).then(UserId::everyone)).collect();
        Draft { mentions, ..Draft::text(self.request_id(), self.body.clone()) }
    }

    fn request_id(&self) -> ClientMsgId {
        ClientMsgId::new(format!("m{}", self.slot)).unwrap()
    }

    /// Amends a message as its author, unless it is deleted.
    async fn amend(&mut self, index: usize, amendment: Amendment) {
        let Sent { by, is_deleted, .. } = self.messages[index];
        if !is_deleted {
            let (client_msg_id, seq) = (self.request_id(), index as u64 + 1);
            self.run(by, UserCommand::Amend { client_msg_id, seq, amendment }).await;
        }
    }

    async fn step(&mut self, step: Step) {
        let len = self.messages.len();
        match step {
            Step::Send { by, mentions, thread, count } => {
                let root = thread.filter(|_| len > 0).map(|index| index.index(len));
                let thread = root.map(|root| self.messages[root].thread.unwrap_or(root as u64 + 1));
                for _ in 0..count {
                    self.run(by, UserCommand::Send(Draft { thread, ..self.draft(mentions) })).await;
                    self.messages.push(Sent { by, mentions, thread, is_deleted: false });
                }
                if thread.is_none() {
                    self.read[by] = self.messages.len();
                }
            }
            Step::Edit { .. } | Step::Delete { .. } | Step::Read { .. } if len == 0 => {}
            Step::Edit { message, mentions } => {
                self.amend(message.index(len), Amendment::Edit(self.draft(mentions).into())).await;
                self.messages[message.index(len)].mentions = mentions;
            }
            Step::Delete { from, count } => {
                for index in (from.index(len)..len).take(count) {
                    self.amend(index, Amendment::Delete).await;
                    self.messages[index].is_deleted = true;
                }
            }
            Step::Read { by, up_to } => {
                self.read[by] = self.read[by].max(up_to.index(len) + 1);
                let (user, seq) = (user(by), up_to.index(len) as u64 + 1);
                let receipt = Receipt {
                    conversation: ID,
                    user,
                    read: true,
                    device: None,
                    seq,
                    private: false,
                    away: false,
                    epoch: Epoch(1),
                };
                self.commit(Vec::new(), vec![receipt]).await;
            }
        }
    }

    async fn check_inbox(&self, reader: usize, blocked: Option<usize>) {
        let counts = |it: &&Sent| !it.is_deleted && it.by != reader && Some(it.by) != blocked;
        let unread: Vec<_> = self.messages[self.read[reader]..].iter().filter(counts).collect();
        let bits = EVERYONE | (1 << reader);
        let mentions = unread.iter().filter(|it| it.mentions & bits != 0).count();
        let expected = (self.read[reader], unread.len(), mentions.min(MENTIONS_COUNTED));

        let (name, blocked) = (user(reader), Vec::from_iter(blocked.map(user)));
        let lines = self.store.inbox_lines(&name, &[ID]).await.unwrap();
        let preview = self.store.inbox_previews(&name, &blocked, &lines).await.unwrap().remove(0);
        let unread = lines[0].head_seq() - lines[0].read_seq - u64::from(preview.uncounted);
        let actual = (lines[0].read_seq as usize, unread as usize, preview.mentions as usize);
        assert_eq!(actual, expected, "{name} with blocks {blocked:?}");
    }

    async fn check_threads(&self) {
        let mut expected = std::collections::BTreeMap::new();
        for (seq, message) in (1_u64..).zip(&self.messages).filter(|(_, it)| !it.is_deleted) {
            if let Some(root) = message.thread {
                let (replies, last_seq) = expected.entry(root).or_insert((0_u32, 0_u64));
                (*replies, *last_seq) = (*replies + 1, seq);
            }
        }
        let notes = self.store.notes(ID, 1, self.messages.len() as u64, &user(0)).await.unwrap();
        let roots = notes.iter().filter(|it| it.thread_replies > 0);
        let actual: Vec<_> =
            roots.map(|it| (it.seq, (it.thread_replies, it.thread_last_seq))).collect();
        assert_eq!(actual, Vec::from_iter(expected));
    }
}

async fn start(id: ConversationId, body: String) -> History {
    let world = Simulated::new(SimulatedOptions {
        seed: 1,
        regions: REGIONS.to_vec(),
        zones: conformance::zones(),
        fault_profile: FaultProfile::calm(),
        sync_all: false,
    });
    let (store, state) = (world.store(SHARD.home), Conversation::empty(id));
    let mut history = History {
        store,
        state,
        epoch: Epoch(1),
        slot: 0,
        body,
        messages: Vec::new(),
        read: [0; USERS],
    };
    let members = (1..USERS).map(user).collect();
    history.run(0, UserCommand::create_group("tea", members)).await;
    history
}

async fn check(steps: Vec<Step>, body: String) {
    let mut history = start(ID, body).await;
    for step in steps {
        history.step(step).await;
        for reader in 0..USERS {
            history.check_inbox(reader, None).await;
            history.check_inbox(reader, Some((reader + 1) % USERS)).await;
        }
        history.check_threads().await;
    }
}

#[tokio::test(start_paused = true)]
async fn counts_are_exact_behind_many_or_long_messages_of_a_blocked_user() {
    let send = |by, count| Step::Send { by, mentions: 0, thread: None, count };
    check(vec![send(2, 3), send(1, 300), send(2, 150)], "x".repeat(16_000)).await;
    check(vec![send(2, 3), send(1, 2_200)], "hi".into()).await;
}

#[tokio::test(start_paused = true)]
async fn scattered_mentions_that_edits_have_removed_do_not_hide_an_older_one() {
    let mut history = start(ID, "hi".into()).await;
    let send = |mentions| Step::Send { by: 1, mentions, thread: None, count: 1 };
    history.step(send(1)).await;
    for _ in 0..400 {
        let index = history.messages.len();
        history.step(send(1)).await;
        history.amend(index, Amendment::Edit(history.draft(0).into())).await;
        history.messages[index].mentions = 0;
        history.step(send(0)).await;
    }
    history.check_inbox(0, None).await;
}

#[tokio::test(start_paused = true)]
async fn the_posts_of_a_blocked_users_webhook_do_not_count_behind_many_messages() {
    let mut history = start(ID, "hi".into()).await;
    let hook = UserId::new(format!("hook:{}", user(1).hook_id("0123456789abcdef"))).unwrap();
    history.run_as(hook, MeshCommand::Post(history.draft(0)).into()).await;
    history.messages.push(Sent { by: 1, mentions: 0, thread: None, is_deleted: false });
    history.step(Step::Send { by: 2, mentions: 0, thread: None, count: 150 }).await;
    history.check_inbox(0, Some(1)).await;
    history.check_inbox(0, None).await;
}

#[tokio::test(start_paused = true)]
async fn a_deleted_reply_is_not_the_last_one_after_the_earlier_replies_have_expired() {
    let mut history = start(ID, "hi".into()).await;
    for thread in [None, Some(1), Some(1)] {
        history.run(0, UserCommand::Send(Draft { thread, ..history.draft(0) })).await;
    }
    let (client_msg_id, amendment) = (history.request_id(), Amendment::Delete);
    history.run(0, UserCommand::Amend { client_msg_id, seq: 3, amendment }).await;
    let at = Position { epoch: Epoch(1), slot: Slot(history.slot + 1) };
    let expired = ReplyRow { conversation: ID, root: 1, seq: 2, reply_no: 1, at };
    let removal = StampedRow::removal(StampedRow::new(&expired, at).id, at);
    history.store.project(SHARD, vec![removal]).await.unwrap();
    let notes = history.store.notes(ID, 1, 1, &user(0)).await.unwrap();
    assert_eq!(notes[0].thread_last_seq, 1);
}

#[tokio::test(start_paused = true)]
async fn a_reply_that_was_lost_in_a_failover_does_not_become_the_last_one() {
    let id = ConversationId { shard: ShardId { durability: Durability::Region, ..SHARD }, ..ID };
    let mut history = start(id, "hi".into()).await;
    let send = async |history: &mut History, thread| {
        history.run(0, UserCommand::Send(Draft { thread, ..history.draft(0) })).await;
    };
    send(&mut history, None).await;
    send(&mut history, Some(1)).await;
    let replicated = history.state.clone();
    send(&mut history, Some(1)).await;
    (history.state, history.epoch) = (replicated, Epoch(2));
    send(&mut history, None).await;
    send(&mut history, Some(1)).await;
    let (client_msg_id, amendment) = (history.request_id(), Amendment::Delete);
    history.run(0, UserCommand::Amend { client_msg_id, seq: 4, amendment }).await;
    let notes = history.store.notes(id, 1, 1, &user(0)).await.unwrap();
    assert_eq!(notes[0].thread_last_seq, 2);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn counts_match_a_naive_model(steps in prop::collection::vec(step(), 1..25)) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap().block_on(check(steps, "hi".into()));
    }
}
