//! A stream of frames between two mutually authenticated nodes, or between two components of one
//! node.
//!
//! The transport provides flow control: if the receiver stops reading, the sender waits. At most
//! [`crate::STREAM_WINDOW_BYTES`] are then in flight, with [`FEED_BYTES_MAX`] buffered in the
//! sender and one frame in the receiver.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::OptionFuture;
use quinn::{ReadError, RecvStream, SendStream, VarInt, WriteError};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio_rustls::TlsStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use wire::NodeId;
use wire::limits::MESH_FRAME_BYTES;

use crate::codes;
use crate::error::{RecvError, SendError};
use crate::frames::{Inbox, Outbox, TooLarge};
use crate::link::LinkGuard;
use crate::loopback::{self, ReadEnd, WriteEnd};
use crate::raw_stream::{Pipe, RawStream};

/// Number of buffered bytes at which a sender flushes automatically.
pub const FEED_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of chunks per read from a stream.
const READ_CHUNKS_MAX: usize = 32;
/// Timeout for shutting down the TLS session of a relayed channel.
const TLS_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// An end-to-end TLS session inside a relayed stream.
pub(crate) type Tunnel = TlsStream<Pipe>;

/// A bidirectional stream of frames to one authenticated peer.
#[derive(Debug)]
pub struct Channel {
    sender: Sender,
    receiver: Receiver,
}

impl Channel {
    pub(crate) fn direct(
        peer: NodeId,
        send: SendStream,
        recv: RecvStream,
        link: Option<LinkGuard>,
    ) -> Self {
        let shared = Shared { peer, relay: None, _guard: ShutdownGuard::Link(link) };
        Self::new(shared, Writer::Quic(send), Reader::Quic(recv))
    }

    pub(crate) fn relayed(peer: NodeId, tunnel: Tunnel, link: LinkGuard) -> Self {
        let relay = Some(link.peer().clone());
        let shared = Shared { peer, relay, _guard: ShutdownGuard::Link(Some(link)) };
        let (read, write) = tokio::io::split(tunnel);
        Self::new(shared, Writer::Tls(write), Reader::Tls(read, BytesMut::new()))
    }

    /// Creates both ends of a channel within this node. Each end holds a token of `open`, which
    /// shutdown waits for. Cancelling `stop` breaks the channel like a lost link.
    pub(crate) fn loopback(
        node: &NodeId,
        open: &TaskTracker,
        stop: &CancellationToken,
    ) -> (Self, Self) {
        let (a_write, b_read) = loopback::pipe(stop.clone());
        let (b_write, a_read) = loopback::pipe(stop.clone());
        let end = |write, read| {
            let guard = ShutdownGuard::Loopback(open.token());
            let shared = Shared { peer: node.clone(), relay: None, _guard: guard };
            Self::new(shared, Writer::Loopback(write), Reader::Loopback(read))
        };
        (end(a_write, a_read), end(b_write, b_read))
    }

    fn new(shared: Shared, writer: Writer, reader: Reader) -> Self {
        let (shared, outbox) = (Arc::new(shared), Outbox::default());
        Self {
            sender: Sender { shared: shared.clone(), writer: Some(writer), outbox, rerouted: None },
            receiver: Receiver { shared, reader, inbox: Inbox::default(), rerouted: None },
        }
    }

    /// Makes the channel break when the token is cancelled.
    pub(crate) fn until(mut self, rerouted: Option<CancellationToken>) -> Self {
        self.sender.rerouted.clone_from(&rerouted);
        self.receiver.rerouted = rerouted.map(|token| Box::pin(token.cancelled_owned()));
        self
    }

    /// Returns the peer's id, which its certificate authenticates even on a relayed channel.
    #[must_use]
    pub fn peer(&self) -> &NodeId {
        &self.sender.shared.peer
    }

    /// Returns whether the channel is relayed through a third region.
    #[must_use]
    pub fn is_relayed(&self) -> bool {
        self.relay().is_some()
    }

    /// Returns the relay node, if any. The relay sees only ciphertext.
    #[must_use]
    pub fn relay(&self) -> Option<&NodeId> {
        self.sender.shared.relay.as_ref()
    }

    /// Splits the channel into halves that separate tasks can use.
    #[must_use]
    pub fn split(self) -> (Sender, Receiver) {
        (self.sender, self.receiver)
    }

    /// Calls [`Sender::send`] without splitting the channel, for request/response exchanges.
    ///
    /// # Errors
    /// See [`SendError`].
    pub async fn send(&mut self, frame: Bytes) -> Result<(), SendError> {
        self.sender.send(frame).await
    }

    /// Calls [`Receiver::recv`] without splitting the channel, for request/response exchanges.
    ///
    /// # Errors
    /// See [`RecvError`].
    pub async fn recv(&mut self) -> Result<Option<Bytes>, RecvError> {
        self.receiver.recv().await
    }

    pub(crate) fn halves(&mut self) -> (&mut Sender, &mut Receiver) {
        (&mut self.sender, &mut self.receiver)
    }

    /// Returns the underlying QUIC stream, to relay it or to run end-to-end TLS over it.
    pub(crate) fn into_raw(mut self) -> Option<RawStream> {
        let buffered = self.receiver.inbox.take_all();
        match (self.sender.writer.take(), self.receiver.reader) {
            (Some(Writer::Quic(send)), Reader::Quic(recv)) => {
                Some(RawStream { send, recv, buffered })
            }
            _ => None,
        }
    }

    /// Aborts both directions immediately with the given error code.
    pub(crate) fn refuse(mut self, code: VarInt) {
        self.sender.reset_with(code);
        self.receiver.stop_with(code);
    }
}

/// State shared by both halves.
#[derive(Debug)]
struct Shared {
    peer: NodeId,
    relay: Option<NodeId>,
    _guard: ShutdownGuard,
}

/// Delays a graceful shutdown while the channel is in use.
#[derive(Debug)]
enum ShutdownGuard {
    /// Also prevents a superseded link from being closed.
    Link(#[expect(dead_code, reason = "held until dropped")] Option<LinkGuard>),
    Loopback(#[expect(dead_code, reason = "held until dropped")] TaskTrackerToken),
}

enum Writer {
    Quic(SendStream),
    Tls(WriteHalf<Tunnel>),
    Loopback(WriteEnd),
}

/// The sending half of a channel.
///
/// Dropping it finishes the stream: the peer receives all flushed frames, then `None`. Frames that
/// were fed but not flushed are lost.
pub struct Sender {
    shared: Arc<Shared>,
    /// `None` once the stream has been reset or passed to [`Sender::end`].
    writer: Option<Writer>,
    outbox: Outbox,
    rerouted: Option<CancellationToken>,
}

impl Sender {
    /// Returns the peer's id.
    #[must_use]
    pub fn peer(&self) -> &NodeId {
        &self.shared.peer
    }

    /// Buffers one frame for the next [`Sender::flush`]. Flushes immediately once
    /// [`FEED_BYTES_MAX`] bytes are buffered, which waits if the peer is not reading. Cancel safe:
    /// the frame is buffered exactly once, on the first poll.
    ///
    /// # Errors
    /// On [`SendError::TooLarge`], the frame is not buffered and the channel stays open. On
    /// [`SendError::Broken`], the channel is closed.
    pub async fn feed(&mut self, frame: Bytes) -> Result<(), SendError> {
        if frame.len() > MESH_FRAME_BYTES {
            return Err(SendError::TooLarge(frame.len()));
        }
        self.outbox.push(frame);
        if self.outbox.buffered() >= FEED_BYTES_MAX { self.flush().await } else { Ok(()) }
    }

    /// Writes all buffered frames to the transport, waiting if the peer is not reading. Cancel
    /// safe: the next flush resumes where this one stopped.
    ///
    /// # Errors
    /// On [`SendError::Broken`], the channel is closed, and the peer may or may not have received
    /// the last frames.
    pub async fn flush(&mut self) -> Result<(), SendError> {
        while self.outbox.buffered() > 0 {
            let chunks = self.outbox.chunks();
            match self.writer.as_mut() {
                Some(Writer::Quic(stream)) => {
                    let written =
                        stream.write_chunks(chunks).await.map_err(|error| broken_write(&error))?;
                    self.outbox.written(written.chunks, written.bytes);
                }
                Some(Writer::Tls(stream)) => {
                    let first = &mut chunks[0];
                    let bytes = stream
                        .write(first)
                        .await
                        .map_err(|error| SendError::Broken(error.to_string()))?;
                    bytes::Buf::advance(first, bytes);
                    let whole = usize::from(first.is_empty());
                    self.outbox.written(whole, bytes);
                }
                Some(Writer::Loopback(pipe)) => {
                    let (whole, bytes) = pipe.write(chunks).await.map_err(SendError::Broken)?;
                    self.outbox.written(whole, bytes);
                }
                None => return Err(SendError::Broken("the stream is already closed".to_owned())),
            }
        }
        if let Some(Writer::Tls(stream)) = &mut self.writer {
            stream.flush().await.map_err(|error| SendError::Broken(error.to_string()))?;
        }
        Ok(())
    }

    /// Calls [`Sender::feed`], then [`Sender::flush`]. Cancel safe: the frame stays buffered, and
    /// the next flush sends it.
    ///
    /// # Errors
    /// See [`SendError`].
    pub async fn send(&mut self, frame: Bytes) -> Result<(), SendError> {
        self.feed(frame).await?;
        self.flush().await
    }

    /// Calls [`Sender::feed`] for each frame, then [`Sender::flush`]. Not cancel safe: frames that
    /// have not been buffered yet are lost.
    ///
    /// # Errors
    /// See [`SendError`].
    pub async fn send_all(
        &mut self,
        frames: impl IntoIterator<Item = Bytes>,
    ) -> Result<(), SendError> {
        for frame in frames {
            self.feed(frame).await?;
        }
        self.flush().await
    }

    /// Flushes and finishes the stream, so that the peer receives every frame and then `None`. Does
    /// not wait for the peer to read them.
    ///
    /// # Errors
    /// See [`SendError`].
    pub async fn finish(mut self) -> Result<(), SendError> {
        self.flush().await
    }

    /// Aborts the stream immediately. Frames in flight may be lost, and the peer receives an error.
    pub fn reset(mut self) {
        self.reset_with(codes::ABORTED);
    }

    fn reset_with(&mut self, code: VarInt) {
        match self.writer.take() {
            Some(Writer::Quic(mut stream)) => {
                let _ = stream.reset(code);
            }
            Some(Writer::Loopback(pipe)) => pipe.reset(code),
            // A relayed stream is simply dropped. The peer detects the missing TLS `close_notify`.
            Some(Writer::Tls(_)) | None => {}
        }
    }

    /// Finishes the stream in the background. The link stays in use until the peer acknowledges it.
    fn end(&mut self) {
        if self.rerouted.as_ref().is_some_and(CancellationToken::is_cancelled) {
            // Retransmissions on the old route would arrive after the frames that replace them.
            return self.reset_with(codes::ABORTED);
        }
        let (Some(writer), Ok(runtime)) =
            (self.writer.take(), tokio::runtime::Handle::try_current())
        else {
            return;
        };
        let shared = self.shared.clone();
        match writer {
            Writer::Quic(mut stream) => {
                if stream.finish().is_ok() {
                    runtime.spawn(async move {
                        let _ = stream.stopped().await;
                        drop(shared);
                    });
                }
            }
            Writer::Tls(mut stream) => {
                runtime.spawn(async move {
                    let _ = tokio::time::timeout(TLS_CLOSE_TIMEOUT, stream.shutdown()).await;
                    drop(shared);
                });
            }
            Writer::Loopback(pipe) => pipe.finish(),
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.end();
    }
}

impl std::fmt::Debug for Sender {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sender").field("peer", &self.shared.peer).finish_non_exhaustive()
    }
}

fn broken_write(error: &WriteError) -> SendError {
    SendError::Broken(match error {
        WriteError::Stopped(code) => format!("the peer stopped reading: {}", codes::name(*code)),
        WriteError::ConnectionLost(error) => error.to_string(),
        other => other.to_string(),
    })
}

enum Reader {
    Quic(RecvStream),
    Tls(ReadHalf<Tunnel>, BytesMut),
    Loopback(ReadEnd),
}

impl Reader {
    /// Reads more data into the buffer. Returns `false` at the end of the stream.
    async fn read(&mut self, inbox: &mut Inbox) -> Result<bool, RecvError> {
        match self {
            Self::Quic(stream) => {
                let mut chunks = [const { Bytes::new() }; READ_CHUNKS_MAX];
                match stream.read_chunks(&mut chunks).await {
                    Ok(Some(count)) => {
                        chunks.into_iter().take(count).for_each(|chunk| inbox.put(chunk))
                    }
                    Ok(None) => return Ok(false),
                    Err(error) => return Err(broken_read(&error)),
                }
            }
            Self::Tls(stream, buffer) => {
                buffer.reserve(16 * 1024);
                if stream.read_buf(buffer).await.map_err(|error| tunnel_error(&error))? == 0 {
                    return Ok(false);
                }
                inbox.put(buffer.split().freeze());
            }
            Self::Loopback(pipe) => match pipe.read().await.map_err(RecvError::Broken)? {
                Some(chunks) => chunks.into_iter().for_each(|chunk| inbox.put(chunk)),
                None => return Ok(false),
            },
        }
        Ok(true)
    }
}

/// The receiving half of a channel. Dropping it signals the peer to stop sending.
pub struct Receiver {
    shared: Arc<Shared>,
    reader: Reader,
    inbox: Inbox,
    /// Resolves when the channel should be reopened on another route.
    rerouted: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
}

impl Receiver {
    /// Receives the next frame, or `None` once the peer has finished the stream. Cancel safe. A
    /// frame may share its allocation with adjacent frames, so copy any data that you retain.
    ///
    /// # Errors
    /// See [`RecvError`]. The channel is unusable after an error.
    pub async fn recv(&mut self) -> Result<Option<Bytes>, RecvError> {
        self.recv_up_to(MESH_FRAME_BYTES).await
    }

    /// Returns the next frame if it is already fully buffered, without waiting. On `None`, call
    /// [`Receiver::recv`], which also reports errors and the end of the stream.
    pub fn try_recv(&mut self) -> Option<Bytes> {
        self.inbox.next(MESH_FRAME_BYTES).ok().flatten()
    }

    pub(crate) async fn recv_up_to(&mut self, limit: usize) -> Result<Option<Bytes>, RecvError> {
        loop {
            match self.inbox.next(limit) {
                Ok(Some(frame)) => return Ok(Some(frame)),
                Ok(None) => {}
                Err(TooLarge(bytes)) => {
                    self.stop_with(codes::MALFORMED);
                    return Err(RecvError::TooLarge(bytes));
                }
            }
            let rerouted = self.rerouted.as_mut().map(Pin::as_mut);
            let has_more = tokio::select! {
                biased;
                Some(()) = OptionFuture::from(rerouted) => {
                    return Err(RecvError::Broken("another route is better".to_owned()));
                }
                read = self.reader.read(&mut self.inbox) => read?,
            };
            if !has_more {
                return if self.inbox.is_empty() { Ok(None) } else { Err(RecvError::Truncated) };
            }
        }
    }

    fn stop_with(&mut self, code: VarInt) {
        match &mut self.reader {
            Reader::Quic(stream) => {
                let _ = stream.stop(code);
            }
            Reader::Loopback(pipe) => pipe.stop(code),
            // The sender finds out when the TLS session ends.
            Reader::Tls(..) => {}
        }
    }
}

impl std::fmt::Debug for Receiver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Receiver").field("peer", &self.shared.peer).finish_non_exhaustive()
    }
}

fn broken_read(error: &ReadError) -> RecvError {
    RecvError::Broken(match error {
        ReadError::Reset(code) => format!("reset by the peer: {}", codes::name(*code)),
        ReadError::ConnectionLost(error) => error.to_string(),
        other => other.to_string(),
    })
}

fn tunnel_error(error: &io::Error) -> RecvError {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        RecvError::Truncated
    } else {
        RecvError::Broken(error.to_string())
    }
}
