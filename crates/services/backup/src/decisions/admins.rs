//! Finds the tenants that a restore may leave without an admin account, for a warning.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use compliance::decisions::{Area, Reopened, RestoreMarker, erased_subject};
use compliance::ledger_mirror;
use service::decisions::{Decision, Entry};
use service::staff::{self, Staff};
use service::suspensions::{self, Bars};
use service::table;
use wire::revocation::AccountScope;
use wire::{Subject, TenantId};

use super::under;
use crate::zone::{ZoneAccess, retry};

/// Reads the restored store. `decisions` must include the markers of this restore.
pub(super) async fn tenants_without_admin(
    zone: &ZoneAccess,
    decisions: &BTreeMap<String, Bytes>,
    erasures: &BTreeMap<String, Bytes>,
) -> anyhow::Result<Vec<TenantId>> {
    let mut tenants = zone.world.tenants_with_accounts();
    tenants.retain(|tenant| zone.world.zone_of(tenant).is_some_and(|it| it.id == zone.zone.id));
    if tenants.is_empty() {
        return Ok(tenants);
    }
    let unlocked = zone.unlocked().await?;
    let mut found = Vec::new();
    for tenant in tenants {
        let Some(id) = zone.world.table_id(&tenant, staff::TABLE) else { continue };
        let Some(mut departed) = departures(zone, &tenant, decisions, erasures)? else { continue };
        let rows = retry(|| unlocked.conversation(id)).await?.unwrap_or_default();
        let value = rows.entries.into_iter().find_map(|row| row.stored.value);
        let staff: Staff =
            value.and_then(|it| serde_json::from_slice(&it).ok()).unwrap_or_default();
        let Some(id) = zone.world.table_id(&tenant, suspensions::TABLE) else { continue };
        let entries = retry(|| table::stored_entries(&*unlocked, id)).await?;
        let barred =
            entries.iter().filter_map(|it| serde_json::from_slice::<Bars>(it.value.as_ref()?).ok());
        departed.extend(barred.map(|bars| Subject::of(&tenant, &bars.user_id)));
        if staff.admins().all(|admin| departed.contains(&Subject::of(&tenant, admin))) {
            found.push(tenant);
        }
    }
    Ok(found)
}

/// Returns the users whom the restore demotes, suspends or erases, or `None` for an erased tenant.
fn departures(
    zone: &ZoneAccess,
    tenant: &TenantId,
    decisions: &BTreeMap<String, Bytes>,
    erasures: &BTreeMap<String, Bytes>,
) -> anyhow::Result<Option<BTreeSet<Subject>>> {
    let mut markers = Vec::<RestoreMarker>::new();
    for content in under(decisions, &Area::Restores.of_tenant(zone.zone.id, tenant)) {
        markers.push(serde_json::from_slice(content)?);
    }
    let backup_ms = markers.last().map_or(0, |marker| marker.backup_ms);
    let mut subjects = BTreeSet::new();
    for content in under(erasures, &ledger_mirror::entries(tenant)) {
        let Some(erasure) = Reopened::parse(content) else { continue };
        let (id, _) = erasure.effect();
        if markers.iter().any(|it| it.skips_erasure(&id, erasure.requested_ms())) {
            continue;
        }
        if erasure.is_of_tenant() {
            return Ok(None);
        }
        subjects.extend(erased_subject(&id));
    }
    for content in under(decisions, &Area::Decisions.of_tenant(zone.zone.id, tenant)) {
        for entry in serde_json::from_slice::<Vec<Entry>>(content)? {
            if entry.ts_ms > backup_ms && !markers.iter().any(|it| it.skips(&entry)) {
                subjects.extend(departing(&entry.decision));
            }
        }
    }
    Ok(Some(subjects))
}

fn departing(decision: &Decision) -> Option<Subject> {
    if let Decision::Account { subject, scope: AccountScope::Roles(roles), .. } = decision {
        (!staff::is_admin(roles)).then(|| subject.clone())
    } else if let Decision::Suspension { user, .. } | Decision::Deactivation { user } = decision {
        Some(user.subject.clone())
    } else if let Decision::Erasure { erasure_id, .. } = decision {
        erased_subject(erasure_id)
    } else {
        None
    }
}
