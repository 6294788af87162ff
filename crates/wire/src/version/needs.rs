//! Which frame needs which feature of its reader. A new kind of frame gets its line here.

use super::Feature;
use crate::command::{Command, MeshCommand, Query, UserCommand};
use crate::stream::{FromOwner, NodeRequest, ToOwner};

impl UserCommand {
    /// The feature that the owner needs for it.
    #[must_use]
    pub fn needs(&self) -> Option<Feature> {
        match self {
            // An older owner would keep the attachments of a deleted message.
            Self::Send(draft) if !draft.attachments.is_empty() => Some(Feature::Services),
            Self::CreateGroup { .. }
            | Self::OpenDirect { .. }
            | Self::Send(_)
            | Self::ChangeMembers { .. } => None,
            // An older owner refuses it, and the user is asked for again with their next session.
            Self::Register => None,
            Self::Amend { .. } => Some(Feature::Amendments),
            Self::ChangeSettings(_)
            | Self::Leave
            | Self::Pin { .. }
            | Self::Invite { .. }
            | Self::Join { .. }
            | Self::RevokeInvites { .. } => Some(Feature::Groups),
            Self::ChangeProfile(_) | Self::Block { .. } | Self::Configure { .. } => {
                Some(Feature::People)
            }
        }
    }
}

impl MeshCommand {
    /// The feature that the owner needs for it.
    #[must_use]
    pub fn needs(&self) -> Option<Feature> {
        match self {
            Self::NoteJoined { .. } | Self::NoteLeft { .. } => None,
            // An older owner refuses it, and its inboxes are in another order.
            Self::NoteActive { .. } => None,
            Self::NoteBlocked { .. } | Self::NoteListed { .. } => Some(Feature::People),
            Self::Write(_) => Some(Feature::Services),
            Self::Post(_) | Self::Remove { .. } => Some(Feature::Services),
            Self::Move { .. } | Self::AcceptTransfer { .. } => Some(Feature::Moves),
        }
    }
}

impl Command {
    /// The feature that the owner needs for it. An unknown kind is passed on as it came.
    #[must_use]
    pub fn needs(&self) -> Option<Feature> {
        match self {
            Self::User(command) => command.needs(),
            Self::Mesh(command) => command.needs(),
            Self::Unknown(_) => None,
        }
    }
}

impl Query {
    /// The feature that the owner needs for it.
    #[must_use]
    pub fn needs(&self) -> Option<Feature> {
        match self {
            Self::History { .. }
            | Self::Changes { .. }
            | Self::View { .. }
            | Self::Inbox { .. }
            // An older owner refuses these, and the edge does without.
            | Self::Recent { .. }
            | Self::ConversationCount
            | Self::Receipts { .. }
            | Self::Unknown(_) => None,
            Self::Entries { .. } => Some(Feature::Services),
            Self::Thread { .. } => Some(Feature::Groups),
            Self::Person { .. } | Self::People { .. } => Some(Feature::People),
        }
    }
}

impl ToOwner {
    /// The feature that the owner needs for it.
    #[must_use]
    pub fn needs(&self) -> Option<Feature> {
        match self {
            Self::Command { command, .. } => command.needs(),
            Self::Query { query, .. } => query.needs(),
            Self::Signal { .. } => Some(Feature::Signals),
            Self::Watch { .. }
            | Self::Unwatch { .. }
            | Self::Unsupported { .. }
            | Self::Unknown(_) => None,
        }
    }
}

impl FromOwner {
    /// The feature that the reader needs for it.
    #[must_use]
    pub fn needs(&self) -> Option<Feature> {
        match self {
            Self::Moved { .. } => Some(Feature::Moves),
            Self::Signal(_) => Some(Feature::Signals),
            Self::Reply { .. }
            | Self::Feed { .. }
            | Self::Lagged { .. }
            | Self::End(_)
            | Self::Unsupported { .. }
            | Self::Unknown(_) => None,
        }
    }
}

impl NodeRequest {
    /// The feature that the asked node needs for it.
    #[must_use]
    pub fn needs(&self) -> Option<Feature> {
        match self {
            Self::Handover { .. } | Self::Unknown(_) => None,
            // Only the edge that has made a ticket is asked about it.
            Self::EndSession { .. } => None,
        }
    }
}
