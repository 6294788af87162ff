//! Events that remove data: scrubs, closures and expiry.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{Change, Event, HIDDEN_KIND, Recorded};
use crate::codec::Unknown;
use crate::ids::{Position, TenantId, UserId};

/// See [`Event::Scrubbed`]. Only the log contains `user`, `messages` and `rows`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Scrubbed {
    /// The user whose id is being replaced, if any.
    pub user: Option<UserId>,
    /// Rewritten messages, each with the `ver`, epoch and time of its original send.
    pub messages: Vec<Recorded>,
    /// The other rows that are rewritten or removed.
    pub rows: Vec<RowWrite>,
    /// The `ver` of each change in which a user id was replaced, in ascending order, and how often
    /// it now names `erased:`. A replica uses this to verify that it has the new rows.
    pub anonymized: Vec<(u64, u32)>,
    /// If this event replaces a table write or profile, the `ver` after which the earlier ones
    /// lie. A scrub that did not cover them, or was interrupted, is repeated from there.
    pub superseded_after: Option<u64>,
    /// Set if this event replaces the withdrawal of an erased user's reaction.
    pub recounted: Option<Recounted>,
}

/// Lets a replica verify that it has the count that a forgotten withdrawal wrote, without naming
/// the emoji.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Recounted {
    /// The `seq` of the message.
    pub seq: u64,
    /// The stamps of the message's counters that are older than the withdrawal and still current.
    pub unchanged: Vec<Position>,
}

/// The replacement or removal of one projection row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct RowWrite {
    /// The row's partition within the conversation.
    pub partition: RowPartition,
    /// The code of the row's kind.
    pub kind: u8,
    /// The encoded clustering key.
    pub key: Bytes,
    /// The new value, or `None` to remove the row.
    pub value: Option<Bytes>,
    /// Restricts the write to the versions of the row up to this stamp.
    pub up_to: Option<crate::Position>,
}

/// A store partition of a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowPartition {
    /// The conversation's state.
    Conversation,
    /// A bucket of numbered rows, or a segment of a channel's members.
    Bucket(u64),
    /// The deduplication rows of one user.
    Sender(UserId),
}

/// See [`Event::Closed`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Closed {
    /// The tenant that the conversation belongs to.
    pub tenant: TenantId,
}

/// See [`Event::Expired`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Expired {
    /// The first message that has not expired.
    pub first_seq: u64,
    /// Media ids of the attachments of the newly expired messages.
    pub detached: Vec<SmolStr>,
    /// The remaining pins, if an expired message was pinned.
    pub pins: Option<Vec<u64>>,
    /// All newly expired messages were sent after this `ver`.
    pub after_ver: u64,
}

crate::record!(Scrubbed, Recounted, RowWrite, Closed, Expired);

/// Distinguishes [`Event::expired_message`] from the other placeholders.
const EXPIRED_TAG: u8 = 1;

impl Event {
    /// Returns whether this is a scrub that replaced a user id in earlier changes.
    #[must_use]
    pub fn rewrites_users(&self) -> bool {
        matches!(self, Self::Scrubbed(scrubbed) if !scrubbed.anonymized.is_empty())
    }

    /// Returns the placeholder for the expired message `seq`.
    #[must_use]
    pub fn expired_message(seq: u64) -> Self {
        Self::Unknown(Unknown::new(HIDDEN_KIND, [&[EXPIRED_TAG], &seq.to_be_bytes()[..]].concat()))
    }

    /// Returns the `seq` of the message if this is an [`Event::expired_message`].
    #[must_use]
    pub fn expired_seq(&self) -> Option<u64> {
        let Self::Unknown(unknown) = self else { return None };
        let seq = unknown.fields.strip_prefix(&[EXPIRED_TAG])?.try_into().ok()?;
        self.is_hidden().then_some(u64::from_be_bytes(seq))
    }
}

impl Change {
    /// Returns a scrub without the user and the rewritten rows, or an MLS change without its large
    /// handshake messages. This form is stored in the projections and sent to edges.
    #[must_use]
    pub fn bare(&self) -> Option<Self> {
        if let Event::Mls(changed) = &self.event {
            return Some(Self { event: Event::Mls(Box::new(changed.split().0)), ..*self });
        }
        let Event::Scrubbed(Scrubbed { anonymized, superseded_after, recounted, .. }) = &self.event
        else {
            return None;
        };
        let event = Event::Scrubbed(Scrubbed {
            anonymized: anonymized.clone(),
            superseded_after: *superseded_after,
            recounted: recounted.clone(),
            ..Scrubbed::default()
        });
        Some(Self { event, ..*self })
    }
}
