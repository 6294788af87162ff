//! One client's WebSocket. tungstenite handles reading: fragments, masks, UTF-8, size limits and
//! pongs. Writes bypass it and use buffers shared by all sockets, so that an event is not copied
//! for each recipient.
//!
//! The pongs and close echoes that tungstenite produces while reading are buffered and sent between
//! frames.

use std::io::{self, Read, Write};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio_tungstenite::tungstenite::error::{CapacityError, Error};
use tokio_tungstenite::tungstenite::protocol::{Message, Role, WebSocketConfig, WebSocketContext};
use wire::client::close;
use wire::limits;

use super::framing;
use crate::outbox::Close;

/// The read buffer is zeroed before every read and kept while idle, so it should be small.
const READ_BUFFER_BYTES: usize = 512;
/// The size of the stack buffer for one read system call.
const READ_BYTES: usize = 16 * 1024;
/// Maximum size of the buffered control frames. Reading pauses above it.
const CONTROL_BYTES_MAX: usize = 2 * 1024;
/// Maximum size of a message on the wire. The parser reads fragments in a loop, and empty ones would
/// never reach the size limit.
const WIRE_BYTES_MAX: usize = 2 * limits::FRAME_BYTES;
/// Fragment headers of this total size cost about as much as a rejected frame.
const OVERHEAD_BYTES_PER_FRAME: usize = 64;
/// The size of a masked frame header without an extended length.
const HEADER_BYTES: usize = 6;
/// Maximum number of bytes that are read and discarded after sending a close, so that a TCP reset
/// does not destroy the close frame.
const LINGER_BYTES: usize = 32 * 1024 * 1024;

pub(crate) struct Socket<S> {
    io: S,
    parser: WebSocketContext,
    /// Whether the parser cannot continue without more input.
    needs_input: bool,
    /// Unparsed input that arrived with the HTTP request or did not fit into the read buffer.
    unparsed: Bytes,
    /// Pongs and close echoes that have not been written yet.
    controls: Vec<u8>,
    /// The unwritten part of the current buffer.
    writing: Bytes,
    /// Whether a write has succeeded since the last [`Self::take_progress`].
    progressed: bool,
    /// Whether input has arrived since the last [`Self::take_received`].
    received: bool,
    /// The bytes given to the parser since the last message, without control frames.
    wire_bytes: usize,
    /// See [`Self::take_overhead`].
    overhead: usize,
}

/// The result of a read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Incoming {
    Text(tokio_tungstenite::tungstenite::Utf8Bytes),
    Binary(Bytes),
    /// A ping or a pong.
    Heartbeat,
    /// The client sent a close frame, which is echoed.
    Closed,
    /// The connection was lost.
    Disconnected,
    /// The client violated the protocol or a limit, and must be closed with this code.
    Violation(Close),
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// Wraps an upgraded stream. `unparsed` holds the bytes that were read past the HTTP request.
    pub(crate) fn new(io: S, unparsed: Bytes) -> Self {
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER_BYTES)
            .write_buffer_size(0)
            .max_write_buffer_size(CONTROL_BYTES_MAX)
            .max_message_size(Some(limits::FRAME_BYTES))
            .max_frame_size(Some(limits::FRAME_BYTES));
        // Even an empty slice would keep the request's whole buffer alive.
        let unparsed = if unparsed.is_empty() { Bytes::new() } else { unparsed };
        let parser = WebSocketContext::new(Role::Server, Some(config));
        Self {
            io,
            parser,
            needs_input: false,
            unparsed,
            controls: Vec::new(),
            writing: Bytes::new(),
            progressed: false,
            received: false,
            wire_bytes: 0,
            overhead: 0,
        }
    }

    /// Returns whether reading has stopped because the client does not read its pongs.
    pub(crate) fn is_read_blocked(&self) -> bool {
        self.controls.len() > CONTROL_BYTES_MAX
    }

    /// Reads one message. Also pending while too many control frames are buffered.
    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Incoming> {
        if self.is_read_blocked() {
            return Poll::Pending;
        }
        let Self { io, parser, unparsed, controls, received, wire_bytes, overhead, .. } = self;
        let mut parser_io = ParserIo { io, cx, unparsed, controls, received, wire_bytes };
        // Most wake-ups are for writing, and the parser would clear its buffer for each of them.
        if self.needs_input
            && let Err(error) = parser_io.read_input(&mut [])
        {
            let is_pending = error.kind() == io::ErrorKind::WouldBlock;
            return if is_pending { Poll::Pending } else { Poll::Ready(Incoming::Disconnected) };
        }
        self.needs_input = false;
        let message = parser.read(&mut parser_io);
        if let Ok(Message::Ping(payload) | Message::Pong(payload)) = &message {
            *parser_io.wire_bytes =
                parser_io.wire_bytes.saturating_sub(HEADER_BYTES + payload.len());
        }
        if let Ok(data @ (Message::Text(_) | Message::Binary(_))) = &message {
            // The parser reads ahead by up to one buffer.
            let expected = data.len() + 2 * READ_BUFFER_BYTES;
            *overhead = std::mem::take(parser_io.wire_bytes).saturating_sub(expected);
        }
        Poll::Ready(match message {
            Ok(Message::Text(text)) => Incoming::Text(text),
            Ok(Message::Binary(bytes)) => Incoming::Binary(bytes),
            Ok(Message::Ping(_)) => {
                // This only buffers the pong, so it never blocks.
                let _ = parser.flush(&mut parser_io);
                Incoming::Heartbeat
            }
            Ok(Message::Pong(_) | Message::Frame(_)) => Incoming::Heartbeat,
            Ok(Message::Close(_)) => {
                let _ = parser.flush(&mut parser_io);
                Incoming::Closed
            }
            Err(_) if *parser_io.wire_bytes > WIRE_BYTES_MAX => Incoming::Violation(FRAGMENTED),
            Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                self.needs_input = true;
                return Poll::Pending;
            }
            Err(error) => classify_error(&error),
        })
    }

    /// Writes the rest of the current buffer, the control frames, and then the buffers from `next`.
    /// Ready when everything is flushed.
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        mut next: impl FnMut() -> Option<Bytes>,
    ) -> Poll<io::Result<()>> {
        loop {
            if self.writing.is_empty() {
                self.writing = match (self.controls.is_empty(), &mut next) {
                    (false, _) => std::mem::take(&mut self.controls).into(),
                    (true, next) => match next() {
                        Some(bytes) => bytes,
                        // TLS may still have buffered data.
                        None => return Pin::new(&mut self.io).poll_flush(cx),
                    },
                };
            }
            let written = ready!(Pin::new(&mut self.io).poll_write(cx, &self.writing))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.progressed = true;
            self.writing.advance(written);
            if self.writing.is_empty() {
                // Release the shared buffer.
                self.writing = Bytes::new();
            }
        }
    }

    /// Sets the next buffer to one that `next` held back. Nothing may have been written in between.
    pub(crate) fn write_next(&mut self, bytes: Bytes) {
        debug_assert!(self.writing.is_empty());
        self.writing = bytes;
    }

    /// Returns whether a write has succeeded since the last call.
    pub(crate) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.progressed)
    }

    /// Returns whether input has arrived since the last call, even if it completed no message.
    pub(crate) fn take_received(&mut self) -> bool {
        std::mem::take(&mut self.received)
    }

    /// Returns the number of wasted frames that the fragments of the last message count as.
    pub(crate) fn take_overhead(&mut self) -> usize {
        std::mem::take(&mut self.overhead) / OVERHEAD_BYTES_PER_FRAME
    }

    /// Finishes the current write and sends a close frame: `close`, or else the buffered echo of the
    /// client's. The caller must apply a timeout.
    pub(crate) async fn close(&mut self, close: Option<Close>) -> io::Result<()> {
        let mut last = close.map(|close| framing::close(close.code, close.reason));
        std::future::poll_fn(|cx| self.poll_write(cx, || last.take())).await?;
        self.io.shutdown().await
    }

    /// Discards input until the client disconnects, and awaits `pace` with the size of each read.
    /// Dropping a socket with unread data would send a reset that could overtake the close frame.
    /// The caller must apply a timeout.
    pub(crate) async fn linger<F: Future>(&mut self, pace: impl Fn(usize) -> F) -> io::Result<()> {
        let mut scratch = vec![0; 8 * 1024];
        let mut remaining = LINGER_BYTES;
        while remaining > 0 {
            let len = self.io.read(&mut scratch).await?;
            if len == 0 {
                break;
            }
            remaining = remaining.saturating_sub(len);
            pace(len).await;
        }
        Ok(())
    }
}

const FRAGMENTED: Close = Close { code: close::POLICY, reason: "too many fragments" };

fn classify_error(error: &Error) -> Incoming {
    let closed = |code, reason| Incoming::Violation(Close { code, reason });
    match error {
        Error::Capacity(CapacityError::MessageTooLong { .. }) => {
            closed(close::TOO_LARGE, "the frame is too large")
        }
        Error::Utf8(_) => closed(close::NOT_UTF8, "text is not UTF-8"),
        Error::Io(_)
        | Error::ConnectionClosed
        | Error::AlreadyClosed
        | Error::Protocol(
            tokio_tungstenite::tungstenite::error::ProtocolError::ResetWithoutClosingHandshake,
        ) => Incoming::Disconnected,
        _ => closed(close::PROTOCOL, "WebSocket protocol error"),
    }
}

/// The blocking stream that tungstenite sees. Reads poll the socket, and writes go to the control
/// buffer.
struct ParserIo<'a, 'b, S> {
    io: &'a mut S,
    cx: &'a mut Context<'b>,
    unparsed: &'a mut Bytes,
    controls: &'a mut Vec<u8>,
    received: &'a mut bool,
    wire_bytes: &'a mut usize,
}

impl<S: AsyncRead + Unpin> Read for ParserIo<'_, '_, S> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if *self.wire_bytes > WIRE_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let len = self.read_input(buf)?;
        *self.wire_bytes += len;
        Ok(len)
    }
}

impl<S: AsyncRead + Unpin> ParserIo<'_, '_, S> {
    fn read_input(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if !self.unparsed.is_empty() {
            let n = self.unparsed.len().min(buf.len());
            self.unparsed.copy_to_slice(&mut buf[..n]);
            if self.unparsed.is_empty() {
                *self.unparsed = Bytes::new();
            }
            return Ok(n);
        }
        let mut stack = [const { MaybeUninit::uninit() }; READ_BYTES];
        let mut read = ReadBuf::uninit(&mut stack);
        match Pin::new(&mut *self.io).poll_read(self.cx, &mut read) {
            Poll::Ready(result) => result?,
            Poll::Pending => return Err(io::ErrorKind::WouldBlock.into()),
        }
        *self.received |= !read.filled().is_empty();
        let (head, rest) = read.filled().split_at(read.filled().len().min(buf.len()));
        buf[..head.len()].copy_from_slice(head);
        *self.unparsed = Bytes::copy_from_slice(rest);
        Ok(head.len())
    }
}

impl<S> Write for ParserIo<'_, '_, S> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.controls.extend_from_slice(buf);
        Ok(buf.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{BufStream, duplex};

    use super::*;

    #[tokio::test]
    async fn a_write_is_not_ready_until_the_inner_stream_is_flushed() {
        let (server, mut client) = duplex(64);
        let mut socket = Socket::new(BufStream::new(server), Bytes::new());
        let frame = Bytes::from(vec![7; 100]);
        let mut frames = Some(frame.clone());
        let mut waker = Context::from_waker(std::task::Waker::noop());
        assert!(socket.poll_write(&mut waker, || frames.take()).is_pending(), "64 of 100 fit");
        let mut read = vec![0; 64];
        client.read_exact(&mut read).await.unwrap();
        assert!(socket.poll_write(&mut waker, || None).is_ready());
        read.resize(100, 0);
        client.read_exact(&mut read[64..]).await.unwrap();
        assert_eq!(read, frame);
    }
}
