//! The checks of every route that names another user. The rules are in [`conversation::naming`].

use std::collections::BTreeSet;
use std::time::Duration;

use conversation::consent;
use conversation::naming::{Population, Verdict, is_hook, is_plausible};
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use tokio::time::{sleep, timeout};
use wire::UserId;
use wire::command::{Actor, Answer, NamedUser, Query, Refusal};
use wire::users_may::Ability;

use crate::admission::pacing::Paced;
use crate::extract::User;
use crate::mutants;
use crate::problem::internal;
use crate::route::unavailable;
use crate::shared::Shared;

const CONCURRENT_LOOKUPS: usize = 256;
/// A loss of access waits no longer than this for the stream of its user.
const EXISTENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before each search for a common conversation, which reaches the streams asynchronously.
const SEARCH_DELAYS_MS: [u64; 3] = [0, 250, 1_500];

/// Checks that `actor` may add these users to a group.
pub(super) async fn check_members(
    shared: &Shared,
    actor: &Actor,
    users: &[UserId],
) -> Result<(), Refusal> {
    // The simulator plays an edge that has not learned of an erasure yet.
    if mutants::is_active("members-unchecked") {
        return Ok(());
    }
    let others = users.iter().filter(|user| **user != actor.user);
    stream::iter(others.map(Ok))
        .try_for_each_concurrent(CONCURRENT_LOOKUPS, |user| async move {
            shared.admission.pace(actor, Paced::Members, 1).await;
            // Nobody can block the backend.
            verdict(shared, actor, user, !actor.is_app()).await?.check_reachable(user)
        })
        .await
}

/// Checks that a ban, a block or a sign-out of this id would apply to somebody.
pub(super) async fn check_exists(
    shared: &Shared,
    actor: &Actor,
    user: &UserId,
) -> Result<(), Refusal> {
    if population(shared, actor) != Population::Accounts || is_hook(user) {
        return Ok(());
    }
    let verdict = timeout(EXISTENCE_TIMEOUT, verdict(shared, actor, user, false)).await;
    match verdict.unwrap_or_else(|_| Err(unavailable())) {
        Err(_) if is_plausible(user) => Ok(()),
        verdict => verdict?.check_exists(user),
    }
}

/// Checks that each id to remove from a group could be a member. An id that is no account can be one,
/// if it was added while the tenant had an identity provider.
pub(super) async fn check_removable(
    shared: &Shared,
    actor: &Actor,
    users: &[UserId],
) -> Result<(), Refusal> {
    stream::iter(users.iter().map(Ok))
        .try_for_each_concurrent(CONCURRENT_LOOKUPS, |user| async move {
            let Err(refusal) = check_exists(shared, actor, user).await else { return Ok(()) };
            if ask(shared, actor, user).await? == NamedUser::Absent { Err(refusal) } else { Ok(()) }
        })
        .await
}

/// Returns the users whom the claimer may message or add, apart from blocks. The stream that stores
/// the key packages checks those.
pub(super) async fn claimable(
    shared: &Shared,
    claimer: &User,
    mut users: BTreeSet<UserId>,
) -> Result<BTreeSet<UserId>, Refusal> {
    let actor = &claimer.actor;
    users.retain(|user| listed(shared, actor, user).is_none());
    let abilities = shared.env.world.users_may(actor);
    let adding = [Ability::CreateDirect, Ability::CreateGroup, Ability::Invite];
    if adding.into_iter().any(|it| abilities.contains(it))
        || super::administration::administers(claimer)
    {
        return Ok(users);
    }
    let mut strangers = users.clone();
    strangers.remove(&actor.user);
    for delay_ms in SEARCH_DELAYS_MS {
        if !strangers.is_empty() {
            sleep(Duration::from_millis(delay_ms)).await;
            strangers = without_common_conversation(shared, actor, strangers).await?;
        }
    }
    Ok(&users - &strangers)
}

async fn without_common_conversation(
    shared: &Shared,
    actor: &Actor,
    users: BTreeSet<UserId>,
) -> Result<BTreeSet<UserId>, Refusal> {
    let own = &shared.presences.read_privacy(&(actor.tenant.clone(), actor.user.clone())).await?;
    let if_stranger = |user: UserId| async move {
        shared.admission.pace(actor, Paced::Members, 1).await;
        let key = (actor.tenant.clone(), user);
        let other = shared.presences.read_privacy(&key).await?;
        Ok::<_, Refusal>((!consent::have_common_conversation(&other, own)).then_some(key.1))
    };
    let lookups = stream::iter(users).map(if_stranger).buffer_unordered(CONCURRENT_LOOKUPS);
    let found: Vec<Option<UserId>> = lookups.try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

/// Queries the user's stream only if the tenant restricts its ids, or if `needs_blocks` is set.
pub(super) async fn verdict(
    shared: &Shared,
    actor: &Actor,
    user: &UserId,
    needs_blocks: bool,
) -> Result<Verdict, Refusal> {
    if let Some(verdict) = listed(shared, actor, user) {
        return Ok(verdict);
    }
    let population = population(shared, actor);
    // The home rejects these as bad requests.
    let is_invalid = *user == actor.user || (user.is_reserved() && !user.is_bot());
    if is_invalid || (population == Population::AnyId && !needs_blocks) {
        return Ok(Verdict::Allowed);
    }
    Ok(Verdict::new(ask(shared, actor, user).await?, population))
}

/// Returns what the stream of `user` records about them and `actor`.
pub(super) async fn ask(
    shared: &Shared,
    actor: &Actor,
    user: &UserId,
) -> Result<NamedUser, Refusal> {
    let stream = shared.env.world.user_stream_id(&actor.tenant, user).ok_or_else(internal)?;
    let query = Query::MayAdd { user: user.clone() };
    let Answer::Named(named) = shared.route.query(stream, Some(actor.clone()), query).await? else {
        return Err(internal());
    };
    Ok(named)
}

/// Looks a user up in the lists that the actor's request has loaded.
fn listed(shared: &Shared, actor: &Actor, user: &UserId) -> Option<Verdict> {
    if shared.auth.erased.rejects_user(&actor.tenant, user) {
        return Some(Verdict::Erased);
    }
    shared.auth.deactivated.contains(&actor.tenant, user).then_some(Verdict::Deactivated)
}

fn population(shared: &Shared, Actor { tenant, .. }: &Actor) -> Population {
    let world = &shared.env.world;
    if world.has_only_accounts(tenant) && !shared.auth.verifier().has_dev_key() {
        Population::Accounts
    } else if world.tenancy(tenant).is_some_and(|it| it.known_members_only) {
        Population::KnownMembers
    } else {
        Population::AnyId
    }
}
