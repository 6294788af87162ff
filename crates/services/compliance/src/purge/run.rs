//! The steps of one purge. Each may produce data that the next one removes:
//!
//! 1. List the erasures that are hidden. Only these are attested.
//! 2. Wait for the consumers, then let the services delete their files and table entries.
//! 3. Scrub all superseded values.
//! 4. Wait for the readers again, and trim the logs.
//! 5. Replace the objects of cold history that contain hidden data, and move old rows there.
//! 6. Purge the store.
//! 7. Purge the search indexes, which can no longer be rebuilt from an old frame.
//! 8. Have each region sign its attestations.
//!
//! After a failure the remaining steps still remove what they can, but a region is attested only if
//! every step that concerns it has succeeded.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt as _};
use serde::Serialize;
use serde_json::{Value, json};
use store::{Purge, SettledLog};
use tasks::Backoff;
use tasks::clock::unix_ms;
use tokio::time::{Instant, timeout};
use topology::world::Zone;
use wire::command::Refusal;
use wire::{ErrorCode, Position, RegionId, TenantId};

use super::attestation::{self, Batches};
use super::logs::{Keep, Logs};
use super::{call_in, compaction, last_success, tenants, uncompacted};
use crate::clock::Clock;
use crate::cold::ColdHistory;
use crate::upkeep::{LEADER_SEEN, Marks};
use crate::zone_scan::unreadable;
use crate::{Shared, scrubber};

/// Time after which a step is no longer retried.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of a step after a failure, when it may depend on a region that is down.
const DEGRADED_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of the first call to a region, which may have just restarted.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(8);
const CONCURRENT_SHARDS_MAX: usize = 64;
const PROBLEMS_MAX: usize = 16;

/// The result of a run. A region is in neither list if it can only finish together with a region
/// that is being waited for.
#[derive(Serialize)]
pub(super) struct Report {
    zone: String,
    pub(super) hold_repair_error: Option<String>,
    pub(super) cold_history_error: Option<String>,
    archived_rows: Option<u64>,
    pub(super) lost_messages: Option<u64>,
    purged: Vec<String>,
    pub(super) waiting_for: Vec<String>,
    pub(super) commands: Vec<String>,
    pub(super) problems: Vec<String>,
}

pub(super) struct Run<'a> {
    shared: &'a Arc<Shared>,
    zone: &'a Zone,
    tenants: Vec<TenantId>,
    started_ms: u64,
    /// The regions for which every step so far has succeeded.
    clean: BTreeSet<RegionId>,
    /// The regions that have caused a failure.
    waiting_for: BTreeSet<RegionId>,
    archived_rows: Option<u64>,
    /// A failure to move or repair cold history, which leaves no hidden data behind.
    cold_history_error: Option<String>,
    commands: Vec<String>,
    problems: Vec<String>,
}

impl<'a> Run<'a> {
    pub(super) fn new(shared: &'a Arc<Shared>, zone: &'a Zone) -> Self {
        Self {
            shared,
            zone,
            tenants: tenants(shared, zone.id),
            started_ms: unix_ms(),
            clean: zone.regions.iter().copied().collect(),
            waiting_for: BTreeSet::new(),
            cold_history_error: None,
            archived_rows: None,
            commands: Vec::new(),
            problems: Vec::new(),
        }
    }

    /// Purges everything that is hidden. On CQL, waits for `hearth upkeep` if it is running, and
    /// otherwise reports the commands for the operator.
    pub(super) async fn on_demand(mut self) -> Report {
        const STEP: &str = "compacting the database";
        self.contact_regions().await;
        let hidden = Box::pin(self.purge(Keep::Nothing)).await;
        let Some(request) = Box::pin(self.request_compaction(&hidden)).await else {
            return self.report();
        };
        let (marks, id) = (self.marks(), self.started_ms);
        let is_running = || async move { marks.is_recent(LEADER_SEEN).await.map_err(unreadable) };
        if self.step(STEP, is_running).await {
            self.commands.clear();
            tracing::info!(zone = self.zone.name, "waiting for `hearth upkeep`");
            match Box::pin(compaction::wait(marks, request)).await {
                Ok(()) => {
                    self.clean = self.zone.regions.iter().copied().collect();
                    return Box::pin(self.finish_compacted()).await;
                }
                Err(refusal) => self.fail(STEP, refusal.message),
            }
        }
        self.commands.push(format!("# Repeat `hearth admin purge` with --compacted --run {id}"));
        self.report()
    }

    /// Saves this run and requests its compaction, if that is all that it lacks.
    async fn request_compaction(&mut self, hidden: &Batches) -> Option<Position> {
        if self.commands.is_empty() || !self.problems.is_empty() {
            return None;
        }
        let (shared, marks, id) = (self.shared, self.marks(), self.started_ms);
        // Such a zone has no table for the run, and each of its former tenants was purged first.
        if self.tenants.is_empty() {
            self.record(id).await;
        }
        let save = || async move {
            uncompacted::save(shared, marks.zone.id, id, hidden).await?;
            compaction::request(marks, id).await.map(Some)
        };
        self.step("saving the purge", save).await
    }

    /// Completes the run that `hearth upkeep` has compacted, unless another node has done so.
    pub(super) async fn finish_compacted(mut self) -> Report {
        let (shared, marks) = (self.shared, self.marks());
        self.contact_regions().await;
        let compacted = self.step("attesting", || compaction::compacted(shared, marks)).await;
        if let Some((id, runs)) = compacted {
            // A later run still awaits its own compaction.
            Box::pin(self.complete(id, &runs[&id], id)).await;
        }
        self.report()
    }

    /// Attests a compacted run, and deletes the saved runs up to `last`.
    async fn complete(&mut self, id: u64, batches: &Batches, last: u64) {
        let (shared, zone) = (self.shared, self.zone.id);
        self.attest(batches, true).await;
        if self.problems.is_empty() {
            self.step("attesting", || uncompacted::clear(shared, zone, id, last)).await;
        }
        self.record(id).await;
    }

    fn marks(&self) -> Marks<'a> {
        Marks { store: &*self.shared.context.store, zone: self.zone }
    }

    /// Completes an earlier run whose commands the operator has executed.
    pub(super) async fn confirm(mut self, id: Option<u64>) -> Report {
        let (shared, zone) = (self.shared, self.zone.id);
        self.contact_regions().await;
        let runs = self.step("attesting", || uncompacted::list(shared, zone)).await;
        if runs.is_empty() && id.is_none() {
            // The embedded store needs no compaction, so this is an ordinary purge there.
            Box::pin(self.purge(Keep::Nothing)).await;
            if self.commands.is_empty() {
                return self.report();
            }
        }
        match uncompacted::select(&runs, id) {
            // The operator's commands have reset the grace periods that any other run needs.
            Ok(id) => Box::pin(self.complete(id, &runs[&id], u64::MAX)).await,
            Err(reason) => self.fail("attesting", reason),
        }
        self.report()
    }

    /// Purges everything that can be purged without the operator.
    pub(super) async fn scheduled(mut self) -> Report {
        self.contact_regions().await;
        let hidden = Box::pin(self.purge(Keep::Nothing)).await;
        // Without `hearth upkeep`, a saved run would only make the operator's confirmation ambiguous.
        if !self.commands.is_empty() && matches!(self.marks().time(LEADER_SEEN).await, Ok(None)) {
            let zone = &self.zone.name;
            tracing::warn!(zone, "the database needs compaction, start `hearth upkeep`");
        } else {
            Box::pin(self.request_compaction(&hidden)).await;
        }
        self.report()
    }

    async fn purge(&mut self, keep: Keep) -> Batches {
        let (shared, zone, tenants) = (self.shared, self.zone.id, &self.tenants.clone());
        let hidden =
            self.step("listing erasures", || attestation::hidden(shared, zone, tenants)).await;
        self.settle_logs(Keep::All).await;
        if !self.in_all_regions("purge.services", self.retries()).await {
            // The table entries that were not deleted are stored in every region.
            self.clean.clear();
        }
        self.step("scrubbing", || scrubber::flush(shared, zone)).await;
        let (logs, has_all_logs) = self.settle_logs(keep).await;
        Box::pin(self.maintain_cold_history(&logs)).await;
        let mut request = Purge::new(zone, logs, has_all_logs, unix_ms());
        let clock = Box::pin(Clock::read(&*shared.context.store, self.zone)).await;
        request.expiry_ms = clock.map_or(0, |clock| clock.earliest_ms());
        request.has_erasures = hidden.iter().any(|(_, batch)| !batch.ids.is_empty());
        match shared.context.store.purge(&request).await {
            Ok(outcome) => {
                self.clean.retain(|region| outcome.purged.contains(region));
                self.commands = outcome.commands;
                outcome.failed.iter().for_each(|(&region, reason)| self.fail_in(region, reason));
            }
            Err(error) => self.fail("purging the store", error),
        }
        self.in_all_regions("purge.indexes", self.retries()).await;
        self.attest(&hidden, false).await;
        if self.clean.len() == self.zone.regions.len() {
            self.record(self.started_ms).await;
        }
        hidden
    }

    async fn maintain_cold_history(&mut self, logs: &[SettledLog]) {
        const STEP: &str = "cold history";
        let zone = self.zone;
        let cold = &ColdHistory::new(self.shared, zone);
        let exists = self.step(STEP, || cold.exists()).await;
        if !self.problems.is_empty() {
            // The archiver needs every region and finished scrubs.
            self.clean.retain(|_| !exists);
            if exists && self.waiting_for.is_empty() {
                self.report_lost_objects(cold).await;
            }
            return;
        }
        if self.tenants.is_empty() || (!exists && zone.archive_after.is_none()) {
            return;
        }
        // Only the operator can bring back a folder.
        let briefly = Retries { within: DEGRADED_TIMEOUT, ..self.retries() };
        if !self.in_all_regions("purge.folder", briefly).await {
            self.clean.retain(|_| !exists);
            return;
        }
        let chats = &self.step(STEP, || cold.long_chats(logs)).await;
        if let Err(error) = cold.refresh(chats).await {
            // Retries cannot bring back an object that no region has.
            match cold.repair(chats, self.shared.context.node.region).await {
                Ok(()) => self.step(STEP, || cold.refresh(chats)).await,
                Err(_) => self.fail("rewriting objects", error.message),
            }
        }
        // This waits for unfinished writes, so it precedes those that contain no hidden data.
        self.in_all_regions("purge.cold", self.retries()).await;
        // The regions have just responded, and only the operator can remove a stray copy.
        self.in_all_regions("purge.strays", Retries { within: DEGRADED_TIMEOUT, ..self.retries() })
            .await;
        let mut outcome = Ok(());
        for &region in &zone.regions {
            outcome = outcome.and(cold.repair(chats, region).await);
            if zone.archive_after.is_some() {
                let asked = call_in(
                    self.shared,
                    (&self.tenants[0], region),
                    "purge.may_archive",
                    &Value::Null,
                );
                outcome = outcome.and(asked.await.map(drop));
            }
        }
        // A storage that has lost objects or cannot replace them gets no further rows.
        if outcome.is_ok() && self.problems.is_empty() {
            outcome = cold.archive(chats, self.started_ms).await;
        }
        self.archived_rows = Some(cold.moved_rows());
        if let Err(error) = outcome {
            tracing::error!(zone = zone.name, %error, "failed to move or repair cold history");
            self.cold_history_error = Some(error.message);
        }
    }

    /// A lost object may have failed a scrub, and the operator needs the names of all of them.
    async fn report_lost_objects(&mut self, cold: &ColdHistory<'_>) {
        let chats = self.step("cold history", || cold.long_chats(&[])).await;
        let repaired = match cold.create_folder().await {
            Ok(()) => cold.repair(&chats, self.shared.context.node.region).await,
            Err(error) => Err(error),
        };
        self.cold_history_error = repaired.err().map(|error| error.message);
    }

    async fn record(&self, started_ms: u64) {
        if self.problems.is_empty() {
            Box::pin(last_success::record(self.shared, self.zone, started_ms)).await;
        }
    }

    async fn contact_regions(&mut self) {
        let retries = Retries { within: CONTACT_TIMEOUT, cancels: true };
        self.in_all_regions("purge.status", retries).await;
        let world = &self.shared.context.world;
        let names = self.waiting_for.iter().map(|&region| world.region_name(region));
        self.problems =
            names.map(|name| format!("{name} is down or runs no compliance service")).collect();
    }

    /// Returns the logs that are settled and trimmed, and whether these are all of them.
    async fn settle_logs(&mut self, keep: Keep) -> (Vec<SettledLog>, bool) {
        let (context, zone) = (&self.shared.context, self.zone);
        let mut stopped = wire::service::NAMES.to_vec();
        stopped.retain(|service| !context.is_offered(service));
        let logs = Logs { store: context.store.clone(), regions: zone.regions.clone(), stopped };
        let deadline = Instant::now() + self.retries().within;
        let mut shards = context.world.all_shards();
        shards.retain(|shard| shard.zone == zone.id);
        let trims: Vec<_> = shards.iter().map(|&shard| logs.trim(shard, keep, deadline)).collect();
        let results: Vec<_> = stream::iter(trims).buffered(CONCURRENT_SHARDS_MAX).collect().await;
        // A region that is down also blocks the consumers of the other regions.
        let is_explained = !self.waiting_for.is_empty();
        let mut settled = Vec::new();
        for (shard, result) in shards.iter().zip(results) {
            match result {
                Ok(log) => settled.push(log),
                Err(blocked) => {
                    self.waiting_for.extend((!is_explained).then_some(blocked.region));
                    self.fail(shard, blocked.reason);
                }
            }
        }
        let has_all = settled.len() == shards.len();
        (settled, has_all)
    }

    async fn attest(&mut self, batches: &Batches, is_compacted: bool) {
        for (tenant, batch) in batches {
            if !batch.ids.is_empty() {
                let (regions, retries) = (self.clean.iter().copied().collect(), self.retries());
                let request = json!(attestation::Request { ids: batch.ids.clone(), is_compacted });
                self.call(tenant, regions, ("purge.attest", &request), retries).await;
            }
        }
    }

    /// Calls the regions that have not failed yet, and returns whether all calls succeeded.
    async fn in_all_regions(&mut self, operation: &str, retries: Retries) -> bool {
        let Some(tenant) = self.tenants.first().cloned() else { return true };
        let mut regions = self.zone.regions.clone();
        regions.retain(|region| !self.waiting_for.contains(region));
        let known = self.waiting_for.clone();
        self.call(&tenant, regions, (operation, &Value::Null), retries).await;
        let has_succeeded = self.waiting_for == known;
        if !known.is_empty() {
            // Later failures are usually a consequence of the first.
            self.waiting_for = known;
        }
        has_succeeded
    }

    async fn call(
        &mut self,
        tenant: &TenantId,
        regions: Vec<RegionId>,
        (operation, body): (&str, &Value),
        retries: Retries,
    ) {
        let shared = self.shared;
        let call = |region| retries.run(move || call_in(shared, (tenant, region), operation, body));
        let results = join_all(regions.iter().copied().map(call)).await;
        for (region, result) in regions.into_iter().zip(results) {
            if let Err(refusal) = result {
                self.fail_in(region, format!("{operation}: {}", refusal.message));
            }
        }
    }

    /// Runs a step that concerns all regions. Returns the default value if it fails.
    async fn step<T: Default, F>(&mut self, name: &str, attempt: impl Fn() -> F) -> T
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let result = self.retries().run(attempt).await;
        result.inspect_err(|refusal| self.fail(name, &refusal.message)).unwrap_or_default()
    }

    fn retries(&self) -> Retries {
        let cancels = !self.problems.is_empty();
        Retries { within: if cancels { DEGRADED_TIMEOUT } else { STEP_TIMEOUT }, cancels }
    }

    fn fail(&mut self, step: impl Display, reason: impl Display) {
        self.clean.clear();
        self.problems.push(format!("{step}: {reason}"));
    }

    fn fail_in(&mut self, region: RegionId, reason: impl Display) {
        self.clean.remove(&region);
        self.waiting_for.insert(region);
        self.problems.push(format!("{}: {reason}", self.shared.context.world.region_name(region)));
    }

    fn report(self) -> Report {
        let Self { shared, zone, clean, mut waiting_for, mut commands, mut problems, .. } = self;
        if waiting_for.is_empty() {
            waiting_for.extend(zone.regions.iter().filter(|region| !clean.contains(region)));
        }
        if !problems.is_empty() {
            // Compacting would not complete this purge.
            commands.clear();
        }
        problems.truncate(PROBLEMS_MAX);
        let names = |regions: BTreeSet<RegionId>| -> Vec<String> {
            regions.into_iter().map(|id| shared.context.world.region_name(id)).collect()
        };
        let (zone, purged, waiting_for) = (zone.name.clone(), names(clean), names(waiting_for));
        let outcome = if waiting_for.is_empty() { "purged" } else { "waiting" };
        metrics::counter!("hearth_purges_total", "zone" => zone.clone(), "outcome" => outcome)
            .increment(1);
        tracing::info!(zone, ?purged, ?waiting_for, ?problems, "purge finished");
        Report {
            zone,
            purged,
            waiting_for,
            commands,
            problems,
            hold_repair_error: None,
            lost_messages: None,
            cold_history_error: self.cold_history_error,
            archived_rows: self.archived_rows,
        }
    }
}

#[derive(Clone, Copy)]
struct Retries {
    within: Duration,
    /// Whether an attempt in progress is cancelled at the deadline.
    cancels: bool,
}

impl Retries {
    async fn run<T, F>(self, attempt: impl Fn() -> F) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let deadline = Instant::now() + self.within;
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        let mut failure = Refusal::new(ErrorCode::HomeUnavailable, "timed out");
        while Instant::now() < deadline {
            let limit = if self.cancels { deadline - Instant::now() } else { Duration::MAX };
            match timeout(limit, Box::pin(attempt())).await {
                Ok(Ok(value)) => return Ok(value),
                Ok(Err(refusal)) => {
                    if refusal.message != failure.message {
                        tracing::info!(
                            error = refusal.message,
                            "a step of the purge failed, retrying"
                        );
                    }
                    failure = refusal;
                }
                Err(_) => break,
            }
            backoff.pause().await;
        }
        Err(failure)
    }
}
