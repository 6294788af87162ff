//! Reads a profile for a service that shows it to another user.

use boxed_async::boxed_async;
use conversation::{consent, people};
use smol_str::SmolStr;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::person::Profile;
use wire::presence::Privacy;
use wire::{ErrorCode, TenantId, UserId};

use crate::context::ServiceContext;

/// Returns the profile of `user`, or an empty one if `actor` with these tenant roles may not
/// see it.
///
/// # Errors
/// Same as [`ServiceContext::query`].
#[boxed_async]
pub async fn read(
    context: &ServiceContext,
    actor: &Actor,
    roles: &[SmolStr],
    user: &UserId,
) -> Result<Profile, Refusal> {
    let privacy = read_privacy(context, &actor.tenant, user).await?;
    if consent::sees_all_profiles(context.world.shows_directory(actor), roles) {
        return Ok(privacy.profile);
    }
    let own = read_privacy(context, &actor.tenant, &actor.user).await?;
    let is_visible = consent::sees_profile((user, &privacy), (&actor.user, &own));
    Ok(if is_visible { privacy.profile } else { Profile::default() })
}

async fn read_privacy(
    context: &ServiceContext,
    tenant: &TenantId,
    user: &UserId,
) -> Result<Privacy, Refusal> {
    let failed = || Refusal::new(ErrorCode::Internal, "failed to read a profile");
    let stream = context.world.user_stream_id(tenant, user).ok_or_else(failed)?;
    let actor = Actor { tenant: tenant.clone(), user: user.clone(), device: None };
    let answer = context.query(stream, Some(actor), Query::Person { user: user.clone() }).await?;
    let Answer::Person(person) = answer else { return Err(failed()) };
    Ok(people::privacy(&person.profile, person.private.as_ref().ok_or_else(failed)?))
}
