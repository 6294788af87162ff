//! Who is known: at a tenant with `known_members_only`, only users who have shown a token once can be
//! added to a conversation. A user is known once there is a stream of their own. It is founded when
//! they first show a token, from the [session](crate::session) or the [inbox](crate::api).

use std::sync::Arc;

use futures_util::stream::{self, TryStreamExt};
use wire::command::{Actor, Answer, Query, Refusal, UserCommand};
use wire::{ErrorCode, UserId};

use crate::delivery::dispatcher::Dispatcher;
use crate::problem::internal;
use crate::route::Route;

/// Users whose homes are asked at once.
const CONCURRENT_LOOKUPS: usize = 64;

/// Makes a user known who has shown a token, where that matters. It is done again without harm.
///
/// # Errors
/// What the home answers.
pub(crate) async fn register(route: &Arc<Route<Dispatcher>>, actor: &Actor) -> Result<(), Refusal> {
    let Some(own) = route.env.world.user_stream_id(&actor.tenant, &actor.user) else {
        return Ok(());
    };
    if !is_required(route, actor) {
        return Ok(());
    }
    route.command(own, actor.clone(), UserCommand::Register).await.map(|_| ())
}

/// Whether `actor` may add these users.
///
/// # Errors
/// `not_found` for one who has never shown a token, or what their home answers.
pub(crate) async fn check(
    route: &Arc<Route<Dispatcher>>,
    actor: &Actor,
    users: &[UserId],
) -> Result<(), Refusal> {
    if !is_required(route, actor) {
        return Ok(());
    }
    let others = users.iter().filter(|user| **user != actor.user);
    stream::iter(others.map(Ok))
        .try_for_each_concurrent(CONCURRENT_LOOKUPS, |user| is_known(route, actor, user))
        .await
}

fn is_required(route: &Arc<Route<Dispatcher>>, actor: &Actor) -> bool {
    route.env.world.tenancy(&actor.tenant).is_some_and(|tenancy| tenancy.known_members_only)
}

async fn is_known(
    route: &Arc<Route<Dispatcher>>,
    actor: &Actor,
    user: &UserId,
) -> Result<(), Refusal> {
    let Some(own) = route.env.world.user_stream_id(&actor.tenant, user) else { return Ok(()) };
    // The edge asks for itself: a stream is read by its user only.
    match route.query(own, None, Query::View { members_after: None }).await? {
        Answer::View { view, .. } if view.head_ver > 0 => Ok(()),
        Answer::View { .. } => {
            let message = format!("{user} has never connected, and cannot be added before that");
            Err(Refusal::new(ErrorCode::NotFound, message))
        }
        _ => Err(internal()),
    }
}
