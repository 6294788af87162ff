//! The byte stream under an MQTT connection. Packets need not align with WebSocket messages.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use tokio::io::{AsyncRead as _, AsyncWrite as _, AsyncWriteExt as _, ReadBuf};

use crate::admission::counted_stream::CountedStream;
use crate::env::MqttAddress;
use crate::outbox::Close;
use crate::transport::websocket::framing;
use crate::transport::websocket::socket::{Incoming, Socket};

const READ_BYTES: usize = 16 * 1024;
/// Maximum amount of input that is discarded while closing.
const LINGER_BYTES: usize = 1024 * 1024;
/// The pause after discarding a large piece, so that many closing floods do not stall the edge.
const LINGER_PAUSE: Duration = Duration::from_millis(20);
const NORMAL_CLOSURE: Close = Close { code: 1000, reason: "" };

pub(super) enum Link {
    Tcp { stream: CountedStream, writing: Bytes, progressed: bool, address_of: MqttAddress },
    WebSocket(Box<Socket<CountedStream>>),
}

/// Input from the client, and the number of wasted frames that its framing counts as.
pub(super) type Input = (Bytes, usize);

impl Link {
    pub(super) fn tcp(stream: CountedStream, address_of: MqttAddress) -> Self {
        Self::Tcp { stream, writing: Bytes::new(), progressed: false, address_of }
    }

    /// Returns the next input, or `None` at the end of the stream.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Option<Input>> {
        Poll::Ready(match self {
            Self::Tcp { stream, .. } => {
                let mut stack = [MaybeUninit::uninit(); READ_BYTES];
                let mut read = ReadBuf::uninit(&mut stack);
                let result = ready!(Pin::new(stream).poll_read(cx, &mut read));
                let has_input = result.is_ok() && !read.filled().is_empty();
                has_input.then(|| (Bytes::copy_from_slice(read.filled()), 0))
            }
            Self::WebSocket(socket) => match ready!(socket.poll_read(cx)) {
                Incoming::Binary(bytes) => {
                    let wasted = socket.take_overhead() + usize::from(bytes.is_empty());
                    Some((bytes, wasted))
                }
                Incoming::Heartbeat => Some((Bytes::new(), 1)),
                Incoming::Text(_)
                | Incoming::Closed
                | Incoming::Disconnected
                | Incoming::Violation(_) => None,
            },
        })
    }

    /// Writes the rest of the previous buffer, then takes and writes `out`. Ready when both are
    /// flushed.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        out: &mut Vec<u8>,
    ) -> Poll<io::Result<()>> {
        let mut next = || Some(std::mem::take(out)).filter(|bytes| !bytes.is_empty());
        match self {
            Self::Tcp { stream, writing, progressed, .. } => loop {
                if writing.is_empty() {
                    *writing = next().map(Bytes::from).unwrap_or_default();
                }
                if writing.is_empty() {
                    return Pin::new(stream).poll_flush(cx);
                }
                match ready!(Pin::new(&mut *stream).poll_write(cx, writing))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    written => writing.advance(written),
                }
                *progressed = true;
            },
            Self::WebSocket(socket) => socket.poll_write(cx, || Some(framing::binary(&next()?))),
        }
    }

    /// Returns whether a write has succeeded since the last call.
    pub(super) fn take_progress(&mut self) -> bool {
        match self {
            Self::Tcp { progressed, .. } => std::mem::take(progressed),
            Self::WebSocket(socket) => socket.take_progress(),
        }
    }

    /// Returns the Server Reference that leads this kind of client to the edges at `urls`.
    pub(super) fn reference(&self, urls: &[String]) -> Option<String> {
        let address = |url: &String| match self {
            Self::Tcp { address_of, .. } => address_of(url),
            Self::WebSocket(_) => Some(url.split_once("://")?.1.to_owned()),
        };
        let addresses: Vec<_> = urls.iter().filter_map(address).collect();
        (!addresses.is_empty()).then(|| addresses.join(" "))
    }

    /// Writes `out` and closes the stream. Then discards input until the client disconnects, because
    /// unread input would cause a reset that could overtake `out`. The caller must apply a timeout.
    pub(super) async fn close(&mut self, mut out: Vec<u8>) -> io::Result<()> {
        std::future::poll_fn(|cx| self.poll_write(cx, &mut out)).await?;
        match self {
            Self::Tcp { stream, .. } => stream.shutdown().await?,
            Self::WebSocket(socket) => socket.close(Some(NORMAL_CLOSURE)).await?,
        }
        let mut discarded = 0;
        while discarded < LINGER_BYTES
            && let Some((bytes, _)) = std::future::poll_fn(|cx| self.poll_read(cx)).await
        {
            discarded += bytes.len().max(READ_BYTES / 4);
            if bytes.len() >= READ_BYTES / 4 {
                tokio::time::sleep(LINGER_PAUSE).await;
            }
        }
        Ok(())
    }
}
