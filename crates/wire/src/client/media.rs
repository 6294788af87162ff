//! The bodies of `/v1/media`: a client announces a file, uploads it, and completes the upload.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// `POST /v1/media`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateMedia {
    /// The file's name, 1..255 bytes.
    pub name: String,
    /// A hint. The content decides.
    pub content_type: String,
    /// The exact size.
    pub bytes: u64,
    /// In hex. Other content is rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// Asks for parts of at least this size. Files over 64 MiB always get parts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part_bytes: Option<u64>,
}

/// The answer to [`CreateMedia`] and to `GET /v1/media/{id}/upload`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadResponse {
    /// Names the file from now on.
    pub media_id: String,
    /// Where the bytes go.
    pub upload: Upload,
}

/// A client sends either the whole file to `url`, or each part to its own URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    /// `PUT`.
    pub method: String,
    /// Signed: it takes no token.
    pub url: String,
    /// Each request carries them.
    pub headers: BTreeMap<String, String>,
    /// When the URLs expire, milliseconds since 1970.
    pub expires_at_ms: u64,
    /// All parts, in order. Empty for a small file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<UploadPart>,
}

/// A range of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadPart {
    /// Of its first byte in the file.
    pub offset: u64,
    /// Its exact size.
    pub bytes: u64,
    /// Signed: it takes no token.
    pub url: String,
    /// It has arrived whole, so a resumed upload skips it.
    pub uploaded: bool,
}

/// How far a file is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MediaState {
    /// The upload is not completed.
    Uploading,
    /// The content is being checked.
    Scanning,
    /// It can be posted and downloaded.
    Ready,
    /// It is never served.
    Rejected,
}

/// The answer to `GET /v1/media/{id}` and to `POST /v1/media/{id}/complete`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaPayload {
    /// The id that the upload got.
    pub media_id: String,
    /// Only a ready file has URLs.
    pub state: MediaState,
    /// As its uploader gave it.
    pub name: String,
    /// Once ready: detected from the content.
    pub content_type: String,
    /// Once ready: the size of the download.
    pub bytes: u64,
    /// Of the download, in hex.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// Of an image, pixels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub width: Option<u32>,
    /// Of an image, pixels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub height: Option<u32>,
    /// Signed: it takes no token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Of an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thumbnail_url: Option<String>,
    /// When the URLs expire, milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// Why it was rejected: a stable code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
