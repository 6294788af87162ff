//! The shipped log: the frames and files that the running backup writes between the backups.
//!
//! A *shipment* has the new frames of all shards up to a consistent cut. Each incarnation of a mesh
//! numbers its shipments in a [`Stream`] of its own, which continues across backups.
//!
//! | key under `ZONE/log/STREAM/BLOCK` | content |
//! |---|---|
//! | `FIRST-LAST` | the shipments with these numbers, after their checksum |
//! | `NUMBER.ATTEMPT-N` | a segment with the files of a shipment |

mod compaction;
mod reader;

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use compliance::backup_owner::{Identity, status_shard};
use conversation::shard::{Lease, Starts};
use serde::{Deserialize, Serialize};
use store::{Mark, StoreError};
use wire::version::{self, STAMP};
use wire::{Epoch, Era, Position, ShardId, Slot};

pub(crate) use self::compaction::{delete_streams, merge, prune};
pub(crate) use self::reader::Reader;
use crate::cut;
use crate::repository::Repository;
use crate::segment::{Segment, checksum};
use crate::zone::{ZoneAccess, retry};

const LOG: &str = "log";
/// The number of shipments in a directory, which keeps every listing short.
pub(crate) const BLOCK: u64 = 256;
const CHECKSUM_BYTES: usize = 64;

/// The shipments of one incarnation in one era. Later streams sort higher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stream {
    pub(crate) owner_era: Era,
    pub(crate) era: Era,
    pub(crate) incarnation: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Shipment {
    /// Starts at 1.
    pub(crate) number: u64,
    /// Identifies the process that wrote it. See [`record_writer`].
    pub(crate) writer: u64,
    /// The time of the cut.
    pub(crate) created_ms: u64,
    /// The last shipment before which frames or shipments were lost, or 0.
    pub(crate) broken_at: u64,
    /// The last shipment with `missing` files, or 0.
    pub(crate) lacking_at: u64,
    /// Whether a local mesh wrote it after its nodes had stopped.
    pub(crate) was_stopped: bool,
    /// The position after the last shipped frame of every shard.
    pub(crate) ends: BTreeMap<ShardId, Position>,
    pub(crate) pages: Vec<Page>,
    /// The cursors of consumers that have moved.
    pub(crate) cursors: Vec<(ShardId, Vec<(String, Position)>)>,
    pub(crate) files: Vec<Segment>,
    /// The places from which those files came.
    pub(crate) places: Vec<String>,
    /// Describes the files that its frames name, but that could not be copied.
    pub(crate) missing: Vec<String>,
    /// Describes the changes that the log may lack at this point.
    pub(crate) warnings: Vec<String>,
    /// Present in the first shipment of a run, and after a change.
    pub(crate) setup: Option<Setup>,
}

/// Contiguous frames of a shard. They replace the earlier ones that the lease makes void.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) shard: ShardId,
    pub(crate) lease: Lease,
    /// Each frame in its stored form, after the earliest time at which a restore includes it.
    pub(crate) frames: Vec<(u64, Position, Bytes)>,
}

/// The parts of a backup that are in no shard log.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Setup {
    /// The founding record, as JSON.
    pub(crate) founding: String,
    pub(crate) settings: BTreeMap<String, Bytes>,
    pub(crate) key_record: Option<Vec<u8>>,
}

/// An object with shipments.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Object {
    first: u64,
    last: u64,
    bytes: u64,
}

/// The end of a stream.
#[derive(Default)]
pub(crate) struct End {
    /// The number of the last shipment, or 0.
    pub(crate) number: u64,
    /// The last intact shipment of the last block.
    pub(crate) shipment: Option<Shipment>,
}

impl Stream {
    pub(crate) fn new(owner: Identity, era: Era) -> Self {
        Self { owner_era: owner.era, era, incarnation: owner.incarnation }
    }

    /// Returns the streams of a repository in ascending order.
    pub(crate) async fn all(repository: &Repository) -> anyhow::Result<Vec<Self>> {
        Ok(repository.directories(LOG).await?.iter().filter_map(|it| Self::parse(it)).collect())
    }

    fn parse(name: &str) -> Option<Self> {
        let mut parts = name.split('-');
        let (owner_era, era) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let incarnation = u64::from_str_radix(parts.next()?, 16).ok()?;
        Some(Self { owner_era: Era(owner_era), era: Era(era), incarnation })
    }

    pub(crate) fn directory(self) -> String {
        format!("{LOG}/{:03}-{:03}-{:016x}", self.owner_era.0, self.era.0, self.incarnation)
    }

    fn block(self, block: u64) -> String {
        format!("{}/{block:010}", self.directory())
    }

    pub(crate) fn key(self, first: u64, last: u64) -> String {
        format!("{}/{first:012}-{last:012}", self.block(first / BLOCK))
    }

    /// Returns a new prefix for the segments with the files of a shipment.
    pub(crate) fn files_prefix(self, number: u64) -> String {
        format!("{}/{number:012}.{:08x}", self.block(number / BLOCK), rand::random::<u32>())
    }

    async fn blocks(self, repository: &Repository) -> anyhow::Result<Vec<u64>> {
        let names = repository.directories(&self.directory()).await?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    async fn objects(self, repository: &Repository, block: u64) -> anyhow::Result<Vec<Object>> {
        let listed = repository.list_sizes(&self.block(block)).await?;
        Ok(listed.iter().filter_map(|(key, bytes)| Object::parse(key, *bytes)).collect())
    }

    /// Returns the objects of the last block that has any, newest first.
    async fn last_objects(self, repository: &Repository) -> anyhow::Result<Vec<Object>> {
        for block in self.blocks(repository).await?.into_iter().rev() {
            let mut objects = self.objects(repository, block).await?;
            if !objects.is_empty() {
                objects.sort_by_key(|object| std::cmp::Reverse(object.last));
                return Ok(objects);
            }
        }
        Ok(Vec::new())
    }

    /// Returns the number of the last shipment, or 0.
    pub(crate) async fn last_number(self, repository: &Repository) -> anyhow::Result<u64> {
        Ok(self.last_objects(repository).await?.first().map_or(0, |object| object.last))
    }

    pub(crate) async fn end(self, repository: &Repository) -> anyhow::Result<End> {
        let objects = self.last_objects(repository).await?;
        let number = objects.first().map_or(0, |object| object.last);
        for object in objects {
            if let Some(mut shipments) = self.read(repository, object).await?.flatten() {
                return Ok(End { number, shipment: shipments.pop() });
            }
        }
        Ok(End { number, shipment: None })
    }

    /// Returns `None` if the object is missing, and `Some(None)` if it is damaged.
    async fn read(
        self,
        repository: &Repository,
        object: Object,
    ) -> anyhow::Result<Option<Option<Vec<Shipment>>>> {
        let key = self.key(object.first, object.last);
        let Some(bytes) = repository.get(&key).await? else { return Ok(None) };
        let shipments = decode(&bytes).with_context(|| repository.describe(&key))?;
        let is_in_place = |all: &Vec<Shipment>| {
            all.iter().map(|shipment| shipment.number).eq(object.first..=object.last)
        };
        Ok(Some(shipments.filter(is_in_place)))
    }

    /// Adds a shipment. Fails if another process has used its number.
    pub(crate) async fn append(
        self,
        repository: &Repository,
        shipment: &Shipment,
    ) -> anyhow::Result<()> {
        let key = self.key(shipment.number, shipment.number);
        let is_new = repository.put_new(&key, encode(std::slice::from_ref(shipment))?).await?;
        ensure!(is_new, "another process has written {}", repository.describe(&key));
        Ok(())
    }
}

impl Object {
    fn parse(key: &str, bytes: u64) -> Option<Self> {
        let (first, last) = key.rsplit('/').next()?.split_once('-')?;
        Some(Self { first: first.parse().ok()?, last: last.parse().ok()?, bytes })
    }

    /// Returns the object that reaches furthest from a shipment. A merge may have left several.
    fn covering(objects: &[Self], number: u64) -> Option<Self> {
        let covering = objects.iter().filter(|it| (it.first..=it.last).contains(&number));
        covering.max_by_key(|object| object.last).copied()
    }
}

fn encode(shipments: &[Shipment]) -> anyhow::Result<Bytes> {
    let block = lz4_flex::block::compress_prepend_size(&postcard::to_stdvec(shipments)?);
    let body = [&STAMP.to_le_bytes()[..], &block[..]].concat();
    Ok([checksum(&body).into_bytes(), body].concat().into())
}

/// Returns `None` if the object is damaged. Fails if this release must not read it.
fn decode(bytes: &[u8]) -> anyhow::Result<Option<Vec<Shipment>>> {
    let parts = bytes.split_at_checked(CHECKSUM_BYTES);
    let intact = parts.filter(|(sum, body)| *sum == checksum(body).as_bytes());
    let Some((stamp, block)) = intact.and_then(|(_, body)| body.split_first_chunk::<4>()) else {
        return Ok(None);
    };
    version::check(u32::from_le_bytes(*stamp)).map_err(|reason| anyhow!("it {reason}"))?;
    let records = lz4_flex::block::decompress_size_prepended(block).ok();
    Ok(records.and_then(|records| postcard::from_bytes(&records).ok()))
}

/// Returns the position after the frames before `slot`.
pub(crate) fn position_at(starts: &Starts, slot: Slot) -> Position {
    let epoch = starts.owner_of(Slot(slot.0.saturating_sub(1))).unwrap_or_default();
    Position { epoch, slot }
}

/// Moves the end of a log back before the frames that a change of its starts has made void.
pub(crate) fn rewind(end: Position, old: &Starts, new: &Starts) -> Position {
    let slots = old.iter().chain(new.iter()).map(|(_, slot)| slot);
    let first_void = slots.filter(|slot| old.owner_of(*slot) != new.owner_of(*slot)).min();
    first_void.filter(|slot| *slot < end.slot).map_or(end, |slot| position_at(new, slot))
}

fn writer_mark(writer: u64) -> Mark {
    Mark::Consumer(format!("shipper-{writer:016x}").into())
}

/// Records in the store that a shipment is about to be made from it. An older copy lacks this mark.
pub(crate) async fn record_writer(
    zone: &ZoneAccess,
    shipment: &Shipment,
) -> Result<(), StoreError> {
    let at = Position { epoch: Epoch(0), slot: Slot(shipment.number) };
    zone.raw.write_mark(status_shard(&zone.zone), &writer_mark(shipment.writer), at).await
}

/// Returns whether an incarnation has shipped changes that its store lacks.
pub(crate) async fn lacks_shipped(
    zone: &ZoneAccess,
    repository: &Repository,
    owner: Identity,
) -> anyhow::Result<bool> {
    let streams = Stream::all(repository).await?;
    let Some(stream) = streams.into_iter().rfind(|it| it.incarnation == owner.incarnation) else {
        return Ok(false);
    };
    let era = zone.era().await?;
    if stream.era != era {
        return Ok(stream.era > era);
    }
    let Some(last) = stream.end(repository).await?.shipment else { return Ok(false) };
    let mark = writer_mark(last.writer);
    let recorded = retry(|| zone.raw.mark(status_shard(&zone.zone), &mark)).await?;
    if recorded.is_some_and(|at| at.slot.0 >= last.number) {
        return Ok(false);
    }
    // A crash can lose the mark, which is not synced.
    let unlocked = zone.unlocked().await?;
    let (_, cuts) = Box::pin(cut::find(zone, &unlocked)).await?;
    Ok(cuts.iter().any(|cut| {
        let shipped = last.ends.get(&cut.shard).copied().unwrap_or_default();
        shipped.slot > cut.lease.starts.bound(shipped).min(cut.end.slot)
    }))
}
