//! Creates groups by external ID and opens direct conversations throughout the load, and requests
//! them all again after it. Both reserve their ID first.

use std::time::Duration;

use anyhow::ensure;
use futures_util::future::{try_join, try_join_all};
use serde_json::{Value, json};
use tokio::time::sleep;
use wire::UserId;

use super::{Phase, Workload};

const INTERVAL: Duration = Duration::from_secs(3);

/// Sends each creation to the edges of two regions at once.
///
/// # Errors
/// Describes the violation.
pub async fn run(near: &Workload, far: &Workload) -> anyhow::Result<()> {
    near.wait_for(Phase::Load).await;
    try_join(create_groups(near, far), open_directs(near, far)).await.map(drop)
}

async fn open_directs(near: &Workload, far: &Workload) -> anyhow::Result<()> {
    let mut ids = Vec::new();
    while *near.phase.borrow() == Phase::Load {
        let n = ids.len();
        let (id, other) = try_join(open(near, n, ["a", "b"]), open(far, n, ["b", "a"])).await?;
        ensure!(id == other, "pair {n} has the direct conversations {id} and {other}");
        ids.push(id);
        sleep(INTERVAL / 3).await;
    }
    let found = try_join_all((0..ids.len()).map(|n| open(far, n, ["a", "b"]))).await?;
    ensure!(found == ids, "the direct conversations {ids:?} have become {found:?}");
    Ok(())
}

/// Returns the ID of the direct conversation that the first user of pair `n` opens.
async fn open(workload: &Workload, n: usize, users: [&str; 2]) -> anyhow::Result<Value> {
    let [user, with] = users.map(|name| format!("pair-{n}-{name}"));
    let (tenant, user) = (&workload.backend()?.tenant, UserId::new(user)?);
    let request = json!({"kind": "direct", "user_id": with});
    let (status, mut direct) =
        workload.request((tenant, &user, &[]), "POST", "/v1/conversations", request).await;
    ensure!(status < 300, "cannot open the conversation of pair {n}: {direct}");
    Ok(direct["conversation_id"].take())
}

async fn create_groups(near: &Workload, far: &Workload) -> anyhow::Result<()> {
    let mut ids = Vec::new();
    while *near.phase.borrow() == Phase::Load {
        let n = ids.len();
        let ((status, id), (other_status, other_id)) =
            try_join(create(near, n), create(far, n)).await?;
        ensure!(id == other_id, "order {n} has the groups {id} and {other_id}");
        ensure!(status == 200 || other_status == 200, "order {n} was created twice");
        ids.push(id);
        sleep(INTERVAL).await;
    }
    let responses = try_join_all((0..ids.len()).map(|n| create(far, n))).await?;
    for (id, (status, found)) in ids.iter().zip(responses) {
        ensure!(status == 200 && found == *id, "the request for {id} gets {status} with {found}");
    }
    Ok(())
}

/// Returns the status and the conversation ID.
async fn create(workload: &Workload, n: usize) -> anyhow::Result<(u16, Value)> {
    let (tenant, app) = (&workload.backend()?.tenant, UserId::app());
    let durability = ["region", "multi-region"][n % 2];
    let request =
        json!({"name": "g", "external_id": format!("order-{n}"), "durability": durability});
    let (status, mut group) =
        workload.request((tenant, &app, &[]), "POST", "/v1/groups", request).await;
    ensure!(status < 300, "cannot create order {n}: {group}");
    Ok((status, group["conversation_id"].take()))
}
