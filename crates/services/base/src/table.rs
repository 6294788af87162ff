//! The durable state of a service: a map from keys to JSON values, committed to the shard log like
//! messages. A table [splits](wire::Part) when it fills, which this module hides from its users.

mod updates;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shard_client::parts;
use store::{Store, StoreError};
use tasks::Backoff;
use wire::change::Stored;
use wire::command::{Actor, Answer, MeshCommand, Query, Refusal, TableWrite};
use wire::{ConversationId, ErrorCode, Part};

use crate::owners::Owners;

/// Maximum number of attempts of a compare-and-swap that keeps conflicting with other writers.
const UPDATE_TRIES: usize = 24;

/// A step that must succeed before a value is written.
#[boxed_async]
pub(crate) trait WriteHook: Send + Sync {
    async fn before_write(&self, tenant: &wire::TenantId, table: &str) -> Result<(), Refusal>;
}

/// A handle to a table. Every method sends a request to the table's owner. A write that is dropped
/// or times out may still be applied.
///
/// # Errors
/// Every method returns `home_unavailable` after 10 s, and `not_found` for a tenant that does not
/// exist in the world. Writes return `too_large` above 128 KiB, and `quota_exceeded` if a user's
/// table or a [bounded](Table::bounded) one is full, or if the values of one part grow to 64 MiB.
#[derive(Clone)]
pub struct Table {
    owners: Arc<Owners>,
    id: Option<ConversationId>,
    actor: Actor,
    name: Arc<str>,
    hook: Option<Arc<dyn WriteHook>>,
    expires_ms: Option<u64>,
    /// The parts at this depth reject writes instead of splitting.
    depth_max: u32,
    /// See [`Table::into_segment`].
    is_segment: bool,
}

impl Table {
    pub(crate) fn new(
        owners: Arc<Owners>,
        id: Option<ConversationId>,
        actor: Actor,
        name: &str,
    ) -> Self {
        Self {
            owners,
            id,
            actor,
            name: name.into(),
            hook: None,
            expires_ms: None,
            depth_max: Part::DEPTH_MAX,
            is_segment: false,
        }
    }

    /// Limits the table to 16,384 keys and 16 MiB. Use this for a queue, and for a list that is
    /// held in memory as a whole. Every writer that adds keys must do so.
    #[must_use]
    pub fn bounded(self) -> Self {
        self.with_depth_max(0)
    }

    /// Like [`Table::bounded`], but each level multiplies the limit by four.
    pub(crate) fn with_depth_max(self, depth_max: u32) -> Self {
        Self { depth_max, ..self }
    }

    /// Returns a handle that never uses the children of the root. Once the root has split, new keys
    /// always fail with `quota_exceeded`, but the values can still grow.
    pub(crate) fn into_segment(self) -> Self {
        Self { is_segment: true, ..self }
    }

    pub(crate) fn with_hook(self, hook: Arc<dyn WriteHook>) -> Self {
        Self { hook: Some(hook), ..self }
    }

    /// Returns a handle whose writes expire at this Unix time. An expired entry takes no room, but
    /// reads return it until a later write to the table has deleted it.
    #[must_use]
    pub fn expiring(&self, expires_ms: Option<u64>) -> Self {
        Self { expires_ms, ..self.clone() }
    }

    pub async fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Refusal> {
        self.find(key).await?.0.as_ref().map(decode).transpose()
    }

    /// Returns all entries whose key starts with `prefix`, in key order.
    pub async fn list<T: DeserializeOwned>(
        &self,
        prefix: &str,
    ) -> Result<Vec<(String, T)>, Refusal> {
        decode_all(&self.entries(prefix, None, usize::MAX).await?)
    }

    /// Like [`Table::list`], for one part. Also returns whether that part has split.
    pub async fn list_part<T: DeserializeOwned>(
        &self,
        part: Part,
        prefix: &str,
    ) -> Result<(Vec<T>, bool), Refusal> {
        let (entries, is_split) = self.read_part(part, prefix, None, usize::MAX).await?;
        Ok((entries.iter().map(decode).collect::<Result<_, _>>()?, is_split))
    }

    /// Like [`Table::list`], but starts after the key `after`. Only the last page has fewer than
    /// `limit` entries. Each page reads up to that many from every part.
    pub async fn page<T: DeserializeOwned>(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: u16,
    ) -> Result<Vec<(String, T)>, Refusal> {
        decode_all(&self.entries(prefix, after, limit.into()).await?)
    }

    pub async fn put<T: Serialize>(&self, key: &str, value: &T) -> Result<(), Refusal> {
        self.write(self.id()?, key, Some(encode(value)), None).await.map(drop)
    }

    pub async fn delete(&self, key: &str) -> Result<(), Refusal> {
        self.write(self.id()?, key, None, None).await.map(drop)
    }

    /// Updates an entry by compare-and-swap and returns the new value. `None` represents an absent
    /// entry. `change` runs again after a conflict. In rare cases, across a takeover, it may
    /// receive a value that already includes its own effect.
    pub async fn update<T: Serialize + DeserializeOwned>(
        &self,
        key: &str,
        change: impl FnMut(Option<T>) -> Result<Option<T>, Refusal>,
    ) -> Result<Option<T>, Refusal> {
        Ok(self.update_and_locate(key, change).await?.0)
    }

    /// Like [`Table::update`], but also returns the part that has the entry.
    pub(crate) async fn update_and_locate<T: Serialize + DeserializeOwned>(
        &self,
        key: &str,
        mut change: impl FnMut(Option<T>) -> Result<Option<T>, Refusal>,
    ) -> Result<(Option<T>, Part), Refusal> {
        let mut backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(500));
        for _ in 0..UPDATE_TRIES {
            let (old, id) = self.find(key).await?;
            let new = change(old.as_ref().map(decode).transpose()?)?;
            let (etag, before) = old.map_or((0, None), |old| (old.etag, old.value));
            let value = new.as_ref().map(encode);
            if value == before {
                return Ok((new, id.part()));
            }
            // A write deletes expired entries only in the parts that it passes.
            let first = if self.expires_ms.is_some() { id.root() } else { id };
            match self.write(first, key, value, Some(etag)).await {
                Err(refusal) if refusal.code == ErrorCode::Conflict => backoff.pause().await,
                written => return written.map(|id| (new, id.part())),
            }
        }
        Err(Refusal::new(ErrorCode::Overloaded, "too many concurrent updates; try again"))
    }

    #[boxed_async]
    async fn find(&self, key: &str) -> Result<(Option<Stored>, ConversationId), Refusal> {
        parts::find(self.id()?, key, |id, query| self.query(id, query)).await
    }

    #[boxed_async]
    async fn entries(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Stored>, Refusal> {
        let pages = parts::scan(|part| self.read_part(part, prefix, after, limit)).await?;
        Ok(merge(pages).take(limit).collect())
    }

    #[boxed_async]
    async fn read_part(
        &self,
        part: Part,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<(Vec<Stored>, bool), Refusal> {
        let mut all = Vec::<Stored>::new();
        loop {
            let after = all.last().map(|last| last.key.as_str()).or(after).map(Into::into);
            let missing = u16::try_from(limit - all.len()).unwrap_or(u16::MAX);
            let query = Query::Entries { prefix: prefix.into(), after, limit: missing };
            let answer = self.query(self.id()?.with_part(part), query).await?;
            let Answer::Entries { entries, has_more, is_split } = answer else {
                return Err(decode_error());
            };
            all.extend(entries);
            if !has_more || all.len() >= limit {
                return Ok((all, is_split));
            }
        }
    }

    async fn query(&self, id: ConversationId, query: Query) -> Result<Answer, Refusal> {
        let mut answer = self.owners.query(id, Some(self.actor.clone()), query).await?;
        if let Answer::Entries { is_split, .. } = &mut answer {
            *is_split &= !self.is_segment;
        }
        Ok(answer)
    }

    /// Writes to the part `first` or to a descendant, and returns that part.
    #[boxed_async]
    async fn write(
        &self,
        first: ConversationId,
        key: &str,
        value: Option<Bytes>,
        if_match: Option<u64>,
    ) -> Result<ConversationId, Refusal> {
        if let Some(hook) = self.hook.as_ref().filter(|_| value.is_some()) {
            hook.before_write(&self.actor.tenant, &self.name).await?;
        }
        let etag = rand::random::<u64>() | 1;
        let send = |id: ConversationId| {
            let write = MeshCommand::Write(TableWrite {
                table: self.name.as_ref().into(),
                key: key.into(),
                value: value.clone(),
                etag,
                if_match,
                expires_ms: self.expires_ms,
                may_split: id.part().depth() < self.depth_max,
            });
            self.owners.command(id, self.actor.clone(), write.into())
        };
        // Nothing else can add a key, so the empty child of a segment gives the right response.
        let may_add_key = value.is_some() && if_match.unwrap_or(0) == 0;
        if !(self.is_segment && may_add_key) {
            return parts::write(first, send).await;
        }
        if matches!(send(first).await?, Answer::Split(_)) {
            return Err(Refusal::new(ErrorCode::QuotaExceeded, "the table is full"));
        }
        Ok(first)
    }

    fn id(&self) -> Result<ConversationId, Refusal> {
        self.id.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "no such tenant"))
    }
}

/// Reads all entries of a table without its owner, so the latest writes may be missing.
///
/// # Errors
/// Fails if a part cannot be read.
#[boxed_async]
pub async fn stored_entries(
    store: &dyn Store,
    root: ConversationId,
) -> Result<Vec<Stored>, StoreError> {
    let read = |part| async move {
        let rows = store.conversation(root.with_part(part)).await?.unwrap_or_default();
        let entries = rows.entries.into_iter().map(|row| row.stored);
        let present: Vec<_> = entries.filter(|stored| stored.value.is_some()).collect();
        Ok::<_, StoreError>((present, rows.split.is_some()))
    };
    Ok(merge(parts::scan(read).await?).collect())
}

/// Orders the results of a [scan](parts::scan) by key.
fn merge(pages: Vec<Vec<Stored>>) -> impl Iterator<Item = Stored> {
    let mut by_key = BTreeMap::new();
    by_key.extend(pages.into_iter().flatten().map(|stored| (stored.key.clone(), stored)));
    by_key.into_values()
}

fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("plain data in memory always serializes").into()
}

fn decode_all<T: DeserializeOwned>(entries: &[Stored]) -> Result<Vec<(String, T)>, Refusal> {
    entries.iter().map(|stored| Ok((stored.key.to_string(), decode(stored)?))).collect()
}

fn decode<T: DeserializeOwned>(stored: &Stored) -> Result<T, Refusal> {
    serde_json::from_slice(stored.value.as_deref().unwrap_or_default()).map_err(|_| {
        tracing::error!(tenant = %stored.tenant, table = %stored.table, "failed to decode a table entry");
        decode_error()
    })
}

fn decode_error() -> Refusal {
    Refusal::new(ErrorCode::Internal, "failed to decode a table entry")
}
