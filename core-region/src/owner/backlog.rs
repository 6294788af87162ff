//! Fair queue for requests that arrive while the owner task is at capacity. It is served
//! round-robin across tenants and their users, and across nodes that send requests on their own
//! behalf. While there is capacity, requests bypass it.

use limits::fair_queue::FairQueue;
use wire::command::{Command, MeshCommand, Refusal};
use wire::{ErrorCode, NodeId, TenantId, UserId};

use crate::input::{Input, OwnerRequest};
use crate::limits::Limits;
use crate::outbox::Outbox;

/// Estimated memory overhead of a request in addition to its frame, in bytes.
const REQUEST_BYTES: usize = 512;

/// The top-level key of the fair queue.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Requester {
    Tenant(TenantId),
    /// A node's own requests, such as an edge's watches or a core's notes. They keep their order.
    Node(NodeId),
}

pub(super) struct Backlog {
    waiting: FairQueue<Requester, Option<UserId>, Input>,
}

impl Backlog {
    pub(super) fn new(limits: &Limits) -> Self {
        let waiting = FairQueue::new(limits.backlog_per_shard, limits.backlog_bytes_per_shard);
        Self { waiting }
    }

    /// Adds a request. If the backlog is over its limit, the newest request of the user with the
    /// most queued requests is rejected. Requests from nodes are never rejected, so the caller
    /// should stop adding requests while [`Self::is_full`] is true.
    pub(super) fn push(&mut self, input: Input) {
        let bytes = REQUEST_BYTES + input.bytes;
        self.waiting.push(requester(&input), input, bytes);
        while let Some(rejected) =
            self.waiting.shed(|requester| matches!(requester, Requester::Tenant(_)))
        {
            telemetry::queue::dropped("core_backlog");
            match rejected.request.rid() {
                Some(rid) => rejected.from.reply(rid, Err(overloaded())),
                None => metrics::counter!("hearth_signals_shed_total").increment(1),
            }
        }
    }

    /// Removes the next request in fair order.
    pub(super) fn pop(&mut self) -> Option<Input> {
        self.waiting.pop()
    }

    /// Drops the requests of a closed stream, because the peer resends them on its next stream.
    /// Signals are kept, because they are never resent.
    pub(super) fn remove_stream(&mut self, stream: &Outbox) {
        self.waiting.extract_if(|input| {
            input.from.id() == stream.id() && !matches!(input.request, OwnerRequest::Signal { .. })
        });
    }

    /// Returns whether the caller should stop adding requests.
    pub(super) fn is_full(&self) -> bool {
        self.waiting.is_over_limit()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }
}

fn requester(input: &Input) -> (Requester, Option<UserId>) {
    match &input.request {
        OwnerRequest::Command {
            actor,
            command:
                Command::User(_)
                | Command::DryRun { .. }
                | Command::Mesh(MeshCommand::Post(_) | MeshCommand::PostParts(_)),
            ..
        }
        | OwnerRequest::Signal { actor, .. }
        | OwnerRequest::Query { actor: Some(actor), .. } => {
            (Requester::Tenant(actor.tenant.clone()), Some(actor.user.clone()))
        }
        OwnerRequest::Command { command: Command::Mesh(_) | Command::Unknown(_), .. }
        | OwnerRequest::Query { actor: None, .. }
        | OwnerRequest::Watch { .. }
        | OwnerRequest::Unwatch { .. }
        | OwnerRequest::Recover { .. }
        | OwnerRequest::Attach
        | OwnerRequest::Detach => (Requester::Node(input.from.peer().clone()), None),
    }
}

pub(super) fn overloaded() -> Refusal {
    metrics::counter!("hearth_requests_shed_total").increment(1);
    let refusal = Refusal::new(
        ErrorCode::Overloaded,
        "too many requests are queued for this conversation's shard",
    );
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
    use crate::outbox::Outgoing;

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
        let request = OwnerRequest::Command {
            rid,
            actor,
            conversation: conversation(),
            command,
            trace: None,
        };
        Input::new(from.clone(), request, 20_000)
    }

    fn unwatch(from: &Arc<Outbox>) -> Input {
        Input::new(from.clone(), OwnerRequest::Unwatch { conversation: conversation() }, 20)
    }

    fn backlog(len: usize) -> Backlog {
        Backlog::new(&Limits { backlog_per_shard: len, ..Limits::default() })
    }

    fn rids(backlog: &mut Backlog) -> Vec<Option<u64>> {
        std::iter::from_fn(|| backlog.pop()).map(|input| input.request.rid()).collect()
    }

    #[test]
    fn a_request_from_another_user_or_edge_does_not_wait_behind_a_flood() {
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
        let mallory_rids = order.iter().flatten().filter(|rid| **rid < 900);
        assert!(mallory_rids.is_sorted());
    }

    #[tokio::test]
    async fn the_user_with_the_most_requests_is_rejected_and_nodes_never_are() {
        let edge = stream("r1/edge/1");
        let mut backlog = backlog(3);
        backlog.push(send(&edge, "ann", 1));
        (2..=4).for_each(|rid| backlog.push(send(&edge, "mallory", rid)));
        let mut replies = VecDeque::new();
        edge.take(&mut replies).await;
        let [Outgoing::Reply { rid: 4, outcome: Err(refusal), .. }] = replies.make_contiguous()
        else {
            panic!("{replies:?}");
        };
        assert_eq!(refusal.code, ErrorCode::Overloaded);
        assert!(refusal.retry_after_ms.is_some());
        (0..4).for_each(|_| backlog.push(unwatch(&edge)));
        assert!(backlog.is_full(), "the backlog is full, so streams are not read");
        assert_eq!(rids(&mut backlog), [None; 4]);
    }

    #[test]
    fn retries_on_a_new_stream_replace_the_requests_of_the_closed_stream() {
        let (lost, next) = (stream("r1/edge/1"), stream("r1/edge/1"));
        let mut backlog = backlog(99);
        (1..=3).for_each(|rid| backlog.push(send(&lost, "ann", rid)));
        let signal = Signal::Receipt { read: true, seq: 1, private: false, away: false };
        let request =
            OwnerRequest::Signal { actor: actor("ann"), conversation: conversation(), signal };
        backlog.push(Input::new(lost.clone(), request, 20));
        (11..=14).for_each(|rid| backlog.push(send(&next, "ann", rid)));
        backlog.remove_stream(&lost);
        let expected = [None, Some(11), Some(12), Some(13), Some(14)];
        assert_eq!(rids(&mut backlog), expected, "a receipt is never resent, so it must be kept");
    }
}
