//! UDP sockets for the mesh, real or virtual.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};

use crate::conditions::Gate;

/// A bound UDP socket.
#[derive(Debug)]
pub enum Udp {
    /// A non-blocking OS socket. The mesh drives it with segmentation offload.
    Os {
        /// The bound socket.
        socket: std::net::UdpSocket,
        /// Filters received datagrams by source address. With `None`, all datagrams pass.
        gate: Option<Gate>,
    },
    /// Any other socket. It handles one datagram per call.
    Virtual(Box<dyn VirtualUdp>),
}

impl Udp {
    /// Returns the bound address.
    ///
    /// # Errors
    /// Returns the error of the underlying socket.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Os { socket, .. } => socket.local_addr(),
            Self::Virtual(socket) => socket.local_addr(),
        }
    }
}

/// A UDP socket that is not a plain OS socket, such as a delaying or a simulated socket.
pub trait VirtualUdp: Send + Sync + Debug + 'static {
    /// Sends a datagram, or drops it if the queue is full, as a router does. Never blocks and never
    /// returns `WouldBlock`.
    ///
    /// # Errors
    /// Fails if the socket is permanently broken. A lost datagram is not an error.
    fn send(&self, to: SocketAddr, datagram: &[u8]) -> io::Result<()>;

    /// Polls for the next datagram and returns its length and source address. A datagram longer
    /// than `buf` is truncated. Only one task may poll.
    ///
    /// # Errors
    /// Fails if the socket is permanently broken.
    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>>;

    /// Returns the bound address.
    ///
    /// # Errors
    /// Fails if the socket is broken.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}
