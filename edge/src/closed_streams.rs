//! Rejects the HTTP requests of erased users while no live node provides their list, by checking
//! whether the user's own stream is closed. Sessions read that stream anyway.
//!
//! The check fails open, so that the loss of a user's home does not lock them out.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use wire::command::{Actor, Query, Refusal};
use wire::{ErrorCode, Subject};

use crate::auth::erased::ErasedUsers;
use crate::delivery::dispatcher::Dispatcher;
use crate::problem;
use crate::route::Route;

/// Maximum delay of a user's first request. A later response still applies to later requests.
const FIRST_CHECK_WAIT: Duration = Duration::from_secs(1);
/// Nobody is erased while the service is down, so further checks are rare and delay no request.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Beyond this number, the least recently active user is checked like a new one.
const USERS_MAX: NonZeroUsize = NonZeroUsize::new(100_000).expect("the value is non-zero");

pub(crate) struct ClosedStreams {
    route: Arc<Route<Dispatcher>>,
    erased: Arc<ErasedUsers>,
    checked_at: Mutex<LruCache<Subject, Instant>>,
}

impl ClosedStreams {
    pub(crate) fn new(route: Arc<Route<Dispatcher>>, erased: Arc<ErasedUsers>) -> Self {
        Self { route, erased, checked_at: Mutex::new(LruCache::sparse(USERS_MAX)) }
    }

    /// # Errors
    /// `erased` if the tenant's list is not loaded and the user's stream is closed.
    pub(crate) async fn check(&self, actor: &Actor) -> Result<(), Refusal> {
        let Actor { tenant, user, .. } = actor;
        if self.erased.is_loaded(tenant) {
            return Ok(());
        }
        let subject = Subject::of(tenant, user);
        let previous = self.checked_at.lock().get(&subject).copied();
        if previous.is_some_and(|at| at.elapsed() < RECHECK_INTERVAL) {
            return Ok(());
        }
        let query = query_stream(self.route.clone(), self.erased.clone(), actor.clone());
        let task = self.route.env.tasks.spawn_until_stop("closed stream", query);
        if previous.is_none() {
            _ = timeout(FIRST_CHECK_WAIT, task).await;
        }
        self.checked_at.lock().put(subject, Instant::now());
        if self.erased.contains(tenant, user) { Err(problem::erased()) } else { Ok(()) }
    }
}

async fn query_stream(route: Arc<Route<Dispatcher>>, erased: Arc<ErasedUsers>, actor: Actor) {
    let Some(stream) = route.env.world.user_stream_id(&actor.tenant, &actor.user) else { return };
    let answer = route.query(stream, Some(actor.clone()), Query::ConversationCount).await;
    if answer.is_err_and(|refusal| refusal.code == ErrorCode::Erased) {
        erased.insert(&actor.tenant, &actor.user);
    }
}
