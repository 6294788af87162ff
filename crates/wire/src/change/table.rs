//! Table entries, which hold the durable state of services.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::StreamPosition;
use crate::ids::TenantId;

/// See [`Event::Stored`](super::Event::Stored).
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
    /// Position of the original write. Salvage keeps the later of two writes.
    pub since: StreamPosition,
}

crate::record!(Stored);
