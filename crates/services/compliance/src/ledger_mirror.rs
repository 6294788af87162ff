//! Copies of the erasure ledger beside the backups. An erasure that follows the last backup then
//! survives the loss of every region. `hearth backup` registers its destination in the ledgers.
//! Only the [owner](crate::backup_owner) of a destination writes to it.

mod destinations;
mod retries;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use data_encoding::HEXLOWER;
use futures_util::future::join_all;
use objects::Path;
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;
use wire::command::Refusal;
use wire::{ErrorCode, TenantId, ZoneId};

pub(crate) use self::destinations::Published;
pub(crate) use self::retries::Unmirrored;
pub(crate) use self::retries::resume;
use crate::archive::{Archive, prefix};
use crate::backup_owner::{Claim, Identity};
use crate::erasure_queue::Request;
use crate::{Shared, jobs};

/// The directory of a destination that has a second copy of each object written between backups.
/// No manifest lists such an object yet, so only the copy reveals its loss.
pub const SPARES: &str = "spares";

/// Shorter than the timeout of the call that writes a region's ledger.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn start(shared: &Arc<Shared>) {
    destinations::start(shared);
    retries::start(shared);
}

/// Returns the directory of a tenant's entries, in a ledger and in a mirror.
#[must_use]
pub fn entries(tenant: &TenantId) -> String {
    prefix("ledger", tenant)
}

/// Returns the directory of a ledger whose objects each hold the URL of a zone's mirror.
#[must_use]
pub fn registry(zone: ZoneId) -> String {
    format!("ledger/mirrors.z{}", zone.0)
}

/// Returns the start of the keys of a mesh's own registrations. A ledger that was carried over to a
/// copy also has those of the original. `copy` distinguishes the file copies of a data directory,
/// which share their identity, and is otherwise 0.
#[must_use]
pub fn registration_prefix(zone: ZoneId, identity: Identity, copy: u64) -> String {
    format!("{}/{:016x}-", registry(zone), identity.incarnation ^ copy)
}

/// Converts a ledger's entry for a mirror. Returns `None` if it does not belong at this key.
#[must_use]
pub fn to_mirrored(key: &str, bytes: &[u8]) -> Option<Bytes> {
    let request = serde_json::from_slice::<Request>(bytes).ok()?;
    key.contains(&format!("/{}.", request.erasure_id)).then(|| encode(&request))
}

/// Returns whether a mirror's entry belongs at this key and matches its checksum.
#[must_use]
pub fn is_intact(key: &str, bytes: &[u8]) -> bool {
    to_mirrored(key, bytes).as_deref() == Some(bytes)
}

/// Returns whether a backup of the zone has ever registered its destination in this ledger.
pub(crate) async fn is_registered(ledger: &Archive, zone: ZoneId) -> Result<bool, Refusal> {
    Ok(!ledger.list(&registry(zone)).await?.is_empty())
}

/// Adds a checksum to an entry. Ledgers ignore that field, so a mirror can be copied into one.
pub(crate) fn encode(request: &Request) -> Bytes {
    #[derive(Serialize)]
    struct Entry<'a> {
        #[serde(flatten)]
        request: &'a Request,
        sha256: String,
    }
    let Request { erasure_id, target, requested_ms, delay_ms } = request;
    let fields = format!("{erasure_id} {target} {requested_ms} {delay_ms}");
    let sha256 = HEXLOWER.encode(&Sha256::digest(fields));
    let json = serde_json::to_vec(&Entry { request, sha256 });
    json.expect("plain data in memory always serializes").into()
}

/// Copies an entry to the mirrors. An unreachable destination must not block a decision, so a
/// failed copy is only reported and [retried](retries).
#[boxed_async]
pub(crate) async fn write(
    shared: &Shared,
    tenant: &TenantId,
    ledger: &Archive,
    key: &str,
    entry: Bytes,
) -> Result<(), Refusal> {
    let Err(error) = try_write(shared, tenant, ledger, key, &entry).await else { return Ok(()) };
    jobs::report("erasure-ledger", tenant, &error);
    retries::add(shared, tenant, ledger, key).await
}

async fn try_write(
    shared: &Shared,
    tenant: &TenantId,
    ledger: &Archive,
    key: &str,
    entry: &Bytes,
) -> Result<(), Refusal> {
    let Some(zone) = shared.context.world.zone_of(tenant) else {
        return Ok(());
    };
    let copy = |(url, identity): (String, Identity)| async move {
        let written = write_to(shared, zone.id, identity, &url, key, entry.clone()).await;
        written.map_err(|error| failed(&format!("{url}: {error}")))
    };
    let copy_all = async {
        let mut mirrors = destinations::of(shared, ledger, zone).await?;
        if mirrors.is_empty() {
            return Ok(());
        }
        let identity = Identity::read(&*shared.context.store, zone).await;
        let Some(identity) = identity.map_err(|error| failed(&error.to_string()))? else {
            return Ok(());
        };
        let own = registration_prefix(zone.id, identity, shared.config.copy);
        mirrors.retain(|it| it.key.starts_with(&own));
        let recent: Vec<_> = mirrors.into_iter().map(|it| (it.url, identity)).collect();
        join_all(recent.into_iter().map(copy)).await.into_iter().collect::<Result<(), Refusal>>()
    };
    let copied = timeout(WRITE_TIMEOUT, Box::pin(copy_all)).await;
    copied.unwrap_or_else(|_| Err(failed("timed out")))
}

async fn write_to(
    shared: &Shared,
    zone: ZoneId,
    identity: Identity,
    url: &str,
    key: &str,
    entry: Bytes,
) -> Result<(), String> {
    let options = BTreeMap::new();
    let (storage, root) = objects::open_url(url, &options, &shared.context.egress, zone).await?;
    let claim = Claim::read(&storage, &root).await.map_err(|error| error.message)?;
    let claim = claim.ok_or("the destination has no owner")?;
    if claim.owner != identity {
        tracing::warn!(url, "another mesh has taken over a backup destination, not mirroring");
        return Ok(());
    }
    for key in [format!("{root}/{key}"), format!("{root}/{SPARES}/{key}")] {
        let key = Path::parse(key).map_err(|error| error.to_string())?;
        let writer = storage.writer(key, "application/json", "attachment");
        writer.using_reserve().put(entry.clone()).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

fn failed(cause: &str) -> Refusal {
    Refusal::new(ErrorCode::Internal, format!("failed to copy the ledger to the backups: {cause}"))
}
