//! Reads the shipments of a stream in order, while a running mesh may merge them.

use std::collections::VecDeque;
use std::ops::Range;

use futures_util::future::try_join_all;

use super::{BLOCK, Object, Shipment, Stream};
use crate::repository::Repository;

const CONCURRENT_READS_MAX: usize = 8;
/// A merge can hide shipments from one listing, and delete an object of the next.
const LISTINGS_MAX: u32 = 3;

/// A shipment, or a sentence that names a damaged or missing object.
pub(crate) type Entry = Result<Shipment, String>;

pub(crate) struct Reader<'a> {
    repository: &'a Repository,
    stream: Stream,
    unread: Range<u64>,
    listed: Vec<Object>,
    /// The number of listings since the last progress.
    listings: u32,
    entries: VecDeque<Entry>,
}

impl<'a> Reader<'a> {
    /// Ends at the shipment that is now the last, if that is within `numbers`.
    pub(crate) async fn open(
        repository: &'a Repository,
        stream: Stream,
        numbers: Range<u64>,
    ) -> anyhow::Result<Self> {
        let unread = numbers.start..numbers.end.min(stream.last_number(repository).await? + 1);
        let (listed, entries) = (Vec::new(), VecDeque::new());
        Ok(Self { repository, stream, unread, listed, listings: 0, entries })
    }

    pub(crate) async fn next(&mut self) -> anyhow::Result<Option<Entry>> {
        while self.entries.is_empty() && !self.unread.is_empty() {
            Box::pin(self.fill()).await?;
        }
        Ok(self.entries.pop_front())
    }

    async fn fill(&mut self) -> anyhow::Result<()> {
        let (repository, stream) = (self.repository, self.stream);
        let (mut objects, mut next) = (Vec::new(), self.unread.start);
        while objects.len() < CONCURRENT_READS_MAX
            && next < self.unread.end
            && let Some(object) = Object::covering(&self.listed, next)
        {
            objects.push(object);
            next = object.last + 1;
        }
        if objects.is_empty() {
            return self.list_or_skip().await;
        }
        let contents = try_join_all(objects.iter().map(|it| stream.read(repository, *it))).await?;
        for (object, content) in objects.into_iter().zip(contents) {
            let Some(content) = content else {
                self.listed.retain(|it| *it != object);
                return Ok(());
            };
            if let Some(mut shipments) = content {
                shipments.retain(|shipment| self.unread.contains(&shipment.number));
                self.entries.extend(shipments.into_iter().map(Ok));
            } else {
                let name = repository.describe(&stream.key(object.first, object.last));
                self.entries.push_back(Err(format!("{name} is damaged: checksum mismatch")));
            }
            (self.unread.start, self.listings) = (object.last + 1, 0);
        }
        Ok(())
    }

    async fn list_or_skip(&mut self) -> anyhow::Result<()> {
        let (first, block) = (self.unread.start, self.unread.start / BLOCK);
        if self.listings < LISTINGS_MAX {
            self.listings += 1;
            self.listed = self.stream.objects(self.repository, block).await?;
            return Ok(());
        }
        let later = self.listed.iter().map(|object| object.first).filter(|it| *it > first);
        let next = later.fold(self.unread.end.min((block + 1) * BLOCK), u64::min);
        let name = self.repository.describe(&self.stream.key(first, next - 1));
        self.entries.push_back(Err(format!("{name} is missing")));
        (self.unread.start, self.listings) = (next, 0);
        Ok(())
    }
}
