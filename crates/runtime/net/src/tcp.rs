//! TCP streams and listeners, real or virtual.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

/// The connection is closed when sent data stays unacknowledged for this long (`TCP_USER_TIMEOUT`).
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(40);

/// A byte stream other than a plain TCP socket: a stream of a virtual network, or TLS over another
/// stream.
pub trait Io: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static> Io for T {}

/// A connected byte stream. The common case, a plain TCP socket, is not boxed.
pub struct Stream(Inner);

enum Inner {
    Tcp(TcpStream),
    Boxed(Box<dyn Io>),
}

impl Stream {
    /// Wraps a stream that is not a plain TCP socket.
    #[must_use]
    pub fn boxed(io: impl Io) -> Self {
        Self(Inner::Boxed(Box::new(io)))
    }
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        Self(Inner::Tcp(stream))
    }
}

impl std::fmt::Debug for Stream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.0 {
            Inner::Tcp(stream) => stream.fmt(f),
            Inner::Boxed(_) => f.write_str("Stream::Boxed"),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Inner::Tcp(stream) => Pin::new(stream).poll_read(cx, buf),
            Inner::Boxed(io) => Pin::new(io).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Inner::Tcp(stream) => Pin::new(stream).poll_write(cx, buf),
            Inner::Boxed(io) => Pin::new(io).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Inner::Tcp(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
            Inner::Boxed(io) => Pin::new(io).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.0 {
            Inner::Tcp(stream) => stream.is_write_vectored(),
            Inner::Boxed(io) => io.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Inner::Tcp(stream) => Pin::new(stream).poll_flush(cx),
            Inner::Boxed(io) => Pin::new(io).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Inner::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Inner::Boxed(io) => Pin::new(io).poll_shutdown(cx),
        }
    }
}

/// A listener of a virtual network.
#[async_trait::async_trait]
pub trait VirtualListener: Send + Sync + 'static {
    /// Accepts the next connection and returns it with the peer address. Cancel safe.
    ///
    /// # Errors
    /// Fails if that connection or the listener itself failed.
    async fn accept(&mut self) -> io::Result<(Stream, SocketAddr)>;

    /// Returns the listening address.
    ///
    /// # Errors
    /// Fails if the listener is broken.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A listening socket.
pub struct Listener(Listening);

enum Listening {
    Tcp(TcpListener),
    Virtual(Box<dyn VirtualListener>),
}

impl Listener {
    /// Wraps a listener of a virtual network.
    #[must_use]
    pub fn virtual_listener(listener: impl VirtualListener) -> Self {
        Self(Listening::Virtual(Box::new(listener)))
    }

    /// Accepts the next connection, sets `TCP_NODELAY`, and returns the stream with the peer
    /// address. Cancel safe.
    ///
    /// # Errors
    /// Fails if the connection broke before it was accepted, or if the process is out of file
    /// descriptors. The listener remains usable, so pause and call again.
    pub async fn accept(&mut self) -> io::Result<(Stream, SocketAddr)> {
        match &mut self.0 {
            Listening::Tcp(listener) => {
                let (stream, from) = listener.accept().await?;
                stream.set_nodelay(true)?;
                // Detects a client that disappeared without closing the connection by its missing
                // ACKs.
                #[cfg(target_os = "linux")]
                socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX))?;
                Ok((Stream::from(stream), from))
            }
            Listening::Virtual(listener) => listener.accept().await,
        }
    }

    /// Returns the listening address.
    ///
    /// # Errors
    /// Returns the OS error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Listening::Tcp(listener) => listener.local_addr(),
            Listening::Virtual(listener) => listener.local_addr(),
        }
    }
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Self(Listening::Tcp(listener))
    }
}

impl std::fmt::Debug for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Listener").field(&self.local_addr().ok()).finish()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::{Inner, Stream, TcpStream};
    use crate::{Net, OsNet};

    fn socket(stream: &Stream) -> &TcpStream {
        let Inner::Tcp(socket) = &stream.0 else { panic!("not an OS socket") };
        socket
    }

    #[tokio::test]
    async fn a_real_stream_carries_bytes_and_has_nodelay_set() {
        let mut listener = OsNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let mut near = OsNet.connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut far, from) = listener.accept().await.unwrap();
        assert_eq!(from, socket(&near).local_addr().unwrap());
        assert!(socket(&near).nodelay().unwrap() && socket(&far).nodelay().unwrap());
        near.write_all(b"hello").await.unwrap();
        let mut got = [0; 5];
        far.read_exact(&mut got).await.unwrap();
        assert_eq!(&got, b"hello");
    }

    #[tokio::test]
    async fn addresses_that_refuse_or_never_respond_do_not_hide_a_working_one() {
        let bind = || {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
            (socket.local_addr().unwrap(), socket)
        };
        let [(refusing, _closed), (silent, full), (working, open)] = [bind(), bind(), bind()];
        let _listeners = [full.listen(0).unwrap(), open.listen(8).unwrap()];
        // The kernel drops further handshakes while the accept queue is full.
        let _queued = OsNet.connect(silent).await.unwrap();
        let stream = OsNet.connect_any(&[refusing, silent, working, refusing]).await.unwrap();
        assert_eq!(socket(&stream).peer_addr().unwrap(), working);
        assert!(OsNet.connect_any(&[refusing, refusing]).await.is_err());
    }

    #[tokio::test]
    async fn a_host_name_resolves_and_an_unknown_name_is_an_error() {
        assert!(OsNet.lookup("localhost", 7).await.unwrap().iter().all(|a| a.port() == 7));
        assert!(OsNet.lookup("no-such-host.invalid", 7).await.is_err());
    }
}
