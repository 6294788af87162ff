//! Sockets of the operating system.

use std::io;
use std::net::{IpAddr, SocketAddr};

use crate::{Listener, Net, Stream, Udp};

/// Length of the kernel's accept queue. When a reconnect storm fills it, the kernel drops further
/// SYNs and the clients retry a second later.
const BACKLOG: u32 = 4096;

/// Requested size of the UDP buffers in bytes. The kernel caps it at its own maximum. The usual
/// default overflows when a peer sends a whole window in a burst.
const UDP_BUFFER_BYTES: usize = 4 * 1024 * 1024;

/// The operating system's sockets. TCP streams have `TCP_NODELAY` set, because every frame is
/// written in one piece.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsNet;

impl OsNet {
    /// Returns the address of this machine from which it reaches `peer`. Sends nothing.
    ///
    /// # Errors
    /// Fails if there is no route to the peer.
    pub fn source_address(peer: SocketAddr) -> io::Result<IpAddr> {
        let domain = socket2::Domain::for_address(peer);
        let socket = socket2::Socket::new(domain, socket2::Type::DGRAM, None)?;
        socket.connect(&peer.into())?;
        Ok(std::net::UdpSocket::from(socket).local_addr()?.ip())
    }
}

#[async_trait::async_trait]
impl Net for OsNet {
    fn udp(&self, bind: SocketAddr) -> io::Result<Udp> {
        Ok(Udp::Os { socket: udp_socket(bind)?, gate: None })
    }

    async fn listen(&self, bind: SocketAddr) -> io::Result<Listener> {
        let socket = match bind {
            SocketAddr::V4(_) => tokio::net::TcpSocket::new_v4()?,
            SocketAddr::V6(_) => tokio::net::TcpSocket::new_v6()?,
        };
        // Lets a restarted node bind its port while connections of the previous process still
        // linger.
        socket.set_reuseaddr(true)?;
        socket.bind(bind)?;
        Ok(Listener::from(socket.listen(BACKLOG)?))
    }

    async fn connect(&self, to: SocketAddr) -> io::Result<Stream> {
        let stream = tokio::net::TcpStream::connect(to).await?;
        stream.set_nodelay(true)?;
        Ok(Stream::from(stream))
    }

    async fn lookup(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let found: Vec<_> = tokio::net::lookup_host((host, port)).await?.collect();
        if found.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                "the host name resolved to no address",
            ));
        }
        Ok(found)
    }
}

/// Binds a non-blocking UDP socket with large buffers.
pub(crate) fn udp_socket(bind: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let socket = std::net::UdpSocket::bind(bind)?;
    socket.set_nonblocking(true)?;
    let tuned = socket2::SockRef::from(&socket);
    for (side, result) in [
        ("receive", tuned.set_recv_buffer_size(UDP_BUFFER_BYTES)),
        ("send", tuned.set_send_buffer_size(UDP_BUFFER_BYTES)),
    ] {
        if let Err(error) = result {
            tracing::debug!(%error, side, "failed to resize the udp buffer, keeping the default");
        }
    }
    Ok(socket)
}
