//! The interface of both search engines. The same documents and the same request must produce the
//! same ranks in each.

use std::collections::HashMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use boxed_async::boxed_async;
use futures_util::future::BoxFuture;
use serde::Deserialize;
use tokio::task::JoinError;
use wire::{ConversationId, TenantId, UserId};

use crate::document::{Document, FileKind, Floor};
use crate::query::Query;

/// The largest number that both engines support.
pub const NUMBER_MAX: u64 = i64::MAX as u64;

/// The indexes of one zone. Each rebuild creates an index with a higher generation.
#[boxed_async]
pub trait Engine: Send + Sync {
    fn name(&self) -> &'static str;

    /// Returns whether the engine writes to this node's disk.
    fn is_local(&self) -> bool;

    /// Returns the existing generations, in any order.
    async fn generations(&self) -> Result<Vec<u64>, EngineError>;

    /// Opens a generation. Nothing is created until the first commit.
    async fn open(&self, generation: u64) -> Result<Opened, EngineError>;

    async fn remove(&self, generation: u64) -> Result<(), EngineError>;
}

pub struct Opened {
    pub reader: Arc<dyn Reader>,
    pub writer: Box<dyn Writer>,
    /// The checkpoint of the last commit.
    pub checkpoint: Option<String>,
}

#[boxed_async]
pub trait Reader: Send + Sync {
    /// Returns the highest ranks in descending order.
    async fn search(&self, request: Arc<Request>) -> Result<Vec<Rank>, EngineError>;
}

/// An index writer. Dropping it releases its threads and locks. It must be dropped after an error.
#[boxed_async]
pub trait Writer: Send + Sync {
    /// Makes the documents durable and visible. The checkpoint never becomes durable without them.
    async fn commit(&mut self, batch: Vec<Document>, checkpoint: String)
    -> Result<(), EngineError>;

    /// Deletes the documents below the floor in the next commit, including those of its batch. An
    /// engine that is not local keeps them until the index is rebuilt.
    fn raise_floor(&mut self, floor: Floor);

    /// Starts rewriting the files that contain replaced documents. Commits may continue while the
    /// purge runs.
    async fn purge(&mut self) -> Result<Purge, EngineError>;

    /// Releases threads, memory and open files until the next use.
    async fn release(&mut self) -> Result<(), EngineError>;
}

pub type Purge = BoxFuture<'static, Result<(), EngineError>>;

/// An engine failure. The index is at its last commit, or also contains part of the next commit
/// without its checkpoint.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[error("the index is damaged or missing: {0}")]
    Damaged(String),
    #[error("the index is unavailable: {0}")]
    Unavailable(String),
}

#[derive(Clone, Debug)]
pub struct Request {
    pub query: Query,
    /// The conversations to search, by [`tag`](crate::document::tag).
    pub scope: HashMap<u64, Readable>,
    /// If set, all conversations of this tenant are searched, and `scope` only bounds their seqs.
    pub tenant: Option<TenantId>,
    pub sender: Option<UserId>,
    pub has: Option<FileKind>,
    pub blocked: Vec<UserId>,
    pub sent_ms: RangeInclusive<u64>,
    pub order: Order,
    /// If set, only ranks lower than this one are returned.
    pub after: Option<Rank>,
    pub limit: usize,
}

#[derive(Clone, Copy, Debug)]
pub struct Readable {
    pub conversation: ConversationId,
    pub from_seq: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Order {
    #[default]
    Newest,
    Best,
}

/// A message and its sort position among the hits. Unlike BM25, a rank does not depend on other
/// messages. A cursor is therefore valid in every region, and the ordering reveals nothing about
/// another tenant's words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// One plus the number of boosts that the message matches. This field and `brevity` are 0 for
    /// [`Order::Newest`].
    pub(crate) score: u64,
    pub(crate) brevity: u64,
    pub(crate) ts_ms: u64,
    pub(crate) tag: u64,
    pub(crate) seq: u64,
    /// Known for the results of a search with [`Request::tenant`].
    pub(crate) conversation: Option<ConversationId>,
}

impl Rank {
    /// Returns the sort values for the given order.
    pub(crate) fn values(self, order: Order) -> Vec<u64> {
        match order {
            Order::Newest => vec![self.ts_ms, self.tag, self.seq],
            Order::Best => vec![self.score, self.brevity, self.ts_ms, self.tag, self.seq],
        }
    }

    pub(crate) fn from_values(values: &[u64], order: Order) -> Option<Self> {
        let [score, brevity, ts_ms, tag, seq] = match order {
            Order::Newest => [&[0, 0], values].concat().try_into().ok()?,
            Order::Best => <[u64; 5]>::try_from(values).ok()?,
        };
        let fits = values.iter().all(|value| *value <= NUMBER_MAX);
        fits.then_some(Self { score, brevity, ts_ms, tag, seq, conversation: None })
    }

    pub(crate) fn cursor(self, order: Order) -> String {
        self.values(order).iter().map(|value| format!("{value:x}")).collect::<Vec<_>>().join("-")
    }

    pub(crate) fn from_cursor(cursor: &str, order: Order) -> Option<Self> {
        let values = cursor.split('-').map(|value| u64::from_str_radix(value, 16).ok());
        Self::from_values(&values.collect::<Option<Vec<_>>>()?, order)
    }
}

pub(crate) fn unavailable(error: impl fmt::Display) -> EngineError {
    EngineError::Unavailable(error.to_string())
}

impl From<JoinError> for EngineError {
    fn from(error: JoinError) -> Self {
        // tantivy panics on some damaged files.
        if error.is_panic() {
            Self::Damaged("the engine panicked".into())
        } else {
            unavailable(error)
        }
    }
}
