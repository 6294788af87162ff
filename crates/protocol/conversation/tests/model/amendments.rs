//! Explores every order of the operations that can race on one message: an edit, a deletion,
//! reactions, the removal of its author, retries, a takeover, and a late projection by a zombie
//! owner.
//!
//! The model runs the production sequencer and projections. After each step, the rows must reflect
//! the acknowledged requests.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use hearth_conversation::log::LogFrame;
use hearth_conversation::moving::DecisionContext;
use hearth_conversation::projection::{
    ClusteringKey, DedupeRow, MessageRow, Projection, ReactionRow, ReactorRow, RowId, StampedRow,
    project,
};
use hearth_conversation::sequencer::{Conversation, Decision, LoadedConversation, LoadedMessage};
use hearth_conversation::shard::Starts;
use wire::change::Reactors;
use wire::command::{Actor, Amendment, Command, Draft, UserCommand};
use wire::{ClientMsgId, ConversationId, Epoch, Slot, TenantId, UserId};

use crate::search::{Model, Step, search};

/// The racing requests. Ann owns the group, and Bob wrote the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Request {
    BobEdits,
    AnnDeletes,
    AnnRemovesBob,
    AnnReacts,
    CatReacts,
    CatRetracts,
    /// Removes everyone's reaction.
    AnnClears,
}

use Request::{AnnClears, AnnDeletes, AnnReacts, AnnRemovesBob, BobEdits, CatReacts, CatRetracts};

const REQUESTS: &[Request] =
    &[BobEdits, AnnDeletes, AnnRemovesBob, AnnReacts, CatReacts, CatRetracts];
/// Explored separately, because the number of orders grows with the factorial of the requests.
const REACTIONS: &[Request] = &[AnnReacts, CatReacts, CatRetracts, AnnClears];

#[derive(Clone, Copy, Debug)]
enum Action {
    /// Sends a request or retries it.
    Submit(Request),
    /// A new owner loads the conversation from the projected rows.
    Takeover,
    /// The first owner writes the rows of this slot again.
    ProjectLate(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// The store keeps the row written last, regardless of its stamp.
    LastWriteWins,
    /// A new owner does not load which users have reacted.
    ReactorsForgotten,
    /// A new owner does not load the dedupe rows of earlier requests.
    DedupeForgotten,
}

struct Amendments(Option<Mutant>, &'static [Request]);

#[derive(Clone)]
struct State {
    owner: Conversation,
    epoch: Epoch,
    log: Vec<LogFrame>,
    rows: BTreeMap<RowId, StampedRow>,
    acked: Vec<(Request, Epoch)>,
}

/// Hashes only some fields. The others are derived from these or are caches.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.epoch, &self.acked).hash(hasher);
        self.rows.values().for_each(|row| row.stamp.hash(hasher));
    }
}

fn user(name: &str) -> UserId {
    UserId::new(name).unwrap()
}

fn draft(body: &str) -> Draft {
    Draft::text(ClientMsgId::new(body).unwrap(), body)
}

impl Request {
    fn command(self) -> (&'static str, UserCommand) {
        let client_msg_id = ClientMsgId::new(format!("{self:?}")).unwrap();
        let amend = |amendment| UserCommand::Amend { client_msg_id, seq: 1, amendment };
        let react = |active| Amendment::React { emoji: "👍".into(), active };
        match self {
            BobEdits => ("bob", amend(Amendment::Edit(draft("edited").into()))),
            AnnDeletes => ("ann", amend(Amendment::Delete)),
            AnnRemovesBob => {
                let remove = vec![user("bob")];
                ("ann", UserCommand::change_members(vec![], remove, vec![]))
            }
            AnnReacts => ("ann", amend(react(true))),
            CatReacts => ("cat", amend(react(true))),
            CatRetracts => ("cat", amend(react(false))),
            AnnClears => {
                let (client_msg_id, emoji) = (ClientMsgId::new("clear").unwrap(), "👍".into());
                (
                    "ann",
                    UserCommand::RemoveReactions {
                        client_msg_id,
                        seq: 1,
                        emoji,
                        of: Reactors::All,
                    },
                )
            }
        }
    }
}

impl State {
    fn read<T: Projection>(&self) -> impl Iterator<Item = T::Read> {
        self.rows.values().filter_map(StampedRow::read::<T>)
    }

    /// Returns the index of `request` among the acknowledged requests.
    fn ack_index(&self, request: Request) -> Option<usize> {
        self.acked.iter().position(|(acked, _)| *acked == request)
    }

    fn is_acked(&self, request: Request) -> bool {
        self.ack_index(request).is_some()
    }

    fn check(&self) -> Result<(), String> {
        let change = self.read::<MessageRow>().next().unwrap();
        let message = change.event.message().unwrap();
        let body = draft(if self.is_acked(BobEdits) { "edited" } else { "first" }).body;
        let is_deleted = self.is_acked(AnnDeletes);
        if message.is_deleted() != is_deleted || (message.draft.body == body) == is_deleted {
            return Err(format!("the row shows {message:?}"));
        }
        let cleared = self.ack_index(AnnClears);
        let ann_reacts = self.ack_index(AnnReacts) > cleared;
        let cat_reacts = self.ack_index(CatReacts) > self.ack_index(CatRetracts).max(cleared);
        let count: u32 = self.read::<ReactionRow>().map(|row| row.count).sum();
        if !is_deleted && count != u32::from(ann_reacts) + u32::from(cat_reacts) {
            return Err(format!("the row counts {count} reactions"));
        }
        Ok(())
    }
}

impl Amendments {
    /// Handles a request like an owner: loads the missing rows, decides, commits and projects.
    fn handle(&self, state: &mut State, (by, command): (&str, UserCommand)) -> Decision {
        let actor = Actor { tenant: TenantId::new("demo").unwrap(), user: user(by), device: None };
        let command = Command::from(command);
        if let Some(needed) = state.owner.needs_message(&actor, &command) {
            let is_known = self.0 != Some(Mutant::ReactorsForgotten);
            let own = state.read::<ReactorRow>().filter(|row| row.user == actor.user && row.active);
            let generations: Vec<_> =
                state.read::<ReactionRow>().map(|row| (row.emoji, row.generation)).collect();
            let own = own.filter(|row| generations.contains(&(row.emoji.clone(), row.generation)));
            let loaded = LoadedMessage {
                change: state.read::<MessageRow>().next(),
                reactions: state.read::<ReactionRow>().map(|row| (row.emoji, row.count)).collect(),
                user_reactions: own.filter(|_| is_known).map(|row| row.emoji).collect(),
                user_withdrawn: Vec::new(),
                replies: 0,
                last_reply_seq: 0,
                stamps: Vec::new(),
                generations: generations.clone(),
            };
            state.owner.load_message(state.owner.messages_generation(), &needed, loaded);
        }
        let key = command.client_msg_id().cloned().map(ClusteringKey::Send);
        let dedupe_entry = state.rows.values().find(|row| Some(&row.id.key) == key.as_ref());
        let dedupe_entry = dedupe_entry.filter(|_| self.0 != Some(Mutant::DedupeForgotten));
        let dedupe_entry = dedupe_entry.and_then(StampedRow::read::<DedupeRow>);
        let (epoch, shard, starts) = (state.epoch, state.owner.id().shard, &Starts::default());
        let context = DecisionContext {
            now_ms: 1,
            shard,
            epoch,
            starts,
            edit_window_ms: None,
            custom_reactions: &[],
            timeline: &wire::timeline::UNREAD,
            has_forks: false,
            era: wire::Era(0),
        };
        let decision = state.owner.decide(context, &actor, command, dedupe_entry.as_ref());
        if let Decision::Commit(changes) = &decision {
            let (slot, changes) =
                (Slot(state.log.len() as u64), changes.iter().cloned().map(Into::into).collect());
            let frame = LogFrame { epoch, slot, ts_ms: 1, changes, receipts: vec![] };
            frame.changes.iter().for_each(|change| state.owner.apply(change, frame.at()).unwrap());
            state.log.push(frame);
            self.project(state, state.log.len() - 1);
        }
        decision
    }

    fn project(&self, state: &mut State, slot: usize) {
        for row in project(&state.log[slot]) {
            let is_newer = state.rows.get(&row.id).is_none_or(|known| known.stamp < row.stamp);
            if is_newer || self.0 == Some(Mutant::LastWriteWins) {
                state.rows.insert(row.id.clone(), row);
            }
        }
    }

    fn step(&self, mut state: State, action: Action) -> Result<State, String> {
        match action {
            Action::Submit(request) => {
                let is_too_late = (request != AnnRemovesBob && state.is_acked(AnnDeletes))
                    || (request == BobEdits && state.is_acked(AnnRemovesBob));
                match (
                    self.handle(&mut state, request.command()),
                    state.is_acked(request),
                    is_too_late,
                ) {
                    (Decision::Commit(_), false, false) => state.acked.push((request, state.epoch)),
                    (Decision::AlreadyApplied(_), true, _) | (Decision::Reject(_), false, true) => {
                    }
                    (wrong, ..) => return Err(format!("unexpected decision {wrong:?}")),
                }
            }
            Action::Takeover => {
                let mut loaded = LoadedConversation::default();
                state.rows.values().for_each(|row| loaded.add(row.id.kind, &row.value).unwrap());
                (state.owner, state.epoch) =
                    (Conversation::load(state.owner.id(), loaded), Epoch(2));
            }
            Action::ProjectLate(slot) => self.project(&mut state, slot),
        }
        state.check().map(|()| state)
    }
}

impl Model for Amendments {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let group: ConversationId = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap();
        let (owner, rows) = (Conversation::empty(group), BTreeMap::new());
        let mut state = State { owner, epoch: Epoch(1), log: vec![], rows, acked: vec![] };
        let members = vec![user("bob"), user("cat")];
        self.handle(&mut state, ("ann", UserCommand::create_group("tea", members)));
        self.handle(&mut state, ("bob", UserCommand::Send(draft("first"))));
        state
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Action>>) {
        let takeover = (state.epoch == Epoch(1)).then_some(Action::Takeover);
        let late = (0..state.log.len()).filter(|slot| state.log[*slot].epoch < state.epoch);
        let requests = self.1.iter().copied().map(Action::Submit);
        for action in requests.chain(takeover).chain(late.map(Action::ProjectLate)) {
            found.push(Step { action, to: self.step(state.clone(), action) });
        }
    }

    fn is_goal(&self, state: &State) -> bool {
        state.acked.len() == self.1.len()
    }
}

#[test]
fn a_message_reflects_its_acknowledged_changes_in_every_order() {
    for requests in [REQUESTS, REACTIONS] {
        let outcome = search(&Amendments(None, requests), 100_000);
        println!("{} states", outcome.states);
        assert!(outcome.violation.is_none() && outcome.goals > 0, "{outcome:?}");
    }
}

#[test]
fn each_mutant_of_amendments_is_caught() {
    for mutant in [Mutant::LastWriteWins, Mutant::ReactorsForgotten, Mutant::DedupeForgotten] {
        assert!(
            search(&Amendments(Some(mutant), REQUESTS), 100_000).violation.is_some(),
            "{mutant:?}"
        );
    }
}
