//! Catches a session up from history, in order and as fast as the client reads. This happens after
//! a `sync`, after an outbox overflow, and when a session joins a conversation whose feed has
//! already advanced at this edge.
//!
//! During a backfill, the session receives no live events of that conversation. A `sync` first gets
//! messages by `seq`, up to where the session was paused. Every backfill then gets changes by
//! `ver`, until [delivery](crate::delivery) has the rest buffered and the session rejoins the live
//! feed. There are no gaps and no duplicates.
//!
//! Each session has at most one backfill task, which exits when it has no work.

pub(crate) mod abandoned;
pub(crate) mod ended;
mod flights;
mod gap;
mod job;
mod listing;
pub(crate) mod own_stream;
mod page;
mod runner;
pub(crate) mod search;
mod shared_pages;
pub(crate) mod sync;

use std::sync::Arc;

use tokio_util::task::TaskTracker;

use crate::admission::Admission;
use crate::client::Session;
use crate::client::backfill_queue::BackfillRequest;
use crate::delivery::dispatcher::Dispatcher;
use crate::env::Env;
use crate::region::Region;
use crate::route::Route;
use flights::Flights;

pub(crate) struct Backfills {
    env: Arc<Env>,
    admission: Arc<Admission>,
    region: Arc<Region>,
    dispatcher: Arc<Dispatcher>,
    route: Arc<Route<Dispatcher>>,
    pages: Flights,
    running: TaskTracker,
}

impl Backfills {
    pub(crate) fn new(
        env: &Arc<Env>,
        admission: &Arc<Admission>,
        region: &Arc<Region>,
        dispatcher: &Arc<Dispatcher>,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: env.clone(),
            admission: admission.clone(),
            region: region.clone(),
            dispatcher: dispatcher.clone(),
            route: dispatcher.route.clone(),
            pages: Flights::default(),
            running: TaskTracker::new(),
        })
    }

    /// Queues a request, and starts the session's backfill task if it is not running.
    pub(crate) fn request(self: &Arc<Self>, session: &Arc<Session>, request: BackfillRequest) {
        if session.backfill.push(request) {
            let run = runner::run(self.clone(), session.clone());
            self.env.tasks.spawn_until_stop("backfill", self.running.track_future(run));
        }
    }

    /// Returns the number of sessions that are being caught up.
    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }
}

/// Returns how many pending requests a `sync` of `conversations` counts as. Each conversation may
/// produce a response of its own.
pub(crate) fn weight(conversations: usize) -> u32 {
    1 + u32::try_from(conversations / 64).unwrap_or(u32::MAX / 2)
}
