//! A client frame that is encoded once for all recipients and transports.

use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use conversation::visibility::Sight;
use serde::Serialize;
use wire::client::Envelope;

use super::memory::Memory;

/// Space reserved before the JSON for the longest unmasked WebSocket frame header.
const HEADROOM_BYTES: usize = 10;
/// The first byte of a text frame: FIN and the opcode.
const TEXT: u8 = 0x81;

/// JSON preceded by a WebSocket frame header. Most clients use WebSocket, and the shared buffer can
/// be written to each of them without a copy. Other transports skip the header.
#[derive(Clone)]
pub(crate) struct Encoded {
    bytes: Bytes,
    /// Set if the content can be retracted while the frame waits.
    source: Option<(Arc<dyn Source>, Sight)>,
    /// The change that has since removed the recipient from the conversation.
    left_ver: Option<NonZeroU64>,
}

/// The change from which a frame was encoded.
pub(crate) trait Source: Send + Sync {
    /// Returns the frame to send instead, if the content has been retracted.
    fn replacement(&self, sight: Sight, left_ver: Option<NonZeroU64>) -> Option<Encoded>;

    fn ver(&self) -> u64;
}

impl Encoded {
    pub(crate) fn new<P: Serialize>(envelope: &Envelope<P>) -> Self {
        let (frame, start) = frame(envelope);
        Self { bytes: Bytes::from(frame).slice(start..), source: None, left_ver: None }
    }

    /// Encodes an event that may be queued in many outboxes, and charges it to `memory`.
    pub(crate) fn event<P: Serialize>(envelope: &Envelope<P>, memory: &Arc<Memory>) -> Self {
        let (frame, start) = frame(envelope);
        Self { bytes: memory.track(frame).slice(start..), source: None, left_ver: None }
    }

    pub(crate) fn with_source(self, source: Arc<dyn Source>, sight: Sight) -> Self {
        Self { source: Some((source, sight)), ..self }
    }

    /// Keeps text that is written after the recipient's removal at `ver` out of an earlier frame.
    pub(crate) fn mark_left(&mut self, ver: u64) {
        if self.source.as_ref().is_some_and(|(source, _)| source.ver() < ver) {
            self.left_ver = self.left_ver.or(NonZeroU64::new(ver));
        }
    }

    /// Reverses [`Self::mark_left`] for a removal before `ver`.
    pub(crate) fn mark_rejoined(&mut self, ver: u64) {
        self.left_ver.take_if(|left| left.get() < ver);
    }

    /// Returns the frame without any content that has been retracted since it was encoded.
    pub(crate) fn current(mut self) -> Self {
        if let Some((source, sight)) = &self.source
            && let Some(replacement) = source.replacement(*sight, self.left_ver)
        {
            self.bytes = replacement.bytes;
        }
        self
    }

    /// Returns the size that counts against an outbox's bound.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the WebSocket text frame.
    pub(crate) fn websocket(self) -> Bytes {
        self.bytes
    }

    /// Returns the JSON without the frame header.
    pub(crate) fn json(&self) -> Bytes {
        self.bytes.slice(header_len(&self.bytes)..)
    }
}

/// Returns the buffer and the offset at which the frame starts.
fn frame<P: Serialize>(envelope: &Envelope<P>) -> (Vec<u8>, usize) {
    let mut out = Vec::with_capacity(384);
    out.resize(HEADROOM_BYTES, 0);
    serde_json::to_writer(&mut out, envelope).expect("plain data in memory always serializes");
    let start = write_header(&mut out);
    (out, start)
}

/// Builds a WebSocket frame with another first byte than that of a text frame.
pub(crate) fn websocket_frame(first_byte: u8, payload: &[u8]) -> Bytes {
    let mut out = [&[0; HEADROOM_BYTES], payload].concat();
    let start = write_header(&mut out);
    out[start] = first_byte;
    Bytes::from(out).slice(start..)
}

/// Writes a text frame header directly before the payload, which starts at [`HEADROOM_BYTES`].
/// Returns the offset of the header.
fn write_header(out: &mut [u8]) -> usize {
    let len = out.len() - HEADROOM_BYTES;
    let (start, len_byte) = match (u8::try_from(len), u16::try_from(len)) {
        (Ok(byte @ 0..=125), _) => (8, byte),
        (_, Ok(word)) => {
            out[8..10].copy_from_slice(&word.to_be_bytes());
            (6, 126)
        }
        _ => {
            out[2..10].copy_from_slice(&(len as u64).to_be_bytes());
            (0, 127)
        }
    };
    out[start] = TEXT;
    out[start + 1] = len_byte;
    start
}

/// Returns the length of a frame's header.
fn header_len(frame: &[u8]) -> usize {
    match frame.get(1) {
        Some(127) => 10,
        Some(126) => 4,
        Some(_) | None => 2,
    }
}

#[cfg(test)]
impl Encoded {
    /// Creates a dummy frame of `len` bytes.
    pub(super) fn dummy(byte: u8, len: usize) -> Self {
        Self { bytes: Bytes::from(vec![byte; len]), source: None, left_ver: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fifth;

    impl Source for Fifth {
        fn replacement(&self, _: Sight, left_ver: Option<NonZeroU64>) -> Option<Encoded> {
            left_ver.map(|_| Encoded::dummy(0, 2))
        }

        fn ver(&self) -> u64 {
            5
        }
    }

    #[test]
    fn a_frame_is_limited_by_a_later_removal_until_the_next_join() {
        for (left, joined, len) in [(4, 1, 1), (6, 1, 2), (6, 7, 1)] {
            let mut frame = Encoded::dummy(0, 1).with_source(Arc::new(Fifth), Sight::Whole);
            frame.mark_left(left);
            frame.mark_rejoined(joined);
            assert_eq!(frame.current().len(), len);
        }
    }

    #[test]
    fn the_header_follows_the_rfc_for_every_length() {
        for (len, header) in
            [(1usize, 2usize), (60, 2), (126, 4), (65_535, 4), (65_536, 10), (70_000, 10)]
        {
            let mut out = vec![b'x'; HEADROOM_BYTES + len];
            let start = write_header(&mut out);
            assert_eq!(HEADROOM_BYTES - start, header, "{len}");
            let encoded_len = match out[start + 1] {
                126 => u64::from(u16::from_be_bytes([out[8], out[9]])),
                127 => u64::from_be_bytes(out[2..10].try_into().unwrap()),
                byte => u64::from(byte),
            };
            assert_eq!(encoded_len, len as u64);
            assert_eq!(header_len(&out[start..]), header);
        }
    }

    #[test]
    fn every_transport_gets_the_same_json() {
        for len in [1, 200, 70_000] {
            let body = "x".repeat(len);
            let envelope = Envelope {
                id: None,
                kind: "test".into(),
                conversation_id: None,
                client_msg_id: None,
                re: None,
                payload: body.clone(),
            };
            let encoded = Encoded::new(&envelope);
            let json: serde_json::Value = serde_json::from_slice(&encoded.json()).unwrap();
            assert_eq!(json["payload"], body);
            assert!(encoded.clone().websocket().ends_with(&encoded.json()));
        }
    }
}
