//! Requests between nodes that are not tied to a conversation.

use super::{UNSUPPORTED, frame};
use crate::codec::{CodecError, Head, Numbered, Reader, Unknown, pack};
use crate::command::Refusal;
use crate::ids::{ShardId, TenantId, UserId};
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

impl Numbered for NodeRequest {
    fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::Handover { rid, shard } => pack(32, &(rid, shard), out),
            Self::EndSession { rid, session, user, tenant, ticket, made_ms } => {
                pack(130, &(rid, session, user, tenant, ticket, made_ms), out)
            }
            Self::Unknown(unknown) => unknown.pack(out),
        }
    }

    fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            32 => {
                let (rid, shard) = fields.fields()?;
                Self::Handover { rid, shard }
            }
            130 => {
                let (rid, session, user, tenant, ticket, made_ms) = fields.fields()?;
                Self::EndSession { rid, session, user, tenant, ticket, made_ms }
            }
            _ => return Ok(None),
        }))
    }

    fn unknown(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

impl Numbered for NodeReply {
    fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::Done { rid, result } => pack(33, &(rid, result), out),
            Self::SessionEnded { rid, device } => pack(131, &(rid, device), out),
            Self::Unsupported { kind } => pack(UNSUPPORTED, kind, out),
            Self::Unknown(unknown) => unknown.pack(out),
        }
    }

    fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            33 => {
                let (rid, result) = fields.fields()?;
                Self::Done { rid, result }
            }
            131 => {
                let (rid, device) = fields.fields()?;
                Self::SessionEnded { rid, device }
            }
            UNSUPPORTED => Self::Unsupported { kind: fields.fields()? },
            _ => return Ok(None),
        }))
    }

    fn unknown(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}
