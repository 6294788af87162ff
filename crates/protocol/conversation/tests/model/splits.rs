//! Checks that a key behaves like one register while its table splits (decision 0043). It runs the
//! production sequencer and projections.
//!
//! The root has room for one more value. Clients follow redirects one request at a time, and the
//! owner may reload the root between any two requests.

use std::hash::{Hash, Hasher};
use std::rc::Rc;

use bytes::Bytes;
use hearth_conversation::projection::{EntryRow, project};
use hearth_conversation::sequencer::{Conversation, Decision, LoadedConversation, Outcome};
use wire::command::{Answer, Command, MeshCommand, TableWrite};
use wire::{ConversationId, ConversationKind, Part};

use crate::preload::execute;
use crate::search::{Model, Step};

const ROOT_BYTES: usize = 16 * 1024 * 1024;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mutant {
    /// A reloaded part accepts new keys again once it has room.
    SplitNotLoaded,
    ReaderStopsAtRoot,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Request {
    /// Writes the key on condition that it is absent.
    Create,
    Delete,
    Read,
    /// Takes the root's last room with another key.
    Fill,
    Free,
}

use Request::{Create, Delete, Fill, Free, Read};

const CLIENTS: [Request; 6] = [Create, Create, Delete, Read, Fill, Free];
const DONE: usize = 2;

#[derive(Clone)]
struct State {
    /// The root, and the child on the key's path.
    parts: [Conversation; 2],
    root_rows: Rc<LoadedConversation>,
    /// The part to which each client sends its next request, or [`DONE`].
    next: [usize; CLIENTS.len()],
    /// The etag that a single register would hold.
    expected: Option<u64>,
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.next, self.expected, lookup(&self.parts[0], "other")).hash(hasher);
        self.parts.iter().for_each(|part| lookup(part, "key").hash(hasher));
    }
}

/// Returns the etag of a key, and whether the part has split.
fn lookup(part: &Conversation, key: &str) -> (Option<u64>, bool) {
    let Answer::Entries { entries, is_split, .. } = part.entries(key, None, 1) else {
        unreachable!()
    };
    (entries.first().map(|stored| stored.etag), is_split)
}

fn write(key: &str, request: Request, etag: u64) -> Command {
    MeshCommand::Write(TableWrite {
        table: "t".into(),
        key: key.into(),
        value: matches!(request, Create | Fill).then(|| Bytes::from_static(b"x")),
        etag,
        if_match: (request == Create).then_some(0),
        expires_ms: None,
        may_split: true,
    })
    .into()
}

impl State {
    fn execute(&mut self, part: usize, command: Command) -> Option<Outcome> {
        let (decision, frame) = execute(&mut self.parts[part], command, None);
        for row in project(&frame).iter().filter(|_| part == 0) {
            Rc::make_mut(&mut self.root_rows).add(row.id.kind, &row.value).unwrap();
        }
        if let Decision::AlreadyApplied(outcome) = decision {
            return Some(outcome);
        }
        frame.changes.last().map(|change| Outcome::from_change(change))
    }
}

struct Splits(Option<Mutant>);

impl Splits {
    fn reload(&self, mut state: State) -> State {
        let mut rows = LoadedConversation::clone(&state.root_rows);
        rows.split.take_if(|_| self.0 == Some(Mutant::SplitNotLoaded));
        state.parts[0] = Conversation::load(state.parts[0].id(), rows);
        state
    }

    fn request(&self, mut state: State, client: usize) -> Result<State, String> {
        let (request, etag) = (CLIENTS[client], client as u64 + 1);
        let part = std::mem::replace(&mut state.next[client], DONE);
        match request {
            Fill | Free => _ = state.execute(part, write("other", request, etag)),
            Read => match lookup(&state.parts[part], "key") {
                (None, true) if self.0 != Some(Mutant::ReaderStopsAtRoot) => state.next[client] = 1,
                (found, _) if found == state.expected => {}
                (found, _) => {
                    return Err(format!("read {found:?} instead of {:?}", state.expected));
                }
            },
            Create | Delete => {
                let outcome = state.execute(part, write("key", request, etag));
                if outcome == Some(Outcome::Split(state.parts[1].id())) {
                    state.next[client] = 1;
                } else if outcome.is_some() != (request == Delete || state.expected.is_none()) {
                    return Err(format!(
                        "{request:?} returned {outcome:?} for {:?}",
                        state.expected
                    ));
                } else if outcome.is_some() {
                    state.expected = (request == Create).then_some(etag);
                }
            }
        }
        let stored = state.parts.iter().filter_map(|part| lookup(part, "key").0);
        if stored.eq(state.expected) {
            Ok(state)
        } else {
            Err("the key is lost or duplicated".into())
        }
    }
}

impl Model for Splits {
    type State = State;
    /// `None` reloads the root.
    type Action = Option<Request>;

    fn start(&self) -> State {
        let group: ConversationId = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap();
        let root =
            ConversationId { kind: ConversationKind::Registry, ..group }.with_part(Part::ROOT);
        let parts = [root, root.child("key")].map(Conversation::empty);
        let mut state =
            State { parts, root_rows: Rc::default(), next: [0; CLIENTS.len()], expected: None };
        state.execute(0, write("ballast", Fill, 99));
        let EntryRow { stored, .. } = &mut Rc::make_mut(&mut state.root_rows).entries[0];
        stored.value = Some(vec![0; ROOT_BYTES - 1].into());
        self.reload(state)
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Option<Request>>>) {
        found.push(Step { action: None, to: Ok(self.reload(state.clone())) });
        for (client, request) in CLIENTS.into_iter().enumerate() {
            if state.next[client] != DONE {
                found.push(Step { action: Some(request), to: self.request(state.clone(), client) });
            }
        }
    }

    fn is_goal(&self, state: &State) -> bool {
        lookup(&state.parts[1], "key").0.is_some()
    }
}

#[test]
fn a_key_is_linearizable_while_its_table_splits() {
    crate::assert_only_mutants_fail(Splits, &[Mutant::SplitNotLoaded, Mutant::ReaderStopsAtRoot]);
}
