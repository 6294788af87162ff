//! Keeps a backup at the destination to which the shipped log can be added, and merges, verifies and
//! prunes. One job at a time runs beside the shipping. Deciding that none is due needs no request.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use compliance::clock::Clock;
use store::StoreError;
use tasks::Backoff;
use tokio::sync::oneshot;
use tokio::time::Instant;
use wire::{ShardId, Slot};

use super::session::Session;
use super::{Opened, Source, detach};
use crate::create::{self, new_id};
use crate::log::{self, BLOCK, Stream};
use crate::manifest::{self, Backup, Manifest, Summary};
use crate::options::CreateOptions;
use crate::repository::{concise, is_outage};
use crate::segment::Check;
use crate::zone::ZoneAccess;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The interval at which the store is asked whether a job is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(900));
/// The missing files may belong to another tenant than the admin who reads this.
const INCOMPLETE: &str =
    "the backup lacks files that are lost or damaged; the server's log names them";

/// The newest backup, if it is intact.
struct Base {
    manifest: Manifest,
    /// A later trim shows that a purge may have removed data which the backup still has.
    firsts: Vec<(ShardId, Slot)>,
    /// The time that the full backup took.
    duration: Duration,
}

/// The backups that a job has left at the destination.
#[derive(Default)]
pub(crate) struct Outlook {
    base: Option<Base>,
    /// The start of each earlier chain.
    earlier_ms: Vec<u64>,
    /// The summary of the backup that the job has made.
    pub(crate) created: Option<Summary>,
    prune_error: Option<String>,
}

/// The state of the log when a job starts.
#[derive(Clone)]
pub(crate) struct Job {
    stream: Stream,
    broken_at: u64,
    lacking_at: u64,
    /// The blocks to merge.
    blocks: Range<u64>,
    is_thorough: bool,
}

impl Base {
    fn protects(&self, stream: Stream, broken_at: u64) -> bool {
        let (own, first) = self.manifest.log_start();
        own == stream && first > broken_at
    }

    /// Returns whether a new chain should replace this one.
    async fn is_outdated(&self, zone: &ZoneAccess, clock: &Clock) -> Result<bool, StoreError> {
        let base_ms = self.manifest.base_ms;
        // With a retention of 0 days, one of these reasons would always apply.
        let may_wait = clock.age(base_ms) < DAY / 2 && !clock.is_future(base_ms);
        if !may_wait && !create::is_chain_current(&zone.zone, clock, base_ms) {
            return Ok(true);
        }
        if may_wait && zone.zone.log_kept.is_zero() {
            return Ok(false);
        }
        // A purge rewrites cold history after it has trimmed the logs, and may do so for hours.
        if clock.age(base_ms) > 10 * self.duration
            && zone.cold_revision().await? != self.manifest.cold_revision
        {
            return Ok(true);
        }
        for (shard, first) in &self.firsts {
            if zone.raw.trimmed(*shard).await? > *first {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether an incremental backup should look for missing files, or bring the manifest up
    /// to date. One of an earlier release has no next shipment, and that release would ignore the log.
    fn needs_child(&self, options: &CreateOptions, lacking_at: u64) -> bool {
        !self.manifest.missing.is_empty()
            || self.manifest.next_shipment <= lacking_at
            || self.manifest.directory != options.directory
            || self.manifest.zones != options.zones
    }
}

impl Job {
    /// Merges the complete blocks from `merged` on.
    pub(crate) fn new(session: &Session, merged: u64, is_thorough: bool) -> Self {
        let blocks = merged..(session.next - 1) / BLOCK;
        let &Session { stream, broken_at, lacking_at, .. } = session;
        Self { stream, broken_at, lacking_at, blocks, is_thorough }
    }

    pub(crate) async fn run(self, source: &dyn Source) -> anyhow::Result<Outlook> {
        let (settings, opened) = (source.settings()?, source.open().await?);
        let Opened { zone, repository, options } = &opened;
        let mut is_thorough = self.is_thorough;
        for block in self.blocks.clone() {
            is_thorough |= !Box::pin(log::merge(repository, self.stream, block)).await?;
        }
        let mut base = Box::pin(read_base(&opened, is_thorough)).await?;
        let clock = Clock::read(&*zone.raw, &zone.zone).await?;
        let (needs_backup, extend) = match &base {
            Some(base)
                if base.protects(self.stream, self.broken_at)
                    && !base.is_outdated(zone, &clock).await? =>
            {
                (base.needs_child(options, self.lacking_at), Some(Check::Sizes))
            }
            Some(_) | None => (true, None),
        };
        let mut outlook = Outlook::default();
        if needs_backup {
            let options = CreateOptions { id: new_id(), extend, ..options.clone() };
            let summary =
                Box::pin(create::create_and_prune(zone, repository, &options, &settings)).await?;
            outlook.prune_error.clone_from(&summary.prune_error);
            outlook.created = Some(summary);
            base = Box::pin(read_base(&opened, false)).await?;
            for (shard, first) in base.iter_mut().flat_map(|base| &mut base.firsts) {
                // A store may return trimmed rows for a while.
                *first = (*first).max(zone.raw.trimmed(*shard).await?);
            }
        } else if let Err(error) = Box::pin(create::prune_own(zone, repository)).await {
            outlook.prune_error = Some(concise(error).to_string());
        }
        let newest_ms = base.as_ref().map(|base| base.manifest.base_ms);
        let all = manifest::all(repository).await?;
        outlook.earlier_ms =
            all.iter().map(|it| it.base_ms).filter(|ms| Some(*ms) != newest_ms).collect();
        Ok(Outlook { base, ..outlook })
    }
}

/// A thorough check reads the newest backup and the log after it. The other one compares its sizes.
async fn read_base(opened: &Opened, is_thorough: bool) -> anyhow::Result<Option<Base>> {
    let repository = &opened.repository;
    let read = async {
        let backup = Box::pin(Backup::open(repository, None, Check::Sizes)).await?;
        ensure!(!backup.needs_database_snapshot(), "its rows are in a database snapshot");
        let manifest = backup.manifest().clone();
        if is_thorough {
            let latest = Box::pin(Backup::latest(repository, Check::Checksums)).await?;
            if let Some(lost) = latest.manifest().missing.get(manifest.missing.len()) {
                return Err(anyhow!("{lost}"));
            }
        }
        let firsts = backup.state().await?.shards.iter().map(|it| (it.shard, it.first)).collect();
        let full = &backup.chain[0];
        let duration = Duration::from_millis(full.created_ms.saturating_sub(full.base_ms));
        anyhow::Ok(Base { manifest, firsts, duration })
    };
    match Box::pin(read).await {
        Ok(base) => Ok(Some(base)),
        Err(error) if is_outage(&error) => Err(error),
        Err(error) => {
            let error = format!("{error:#}");
            tracing::info!(zone = repository.zone, error, "a new full backup is needed");
            Ok(None)
        }
    }
}

struct Running {
    job: Job,
    outcome: oneshot::Receiver<anyhow::Result<Outlook>>,
}

pub(super) struct Upkeep {
    zone: String,
    source: Arc<dyn Source>,
    /// `None` until a job has inspected this destination.
    outlook: Option<Outlook>,
    running: Option<Running>,
    /// The stream and the next number when the last round ended.
    position: Option<(Stream, u64)>,
    /// The first block that may be unmerged.
    merged: u64,
    /// The next number at the last thorough check, and the earliest time of another one.
    verified: (u64, Instant),
    next_check: Instant,
    backoff: Backoff,
    error: Option<String>,
    warnings: Vec<String>,
}

impl Upkeep {
    /// The leaders of a deployment change too often for each to start with a thorough check.
    pub(super) fn new(zone: &str, source: Arc<dyn Source>, is_alone: bool) -> Self {
        let now = Instant::now();
        Self {
            zone: zone.to_owned(),
            source,
            outlook: None,
            running: None,
            position: None,
            merged: 0,
            verified: (0, if is_alone { now } else { now + DAY }),
            next_check: now,
            backoff: RETRY,
            error: None,
            warnings: Vec::new(),
        }
    }

    /// Forgets what it knows, unless a new session has found the destination as it was left.
    pub(super) fn resume(&mut self, session: &Session) {
        let continues =
            |(stream, next): (Stream, u64)| stream == session.stream && next <= session.next;
        let has_lost_backup = self.base().is_some() && !session.had_backup;
        if !self.position.is_some_and(continues) || has_lost_backup {
            (self.outlook, self.running) = (None, None);
            self.merged = (session.next / BLOCK).saturating_sub(1);
        }
        self.next_check = Instant::now();
    }

    pub(super) fn follow(&mut self, session: &Session) {
        self.position = Some((session.stream, session.next));
    }

    fn base(&self) -> Option<&Base> {
        self.outlook.as_ref()?.base.as_ref()
    }

    /// Returns whether a restore reaches the end of the session's log.
    pub(super) fn protects(&self, session: &Session) -> bool {
        self.base().is_some_and(|base| base.protects(session.stream, session.broken_at))
    }

    /// Like [`Self::protects`], if a backup has also looked for the files that the log lacks.
    fn covers(&self, session: &Session) -> bool {
        let after = session.broken_at.max(session.lacking_at);
        self.base().is_some_and(|base| base.protects(session.stream, after))
    }

    pub(super) fn is_complete(&self, session: &Session) -> bool {
        self.covers(session) && self.base().is_some_and(|it| it.manifest.missing.is_empty())
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn error(&self) -> Option<String> {
        self.error.clone()
    }

    pub(super) fn prune_error(&self) -> Option<String> {
        self.outlook.as_ref()?.prune_error.clone()
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.warnings.clone()
    }

    pub(super) async fn start_if_due(&mut self, session: &Session) {
        let now = Instant::now();
        let is_urgent = !self.covers(session) && self.error.is_none();
        if self.is_running() || (now < self.next_check && !is_urgent) {
            return;
        }
        self.next_check = now + CHECK_INTERVAL;
        let (verified, verify_at) = self.verified;
        let is_thorough = self.protects(session) && verified != session.next && now >= verify_at;
        let job = Job::new(session, self.merged, is_thorough);
        // An unreadable store fails the next shipment too.
        if is_thorough || !job.blocks.is_empty() || self.is_due(session).await.unwrap_or(false) {
            self.start(job);
        }
    }

    async fn is_due(&self, session: &Session) -> Result<bool, StoreError> {
        let Opened { zone, options, .. } = &session.opened;
        let (Some(outlook), Some(base)) = (&self.outlook, self.base()) else { return Ok(true) };
        if !self.protects(session)
            || base.needs_child(options, session.lacking_at)
            || outlook.prune_error.is_some()
        {
            return Ok(true);
        }
        let clock = Clock::read(&*zone.raw, &zone.zone).await?;
        let has_expired =
            |ms: &u64| *ms < base.manifest.base_ms && clock.age(*ms) > zone.zone.backups_kept;
        Ok(outlook.earlier_ms.iter().any(has_expired) || base.is_outdated(zone, &clock).await?)
    }

    fn start(&mut self, job: Job) {
        let (source, work) = (self.source.clone(), job.clone());
        let outcome = detach(move || async move { Box::pin(work.run(&*source)).await });
        self.running = Some(Running { job, outcome });
    }

    /// Waits for the running job. Cancel safe.
    pub(super) async fn finish(&mut self) {
        let Some(running) = &mut self.running else { return };
        let outcome = (&mut running.outcome).await;
        let Some(Running { job, .. }) = self.running.take() else { return };
        self.error = match outcome.unwrap_or_else(|_| Err(anyhow!("the backup has panicked"))) {
            Ok(outlook) => self.accept(&job, outlook),
            Err(error) => Some(concise(error).to_string()),
        };
        if self.error.is_some() {
            let zone = self.zone.clone();
            metrics::counter!("hearth_backup_failures_total", "zone" => zone).increment(1);
        }
        if self.error.is_some() || self.prune_error().is_some() {
            self.next_check = Instant::now() + self.backoff.next_pause();
        } else {
            self.backoff.reset();
            // The first thorough check follows the first inspection at once.
            let (verified, verify_at) = self.verified;
            let later = Instant::now() + CHECK_INTERVAL;
            self.next_check = if verified == 0 { verify_at.min(later) } else { later };
        }
    }

    /// Returns the error to report.
    fn accept(&mut self, job: &Job, outlook: Outlook) -> Option<String> {
        self.merged = self.merged.max(job.blocks.end);
        // A new full backup has been read back.
        if job.is_thorough || outlook.created.as_ref().is_some_and(|it| !it.incremental) {
            self.verified = (self.position.map_or(0, |(_, next)| next), Instant::now() + DAY);
        }
        let base = outlook.base.as_ref();
        let summary = outlook.created.clone().or_else(|| base.map(|it| it.manifest.summary()));
        self.warnings = summary.map(|it| it.warnings).unwrap_or_default();
        let error =
            match base.filter(|it| it.protects(job.stream, job.broken_at.max(job.lacking_at))) {
                Some(base) => (!base.manifest.missing.is_empty()).then_some(INCOMPLETE),
                None => Some("the new backup is missing from the destination"),
            };
        self.outlook = Some(outlook);
        error.map(str::to_owned)
    }

    /// Waits until a restore reaches the end of the session's log.
    pub(super) async fn protect(&mut self, session: &Session) -> anyhow::Result<()> {
        if !self.covers(session) {
            self.finish().await;
        }
        if !self.covers(session) {
            self.start(Job::new(session, u64::MAX, false));
            self.finish().await;
        }
        self.running = None;
        ensure!(self.covers(session), "{}", self.error.as_deref().unwrap_or_default());
        Ok(())
    }
}
