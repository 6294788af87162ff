//! The ledger: a list of erasures in each region's object storage, which is never restored from a
//! backup. `ledger/TENANT/ID.TIME.json` holds a request that took effect at that time, and
//! `ID.TIME.hidden` records its completion. Neither contains a user id.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use service::{Call, Reply};
use wire::command::Refusal;
use wire::{ErrorCode, TenantId};

use crate::barrier::Blocked;
use crate::decisions::{Area, Reopened, RestoreMarker};
use crate::erasure_queue::{ErasureId, Request};
use crate::ledger_mirror::entries;
use crate::{Shared, decisions};

pub(super) const WRITE_OPERATION: &str = "erasure.write_ledger";

pub(super) type Listing = BTreeMap<ErasureId, Milestone>;
/// The latest milestone of each erasure, and its key.
type Keys = BTreeMap<ErasureId, (Milestone, String)>;

/// The progress of an erasure according to the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Milestone {
    Requested,
    Hidden,
}

impl Milestone {
    const ALL: [Self; 2] = [Self::Requested, Self::Hidden];

    fn extension(self) -> &'static str {
        match self {
            Self::Requested => ".json",
            Self::Hidden => ".hidden",
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Write {
    request: Request,
    milestone: Milestone,
}

/// Writes to the ledger of every region of the zone. The error names the regions that failed.
pub(super) async fn write(
    shared: &Shared,
    tenant: &TenantId,
    request: &Request,
    milestone: Milestone,
) -> Result<(), Blocked> {
    let body = to_json(&Write { request: request.clone(), milestone });
    let failed = decisions::write_everywhere(shared, tenant, WRITE_OPERATION, body.into()).await?;
    let blocked = Blocked::by(failed, "failed to write the erasure ledger");
    if blocked.regions.is_empty() { Ok(()) } else { Err(blocked) }
}

/// Handles this region's part of [`write`].
pub(super) async fn serve_write(shared: &Shared, mut call: Call) -> Result<Reply, Refusal> {
    let Write { request, milestone } = call.json().await?;
    write_local(shared, &call.head.tenant, &request, milestone).await?;
    Ok(Reply::empty())
}

/// Writes to this region's ledger, unless it already has the entry.
pub(super) async fn write_local(
    shared: &Shared,
    tenant: &TenantId,
    request: &Request,
    milestone: Milestone,
) -> Result<(), Refusal> {
    let id = &request.erasure_id;
    shared.erasures.gate.add(tenant, id.rejected());
    let (archive, key) = (shared.ledgers.of(tenant).await?, key(tenant, request, milestone));
    if archive.get(&key).await?.is_none() {
        archive.put(&key, to_json(request).into()).await?;
    }
    crate::witness::erasure(shared, tenant, request.effective_ms()).await;
    Ok(())
}

/// Lists a tenant's erasures in this region's ledger.
pub(super) async fn list(shared: &Shared, tenant: &TenantId) -> Result<Listing, Refusal> {
    let found = find(shared, tenant).await?;
    Ok(found.into_iter().map(|(id, (milestone, _))| (id, milestone)).collect())
}

/// Reads the requests of some listed erasures.
pub(super) async fn read(
    shared: &Shared,
    tenant: &TenantId,
    wanted: &Listing,
) -> Result<Vec<Request>, Refusal> {
    let (ledger, mut requests) = (shared.ledgers.for_reading(tenant).await?, Vec::new());
    let mut found = find(shared, tenant).await?;
    found.retain(|id, _| wanted.contains_key(id));
    for (_, key) in found.into_values() {
        let bytes = ledger.get(&key).await?.unwrap_or_default();
        let damaged =
            |error| Refusal::new(ErrorCode::Internal, format!("{key} is damaged: {error}"));
        requests.push(serde_json::from_slice::<Request>(&bytes).map_err(damaged)?);
    }
    Ok(requests)
}

/// Omits the entries that a restore has made void.
async fn find(shared: &Shared, tenant: &TenantId) -> Result<Keys, Refusal> {
    let mut keys = shared.ledgers.for_reading(tenant).await?.list(&entries(tenant)).await?;
    if keys.is_empty() {
        return Ok(Keys::new());
    }
    let markers = decisions::read::<RestoreMarker>(shared, tenant, Area::Restores, 0).await?;
    let mut void = BTreeSet::new();
    for Reopened(request) in markers.iter().flat_map(|marker| &marker.reopened) {
        void.extend(Milestone::ALL.map(|milestone| key(tenant, request, milestone)));
    }
    keys.retain(|key| !void.contains(key));
    Ok(parse_keys(&keys))
}

/// Returns the key of the entry that an erasure gets when it takes effect.
pub(crate) fn ledger_key(tenant: &TenantId, request: &Request) -> String {
    key(tenant, request, Milestone::Requested)
}

fn key(tenant: &TenantId, request: &Request, milestone: Milestone) -> String {
    let (id, effective_ms) = (&request.erasure_id, request.effective_ms());
    format!("{}/{id}.{effective_ms}{}", entries(tenant), milestone.extension())
}

fn parse_keys(keys: &[String]) -> Keys {
    let mut erasures = Keys::new();
    for milestone in Milestone::ALL {
        erasures.extend(keys.iter().filter_map(|key| {
            let name = key.rsplit('/').next()?.strip_suffix(milestone.extension())?;
            let id = name.rsplit_once('.')?.0.parse::<ErasureId>().ok()?;
            Some((id, (milestone, key.clone())))
        }));
    }
    erasures
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("plain data in memory always serializes")
}

#[cfg(test)]
mod tests {
    use topology::World;
    use wire::{Durability, RegionId, Subject, UserId};

    use super::*;

    #[test]
    fn a_listing_has_the_latest_milestone_of_each_erasure_and_ignores_other_files() {
        let (world, tenant) = (World::default_world(), TenantId::new("demo").unwrap());
        let user = ErasureId::User(Subject::of(&tenant, &UserId::new("ann").unwrap()));
        let group = world.new_group_id(&tenant, RegionId(1), Durability::Region, [7; 16]);
        let target = group.unwrap();
        let [user, group] = [user, ErasureId::Conversation(target)].map(|erasure_id| Request {
            erasure_id,
            target,
            requested_ms: 1,
            delay_ms: 2,
        });
        let keys = [
            key(&tenant, &user, Milestone::Hidden),
            key(&tenant, &user, Milestone::Requested),
            key(&tenant, &group, Milestone::Requested),
            key(&tenant, &group, Milestone::Hidden) + "#1",
            "ledger/demo/notes.json".into(),
        ];
        let expected = [
            (user.erasure_id, (Milestone::Hidden, keys[0].clone())),
            (group.erasure_id, (Milestone::Requested, keys[2].clone())),
        ];
        assert_eq!(parse_keys(&keys), BTreeMap::from(expected));
    }
}
