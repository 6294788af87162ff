//! With the tenant setting `known_members_only`, a user can be added to a conversation once their own
//! stream exists. Their first [session](crate::session) or inbox request creates it before it responds.

use std::sync::Arc;

use wire::command::{Actor, Refusal, UserCommand};

use crate::delivery::dispatcher::Dispatcher;
use crate::route::Route;

/// Registers an authenticated user if the tenant requires it. Idempotent.
///
/// # Errors
/// The error from the user's home.
pub(crate) async fn register(route: &Arc<Route<Dispatcher>>, actor: &Actor) -> Result<(), Refusal> {
    let Some(user_stream) = route.env.world.user_stream_id(&actor.tenant, &actor.user) else {
        return Ok(());
    };
    let tenancy = route.env.world.tenancy(&actor.tenant);
    if !tenancy.is_some_and(|it| it.known_members_only) || actor.is_backend() {
        return Ok(());
    }
    route.command(user_stream, actor.clone(), UserCommand::Register).await.map(|_| ())
}
