//! Creates groups by external ID throughout the load, and requests them all again after it.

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
