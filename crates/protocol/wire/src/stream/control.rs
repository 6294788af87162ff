//! Requests between nodes that are not tied to a conversation.

use super::{UNSUPPORTED, frame};
use crate::codec::{Unknown, kinds};
use crate::command::Refusal;
use crate::ids::{DeviceId, Position, ShardId, TenantId, UserId, ZoneId};
use crate::presence::DevicePresence;

/// A request from one node to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeRequest {
    /// From core to core: the sender is releasing this shard, and the receiver should claim it.
    Handover {
        /// The request id, unique on the stream and echoed in the reply.
        rid: u64,
        /// The shard.
        shard: ShardId,
        /// The end of the sender's term, if it commits by votes. Everything before it is committed.
        committed: Option<Position>,
    },
    /// From edge to edge: the session is being resumed at the sender. Sent to the edge that issued
    /// the ticket, which checks that it has not been used before.
    EndSession {
        /// The request id, unique on the stream and echoed in the reply.
        rid: u64,
        /// The session's id at the issuing edge.
        session: u64,
        /// The session's user.
        user: UserId,
        /// The user's tenant.
        tenant: TenantId,
        /// The unique id of the ticket.
        ticket: u128,
        /// When the ticket was issued, in Unix milliseconds.
        made_ms: u64,
    },
    /// From edge to edge: a revocation has been stored. The receiver applies it ahead of its next
    /// poll.
    Revoked {
        /// The request id, unique on the stream and echoed in the reply.
        rid: u64,
        /// The user's tenant.
        tenant: TenantId,
        /// The user.
        user: UserId,
        /// The removed device, or `None` for all tokens of the user.
        device: Option<DeviceId>,
        /// Tokens that were issued before this time, in Unix milliseconds, are revoked.
        before_ms: u64,
        /// See [`TokenRevocation::number`](crate::revocation::TokenRevocation::number).
        number: u64,
    },
    /// From a core or worker to an edge of its region: remove the zone's erased users and cached
    /// history from the edge's memory and from the region cache.
    PurgeCaches {
        /// The request id, unique on the stream and echoed in the reply.
        rid: u64,
        /// The zone.
        zone: ZoneId,
    },
    /// From a core or worker to an edge: asks when a user last had an attended session there.
    IdleTime {
        /// The request id, unique on the stream and echoed in the reply.
        rid: u64,
        /// The user's tenant.
        tenant: TenantId,
        /// The user.
        user: UserId,
    },
    /// A request from a newer node.
    Unknown(Unknown),
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeReply {
    /// The outcome of a request.
    Done {
        /// The id of the request.
        rid: u64,
        /// Success, or the reason for the rejection.
        result: Result<(), Refusal>,
    },
    /// Response to [`NodeRequest::EndSession`]: the ticket was valid.
    SessionEnded {
        /// The id of the request.
        rid: u64,
        /// The presence state of the ended session.
        device: DevicePresence,
    },
    /// Response to [`NodeRequest::IdleTime`].
    IdleTime {
        /// The id of the request.
        rid: u64,
        /// 0 during an attended session, and `None` if the edge remembers none.
        idle_ms: Option<u64>,
    },
    /// This node does not recognize the kind of the request.
    Unsupported {
        /// The unrecognized kind.
        kind: u16,
    },
    /// A response from a newer node.
    Unknown(Unknown),
}

frame!(NodeRequest);
frame!(NodeReply);

kinds! {
    NodeRequest:
    32 => Handover { rid, shard; committed },
    130 => EndSession { rid, session, user, tenant, ticket, made_ms },
    132 => Revoked { rid, tenant, user, device, before_ms; number },
    133 => PurgeCaches { rid, zone },
    134 => IdleTime { rid, tenant, user },
}

kinds! {
    NodeReply:
    33 => Done { rid, result },
    131 => SessionEnded { rid, device },
    135 => IdleTime { rid, idle_ms },
    UNSUPPORTED => Unsupported { kind },
}
