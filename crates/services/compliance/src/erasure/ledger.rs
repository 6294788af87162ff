//! The ledger: a list of erasures in each region's object storage, which is never restored from a
//! backup. `ledger/TENANT/ID.json` holds a request, and `ID.hidden` records its completion. Neither
//! contains a user id.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use service::{Call, Reply};
use wire::command::Refusal;
use wire::{ErrorCode, TenantId};

use crate::archive::Archive;
use crate::barrier::Blocked;
use crate::erasure_queue::{ErasureId, Request};
use crate::ledger_mirror::{self, entries};
use crate::{Shared, decisions};

pub(super) const WRITE_OPERATION: &str = "erasure.write_ledger";

pub(super) type Listing = BTreeMap<ErasureId, Milestone>;

/// The progress of an erasure according to the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Milestone {
    Requested,
    Hidden,
}

impl Milestone {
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

/// Writes to this region's ledger, unless it already has the entry, and to its mirrors.
pub(super) async fn write_local(
    shared: &Shared,
    tenant: &TenantId,
    request: &Request,
    milestone: Milestone,
) -> Result<(), Refusal> {
    let id = &request.erasure_id;
    shared.erasures.gate.add(tenant, id.subject());
    let (archive, key) = (shared.ledgers.of(tenant).await?, key(tenant, id, milestone));
    if archive.get(&key).await?.is_none() {
        archive.put(&key, to_json(request).into()).await?;
    }
    ledger_mirror::write(shared, tenant, &archive, &key, ledger_mirror::encode(request)).await
}

/// Lists a tenant's erasures in this region's ledger.
pub(super) async fn list(shared: &Shared, tenant: &TenantId) -> Result<Listing, Refusal> {
    let keys = shared.ledgers.for_reading(tenant).await?.list(&entries(tenant)).await?;
    Ok(parse_keys(&keys))
}

pub(super) async fn read(
    ledger: &Archive,
    tenant: &TenantId,
    id: &ErasureId,
    milestone: Milestone,
) -> Result<Request, Refusal> {
    let key = key(tenant, id, milestone);
    let bytes = ledger.get(&key).await?.unwrap_or_default();
    serde_json::from_slice(&bytes)
        .map_err(|error| Refusal::new(ErrorCode::Internal, format!("{key} is damaged: {error}")))
}

fn key(tenant: &TenantId, id: &ErasureId, milestone: Milestone) -> String {
    format!("{}/{id}{}", entries(tenant), milestone.extension())
}

fn parse_keys(keys: &[String]) -> Listing {
    let mut erasures = BTreeMap::new();
    for milestone in [Milestone::Requested, Milestone::Hidden] {
        let names = keys.iter().filter_map(|key| key.rsplit('/').next());
        let ids = names.filter_map(|name| name.strip_suffix(milestone.extension())?.parse().ok());
        erasures.extend(ids.map(|id: ErasureId| (id, milestone)));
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
        let group = ErasureId::Conversation(group.unwrap());
        let keys = [
            key(&tenant, &user, Milestone::Hidden),
            key(&tenant, &user, Milestone::Requested),
            key(&tenant, &group, Milestone::Requested),
            key(&tenant, &group, Milestone::Hidden) + "#1",
            "ledger/demo/notes.json".into(),
        ];
        let expected = [(user, Milestone::Hidden), (group, Milestone::Requested)];
        assert_eq!(parse_keys(&keys), BTreeMap::from(expected));
    }
}
