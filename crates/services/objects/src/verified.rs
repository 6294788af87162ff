//! Reads an object from its copies, and verifies each block before returning any of it. If a copy
//! fails, the read continues with the next one.

use std::ops::Range;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use service::{Body, Reply};
use tokio::time::timeout;
use wire::ErrorCode;
use wire::command::Refusal;

use crate::checksums::Checksums;
use crate::encrypted::Reader;
use crate::{Path, Storage, damaged, not_found};

/// Time after which a read tries the next copy, if there is one.
pub const FAILOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// The places that may store an object, numbered in order of preference.
#[boxed_async]
pub trait Copies: Send + Sync {
    fn count(&self) -> usize;

    /// Streams a range of one copy. Only a copy that is known to be missing yields `not_found`.
    async fn open(&self, copy: usize, range: Range<u64>) -> Result<Body, Refusal>;

    /// Called when a copy has failed to provide a block.
    fn on_failure(&self, _copy: usize) {}

    /// Called before a stream is aborted because no copy has the block at an offset.
    async fn on_abort(&self, _offset: u64) -> Result<(), Refusal> {
        Ok(())
    }
}

/// Verifies the first block of a span, and returns the stream of the whole span.
///
/// # Errors
/// The call or the stream fails with an error that [is a loss](is_lost) only if every place has
/// confirmed that it lacks an intact block.
pub async fn read(
    copies: Box<dyn Copies>,
    checksums: Checksums,
    span: Range<u64>,
) -> Result<Body, Refusal> {
    let mut blocks = Box::new(Blocks { copies, checksums, span, current: 0, source: None });
    let first = Box::pin(blocks.next()).await?;
    let rest = stream::try_unfold(blocks, |mut blocks| async move {
        let block = Box::pin(blocks.next()).await;
        if block == Err(damaged()) {
            blocks.copies.on_abort(blocks.span.start).await?;
        }
        Ok(block?.map(|block| (block, blocks)))
    });
    Ok(stream::iter(first.map(Ok)).chain(rest).boxed())
}

/// Reads a stream to its end.
pub async fn drain(mut body: Body) -> Result<(), Refusal> {
    while body.try_next().await?.is_some() {}
    Ok(())
}

/// Returns whether a read failed because of the stored data, so that a retry cannot help.
#[must_use]
pub fn is_lost(error: &Refusal) -> bool {
    error.code == ErrorCode::NotFound || *error == damaged()
}

/// Converts the reply of another region for [`Copies::open`]. The status 204 means a missing copy.
pub fn remote_copy(reply: Result<Reply, Refusal>) -> Result<Body, Refusal> {
    match reply {
        Ok(reply) if reply.status == 204 => Err(not_found()),
        // A call fails with this code once gossip has forgotten the region's nodes.
        Err(error) if error.code == ErrorCode::NotFound => Err(no_response()),
        reply => Ok(reply?.body),
    }
}

fn no_response() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "no region that stores the file responds; try again")
}

impl Storage {
    /// Streams a range for [`Copies::open`].
    pub async fn open_copy(&self, key: &Path, range: Range<u64>) -> Result<Body, Refusal> {
        let end = range.end;
        let body = self.read_range(key, Some(range)).await;
        // A storage rejects a range beyond the end of a truncated object.
        if body.is_err() && self.size(key).await? < end {
            return Err(damaged());
        }
        body
    }

    /// Like [`read`], with this storage as the only place.
    pub async fn read_verified(
        &self,
        key: Path,
        checksums: Checksums,
        span: Range<u64>,
    ) -> Result<Body, Refusal> {
        read(Box::new(OneCopy { storage: self.clone(), key }), checksums, span).await
    }

    /// Fails unless this storage has every block of an object intact.
    pub async fn verify(&self, key: Path, checksums: Checksums) -> Result<(), Refusal> {
        let span = 0..checksums.bytes;
        drain(self.read_verified(key, checksums, span).await?).await
    }
}

struct OneCopy {
    storage: Storage,
    key: Path,
}

#[boxed_async]
impl Copies for OneCopy {
    fn count(&self) -> usize {
        1
    }

    async fn open(&self, _copy: usize, range: Range<u64>) -> Result<Body, Refusal> {
        self.storage.open_copy(&self.key, range).await
    }
}

/// A read in progress.
struct Blocks {
    copies: Box<dyn Copies>,
    checksums: Checksums,
    /// The bytes that have not been returned yet.
    span: Range<u64>,
    /// The copy in use. It wraps around, because the later blocks of a failed copy may be intact.
    current: usize,
    /// That copy from the next block on.
    source: Option<Reader<'static>>,
}

impl Blocks {
    async fn next(&mut self) -> Result<Option<Bytes>, Refusal> {
        if self.span.is_empty() {
            return Ok(None);
        }
        let Range { start, end } = self.checksums.block_at(self.span.start);
        let count = self.copies.count();
        let mut errors = Vec::new();
        while errors.len() < count {
            let is_last = errors.len() + 1 == count;
            match self.read_block(start..end, is_last).await {
                Ok(block) => {
                    let first = (self.span.start - start) as usize;
                    self.span.start = self.span.end.min(end);
                    return Ok(Some(block.slice(first..(self.span.start - start) as usize)));
                }
                Err(error) => errors.push(error),
            }
            self.copies.on_failure(self.current);
            self.current = (self.current + 1) % count;
        }
        // A place that did not respond may have an intact copy.
        let worst = errors.into_iter().max_by_key(|error| (!is_lost(error), *error == damaged()));
        Err(worst.unwrap_or_else(not_found))
    }

    /// Reads and verifies a block of the current copy.
    async fn read_block(&mut self, block: Range<u64>, is_last: bool) -> Result<Bytes, Refusal> {
        let rest = block.start..self.checksums.block_at(self.span.end - 1).end;
        let mut source = match self.source.take() {
            Some(source) => source,
            None if is_last => Reader::new(self.copies.open(self.current, rest).await?),
            None => {
                let opening = timeout(FAILOVER_TIMEOUT, self.copies.open(self.current, rest));
                Reader::new(opening.await.map_err(|_| no_response())??)
            }
        };
        let bytes = source.read((block.end - block.start) as usize).await?;
        if !self.checksums.matches(block.start, &bytes) {
            return Err(damaged());
        }
        self.source = Some(source);
        Ok(bytes)
    }
}
