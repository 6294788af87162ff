//! Writes [decisions](service::decisions) to the ledger of every region. They forbid or delay a job
//! that destroys data, so they must also outlive a store whose loss is accepted.
//!
//! | key | content |
//! |---|---|
//! | `ledger/decisions.zN/TENANT/TIME-HASH.entry` | some decisions, the last of which has that time |
//! | `ledger/restores.zN/TENANT/TIME-HASH.entry` | a [`RestoreMarker`] |
//!
//! Objects never change, and their keys contain their checksums, so ledgers merge by copying.

use std::collections::BTreeMap;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use data_encoding::HEXLOWER;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use service::decisions::{Decision, Entry};
use service::{Call, Reply, bad_request};
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{Epoch, Era, ErrorCode, RegionId, Subject, TenantId, ZoneId};

use crate::archive::{collect, prefix};
use crate::backup_owner::Identity;
use crate::clock::Clock;
use crate::erasure_queue::{ErasureId, Request};
use crate::{Shared, jobs, ledger_mirror, witness};

/// Decisions from this long before a backup are examined too, because clocks differ and a backup
/// may have read a replica that was behind.
pub const OVERLAP_MS: u64 = 300_000;
const WRITE_OPERATION: &str = "decisions.write.admin";
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const IDENTITY_TIMEOUT: Duration = Duration::from_millis(1_500);
const CONCURRENT_READS_MAX: usize = 32;
/// Leaves most of the service's channels to other calls.
const CONCURRENT_WRITES_MAX: usize = 8;

/// The number of decisions of each kind.
pub type Counts = BTreeMap<String, u64>;

/// Written by a restore. It makes the starting nodes repeat a tenant's later decisions.
#[derive(Clone, Serialize, Deserialize)]
pub struct RestoreMarker {
    pub restored_ms: u64,
    pub backup_id: String,
    pub backup_ms: u64,
    /// The end of the later log, whose changes the restore has carried forward.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub carried_until_ms: Option<u64>,
    pub era: u8,
    pub repeated: Counts,
    /// The erasures that had taken effect, and that this restore cancels. Their
    /// entries stay in the ledgers, but are void.
    pub reopened: Vec<Reopened>,
    /// The decisions from this time until the restore are never repeated.
    pub skipped_since_ms: Option<u64>,
    /// Whether that includes the erasure of the whole tenant, which no token can request.
    pub skips_tenant_erasure: bool,
}

/// See [`RestoreMarker::reopened`].
#[derive(Clone, Serialize, Deserialize)]
pub struct Reopened(pub(crate) Request);

impl Reopened {
    /// Parses the ledger entry of an erasure.
    #[must_use]
    pub fn parse(entry: &[u8]) -> Option<Self> {
        serde_json::from_slice(entry).ok()
    }

    #[must_use]
    pub fn requested_ms(&self) -> u64 {
        self.0.requested_ms
    }

    #[must_use]
    pub fn is_of_tenant(&self) -> bool {
        self.0.erasure_id.is_tenant()
    }

    /// Returns the id of the erasure, and the time at which it took effect.
    #[must_use]
    pub fn effect(&self) -> (String, u64) {
        (self.0.erasure_id.to_string(), self.0.effective_ms())
    }
}

impl RestoreMarker {
    /// Returns whether an erasure's request or cancellation of this time is skipped.
    #[must_use]
    pub fn skips_erasure(&self, id: &str, ts_ms: u64) -> bool {
        let is_of_tenant = id.parse::<ErasureId>().is_ok_and(|id| id.is_tenant());
        self.skips_time(ts_ms) && (self.skips_tenant_erasure || !is_of_tenant)
    }

    fn skips_time(&self, ts_ms: u64) -> bool {
        self.skipped_since_ms.is_some_and(|since_ms| (since_ms..self.restored_ms).contains(&ts_ms))
    }

    /// A hold is never skipped, because it destroys nothing and its loss cannot be repaired.
    #[must_use]
    pub fn skips(&self, entry: &Entry) -> bool {
        if let Decision::Erasure { erasure_id, .. } | Decision::Cancellation { erasure_id } =
            &entry.decision
        {
            return self.skips_erasure(erasure_id, entry.ts_ms);
        }
        self.skips_time(entry.ts_ms)
            && !matches!(entry.decision, Decision::Hold { .. } | Decision::Coverage { .. })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Area {
    Decisions,
    Restores,
}

impl Area {
    #[must_use]
    pub fn of_zone(self, zone: ZoneId) -> String {
        match self {
            Self::Decisions => format!("ledger/decisions.z{}", zone.0),
            Self::Restores => format!("ledger/restores.z{}", zone.0),
        }
    }

    #[must_use]
    pub fn of_tenant(self, zone: ZoneId, tenant: &TenantId) -> String {
        prefix(&self.of_zone(zone), tenant)
    }
}

/// Returns whether the frames of this epoch hold the changes that a restore has carried.
#[must_use]
pub fn is_restored_epoch(epoch: Epoch) -> bool {
    epoch > Epoch(0) && epoch == Era::of(epoch).floor()
}

/// Returns the user whom an erasure concerns, if any.
#[must_use]
pub fn erased_subject(erasure_id: &str) -> Option<Subject> {
    erasure_id.parse::<ErasureId>().ok()?.subject()
}

/// Returns the key of an object in a directory.
#[must_use]
pub fn key(directory: &str, ts_ms: u64, content: &[u8]) -> String {
    let hash = Sha256::new().chain_update(ts_ms.to_be_bytes()).chain_update(content).finalize();
    format!("{directory}/{ts_ms:013}-{}.entry", HEXLOWER.encode(&hash))
}

/// Returns the time in a key, or `None` for another file, such as one that is being written.
#[must_use]
pub fn time_of(key: &str) -> Option<u64> {
    key.strip_suffix(".entry")?.rsplit('/').next()?.split_once('-')?.0.parse().ok()
}

/// Returns whether an object matches the checksum in its key.
#[must_use]
pub fn is_intact(found: &str, content: &[u8]) -> bool {
    let parts = found.rsplit_once('/').zip(time_of(found));
    parts.is_some_and(|((directory, _), ts_ms)| key(directory, ts_ms, content) == found)
}

/// Limits the concurrent writes of one node. Further ones wait.
pub(crate) struct Writes(Semaphore);

impl Default for Writes {
    fn default() -> Self {
        Self(Semaphore::new(CONCURRENT_WRITES_MAX))
    }
}

pub(crate) async fn call(shared: &Shared, call: Call) -> Result<Reply, Refusal> {
    if call.head.operation != WRITE_OPERATION {
        return Err(call.unsupported());
    }
    write_local(shared, &call.head.tenant, collect(call.body).await?).await?;
    Ok(Reply::empty())
}

/// Writes a decision to the ledgers. Idempotent. The store and its shipped log have the decision
/// too, so an outage of every ledger is only reported.
#[boxed_async]
pub(crate) async fn record(shared: &Shared, tenant: &TenantId, ts_ms: u64, decision: Decision) {
    if let Err(error) = write(shared, tenant, &[Entry { ts_ms, position: None, decision }]).await {
        jobs::report("decisions", tenant, &error);
    }
}

/// Succeeds if any region has the entries, because a restore merges all ledgers.
#[boxed_async]
async fn write(shared: &Shared, tenant: &TenantId, entries: &[Entry]) -> Result<(), Refusal> {
    let _permit = shared.ledger_writes.0.acquire().await;
    let body = serde_json::to_vec(entries).expect("plain data in memory always serializes");
    let failed = write_everywhere(shared, tenant, WRITE_OPERATION, body.into()).await?;
    for region in &failed {
        witness::decision(shared, tenant, last_ms(entries), Some(*region)).await;
    }
    if failed.len() == shared.zone_of(tenant)?.regions.len() {
        return Err(Refusal::new(ErrorCode::HomeUnavailable, "no ledger can be written"));
    }
    Ok(())
}

fn last_ms(entries: &[Entry]) -> u64 {
    entries.iter().map(|entry| entry.ts_ms).max().unwrap_or_default()
}

/// Calls an operation that writes a ledger in every region. Returns the regions that failed.
#[boxed_async]
pub(crate) async fn write_everywhere(
    shared: &Shared,
    tenant: &TenantId,
    operation: &str,
    body: Bytes,
) -> Result<Vec<RegionId>, Refusal> {
    let (zone, body) = (shared.zone_of(tenant)?, &body);
    let away = &shared.context.regions_away(zone.id);
    let send = |region: RegionId| async move {
        let head = CallHead::new("compliance", operation, tenant.clone());
        let head = CallHead { region: Some(region), ..head };
        let call = shared.context.call(head, service::body(body.clone()));
        let is_written = !away.contains(&region)
            && matches!(tokio::time::timeout(WRITE_TIMEOUT, call).await, Ok(Ok(_)));
        (!is_written).then_some(region)
    };
    Ok(join_all(zone.regions.clone().into_iter().map(send)).await.into_iter().flatten().collect())
}

#[boxed_async]
async fn write_local(shared: &Shared, tenant: &TenantId, content: Bytes) -> Result<(), Refusal> {
    let entries: Vec<Entry> = serde_json::from_slice(&content).map_err(bad_request)?;
    let zone = shared.zone_of(tenant)?;
    // Only a restore, or the rollback of a local mesh, can undo a decision.
    if shared.config.witnesses.is_empty() && !may_have_backup(shared, tenant).await? {
        return Ok(());
    }
    let ts_ms = last_ms(&entries);
    let key = key(&Area::Decisions.of_tenant(zone.id, tenant), ts_ms, &content);
    shared.ledgers.of(tenant).await?.put(&key, content).await?;
    witness::decision(shared, tenant, ts_ms, None).await;
    Ok(())
}

/// Only the store can rule a backup out, because this ledger may be new, or unknown to the command.
pub(crate) async fn may_have_backup(shared: &Shared, tenant: &TenantId) -> Result<bool, Refusal> {
    let zone = shared.zone_of(tenant)?;
    let ledger = shared.ledgers.for_reading(tenant).await?;
    if ledger_mirror::is_registered(&ledger, zone.id).await? {
        return Ok(true);
    }
    let identity = Identity::read(&*shared.context.store, zone);
    Ok(!matches!(tokio::time::timeout(IDENTITY_TIMEOUT, identity).await, Ok(Ok(None))))
}

/// Deletes this region's decisions after `backup_days`, unless the zone has backups, which do that.
#[boxed_async]
pub(crate) async fn expire(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    let (zone, ledger) = (shared.zone_of(tenant)?, shared.ledgers.for_reading(tenant).await?);
    if ledger_mirror::is_registered(&ledger, zone.id).await? {
        return Ok(());
    }
    let clock = Clock::of_tenant(shared, tenant).await?;
    let mut keys = ledger.list(&Area::Decisions.of_tenant(zone.id, tenant)).await?;
    keys.retain(|key| time_of(key).map(|ts_ms| clock.age(ts_ms)) > Some(zone.backups_kept));
    if keys.is_empty() || may_have_backup(shared, tenant).await? {
        return Ok(());
    }
    for key in keys {
        ledger.storage.delete(&key.into()).await?;
    }
    Ok(())
}

/// Reads the objects of this region's ledger from a time on, oldest first.
#[boxed_async]
pub(crate) async fn read<T: DeserializeOwned + Send + 'static>(
    shared: &Shared,
    tenant: &TenantId,
    area: Area,
    since_ms: u64,
) -> Result<Vec<T>, Refusal> {
    let ledger = &shared.ledgers.for_reading(tenant).await?;
    let mut keys = ledger.list(&area.of_tenant(shared.zone_of(tenant)?.id, tenant)).await?;
    keys.retain(|key| time_of(key) >= Some(since_ms));
    let read = |key: String| async move {
        let content = ledger.get(&key).await?.filter(|content| is_intact(&key, content));
        content.and_then(|content| serde_json::from_slice::<T>(&content).ok()).ok_or_else(|| {
            let message = format!("{key} is damaged: copy it from another region or the backups");
            Refusal::new(ErrorCode::Internal, message)
        })
    };
    stream::iter(keys).map(read).buffered(CONCURRENT_READS_MAX).try_collect().await
}
