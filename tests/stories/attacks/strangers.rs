//! Strangers at an edge: they have no token.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpSocket;

use super::crowd::Crowd;
use super::{ALONE, beside, every, target};

const REQUEST: &str = "GET /v1/inbox HTTP/1.1\r\nhost: edge\r\nauthorization: Bearer x.y.z\r\n\r\n";
/// Rude connections at once. Each asks 32 times and reads nothing, once a second: 1,900 requests a
/// second in all.
const RUDE: u8 = 60;
const REQUESTS: usize = 32;
/// Connections that say nothing.
const SILENT: u8 = 200;

fn address(edge: &str) -> SocketAddr {
    edge.trim_start_matches("http://").parse().unwrap()
}

/// A connection from this address of the machine.
async fn connect(
    from: [u8; 4],
    to: SocketAddr,
) -> std::io::Result<impl AsyncRead + AsyncWrite + Unpin> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::from(from), 0).into())?;
    socket.connect(to).await
}

/// Asks, reads nothing, and comes again.
async fn be_rude(from: [u8; 4], edge: SocketAddr) {
    let mut turns = every(Duration::from_secs(1));
    loop {
        turns.tick().await;
        if let Ok(mut stream) = connect(from, edge).await {
            let _ = stream.write_all(REQUEST.repeat(REQUESTS).as_bytes()).await;
            tokio::time::sleep(Duration::from_millis(900)).await;
        }
    }
}

/// Says nothing until it is closed, and comes again.
async fn be_silent(from: [u8; 4], edge: SocketAddr) {
    let mut turns = every(Duration::from_millis(100));
    loop {
        turns.tick().await;
        if let Ok(mut stream) = connect(from, edge).await {
            let _ = stream.read(&mut [0]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "soak: attacks"]
async fn honest_users_are_served_beside_strangers() {
    let _alone = ALONE.lock().await;
    let (mesh, edge) = target();
    let mut crowd = Crowd::arrive(&mesh, &edge).await;
    beside(&mesh, &mut crowd, "requests without a token, from 60 addresses", async || {
        (0..RUDE).map(|n| be_rude([127, 0, 1, n], address(&edge))).collect()
    })
    .await;
    beside(&mesh, &mut crowd, "the same from one address", async || {
        (0..RUDE).map(|_| be_rude([127, 0, 2, 1], address(&edge))).collect()
    })
    .await;
    beside(&mesh, &mut crowd, "200 connections that say nothing", async || {
        (0..SILENT).map(|n| be_silent([127, 0, 3, n], address(&edge))).collect()
    })
    .await;
    crowd.has_lost_nothing().await;
}
