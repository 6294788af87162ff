//! The frames of one call to a service, in both directions.

use bytes::Bytes;

use super::frame;
use crate::codec::{CodecError, Head, Numbered, Reader, Unknown, pack, pack_record};
use crate::command::Refusal;
use crate::service::CallHead;

/// The caller sends `Call` and its chunks. The service sends `Reply` and one chunk, then a chunk for
/// each `Next`. So a slow reader leaves nothing in the window of a link that messages share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallFrame {
    /// Begins the request.
    Call(Box<CallHead>),
    /// Begins the reply.
    Reply {
        /// Of HTTP.
        status: u16,
        /// Of HTTP.
        headers: Vec<(String, String)>,
    },
    /// A part of a body.
    Chunk {
        /// May be empty.
        bytes: Bytes,
        /// The body is complete with it.
        is_last: bool,
    },
    /// Asks for the next chunk of the reply.
    Next,
    /// Ends the call, in place of the reply or of a chunk.
    Refused(Refusal),
    /// Of a newer node.
    Unknown(Unknown),
}

frame!(CallFrame);

impl Numbered for CallFrame {
    fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::Call(head) => pack_record(1, &**head, out),
            Self::Reply { status, headers } => pack(2, &(status, headers), out),
            Self::Chunk { bytes, is_last } => pack(3, &(bytes, is_last), out),
            Self::Next => pack(4, &(), out),
            Self::Refused(refusal) => pack_record(5, refusal, out),
            Self::Unknown(unknown) => unknown.pack(out),
        }
    }

    fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            1 => Self::Call(Box::new(fields.record()?)),
            2 => {
                let (status, headers) = fields.fields()?;
                Self::Reply { status, headers }
            }
            3 => {
                let (bytes, is_last) = fields.fields()?;
                Self::Chunk { bytes, is_last }
            }
            4 => Self::Next,
            5 => Self::Refused(fields.record()?),
            _ => return Ok(None),
        }))
    }

    fn unknown(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}
