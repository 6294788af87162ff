//! Emulates the distance between a listener and its TCP clients, for `hearth up --city`.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, sleep, sleep_until};

use crate::tcp::VirtualListener;
use crate::{Listener, Net, Stream, Udp};

const CHUNK_BYTES: usize = 16 * 1024;
/// Maximum number of chunks in flight in each direction. At the limit, the sender is not read.
const CHUNKS_MAX: usize = 256;

/// A [`Net`] that delays the connections which its listeners accept.
pub struct DistantClients {
    pub net: Arc<dyn Net>,
    /// The one-way delay.
    pub delay: Duration,
}

#[async_trait::async_trait]
impl Net for DistantClients {
    fn udp(&self, bind: SocketAddr) -> io::Result<Udp> {
        self.net.udp(bind)
    }

    async fn listen(&self, bind: SocketAddr) -> io::Result<Listener> {
        let listener = self.net.listen(bind).await?;
        Ok(Listener::virtual_listener(Delayed { listener, delay: self.delay }))
    }

    async fn connect(&self, to: SocketAddr) -> io::Result<Stream> {
        self.net.connect(to).await
    }

    async fn lookup(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.net.lookup(host, port).await
    }
}

struct Delayed {
    listener: Listener,
    delay: Duration,
}

#[async_trait::async_trait]
impl VirtualListener for Delayed {
    async fn accept(&mut self) -> io::Result<(Stream, SocketAddr)> {
        let (client, from) = self.listener.accept().await?;
        let (accepted, server) = tokio::io::duplex(CHUNK_BYTES);
        let delay = self.delay;
        // The task ends when both sides have closed the connection, or with the runtime.
        tokio::spawn(async move {
            // The TCP handshake takes a round trip.
            sleep(2 * delay).await;
            let (from_client, to_client) = tokio::io::split(client);
            let (from_server, to_server) = tokio::io::split(server);
            tokio::try_join!(
                forward(from_client, to_server, delay),
                forward(from_server, to_client, delay)
            )
        });
        Ok((Stream::boxed(accepted), from))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// Copies a stream, including its end, with a delay.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: Duration,
) -> io::Result<()> {
    let (sender, mut in_flight) = tokio::sync::mpsc::channel(CHUNKS_MAX);
    let read = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            _ = sender.send((Instant::now() + delay, buffer[..length].to_vec())).await;
        }
        Ok(())
    };
    let write = async {
        while let Some((due, chunk)) = in_flight.recv().await {
            sleep_until(due).await;
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
