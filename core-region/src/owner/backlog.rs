//! Requests that wait until the owner task has room for more: in turns over tenants and their users,
//! and over nodes that ask for themselves. While there is room, requests pass by here.

use limits::fair_queue::FairQueue;
use wire::command::{Command, MeshCommand, Refusal};
use wire::{ErrorCode, NodeId, TenantId, UserId};

use crate::input::{Ask, Input};
use crate::limits::Limits;
use crate::outbox::Outbox;

/// What a request takes beside the bytes of its frame.
const REQUEST_BYTES: usize = 512;

/// Whose turn it is.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Party {
    Tenant(TenantId),
    /// Watches of an edge, notes of a core. They come in the order in which it sent them.
    Node(NodeId),
}

/// See the module.
pub(super) struct Backlog {
    waiting: FairQueue<Party, Option<UserId>, Input>,
}

impl Backlog {
    pub(super) fn new(limits: &Limits) -> Self {
        let waiting = FairQueue::new(limits.backlog_per_shard, limits.backlog_bytes_per_shard);
        Self { waiting }
    }

    /// Adds a request. When there is no room, the user who has most here loses their last one. Nodes
    /// lose none: until there is room again, nothing more should be added.
    pub(super) fn push(&mut self, input: Input) {
        let bytes = REQUEST_BYTES + input.bytes;
        self.waiting.push(party(&input), input, bytes);
        while let Some(lost) = self.waiting.shed(|party| matches!(party, Party::Tenant(_))) {
            match lost.ask.rid() {
                Some(rid) => lost.from.reply(rid, Err(overloaded())),
                None => metrics::counter!("hearth_signals_shed_total").increment(1),
            }
        }
    }

    /// The next in fair order.
    pub(super) fn pop(&mut self) -> Option<Input> {
        self.waiting.pop()
    }

    /// Drops what a stream that is gone has asked: whoever still waits asks again on the next one.
    /// Signals stay, because nobody repeats them.
    pub(super) fn forget(&mut self, stream: &Outbox) {
        self.waiting.take_out(|input| {
            input.from.id() == stream.id() && !matches!(input.ask, Ask::Signal { .. })
        });
    }

    /// Whether nothing more should be added.
    pub(super) fn is_full(&self) -> bool {
        self.waiting.is_over()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }
}

fn party(input: &Input) -> (Party, Option<UserId>) {
    match &input.ask {
        Ask::Command {
            actor,
            command: Command::User(_) | Command::Mesh(MeshCommand::Post(_)),
            ..
        }
        | Ask::Signal { actor, .. }
        | Ask::Query { actor: Some(actor), .. } => {
            (Party::Tenant(actor.tenant.clone()), Some(actor.user.clone()))
        }
        Ask::Command { command: Command::Mesh(_) | Command::Unknown(_), .. }
        | Ask::Query { actor: None, .. }
        | Ask::Watch { .. }
        | Ask::Unwatch { .. }
        | Ask::Recover { .. }
        | Ask::Attach
        | Ask::Detach => (Party::Node(input.from.peer().clone()), None),
    }
}

fn overloaded() -> Refusal {
    metrics::counter!("hearth_requests_shed_total").increment(1);
    let refusal =
        Refusal::new(ErrorCode::Overloaded, "too many requests wait in this conversation's shard");
    Refusal { retry_after_ms: Some(500), ..refusal }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Arc;

    use wire::command::{Actor, Draft, UserCommand};
    use wire::signal::Signal;
    use wire::{
        ClientMsgId, ConversationId, ConversationKind, Durability, RegionId, ShardId, ZoneId,
    };

    use super::*;
    use crate::outbox::Out;

    fn stream(peer: &str) -> Arc<Outbox> {
        Arc::new(Outbox::new(peer.parse().unwrap(), 99, 99))
    }

    fn conversation() -> ConversationId {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] }
    }

    fn actor(user: &str) -> Actor {
        let (tenant, user) = (TenantId::new("demo").unwrap(), UserId::new(user).unwrap());
        Actor { tenant, user, device: None }
    }

    fn send(from: &Arc<Outbox>, user: &str, rid: u64) -> Input {
        let actor = actor(user);
        let draft = Draft::text(ClientMsgId::new("m").unwrap(), "tea?");
        let command = UserCommand::Send(draft).into();
        let ask = Ask::Command { rid, actor, conversation: conversation(), command };
        Input::new(from.clone(), ask, 20_000)
    }

    fn unwatch(from: &Arc<Outbox>) -> Input {
        Input::new(from.clone(), Ask::Unwatch { conversation: conversation() }, 20)
    }

    fn backlog(len: usize) -> Backlog {
        Backlog::new(&Limits { backlog_per_shard: len, ..Limits::default() })
    }

    fn rids(backlog: &mut Backlog) -> Vec<Option<u64>> {
        std::iter::from_fn(|| backlog.pop()).map(|input| input.ask.rid()).collect()
    }

    #[test]
    fn one_request_of_another_user_or_edge_does_not_wait_for_a_flood() {
        let (flooded, other) = (stream("r1/edge/1"), stream("r2/edge/1"));
        let mut backlog = backlog(1_000);
        (0..500).for_each(|rid| backlog.push(send(&flooded, "mallory", rid)));
        backlog.push(send(&flooded, "ann", 900));
        backlog.push(send(&other, "bob", 901));
        backlog.push(unwatch(&other));
        let order = rids(&mut backlog);
        for rid in [Some(900), Some(901), None] {
            assert!(order[..8].contains(&rid), "{rid:?} waits behind the flood");
        }
        let of_mallory = order.iter().flatten().filter(|rid| **rid < 900);
        assert!(of_mallory.is_sorted());
    }

    #[tokio::test]
    async fn whoever_has_most_is_refused_and_nodes_never_are() {
        let edge = stream("r1/edge/1");
        let mut backlog = backlog(3);
        backlog.push(send(&edge, "ann", 1));
        (2..=4).for_each(|rid| backlog.push(send(&edge, "mallory", rid)));
        let mut answers = VecDeque::new();
        edge.take(&mut answers).await;
        let [Out::Reply { rid: 4, outcome: Err(refusal), .. }] = answers.make_contiguous() else {
            panic!("{answers:?}");
        };
        assert_eq!(refusal.code, ErrorCode::Overloaded);
        assert!(refusal.retry_after_ms.is_some());
        (0..4).for_each(|_| backlog.push(unwatch(&edge)));
        assert!(backlog.is_full(), "the streams are not read until there is room");
        assert_eq!(rids(&mut backlog), [None; 4]);
    }

    #[test]
    fn a_retry_on_the_next_stream_takes_the_place_of_what_the_lost_one_asked() {
        let (lost, next) = (stream("r1/edge/1"), stream("r1/edge/1"));
        let mut backlog = backlog(99);
        (1..=3).for_each(|rid| backlog.push(send(&lost, "ann", rid)));
        let signal = Signal::Receipt { read: true, seq: 1, private: false };
        let ask = Ask::Signal { actor: actor("ann"), conversation: conversation(), signal };
        backlog.push(Input::new(lost.clone(), ask, 20));
        (11..=14).for_each(|rid| backlog.push(send(&next, "ann", rid)));
        backlog.forget(&lost);
        let asked = [None, Some(11), Some(12), Some(13), Some(14)];
        assert_eq!(rids(&mut backlog), asked, "a receipt is told once, so it stays");
    }
}
