//! Streams of records, stored as segments. A segment is an LZ4 block of concatenated postcard
//! values, and its manifest has its SHA-256 checksum.

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::repository::{BACKUPS, Repository};

/// A segment ends with the record that takes it to this size before compression.
const SEGMENT_BYTES: usize = 4 << 20;
/// A checkpoint lists all segments, so the interval grows by one segment for every this many.
const CHECKPOINT_DIVISOR: usize = 64;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Segment {
    key: String,
    pub(crate) bytes: u64,
    sha256: String,
}

/// The thoroughness of a verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Check {
    /// Reads every segment.
    Checksums,
    /// Checks only that every segment exists and has the right size.
    Sizes,
}

pub(crate) fn checksum(bytes: &[u8]) -> String {
    HEXLOWER.encode(digest(&SHA256, bytes).as_ref())
}

impl Segment {
    pub(crate) fn is_in_directory_of(&self, backup: &str) -> bool {
        self.key.split('/').nth(1) == Some(backup)
    }

    pub(crate) async fn verify(&self, repository: &Repository, check: Check) -> anyhow::Result<()> {
        if check == Check::Sizes && repository.size(&self.key).await? == Some(self.bytes) {
            return Ok(());
        }
        self.read(repository).await.map(drop)
    }

    async fn read(&self, repository: &Repository) -> anyhow::Result<Bytes> {
        let name = repository.describe(&self.key);
        let bytes =
            repository.get(&self.key).await?.with_context(|| format!("{name} is missing"))?;
        ensure!(checksum(&bytes) == self.sha256, "{name} is damaged: checksum mismatch");
        Ok(bytes)
    }
}

pub(crate) struct Writer<'a> {
    repository: &'a Repository,
    prefix: String,
    buffer: Vec<u8>,
    segments: Vec<Segment>,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(repository: &'a Repository, backup: &str, stream: &str) -> Self {
        Self::at(repository, format!("{BACKUPS}/{backup}/{stream}"))
    }

    /// Numbers its segments after a prefix.
    pub(crate) fn at(repository: &'a Repository, prefix: String) -> Self {
        Self { repository, prefix, buffer: Vec::new(), segments: Vec::new() }
    }

    pub(crate) async fn push(&mut self, record: &impl Serialize) -> anyhow::Result<()> {
        self.buffer.extend_from_slice(&postcard::to_stdvec(record)?);
        if self.buffer.len() >= SEGMENT_BYTES { self.flush().await } else { Ok(()) }
    }

    /// Makes a new writer continue the stream of a checkpoint.
    pub(crate) fn resume(&mut self, saved: &[Segment]) {
        self.segments = saved.to_vec();
    }

    pub(crate) fn is_checkpoint_due(&self, saved: &[Segment]) -> bool {
        self.segments.len() > saved.len() + saved.len() / CHECKPOINT_DIVISOR
    }

    /// Returns segments that have all records so far.
    pub(crate) async fn checkpoint(&mut self) -> anyhow::Result<Vec<Segment>> {
        if !self.buffer.is_empty() {
            self.flush().await?;
        }
        Ok(self.segments.clone())
    }

    pub(crate) async fn finish(mut self) -> anyhow::Result<Vec<Segment>> {
        self.checkpoint().await
    }

    /// Writes a segment and reads it back.
    async fn flush(&mut self) -> anyhow::Result<()> {
        let block = lz4_flex::block::compress_prepend_size(&self.buffer);
        self.buffer.clear();
        let key = format!("{}-{}", self.prefix, self.segments.len());
        let segment = Segment { key, bytes: block.len() as u64, sha256: checksum(&block) };
        self.repository.put(&segment.key, block.into()).await?;
        segment.read(self.repository).await?;
        self.segments.push(segment);
        Ok(())
    }
}

pub(crate) struct Reader<'a> {
    repository: &'a Repository,
    segments: std::vec::IntoIter<Segment>,
    rest: Bytes,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(repository: &'a Repository, segments: Vec<&Segment>) -> Self {
        let segments: Vec<Segment> = segments.into_iter().cloned().collect();
        Self { repository, segments: segments.into_iter(), rest: Bytes::new() }
    }

    pub(crate) async fn next<T: DeserializeOwned>(&mut self) -> anyhow::Result<Option<T>> {
        if self.rest.is_empty() {
            let Some(segment) = self.segments.next() else { return Ok(None) };
            let block = segment.read(self.repository).await?;
            let records = lz4_flex::block::decompress_size_prepended(&block).ok();
            self.rest = records.context("a segment of the backup is malformed")?.into();
        }
        let (record, rest) = postcard::take_from_bytes::<T>(&self.rest)
            .context("a record of the backup is malformed")?;
        self.rest = self.rest.slice(self.rest.len() - rest.len()..);
        Ok(Some(record))
    }
}
