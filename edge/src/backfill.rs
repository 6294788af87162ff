//! Brings a session to where a conversation is, from history, in order and at the client's pace:
//! after a `sync`, after its outbox was full, and when it joins a conversation that others here
//! were served beyond.
//!
//! While that lasts, the session is off the live events of that conversation. Two steps: messages
//! by `seq`, up to where the session was paused (only for a `sync`); then changes by `ver`, until
//! what is missing is at hand in the [delivery](crate::delivery), where it rejoins. So there is
//! neither a hole nor a double.
//!
//! One task per session, and only while there is something to do.

mod flights;
mod gap;
mod job;
mod page;
mod runner;
mod shared_pages;
mod sync;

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

/// How many other frames a `sync` of so many conversations weighs, among those of a session that
/// are not answered: each of them may become an answer of its own.
pub(crate) fn weight(conversations: usize) -> u32 {
    1 + u32::try_from(conversations / 64).unwrap_or(u32::MAX / 2)
}
