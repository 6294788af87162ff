//! The layout of the ledger's copy beside the backups, which each full backup completes. It keeps the
//! erasures after the log that shows them has been pruned. A backup also registers its destination in
//! the ledgers, so that an older copy of a data directory can be compared with it.

use bytes::Bytes;
use data_encoding::HEXLOWER;
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use wire::command::Refusal;
use wire::{TenantId, ZoneId};

use crate::archive::{Archive, prefix};
use crate::backup_owner::Identity;
use crate::erasure_queue::Request;

/// The directory of a destination that has a second copy of each object written between backups.
/// No manifest lists such an object yet, so only the copy reveals its loss.
pub const SPARES: &str = "spares";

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
