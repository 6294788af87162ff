//! Frames between nodes, by direction. The mesh delimits them, and [`codec`](crate::codec) defines
//! their compatibility rules.
//!
//! | Stream | Requests | Responses |
//! |---|---|---|
//! | shard | [`ToOwner`]: commands, queries, watches | [`FromOwner`]: replies and the feed |
//! | feed, to or from a relay | [`ToOwner`]: watches | [`FromOwner`]: the feed |
//! | votes, between cores | [`ToVoter`] | [`FromVoter`] |
//! | commits, from an edge to a voter | [`CommitFrame::Await`] | [`CommitFrame::Committed`] |
//! | control | [`NodeRequest`] | [`NodeReply`] |
//! | presence, between edges | [`ToPresenceHub`] | [`FromPresenceHub`] |
//! | replica | [`ToReplica`]: queries of region-local data | [`FromOwner`]: the reply, or [`Announcement`]s |
//! | service | [`CallFrame`]: one call | [`CallFrame`]: its reply |
//!
//! Every stream starts with a [`StreamHeader`]. The first stream of a link carries [`Notice`]s.
//!
//! A reader ignores a frame of an unknown kind if the sender marked it
//! [skippable](crate::codec::SKIPPABLE). Otherwise it responds with `Unsupported` and the sender
//! falls back.

mod control;
mod from_owner;
mod opening;
mod presence;
mod replica;
mod service;
mod to_owner;
mod voter;

pub use control::{NodeReply, NodeRequest};
pub use from_owner::{FromOwner, StreamEnd, feed_frame};
pub use opening::{
    HEADER_BYTES_MAX, Hello, Notice, Purpose, REPORTED_LINKS_MAX, StreamHeader, WorldDigests,
};
pub use presence::{
    FromPresenceHub, PRESENCE_BLOCKS_PER_FRAME, PRESENCE_USERS_PER_FRAME, ToPresenceHub,
};
pub use replica::{AnnouncedHead, Announcement, AsOf, CurrentHead, StoredHead, ToReplica};
pub use service::CallFrame;
pub use to_owner::ToOwner;
pub use voter::{CommitFrame, FromVoter, Promise, ToVoter, Vote, VoteRequest};

/// The kind of `Unsupported` in every direction.
const UNSUPPORTED: u16 = 0;

macro_rules! frame {
    ($type:ident) => {
        impl $type {
            /// Encodes the frame as its header followed by its fields.
            #[must_use]
            pub fn to_bytes(&self) -> bytes::Bytes {
                $crate::codec::to_frame(self)
            }

            /// Decodes the output of `to_bytes`.
            ///
            /// # Errors
            /// Fails if the bytes are not a frame, or if a known kind is missing a required field.
            pub fn from_bytes(bytes: &[u8]) -> Result<Self, $crate::codec::CodecError> {
                $crate::codec::from_frame(bytes)
            }
        }
    };
}
use frame;
