//! The tenant setting `users_may`, which narrows what [`check`](super::check) allows.
//!
//! It applies where a client's request enters the mesh. Services send the same commands in a user's
//! name, for example to repeat them after a restore, and are not restricted.

use wire::UserId;
use wire::change::{JoinPolicy, Setting};
use wire::command::{Amendment, Refusal, UserCommand};
use wire::users_may::{Ability, UsersMay};

use super::archive::is_archive;
use super::forbidden;

/// Checks that an ability is listed.
///
/// # Errors
/// Returns `forbidden`.
pub fn check(listed: UsersMay, ability: Ability) -> Result<(), Refusal> {
    if listed.contains(ability) {
        return Ok(());
    }
    let name = ability.name();
    Err(forbidden(format!("this application does not allow that: users_may lacks {name}")))
}

/// Checks every ability that a command of `user` needs.
///
/// # Errors
/// Returns `forbidden`.
pub fn check_command(
    listed: UsersMay,
    user: &UserId,
    command: &UserCommand,
) -> Result<(), Refusal> {
    let check_if = |applies, ability| if applies { check(listed, ability) } else { Ok(()) };
    let opens = |settings: &[Setting]| settings.contains(&Setting::JoinPolicy(JoinPolicy::Open));
    match command {
        UserCommand::OpenDirect { .. } => check(listed, Ability::CreateDirect),
        UserCommand::PlaceDirect { shard, .. } => check_if(shard.is_some(), Ability::CreateDirect),
        UserCommand::CreateGroup { name, members, settings, .. } => {
            // The edge checks that an archive is encrypted when it chooses the id.
            check_if(!is_archive(name, members.len(), settings), Ability::CreateGroup)?;
            check_if(opens(settings), Ability::Invite)
        }
        UserCommand::ChangeSettings(settings) => check_if(opens(settings), Ability::Invite),
        UserCommand::Invite { .. } => check(listed, Ability::Invite),
        UserCommand::ChangeMembers { add, remove, .. } => {
            check_if(!add.is_empty(), Ability::Invite)?;
            check_if(remove.contains(user), Ability::Leave)
        }
        UserCommand::Leave { .. } => check(listed, Ability::Leave),
        UserCommand::Amend { amendment, .. } => match amendment {
            Amendment::Edit(_) => check(listed, Ability::Edit),
            Amendment::Delete => check(listed, Ability::Delete),
            Amendment::React { .. } => Ok(()),
        },
        UserCommand::ChangeProfile(change) => {
            let fields = [&change.display_name, &change.avatar_media_id, &change.status_text];
            check_if(fields.iter().any(|field| field.is_some()), Ability::EditProfile)
        }
        UserCommand::JoinOpen { is_automatic } => check_if(!is_automatic, Ability::Lookup),
        UserCommand::Send(_)
        | UserCommand::SendAfter { .. }
        | UserCommand::Register
        | UserCommand::SignIn
        | UserCommand::AdoptName(_)
        | UserCommand::Pin { .. }
        | UserCommand::Join { .. }
        | UserCommand::RevokeInvites { .. }
        | UserCommand::Restrict { .. }
        | UserCommand::RemoveReactions { .. }
        | UserCommand::Block { .. }
        | UserCommand::Mls(_)
        | UserCommand::Follow { .. }
        | UserCommand::Stream { .. }
        | UserCommand::ChangeThread { .. }
        | UserCommand::Configure { .. } => Ok(()),
    }
}
