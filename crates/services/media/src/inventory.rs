//! Derives the objects of a file from its record, so that a backup can detect missing ones.

use objects::ShortHash;
use serde::{Deserialize, Serialize};
use wire::change::Stored;

use crate::id::MediaId;
use crate::name::stored_disposition;
use crate::record::{Record, Reference};
use crate::storage::Keys;
use crate::ticket::Variant;

/// A file that can be downloaded. At least one region must have each of its objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadyFile {
    /// The file and its thumbnail.
    pub objects: Vec<ReadyObject>,
    /// The conversation and seq of a message with this file.
    pub message: Option<(wire::ConversationId, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadyObject {
    pub key: String,
    pub hash: ShortHash,
    /// `None` in an encrypted zone, where they would reveal the file's name.
    pub headers: Option<Headers>,
}

/// The headers of a presigned download. A bucket stores them with the object, but a folder does not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Headers {
    pub content_type: String,
    pub disposition: String,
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
pub fn ready_file(entry: &Stored, is_encrypted: bool) -> serde_json::Result<Option<ReadyFile>> {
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
    let object = |variant: Variant| {
        let content_type = content.type_of(variant)?.to_owned();
        let disposition = stored_disposition(&record.declared.name, &content_type);
        Some(ReadyObject {
            key: key(variant),
            hash: ShortHash::new(&content.checksums_of(variant)?.sha256),
            headers: (!is_encrypted).then_some(Headers { content_type, disposition }),
        })
    };
    let objects = [Variant::Full, Variant::Thumbnail].into_iter().filter_map(object).collect();
    Ok(Some(ReadyFile { objects, message }))
}
