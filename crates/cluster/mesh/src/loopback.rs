//! The in-memory transport for channels from a node to itself: one bounded byte queue per
//! direction, with the same finish, reset and stop semantics as a QUIC stream.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quinn::VarInt;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::codes;
use crate::transport::STREAM_WINDOW_BYTES;

/// Maximum number of bytes in flight per direction, the same as on a link.
const WINDOW_BYTES: usize = STREAM_WINDOW_BYTES as usize;
/// Maximum number of chunks in flight per direction, since each chunk has its own memory overhead.
const CHUNKS_MAX: usize = 4096;

/// The state of one direction, shared by its two ends.
struct Pipe {
    state: Mutex<State>,
    /// Notified when data is available or the stream has ended.
    readable: Notify,
    /// Notified when there is room or the reader has stopped.
    writable: Notify,
    /// Cancelled when the mesh stops, which breaks the lane like a lost link.
    stop: CancellationToken,
}

#[derive(Default)]
struct State {
    chunks: VecDeque<Bytes>,
    bytes: usize,
    /// Set once by the writer.
    end: Option<End>,
    /// Set when the reader stops reading.
    stopped: Option<VarInt>,
}

#[derive(Clone, Copy)]
enum End {
    Finished,
    Reset(VarInt),
}

/// The writing end of one direction. Dropping it finishes the stream after the data already
/// written.
pub(crate) struct WriteEnd(Arc<Pipe>);

/// The reading end of one direction. Dropping it makes further writes fail.
pub(crate) struct ReadEnd(Arc<Pipe>);

/// Creates one direction of a loopback channel, which works until `stop` is cancelled.
pub(crate) fn pipe(stop: CancellationToken) -> (WriteEnd, ReadEnd) {
    let pipe = Arc::new(Pipe {
        state: Mutex::default(),
        readable: Notify::new(),
        writable: Notify::new(),
        stop,
    });
    (WriteEnd(pipe.clone()), ReadEnd(pipe))
}

impl WriteEnd {
    /// Writes as much as fits, but at least one byte, and advances `chunks` accordingly. Returns
    /// the number of whole chunks and bytes written. Cancel safe: it only waits before writing
    /// anything.
    pub(crate) async fn write(&self, chunks: &mut [Bytes]) -> Result<(usize, usize), String> {
        loop {
            if let Some(taken) = self.try_write(chunks)? {
                return Ok(taken);
            }
            tokio::select! {
                () = self.0.stop.cancelled() => {}
                () = self.0.writable.notified() => {}
            }
        }
    }

    fn try_write(&self, chunks: &mut [Bytes]) -> Result<Option<(usize, usize)>, String> {
        let mut state = self.0.state.lock();
        if let Some(code) = state.stopped {
            return Err(format!("the peer stopped reading: {}", codes::name(code)));
        }
        if self.0.stop.is_cancelled() {
            return Err("the mesh has stopped".to_owned());
        }
        let before = state.bytes;
        let mut whole = 0;
        for chunk in chunks {
            let room = WINDOW_BYTES - state.bytes;
            if state.chunks.len() == CHUNKS_MAX || room == 0 {
                break;
            }
            let part = chunk.split_to(chunk.len().min(room));
            state.bytes += part.len();
            state.chunks.push_back(part);
            if !chunk.is_empty() {
                break;
            }
            whole += 1;
        }
        let bytes = state.bytes - before;
        drop(state);
        if bytes == 0 {
            return Ok(None);
        }
        self.0.readable.notify_one();
        Ok(Some((whole, bytes)))
    }

    /// Finishes the stream. The reader still receives all data written so far.
    pub(crate) fn finish(&self) {
        self.0.state.lock().end.get_or_insert(End::Finished);
        self.0.readable.notify_one();
    }

    /// Resets the stream. Buffered data is lost, and the reader receives an error.
    pub(crate) fn reset(&self, code: VarInt) {
        let mut state = self.0.state.lock();
        if state.end.is_none() {
            *state = State { end: Some(End::Reset(code)), ..State::default() };
        }
        drop(state);
        self.0.readable.notify_one();
    }
}

impl Drop for WriteEnd {
    fn drop(&mut self) {
        self.finish();
    }
}

impl ReadEnd {
    /// Waits for data and returns all buffered chunks, or `None` at the end of the stream. Cancel
    /// safe.
    pub(crate) async fn read(&self) -> Result<Option<VecDeque<Bytes>>, String> {
        loop {
            {
                let mut state = self.0.state.lock();
                if !state.chunks.is_empty() {
                    state.bytes = 0;
                    let chunks = std::mem::take(&mut state.chunks);
                    self.0.writable.notify_one();
                    return Ok(Some(chunks));
                }
                match state.end {
                    Some(End::Finished) => return Ok(None),
                    Some(End::Reset(code)) => {
                        return Err(format!("reset by the peer: {}", codes::name(code)));
                    }
                    None if self.0.stop.is_cancelled() => {
                        return Err("the mesh has stopped".to_owned());
                    }
                    None => {}
                }
            }
            tokio::select! {
                () = self.0.stop.cancelled() => {}
                () = self.0.readable.notified() => {}
            }
        }
    }

    /// Stops reading. Buffered data is lost, and the writer receives `code` as an error.
    pub(crate) fn stop(&self, code: VarInt) {
        let mut state = self.0.state.lock();
        state.stopped.get_or_insert(code);
        state.chunks.clear();
        state.bytes = 0;
        drop(state);
        self.0.writable.notify_one();
    }
}

impl Drop for ReadEnd {
    fn drop(&mut self) {
        self.stop(codes::ABORTED);
    }
}
