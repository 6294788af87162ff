//! An entry of a table: the durable state of a service.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::Since;
use crate::ids::TenantId;

/// See [`Event::Stored`](super::Event::Stored).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Stored {
    /// The table's tenant.
    pub tenant: TenantId,
    /// The table's name; empty in a user's own stream.
    pub table: SmolStr,
    /// Unique in the table.
    pub key: SmolStr,
    /// None: the entry is deleted.
    pub value: Option<Bytes>,
    /// The writer's random number for this write. A conditional write compares it.
    pub etag: u64,
    /// Where it was first written. A salvage keeps the later of two writes.
    pub since: Since,
}

crate::record!(Stored);
