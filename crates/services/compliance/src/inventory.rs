//! Derives this service's objects from its tables, so that a backup can detect missing ones.

use objects::{Path, ShortHash};
use serde::{Deserialize, Serialize};
use service::legal_holds::{self, HOLD_PREFIX};
use wire::change::Stored;

use crate::holds::{catalogue, vault};
pub use crate::takeout::checksums_key;
use crate::{audit, holds, takeout};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Item {
    /// A hold that has not been released.
    Hold {
        id: String,
    },
    /// It must exist for as long as its hold does.
    HeldObject {
        hold: String,
        key: String,
        hash: ShortHash,
    },
    /// No region has had an intact copy of this object of a hold since that time.
    Lost {
        key: String,
        since_ms: u64,
    },
    Takeout {
        key: String,
        hash: ShortHash,
        kept_until_ms: u64,
    },
    /// It has no hash, because any node may write it again with its own signature.
    AuditPage {
        key: String,
    },
}

/// Returns the item that a table entry describes, if any.
///
/// # Errors
/// Fails if the entry is malformed.
pub fn item(entry: &Stored) -> serde_json::Result<Option<Item>> {
    let Some(value) = &entry.value else { return Ok(None) };
    let table: Vec<&str> = entry.table.split('/').collect();
    Ok(match table[..] {
        [legal_holds::TABLE] if entry.key.starts_with(HOLD_PREFIX) => {
            holds::live_id(value)?.map(|id| Item::Hold { id })
        }
        [legal_holds::TABLE, hold, catalogue::JOURNAL, _] => {
            let object: catalogue::Object = serde_json::from_slice(value)?;
            let key = Path::from(vault::object_key(&entry.tenant, hold, &object.key)).to_string();
            let hash = ShortHash::new(&object.checksums.sha256);
            Some(Item::HeldObject { hold: hold.to_owned(), key, hash })
        }
        [legal_holds::TABLE, hold, catalogue::LOST] => {
            let key = Path::from(vault::object_key(&entry.tenant, hold, &entry.key)).to_string();
            Some(Item::Lost { key, since_ms: serde_json::from_slice(value)? })
        }
        [takeout::TABLE] if entry.key.starts_with(takeout::ID_PREFIX) => takeout::output(value)?
            .map(|output| Item::Takeout {
                key: output.key,
                hash: ShortHash::new(&output.sha256),
                kept_until_ms: output.kept_until_ms,
            }),
        [audit::PAGES_TABLE, _] => Some(Item::AuditPage { key: serde_json::from_slice(value)? }),
        _ => None,
    })
}
