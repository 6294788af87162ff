//! Attacks on an edge by clients that have no valid token.

use super::crowd::LegitimateUsers;
use super::{SERIAL, repeat, run_attack, source, start_target};
use crate::raw::{Raw, head};

/// Number of concurrent flooding connections.
const FLOODERS: usize = 60;
/// Number of connections that never send anything.
const IDLE_CONNECTIONS: usize = 2_000;

/// Repeatedly connects and pipelines as many requests as the edge accepts on one connection.
async fn flood_requests(from: [u8; 4], edge: String) {
    let requests = head("GET", "/v1/inbox", "x.y.z", "").repeat(32);
    repeat(|| async {
        let mut raw = Raw::connect(from, &edge).await?;
        raw.write(requests.as_bytes()).await?;
        raw.until_closed().await;
        Some(())
    })
    .await;
}

/// Repeatedly connects and stays idle until the edge closes the connection.
async fn stay_idle(from: [u8; 4], edge: String) {
    repeat(|| async {
        Raw::connect(from, &edge).await?.until_closed().await;
        Some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "soak: attacks"]
async fn legitimate_users_are_served_during_attacks_by_unauthenticated_clients() {
    let _serial = SERIAL.lock().await;
    let (mesh, edge) = start_target();
    let mut users = LegitimateUsers::connect(&mesh, &edge).await;
    run_attack(&mesh, &mut users, "requests without a token, from 60 addresses", async || {
        (0..FLOODERS).map(|n| flood_requests(source(1, n), edge.clone())).collect()
    })
    .await;
    run_attack(&mesh, &mut users, "requests without a token, from one address", async || {
        (0..FLOODERS).map(|_| flood_requests(source(2, 0), edge.clone())).collect()
    })
    .await;
    run_attack(&mesh, &mut users, "2,000 idle connections", async || {
        (0..IDLE_CONNECTIONS).map(|n| stay_idle(source(3, n), edge.clone())).collect()
    })
    .await;
    users.assert_unharmed().await;
}
