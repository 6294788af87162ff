//! The private group in which a user's devices keep backups of their encrypted history.
//!
//! Creating it does not need `create_group`, so it must never become an ordinary group.

use wire::change::Setting;
use wire::command::{Actor, Refusal, UserCommand};

use super::forbidden;

pub(crate) const NAME: &str = "hearth:archive";

/// Returns whether a new encrypted group with these properties is an archive.
#[must_use]
pub fn is_archive(name: &str, other_members: usize, settings: &[Setting]) -> bool {
    name == NAME && other_members == 0 && settings.is_empty()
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
