//! A file that a message carries. The log holds its description; the media service holds its bytes.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::code::ErrorCode;
use crate::limits::{ATTACHMENTS, MEDIA_ID_CHARS, MEDIA_NAME_BYTES};

/// A sender names only `media_id`. The edge has the media service fill in the rest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Attachment {
    /// The id that the upload got.
    pub media_id: SmolStr,
    /// The file's name, as its uploader gave it.
    pub name: SmolStr,
    /// Detected from the content.
    pub content_type: SmolStr,
    /// The size of the download.
    pub bytes: u64,
    /// Of an image, pixels.
    pub width: Option<u32>,
    /// Of an image, pixels.
    pub height: Option<u32>,
}

crate::record!(Attachment);

impl Attachment {
    /// As a sender names it.
    #[must_use]
    pub fn unresolved(media_id: impl Into<SmolStr>) -> Self {
        Self { media_id: media_id.into(), ..Self::default() }
    }

    /// Checks the count and the sizes of the attachments of one message.
    ///
    /// # Errors
    /// `bad_request` or `too_large`, with words for people.
    pub fn check_all(attachments: &[Self]) -> Result<(), (ErrorCode, String)> {
        if attachments.len() > ATTACHMENTS {
            return Err((ErrorCode::TooLarge, format!("attachments: more than {ATTACHMENTS}")));
        }
        for Self { media_id, name, content_type, .. } in attachments {
            if !(1..=MEDIA_ID_CHARS).contains(&media_id.len()) {
                return Err((ErrorCode::BadRequest, "attachments: not a media_id".into()));
            }
            if name.len().max(content_type.len()) > MEDIA_NAME_BYTES {
                let message = format!("attachments: a name is over {MEDIA_NAME_BYTES} bytes");
                return Err((ErrorCode::TooLarge, message));
            }
        }
        Ok(())
    }
}
