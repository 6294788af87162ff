//! A model of the start of a connection. Messages arrive, the client sends a `sync` followed by
//! another frame, the edge registers the `sync`, and the socket writes whatever is allowed.
//!
//! A client whose first frame is a `sync` must receive everything after its position, once and in
//! order.

use std::collections::VecDeque;

use hearth_conversation::delivery::Settling;

use crate::format_trace;
use crate::search::{self, Model, Outcome, Step};

/// Number of messages sent before the connection opened.
const BEFORE: u8 = 2;
const MESSAGES: u8 = 5;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    settling: Settling,
    head: u8,
    outbox: VecDeque<u8>,
    written: u8,
    synced: bool,
    registered: bool,
    frames: u8,
    /// The range of the `sync` response that has not been written yet.
    response: Option<(u8, u8)>,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    /// A new message for the client arrives at the edge.
    NewMessage,
    /// The client sends `sync` as its first frame.
    ClientSendsSync,
    /// The client sends another frame after the `sync`.
    ClientSendsOtherFrame,
    /// The edge registers the `sync`, discards the queued live events and starts the response.
    RegisterSync,
    /// The edge queues the next message of the `sync` response.
    QueueResponse,
    /// The socket writes the next queued message.
    WriteToSocket,
}

struct Connection {
    /// Mutant: any client frame releases the live events.
    settles_early: bool,
}

impl Model for Connection {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        State {
            settling: Settling::begin(),
            head: BEFORE,
            outbox: VecDeque::new(),
            written: 0,
            synced: false,
            registered: false,
            frames: 2,
            response: None,
        }
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Action>>) {
        let can_write = !state.settling.holds_events() && !state.outbox.is_empty();
        for (enabled, action) in [
            (state.head < MESSAGES, Action::NewMessage),
            (!state.synced, Action::ClientSendsSync),
            (state.synced && state.frames > 0, Action::ClientSendsOtherFrame),
            (state.synced && !state.registered, Action::RegisterSync),
            (state.response.is_some(), Action::QueueResponse),
            (can_write, Action::WriteToSocket),
        ] {
            if enabled {
                let mut to = state.clone();
                let result = self.step(&mut to, action);
                found.push(Step { action, to: result.map(|()| to) });
            }
        }
    }

    fn is_goal(&self, state: &State) -> bool {
        state.written == MESSAGES
    }
}

impl Connection {
    fn step(&self, state: &mut State, action: Action) -> Result<(), String> {
        match action {
            Action::NewMessage => {
                state.head += 1;
                // While the response is being written, the client receives no live events. It
                // catches up on them when it rejoins.
                match &mut state.response {
                    Some((_, to)) => *to = state.head,
                    None => state.outbox.push_back(state.head),
                }
            }
            Action::ClientSendsSync => {
                state.synced = true;
                state.settling.on_sync();
            }
            Action::ClientSendsOtherFrame => {
                state.frames -= 1;
                state.settling.stop_waiting();
                if self.settles_early {
                    state.settling.on_placed();
                }
            }
            Action::RegisterSync => {
                state.registered = true;
                state.outbox.clear();
                state.response = Some((1, state.head));
                state.settling.on_placed();
            }
            Action::QueueResponse => {
                if let Some((from, to)) = state.response {
                    state.outbox.push_back(from);
                    state.response = (from < to).then_some((from + 1, to));
                }
            }
            Action::WriteToSocket => {
                let next = state.outbox.pop_front().unwrap();
                if next != state.written + 1 {
                    return Err(format!("{next} was written after {}", state.written));
                }
                state.written = next;
            }
        }
        Ok(())
    }
}

#[test]
fn a_frame_after_a_sync_does_not_release_live_events_before_the_response() {
    let outcome = search::search(&Connection { settles_early: false }, 1_000_000);
    let Outcome { states, goals, violation, .. } = outcome;
    if let Some(violation) = violation {
        panic!("{}\n{}", violation.message, format_trace(&violation.trace));
    }
    assert!(goals > 0, "nothing was written in {states} states");
}

#[test]
fn a_session_that_settles_too_early_is_detected() {
    let outcome = search::search(&Connection { settles_early: true }, 1_000_000);
    let violation = outcome.violation.expect("messages out of order");
    println!("{}\n{}", violation.message, format_trace(&violation.trace));
}
