//! The action that each command and query requires before it is handled. A handler checks further
//! actions if they depend on its target, such as the author of a message.

use wire::change::{Authority, Setting};
use wire::command::{
    Administration, Amendment, Command, MeshCommand, MlsCommand, Permission, Query, UserCommand,
};

use super::action::Action;

impl Action {
    /// Returns `None` for a command that nodes send on their own behalf, or that is rejected anyway.
    pub(crate) fn of_command(command: &Command) -> Option<Self> {
        match command {
            Command::User(command) => Some(Self::of_user_command(command)),
            Command::Mesh(command) => Self::of_mesh_command(command),
            Command::DryRun { command, .. } => Self::of_command(command),
            Command::Unknown(_) => None,
        }
    }

    fn of_user_command(command: &UserCommand) -> Self {
        match command {
            // A user command has no tenant roles, so `auto_join` needs the audited mesh command.
            UserCommand::CreateGroup { settings, .. } | UserCommand::ChangeSettings(settings)
                if settings.iter().any(|it| matches!(it, Setting::AutoJoin(_))) =>
            {
                Self::AdministerGroups
            }
            UserCommand::CreateGroup { settings, .. }
                if settings.iter().any(Setting::belongs_to_app) =>
            {
                Self::ManageApp
            }
            UserCommand::CreateGroup { .. } => Self::CreateGroup,
            UserCommand::OpenDirect { .. } | UserCommand::PlaceDirect { .. } => Self::OpenDirect,
            UserCommand::Send(_) | UserCommand::SendAfter { .. } | UserCommand::Stream { .. } => {
                Self::Post
            }
            UserCommand::Amend { amendment, .. } => match amendment {
                Amendment::Edit(_) => Self::Edit,
                Amendment::Delete => Self::DeleteOwn,
                Amendment::React { active: true, .. } => Self::React,
                Amendment::React { active: false, .. } => Self::RemoveOwnReaction,
            },
            UserCommand::RemoveReactions { .. } => Self::RemoveReactions,
            UserCommand::Follow { .. } => Self::Read,
            UserCommand::Pin { .. } => Self::Pin,
            // Each named user requires a further action.
            UserCommand::ChangeMembers { .. } => Self::ViewDetails,
            UserCommand::ChangeSettings(settings) => Self::of_settings(settings),
            UserCommand::JoinOpen { .. } => Self::Join,
            UserCommand::Leave { .. } => Self::Leave,
            UserCommand::Restrict { .. } => Self::RestrictMembers,
            UserCommand::Invite { .. } => Self::Invite,
            // The link is looked up first, so that an invalid one does not reveal the group.
            UserCommand::Join { .. } | UserCommand::RevokeInvites { .. } => Self::UseInvite,
            UserCommand::ChangeProfile(_) | UserCommand::AdoptName(_) => Self::EditProfile,
            UserCommand::Register
            | UserCommand::SignIn
            | UserCommand::Block { .. }
            | UserCommand::Configure { .. }
            | UserCommand::ChangeThread { .. } => Self::ManageAccount,
            UserCommand::Mls(command) => Self::of_mls_command(command),
        }
    }

    fn of_settings(settings: &[Setting]) -> Self {
        if settings.iter().any(Setting::belongs_to_app) {
            Self::ChangeAppSettings
        } else if settings.iter().all(Setting::concerns_joining) {
            Self::ChangeJoinPolicy
        } else {
            Self::ChangeSettings
        }
    }

    pub(crate) fn of_mls_command(command: &MlsCommand) -> Self {
        match command {
            MlsCommand::Commit { .. }
            | MlsCommand::Join { .. }
            | MlsCommand::Unprocessable { .. }
            | MlsCommand::DeleteDevice(_)
            | MlsCommand::Reset { .. }
            | MlsCommand::Unreadable(_)
            | MlsCommand::RemoveLeaves
            | MlsCommand::FinishReplacement(_)
            | MlsCommand::SetIdentity { .. }
            | MlsCommand::RequestApproval { .. }
            | MlsCommand::GrantApproval { .. }
            | MlsCommand::RepeatDeletion(_)
            | MlsCommand::RepeatReplacement { .. }
            | MlsCommand::Publish(_)
            | MlsCommand::Unknown(_) => Self::ManageKeys,
            MlsCommand::Claim(_) => Self::LookUp,
        }
    }

    fn of_mesh_command(command: &MeshCommand) -> Option<Self> {
        match command {
            MeshCommand::Post(_) | MeshCommand::PostParts(_) => Some(Self::Post),
            MeshCommand::Remove { .. } => Some(Self::DeleteAny),
            MeshCommand::ResetText { .. } => Some(Self::Moderate),
            MeshCommand::Administer { change, authority, .. } => Some(match change {
                Administration::ChangeMembers { .. } => Self::AssignRoles,
                // A restore also repeats the application's settings.
                Administration::ChangeSettings(_) if *authority == Authority::Restore => {
                    Self::ChangeSettings
                }
                Administration::ChangeSettings(settings) => Self::of_settings(settings),
                Administration::Restrict { .. } => Self::RestrictMembers,
                Administration::RevokeInvite(_) | Administration::ResumeInvite { .. } => {
                    Self::ManagePausedInvites
                }
            }),
            // Leaving would have the same effect on the ownership.
            MeshCommand::AppointSuccessor { .. } => Some(Self::Leave),
            MeshCommand::NoteJoined { .. }
            | MeshCommand::NoteLeft { .. }
            | MeshCommand::NoteActive { .. }
            | MeshCommand::NoteConsented { .. }
            | MeshCommand::NoteMessage(_)
            | MeshCommand::NoteBlocked { .. }
            | MeshCommand::NoteListed { .. }
            | MeshCommand::NoteGroup { .. }
            | MeshCommand::CreateDefaultGroup(_)
            | MeshCommand::Write(_)
            | MeshCommand::Close
            | MeshCommand::Scrub { .. }
            | MeshCommand::Expire { .. }
            | MeshCommand::Move { .. }
            | MeshCommand::UnpinHome
            | MeshCommand::AcceptTransfer { .. }
            | MeshCommand::ExpectTransfer(_) => None,
        }
    }

    /// Returns `None` for a query whose result only nodes see, or that is rejected anyway.
    pub(crate) fn of_query(query: &Query) -> Option<Self> {
        Some(match query {
            Query::History { .. }
            | Query::Changes { .. }
            | Query::ChangesOf { .. }
            | Query::Thread { .. }
            | Query::Receipts { .. }
            | Query::Reactors { .. }
            | Query::Threads { .. }
            | Query::FollowedThreads { .. }
            | Query::Mentions { .. }
            | Query::Badges
            | Query::Membership
            | Query::Inbox { .. }
            | Query::InboxEntry { .. }
            | Query::Recent { .. }
            | Query::ConversationCount
            | Query::Leaves { .. }
            | Query::ThreadStates { .. } => Self::Read,
            Query::View { .. } | Query::Details { .. } | Query::Listing { is_admin: true } => {
                Self::ViewDetails
            }
            Query::Listing { is_admin: false } => Self::Join,
            Query::MlsGroup | Query::Handshake { .. } => Self::ManageKeys,
            Query::Restrictions { .. } => Self::RestrictMembers,
            Query::Invites => Self::ManageInvites,
            Query::InvitePreview { .. } => Self::UseInvite,
            Query::May(Permission::Post) => Self::Post,
            Query::May(Permission::ManageHooks) => Self::ManageHooks,
            Query::May(Permission::Subscribe) => Self::Subscribe,
            Query::Person { .. }
            | Query::People { .. }
            | Query::MayAdd { .. }
            | Query::DeviceKeys { .. } => Self::LookUp,
            Query::Entries { .. }
            | Query::Successors { .. }
            | Query::CountMembers { .. }
            | Query::Arrival { .. }
            | Query::Unknown(_) => return None,
        })
    }
}
