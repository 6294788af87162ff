//! Applies Object Lock to the legal holds and audit objects that a restore has written without it.

use boxed_async::boxed_async;
use bytes::Bytes;
use futures_util::future::try_join_all;
use wire::command::Refusal;

use super::{CONCURRENCY, Replay};
use crate::archive::{AUDIT, HOLDS, prefix};
use crate::decisions::{self, Area, RestoreMarker};

/// Has an object for each restore after which this region has locked its objects.
const LOCKED: &str = "ledger/locked.restores";

#[boxed_async]
impl Replay<'_> {
    pub(super) async fn lock_restored_objects(&self) -> Result<(), Refusal> {
        let &Self { shared, tenant } = self;
        if !shared.config.object_lock {
            return Ok(());
        }
        let markers = decisions::read::<RestoreMarker>(shared, tenant, Area::Restores, 0).await?;
        let Some(last) = markers.last() else { return Ok(()) };
        let done = format!("{}/{}", prefix(LOCKED, tenant), last.restored_ms);
        let ledger = shared.ledgers.of(tenant).await?;
        if ledger.get(&done).await?.is_some() {
            return Ok(());
        }
        let archive = shared.archives.of(tenant).await?;
        for keys in archive.list(&prefix(HOLDS, tenant)).await?.chunks(CONCURRENCY) {
            try_join_all(keys.iter().map(|key| archive.hold(key))).await?;
        }
        for keys in archive.list(&prefix(AUDIT, tenant)).await?.chunks(CONCURRENCY) {
            try_join_all(keys.iter().map(|key| archive.retain(key))).await?;
        }
        ledger.put(&done, Bytes::from_static(b"locked")).await
    }
}
