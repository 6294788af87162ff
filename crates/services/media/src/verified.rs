//! Reads a file from the regions that store it, and verifies each block before returning any of it.
//! If a copy fails, the read continues with the next one, and that copy is
//! [healed](crate::healing).

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use objects::{Access, Reader, damaged, download_reply, requested_span};
use service::{Body, Call, Reply};
use tokio::time::timeout;
use wire::command::Refusal;
use wire::{ErrorCode, RegionId};

use crate::checksums::Checksums;
use crate::record::{Content, Record, State};
use crate::shared::{File, SERVICE, not_found, unavailable};
use crate::ticket::Variant;

pub(crate) const GET: &str = "get_replica.admin";
pub(crate) const HEAL: &str = "heal_replica.admin";
/// Time after which a read tries the next region, if there is one.
pub(crate) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of concurrent requests to heal a copy, per tenant and node. Further ones are
/// dropped, and repeated by the next read.
const HEALINGS_MAX: usize = 4;

/// Replies with an object, or with the part that a `Range` header requests.
///
/// # Errors
/// `not_found` or [`damaged`] only if every region has confirmed that it lacks an intact copy.
pub(crate) async fn download(
    file: &File,
    content: &Content,
    variant: Variant,
    range: Option<&str>,
) -> Result<Reply, Refusal> {
    let size = content.checksums_of(variant).ok_or_else(not_found)?.bytes;
    let span = requested_span(size, range);
    let read = |span| {
        let blocks = Blocks::new(file, content, variant, file.regions(Some(content)))?;
        Ok::<_, Refusal>(Box::pin(Blocks { span, reports: true, ..blocks }.start()))
    };
    // Once the status has been sent, a failure can only abort the response.
    if let Some(offset) = content.damaged_at.filter(|offset| span.contains(offset)) {
        drop(read(offset..offset + 1)?.await?);
    }
    Ok(download_reply(read(span)?.await?, size, range))
}

/// Streams a whole object from the given regions, without healing their copies.
pub(crate) async fn read(
    file: &File,
    content: &Content,
    variant: Variant,
    regions: Vec<RegionId>,
) -> Result<Body, Refusal> {
    Box::pin(Blocks::new(file, content, variant, regions)?.start()).await
}

/// Returns whether a read failed because of the stored data, so that a retry cannot help.
pub(crate) fn is_lost(error: &Refusal) -> bool {
    error.code == ErrorCode::NotFound || *error == damaged()
}

/// Handles [`GET`], whose caller verifies the content. The path parameters are the media id,
/// attempt and variant. A missing object yields 204.
pub(crate) async fn get(file: File, call: Call) -> Result<Reply, Refusal> {
    let variant = Variant::parse(call.path(2)?).ok_or_else(|| call.unsupported())?;
    let key = file.keys.object(call.path(1)?, variant);
    let storage = file.storage_in(file.shared.context.node.region, Access::Read).await?;
    match storage.size(&key).await {
        Err(Refusal { code: ErrorCode::NotFound, .. }) => Ok(Reply::empty()),
        size => storage.download(&key, size?, call.header("range")).await,
    }
}

/// A read in progress.
struct Blocks {
    file: File,
    attempt: String,
    variant: Variant,
    checksums: Checksums,
    /// The bytes that have not been returned yet.
    span: Range<u64>,
    /// A region that fails goes to the end, because its later blocks may be intact.
    regions: Vec<RegionId>,
    /// The first region's copy from the next block on.
    source: Option<Reader<'static>>,
    /// Whether failures start a healing and are recorded.
    reports: bool,
}

impl Blocks {
    fn new(
        file: &File,
        content: &Content,
        variant: Variant,
        regions: Vec<RegionId>,
    ) -> Result<Self, Refusal> {
        let checksums = content.checksums_of(variant).ok_or_else(not_found)?.clone();
        Ok(Self {
            file: file.clone(),
            attempt: content.attempt.clone(),
            variant,
            span: 0..checksums.bytes,
            checksums,
            regions,
            source: None,
            reports: false,
        })
    }

    /// Verifies the first block, and returns the stream of the whole span.
    async fn start(mut self) -> Result<Body, Refusal> {
        let first = self.next().await?;
        let rest = stream::try_unfold(self, |mut blocks| async move {
            let block = Box::pin(blocks.next()).await;
            if blocks.reports && blocks.variant == Variant::Full && block == Err(damaged()) {
                Box::pin(record_damage(&blocks.file, blocks.span.start)).await?;
            }
            Ok(block?.map(|block| (block, blocks)))
        });
        Ok(stream::iter(first.map(Ok)).chain(rest).boxed())
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Refusal> {
        if self.span.is_empty() {
            return Ok(None);
        }
        let Range { start, end } = self.checksums.block_at(self.span.start);
        let mut errors = Vec::new();
        while errors.len() < self.regions.len() {
            let is_last = errors.len() + 1 == self.regions.len();
            match self.read_block(start..end, is_last).await {
                Ok(block) => {
                    let first = (self.span.start - start) as usize;
                    self.span.start = self.span.end.min(end);
                    return Ok(Some(block.slice(first..(self.span.start - start) as usize)));
                }
                Err(error) => errors.push(error),
            }
            if self.reports {
                request_healing(&self.file, self.regions[0]);
            }
            self.regions.rotate_left(1);
        }
        // A region that did not respond may have an intact copy.
        let worst = errors.into_iter().max_by_key(|error| (!is_lost(error), *error == damaged()));
        Err(worst.unwrap_or_else(not_found))
    }

    /// Reads and verifies a block of the first region's copy.
    async fn read_block(&mut self, block: Range<u64>, is_last: bool) -> Result<Bytes, Refusal> {
        let mut source = match self.source.take() {
            Some(source) => source,
            None if is_last => Box::pin(self.open(block.start)).await?,
            None => {
                let opening = timeout(FAILOVER_TIMEOUT, Box::pin(self.open(block.start)));
                opening.await.map_err(|_| unavailable())??
            }
        };
        let bytes = source.read((block.end - block.start) as usize).await?;
        if !self.checksums.matches(block.start, &bytes) {
            return Err(damaged());
        }
        self.source = Some(source);
        Ok(bytes)
    }

    async fn open(&mut self, start: u64) -> Result<Reader<'static>, Refusal> {
        let (file, region) = (&self.file, self.regions[0]);
        let end = self.checksums.block_at(self.span.end - 1).end;
        if file.can_access(region) {
            let storage = file.storage_in(region, Access::Read).await?;
            let key = file.keys.object(&self.attempt, self.variant);
            let body = storage.read_range(&key, Some(start..end)).await;
            // A storage rejects a range beyond the end of a truncated object.
            if body.is_err() && storage.size(&key).await? < end {
                return Err(damaged());
            }
            return body.map(Reader::new);
        }
        let mut head = file.call_head(GET, region, &[self.attempt.as_str(), self.variant.name()]);
        head.headers.push(("range".to_owned(), format!("bytes={start}-{}", end - 1)));
        match file.shared.context.call(head, service::body("")).await {
            Ok(reply) if reply.status == 204 => Err(not_found()),
            // A call fails with this code once gossip has forgotten the region's nodes.
            Err(error) if error.code == ErrorCode::NotFound => Err(unavailable()),
            reply => Ok(Reader::new(reply?.body)),
        }
    }
}

async fn record_damage(file: &File, offset: u64) -> Result<(), Refusal> {
    let record = |record: &mut Record| {
        if let State::Ready(content) = &mut record.state {
            content.damaged_at = Some(offset);
        }
        Ok(())
    };
    file.update(record).await.map(drop)
}

/// Makes a region verify its copy, in the background.
fn request_healing(file: &File, region: RegionId) {
    let (context, file) = (&file.shared.context, file.clone());
    if !context.can_call(SERVICE, region) {
        return;
    }
    let mut healing = file.limiters.healing.lock();
    if healing.len() >= HEALINGS_MAX || !healing.insert((file.id, region)) {
        return;
    }
    drop(healing);
    context.tasks.spawn_until_stop("media healing", async move {
        let head = file.call_head(HEAL, region, &[]);
        // That region logs the outcome.
        drop(file.shared.context.call_long(head, service::body("")).await);
        file.limiters.healing.lock().remove(&(file.id, region));
    });
}
