//! The running backup of a zone. It ships the new frames and files at every interval, and makes
//! full backups beside that. A failure is reported and retried, and never affects the mesh.
//!
//! | module | purpose |
//! |---|---|
//! | `session` | continues the shipped log of one destination |
//! | `batch` | reads the shard logs up to a consistent cut |
//! | `uploads` | copies the files to which those frames refer |
//! | `upkeep` | makes full backups, and merges, verifies and prunes |
//! | `election` | chooses the node of a deployment that ships |

mod batch;
pub(crate) mod election;
pub(crate) mod session;
pub(crate) mod upkeep;
mod uploads;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures_util::future::LocalBoxFuture;
use tasks::Backoff;
use tasks::clock::unix_ms;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};

use self::election::Election;
use self::session::{Round, Session};
use self::upkeep::Upkeep;
use crate::manifest::Settings;
use crate::options::CreateOptions;
use crate::owner::NotOwner;
use crate::repository::{Repository, concise, is_outage};
use crate::zone::ZoneAccess;
use crate::{create, status};

/// The time between two shipments while the zone changes.
const SHIP_INTERVAL: Duration = Duration::from_secs(2);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(4));
/// Only an operator can end a refusal or another lasting error, and each attempt reads all manifests.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);
/// After failing for this long, a node lets another one try.
const FAILING_MAX: Duration = Duration::from_secs(20);
/// The interval at which the store learns that the backup is current.
const RECORD_INTERVAL_MS: u64 = 30_000;

/// Gives the running backup access to a zone and its destination.
pub trait Source: Send + Sync + 'static {
    /// Returns the configuration files. It is called at every interval, and a change is followed by
    /// a call of [`Source::open`].
    ///
    /// # Errors
    /// Fails if a file is unreadable.
    fn settings(&self) -> anyhow::Result<Settings>;

    /// Is called at the start, after each failure, and for each full backup.
    fn open(&self) -> LocalBoxFuture<'_, anyhow::Result<Opened>>;
}

pub struct Opened {
    pub zone: ZoneAccess,
    pub repository: Repository,
    /// Its `id` and `extend` are ignored.
    pub options: CreateOptions,
}

/// The state of the running backup.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// Everything that was acknowledged before this time, in Unix milliseconds, can be restored.
    pub complete_ms: Option<u64>,
    pub error: Option<String>,
    /// See [`Summary::prune_error`](crate::Summary::prune_error).
    pub prune_error: Option<String>,
    pub warnings: Vec<String>,
}

/// The handle of a zone's running backup. Dropping it cancels the backup.
pub struct Shipper {
    status: watch::Receiver<Status>,
    stopping: watch::Sender<bool>,
    outcome: oneshot::Receiver<anyhow::Result<()>>,
}

impl Shipper {
    /// Starts the backup of a zone. Without an `election`, no other process may ship that zone.
    ///
    /// # Panics
    /// Panics outside a runtime.
    #[must_use]
    pub fn start(zone: &str, source: Arc<dyn Source>, election: Option<Election>) -> Self {
        let (status_tx, status) = watch::channel(Status::default());
        let (stopping, stopping_rx) = watch::channel(false);
        let zone = zone.to_owned();
        let outcome = detach(move || async move {
            let is_alone = election.is_none();
            let mut driver = Driver {
                upkeep: Upkeep::new(&zone, source.clone(), is_alone),
                zone,
                source,
                status: status_tx,
                stopping: stopping_rx,
                writer: rand::random(),
                is_alone,
                session: None,
                recorded: None,
            };
            match election {
                Some(election) => Box::pin(driver.run_elected(&election)).await,
                None => Box::pin(driver.lead()).await,
            }
        });
        Self { status, stopping, outcome }
    }

    #[must_use]
    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// Waits until everything that is committed can be restored from the destination.
    ///
    /// # Errors
    /// Fails without retrying if the store or the destination does.
    pub async fn stop(self) -> anyhow::Result<()> {
        let Self { stopping, outcome, .. } = self;
        stopping.send_replace(true);
        outcome.await.context("the backup has panicked")?.map_err(concise)
    }
}

/// Runs a future on its own thread, so that compression and checksums delay no other task. Dropping
/// the result cancels it.
fn detach<F: Future<Output: Send + 'static> + 'static>(
    work: impl FnOnce() -> F + Send + 'static,
) -> oneshot::Receiver<F::Output> {
    let (runtime, (mut sender, receiver)) = (tokio::runtime::Handle::current(), oneshot::channel());
    tokio::task::spawn_blocking(move || {
        let work = Box::pin(work());
        let output = runtime.block_on(async {
            tokio::select! {
                output = work => Some(output),
                () = sender.closed() => None,
            }
        });
        if let Some(output) = output {
            _ = sender.send(output);
        }
    });
    receiver
}

async fn until_stopping(stopping: &mut watch::Receiver<bool>) {
    if stopping.wait_for(|is_stopping| *is_stopping).await.is_err() {
        // The handle was dropped, which cancels this future.
        std::future::pending::<()>().await;
    }
}

struct Driver {
    zone: String,
    source: Arc<dyn Source>,
    status: watch::Sender<Status>,
    stopping: watch::Receiver<bool>,
    writer: u64,
    is_alone: bool,
    session: Option<Session>,
    upkeep: Upkeep,
    /// When the store last learned the state, and whether that was complete.
    recorded: Option<(u64, bool)>,
}

impl Driver {
    async fn run_elected(&mut self, election: &Election) -> anyhow::Result<()> {
        loop {
            let mut stopping = self.stopping.clone();
            let stopped = async {
                until_stopping(&mut stopping).await;
                Box::pin(election.until_shipped()).await
            };
            let term = tokio::select! {
                term = election.win() => term,
                shipped = stopped => return shipped,
            };
            tracing::info!(zone = self.zone, "this node now ships the backup");
            let outcome = tokio::select! {
                outcome = Box::pin(self.lead()) => Some(outcome),
                () = election.until_replaced(term) => None,
            };
            self.session = None;
            self.upkeep = Upkeep::new(&self.zone, self.source.clone(), false);
            let Some(outcome) = outcome else { continue };
            election.resign(term).await;
            if outcome.is_ok() || *self.stopping.borrow() {
                return outcome;
            }
            sleep(SHIP_INTERVAL).await;
        }
    }

    /// Ships until the stop, or until another node should try.
    async fn lead(&mut self) -> anyhow::Result<()> {
        let (mut backoff, mut succeeded) = (RETRY, Instant::now());
        while !*self.stopping.borrow() {
            let started = Instant::now();
            let next = match Box::pin(self.step()).await {
                Ok(round) => {
                    backoff.reset();
                    succeeded = Instant::now();
                    if round.has_more { started } else { started + SHIP_INTERVAL }
                }
                Err(error) => {
                    let is_lasting = succeeded.elapsed() > 2 * REFUSED_PAUSE && !is_outage(&error);
                    let is_refused = is_lasting || error.is::<NotOwner>();
                    let error = concise(error);
                    self.report(Some(error.to_string()), Vec::new());
                    metrics::counter!("hearth_backup_failures_total", "zone" => self.zone.clone())
                        .increment(1);
                    if !self.is_alone && succeeded.elapsed() > FAILING_MAX {
                        return Err(error);
                    }
                    Instant::now() + if is_refused { REFUSED_PAUSE } else { backoff.next_pause() }
                }
            };
            tokio::select! {
                () = sleep_until(next) => {}
                () = until_stopping(&mut self.stopping) => {}
                () = self.upkeep.finish(), if self.upkeep.is_running() => {}
            }
        }
        Box::pin(self.flush()).await
    }

    async fn step(&mut self) -> anyhow::Result<Round> {
        let round = self.ship(false).await?;
        let session = self.session.as_ref().expect("a shipment leaves a session");
        Box::pin(self.upkeep.start_if_due(session)).await;
        self.publish(&round).await;
        Ok(round)
    }

    /// Ships the rest, and completes the backup to which a restore adds it.
    async fn flush(&mut self) -> anyhow::Result<()> {
        while self.ship(false).await?.has_more {}
        let session = self.session.as_ref().expect("a shipment leaves a session");
        Box::pin(self.upkeep.protect(session)).await?;
        let mut round = self.ship(true).await?;
        while round.has_more {
            round = self.ship(true).await?;
        }
        self.recorded = None;
        self.publish(&round).await;
        let session = self.session.as_ref().expect("a shipment leaves a session");
        ensure!(self.upkeep.protects(session), "the destination changed during the stop");
        Ok(())
    }

    /// A session may merely be outdated, so only the failure of a new one counts.
    async fn ship(&mut self, is_last: bool) -> anyhow::Result<Round> {
        let settings = self.source.settings()?;
        if let Some(mut session) = self.session.take().filter(|it| it.has_settings(&settings))
            && let Ok(round) = Box::pin(session.ship(is_last)).await
        {
            self.upkeep.follow(&session);
            self.session = Some(session);
            return Ok(round);
        }
        let opened = self.source.open().await?;
        if self.status.borrow().error.is_some() {
            // The destination may be full.
            Box::pin(create::make_room(&opened.zone, &opened.repository)).await;
        }
        let mut session =
            Box::pin(Session::open(opened, settings, self.writer, self.is_alone)).await?;
        self.upkeep.resume(&session);
        let round = Box::pin(session.ship(is_last)).await?;
        self.upkeep.follow(&session);
        self.session = Some(session);
        Ok(round)
    }

    async fn publish(&mut self, round: &Round) {
        let Some(session) = &self.session else { return };
        let warnings = [session.warnings(), self.upkeep.warnings()].concat();
        self.report(self.upkeep.error(), warnings);
        if round.has_more {
            return;
        }
        let (zone, is_complete) = (&session.opened.zone, self.upkeep.is_complete(session));
        if is_complete {
            self.status.send_modify(|status| status.complete_ms = Some(round.until_ms));
            status::set_gauge(&zone.zone, round.until_ms / 1_000);
        }
        let now_ms = unix_ms();
        let is_recorded = self.recorded.is_some_and(|(ms, was_complete)| {
            was_complete == is_complete && now_ms.abs_diff(ms) < RECORD_INTERVAL_MS
        });
        let complete_ms = is_complete.then_some(round.until_ms);
        if !is_recorded && status::record_shipped(zone, complete_ms).await.is_ok() {
            self.recorded = Some((now_ms, is_complete));
        }
    }

    /// Logs only what is new.
    fn report(&self, error: Option<String>, warnings: Vec<String>) {
        let zone = self.zone.as_str();
        self.status.send_modify(|status| {
            if let Some(error) = error.as_ref().filter(|_| error != status.error) {
                tracing::error!(zone, %error, "backup failed, retrying");
            }
            for warning in warnings.iter().filter(|it| !status.warnings.contains(it)) {
                tracing::warn!(zone, %warning, "backup has a warning");
            }
            if error.is_none() || !warnings.is_empty() {
                status.warnings = warnings;
            }
            (status.error, status.prune_error) = (error, self.upkeep.prune_error());
        });
    }
}
