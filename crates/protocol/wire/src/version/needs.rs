//! The feature that each frame requires of its receiver. Add every new kind of frame here.

use super::Feature;
use crate::change::HistoryVisibility;
use crate::command::{Amendment, Command, Edit, MeshCommand, Query, UserCommand};
use crate::stream::{FromOwner, NodeRequest, ToOwner};

impl UserCommand {
    /// Returns the feature that the owner must support.
    #[must_use]
    pub fn needs(&self) -> Option<Feature> {
        match self {
            Self::Mls(_) => Some(Feature::Mls),
            // An older owner would not check the epoch.
            Self::Send(draft)
            | Self::Amend { amendment: Amendment::Edit(Edit { draft, .. }), .. }
                if draft.body.ciphertext().is_some() =>
            {
                Some(Feature::Mls)
            }
            // An older owner would keep the attachments of a deleted message.
            Self::Send(draft) if !draft.attachments.is_empty() => Some(Feature::Services),
            Self::CreateGroup { .. }
            | Self::OpenDirect { .. }
            | Self::Send(_)
            | Self::ChangeMembers { .. } => None,
            // An older owner rejects it, and registration is retried with the user's next session.
            Self::Register => None,
            // An older owner would clear the fields that the edit omits.
            Self::Amend { amendment: Amendment::Edit(edit), .. }
                if edit.keeps_mentions || edit.keeps_meta =>
            {
                Some(Feature::Safety)
            }
            Self::Amend { .. } => Some(Feature::Amendments),
            Self::Restrict { .. } | Self::RemoveReactions { .. } => Some(Feature::Safety),
            Self::ChangeSettings(settings) if HistoryVisibility::find(settings).is_some() => {
                Some(Feature::Safety)
            }
            Self::ChangeSettings(_)
            | Self::Leave
            | Self::Pin { .. }
            | Self::Invite { .. }
            | Self::Join { .. }
            | Self::RevokeInvites { .. } => Some(Feature::Groups),
            // An older owner would ignore these settings.
            Self::ChangeProfile(change) if change.show_presence.is_some() => Some(Feature::Safety),
            Self::Configure { change, .. } if change.marked_unread.is_some() => {
                Some(Feature::Safety)
            }
            Self::ChangeProfile(_) | Self::Block { .. } | Self::Configure { .. } => {
                Some(Feature::People)
            }
        }
    }
}

impl MeshCommand {
    /// Returns the feature that the owner must support.
    #[must_use]
    pub fn needs(&self) -> Option<Feature> {
        match self {
            Self::NoteJoined { .. } | Self::NoteLeft { .. } => None,
            // An older owner rejects it, which only affects the order of its inboxes.
            Self::NoteActive { .. } => None,
            Self::NoteBlocked { .. } | Self::NoteListed { .. } => Some(Feature::People),
            Self::Write(_) => Some(Feature::Services),
            Self::Post(_) | Self::Remove { .. } => Some(Feature::Services),
            Self::Close | Self::Scrub { .. } | Self::Expire { .. } => Some(Feature::Compliance),
            Self::Move { .. } | Self::AcceptTransfer { .. } => Some(Feature::Moves),
            Self::ExpectTransfer(_) => Some(Feature::FastMoves),
        }
    }
}

impl Command {
    /// Returns the feature that the owner must support. An unknown kind is forwarded unchanged.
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
    /// Returns the feature that the owner must support.
    #[must_use]
    pub fn needs(&self) -> Option<Feature> {
        match self {
            Self::History { .. }
            | Self::Changes { .. }
            | Self::View { .. }
            | Self::Inbox { .. }
            // An older owner rejects these, and the edge falls back.
            | Self::Recent { .. }
            | Self::ConversationCount
            | Self::Leaves { .. }
            | Self::MayAdd { .. }
            | Self::Receipts { .. }
            | Self::Unknown(_) => None,
            Self::Entries { .. } => Some(Feature::Services),
            Self::MlsGroup | Self::Handshake { .. } | Self::DeviceKeys { .. } => Some(Feature::Mls),
            Self::Thread { .. } => Some(Feature::Groups),
            Self::Restrictions { .. } | Self::Invites | Self::MayPost | Self::Membership | Self::InvitePreview { .. } | Self::Reactors { .. } => Some(Feature::Safety),
            Self::Person { .. } | Self::People { .. } => Some(Feature::People),
        }
    }
}

impl ToOwner {
    /// Returns the feature that the owner must support.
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
    /// Returns the feature that the receiver must support.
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
    /// Returns the feature that the receiver must support.
    #[must_use]
    pub fn needs(&self) -> Option<Feature> {
        match self {
            Self::Handover { .. } | Self::Unknown(_) => None,
            // Only sent to the edge that issued the ticket.
            Self::EndSession { .. } => None,
            // An older edge rejects it, and its users count as offline.
            Self::IdleTime { .. } => None,
            Self::RemoveDevice { .. } => Some(Feature::Safety),
            Self::PurgeCaches { .. } => Some(Feature::Compliance),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClientMsgId;
    use crate::command::{Draft, Edit};
    use crate::person::ConversationSettingsChange;

    #[test]
    fn fields_that_an_older_owner_would_ignore_need_the_safety_feature() {
        let edit = |(keeps_mentions, keeps_meta)| {
            let client_msg_id = ClientMsgId::new("e").unwrap();
            let draft = Draft::text(client_msg_id.clone(), "x");
            let amendment = Amendment::Edit(Edit { draft, keeps_mentions, keeps_meta });
            UserCommand::Amend { client_msg_id, seq: 1, amendment }.needs().unwrap()
        };
        let needed = [(false, false), (true, false), (false, true)].map(edit);
        assert_eq!(needed, [Feature::Amendments, Feature::Safety, Feature::Safety]);

        let configure = |marked_unread| {
            let conversation = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap();
            let change = ConversationSettingsChange { marked_unread, ..Default::default() };
            UserCommand::Configure { conversation, change }.needs().unwrap()
        };
        assert_eq!([None, Some(true)].map(configure), [Feature::People, Feature::Safety]);
    }
}
