//! Selects the erasures that a purge covers, and signs a region's attestations for them.

use serde::{Deserialize, Serialize};
use serde_json::json;
use tasks::clock::unix_ms;
use topology::world::Zone;
use wire::command::Refusal;
use wire::{TenantId, ZoneId};

use crate::{Shared, erasure, signing};

/// Small enough for a region to attest within one call.
const BATCH_MAX: usize = 32;
/// The places outside Hearth's view that may keep a copy. See `docs/reference/data-protection.md`.
const NOT_CHECKED: &[&str] = &[
    "snapshots",
    "bucket_replicas",
    "gcs_and_azure_versions",
    "managed_redis_files",
    "copies_of_backups",
    "receivers",
];
/// Cassandra drops no tombstone of a partition that is also in a memtable with lower timestamps, and
/// nothing shows which it has kept. Their keys can contain user IDs.
const NOT_CHECKED_ON_CQL: &str = "database_tombstones";

/// The body of `purge.attest`.
#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) ids: Vec<String>,
    /// Whether the store was purged by a compaction.
    pub(super) is_compacted: bool,
}

/// Erasures of one tenant that were hidden before a purge began.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Batch {
    pub(super) ids: Vec<String>,
}

pub(super) type Batches = Vec<(TenantId, Batch)>;

/// Lists the erasures that are hidden but not purged. An empty batch comes first, so that a run
/// without any can be saved too.
pub(super) async fn hidden(
    shared: &Shared,
    zone: ZoneId,
    tenants: &[TenantId],
) -> Result<Batches, Refusal> {
    let used = shared.context.used_tenants(zone).await?;
    let mut batches = Vec::from_iter(tenants.first().map(|it| (it.clone(), Batch::default())));
    for tenant in tenants.iter().filter(|tenant| used.contains(*tenant)) {
        erasure::wait_for_mentions(shared, tenant).await?;
        let hidden = erasure::hidden(shared, tenant).await?;
        erasure::sweep_tenant_again(shared, tenant).await?;
        for chunk in hidden.chunks(BATCH_MAX) {
            let ids = chunk.iter().map(|erasure| erasure.id.to_string()).collect();
            batches.push((tenant.clone(), Batch { ids }));
        }
    }
    Ok(batches)
}

/// Signs and stores this region's attestations for those erasures of a batch that lack one.
pub(super) async fn sign(
    shared: &Shared,
    zone: &Zone,
    tenant: &TenantId,
    Request { ids, is_compacted }: Request,
) -> Result<(), Refusal> {
    let (world, region) = (&shared.context.world, shared.context.node.region);
    let key = signing::key(shared, tenant).await?;
    let regions: Vec<_> = zone.regions.iter().map(|&id| world.region_name(id)).collect();
    let mut not_checked = NOT_CHECKED.to_vec();
    not_checked.extend(is_compacted.then_some(NOT_CHECKED_ON_CQL));
    // A clock that is behind would promise the end of the backups too early.
    let latest_ms = crate::clock::Clock::of_tenant(shared, tenant).await?.latest_ms();
    for hidden in erasure::hidden(shared, tenant).await? {
        if hidden.attested.contains(&region) || !ids.contains(&hidden.id.to_string()) {
            continue;
        }
        let purged_ms = conversation::dates::after(hidden.hidden_ms, unix_ms().max(latest_ms));
        let mut claims = json!({
            "tenant": tenant,
            "erasure_id": hidden.id,
            "region": world.region_name(region),
            "regions": regions,
            "purged_ms": purged_ms,
            "backups_until_ms": purged_ms + zone.backups_kept.as_millis() as u64,
            "kept": hidden.kept,
            "not_checked": not_checked,
        });
        match hidden.id.subject() {
            Some(subject) => claims["subject"] = json!(subject),
            None if hidden.id.is_tenant() => {}
            None => claims["conversation_id"] = json!(hidden.id.conversation()),
        }
        erasure::attest(shared, tenant, &hidden.id, region, key.sign(&claims), purged_ms).await?;
    }
    Ok(())
}
