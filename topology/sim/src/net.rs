//! Implements [`net::Net`] with turmoil-net's simulated sockets. The quinn, rustls, axum and
//! WebSocket layers above them are the real ones.

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::task::{Context, Poll};

use async_trait::async_trait;
use futures_util::FutureExt as _;
use net::tcp::VirtualListener;
use net::{Listener, Net, Stream, Udp, VirtualUdp};
use turmoil_net::shim::tokio::net::{TcpListener, TcpStream, UdpSocket};

/// Creates sockets on the current machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct SimNet;

#[async_trait]
impl Net for SimNet {
    fn udp(&self, bind: SocketAddr) -> io::Result<Udp> {
        let bound = UdpSocket::bind(bind)
            .now_or_never()
            .unwrap_or_else(|| Err(io::ErrorKind::WouldBlock.into()));
        Ok(Udp::Virtual(Box::new(SimUdpSocket(bound?))))
    }

    async fn listen(&self, bind: SocketAddr) -> io::Result<Listener> {
        Ok(Listener::virtual_listener(SimListener(TcpListener::bind(bind).await?)))
    }

    async fn connect(&self, to: SocketAddr) -> io::Result<Stream> {
        Ok(Stream::boxed(TcpStream::connect(to).await?))
    }

    async fn lookup(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let known = host.parse::<IpAddr>().map_err(|_| io::Error::from(io::ErrorKind::NotFound))?;
        Ok(vec![SocketAddr::new(known, port)])
    }
}

#[derive(Debug)]
struct SimUdpSocket(UdpSocket);

impl VirtualUdp for SimUdpSocket {
    fn send(&self, to: SocketAddr, datagram: &[u8]) -> io::Result<()> {
        // An oversized datagram is dropped, as by a router that is not allowed to fragment it.
        let _ = self.0.try_send_to(datagram, to);
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        // The future holds no state, so it can be recreated on every poll.
        pin!(self.0.recv_from(buf)).poll(cx)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

struct SimListener(TcpListener);

#[async_trait]
impl VirtualListener for SimListener {
    async fn accept(&mut self) -> io::Result<(Stream, SocketAddr)> {
        let (stream, from) = self.0.accept().await?;
        Ok((Stream::boxed(stream), from))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
