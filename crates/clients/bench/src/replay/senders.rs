//! The sending clients: one per author, spread across the regions.

use std::sync::Arc;
use std::time::Duration;

use client::{Client, Event, Read, SendError};
use control_api::access::Access;
use futures_util::future::try_join_all;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep_until;
use tokio_util::sync::CancellationToken;
use wire::client::MessageContent;

use super::ledger::Ledger;
use super::plan::Plan;

/// Maximum number of authors connected at the same time. The mesh on this machine also needs file
/// descriptors.
const CONNECTED_MAX: usize = 256;
/// An author connects this long before their first message is due.
const CONNECT_AHEAD: Duration = Duration::from_secs(2);

/// Sends all messages that are due before `stop` is cancelled. Returns when each has been
/// acknowledged or permanently rejected.
///
/// # Errors
/// Fails if the mesh closes a client permanently.
pub(super) async fn send_all(
    access: &Access,
    plan: &Arc<Plan>,
    ledger: &Arc<Ledger>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let permits = Arc::new(Semaphore::new(CONNECTED_MAX));
    let mut tasks = JoinSet::new();
    let regions = access.regions();
    for (n, author) in plan.authors.iter().enumerate() {
        let permit = permits.clone();
        let region = &regions[n % regions.len()];
        let options =
            client::Options { read: Read::Acks, ..access.options(&author.user, None, region) };
        sleep_until(ledger.started_at() + author.due.saturating_sub(CONNECT_AHEAD)).await;
        let permit = permit.acquire_owned().await?;
        let (plan, ledger, stop) = (plan.clone(), ledger.clone(), stop.clone());
        tasks.spawn(async move {
            let outcome = run_author(options, &plan, &ledger, n, &stop).await;
            drop(permit);
            outcome
        });
        while let Some(done) = tasks.try_join_next() {
            done??;
        }
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}

async fn run_author(
    options: client::Options,
    plan: &Plan,
    ledger: &Ledger,
    n: usize,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let author = &plan.authors[n];
    let (client, mut events) = Client::connect(options);
    let lanes = author.lanes.iter().enumerate().map(|(lane, sends)| {
        let lane = (n as u64) << 32 | lane as u64;
        run_lane(&client, plan, ledger, lane, sends, stop)
    });
    let listening = async {
        while let Some(event) = events.next().await {
            if let Event::Disconnected { why: reason } = event {
                ledger.record_reconnect();
                ledger.record_error(format!("{}: {reason}", author.user));
            }
        }
        // The client has closed. Its sends report the reason.
        std::future::pending().await
    };
    let outcome = tokio::select! {
        outcome = try_join_all(lanes) => outcome.map(|_| ()),
        never = listening => never,
    };
    client.close().await;
    outcome
}

/// Sends one author's messages to one group in order, waiting for each ack before the next send.
async fn run_lane(
    client: &Client,
    plan: &Plan,
    ledger: &Ledger,
    lane: u64,
    sends: &[usize],
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    for &n in sends {
        let send = &plan.sends[n];
        stop.run_until_cancelled(sleep_until(ledger.started_at() + send.due)).await;
        if stop.is_cancelled() {
            break;
        }
        ledger.record_send(n, lane);
        let payload = MessageContent::text(send.text.clone());
        let acked = match client.queue(plan.conversation(send), send.id.clone(), payload).await {
            Ok(pending) => pending.await,
            Err(error) => Err(error),
        };
        match acked {
            Ok(ack) => ledger.record_ack(n, &ack),
            Err(SendError::Closed(reason)) => {
                anyhow::bail!("the client of {} was closed: {reason}", send.author)
            }
            Err(error) => ledger.record_failure(n, &error),
        }
    }
    Ok(())
}
