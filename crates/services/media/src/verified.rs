//! [Verified reads](objects::verified) of a file from the regions that store it. A copy that fails
//! is [healed](crate::healing).

use std::ops::Range;

use boxed_async::boxed_async;
use objects::verified::{Copies, remote_copy};
use objects::{Access, download_reply, requested_span};
use service::{Body, Call, Reply};
use wire::command::Refusal;
use wire::{ErrorCode, RegionId};

use crate::record::{Content, Record, State};
use crate::shared::{File, SERVICE, not_found};
use crate::ticket::Variant;

pub(crate) const GET: &str = "get_replica.admin";
pub(crate) const HEAL: &str = "heal_replica.admin";
/// Maximum number of concurrent requests to heal a copy, per tenant and node. Further ones are
/// dropped, and repeated by the next read.
const HEALINGS_MAX: usize = 4;

/// Replies with an object, or with the part that a `Range` header requests.
///
/// # Errors
/// `not_found` or [`objects::damaged`] only if every region has confirmed that it lacks an intact copy.
pub(crate) async fn download(
    file: &File,
    content: &Content,
    variant: Variant,
    range: Option<&str>,
) -> Result<Reply, Refusal> {
    let checksums = content.checksums_of(variant).ok_or_else(not_found)?;
    let size = checksums.bytes;
    let span = requested_span(size, range);
    let read = |span: Range<u64>| {
        let replicas = Replicas::new(file, content, variant, file.regions(Some(content)));
        let replicas = Box::new(Replicas { reports: true, ..replicas });
        objects::verified::read(replicas, checksums.clone(), span)
    };
    // Once the status has been sent, a failure can only abort the response.
    if let Some(offset) = content.damaged_at.filter(|offset| span.contains(offset)) {
        drop(read(offset..offset + 1).await?);
    }
    Ok(download_reply(read(span).await?, size, range))
}

/// Streams a whole object from the given regions, without healing their copies.
pub(crate) async fn read(
    file: &File,
    content: &Content,
    variant: Variant,
    regions: Vec<RegionId>,
) -> Result<Body, Refusal> {
    let checksums = content.checksums_of(variant).ok_or_else(not_found)?;
    let replicas = Box::new(Replicas::new(file, content, variant, regions));
    objects::verified::read(replicas, checksums.clone(), 0..checksums.bytes).await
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

struct Replicas {
    file: File,
    attempt: String,
    variant: Variant,
    regions: Vec<RegionId>,
    /// Whether failures start a healing and are recorded.
    reports: bool,
}

impl Replicas {
    fn new(file: &File, content: &Content, variant: Variant, regions: Vec<RegionId>) -> Self {
        let attempt = content.attempt.clone();
        Self { file: file.clone(), attempt, variant, regions, reports: false }
    }
}

#[boxed_async]
impl Copies for Replicas {
    fn count(&self) -> usize {
        self.regions.len()
    }

    async fn open(&self, copy: usize, range: Range<u64>) -> Result<Body, Refusal> {
        let (file, region) = (&self.file, self.regions[copy]);
        if file.can_access(region) {
            let storage = file.storage_in(region, Access::Read).await?;
            return storage.open_copy(&file.keys.object(&self.attempt, self.variant), range).await;
        }
        let mut head = file.call_head(GET, region, &[self.attempt.as_str(), self.variant.name()]);
        head.headers.push(("range".to_owned(), format!("bytes={}-{}", range.start, range.end - 1)));
        remote_copy(file.shared.context.call(head, service::body("")).await)
    }

    fn on_failure(&self, copy: usize) {
        if self.reports {
            request_healing(&self.file, self.regions[copy]);
        }
    }

    async fn on_abort(&self, offset: u64) -> Result<(), Refusal> {
        if self.reports && self.variant == Variant::Full {
            record_damage(&self.file, offset).await?;
        }
        Ok(())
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
