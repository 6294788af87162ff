//! Merges the [decisions](compliance::decisions) of the regions' ledgers and of their mirror.

mod admins;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use compliance::clock::Clock;
use compliance::decisions::{
    Area, Counts, OVERLAP_MS, Reopened, RestoreMarker, is_intact, key, time_of,
};
use compliance::ledger_mirror::{self, SPARES};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectStoreExt as _;
use objects::{Path, Storage};
use service::decisions::{Decision, Entry};
use service::table_index;
use tasks::clock::unix_ms;
use wire::{Era, TenantId, ZoneId};

use crate::carry::changes::{LaterChanges, SkippedPeriod, Skips};
use crate::carry::tally;
use crate::manifest::{self, Backup};
use crate::repository::Repository;
use crate::zone::{ZoneAccess, retry};

const LEDGER: &str = "ledger";
/// No decision leaves a ledger for this long after a restore, because the first backup precedes the
/// start of the nodes, which may need decisions that are older than any remaining backup.
const REPLAY_WITHIN_MS: u64 = 30 * 24 * 60 * 60 * 1_000;
const CONCURRENT_REQUESTS_MAX: usize = 32;

/// Selects decisions that a restore does not repeat, such as those made with a stolen token.
#[derive(Clone, Debug)]
pub struct Skip {
    pub since_ms: u64,
    /// `None` selects every tenant.
    pub tenant: Option<TenantId>,
}

/// The numbers of the decisions that followed a backup.
#[derive(Clone, Debug, Default)]
pub struct Later {
    pub repeated: Counts,
    pub skipped: Counts,
    /// The repeated erasures that had taken effect, and cannot be cancelled.
    pub final_erasures: u64,
    /// The tenants that those erase as a whole.
    pub erased_tenants: Vec<TenantId>,
    /// The tenants with accounts in which no admin of the backup is certain to remain.
    pub tenants_without_admin: Vec<TenantId>,
    /// Describes the parts of the later log that are missing, and whose changes are undone.
    pub gaps: Vec<String>,
    /// The time up to which the destination has any change.
    pub known_until: jiff::Timestamp,
}

/// The intact objects that were found anywhere, by key.
#[derive(Default)]
pub(crate) struct Decisions {
    objects: BTreeMap<String, Bytes>,
    damaged: BTreeSet<String>,
}

/// Completes the mirror, and deletes the decisions that precede every backup that may still exist.
pub(crate) async fn on_backup(zone: &ZoneAccess, repository: &Repository) -> anyhow::Result<()> {
    let manifests = manifest::all(repository).await?;
    let backups = manifests.into_iter().map(|it| it.as_of_ms());
    let oldest_ms = backups.min().unwrap_or(u64::MAX);
    let clock = Clock::read(&*zone.raw, &zone.zone).await?;
    let is_old =
        |ts_ms| clock.age(ts_ms) > zone.zone.backups_kept + Duration::from_millis(OVERLAP_MS);
    let is_expired = |key: &String| !is_needed(key, oldest_ms) && time_of(key).is_none_or(is_old);
    for key in spare_keys(repository).await? {
        if is_expired(&key) {
            repository.delete(&format!("{SPARES}/{key}")).await?;
        }
    }
    let mut mirrored = BTreeSet::from_iter(repository.list(LEDGER).await?);
    mirrored.retain(|key| time_of(key).is_some());
    for key in &mirrored {
        if is_expired(key) {
            repository.delete(key).await?;
        }
    }
    // The entries that the new backup needs are also replaced if they are damaged.
    let mut recent = Decisions::default();
    recent.read_mirror(repository, unix_ms()).await?;
    mirrored.retain(|key| !recent.damaged.contains(key));
    for ledger in &zone.ledgers {
        let keys = list(ledger, zone.zone.id).await?;
        let restored_ms = keys.iter().filter(|key| is_marker(key)).filter_map(|key| time_of(key));
        let may_be_replaying =
            restored_ms.max().is_some_and(|ms| unix_ms() < ms + REPLAY_WITHIN_MS);
        for key in keys {
            if is_expired(&key) {
                if !may_be_replaying {
                    ledger.delete(&Path::parse(&key)?).await?;
                }
            } else if !mirrored.contains(&key) {
                let content = get(ledger, &key).await?;
                if is_intact(&key, &content) {
                    repository.put(&key, content).await?;
                    mirrored.insert(key);
                }
            }
        }
    }
    Ok(())
}

/// Deletes the mirrored entries and markers that the zone's ledgers lack, because an abandoned copy
/// of the mesh has made them. A later restore would take them for its own history.
pub(crate) async fn forget_foreign(
    zone: &ZoneAccess,
    repository: &Repository,
) -> anyhow::Result<()> {
    let mut keys = BTreeSet::from_iter(repository.list(LEDGER).await?);
    for ledger in &zone.ledgers {
        for object in ledger.list(&LEDGER.into()).await? {
            keys.remove::<str>(object.location.as_ref());
        }
    }
    for key in keys.iter().filter(|_| !zone.ledgers.is_empty()) {
        repository.delete(&format!("{SPARES}/{key}")).await?;
        repository.delete(key).await?;
    }
    Ok(())
}

/// Gives every ledger of a zone the decisions of the others, because any node may repeat them.
///
/// # Errors
/// Fails if a ledger is inaccessible, or if an entry has no intact copy.
pub async fn merge_ledgers(zone: &ZoneAccess) -> anyhow::Result<()> {
    let mut all = Decisions::default();
    all.read_ledgers(zone).await?;
    if let Some(key) = all.damaged.first() {
        bail!(
            "{key} is damaged: copy it from the backups, or delete it in every region to give up \
             its decisions"
        );
    }
    all.write_ledgers(zone).await
}

/// Fails if a mirrored decision that a restore of this backup needs is damaged.
pub(crate) async fn verify(backup: &Backup) -> anyhow::Result<()> {
    let mut decisions = Decisions::default();
    decisions.read_mirror(&backup.repository, backup.as_of_ms()).await?;
    decisions.check(&backup.repository, backup.as_of_ms())
}

impl Decisions {
    /// Reads the mirrors and the surviving ledgers. This includes the decisions before the backup,
    /// which it lacks if it was made between an earlier restore and its replay.
    pub(crate) async fn read(
        zone: &ZoneAccess,
        repository: &Repository,
        backup_ms: u64,
        original: Option<&Repository>,
    ) -> anyhow::Result<Self> {
        let mut all = Self::default();
        all.read_mirror(repository, 0).await?;
        if let Some(original) = original {
            all.read_mirror(original, 0).await?;
        }
        all.read_ledgers(zone).await?;
        all.check(repository, backup_ms).map(|()| all)
    }

    async fn read_ledgers(&mut self, zone: &ZoneAccess) -> anyhow::Result<()> {
        for ledger in &zone.ledgers {
            for key in list(ledger, zone.zone.id).await? {
                if !self.objects.contains_key(&key) {
                    let content = get(ledger, &key).await?;
                    self.insert(key, content);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Returns the periods that this restore and the earlier ones skip.
    pub(crate) fn skips(&self, zone: &ZoneAccess, skip: Option<&Skip>) -> anyhow::Result<Skips> {
        let own = |it: &Skip| SkippedPeriod {
            tenant: it.tenant.clone(),
            since_ms: it.since_ms,
            until: None,
        };
        let mut periods = Vec::from_iter(skip.map(own));
        for tenant in zone.world.tenants_in(zone.zone.id) {
            for content in under(&self.objects, &Area::Restores.of_tenant(zone.zone.id, &tenant)) {
                let RestoreMarker { skipped_since_ms, era, .. } = serde_json::from_slice(content)?;
                let (tenant, until) = (Some(tenant.clone()), Some(Era(era)));
                periods.extend(skipped_since_ms.map(|since_ms| SkippedPeriod {
                    tenant,
                    since_ms,
                    until,
                }));
            }
        }
        Ok(Skips(periods))
    }

    /// Adds a decision that the later log shows.
    pub(crate) fn add(
        &mut self,
        zone: ZoneId,
        tenant: &TenantId,
        entry: &Entry,
    ) -> anyhow::Result<()> {
        let content = serde_json::to_vec(&[entry])?;
        let key = key(&Area::Decisions.of_tenant(zone, tenant), entry.ts_ms, &content);
        self.insert(key, content.into());
        Ok(())
    }

    /// Writes the decisions and the restore markers to every ledger. Returns the numbers of the
    /// decisions, `erasures` and carried changes that followed the backup.
    pub(crate) async fn restore(
        mut self,
        zone: &ZoneAccess,
        backup: &Backup,
        era: Era,
        erasures: &BTreeMap<String, Bytes>,
        log: &LaterChanges,
        skip: Option<&Skip>,
    ) -> anyhow::Result<Later> {
        let (markers, mut total) = self.markers(zone, backup, era, erasures, log, skip)?;
        // A marker makes every start visit its tenant, so a tenant without data gets none.
        let mut used = Box::pin(indexed_tenants(zone)).await?;
        used.extend(zone.world.tenants_with_accounts());
        used.extend(log.tallies.keys().cloned());
        for (tenant, marker) in markers {
            let has_entries = |area: Area| {
                !under(&self.objects, &area.of_tenant(zone.zone.id, &tenant)).is_empty()
            };
            if used.contains(&tenant)
                || [Area::Decisions, Area::Restores].into_iter().any(has_entries)
                || !under(erasures, &ledger_mirror::entries(&tenant)).is_empty()
            {
                let content = serde_json::to_vec(&marker)?;
                let directory = Area::Restores.of_tenant(zone.zone.id, &tenant);
                self.objects.insert(key(&directory, marker.restored_ms, &content), content.into());
            }
        }
        total.tenants_without_admin =
            Box::pin(admins::tenants_without_admin(zone, &self.objects, erasures)).await?;
        total.gaps.clone_from(&log.gaps);
        let until_ms = log.period_ms.map_or_else(|| backup.as_of_ms(), |(_, until_ms)| until_ms);
        total.known_until = jiff::Timestamp::from_millisecond(until_ms.cast_signed())?;
        self.write_ledgers(zone).await.map(|()| total)
    }

    pub(crate) async fn write_ledgers(&self, zone: &ZoneAccess) -> anyhow::Result<()> {
        for ledger in &zone.ledgers {
            let put = |(key, content): (String, Bytes)| async move {
                ledger.objects.put(&Path::parse(key)?, content.into()).await?;
                anyhow::Ok(())
            };
            let writes = stream::iter(self.objects.clone()).map(put);
            writes.buffer_unordered(CONCURRENT_REQUESTS_MAX).try_collect::<()>().await?;
        }
        Ok(())
    }

    /// Returns each tenant's restore marker, and their numbers. Fails if `skip` cannot be honoured.
    pub(crate) fn markers(
        &self,
        zone: &ZoneAccess,
        backup: &Backup,
        era: Era,
        erasures: &BTreeMap<String, Bytes>,
        log: &LaterChanges,
        skip: Option<&Skip>,
    ) -> anyhow::Result<(BTreeMap<TenantId, RestoreMarker>, Later)> {
        // The clock may have been ahead at the time of the backup.
        let first_ms = log.period_ms.map_or(u64::MAX, |(first_ms, _)| first_ms.saturating_sub(1));
        let (id, backup_ms) = (zone.zone.id, backup.as_of_ms().min(first_ms));
        // The marker must be the latest one, even if this machine's clock is behind.
        let times = self.objects.keys().filter_map(|key| time_of(key));
        let restored_ms = unix_ms().max(times.fold(backup_ms, u64::max) + 1);
        let (mut markers, mut total) = (BTreeMap::new(), Later::default());
        for tenant in zone.world.current_tenants().into_iter().filter(|it| it.zone == id) {
            let skip = skip.filter(|it| it.tenant.as_ref().is_none_or(|only| *only == tenant.id));
            let mut marker = RestoreMarker {
                restored_ms,
                backup_id: backup.manifest().id.clone(),
                backup_ms,
                carried_until_ms: log.period_ms.filter(|_| log.gaps.is_empty()).map(|(_, ms)| ms),
                era: era.0,
                repeated: Counts::new(),
                reopened: Vec::new(),
                skipped_since_ms: skip.map(|it| it.since_ms),
                skips_tenant_erasure: skip.is_some_and(|it| it.tenant.is_some()),
            };
            self.plan(zone, &tenant.id, erasures, &mut marker, &mut total)?;
            if let Some(carried) = log.tallies.get(&tenant.id) {
                // A ledger may have entries of the carried changes too.
                for (kind, count) in &carried.repeated {
                    let known = marker.repeated.entry(kind.clone()).or_default();
                    *known = (*count).max(*known);
                }
                tally::add(&mut total.skipped, &carried.skipped);
            }
            tally::add(&mut total.repeated, &marker.repeated);
            markers.insert(tenant.id, marker);
        }
        Ok((markers, total))
    }

    /// Completes a tenant's marker, and adds its decisions to `total`. It counts distinct ones,
    /// because a retry or an earlier replay records them again.
    fn plan(
        &self,
        zone: &ZoneAccess,
        tenant: &TenantId,
        erasures: &BTreeMap<String, Bytes>,
        marker: &mut RestoreMarker,
        total: &mut Later,
    ) -> anyhow::Result<()> {
        let mut markers = vec![marker.clone()];
        for content in under(&self.objects, &Area::Restores.of_tenant(zone.zone.id, tenant)) {
            markers.push(serde_json::from_slice(content)?);
        }
        let erased = under(erasures, &ledger_mirror::entries(tenant)).into_iter();
        let erased = erased.filter_map(|content| Reopened::parse(content));
        let mut erased: BTreeMap<_, _> = erased.map(|it| (it.effect(), it)).collect();
        let tenant_erasure_ms = erased.iter().find_map(|((id, _), erasure)| {
            let is_skipped = markers.iter().any(|it| it.skips_erasure(id, erasure.requested_ms()));
            (erasure.is_of_tenant() && !is_skipped).then_some(erasure.requested_ms())
        });
        erased.retain(|(_, effective_ms), _| *effective_ms > marker.backup_ms);
        let mut distinct = BTreeSet::new();
        for ((id, _), erasure) in erased {
            let is_skipped = markers.iter().any(|it| it.skips_erasure(&id, erasure.requested_ms()));
            let is_new = distinct.insert((is_skipped, "erasures", id));
            total.final_erasures += u64::from(is_new && !is_skipped);
            if is_new && !is_skipped && erasure.is_of_tenant() {
                total.erased_tenants.push(tenant.clone());
            }
            marker.reopened.extend(is_skipped.then_some(erasure));
        }
        for content in under(&self.objects, &Area::Decisions.of_tenant(zone.zone.id, tenant)) {
            let entries: Vec<Entry> = serde_json::from_slice(content)?;
            for entry in entries.iter().filter(|it| it.ts_ms > marker.backup_ms) {
                if matches!(entry.decision, Decision::Coverage { .. }) {
                    continue;
                }
                if let Some(requested_ms) = tenant_erasure_ms
                    && matches!(entry.decision, Decision::Release { .. })
                    && marker.skips(entry)
                {
                    bail!(
                        "this would skip the release of a legal hold, but repeat the erasure of \
                         tenant {tenant}, which destroys the hold. To keep both the tenant and the \
                         hold, pass --tenant {tenant} and skip since {requested_ms} or earlier. To \
                         erase them, name another tenant, or skip since {} or later",
                        entry.ts_ms + 1
                    );
                }
                let identity = if let Decision::Erasure { erasure_id, .. } = &entry.decision {
                    erasure_id.clone()
                } else {
                    serde_json::to_string(&entry.decision)?
                };
                let is_skipped = markers.iter().any(|it| it.skips(entry));
                distinct.insert((is_skipped, entry.decision.kind(), identity));
            }
        }
        marker.repeated = ["erasures", "holds"].map(|kind| (kind.to_owned(), 0)).into();
        for (is_skipped, kind, _) in distinct {
            let counts = if is_skipped { &mut total.skipped } else { &mut marker.repeated };
            *counts.entry(kind.to_owned()).or_default() += 1;
        }
        Ok(())
    }

    async fn read_mirror(&mut self, repository: &Repository, backup_ms: u64) -> anyhow::Result<()> {
        // An entry that has only its spare counts as damaged.
        let mut keys = spare_keys(repository).await?;
        keys.extend(repository.list(LEDGER).await?);
        keys.retain(|key| is_needed(key, backup_ms) && !self.objects.contains_key(key));
        let get = |key: String| async move { repository.get(&key).await.map(|it| (key, it)) };
        let mut reads = stream::iter(keys).map(get).buffer_unordered(CONCURRENT_REQUESTS_MAX);
        while let Some((key, content)) = reads.try_next().await? {
            self.insert(key, content.unwrap_or_default());
        }
        Ok(())
    }

    fn insert(&mut self, key: String, content: Bytes) {
        if is_intact(&key, &content) {
            self.damaged.remove(&key);
            self.objects.insert(key, content);
        } else {
            self.damaged.insert(key);
        }
    }

    fn check(&self, repository: &Repository, backup_ms: u64) -> anyhow::Result<()> {
        if let Some(key) = self.damaged.iter().find(|key| is_needed(key, backup_ms)) {
            bail!(
                "{} is damaged or missing: copy it from {SPARES}/ or a region's ledger, or delete \
                 all its copies to give up its decisions",
                repository.describe(key)
            );
        }
        Ok(())
    }
}

/// Returns the tenants that have written any table of the restored store.
async fn indexed_tenants(zone: &ZoneAccess) -> anyhow::Result<BTreeSet<TenantId>> {
    let Some(id) = zone.world.zone_table_id(zone.zone.id) else { return Ok(BTreeSet::new()) };
    let unlocked = zone.unlocked().await?;
    let rows = retry(|| unlocked.conversation(id)).await?.unwrap_or_default();
    Ok(rows.entries.iter().flat_map(|row| table_index::tenants_in_row(&row.stored, None)).collect())
}

/// Returns whether a key is that of a restore marker, or of decisions that a backup may lack.
fn is_needed(key: &str, backup_ms: u64) -> bool {
    time_of(key)
        .is_some_and(|ts_ms| is_marker(key) || ts_ms >= backup_ms.saturating_sub(OVERLAP_MS))
}

fn is_marker(key: &str) -> bool {
    key.starts_with("ledger/restores.")
}

/// Returns the keys of the decisions that have a spare.
async fn spare_keys(repository: &Repository) -> anyhow::Result<BTreeSet<String>> {
    let keys = repository.list_spared().await?;
    Ok(keys.into_iter().filter(|key| time_of(key).is_some()).collect())
}

fn under<'a>(objects: &'a BTreeMap<String, Bytes>, directory: &str) -> Vec<&'a Bytes> {
    let prefix = format!("{directory}/");
    let inside = objects.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
    inside.map(|(_, content)| content).collect()
}

async fn list(ledger: &Storage, zone: ZoneId) -> anyhow::Result<Vec<String>> {
    let mut keys = Vec::<String>::new();
    for area in [Area::Decisions, Area::Restores] {
        let objects = ledger.list(&area.of_zone(zone).into()).await?;
        keys.extend(objects.into_iter().map(|it| String::from(it.location)));
    }
    keys.retain(|key| time_of(key).is_some());
    Ok(keys)
}

pub(crate) async fn get(ledger: &Storage, key: &str) -> anyhow::Result<Bytes> {
    Ok(ledger.objects.get(&Path::parse(key)?).await?.bytes().await?)
}
