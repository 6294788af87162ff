//! The durable state of a service: a map from keys to JSON values, committed to the shard log like
//! messages.

use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tasks::Backoff;
use wire::change::Stored;
use wire::command::{Actor, Answer, MeshCommand, Query, Refusal, TableWrite};
use wire::{ConversationId, ErrorCode};

use crate::owners::Owners;

/// Maximum number of attempts of a compare-and-swap that keeps conflicting with other writers.
const UPDATE_TRIES: usize = 24;

/// A handle to a table. Every method sends a request to the table's owner. A write that is dropped
/// or times out may still be applied.
///
/// # Errors
/// Every method returns `home_unavailable` after 10 s, and `not_found` for a tenant that does not
/// exist in the world. Writes return `too_large` above 128 KiB, and `quota_exceeded` if the table
/// would exceed 16,384 keys or 16 MiB.
#[derive(Clone)]
pub struct Table {
    owners: Arc<Owners>,
    id: Option<ConversationId>,
    actor: Actor,
    name: Arc<str>,
    expires_ms: Option<u64>,
}

impl Table {
    pub(crate) fn new(
        owners: Arc<Owners>,
        id: Option<ConversationId>,
        actor: Actor,
        name: &str,
    ) -> Self {
        Self { owners, id, actor, name: name.into(), expires_ms: None }
    }

    /// Returns a handle whose writes expire at this Unix time. An expired entry takes no room, but
    /// reads return it until a later write to the table has deleted it.
    #[must_use]
    pub fn expiring(&self, expires_ms: Option<u64>) -> Self {
        Self { expires_ms, ..self.clone() }
    }

    pub async fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Refusal> {
        self.entry(key).await?.as_ref().map(decode).transpose()
    }

    /// Returns all entries whose key starts with `prefix`, in key order.
    pub async fn list<T: DeserializeOwned>(
        &self,
        prefix: &str,
    ) -> Result<Vec<(String, T)>, Refusal> {
        self.page(prefix, None, u16::MAX).await
    }

    /// Like [`Table::list`], but starts after the key `after`. Only the last page has fewer than
    /// `limit` entries.
    pub async fn page<T: DeserializeOwned>(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: u16,
    ) -> Result<Vec<(String, T)>, Refusal> {
        let entries = self.entries(prefix, after, limit).await?;
        entries.iter().map(|stored| Ok((stored.key.to_string(), decode(stored)?))).collect()
    }

    pub async fn put<T: Serialize>(&self, key: &str, value: &T) -> Result<(), Refusal> {
        self.write(key, Some(encode(value)), None).await
    }

    pub async fn delete(&self, key: &str) -> Result<(), Refusal> {
        self.write(key, None, None).await
    }

    /// Updates an entry by compare-and-swap and returns the new value. `None` represents an absent
    /// entry. `change` runs again after a conflict. In rare cases, across a takeover, it may
    /// receive a value that already includes its own effect.
    pub async fn update<T: Serialize + DeserializeOwned>(
        &self,
        key: &str,
        mut change: impl FnMut(Option<T>) -> Result<Option<T>, Refusal>,
    ) -> Result<Option<T>, Refusal> {
        let mut backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(500));
        for _ in 0..UPDATE_TRIES {
            let old = self.entry(key).await?;
            let new = change(old.as_ref().map(decode).transpose()?)?;
            let (etag, before) = old.map_or((0, None), |old| (old.etag, old.value));
            let value = new.as_ref().map(encode);
            if value == before {
                return Ok(new);
            }
            match self.write(key, value, Some(etag)).await {
                Err(refusal) if refusal.code == ErrorCode::Conflict => backoff.pause().await,
                written => return written.map(|()| new),
            }
        }
        Err(Refusal::new(ErrorCode::Overloaded, "too many concurrent updates; try again"))
    }

    async fn entry(&self, key: &str) -> Result<Option<Stored>, Refusal> {
        Ok(self.entries(key, None, 1).await?.pop().filter(|stored| stored.key == key))
    }

    #[boxed_async]
    async fn entries(
        &self,
        prefix: &str,
        after: Option<&str>,
        mut limit: u16,
    ) -> Result<Vec<Stored>, Refusal> {
        let mut all = Vec::<Stored>::new();
        loop {
            let after = all.last().map(|last| last.key.as_str()).or(after).map(Into::into);
            let query = Query::Entries { prefix: prefix.into(), after, limit };
            let answer = self.owners.query(self.id()?, Some(self.actor.clone()), query).await?;
            let Answer::Entries { entries, has_more } = answer else { return Err(decode_error()) };
            limit = limit.saturating_sub(u16::try_from(entries.len()).unwrap_or(u16::MAX));
            all.extend(entries);
            if !has_more || limit == 0 {
                return Ok(all);
            }
        }
    }

    #[boxed_async]
    async fn write(
        &self,
        key: &str,
        value: Option<Bytes>,
        if_match: Option<u64>,
    ) -> Result<(), Refusal> {
        let (table, etag) = (self.name.as_ref().into(), rand::random::<u64>() | 1);
        let write = MeshCommand::Write(TableWrite {
            table,
            key: key.into(),
            value,
            etag,
            if_match,
            expires_ms: self.expires_ms,
        });
        self.owners.command(self.id()?, self.actor.clone(), write.into()).await.map(drop)
    }

    fn id(&self) -> Result<ConversationId, Refusal> {
        self.id.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "no such tenant"))
    }
}

fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("plain data in memory always serializes").into()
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
