//! The sending clients: one per author, spread across the regions.

use std::sync::Arc;
use std::time::Duration;

use client::{Client, Event, Read, SendError};
use control_api::access::Access;
use futures_util::future::try_join_all;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep_until;
use wire::client::MessageContent;

use super::ledger::Ledger;
use super::plan::Plan;

/// Maximum number of authors connected at the same time. The mesh on this machine also needs file
/// descriptors.
const CONNECTED_MAX: usize = 256;
/// An author connects this long before their first message is due.
const CONNECT_AHEAD: Duration = Duration::from_secs(2);

/// Sends all messages. Returns when each has been acknowledged or permanently rejected.
///
/// # Errors
/// Fails if the mesh closes a client permanently.
pub(super) async fn play(
    access: &Access,
    plan: &Arc<Plan>,
    ledger: &Arc<Ledger>,
) -> anyhow::Result<()> {
    let seats = Arc::new(Semaphore::new(CONNECTED_MAX));
    let mut playing = JoinSet::new();
    let regions = access.regions();
    for (n, author) in plan.authors.iter().enumerate() {
        let seat = seats.clone();
        let region = &regions[n % regions.len()];
        let options =
            client::Options { read: Read::Acks, ..access.options(&author.user, None, region) };
        sleep_until(ledger.began() + author.due.saturating_sub(CONNECT_AHEAD)).await;
        let seat = seat.acquire_owned().await?;
        let (plan, ledger) = (plan.clone(), ledger.clone());
        playing.spawn(async move {
            let outcome = author_plays(options, &plan, &ledger, n).await;
            drop(seat);
            outcome
        });
        while let Some(done) = playing.try_join_next() {
            done??;
        }
    }
    while let Some(done) = playing.join_next().await {
        done??;
    }
    Ok(())
}

async fn author_plays(
    options: client::Options,
    plan: &Plan,
    ledger: &Ledger,
    n: usize,
) -> anyhow::Result<()> {
    let author = &plan.authors[n];
    let (client, mut events) = Client::connect(options);
    let lanes = author.lanes.iter().enumerate().map(|(lane, sends)| {
        let lane = (n as u64) << 32 | lane as u64;
        lane_plays(&client, plan, ledger, lane, sends)
    });
    let listening = async {
        while let Some(event) = events.next().await {
            if let Event::Disconnected { why } = event {
                ledger.reconnecting();
                ledger.trouble(format!("{}: {why}", author.user));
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
async fn lane_plays(
    client: &Client,
    plan: &Plan,
    ledger: &Ledger,
    lane: u64,
    sends: &[usize],
) -> anyhow::Result<()> {
    for &n in sends {
        let send = &plan.sends[n];
        sleep_until(ledger.began() + send.due).await;
        ledger.sending(n, lane);
        let payload = MessageContent::text(send.text.clone());
        let acked = match client.queue(plan.conversation(send), send.id.clone(), payload).await {
            Ok(pending) => pending.await,
            Err(error) => Err(error),
        };
        match acked {
            Ok(ack) => ledger.acked(n, &ack),
            Err(SendError::Closed(why)) => {
                anyhow::bail!("the client of {} was closed: {why}", send.author)
            }
            Err(error) => ledger.refused(n, &error),
        }
    }
    Ok(())
}
