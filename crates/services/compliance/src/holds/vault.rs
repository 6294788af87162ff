//! The objects of a hold. Each is written to any two regions of the zone, and then added to the
//! [`Catalogue`]. Neither writers nor readers wait for one region that is away.
//!
//! | key under `legal-holds/TENANT/HOLD` | content |
//! |---|---|
//! | `changes/CONVERSATION/SEGMENT` | [records](super::segment) |
//! | `files/MEDIA_ID` | a file |

use std::ops::Range;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use objects::Checksums;
use objects::verified::{self, Copies};
use service::{Body, Call, Reply, ServiceContext, bad_request};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{ConversationId, RegionId, TenantId};

use super::catalogue::{Catalogue, Object};
use super::segment::{Batch, Segment, Source};
use super::{cached, delete_if_released, unavailable};
use crate::Shared;
use crate::archive::{self, collect, found};
use crate::history::{self, File};

const COPIES: usize = 2;
/// The period for which a region is tried last after a write to it has failed.
const AVOID_FOR: Duration = Duration::from_secs(60);

pub(crate) struct Vault<'a> {
    shared: &'a Shared,
    tenant: &'a TenantId,
    hold: &'a str,
    pub(crate) catalogue: Catalogue<'a>,
    /// The regions of the zone, nearest first.
    regions: Vec<RegionId>,
}

enum Content<'a> {
    Records(Bytes),
    File { media_id: &'a str },
}

impl<'a> Vault<'a> {
    pub(crate) fn new(shared: &'a Shared, tenant: &'a TenantId, hold: &'a str) -> Self {
        let world = &shared.context.world;
        let zone = world.zone_of(tenant).map(|zone| &zone.regions[..]).unwrap_or_default();
        let regions = world.nearest_first(shared.context.node.region, zone);
        Self { shared, tenant, hold, catalogue: Catalogue::new(shared, tenant, hold), regions }
    }

    /// Returns the regions that accept objects, in order of preference.
    pub(super) fn targets(&self) -> Vec<RegionId> {
        let Shared { context, holds, .. } = self.shared;
        let mut regions = self.regions.clone();
        regions.retain(|region| !context.world.is_leaving(*region));
        regions.sort_by_cached_key(|region| {
            holds.failures.lock().get(region).copied().filter(|at| at.elapsed() < AVOID_FOR)
        });
        regions
    }

    /// Returns the number of regions that must store each object.
    pub(super) fn write_quorum(&self) -> usize {
        COPIES.min(self.targets().len())
    }

    /// Stores the files of a batch, and then its records.
    pub(super) async fn write(
        &self,
        id: ConversationId,
        source: Source,
        batch: Batch,
    ) -> Result<(), Refusal> {
        let Batch { vers, lines, files } = batch;
        for media_id in &files {
            self.copy_file(media_id).await?;
        }
        let Some((&first_ver, &last_ver)) = vers.first().zip(vers.last()) else { return Ok(()) };
        let name = Segment { first_ver, last_ver, source, written_ms: unix_ms() }.name();
        Box::pin(self.put(&format!("changes/{id}/{name}"), Content::Records(lines.into()))).await?;
        metrics::counter!("hearth_legal_hold_records_total", "source" => source.name())
            .increment(vers.len() as u64);
        Ok(())
    }

    /// Records that the original content of these changes is missing.
    pub(super) async fn write_gap(
        &self,
        id: ConversationId,
        first_ver: u64,
        last_ver: u64,
    ) -> Result<(), Refusal> {
        let batch = Batch { vers: [first_ver, last_ver].into(), ..Batch::default() };
        self.write(id, Source::Replaced, batch).await
    }

    /// Copies a file from the media service. Returns `false` if that no longer has it.
    pub(super) async fn copy_file(&self, media_id: &str) -> Result<bool, Refusal> {
        Box::pin(self.put(&format!("files/{media_id}"), Content::File { media_id })).await
    }

    async fn put(&self, key: &str, content: Content<'_>) -> Result<bool, Refusal> {
        let (mut needed, mut reason) = (self.write_quorum(), String::new());
        let mut stored = None;
        for region in self.targets() {
            let file = match &content {
                Content::Records(lines) => {
                    File::Intact { body: service::body(lines.clone()), bytes: lines.len() as u64 }
                }
                Content::File { media_id } => {
                    history::read_file(&self.shared.context, self.tenant, media_id, None).await?
                }
            };
            match file {
                File::Intact { body, bytes } => match self.put_in(region, key, body, bytes).await {
                    Ok(checksums) => (stored, needed) = (Some(checksums), needed - 1),
                    Err(refusal) => reason = refusal.message,
                },
                // The next repair makes the second copy from the first.
                File::Absent | File::Lost if stored.is_some() => needed = 0,
                // A takeout lists the files that no longer existed.
                File::Absent => return Ok(false),
                File::Lost => return self.catalogue.mark_lost(key).await.map(|()| false),
            }
            if let Some(checksums) = stored.take_if(|_| needed == 0) {
                self.catalogue.add(&Object { key: key.to_owned(), checksums }).await?;
                return Ok(true);
            }
        }
        Err(unavailable(&format!("too few regions stored the copy of a legal hold: {reason}")))
    }

    pub(super) async fn put_in(
        &self,
        region: RegionId,
        key: &str,
        body: Body,
        bytes: u64,
    ) -> Result<Checksums, Refusal> {
        let mut head = self.call_head(region, "holds.put");
        head.path.extend([key.to_owned(), bytes.to_string()]);
        let reply = self.shared.context.call(head, body).await.inspect_err(|_| {
            self.shared.holds.failures.lock().insert(region, Instant::now());
        })?;
        serde_json::from_slice(&collect(reply.body).await?).map_err(bad_request)
    }

    /// Streams an object, taking each block from a region that has it intact.
    pub(crate) async fn read(&self, object: &Object) -> Result<Body, Refusal> {
        let context = self.shared.context.clone();
        let mut regions = self.regions.clone();
        regions.sort_by_cached_key(|region| !context.can_call("compliance", *region));
        let heads = regions.into_iter().map(|region| self.call_head(region, "holds.get")).collect();
        let copies = Box::new(Replicas { context, heads, key: object.key.clone() });
        verified::read(copies, object.checksums.clone(), 0..object.checksums.bytes).await
    }

    /// Returns whether the regions together have all blocks of an object.
    pub(crate) async fn is_readable(&self, object: &Object) -> Result<bool, Refusal> {
        let read = async { verified::drain(self.read(object).await?).await };
        match Box::pin(read).await {
            Err(error) if verified::is_lost(&error) => Ok(false),
            result => result.map(|()| true),
        }
    }

    pub(super) fn call_head(&self, region: RegionId, operation: &str) -> CallHead {
        CallHead {
            region: Some(region),
            path: vec![self.hold.to_owned()],
            ..CallHead::new("compliance", operation, self.tenant.clone())
        }
    }
}

struct Replicas {
    context: ServiceContext,
    /// A call to each region.
    heads: Vec<CallHead>,
    key: String,
}

#[boxed_async]
impl Copies for Replicas {
    fn count(&self) -> usize {
        self.heads.len()
    }

    async fn open(&self, copy: usize, range: Range<u64>) -> Result<Body, Refusal> {
        let mut head = self.heads[copy].clone();
        head.path.extend([self.key.clone(), range.start.to_string(), range.end.to_string()]);
        verified::remote_copy(self.context.call(head, service::body("")).await)
    }
}

/// Serves this region's objects to other nodes. The path is the id of a hold, a key within it,
/// and the size of a write or the range of a read.
pub(super) async fn serve(shared: &Shared, call: Call) -> Result<Reply, Refusal> {
    let (tenant, id) = (&call.head.tenant.clone(), call.path(0)?.to_owned());
    let archive = shared.archives.of(tenant).await?;
    let key = object_key(tenant, &id, call.path(1).unwrap_or_default());
    match call.operation() {
        "holds.put" => {
            let bytes = number(&call, 2)?;
            let checksums = archive.put_with_checksums(&key, call.body, bytes).await?;
            archive.hold(&key).await?;
            // The hold may have been released and its copy deleted during the write.
            if !cached(shared, tenant).await?.iter().any(|hold| hold.id == id) {
                delete_if_released(shared, tenant, &id).await?;
            }
            Ok(Reply::json(200, &checksums))
        }
        "holds.get" => {
            let range = number(&call, 2)?..number(&call, 3)?;
            let body = found(archive.storage.open_copy(&key.as_str().into(), range).await)?;
            Ok(body.map_or_else(Reply::empty, |body| Reply::stream(200, body)))
        }
        "holds.destroy" => delete_if_released(shared, tenant, &id).await.map(|()| Reply::empty()),
        _ => Err(call.unsupported()),
    }
}

pub(crate) fn object_key(tenant: &TenantId, hold: &str, key: &str) -> String {
    format!("{}/{hold}/{key}", archive::prefix(archive::HOLDS, tenant))
}

fn number(call: &Call, index: usize) -> Result<u64, Refusal> {
    call.path(index)?.parse::<u64>().map_err(bad_request)
}
