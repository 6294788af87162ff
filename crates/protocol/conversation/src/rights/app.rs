//! The differences between `app:`, a tenant's backend, and an owner.

use wire::command::{Actor, Refusal};
use wire::{ErrorCode, UserId};

use super::{Action, Standing, check, forbidden};

/// The actions that need a device in the MLS group, if the conversation is encrypted.
const NEED_KEYS: [Action; 11] = [
    Action::Read,
    Action::ListReactors,
    Action::ManageKeys,
    Action::Post,
    Action::Edit,
    Action::Pin,
    Action::MentionAll,
    Action::Type,
    Action::React,
    Action::RemoveOwnReaction,
    Action::Subscribe,
];

/// Checks [`Action::ManageApp`].
///
/// # Errors
/// Returns `forbidden`.
pub fn check_app(actor: &Actor) -> Result<(), Refusal> {
    check(&Standing { is_app: actor.is_app(), ..Standing::default() }, Action::ManageApp)
}

/// Checks that a user can be a member, or the target of a block, a ban or a mute.
pub(crate) fn check_not_app(user: &UserId) -> Result<(), Refusal> {
    if user.has_app_prefix() { Err(not_a_user()) } else { Ok(()) }
}

/// Rejects what an owner can do and the backend cannot.
pub(super) fn check_limits(standing: &Standing, action: Action) -> Result<(), Refusal> {
    if !standing.is_app {
        return Ok(());
    }
    if [Action::Leave, Action::LowerOwnRole].contains(&action) {
        return Err(not_a_user());
    }
    if standing.policy.is_encrypted && NEED_KEYS.contains(&action) {
        return Err(forbidden("app: cannot read or post in an encrypted conversation"));
    }
    Ok(())
}

fn not_a_user() -> Refusal {
    let message = "app: is the application's backend, and cannot be a member or be restricted";
    Refusal::new(ErrorCode::BadRequest, message)
}
