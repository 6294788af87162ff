//! Message attachments. The log stores their metadata and the media service stores their content.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::code::ErrorCode;
use crate::limits::{ATTACHMENTS, MEDIA_ID_CHARS, MEDIA_NAME_BYTES, MEDIA_TYPE_BYTES};

/// An attached file. The sender supplies only `media_id`; the edge gets the rest from the media
/// service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Attachment {
    /// The file's id.
    pub media_id: SmolStr,
    /// The file name given by the uploader.
    pub name: SmolStr,
    /// The media type, detected from the content.
    pub content_type: SmolStr,
    /// The download size in bytes.
    pub bytes: u64,
    /// The displayed width of an image or video in pixels.
    pub width: Option<u32>,
    /// The displayed height of an image or video in pixels.
    pub height: Option<u32>,
    /// The duration of audio or video in milliseconds. It can be omitted from the encoding only
    /// while it is the last field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
}

crate::record!(Attachment);

impl Attachment {
    /// Creates an attachment that has only a media id.
    #[must_use]
    pub fn unresolved(media_id: impl Into<SmolStr>) -> Self {
        Self { media_id: media_id.into(), ..Self::default() }
    }

    /// Checks the number and field sizes of one message's attachments.
    ///
    /// # Errors
    /// Returns `bad_request` or `too_large` with a human-readable message.
    pub fn check_all(attachments: &[Self]) -> Result<(), (ErrorCode, String)> {
        if attachments.len() > ATTACHMENTS {
            return Err((ErrorCode::TooLarge, format!("attachments: more than {ATTACHMENTS}")));
        }
        for Self { media_id, name, content_type, .. } in attachments {
            if !(1..=MEDIA_ID_CHARS).contains(&media_id.len()) {
                return Err((ErrorCode::BadRequest, "attachments: invalid media_id".into()));
            }
            if name.len() > MEDIA_NAME_BYTES || content_type.len() > MEDIA_TYPE_BYTES {
                let message = "attachments: the name or content type is too long".to_owned();
                return Err((ErrorCode::TooLarge, message));
            }
        }
        Ok(())
    }
}
