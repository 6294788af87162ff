//! Checks that an owner can replay a conversation without its cold messages (decision 0052). For
//! every history and every prefix of its messages, a replay of the outline must give the same view,
//! and the same decisions on new requests and retries, as a replay of the full changes.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use hearth_conversation::log::LogFrame;
use hearth_conversation::moving::DecisionContext;
use hearth_conversation::projection::{
    ChangeContent, ChangeRow, ClusteringKey, DedupeRow, MessageRow, StampedRow, project,
    with_messages,
};
use hearth_conversation::sequencer::{Conversation, Decision, LoadedMessage, Replayed};
use hearth_conversation::shard::Starts;
use wire::change::{Change, Event, Recorded};
use wire::command::{Amendment, Command, Draft, UserCommand, View};
use wire::{ClientMsgId, ConversationId, Epoch, Position, Slot};

use crate::preload::{Rows, ann, context, read};
use crate::search::{Model, Step};

/// Replies, amendments and pins refer to the first message.
#[derive(Clone, Copy, Debug, Hash)]
enum Request {
    Create,
    Send,
    Reply,
    Edit,
    React,
    Delete,
    Pin,
    AddMember,
}

const REQUESTS: [Request; 7] = [
    Request::Send,
    Request::Reply,
    Request::Edit,
    Request::React,
    Request::Delete,
    Request::Pin,
    Request::AddMember,
];
/// The first two requests create the group and a message.
const COMMITTED_MAX: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mutant {
    /// A cold message appears as a hidden change instead of an expired message.
    MessagesHidden,
    /// The edits and deletions of a cold message are hidden too.
    RevisionsHidden,
    /// No live message has to follow the cold ones.
    NewestMessageCold,
}

struct Outline(Option<Mutant>);

#[derive(Clone, Default)]
struct State {
    committed: Vec<Request>,
    log: Vec<(Position, Recorded)>,
    rows: Rows,
    starts: Starts,
}

/// Everything else is derived from the committed requests.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.committed.hash(hasher);
    }
}

fn group() -> ConversationId {
    "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap()
}

fn command(request: Request, index: usize) -> Command {
    let client_msg_id: ClientMsgId = index.to_string().parse().unwrap();
    let draft = Draft::text(client_msg_id.clone(), client_msg_id.as_str());
    let amend = |amendment| UserCommand::Amend { client_msg_id, seq: 1, amendment };
    Command::from(match request {
        Request::Create => UserCommand::create_group("tea", vec![]),
        Request::Send => UserCommand::Send(draft),
        Request::Reply => UserCommand::Send(Draft { thread: Some(1), ..draft }),
        Request::Edit => amend(Amendment::Edit(draft.into())),
        Request::React => amend(Amendment::React { emoji: "👍".into(), active: true }),
        Request::Delete => amend(Amendment::Delete),
        Request::Pin => UserCommand::Pin { seq: 1, pinned: true },
        Request::AddMember => {
            UserCommand::change_members(vec!["bob".parse().unwrap()], vec![], vec![])
        }
    })
}

impl State {
    fn replay(&self, changes: &[(Position, Recorded)]) -> Conversation {
        let mut owner = Conversation::empty(group());
        let starts = BTreeMap::from([(group().shard, self.starts.clone())]);
        assert_eq!(owner.replay(changes, &starts), Replayed::All);
        owner
    }

    /// Decides a command after the lookups that the owner asks for.
    fn decide(&self, owner: &mut Conversation, command: Command, now_ms: u64) -> Decision {
        if let Some(needed) = owner.needs_message(&ann(), &command) {
            let change = read::<MessageRow>(&self.rows).into_iter().next();
            let mut loaded = LoadedMessage { change, ..LoadedMessage::default() };
            for (_, change) in &self.log {
                loaded.replay(needed.seq, needed.user.as_ref(), change);
            }
            owner.load_message(owner.messages_generation(), &needed, loaded);
        }
        let id = command.client_msg_id().filter(|_| owner.needs_dedupe_lookup(&ann(), &command));
        let key = id.cloned().map(ClusteringKey::Send);
        let row = key.and_then(|key| self.rows.values().find(|row| row.id.key == key));
        let stored = row.and_then(StampedRow::read::<DedupeRow>);
        let context = DecisionContext { now_ms, ..context(owner, &self.starts) };
        owner.decide(context, &ann(), command, stored.as_ref())
    }

    /// Gives each request its own epoch and time, which an outline omits. Returns `None` if the
    /// request changes nothing.
    fn commit(mut self, request: Request) -> Option<Self> {
        let index = self.committed.len();
        let (epoch, slot, ts_ms) = (Epoch(index as u64 + 1), Slot(index as u64), index as u64 + 1);
        self.starts.insert(epoch, slot);
        let decision = self.decide(&mut self.replay(&self.log), command(request, index), ts_ms);
        let Decision::Commit(changes) = decision else { return None };
        let changes = changes.into_iter().map(Recorded::from).collect();
        let frame = LogFrame { epoch, slot, ts_ms, changes, receipts: vec![] };
        self.rows.extend(project(&frame).into_iter().map(|row| (row.id.clone(), row)));
        self.log.extend(frame.changes.iter().map(|change| (frame.at(), change.clone())));
        self.committed.push(request);
        Some(self)
    }

    /// Returns the view after a replay, and the decisions on every retry and new request. The
    /// clock is behind, so their times come from the replayed state.
    fn observe(&self, changes: &[(Position, Recorded)]) -> (View, Vec<Decision>) {
        let mut owner = self.replay(changes);
        let view = owner.view(group().shard.home, None, None);
        let requests = self.committed.iter().chain(&REQUESTS).enumerate();
        let commands = requests.map(|(index, request)| command(*request, index));
        (view, commands.map(|command| self.decide(&mut owner, command, 0)).collect())
    }
}

impl Outline {
    /// Mirrors `cold_history::outline` when the messages up to `last_cold` have moved.
    fn outline(&self, rows: &Rows, last_cold: u64) -> Vec<(Position, Recorded)> {
        let mut entries = read::<ChangeRow>(rows);
        for (ver, entry) in (1..).zip(&mut entries) {
            let Some(seq) = entry.seq().filter(|seq| *seq <= last_cold) else { continue };
            let (mut change, hidden_by) = if let ChangeContent::Revised(_, change) = &entry.content
            {
                (change.clone().into_change(), Mutant::RevisionsHidden)
            } else {
                let event = Event::expired_message(seq);
                let change =
                    Change { conversation: group(), ver, epoch: Epoch(0), ts_ms: 0, event };
                (change, Mutant::MessagesHidden)
            };
            if self.0 == Some(hidden_by) {
                change.event = Event::hidden();
            }
            entry.content = ChangeContent::Change(Box::new(change.into()));
        }
        with_messages(entries, read::<MessageRow>(rows).split_off(last_cold as usize))
    }

    fn check(&self, state: State) -> Result<State, String> {
        let expected = state.observe(&state.log);
        let live = u64::from(self.0 != Some(Mutant::NewestMessageCold));
        for last_cold in 1..=expected.0.head_seq - live {
            if state.observe(&self.outline(&state.rows, last_cold)) != expected {
                return Err(format!("the owner differs with {last_cold} cold messages"));
            }
        }
        Ok(state)
    }
}

impl Model for Outline {
    type State = State;
    type Action = Request;

    fn start(&self) -> State {
        State::default().commit(Request::Create).unwrap().commit(Request::Send).unwrap()
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Request>>) {
        if state.committed.len() == COMMITTED_MAX {
            return;
        }
        for action in REQUESTS {
            let next = state.clone().commit(action);
            found.extend(next.map(|next| Step { action, to: self.check(next) }));
        }
    }

    /// Several messages can be cold.
    fn is_goal(&self, state: &State) -> bool {
        read::<MessageRow>(&state.rows).len() > 2
    }
}

#[test]
fn a_replay_of_an_outline_matches_a_replay_of_the_full_changes() {
    let mutants = [Mutant::MessagesHidden, Mutant::RevisionsHidden, Mutant::NewestMessageCold];
    crate::assert_only_mutants_fail(Outline, &mutants);
}
