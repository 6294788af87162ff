//! The private group in which a user's devices keep backups of their encrypted history.
//!
//! Creating it does not need `create_group`, so it must never become an ordinary group. Clients
//! hide it, so an ordinary group must never become an archive either.

use wire::ErrorCode;
use wire::change::Setting;
use wire::command::{Actor, Refusal, UserCommand};
use wire::person::without_padding;

use super::forbidden;

pub(crate) const NAME: &str = "hearth:archive";

/// Returns whether a new encrypted group with these properties is an archive.
#[must_use]
pub fn is_archive(name: &str, other_members: usize, settings: &[Setting]) -> bool {
    name == NAME && other_members == 0 && settings.is_empty()
}

/// Rejects a command that would give the archive's name to an ordinary encrypted group.
pub(crate) fn check_name(command: &UserCommand) -> Result<(), Refusal> {
    let is_reserved = |name: &str| without_padding(name) == NAME;
    let renames = |setting: &Setting| matches!(setting, Setting::Name(name) if is_reserved(name));
    let takes_name = if let UserCommand::CreateGroup { name, members, settings } = command {
        is_reserved(name) && !is_archive(name, members.len(), settings)
    } else {
        matches!(command, UserCommand::ChangeSettings(settings) if settings.iter().any(renames))
    };
    if takes_name {
        let message = format!("name: {NAME} is reserved for backups of encrypted history");
        return Err(Refusal::new(ErrorCode::BadRequest, message));
    }
    Ok(())
}

/// Rejects a user's command that could share or rename their archive.
pub(crate) fn check_command(actor: &Actor, command: &UserCommand) -> Result<(), Refusal> {
    let converts = matches!(command, UserCommand::Invite { .. } | UserCommand::ChangeSettings(_))
        || matches!(command, UserCommand::ChangeMembers { add, .. } if !add.is_empty());
    if converts && !actor.is_backend() {
        return Err(forbidden("an archive of encrypted history cannot be shared or reconfigured"));
    }
    Ok(())
}
