//! State machine for an admin command that moves a conversation, run on the node that received the
//! command. It sends the request to the owner of the conversation's last known shard, follows
//! redirects, and waits until the conversation has arrived.

use wire::change::Home;
use wire::{Durability, ShardId};

/// The state of one move command.
#[derive(Clone, Copy, Debug)]
pub struct MoveCommand {
    to: ShardId,
    known: Home,
    /// The destination of the move in progress, which this command or another one started.
    started: Option<Home>,
}

/// The next request to send: to the owner of `shard`, to move the conversation to `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveRequest {
    pub shard: ShardId,
    /// The destination. Once the move has started this equals `shard`, so the request only waits
    /// for the move to finish.
    pub to: ShardId,
    /// If true, send the request only if all regions have replicated everything that the shard has
    /// acknowledged. The conversation accepts no writes until they have also replicated the move
    /// (M5).
    pub needs_replicas: bool,
}

/// The shard owner's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveResponse {
    /// The conversation is in another shard.
    Moved(Home),
    /// The conversation is moving to this home, or is already there.
    Moving(Home),
}

/// The outcome of handling a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveProgress {
    Retry,
    /// The conversation is served at this home.
    Arrived(Home),
    /// The response contradicts the known state.
    Inconsistent,
}

impl MoveCommand {
    /// Creates a command to move a conversation that was created in shard `origin` to shard `to`.
    #[must_use]
    pub fn new(origin: ShardId, to: ShardId) -> Self {
        Self { to, known: Home { generation: 0, shard: origin }, started: None }
    }

    #[must_use]
    pub fn next(&self) -> MoveRequest {
        let shard = self.known.shard;
        // Once the move has started, only poll for its completion. Repeating the command while
        // another command moves the conversation elsewhere would send it back and forth.
        let is_started = self.started.is_some();
        MoveRequest {
            shard,
            to: if is_started { shard } else { self.to },
            needs_replicas: !is_started
                && shard != self.to
                && self.to.durability == Durability::Region,
        }
    }

    pub fn on_response(&mut self, response: MoveResponse) -> MoveProgress {
        let found = match response {
            MoveResponse::Moving(home) if home.shard == self.known.shard => {
                return MoveProgress::Arrived(self.started.unwrap_or(home));
            }
            MoveResponse::Moving(home) => {
                self.started = Some(home);
                return MoveProgress::Retry;
            }
            MoveResponse::Moved(home) => home,
        };
        if let Some(started) = self.started.filter(|started| started.generation <= found.generation)
        {
            return MoveProgress::Arrived(started);
        }
        if found.generation <= self.known.generation {
            return MoveProgress::Inconsistent;
        }
        self.known = found;
        MoveProgress::Retry
    }
}

#[cfg(test)]
mod tests {
    use wire::{RegionId, ZoneId};

    use super::*;

    fn shard(home: u16) -> ShardId {
        ShardId { zone: ZoneId(1), home: RegionId(home), durability: Durability::Region, n: 0 }
    }

    fn home(generation: u64, region: u16) -> Home {
        Home { generation, shard: shard(region) }
    }

    #[test]
    fn a_move_is_requested_once_and_then_polled_until_it_completes() {
        let mut command = MoveCommand::new(shard(1), shard(2));
        let first = MoveRequest { shard: shard(1), to: shard(2), needs_replicas: true };
        assert_eq!(command.next(), first);
        assert_eq!(command.on_response(MoveResponse::Moving(home(1, 2))), MoveProgress::Retry);
        let after = MoveRequest { shard: shard(1), to: shard(1), needs_replicas: false };
        assert_eq!(command.next(), after);
        let arrived = MoveProgress::Arrived(home(1, 2));
        assert_eq!(command.on_response(MoveResponse::Moved(home(1, 2))), arrived);
    }

    #[test]
    fn a_redirect_for_a_previously_moved_conversation_is_followed() {
        let mut command = MoveCommand::new(shard(1), shard(3));
        assert_eq!(command.on_response(MoveResponse::Moved(home(4, 2))), MoveProgress::Retry);
        assert_eq!(command.next().shard, shard(2));
        assert_eq!(
            command.on_response(MoveResponse::Moved(home(4, 2))),
            MoveProgress::Inconsistent
        );
    }

    #[test]
    fn a_conversation_already_at_the_destination_does_not_move() {
        let mut command = MoveCommand::new(shard(1), shard(1));
        assert!(!command.next().needs_replicas);
        let arrived = MoveProgress::Arrived(home(0, 1));
        assert_eq!(command.on_response(MoveResponse::Moving(home(0, 1))), arrived);
    }

    #[test]
    fn a_move_completes_even_if_another_command_moves_the_conversation_again() {
        let mut command = MoveCommand::new(shard(1), shard(2));
        command.on_response(MoveResponse::Moving(home(1, 2)));
        let arrived = MoveProgress::Arrived(home(1, 2));
        assert_eq!(command.on_response(MoveResponse::Moved(home(2, 3))), arrived);
    }
}
