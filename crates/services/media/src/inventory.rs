//! Derives the objects of a file from its record, so that a backup can detect missing ones.

use serde::{Deserialize, Serialize};
use wire::change::Stored;

use crate::id::MediaId;
use crate::record::{Record, Reference};
use crate::storage::Keys;
use crate::ticket::Variant;

pub type Checksum = u16;

/// A file that can be downloaded. At least one region must have each of its objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadyFile {
    pub key: String,
    /// See [`checksum`].
    pub checksum: Checksum,
    pub thumbnail_key: Option<String>,
    /// The conversation and seq of a message with this file.
    pub message: Option<(wire::ConversationId, u64)>,
}

/// Returns whether a table entry is the record of a file, or its deletion.
#[must_use]
pub fn is_record(entry: &Stored) -> bool {
    MediaId::parse(&entry.key).is_some_and(|id| id.table() == entry.table.as_str())
}

/// Returns the file of a record, unless it was deleted, was rejected or is not ready yet.
///
/// # Errors
/// Fails if the record is malformed.
pub fn ready_file(entry: &Stored) -> serde_json::Result<Option<ReadyFile>> {
    let (Some(id), Some(value)) = (MediaId::parse(&entry.key), &entry.value) else {
        return Ok(None);
    };
    let record: Record = serde_json::from_slice(value)?;
    let Some(content) = record.content() else { return Ok(None) };
    let key = |variant| Keys::new(&entry.tenant, id).object(&content.attempt, variant).to_string();
    let message = record.references.values().find_map(|reference| match *reference {
        Reference::Posted { conversation, seq } => Some((conversation, seq)),
        Reference::Pending { .. } | Reference::Avatar { .. } => None,
    });
    Ok(Some(ReadyFile {
        key: key(Variant::Full),
        checksum: checksum(&content.checksums.sha256),
        thumbnail_key: content.image.as_ref().map(|_| key(Variant::Thumbnail)),
        message,
    }))
}

/// Shortens the hexadecimal SHA-256 of a file. Backups store the result without encryption, so it
/// is long enough to detect damage, but too short to identify the content.
#[must_use]
pub fn checksum(sha256: &str) -> Checksum {
    sha256.get(..4).and_then(|start| Checksum::from_str_radix(start, 16).ok()).unwrap_or_default()
}

/// Returns whether the object at a key has a checksum in its file's record.
#[must_use]
pub fn has_checksum(key: &objects::Path) -> bool {
    key.filename() == Some(Variant::Full.name())
}
