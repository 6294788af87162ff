//! WebSocket control frames (RFC 6455, section 5.2) and write batching.

use bytes::{Bytes, BytesMut};

use crate::outbox::encoded;

const BINARY: u8 = 0x82;
const CLOSE: u8 = 0x88;
/// Maximum size of a close reason. A control frame carries 125 bytes, of which the code takes 2.
const REASON_BYTES_MAX: usize = 123;

/// A ping without payload.
pub(super) const PING: Bytes = Bytes::from_static(&[0x89, 0]);

/// Builds a binary frame.
pub(crate) fn binary(payload: &[u8]) -> Bytes {
    encoded::websocket_frame(BINARY, payload)
}

/// Builds a close frame.
pub(super) fn close(code: u16, reason: &str) -> Bytes {
    let len = (0..=reason.len().min(REASON_BYTES_MAX))
        .rev()
        .find(|index| reason.is_char_boundary(*index))
        .unwrap_or(0);
    let mut out = Vec::with_capacity(4 + len);
    out.extend_from_slice(&[CLOSE, u8::try_from(2 + len).expect("at most 125")]);
    out.extend_from_slice(&code.to_be_bytes());
    out.extend_from_slice(&reason.as_bytes()[..len]);
    out.into()
}

/// The frames of one write. A single frame is not copied; several are concatenated.
#[derive(Default)]
pub(super) struct Batch {
    first: Option<Bytes>,
    joined: BytesMut,
}

impl Batch {
    pub(super) fn add(&mut self, frame: Bytes) {
        let Some(first) = &self.first else {
            self.first = Some(frame);
            return;
        };
        if self.joined.is_empty() {
            self.joined.reserve((first.len() + frame.len()).max(1024));
            self.joined.extend_from_slice(first);
        }
        self.joined.extend_from_slice(&frame);
    }

    pub(super) fn finish(self) -> Option<Bytes> {
        if self.joined.is_empty() { self.first } else { Some(self.joined.freeze()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_close_reason_is_truncated_at_a_character_boundary() {
        let frame = close(1009, &"é".repeat(100));
        assert_eq!(frame[1], 2 + 122);
        assert!(std::str::from_utf8(&frame[4..]).is_ok());
        assert_eq!(u16::from_be_bytes([frame[2], frame[3]]), 1009);
    }

    #[test]
    fn a_single_frame_is_not_copied_and_several_are_joined() {
        let frame = Bytes::from_static(b"one");
        let mut batch = Batch::default();
        batch.add(frame.clone());
        assert_eq!(batch.finish().unwrap().as_ptr(), frame.as_ptr());
        let mut batch = Batch::default();
        for part in ["one", "two", "three"] {
            batch.add(Bytes::from_static(part.as_bytes()));
        }
        assert_eq!(&batch.finish().unwrap()[..], b"onetwothree");
        assert!(Batch::default().finish().is_none());
    }
}
