//! Checks that an owner can rule out duplicates from its own region's replica, whichever rows that
//! replica has missed (decision 0027). It runs the production sequencer, projections and preload.
//!
//! Two mutants are the shortcuts that would save the remaining quorum reads of a cold conversation.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use hearth_conversation::dedupe::{DedupeEntry, Preload};
use hearth_conversation::log::LogFrame;
use hearth_conversation::moving::DecisionContext;
use hearth_conversation::projection::{
    ChangeRow, ClusteringKey, DedupeRow, Kind, MessageRow, Projection, RowId, StampedRow, project,
};
use hearth_conversation::sequencer::{Conversation, Decision, LoadedConversation, LoadedMessage};
use hearth_conversation::shard::Starts;
use wire::command::{Actor, Amendment, Command, Draft, UserCommand};
use wire::{ClientMsgId, Epoch, Slot, TenantId, UserId};

use crate::search::{Model, Step};

/// The ids of the requests. The amendments refer to the first message.
const REQUESTS: [&str; 4] = ["send", "edit", "react", "delete"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mutant {
    /// A page counts as complete although it ends early.
    ShortPageAccepted,
    /// The deduplication row is read only in the owner's region.
    LocalLookup,
    /// The conversation is loaded only in the owner's region.
    LocalLoad,
}

/// The rows of a frame that do not reach the owner's region.
#[derive(Clone, Copy, Debug, PartialEq, Hash)]
enum Missed {
    Nothing,
    Message,
    Everything,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    /// Sends a request or retries it.
    Submit(&'static str, Missed),
    Reload,
    StartPreload,
    FinishPreload,
}

pub(crate) type Rows = BTreeMap<RowId, StampedRow>;

#[derive(Clone)]
struct State {
    owner: Conversation,
    quorum: Rows,
    local: Rows,
    acked: Vec<(&'static str, Missed)>,
    /// The head when the conversation was last loaded.
    loaded_ver: u64,
    reading: Option<Preload>,
}

/// The rows are derived from the acknowledged requests.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.acked, self.loaded_ver, self.reading, self.wants_preload()).hash(hasher);
    }
}

pub(crate) fn ann() -> Actor {
    Actor {
        tenant: TenantId::new("demo").unwrap(),
        user: UserId::new("ann").unwrap(),
        device: None,
    }
}

/// Returns the context of the last term in `starts`, or of the first term if there is none.
pub(crate) fn context<'a>(owner: &Conversation, starts: &'a Starts) -> DecisionContext<'a> {
    DecisionContext {
        now_ms: 1,
        shard: owner.id().shard,
        epoch: starts.last().map_or(Epoch(1), |(epoch, _)| epoch),
        starts,
        edit_window_ms: None,
        custom_reactions: &[],
        timeline: &wire::timeline::UNREAD,
        has_forks: false,
        era: wire::Era(0),
    }
}

/// Decides and applies a command. Also returns the frame with its changes.
pub(crate) fn execute(
    owner: &mut Conversation,
    command: Command,
    stored: Option<DedupeEntry>,
) -> (Decision, LogFrame) {
    let starts = Starts::default();
    let context = context(owner, &starts);
    let decision = owner.decide(context, &ann(), command, stored.as_ref());
    let (epoch, slot) = (context.epoch, Slot(owner.head_ver()));
    let mut frame = LogFrame { epoch, slot, ts_ms: 1, changes: vec![], receipts: vec![] };
    if let Decision::Commit(changes) = &decision {
        changes.iter().for_each(|change| owner.apply(change, frame.at()).unwrap());
        frame.changes.extend(changes.iter().cloned().map(Into::into));
    }
    (decision, frame)
}

fn command(name: &str) -> Command {
    let client_msg_id = ClientMsgId::new(name).unwrap();
    let draft = Draft::text(client_msg_id.clone(), name);
    let amendment = match name {
        "create" => return UserCommand::create_group("tea", vec![]).into(),
        "send" => return UserCommand::Send(draft).into(),
        "edit" => Amendment::Edit(draft.into()),
        "react" => Amendment::React { emoji: "👍".into(), active: true },
        _ => Amendment::Delete,
    };
    UserCommand::Amend { client_msg_id, seq: 1, amendment }.into()
}

pub(crate) fn read<T: Projection>(rows: &Rows) -> Vec<T::Read> {
    rows.values().filter_map(StampedRow::read::<T>).collect()
}

impl State {
    fn wants_preload(&self) -> Option<Preload> {
        self.owner.wants_preload(&ann().user, self.owner.head_ver())
    }

    fn is_acked(&self, name: &str) -> bool {
        self.acked.iter().any(|(acked, _)| *acked == name)
    }
}

struct Preloading(Option<Mutant>);

impl Preloading {
    fn rows<'a>(&self, state: &'a State, local_if: Mutant) -> &'a Rows {
        if self.0 == Some(local_if) { &state.local } else { &state.quorum }
    }

    fn submit(&self, state: &mut State, name: &'static str, missed: Missed) -> Result<(), String> {
        let command = command(name);
        if let Some(needed) = state.owner.needs_message(&ann(), &command) {
            let change = read::<MessageRow>(&state.quorum).pop();
            let loaded = LoadedMessage { change, ..LoadedMessage::default() };
            state.owner.load_message(state.owner.messages_generation(), &needed, loaded);
        }
        let key = ClusteringKey::Send(ClientMsgId::new(name).unwrap());
        let row = self.rows(state, Mutant::LocalLookup).values().find(|row| row.id.key == key);
        let row = row.filter(|_| state.owner.needs_dedupe_lookup(&ann(), &command));
        let stored = row.and_then(StampedRow::read::<DedupeRow>);
        let (decision, frame) = execute(&mut state.owner, command, stored);
        if state.is_acked(name) != matches!(decision, Decision::AlreadyApplied(_)) {
            return Err(format!("the retry of {name} is not recognized"));
        }
        state.acked.extend(frame.changes.first().map(|_| (name, missed)));
        for row in project(&frame) {
            if missed == Missed::Nothing
                || (missed == Missed::Message && row.id.kind != Kind::Message)
            {
                state.local.insert(row.id.clone(), row.clone());
            }
            state.quorum.insert(row.id.clone(), row);
        }
        Ok(())
    }

    fn step(&self, mut state: State, action: Action) -> Result<State, String> {
        match action {
            Action::Submit(name, missed) => self.submit(&mut state, name, missed)?,
            Action::Reload => {
                let mut loaded = LoadedConversation::default();
                for row in self.rows(&state, Mutant::LocalLoad).values() {
                    loaded.add(row.id.kind, &row.value).unwrap();
                }
                state.owner = Conversation::load(state.owner.id(), loaded);
                state.loaded_ver = state.owner.head_ver();
            }
            Action::StartPreload => state.reading = state.wants_preload(),
            Action::FinishPreload => {
                let Some(request) = state.reading.take() else { return Ok(state) };
                let (entries, mut checked) = (read::<ChangeRow>(&state.local), request);
                if self.0 == Some(Mutant::ShortPageAccepted) {
                    checked.count = entries.len();
                }
                // The driver would repeat an incomplete read at the quorum.
                if let page @ Some(_) = checked.page(&entries, &read::<MessageRow>(&state.local)) {
                    state.owner.preload(request, page, 1);
                }
            }
        }
        Ok(state)
    }
}

impl Model for Preloading {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let owner =
            Conversation::empty("cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap());
        let (quorum, local, acked) = Default::default();
        let mut state = State { owner, quorum, local, acked, loaded_ver: 0, reading: None };
        self.submit(&mut state, "create", Missed::Nothing).unwrap();
        state
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Action>>) {
        let mut actions = vec![Action::Reload, Action::StartPreload, Action::FinishPreload];
        for name in REQUESTS {
            actions.push(Action::Submit(name, Missed::Nothing));
            if !state.is_acked(name) {
                actions.extend(
                    [Missed::Message, Missed::Everything].map(|it| Action::Submit(name, it)),
                );
            }
        }
        for action in actions {
            found.push(Step { action, to: self.step(state.clone(), action) });
        }
    }

    /// A preload has covered every kind of request.
    fn is_goal(&self, state: &State) -> bool {
        state.loaded_ver > REQUESTS.len() as u64 && state.wants_preload().is_none()
    }
}

#[test]
fn every_retry_is_recognized_whichever_rows_the_owners_region_has_missed() {
    let mutants = [Mutant::ShortPageAccepted, Mutant::LocalLookup, Mutant::LocalLoad];
    crate::assert_only_mutants_fail(Preloading, &mutants);
}
