//! Finds the members who must not inherit a group, which does not know the state of their accounts.

use wire::command::{Actor, Answer, Query, Refusal, UserCommand};
use wire::{ConversationId, UserId};

use crate::problem::internal;
use crate::shared::Shared;

/// Successors are checked until this many are active: the owner who leaves, the heir, and a reserve
/// in case the heir leaves at the same time.
const ACTIVE_SUCCESSORS: usize = 3;

/// Returns the suspended and erased users who would otherwise succeed the actor as an owner.
/// The same request may remove or demote the `affected` users, so the search continues past them.
pub(super) async fn barred(
    shared: &Shared,
    actor: &Actor,
    id: ConversationId,
    affected: &[UserId],
) -> Result<Vec<UserId>, Refusal> {
    let query = Query::Successors { if_owner: true };
    let Answer::Successors(users) = shared.route.query(id, Some(actor.clone()), query).await?
    else {
        return Err(internal());
    };
    let (mut barred, mut active) = (Vec::new(), 0);
    for user in users {
        let candidate = Actor { tenant: actor.tenant.clone(), user, device: None };
        if shared.auth.is_account_active(&candidate).await? {
            active += usize::from(!affected.contains(&candidate.user));
        } else {
            barred.push(candidate.user);
        }
        if active == ACTIVE_SUCCESSORS {
            break;
        }
    }
    Ok(barred)
}

/// Prepares a ban by `app:`, which may be that of the last owner. A ban has no list of barred
/// successors, so the user is removed first if there are any.
pub(super) async fn prepare_ban(
    shared: &Shared,
    app: &Actor,
    id: ConversationId,
    user: &UserId,
) -> Result<(), Refusal> {
    let remove = vec![user.clone()];
    let barred = barred(shared, app, id, &remove).await?;
    if barred.is_empty() {
        return Ok(());
    }
    let removal = UserCommand::ChangeMembers { add: Vec::new(), remove, roles: Vec::new(), barred };
    shared.route.command(id, app.clone(), removal).await.map(drop)
}
