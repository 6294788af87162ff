//! Compares the regions' copies of each hold with its catalogue, replaces those that are missing or
//! damaged, and records the objects that are lost everywhere.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use objects::Path;
use serde::{Deserialize, Serialize};
use service::{Call, Reply, bad_request};
use tasks::clock::unix_time;
use wire::command::Refusal;
use wire::{ErrorCode, RegionId, TenantId, ZoneId};

use super::catalogue::Object;
use super::vault::{Vault, object_key};
use super::{TABLE, live, unavailable};
use crate::Shared;
use crate::archive::{Archive, collect};
use crate::jobs::{self, Job, Outcome};

pub(crate) const JOB: Job =
    Job { table: TABLE, run: |shared, tenant| Box::pin(run(shared, tenant)) };
pub(super) const CHECK: &str = "holds.check";

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Lets the other regions start, and combines the runs that the phases of a new hold trigger.
const START_DELAY: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(5 * 60);
/// A routine repair reads the content of each object once in this many days.
const VERIFICATION_DAYS: u64 = 32;
const CONCURRENCY: usize = 8;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Mode {
    /// Compares all sizes and a share of the contents. It needs every region, so that a brief outage
    /// does not cause a third copy of everything.
    Routine,
    /// Compares all contents. A region that is away may never return, so its copies do not count.
    Thorough,
}

#[derive(Serialize, Deserialize)]
struct Check {
    object: Object,
    reads_content: bool,
}

/// The state of one copy, in the order in which a repair visits them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum State {
    Intact,
    Damaged,
    Missing,
}

async fn run(shared: Arc<Shared>, tenant: TenantId) -> Outcome {
    if live(&shared, &tenant).await?.is_empty() {
        return Ok(None);
    }
    tokio::time::sleep(START_DELAY).await;
    let Err(error) = Box::pin(repair_tenant(&shared, &tenant, Mode::Routine)).await else {
        return Ok(Some(DAY));
    };
    jobs::report(TABLE, &tenant, &error);
    Ok(Some(RETRY_DELAY))
}

/// Repairs what it can, and returns whether any hold has lost an object.
///
/// # Errors
/// Fails if an object that is not lost may still have too few copies.
pub(crate) async fn repair_zone(
    shared: &Shared,
    zone: ZoneId,
    mode: Mode,
) -> Result<bool, Refusal> {
    let tenants = shared.context.tenants_with_table(zone, TABLE).await?;
    let mut results = Vec::new();
    for chunk in tenants.chunks(CONCURRENCY) {
        let repairs = chunk.iter().map(|tenant| Box::pin(repair_tenant(shared, tenant, mode)));
        results.extend(join_all(repairs.collect::<Vec<_>>()).await);
    }
    any(results)
}

async fn repair_tenant(shared: &Shared, tenant: &TenantId, mode: Mode) -> Result<bool, Refusal> {
    let Some(zone) = shared.context.world.zone_of(tenant) else { return Ok(false) };
    let away = shared.context.regions_away(zone.id);
    let mut results = Vec::new();
    for hold in live(shared, tenant).await? {
        let vault = Vault::new(shared, tenant, &hold.id);
        let mut regions = vault.targets();
        regions.retain(|region| mode == Mode::Routine || !away.contains(region));
        let lost = vault.catalogue.lost(u16::MAX).await?;
        let repair = Repair { shared, vault, regions, mode, lost };
        results.push(Box::pin(repair.run()).await);
    }
    any(results)
}

fn any(results: Vec<Result<bool, Refusal>>) -> Result<bool, Refusal> {
    Ok(results.into_iter().collect::<Result<Vec<_>, _>>()?.contains(&true))
}

/// The repair of one hold.
struct Repair<'a> {
    shared: &'a Shared,
    vault: Vault<'a>,
    regions: Vec<RegionId>,
    mode: Mode,
    /// The keys that were recorded as lost before this repair.
    lost: BTreeSet<String>,
}

impl Repair<'_> {
    async fn run(&self) -> Result<bool, Refusal> {
        let catalogue = &self.vault.catalogue;
        let (mut cursor, mut outcome) = (None, Ok(()));
        while let Some(page) = catalogue.next_page(&mut cursor).await? {
            let checks: Vec<Check> = page.into_iter().map(|object| self.plan(object)).collect();
            let states = try_join_all(self.regions.iter().map(|it| self.ask(*it, &checks))).await?;
            let mut repairs = Vec::new();
            for (index, check) in checks.iter().enumerate() {
                let copies = states.iter().map(|it| it[index]).zip(self.regions.clone()).collect();
                repairs.push(Box::pin(self.repair(&check.object, copies)));
            }
            for chunk in repairs.chunks_mut(CONCURRENCY) {
                for result in join_all(chunk).await {
                    outcome = outcome.and(result);
                }
            }
        }
        let mut has_losses = false;
        for key in catalogue.lost(u16::MAX).await? {
            // The media service may still have the original, or have it again.
            if let Some(media_id) = key.strip_prefix("files/")
                && self.vault.copy_file(media_id).await?
            {
                catalogue.unmark_lost(&key).await?;
            } else {
                has_losses = true;
            }
        }
        outcome.map(|()| has_losses)
    }

    fn plan(&self, object: Object) -> Check {
        let day = unix_time().as_secs() / DAY.as_secs();
        let offset: u64 = object.checksums.sha256.bytes().map(u64::from).sum();
        let is_due = (day + offset).is_multiple_of(VERIFICATION_DAYS);
        let reads_content =
            is_due || self.mode == Mode::Thorough || self.lost.contains(&object.key);
        Check { object, reads_content }
    }

    async fn ask(&self, region: RegionId, checks: &[Check]) -> Result<Vec<State>, Refusal> {
        let body = service::body(serde_json::to_vec(checks).map_err(bad_request)?);
        let reply =
            self.shared.context.call_long(self.vault.call_head(region, CHECK), body).await?;
        let states = serde_json::from_slice::<Vec<State>>(&collect(reply.body).await?).ok();
        let states = states.filter(|states| states.len() == checks.len());
        states.ok_or_else(|| unavailable("unexpected response"))
    }

    async fn repair(
        &self,
        object: &Object,
        mut copies: Vec<(State, RegionId)>,
    ) -> Result<(), Refusal> {
        let (vault, key) = (&self.vault, object.key.as_str());
        let has_intact = copies.iter().any(|(state, _)| *state == State::Intact);
        if !has_intact && !vault.is_readable(object).await? {
            return vault.catalogue.mark_lost(key).await;
        }
        if self.lost.contains(key) {
            vault.catalogue.unmark_lost(key).await?;
        }
        copies.sort_by_key(|(state, _)| *state);
        let (mut needed, mut reason) = (vault.write_quorum(), "a region is away".to_owned());
        for (state, region) in copies {
            if state == State::Damaged || (state == State::Missing && needed > 0) {
                let body = vault.read(object).await?;
                if let Err(refusal) = vault.put_in(region, key, body, object.checksums.bytes).await
                {
                    let name = self.shared.context.world.region_name(region);
                    reason = format!("{name}: {}", refusal.message);
                    continue;
                }
                tracing::warn!(key, region = region.0, "replaced a copy of a legal hold's object");
            }
            needed = needed.saturating_sub(1);
        }
        if needed > 0 {
            let message = format!("an object of a legal hold has too few copies: {reason}");
            return Err(Refusal::new(ErrorCode::Internal, message));
        }
        Ok(())
    }
}

/// Handles [`CHECK`]. The path is the id of a hold.
pub(super) async fn serve(shared: &Shared, call: Call) -> Result<Reply, Refusal> {
    let directory = object_key(&call.head.tenant, call.path(0)?, "");
    let archive = shared.archives.of(&call.head.tenant).await?;
    let checks: Vec<Check> =
        serde_json::from_slice(&collect(call.body).await?).map_err(bad_request)?;
    let mut states: Vec<State> = Vec::new();
    for chunk in checks.chunks(CONCURRENCY) {
        states.extend(join_all(chunk.iter().map(|it| examine(&archive, &directory, it))).await);
    }
    Ok(Reply::json(200, &states))
}

async fn examine(archive: &Archive, directory: &str, check: &Check) -> State {
    let Object { key, checksums } = &check.object;
    let key = Path::from(format!("{directory}{key}"));
    let Ok(size) = archive.storage.size(&key).await else { return State::Missing };
    let is_intact = size == checksums.bytes
        && (!check.reads_content || archive.storage.verify(key, checksums.clone()).await.is_ok());
    if is_intact { State::Intact } else { State::Damaged }
}
