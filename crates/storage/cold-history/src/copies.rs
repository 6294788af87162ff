//! Reads an object from the first copy that is intact, with hedged requests.

use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::projection::ColdObjectRow;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use store::StoreError;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use wire::command::Refusal;
use wire::{RegionId, ZoneId};

use crate::object::{self, Content};

/// Time after which the next copy is requested too.
const HEDGE_AFTER: Duration = Duration::from_millis(700);
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);

/// Read access to the objects. The implementation decrypts them.
#[boxed_async]
pub trait Source: Send + Sync + 'static {
    /// Returns the number of copies of each object of a zone.
    fn copies(&self, zone: ZoneId) -> usize;

    /// Reads a copy without verifying it. The nearest has the number 0.
    async fn get(&self, copy: usize, object: &ColdObjectRow) -> Result<Bytes, Refusal>;
}

/// Write access to the objects. The implementation encrypts them.
#[boxed_async]
pub trait Target: Source {
    /// Writes a region's copy atomically and durably.
    async fn put(
        &self,
        region: RegionId,
        object: &ColdObjectRow,
        bytes: Bytes,
    ) -> Result<(), Refusal>;

    /// Reads a region's copy, and returns whether it exists and has the recorded hash.
    async fn is_intact(&self, region: RegionId, object: &ColdObjectRow) -> Result<bool, Refusal>;
}

/// Returns the verified bytes of an object.
pub(crate) async fn fetch(
    source: &dyn Source,
    object: &ColdObjectRow,
) -> Result<Bytes, StoreError> {
    let deadline = Instant::now() + FETCH_TIMEOUT;
    let mut untried = 0..source.copies(object.conversation.shard.zone);
    let mut reads = FuturesUnordered::new();
    let mut reason = "no storage responds".to_owned();
    while Instant::now() < deadline {
        reads.extend(untried.next().map(|copy| source.get(copy, object)));
        match timeout(HEDGE_AFTER, reads.next()).await {
            Ok(Some(Ok(bytes))) if object::sha256(&bytes) == object.sha256 => {
                count("ok");
                return Ok(bytes);
            }
            Ok(Some(result)) => {
                count("failed");
                reason = result.map_or_else(|refusal| refusal.message, |_| "it is damaged".into());
            }
            Ok(None) => break,
            Err(_) => {}
        }
    }
    Err(unavailable(object, &reason))
}

/// Returns the rows of an object.
pub(crate) async fn load(
    source: &dyn Source,
    object: &ColdObjectRow,
) -> Result<Content, StoreError> {
    let bytes = fetch(source, object).await?;
    let decoded = spawn_blocking(move || object::decode(&bytes)).await;
    decoded.ok().flatten().ok_or_else(|| unavailable(object, "it cannot be decoded"))
}

pub(crate) fn unavailable(object: &ColdObjectRow, reason: &str) -> StoreError {
    StoreError::ColdUnavailable { detail: format!("{}: {reason}", object::key(object)) }
}

fn count(outcome: &'static str) {
    metrics::counter!("hearth_cold_history_reads_total", "outcome" => outcome).increment(1);
}
