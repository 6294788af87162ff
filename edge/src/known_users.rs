//! Checks whether users can be added to a conversation, by querying their own streams.
//!
//! A user cannot be added by someone whom they have blocked. With the tenant setting
//! `known_members_only`, they must also have authenticated at least once. A user is known once their
//! own stream exists. It is created on their first [session](crate::session) or inbox request.

use std::sync::Arc;

use futures_util::stream::{self, TryStreamExt};
use wire::command::{Actor, Answer, Query, Refusal, UserCommand};
use wire::{ErrorCode, UserId};

use crate::admission::Admission;
use crate::admission::pacing::Paced;
use crate::delivery::dispatcher::Dispatcher;
use crate::problem::internal;
use crate::route::Route;

const CONCURRENT_LOOKUPS: usize = 256;

/// Registers an authenticated user if the tenant requires it. Idempotent.
///
/// # Errors
/// The error from the user's home.
pub(crate) async fn register(route: &Arc<Route<Dispatcher>>, actor: &Actor) -> Result<(), Refusal> {
    let Some(user_stream) = route.env.world.user_stream_id(&actor.tenant, &actor.user) else {
        return Ok(());
    };
    if !is_required(route, actor) || actor.is_backend() {
        return Ok(());
    }
    route.command(user_stream, actor.clone(), UserCommand::Register).await.map(|_| ())
}

/// Checks that `actor` may add these users.
///
/// # Errors
/// `blocked` if a user has blocked the actor, `not_found` if a user has never authenticated, or the
/// error from that user's home.
pub(crate) async fn check(
    admission: &Admission,
    route: &Arc<Route<Dispatcher>>,
    actor: &Actor,
    users: &[UserId],
) -> Result<(), Refusal> {
    let others = users.iter().filter(|user| **user != actor.user);
    stream::iter(others.map(Ok))
        .try_for_each_concurrent(CONCURRENT_LOOKUPS, |user| async move {
            admission.pace(actor, Paced::Members, 1).await;
            check_user(route, actor, user).await
        })
        .await
}

async fn check_user(
    route: &Arc<Route<Dispatcher>>,
    actor: &Actor,
    user: &UserId,
) -> Result<(), Refusal> {
    let Some(user_stream) = route.env.world.user_stream_id(&actor.tenant, user) else {
        return Ok(());
    };
    // Nobody can block the backend.
    if !actor.is_app() {
        let may_add = Query::MayAdd { user: user.clone() };
        route.query(user_stream, Some(actor.clone()), may_add).await?;
    }
    check_known(route, actor, user).await
}

fn is_required(route: &Arc<Route<Dispatcher>>, actor: &Actor) -> bool {
    route.env.world.tenancy(&actor.tenant).is_some_and(|tenancy| tenancy.known_members_only)
}

/// Checks the tenant setting `known_members_only` for one user.
///
/// # Errors
/// `not_found` if the user has never authenticated, or the error from that user's home.
pub(crate) async fn check_known(
    route: &Arc<Route<Dispatcher>>,
    actor: &Actor,
    user: &UserId,
) -> Result<(), Refusal> {
    let Some(user_stream) = route.env.world.user_stream_id(&actor.tenant, user) else {
        return Ok(());
    };
    if !is_required(route, actor) || *user == actor.user || user.has_app_prefix() {
        return Ok(());
    }
    // Query on the edge's own behalf, because users can only read their own stream.
    match route.query(user_stream, None, Query::View { members_after: None }).await? {
        Answer::View { view, .. } if view.head_ver > 0 => Ok(()),
        Answer::View { .. } => {
            let message = format!("{user} has never connected and cannot be added yet");
            Err(Refusal::new(ErrorCode::NotFound, message))
        }
        _ => Err(internal()),
    }
}
