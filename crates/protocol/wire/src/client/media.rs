//! Bodies of `/v1/media`. A client declares a file, uploads it, and then completes the upload.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[cfg(feature = "schema")]
use crate::limits;

/// Request body of `POST /v1/media`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CreateMedia {
    /// The file name: 1 to 255 characters, without control characters or directional overrides.
    #[cfg_attr(feature = "schema", schemars(length(min = 1, max = limits::MEDIA_NAME_CHARS)))]
    pub name: String,
    /// A hint only. The server detects the type from the content.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::MEDIA_TYPE_BYTES)))]
    pub content_type: String,
    /// The exact size in bytes. The default limit is 1 GiB.
    #[cfg_attr(feature = "schema", schemars(range(min = 1)))]
    pub bytes: u64,
    /// The expected SHA-256 in hex. Content that does not match is rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(regex(pattern = "^[0-9a-fA-F]{64}$")))]
    pub sha256: Option<String>,
    /// Requests a multipart upload with parts of at least this size. Files over 64 MiB are always
    /// multipart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(range(min = 65_536)))]
    pub part_bytes: Option<u64>,
}

/// Response to `POST /v1/media` and `GET /v1/media/{id}/upload`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UploadResponse {
    /// The file's id.
    pub media_id: String,
    /// Instructions for the upload.
    pub upload: Upload,
}

/// Upload instructions. Send either the whole file to `url` or each part to its own URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Upload {
    /// The HTTP method, always `PUT`.
    pub method: String,
    /// A signed URL that needs no token.
    pub url: String,
    /// Headers to send with every upload request.
    pub headers: BTreeMap<String, String>,
    /// When the URLs expire, in Unix milliseconds.
    pub expires_at_ms: u64,
    /// All parts in order. Absent for a small file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<UploadPart>,
}

/// One part of a multipart upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UploadPart {
    /// Byte offset of the part in the file.
    pub offset: u64,
    /// The exact size of the part in bytes.
    pub bytes: u64,
    /// A signed URL that needs no token.
    pub url: String,
    /// Whether the part was fully received. A resumed upload can skip it.
    pub uploaded: bool,
}

/// The processing state of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum MediaState {
    /// The upload has not been completed.
    Uploading,
    /// The content is being checked.
    Scanning,
    /// The file can be attached and downloaded.
    Ready,
    /// The file failed a check and is never served.
    Rejected,
}

/// Response to `GET /v1/media/{id}` and `POST /v1/media/{id}/complete`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MediaPayload {
    /// The file's id.
    pub media_id: String,
    /// The processing state. Only a ready file has URLs.
    pub state: MediaState,
    /// The file name given by the uploader.
    pub name: String,
    /// The media type. Once the file is ready, this is detected from the content.
    pub content_type: String,
    /// The size in bytes. Once the file is ready, this is the download size.
    pub bytes: u64,
    /// The SHA-256 of the download, in hex.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// The displayed width of an image or video in pixels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub width: Option<u32>,
    /// The displayed height of an image or video in pixels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub height: Option<u32>,
    /// The duration of audio or video in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// A signed URL that needs no token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// For a decoded image, the URL of a thumbnail of at most 480 pixels per side.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thumbnail_url: Option<String>,
    /// When the URLs expire, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// The reason for a rejection: `size_mismatch`, `sha256_mismatch`, `type_denied`,
    /// `image_too_large`, `location_not_removable` or `scanner`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Shortens a file name to `bytes_max` bytes, keeping its extension. File systems on Linux allow only
/// 255 bytes.
#[must_use]
pub fn shorten_file_name(name: &str, bytes_max: usize) -> String {
    let dot = name.rfind('.').filter(|dot| name.len() - dot <= bytes_max / 2);
    let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
    [&stem[..stem.floor_char_boundary(bytes_max - extension.len())], extension].concat()
}
