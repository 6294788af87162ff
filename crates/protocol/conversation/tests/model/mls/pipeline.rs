//! Explores a pipeline of messages whose frames are lost, delayed and repeated, while the shard is
//! taken over. An SDK names a predecessor in the MLS message, and an edge in the command.

use wire::command::{Draft, UserCommand};
use wire::message::Body;

use super::{Mls, State, id};
use crate::search::{Model, Step, search};

const MESSAGES: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Action {
    /// The frame that names its predecessor arrives.
    Arrive(usize),
    /// The sender encrypts the first unacknowledged message again, without a predecessor.
    Retry,
    Takeover,
}

struct Pipeline {
    /// The mutant, in which the owner does not learn of predecessors.
    ignores_predecessors: bool,
    /// Whether predecessors are named by [`UserCommand::SendAfter`].
    is_edge: bool,
}

fn accepted(shard: &State) -> usize {
    shard.changes().filter(|change| change.event.message().is_some()).count()
}

fn draft(shard: &State, number: usize, predecessor: Option<usize>) -> Draft {
    let predecessor = predecessor.map(|it| id("message", it).to_string()).unwrap_or_default();
    let authenticated = [&[u8::MAX; 48][..], predecessor.as_bytes()].concat();
    let message = [
        &[0, 1, 0, 2, 1, b'g'][..],
        &shard.group().epoch.to_be_bytes(),
        &[1, 0x40, u8::try_from(authenticated.len()).unwrap()],
        &authenticated,
        &[0, 1, 7],
    ];
    let body = Body::mls(message.concat());
    Draft { body, ..Draft::text(id("message", number), "") }
}

impl Pipeline {
    fn send(&self, shard: &mut State, number: usize, predecessor: Option<usize>) -> bool {
        let command = match predecessor {
            Some(predecessor) if self.is_edge => UserCommand::SendAfter {
                predecessor: id("message", predecessor),
                draft: draft(shard, number, None),
            },
            Some(_) | None => UserCommand::Send(draft(shard, number, predecessor)),
        };
        shard.decide(0, command)
    }

    fn step(&self, mut shard: State, action: Action) -> Result<State, String> {
        let next = accepted(&shard);
        let violation = match action {
            Action::Arrive(number) => {
                let predecessor = number.checked_sub(1).filter(|_| !self.ignores_predecessors);
                if self.send(&mut shard, number, predecessor) {
                    (number > next).then_some("a message overtook another")
                } else {
                    (number == next && shard.epoch.0 == 1).then_some("a pipeline was interrupted")
                }
            }
            Action::Retry => (!self.send(&mut shard, next, None)).then_some("a retry was rejected"),
            Action::Takeover => {
                shard.load(shard.log.len());
                None
            }
        };
        violation.map_or(Ok(shard), |it| Err(it.to_owned()))
    }
}

impl Model for Pipeline {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        Mls { mutant: None, has_key_packages: false }.start()
    }

    fn steps(&self, shard: &State, found: &mut Vec<Step<State, Action>>) {
        let mut actions: Vec<_> = (accepted(shard)..MESSAGES).map(Action::Arrive).collect();
        actions.extend((accepted(shard) < MESSAGES).then_some(Action::Retry));
        actions.extend((shard.epoch.0 == 1).then_some(Action::Takeover));
        let step = |action| Step { action, to: self.step(shard.clone(), action) };
        found.extend(actions.into_iter().map(step));
    }

    fn is_goal(&self, shard: &State) -> bool {
        accepted(shard) == MESSAGES
    }
}

#[test]
fn a_pipeline_keeps_its_order_only_because_each_message_names_its_predecessor() {
    for is_edge in [false, true] {
        let outcome = search(&Pipeline { ignores_predecessors: false, is_edge }, 10_000);
        assert!(outcome.violation.is_none() && outcome.goals > 0, "{outcome:?}");
        let violation = search(&Pipeline { ignores_predecessors: true, is_edge }, 10_000).violation;
        assert!(
            violation.as_ref().is_some_and(|it| it.message.contains("overtook")),
            "{violation:?}"
        );
    }
}
