//! The indexed form of a message.

use serde::Deserialize;
use wire::change::{Change, Event};
use wire::message::Draft;
use wire::{ConversationId, Epoch, TenantId, UserId};

use crate::words::{Language, Terms, Vocabulary};

const VER_BITS: u32 = 40;
/// The largest epoch that fits into OpenSearch's 63-bit document version.
const EPOCH_MAX: u64 = (1 << (63 - VER_BITS)) - 1;

#[derive(Clone, Debug)]
pub struct Document {
    /// `None` if it is unknown, because a fork has discarded the conversation.
    pub tenant: Option<TenantId>,
    pub conversation: ConversationId,
    pub seq: u64,
    /// Between two documents for the same message, the higher version wins, regardless of arrival
    /// order.
    pub version: u64,
    /// [`UserId::erased`] for a deleted message.
    pub sender: UserId,
    /// The time at which the message was sent. An edit does not change it.
    pub ts_ms: u64,
    /// The body and the file names. Empty for a deleted message. This tombstone supersedes the
    /// original, which may arrive later from another shard.
    pub text: String,
    pub files: Vec<FileKind>,
    pub language: Language,
}

impl Document {
    /// Returns the document for a change, or `None` unless the change is a plaintext message, an
    /// edit or a deletion.
    pub(crate) fn from_change(change: &Change, language: Language) -> Option<Self> {
        let (message, ts_ms) = if let Event::Revised(revised) = &change.event {
            (&revised.message, revised.sent_ts_ms)
        } else {
            (change.event.message()?, change.ts_ms)
        };
        let (text, files) = if message.is_deleted() {
            (String::new(), Vec::new())
        } else {
            (texts(&message.draft)?.join("\n"), FileKind::all_in(&message.draft))
        };
        Some(Self {
            tenant: None,
            conversation: change.conversation,
            seq: message.seq,
            version: version(change.epoch, change.ver),
            sender: if message.is_deleted() { UserId::erased() } else { message.sender.clone() },
            ts_ms,
            text,
            files,
            language,
        })
    }

    pub(crate) fn terms<'a>(&'a self, vocabulary: &mut Vocabulary<'a>) -> Terms {
        let mut terms = vocabulary.terms(&self.text, self.language);
        terms.stems.extend(self.files.iter().flat_map(|kind| [" ", kind.term()]));
        terms
    }
}

/// Returns a message's body, unless it is empty, and its file names. `None` if it is encrypted.
pub(crate) fn texts(draft: &Draft) -> Option<Vec<&str>> {
    let names = draft.attachments.iter().map(|file| file.name.as_str());
    Some(std::iter::once(draft.body.text()?).chain(names).filter(|it| !it.is_empty()).collect())
}

/// A value of the `has` filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FileKind {
    /// Any attachment.
    File,
    Image,
    Video,
    Audio,
}

impl FileKind {
    pub(crate) fn all_in(draft: &Draft) -> Vec<Self> {
        let kinds = [
            (Self::File, ""),
            (Self::Image, "image/"),
            (Self::Video, "video/"),
            (Self::Audio, "audio/"),
        ];
        let has =
            |prefix: &str| draft.attachments.iter().any(|it| it.content_type.starts_with(prefix));
        kinds.into_iter().filter_map(|(kind, prefix)| has(prefix).then_some(kind)).collect()
    }

    /// Returns the indexed term. No word starts with a colon.
    pub(crate) fn term(self) -> &'static str {
        match self {
            Self::File => ":file",
            Self::Image => ":image",
            Self::Video => ":video",
            Self::Audio => ":audio",
        }
    }
}

/// The messages of a conversation before `first_seq` have expired or were erased.
#[derive(Clone, Copy, Debug)]
pub struct Floor {
    pub conversation: ConversationId,
    pub first_seq: u64,
}

/// Combines epoch and `ver` into a document version. A conversation's epoch increases with each
/// move and fork, whereas `ver` restarts at a lower value after a fork.
pub(crate) fn version(epoch: Epoch, ver: u64) -> u64 {
    epoch.0.min(EPOCH_MAX) << VER_BITS | ver.min((1 << VER_BITS) - 1)
}

/// Returns 63 pseudo-random bits of a conversation id, which an index uses to filter and sort. A
/// collision leaks nothing, because the shard owner checks each hit.
#[must_use]
pub fn tag(conversation: ConversationId) -> u64 {
    let bits = u128::from_be_bytes(conversation.unique);
    ((bits >> 64) as u64 ^ bits as u64) >> 1
}
