//! Runs a plan as a [`workload`], with one client per author, and detects stalls.

use std::sync::Arc;
use std::time::Duration;

use client::SendError;
use control_api::access::Access;
use control_api::out;
use futures_util::future::try_join_all;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use workload::{Ledger, Message, Sender, Watcher, Watchers};

use super::plan::Plan;

/// Maximum number of authors connected at the same time. The mesh on this machine also needs file
/// descriptors.
const CONNECTED_MAX: usize = 256;
/// An author connects this long before their first message is due.
const CONNECT_AHEAD: Duration = Duration::from_secs(2);
/// After this long without progress, a watcher requests its missing messages.
const RESYNC_AFTER: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct Driver {
    pub(super) plan: Arc<Plan>,
    pub(super) ledger: Arc<Ledger>,
    pub(super) quiet_timeout: Duration,
}

impl Driver {
    /// Creates a driver for a plan whose groups exist.
    pub(super) fn new(plan: Plan, quiet_timeout: Duration) -> Self {
        let conversations = plan.files.iter().filter_map(|file| file.conversation).collect();
        let ledger = Ledger::new(conversations).ignoring_other_conversations();
        Self { plan: Arc::new(plan), ledger: Arc::new(ledger), quiet_timeout }
    }

    /// Connects a watcher in every region of the tenant's zone.
    pub(super) async fn watch(&self, access: &Access) -> anyhow::Result<Watchers> {
        let regions = access.regions();
        let options = |index: usize, device| {
            access.options(&self.plan.observer, Some(&device), &regions[index])
        };
        Ok(Watchers::connect(&self.ledger, regions, self.quiet_timeout, options).await?)
    }

    /// Sends all messages that are due before `stop` is cancelled, with the authors spread across
    /// the regions. Returns when each message has been acknowledged or permanently rejected.
    ///
    /// # Errors
    /// Fails if the mesh closes a client permanently.
    pub(super) async fn send_all(
        &self,
        access: &Access,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let schedule = Schedule { started_at: Instant::now(), stop };
        let permits = Arc::new(Semaphore::new(CONNECTED_MAX));
        let mut tasks = JoinSet::new();
        let regions = access.regions();
        for (n, author) in self.plan.authors.iter().enumerate() {
            let options = access.options(&author.user, None, &regions[n % regions.len()]);
            sleep_until(schedule.started_at + author.due.saturating_sub(CONNECT_AHEAD)).await;
            let permit = permits.clone().acquire_owned().await?;
            let driver = self.clone();
            let schedule = schedule.clone();
            tasks.spawn(async move {
                let outcome = driver.run_author(n, options, &schedule).await;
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
        &self,
        n: usize,
        options: client::Options,
        schedule: &Schedule,
    ) -> anyhow::Result<()> {
        let author = &self.plan.authors[n];
        let (sender, events) = Sender::connect(&author.user, options, &self.ledger);
        let lanes = author.lanes.iter().enumerate().map(|(lane, sends)| {
            let lane = (n as u64) << 32 | lane as u64;
            self.run_lane(&sender, lane, sends, schedule)
        });
        sender.run(events, try_join_all(lanes)).await?;
        Ok(())
    }

    /// Sends one author's messages to one group in order, waiting for each ack before the next.
    async fn run_lane(
        &self,
        sender: &Sender<'_>,
        lane: u64,
        sends: &[usize],
        schedule: &Schedule,
    ) -> anyhow::Result<()> {
        for &n in sends {
            let send = &self.plan.sends[n];
            schedule.stop.run_until_cancelled(sleep_until(schedule.started_at + send.due)).await;
            if schedule.stop.is_cancelled() {
                break;
            }
            let conversation = self.plan.conversation(send);
            let message = Message { lane, conversation, id: &send.id, text: &send.text };
            match sender.send(message).await {
                Ok(()) => {}
                Err(SendError::Closed(reason)) => {
                    anyhow::bail!("the client of {} was closed: {reason}", send.author)
                }
                Err(error) => {
                    let file = &self.plan.files[send.file].file;
                    self.ledger.record_error(format!("{} in {file}: {error}", send.author));
                }
            }
        }
        Ok(())
    }

    /// Waits until every watcher has received every acknowledged message.
    ///
    /// # Errors
    /// Fails if a watcher was closed permanently.
    pub(super) async fn catch_up(&self, watchers: &Watchers) -> anyhow::Result<()> {
        let mut last_resync = Duration::ZERO;
        while !self.ledger.is_delivered() {
            let stalled = self.ledger.stalled_for();
            let resync = stalled >= last_resync + RESYNC_AFTER;
            for Watcher { name, client } in watchers.iter() {
                let missing = self.ledger.missing(name);
                if missing.is_empty() {
                    continue;
                }
                if let client::State::Closed { why: reason } = client.state() {
                    anyhow::bail!("the client of {name} was closed: {reason}");
                }
                if resync {
                    // Print a note, because live delivery should have delivered these messages.
                    out::note(format_args!(
                        "{name} is missing messages from {} files; requesting them",
                        missing.len()
                    ));
                    missing.into_iter().try_for_each(|id| client.follow(id, 0))?;
                }
            }
            last_resync = if resync { stalled } else { last_resync.min(stalled) };
            sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Returns an error once there has been no progress for `quiet_timeout`. Cancel safe.
    pub(super) async fn wait_for_stall(&self) -> anyhow::Error {
        while self.ledger.stalled_for() < self.quiet_timeout {
            sleep(Duration::from_millis(250)).await;
        }
        let last_error = self.ledger.errors().pop().map(|error| format!("; last error: {error}"));
        anyhow::anyhow!(
            "no progress for {} s: {} of {} messages acknowledged{}",
            self.quiet_timeout.as_secs(),
            self.ledger.counts().acked,
            self.plan.sends.len(),
            last_error.unwrap_or_default()
        )
    }
}

/// The start and the end of the sending.
#[derive(Clone)]
struct Schedule {
    started_at: Instant,
    stop: CancellationToken,
}
