//! Length-prefixed framing for a byte stream: a four-byte big-endian length, followed by that many
//! bytes. Performs no I/O.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Size of the length prefix, in bytes.
const PREFIX: usize = 4;
/// Frames up to this size are copied into a shared buffer. Larger frames are sent without copying.
const COPIED_BYTES_MAX: usize = 4 * 1024;
/// Allocation size of the buffer for small frames.
const TAIL_BYTES: usize = 16 * 1024;

/// A buffer of encoded frames waiting to be written.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// Completed chunks, oldest first.
    chunks: VecDeque<Bytes>,
    /// The buffer that collects length prefixes and small frames.
    tail: BytesMut,
    buffered: usize,
}

impl Outbox {
    /// Appends a frame. The caller must have checked its length.
    pub(crate) fn push(&mut self, frame: Bytes) {
        let length = u32::try_from(frame.len()).expect("frames are limited far below 4 GiB");
        let small = frame.len() <= COPIED_BYTES_MAX;
        let needed = PREFIX + if small { frame.len() } else { 0 };
        if self.tail.capacity() - self.tail.len() < needed {
            self.seal();
            self.tail = BytesMut::with_capacity(TAIL_BYTES);
        }
        self.tail.put_u32(length);
        self.buffered += PREFIX + frame.len();
        if small {
            self.tail.put_slice(&frame);
        } else {
            self.seal();
            self.chunks.push_back(frame);
        }
    }

    /// Returns the number of buffered bytes.
    pub(crate) fn buffered(&self) -> usize {
        self.buffered
    }

    /// Returns all buffered chunks in order, for a vectored write. Report the result with
    /// [`Outbox::written`].
    pub(crate) fn chunks(&mut self) -> &mut [Bytes] {
        self.seal();
        self.chunks.make_contiguous()
    }

    /// Records that `chunks` whole chunks and `bytes` bytes in total were written. The transport
    /// must already have advanced a partially written chunk.
    pub(crate) fn written(&mut self, chunks: usize, bytes: usize) {
        self.chunks.drain(..chunks);
        self.buffered -= bytes;
    }

    fn seal(&mut self) {
        if !self.tail.is_empty() {
            self.chunks.push_back(self.tail.split().freeze());
        }
    }
}

/// A buffer that reassembles frames from received chunks.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    chunks: VecDeque<Bytes>,
    buffered: usize,
}

/// A length prefix exceeds the limit. The rest of the stream cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TooLarge(pub(crate) usize);

impl Inbox {
    /// Appends the next bytes of the stream.
    pub(crate) fn put(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.buffered += chunk.len();
            self.chunks.push_back(chunk);
        }
    }

    /// Returns whether no bytes are buffered.
    pub(crate) fn is_empty(&self) -> bool {
        self.buffered == 0
    }

    /// Returns the next complete frame, if any.
    pub(crate) fn next(&mut self, limit: usize) -> Result<Option<Bytes>, TooLarge> {
        let Some(length) = self.length() else { return Ok(None) };
        if length > limit {
            return Err(TooLarge(length));
        }
        if self.buffered < PREFIX + length {
            return Ok(None);
        }
        self.take(PREFIX);
        Ok(Some(self.take(length)))
    }

    /// Removes and returns all buffered bytes, for callers that continue without framing.
    pub(crate) fn take_all(&mut self) -> Bytes {
        self.take(self.buffered)
    }

    fn length(&self) -> Option<usize> {
        if self.buffered < PREFIX {
            return None;
        }
        let mut prefix = [0; PREFIX];
        let bytes = self.chunks.iter().flat_map(|chunk| chunk.iter());
        prefix.iter_mut().zip(bytes).for_each(|(to, from)| *to = *from);
        Some(u32::from_be_bytes(prefix) as usize)
    }

    /// Removes `count` bytes, which must be buffered. Does not copy if they are all in one chunk.
    fn take(&mut self, count: usize) -> Bytes {
        self.buffered -= count;
        let taken = match self.chunks.front_mut() {
            Some(first) if first.len() >= count => first.split_to(count),
            _ => {
                let mut whole = BytesMut::with_capacity(count);
                while whole.len() < count {
                    let first = self.chunks.front_mut().expect("enough bytes are buffered");
                    let part = first.len().min(count - whole.len());
                    whole.put_slice(&first[..part]);
                    first.advance(part);
                    if first.is_empty() {
                        self.chunks.pop_front();
                    }
                }
                whole.freeze()
            }
        };
        if self.chunks.front().is_some_and(Bytes::is_empty) {
            self.chunks.pop_front();
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIMIT: usize = 64 * 1024;

    /// Drains `outbox` into `out` in writes of at most `step` bytes, as a transport would.
    fn drain(outbox: &mut Outbox, step: usize, out: &mut Vec<u8>) {
        while outbox.buffered() > 0 {
            let mut room = step;
            let (mut whole, mut bytes) = (0, 0);
            for chunk in outbox.chunks() {
                let part = chunk.len().min(room);
                out.extend_from_slice(&chunk.split_to(part));
                (room, bytes) = (room - part, bytes + part);
                if !chunk.is_empty() {
                    break;
                }
                whole += 1;
            }
            outbox.written(whole, bytes);
        }
    }

    proptest! {
        #[test]
        fn frames_round_trip_with_any_chunking_of_the_stream(
            sizes in proptest::collection::vec(
                prop_oneof![0usize..300, 4000usize..5000, 0usize..40_000],
                0..20,
            ),
            write in 1usize..50_000, read in 1usize..3_000, flush_every in 1usize..5,
        ) {
            let frame = |(n, len): (usize, &usize)| Bytes::from(vec![n as u8; *len]);
            let frames: Vec<Bytes> = sizes.iter().enumerate().map(frame).collect();
            let (mut outbox, mut stream) = (Outbox::default(), Vec::new());
            for (n, frame) in frames.iter().enumerate() {
                outbox.push(frame.clone());
                if n % flush_every == 0 {
                    drain(&mut outbox, write, &mut stream);
                }
            }
            drain(&mut outbox, write, &mut stream);
            let (mut inbox, mut got) = (Inbox::default(), Vec::new());
            for part in stream.chunks(read) {
                inbox.put(Bytes::copy_from_slice(part));
                while let Some(frame) = inbox.next(LIMIT).unwrap() {
                    got.push(frame);
                }
            }
            prop_assert!(inbox.is_empty() && inbox.chunks.is_empty());
            prop_assert_eq!(got, frames);
        }

        #[test]
        fn arbitrary_input_yields_frames_or_a_size_error_and_never_panics(chunks: Vec<Vec<u8>>) {
            let mut inbox = Inbox::default();
            for chunk in chunks {
                inbox.put(chunk.into());
                while let Ok(Some(frame)) = inbox.next(LIMIT) {
                    prop_assert!(frame.len() <= LIMIT);
                }
            }
        }
    }

    #[test]
    fn an_oversized_length_is_rejected_before_the_payload_arrives() {
        let mut inbox = Inbox::default();
        inbox.put(Bytes::from_static(&[0, 1, 0]));
        assert_eq!(inbox.next(LIMIT), Ok(None));
        inbox.put(Bytes::from_static(&[1]));
        assert_eq!(inbox.next(LIMIT), Err(TooLarge(LIMIT + 1)));
    }
}
