//! The frames of one service call, in both directions.

use bytes::Bytes;

use super::frame;
use crate::codec::{CodecError, Head, Numbered, Reader, Unknown, pack, pack_record};
use crate::command::Refusal;
use crate::service::CallHead;

/// The caller sends `Call` and the request chunks. The service sends `Reply` and one chunk, then
/// one more chunk for each `Next`. This keeps a slow reader from filling the flow-control window of
/// a link that also carries messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallFrame {
    /// Starts the request.
    Call(Box<CallHead>),
    /// Starts the response.
    Reply {
        /// The HTTP status code.
        status: u16,
        /// The HTTP response headers.
        headers: Vec<(String, String)>,
    },
    /// A chunk of a body.
    Chunk {
        /// The data, which may be empty.
        bytes: Bytes,
        /// Whether this is the last chunk.
        is_last: bool,
    },
    /// Requests the next chunk of the response.
    Next,
    /// Ends the call with an error, instead of a reply or a chunk.
    Refused(Refusal),
    /// A variant from a newer node.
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
