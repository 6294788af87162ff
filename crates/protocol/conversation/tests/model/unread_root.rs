//! Models replies to a cold message whose object is intermittently unreadable, with a lagging
//! projector, slow reads and reloads. Each decision of the production sequencer must match that of
//! a sequencer that has read the whole log.

use std::hash::{Hash, Hasher};

use hearth_conversation::sequencer::{Conversation, Decision, LoadedMessage, RequiredMessage};
use hearth_conversation::shard::Starts;
use wire::change::{Change, Event};
use wire::command::{Amendment, Command, Draft, UserCommand};
use wire::{ConversationId, Position};

use crate::preload::{ann, context};
use crate::search::{Model, Step, search};

/// Message 1 is a root, and message 2 is a reply to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Request {
    Reply,
    NestedReply,
    React,
    Delete,
}

const REQUESTS: [Request; 4] =
    [Request::Reply, Request::NestedReply, Request::React, Request::Delete];
/// The first three changes create the group and the two messages.
const CHANGES_MAX: usize = 5;

#[derive(Clone, Copy, Debug)]
enum Action {
    Commit(Request),
    StartRead(Request),
    FinishRead { is_available: bool },
    Project,
    Reload,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// An unread root starts without its replies and reactions.
    CountsForgotten,
    /// The thread index is not searched for the message.
    ReplyTakenForRoot,
    /// An unread root is cached like a message that does not exist.
    TakenForMissing,
}

struct UnreadRoot(Option<Mutant>);

#[derive(Clone)]
struct State {
    owner: Conversation,
    log: Vec<Change>,
    committed: Vec<Request>,
    projected: usize,
    /// The read in progress, and the number of changes that it reflects.
    read: Option<(RequiredMessage, usize)>,
}

/// The owner's cache is represented by what it lacks. Every step checks its content.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.committed, self.projected, &self.read, REQUESTS.map(|it| self.needs(it)))
            .hash(hasher);
    }
}

fn decide(owner: &Conversation, command: Command) -> Decision {
    owner.decide(context(owner, &Starts::default()), &ann(), command, None)
}

fn read(log: &[Change], needed: &RequiredMessage) -> LoadedMessage {
    let (mut loaded, mut sent) = (LoadedMessage::default(), log[needed.seq as usize].clone());
    for change in log {
        loaded.replay(needed.seq, needed.user.as_ref(), change);
        if let Event::Revised(revised) = &change.event
            && revised.message.seq == needed.seq
        {
            sent.event = Event::Message(revised.message.clone());
        }
    }
    LoadedMessage { change: Some(sent.into()), ..loaded }
}

impl State {
    fn command(&self, request: Request) -> Command {
        let id = || self.log.len().to_string().parse().unwrap();
        let reply =
            |root| UserCommand::Send(Draft { thread: Some(root), ..Draft::text(id(), "x") });
        let amend = |amendment| UserCommand::Amend { client_msg_id: id(), seq: 1, amendment };
        Command::from(match request {
            Request::Reply => reply(1),
            Request::NestedReply => reply(2),
            Request::React => amend(Amendment::React { emoji: "👍".into(), active: true }),
            Request::Delete => amend(Amendment::Delete),
        })
    }

    fn needs(&self, request: Request) -> Option<RequiredMessage> {
        self.owner.needs_message(&ann(), &self.command(request))
    }

    fn reloaded(&self) -> Conversation {
        let mut owner = Conversation::empty(self.owner.id());
        self.log.iter().for_each(|change| owner.apply(change, Position::default()).unwrap());
        owner
    }

    fn expected(&self, command: Command) -> Decision {
        let mut owner = self.reloaded();
        if let Some(needed) = owner.needs_message(&ann(), &command) {
            owner.load_message(owner.messages_generation(), &needed, read(&self.log, &needed));
        }
        decide(&owner, command)
    }

    /// Returns `false` if the command is rejected.
    fn commit(&mut self, command: Command) -> bool {
        let Decision::Commit(changes) = self.expected(command) else { return false };
        changes.iter().for_each(|change| self.owner.apply(change, Position::default()).unwrap());
        self.log.extend(changes);
        true
    }
}

impl UnreadRoot {
    fn finish_read(&self, state: &mut State, is_available: bool) {
        let Some((needed, count)) = state.read.take() else { return };
        let mut loaded = read(&state.log[..count], &needed);
        let generation = state.owner.messages_generation();
        let is_root = needed.seq == 1 || self.0 == Some(Mutant::ReplyTakenForRoot);
        if is_available || self.0 == Some(Mutant::TakenForMissing) {
            loaded.change.take_if(|_| !is_available);
            state.owner.load_message(generation, &needed, loaded);
        } else if is_root && needed.user.is_none() {
            if self.0 == Some(Mutant::CountsForgotten) {
                loaded = LoadedMessage::default();
            }
            state.owner.load_unread_root(generation, needed.seq, loaded);
        }
    }

    fn step(&self, mut state: State, action: Action) -> Result<State, String> {
        match action {
            Action::Commit(request) => {
                if state.commit(state.command(request)) {
                    state.committed.push(request);
                }
            }
            Action::StartRead(request) => {
                state.read = state.needs(request).map(|needed| (needed, state.projected))
            }
            Action::FinishRead { is_available } => self.finish_read(&mut state, is_available),
            Action::Project => state.projected += 1,
            Action::Reload => (state.owner, state.read) = (state.reloaded(), None),
        }
        for request in REQUESTS.into_iter().filter(|it| state.needs(*it).is_none()) {
            let decision = decide(&state.owner, state.command(request));
            if decision != state.expected(state.command(request)) {
                return Err(format!("{request:?} would be decided as {decision:?}"));
            }
        }
        Ok(state)
    }
}

impl Model for UnreadRoot {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let group: ConversationId = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap();
        let owner = Conversation::empty(group);
        let mut state = State { owner, log: vec![], committed: vec![], projected: 3, read: None };
        state.commit(UserCommand::create_group("tea", vec![]).into());
        state.commit(UserCommand::Send(Draft::text("root".parse().unwrap(), "x")).into());
        state.commit(state.command(Request::Reply));
        state
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Action>>) {
        let is_projected = state.projected == state.log.len();
        let mut actions = vec![if is_projected { Action::Reload } else { Action::Project }];
        actions.extend([false, true].map(|is_available| Action::FinishRead { is_available }));
        for request in REQUESTS {
            if state.needs(request).is_some() {
                actions.push(Action::StartRead(request));
            } else if state.log.len() < CHANGES_MAX {
                actions.push(Action::Commit(request));
            }
        }
        for action in actions {
            found.push(Step { action, to: self.step(state.clone(), action) });
        }
    }

    /// Replies are committed while their root is unread.
    fn is_goal(&self, state: &State) -> bool {
        state.projected < state.log.len() && state.needs(Request::Delete).is_some()
    }
}

#[test]
fn an_unread_root_changes_no_decision() {
    let outcome = search(&UnreadRoot(None), 100_000);
    println!("{} states", outcome.states);
    assert!(outcome.violation.is_none() && outcome.goals > 0, "{outcome:?}");
}

#[test]
fn each_mutant_of_unread_roots_is_caught() {
    for mutant in [Mutant::CountsForgotten, Mutant::ReplyTakenForRoot, Mutant::TakenForMissing] {
        assert!(search(&UnreadRoot(Some(mutant)), 100_000).violation.is_some(), "{mutant:?}");
    }
}
