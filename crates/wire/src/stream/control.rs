//! What nodes ask of each other that concerns no conversation.

use super::{UNSUPPORTED, frame};
use crate::codec::{CodecError, Head, Numbered, Reader, Unknown, pack};
use crate::command::Refusal;
use crate::ids::{ShardId, TenantId, UserId};
use crate::presence::DevicePresence;

/// A request of one node to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeRequest {
    /// From core to core: I am giving this shard up, it is yours to claim.
    Handover {
        /// Named by the reply; unique on the stream.
        rid: u64,
        /// The shard.
        shard: ShardId,
    },
    /// From edge to edge: the user of this session goes on at mine. It is asked of the edge that
    /// has made the session's ticket, which says whether the ticket is used for the first time.
    EndSession {
        /// As above.
        rid: u64,
        /// Of the session, at its edge.
        session: u64,
        /// Its user.
        user: UserId,
        /// Their tenant.
        tenant: TenantId,
        /// The number of the ticket, which no other has.
        ticket: u128,
        /// When it was made, milliseconds since 1970.
        made_ms: u64,
    },
    /// A request of a newer node.
    Unknown(Unknown),
}

/// The answer to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeReply {
    /// What became of a request.
    Done {
        /// The request's number.
        rid: u64,
        /// Done, or why not.
        result: Result<(), Refusal>,
    },
    /// To [`NodeRequest::EndSession`]: the ticket was good.
    SessionEnded {
        /// The request's number.
        rid: u64,
        /// What the device had set.
        device: DevicePresence,
    },
    /// The request was of a kind that this node does not know.
    Unsupported {
        /// That kind.
        kind: u16,
    },
    /// An answer of a newer node.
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
