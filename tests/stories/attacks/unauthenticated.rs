//! Attacks on an edge by clients that have no valid token.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpSocket;

use super::crowd::LegitimateUsers;
use super::{SERIAL, run_attack, start_target, ticker_every};

const REQUEST: &str = "GET /v1/inbox HTTP/1.1\r\nhost: edge\r\nauthorization: Bearer x.y.z\r\n\r\n";
/// Number of concurrent flooding connections. Once per second, each sends 32 requests and reads no
/// responses, for a total of 1,900 requests per second.
const FLOODERS: u8 = 60;
const REQUESTS: usize = 32;
/// Number of connections that never send anything.
const IDLE_CONNECTIONS: u8 = 200;

fn address(edge: &str) -> SocketAddr {
    edge.trim_start_matches("http://").parse().unwrap()
}

/// Connects from the local address `from`.
async fn connect(
    from: [u8; 4],
    to: SocketAddr,
) -> std::io::Result<impl AsyncRead + AsyncWrite + Unpin> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::from(from), 0).into())?;
    socket.connect(to).await
}

/// Repeatedly connects and sends requests without reading the responses.
async fn flood_requests(from: [u8; 4], edge: SocketAddr) {
    let mut ticker = ticker_every(Duration::from_secs(1));
    loop {
        ticker.tick().await;
        if let Ok(mut stream) = connect(from, edge).await {
            let _ = stream.write_all(REQUEST.repeat(REQUESTS).as_bytes()).await;
            tokio::time::sleep(Duration::from_millis(900)).await;
        }
    }
}

/// Repeatedly connects and stays idle until the edge closes the connection.
async fn stay_idle(from: [u8; 4], edge: SocketAddr) {
    let mut ticker = ticker_every(Duration::from_millis(100));
    loop {
        ticker.tick().await;
        if let Ok(mut stream) = connect(from, edge).await {
            let _ = stream.read(&mut [0]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "soak: attacks"]
async fn legitimate_users_are_served_during_attacks_by_unauthenticated_clients() {
    let _serial = SERIAL.lock().await;
    let (mesh, edge) = start_target();
    let mut users = LegitimateUsers::connect(&mesh, &edge).await;
    run_attack(&mesh, &mut users, "requests without a token, from 60 addresses", async || {
        (0..FLOODERS).map(|n| flood_requests([127, 0, 1, n], address(&edge))).collect()
    })
    .await;
    run_attack(&mesh, &mut users, "requests without a token, from one address", async || {
        (0..FLOODERS).map(|_| flood_requests([127, 0, 2, 1], address(&edge))).collect()
    })
    .await;
    run_attack(&mesh, &mut users, "200 idle connections", async || {
        (0..IDLE_CONNECTIONS).map(|n| stay_idle([127, 0, 3, n], address(&edge))).collect()
    })
    .await;
    users.assert_no_loss().await;
}
