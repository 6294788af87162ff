//! Builds the responses, errors and notices for one client, independent of the transport.

use serde::Serialize;
use wire::client::Envelope;
use wire::client::event::ErrorPayload;
use wire::command::Refusal;

use super::encoded::Encoded;

/// The fields of a client frame that its response repeats.
#[derive(Clone, Debug, Default)]
pub(crate) struct Echo {
    /// The frame's `id`.
    pub(crate) re: Option<String>,
    pub(crate) conversation_id: Option<String>,
    pub(crate) client_msg_id: Option<String>,
}

/// Builds the response to a client frame.
pub(crate) fn response<P: Serialize>(kind: &str, echo: Echo, payload: P) -> Encoded {
    let Echo { re, conversation_id, client_msg_id } = echo;
    Encoded::new(&Envelope {
        id: Some(next_id()),
        kind: kind.into(),
        conversation_id,
        client_msg_id,
        re,
        payload,
    })
}

/// Builds an unsolicited frame.
pub(crate) fn notice<P: Serialize>(
    kind: &str,
    conversation_id: Option<String>,
    payload: P,
) -> Encoded {
    response(kind, Echo { conversation_id, ..Echo::default() }, payload)
}

/// Builds an `error` frame.
pub(crate) fn error(echo: Echo, refusal: Refusal) -> Encoded {
    let Refusal { code, message, retry_after_ms } = refusal;
    response("error", echo, ErrorPayload { code, message, retry_after_ms })
}

/// Generates the ID of a frame that is not a change. IDs are random because a counter would be
/// shared by all edges of a process, and concurrent simulator runs would not be reproducible.
fn next_id() -> String {
    format!("e{:x}", rand::random::<u64>())
}
