//! Table entries, which hold the durable state of services.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::StreamPosition;
use crate::ids::{Part, TenantId};

/// See [`TableEvent::Stored`](super::TableEvent::Stored).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Stored {
    /// The tenant that owns the table.
    pub tenant: TenantId,
    /// The table name. Empty in a user stream.
    pub table: SmolStr,
    /// The key, unique within the table.
    pub key: SmolStr,
    /// The value, or `None` if the entry was deleted.
    pub value: Option<Bytes>,
    /// A random number chosen by the writer. Conditional writes compare it.
    pub etag: u64,
    /// Position of the write.
    pub since: StreamPosition,
    /// The earlier writes of this key.
    #[serde(default)]
    pub lineage: Lineage,
    /// See [`TableWrite::expires_ms`](crate::command::TableWrite::expires_ms).
    #[serde(default)]
    pub expires_ms: Option<u64>,
}

/// Locates the writes of a key, so that a scrub need not read the table's whole history. Each
/// field is a `ver`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The write that created the key.
    pub first: u64,
    /// The write that this one replaces, or this one if it creates the key.
    pub previous: u64,
    /// This write.
    pub own: u64,
}

/// See [`TableEvent::Split`](super::TableEvent::Split).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Split {
    /// The child to which the request that caused this change is redirected.
    pub next: Part,
}

crate::record!(Stored, Split);
