//! Retries failed copies to the mirrors. Each has a marker in the ledger, which outlasts a restart.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use data_encoding::HEXLOWER;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rand::seq::SliceRandom as _;
use service::jobs::{Job, Next, repeat};
use sha2::{Digest as _, Sha256};
use tasks::Backoff;
use tokio::sync::Notify;
use wire::TenantId;
use wire::command::Refusal;

use super::{to_mirrored, try_write};
use crate::archive::{Archive, prefix};
use crate::{Shared, jobs};

const AREA: &str = "ledger/unmirrored.keys";
const CONCURRENT_COPIES_MAX: usize = 32;

/// The tenants that may have markers.
#[derive(Default)]
pub(crate) struct Unmirrored {
    tenants: Mutex<BTreeSet<TenantId>>,
    added: Arc<Notify>,
}

pub(super) async fn add(
    shared: &Shared,
    tenant: &TenantId,
    ledger: &Archive,
    key: &str,
) -> Result<(), Refusal> {
    let hash = HEXLOWER.encode(&Sha256::digest(key));
    let marker = format!("{}/{hash}.key", prefix(AREA, tenant));
    ledger.put(&marker, key.to_owned().into()).await?;
    shared.unmirrored.tenants.lock().insert(tenant.clone());
    shared.unmirrored.added.notify_one();
    Ok(())
}

/// Retries the copies that these tenants may have had pending before a restart.
pub(crate) fn resume(shared: &Shared, tenants: &[TenantId]) {
    shared.unmirrored.tenants.lock().extend(tenants.iter().cloned());
    shared.unmirrored.added.notify_one();
}

pub(super) fn start(shared: &Arc<Shared>) {
    let retries = repeat(Retries(shared.clone()), Next::Idle, shared.unmirrored.added.clone());
    shared.context.tasks.spawn_until_stop("ledger mirror", retries);
}

struct Retries(Arc<Shared>);

#[boxed_async]
impl Job for Retries {
    async fn run(&mut self) -> Next {
        let shared = &self.0;
        let mut next = Next::Idle;
        let due = std::mem::take(&mut *shared.unmirrored.tenants.lock());
        for tenant in due {
            if shared.context.world.tenancy(&tenant).is_some()
                && let Err(error) = copy_all(shared, &tenant).await
            {
                jobs::report("erasure-ledger", &tenant, &error);
                shared.unmirrored.tenants.lock().insert(tenant);
                next = Next::Retry;
            }
        }
        next
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(Duration::from_millis(500), Duration::from_secs(30))
    }
}

#[boxed_async]
async fn copy_all(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    let ledger = shared.ledgers.for_reading(tenant).await?;
    let mut markers = ledger.list(&prefix(AREA, tenant)).await?;
    markers.retain(|marker| marker.ends_with(".key"));
    // A destination that stays unreachable must not keep the same entries from the others.
    markers.shuffle(&mut rand::rng());
    for batch in markers.chunks(CONCURRENT_COPIES_MAX) {
        let copies = join_all(batch.iter().map(|marker| copy(shared, tenant, &ledger, marker)));
        copies.await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

#[boxed_async]
async fn copy(
    shared: &Shared,
    tenant: &TenantId,
    ledger: &Archive,
    marker: &str,
) -> Result<(), Refusal> {
    let Some(key) = ledger.get(marker).await? else { return Ok(()) };
    let key = String::from_utf8_lossy(&key);
    // The entry may have expired. Only that of an erasure has another form in a mirror.
    if let Some(entry) = ledger.get(&key).await? {
        let entry = to_mirrored(&key, &entry).unwrap_or(entry);
        try_write(shared, tenant, ledger, &key, &entry).await?;
    }
    ledger.storage.delete(&marker.into()).await
}
