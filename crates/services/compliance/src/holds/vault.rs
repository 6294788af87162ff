//! The objects of a hold. Each is written to any two regions of the zone, so all regions but one
//! together have every object. Neither writers nor readers wait for one region that is away. Each
//! purge [repairs](repair) the objects that have lost a copy.
//!
//! | key under `legal-holds/TENANT/HOLD` | content |
//! |---|---|
//! | `changes/CONVERSATION/SEGMENT` | [records](super::segment) |
//! | `files/MEDIA_ID` | a file |

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use service::{Body, Call, Reply};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{ConversationId, RegionId, TenantId, ZoneId};

use super::segment::{Batch, Segment, Source};
use super::{cached, delete_if_released, unavailable};
use crate::archive::{self, Archive, collect};
use crate::{Shared, history};

const COPIES: usize = 2;
const CONCURRENT_REPAIRS_MAX: usize = 8;
/// The period for which a region is tried last after a write to it has failed.
const AVOID_FOR: Duration = Duration::from_secs(60);

pub(crate) struct Vault<'a> {
    shared: &'a Shared,
    tenant: &'a TenantId,
    hold: &'a str,
    /// The regions of the zone, nearest first, without those that failed to answer a listing.
    regions: Vec<RegionId>,
    /// The number of regions that together have every object.
    read_quorum: usize,
    /// The number of regions that must store a new object.
    write_quorum: usize,
}

enum Content<'a> {
    Records(Bytes),
    File { media_id: &'a str },
    LocalObject(&'a Archive),
}

impl<'a> Vault<'a> {
    pub(crate) fn new(shared: &'a Shared, tenant: &'a TenantId, hold: &'a str) -> Self {
        let world = &shared.context.world;
        let zone = world.zone_of(tenant).map(|zone| &zone.regions[..]).unwrap_or_default();
        let regions = world.nearest_first(shared.context.node.region, zone);
        let active = world.zone_of(tenant).map_or(0, |zone| zone.active_regions().count());
        let read_quorum = regions.len() - COPIES.min(active) + 1;
        let write_quorum = COPIES.min(zone.iter().filter(|it| !world.is_leaving(**it)).count());
        Self { shared, tenant, hold, regions, read_quorum, write_quorum }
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
            Box::pin(self.put(&format!("files/{media_id}"), Content::File { media_id })).await?;
        }
        let Some((&first_ver, &last_ver)) = vers.first().zip(vers.last()) else { return Ok(()) };
        let name = Segment { first_ver, last_ver, source, written_ms: unix_ms() }.name();
        Box::pin(self.put(&format!("changes/{id}/{name}"), Content::Records(lines.into()))).await?;
        metrics::counter!("hearth_legal_hold_records_total", "source" => source.name())
            .increment(vers.len() as u64);
        Ok(())
    }

    async fn put(&self, key: &str, content: Content<'_>) -> Result<(), Refusal> {
        let Shared { context, holds, .. } = self.shared;
        let mut regions = self.regions.clone();
        regions.retain(|region| !context.world.is_leaving(*region));
        regions.sort_by_cached_key(|region| {
            holds.failures.lock().get(region).copied().filter(|at| at.elapsed() < AVOID_FOR)
        });
        let (mut needed, mut reason) = (self.write_quorum, String::new());
        for region in regions {
            let body = match &content {
                Content::Records(lines) => Some(service::body(lines.clone())),
                Content::File { media_id } => {
                    history::read_file(context, self.tenant, media_id, None).await?
                }
                Content::LocalObject(archive) => {
                    Some(archive.read(&object_key(self.tenant, self.hold, key)))
                }
            };
            // A takeout lists the files that no longer existed.
            let Some(body) = body else { return Ok(()) };
            match self.call(region, "holds.put", key, body).await {
                Ok(_) if needed == 1 => return Ok(()),
                Ok(_) => needed -= 1,
                Err(refusal) => {
                    holds.failures.lock().insert(region, Instant::now());
                    reason = refusal.message;
                }
            }
        }
        Err(unavailable(&format!("too few regions stored the copy of a legal hold: {reason}")))
    }

    /// Returns the ids of the conversations in the copy.
    pub(crate) async fn conversations(&mut self) -> Result<Vec<String>, Refusal> {
        Ok(self.names("holds.directories", "changes").await?.into_keys().collect())
    }

    /// Returns the names of a directory's objects, each with the nearest region that has it.
    pub(crate) async fn list(&mut self, key: &str) -> Result<BTreeMap<String, RegionId>, Refusal> {
        self.names("holds.objects", key).await
    }

    pub(crate) async fn read(&self, region: RegionId, key: &str) -> Result<Body, Refusal> {
        self.call(region, "holds.get", key, service::body("")).await
    }

    async fn names(
        &mut self,
        operation: &str,
        key: &str,
    ) -> Result<BTreeMap<String, RegionId>, Refusal> {
        let this = &*self;
        let list = |region| async move {
            let body = this.call(region, operation, key, service::body("")).await.ok()?;
            Some((region, serde_json::from_slice::<Vec<String>>(&collect(body).await.ok()?).ok()?))
        };
        let lists = join_all(self.regions.clone().into_iter().map(list)).await;
        self.regions.clear();
        let mut all = BTreeMap::new();
        for (region, names) in lists.into_iter().flatten() {
            self.regions.push(region);
            for name in names {
                all.entry(name).or_insert(region);
            }
        }
        if self.regions.len() < self.read_quorum {
            return Err(unavailable("too few regions listed the copy of a legal hold"));
        }
        Ok(all)
    }

    async fn call(
        &self,
        region: RegionId,
        operation: &str,
        key: &str,
        body: Body,
    ) -> Result<Body, Refusal> {
        let head = CallHead {
            region: Some(region),
            path: vec![self.hold.to_owned(), key.to_owned()],
            ..CallHead::new("compliance", operation, self.tenant.clone())
        };
        Ok(self.shared.context.call(head, body).await?.body)
    }
}

/// Copies the objects of the tenant's holds that only this region has to a second region. A region
/// that is `away` or leaving may never return, so its copies do not count.
pub(crate) async fn repair(
    shared: &Shared,
    zone: ZoneId,
    tenant: &TenantId,
    away: &[RegionId],
) -> Result<(), Refusal> {
    let archive = &shared.archives.open(zone).await?;
    for hold in archive.children(&archive::prefix(archive::HOLDS, tenant)).await? {
        let mut others = Vault::new(shared, tenant, &hold).regions;
        others.retain(|region| *region != shared.context.node.region && !away.contains(region));
        others.retain(|region| !shared.context.world.is_leaving(*region));
        if others.is_empty() {
            break;
        }
        let conversations = archive.children(&object_key(tenant, &hold, "changes")).await?;
        let mut directories = vec!["files".to_owned()];
        directories.extend(conversations.iter().map(|id| format!("changes/{id}")));
        let hold = hold.as_str();
        let copy = |directory: String| {
            let (regions, read_quorum) = (others.clone(), others.len());
            let vault = Vault { shared, tenant, hold, regions, read_quorum, write_quorum: 1 };
            Box::pin(copy_missing(archive, vault, directory))
        };
        let directories = stream::iter(directories).map(Ok);
        directories.try_for_each_concurrent(CONCURRENT_REPAIRS_MAX, copy).await?;
    }
    Ok(())
}

async fn copy_missing(from: &Archive, mut to: Vault<'_>, directory: String) -> Result<(), Refusal> {
    let local = object_names(from, &object_key(to.tenant, to.hold, &directory)).await?;
    let remote = to.list(&directory).await?;
    for name in local {
        if !remote.contains_key(&name) {
            Box::pin(to.put(&format!("{directory}/{name}"), Content::LocalObject(from))).await?;
        }
    }
    Ok(())
}

/// Serves this region's objects to other nodes. The path is the id of a hold and a key within it.
pub(super) async fn serve(shared: &Shared, call: Call) -> Result<Reply, Refusal> {
    let (tenant, id) = (&call.head.tenant.clone(), call.path(0)?.to_owned());
    let archive = shared.archives.of(tenant).await?;
    let key = object_key(tenant, &id, call.path(1).unwrap_or_default());
    match call.operation() {
        "holds.put" => {
            archive.put_held(&key, call.body).await?;
            // The hold may have been released and its copy deleted during the write.
            if !cached(shared, tenant).await?.iter().any(|hold| hold.id == id) {
                delete_if_released(shared, tenant, &id).await?;
            }
            Ok(Reply::empty())
        }
        "holds.get" => Ok(Reply::stream(200, archive.read(&key))),
        "holds.directories" => Ok(Reply::json(200, &archive.children(&key).await?)),
        "holds.objects" => Ok(Reply::json(200, &object_names(&archive, &key).await?)),
        "holds.destroy" => delete_if_released(shared, tenant, &id).await.map(|()| Reply::empty()),
        _ => Err(call.unsupported()),
    }
}

fn object_key(tenant: &TenantId, hold: &str, key: &str) -> String {
    format!("{}/{hold}/{key}", archive::prefix(archive::HOLDS, tenant))
}

async fn object_names(archive: &Archive, directory: &str) -> Result<Vec<String>, Refusal> {
    let keys = archive.list(directory).await?;
    let names = keys.iter().filter_map(|key| key.strip_prefix(directory)?.strip_prefix('/'));
    Ok(names.map(str::to_owned).collect())
}
