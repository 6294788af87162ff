//! A list of entries that can grow beyond one table and is read newest first. The table `NAME`
//! stores the number of the newest segment. Entries are appended to the table `NAME/NUMBER` until
//! it is full, so that a page reads one table instead of every part of a split one.
//!
//! A full segment never gains a key. If it has no listed entry, it is recorded as a *gap*, which
//! pages skip.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use data_encoding::HEXLOWER;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use wire::command::Refusal;
use wire::{ErrorCode, TenantId};

use crate::context::ServiceContext;
use crate::table::Table;

const HEAD_KEY: &str = "head";
const GAPS_KEY: &str = "gaps";
/// Keys count down from this timestamp, so that a table lists the newest entry first.
const TS_MS_MAX: u64 = (1 << 48) - 1;
/// Length of a key in hex digits: 12 for the timestamp and 20 for the hash of the name.
const KEY_CHARS: usize = 32;
/// Starts the key of an unlisted entry. Such keys sort before [`LISTED_AFTER`], and others after it.
const UNLISTED_PREFIX: char = '-';
const LISTED_AFTER: &str = ".";

/// The id of a journal entry. Its text form has at most 43 characters from `0-9a-f-`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EntryId {
    segment: u32,
    key: String,
}

impl EntryId {
    /// Returns the time with which the entry was appended.
    #[must_use]
    pub fn ts_ms(&self) -> u64 {
        let countdown = self.key.get(..12).and_then(|hex| u64::from_str_radix(hex, 16).ok());
        TS_MS_MAX - countdown.unwrap_or(0)
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.segment, self.key)
    }
}

impl FromStr for EntryId {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let id = text.split_once('-').and_then(|(segment, key)| {
            let is_key = key.len() == KEY_CHARS && key.bytes().all(|c| c.is_ascii_hexdigit());
            is_key.then_some(Self { segment: segment.parse().ok()?, key: key.to_owned() })
        });
        id.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "no such entry"))
    }
}

/// The runs of full segments without a listed entry: the last segment of each by its first.
#[derive(Default, Serialize, Deserialize)]
struct Gaps(BTreeMap<u32, u32>);

impl Gaps {
    /// Returns the first segment of the run that includes this one.
    fn start_of(&self, segment: u32) -> Option<u32> {
        let (first, last) = self.0.range(..=segment).next_back()?;
        (segment <= *last).then_some(*first)
    }

    fn insert(&mut self, segment: u32) {
        if self.start_of(segment).is_none() {
            let first = segment.checked_sub(1).and_then(|before| self.start_of(before));
            let last = self.0.remove(&(segment + 1));
            self.0.insert(first.unwrap_or(segment), last.unwrap_or(segment));
        }
    }
}

/// One journal of one tenant. Its methods return the same errors as those of [`Table`], except that
/// a journal is never full.
pub struct Journal<'a> {
    context: &'a ServiceContext,
    tenant: &'a TenantId,
    name: &'a str,
}

impl<'a> Journal<'a> {
    #[must_use]
    pub fn new(context: &'a ServiceContext, tenant: &'a TenantId, name: &'a str) -> Self {
        Self { context, tenant, name }
    }

    /// Appends an entry. Repeating the call with the same time and name has no effect, unless a new
    /// segment was started in between.
    pub async fn append<T>(&self, ts_ms: u64, name: &str, value: &T) -> Result<EntryId, Refusal>
    where
        T: Clone + Serialize + DeserializeOwned,
    {
        self.insert(self.next_id(ts_ms, name).await?, value).await
    }

    /// Like [`Self::append`], but the entry appears only in its segment's changes. [`Self::page`]
    /// skips it without reading it.
    pub async fn append_unlisted<T>(&self, ts_ms: u64, name: &str, value: &T) -> Result<(), Refusal>
    where
        T: Clone + Serialize + DeserializeOwned,
    {
        let mut id = self.next_id(ts_ms, name).await?;
        id.key.insert(0, UNLISTED_PREFIX);
        let first = id.segment;
        for full in first..self.insert(id, value).await?.segment {
            let listed = self.segment(full).page::<IgnoredAny>("", Some(LISTED_AFTER), 1).await?;
            if listed.is_empty() {
                self.record_gaps(&[full]).await;
            }
        }
        Ok(())
    }

    /// After a failure, the next page that reads these segments records them.
    async fn record_gaps(&self, segments: &[u32]) {
        let insert = |gaps: Option<Gaps>| {
            let mut gaps = gaps.unwrap_or_default();
            segments.iter().for_each(|segment| gaps.insert(*segment));
            Ok(Some(gaps))
        };
        let table = self.context.table(self.tenant, self.name);
        if let Err(error) = Box::pin(table.update(GAPS_KEY, insert)).await {
            tracing::debug!(journal = self.name, %error, "failed to record empty segments");
        }
    }

    async fn insert<T>(&self, mut id: EntryId, value: &T) -> Result<EntryId, Refusal>
    where
        T: Clone + Serialize + DeserializeOwned,
    {
        loop {
            match self.update(&id, |old: Option<T>| Ok(old.or_else(|| Some(value.clone())))).await {
                Err(refusal) if refusal.code == ErrorCode::QuotaExceeded => id.segment += 1,
                written => return written.map(|_| id),
            }
            let raise = |head: Option<u32>| Ok(head.max(Some(id.segment)));
            self.context.table(self.tenant, self.name).update(HEAD_KEY, raise).await?;
        }
    }

    /// Returns the id that [`Self::append`] will assign, unless it has to start a new segment.
    pub async fn next_id(&self, ts_ms: u64, name: &str) -> Result<EntryId, Refusal> {
        Ok(EntryId { segment: self.head().await?, key: key(ts_ms, name) })
    }

    pub async fn get<T: DeserializeOwned>(&self, id: &EntryId) -> Result<Option<T>, Refusal> {
        self.segment(id.segment).get(&id.key).await
    }

    /// Updates an entry by compare-and-swap. See [`Table::update`].
    pub async fn update<T: Serialize + DeserializeOwned>(
        &self,
        id: &EntryId,
        change: impl FnMut(Option<T>) -> Result<Option<T>, Refusal>,
    ) -> Result<Option<T>, Refusal> {
        Box::pin(self.segment(id.segment).update(&id.key, change)).await
    }

    pub async fn delete(&self, id: &EntryId) -> Result<(), Refusal> {
        self.segment(id.segment).delete(&id.key).await
    }

    /// Returns the entries older than `after`. Only the last page has fewer than `limit` entries.
    pub async fn page<T: DeserializeOwned>(
        &self,
        after: Option<&EntryId>,
        mut limit: u16,
    ) -> Result<Vec<(EntryId, T)>, Refusal> {
        let head = self.head().await?;
        // A forged cursor must not cause a scan of millions of empty segments.
        let mut next = Some(head.min(after.map_or(u32::MAX, |after| after.segment)));
        let table = self.context.table(self.tenant, self.name);
        let gaps: Option<Gaps> = if head == 0 { None } else { table.get(GAPS_KEY).await? };
        let (gaps, mut entries, mut empty) = (gaps.unwrap_or_default(), Vec::new(), Vec::new());
        while let Some(segment) = next.filter(|_| limit > 0) {
            if let Some(first) = gaps.start_of(segment) {
                next = first.checked_sub(1);
                continue;
            }
            let after = after.filter(|it| it.segment == segment).map(|it| it.key.as_str());
            let found = self.segment(segment).page("", after.or(Some(LISTED_AFTER)), limit).await?;
            if found.is_empty() && after.is_none() && segment < head {
                empty.push(segment);
            }
            for (key, value) in found {
                entries.push((EntryId { segment, key }, value));
                limit = limit.saturating_sub(1);
            }
            next = segment.checked_sub(1);
        }
        if !empty.is_empty() {
            self.record_gaps(&empty).await;
        }
        Ok(entries)
    }

    /// Returns the number of the newest segment.
    pub async fn head(&self) -> Result<u32, Refusal> {
        Ok(self.context.table(self.tenant, self.name).get(HEAD_KEY).await?.unwrap_or(0))
    }

    fn segment(&self, number: u32) -> Table {
        self.context.table(self.tenant, &format!("{}/{number}", self.name)).into_segment()
    }
}

fn key(ts_ms: u64, name: &str) -> String {
    let hash = HEXLOWER.encode(&Sha256::digest(name));
    let mut key = format!("{:012x}{hash}", TS_MS_MAX.saturating_sub(ts_ms));
    key.truncate(KEY_CHARS);
    key
}
