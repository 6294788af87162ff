//! Keeps a tenant's deny lists current: its erased users, suspended users and revoked tokens.
//!
//! The first request of a tenant starts a task that polls the list, and fails closed: it waits for
//! the list, or is rejected. Later requests use the copy in memory, which stays in effect during an
//! outage. The task ends when the tenant has been idle for a whole round.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use boxed_async::boxed_async;
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use wire::command::Refusal;
use wire::service::PolledList;
use wire::{ErrorCode, TenantId};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The interval while requests are waiting for the list.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a request waits for the list.
const REQUEST_WAIT: Duration = Duration::from_secs(10);
/// Short enough for a waiting request to outlast a call to a node that has just failed.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// Each round starts with an unconditional poll, because a writer may have crashed before it
/// updated the list's version.
const ROUND: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Status {
    /// No task polls the list.
    #[default]
    Idle,
    /// No poll has succeeded yet. Requests wait.
    Loading,
    /// The store was restored from a backup, and the list is being applied to it. Requests wait.
    Restoring,
    /// No live node runs the list's service, so the list was read from the store.
    Stored,
    Current,
}

impl Status {
    fn is_withheld(self) -> bool {
        matches!(self, Self::Loading | Self::Restoring)
    }
}

/// Reads one list of one tenant.
#[boxed_async]
pub(super) trait Source: Send + Sync {
    /// Updates the copy, and returns its new status. [`Status::Idle`] stops the polls.
    async fn poll(&mut self, status: Status, starts_round: bool) -> Result<Status, Refusal>;

    /// Returns whether the list's service has started, and so replaces a [`Status::Stored`] copy.
    fn has_service(&self) -> bool {
        false
    }

    /// Frees the copy of an idle tenant.
    fn clear(&self) {}
}

/// The facts about a tenant that all of its lists need.
#[boxed_async]
pub(super) trait Activity: Send + Sync {
    /// Waits until `due`, or until the list is first written. Returns false if it is still empty.
    async fn wait(&self, list: PolledList, due: Instant) -> bool;

    fn has_sessions(&self) -> bool;
}

/// The status of one list of one tenant.
#[derive(Default)]
pub(super) struct Follower {
    status: watch::Sender<Status>,
    /// Whether a request has used the list in this round.
    is_used: AtomicBool,
}

impl Follower {
    pub(super) fn status(&self) -> Status {
        *self.status.borrow()
    }

    /// Keeps the list from being cleared for a round, and returns its status.
    pub(super) fn touch(&self) -> Status {
        // Stored before the status is read, so either `stop_if_unused` sees it or this sees `Idle`.
        self.is_used.store(true, Ordering::SeqCst);
        self.status()
    }

    /// Returns true if no task polls the list. The caller must then spawn [`Self::run`].
    pub(super) fn claim(&self) -> bool {
        self.touch() == Status::Idle
            && self.status.send_if_modified(|status| {
                let is_idle = *status == Status::Idle;
                if is_idle {
                    *status = Status::Loading;
                }
                is_idle
            })
    }

    pub(super) fn mark_restoring(&self) {
        self.status.send_replace(Status::Restoring);
    }

    /// Waits until the list is in effect, or until a poll has made `is_decided` true.
    ///
    /// # Errors
    /// `home_unavailable` after [`REQUEST_WAIT`].
    pub(super) async fn loaded(
        &self,
        list: PolledList,
        is_decided: impl Fn() -> bool,
    ) -> Result<(), Refusal> {
        if !self.status().is_withheld() {
            return Ok(());
        }
        let mut status = self.status.subscribe();
        let loaded = async { _ = status.wait_for(|it| !it.is_withheld() || is_decided()).await };
        Box::pin(timeout(REQUEST_WAIT, loaded)).await.map_err(|_| unavailable(list))
    }

    /// Polls until the tenant is idle.
    pub(super) async fn run(
        &self,
        list: PolledList,
        source: &mut dyn Source,
        tenant: &dyn Activity,
    ) {
        loop {
            let round_end = Instant::now() + ROUND;
            let mut starts_round = true;
            let mut is_needed = true;
            while Instant::now() < round_end {
                let started = Instant::now();
                if self.status() == Status::Stored && source.has_service() {
                    // Only the service can detect a restore.
                    self.status.send_replace(Status::Loading);
                    is_needed = true;
                }
                if is_needed {
                    match source.poll(self.status(), starts_round).await {
                        Ok(status) => {
                            self.status.send_replace(status);
                            if status == Status::Idle {
                                return;
                            }
                        }
                        Err(refusal) => report(list, &refusal),
                    }
                }
                starts_round = false;
                is_needed = match self.status() {
                    Status::Current => tenant.wait(list, started + POLL_INTERVAL).await,
                    Status::Stored => tenant.wait(list, Instant::now() + RETRY_INTERVAL).await,
                    Status::Idle | Status::Loading | Status::Restoring => {
                        sleep(RETRY_INTERVAL).await;
                        true
                    }
                };
            }
            if !tenant.has_sessions() && self.stop_if_unused(source) {
                return;
            }
        }
    }

    fn stop_if_unused(&self, source: &dyn Source) -> bool {
        // Under the status's lock, so that no request finds the list loaded but cleared.
        self.status.send_if_modified(|status| {
            let is_unused = !self.is_used.swap(false, Ordering::SeqCst);
            if is_unused {
                source.clear();
                *status = Status::Idle;
            }
            is_unused
        })
    }
}

pub(super) fn unavailable(list: PolledList) -> Refusal {
    let message = match list {
        PolledList::Erasures => "the tenant's erasures are being loaded or applied; retry later",
        PolledList::Suspensions => "the tenant's suspensions are being loaded; retry later",
        PolledList::Revocations => "the tenant's revoked tokens are being loaded; retry later",
    };
    Refusal::new(ErrorCode::HomeUnavailable, message)
}

/// Counts and logs a failed poll.
pub(super) fn report(list: PolledList, refusal: &Refusal) {
    let failures = match list {
        PolledList::Erasures => metrics::counter!("hearth_edge_erasure_poll_failures_total"),
        PolledList::Suspensions => metrics::counter!("hearth_edge_suspension_poll_failures_total"),
        PolledList::Revocations => metrics::counter!("hearth_edge_revocation_poll_failures_total"),
    };
    failures.increment(1);
    tracing::debug!(?list, code = %refusal.code, "failed to poll a deny list");
}

/// One list for each tenant. Only tenants of the world file get an entry, so none is removed.
#[derive(Default)]
pub(super) struct ByTenant<T>(RwLock<HashMap<TenantId, Arc<T>>>);

impl<T: Default> ByTenant<T> {
    pub(super) fn read(&self) -> RwLockReadGuard<'_, HashMap<TenantId, Arc<T>>> {
        self.0.read()
    }

    pub(super) fn get(&self, tenant: &TenantId) -> Option<Arc<T>> {
        self.0.read().get(tenant).cloned()
    }

    pub(super) fn get_or_insert(&self, tenant: &TenantId) -> Arc<T> {
        self.get(tenant)
            .unwrap_or_else(|| self.0.write().entry(tenant.clone()).or_default().clone())
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tokio::time::sleep_until;

    use super::*;

    const LIST: PolledList = PolledList::Erasures;

    /// A tenant without sessions, whose list has the given status, or is unreachable.
    #[derive(Clone, Default)]
    struct Remote {
        response: Arc<Mutex<Option<Status>>>,
        is_cleared: Arc<AtomicBool>,
    }

    #[boxed_async]
    impl Source for Remote {
        async fn poll(&mut self, _: Status, _: bool) -> Result<Status, Refusal> {
            self.response.lock().ok_or_else(|| unavailable(LIST))
        }

        fn clear(&self) {
            self.is_cleared.store(true, Ordering::SeqCst);
        }
    }

    #[boxed_async]
    impl Activity for Remote {
        async fn wait(&self, _: PolledList, due: Instant) -> bool {
            sleep_until(due).await;
            true
        }

        fn has_sessions(&self) -> bool {
            false
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_fails_closed_until_it_is_loaded_survives_outages_and_waits_for_a_restore() {
        let follower = Follower::default();
        let remote = Remote::default();
        let mut source = remote.clone();
        assert!(follower.claim() && !follower.claim());
        let requests = async {
            for (response, is_served) in [
                (None, false),
                (Some(Status::Current), true),
                (None, true),
                (Some(Status::Restoring), false),
                (None, false),
                (Some(Status::Stored), true),
            ] {
                *remote.response.lock() = response;
                sleep(2 * POLL_INTERVAL).await;
                let result = follower.loaded(LIST, || false).await;
                assert_eq!(result.is_ok(), is_served, "{response:?}");
            }
            sleep(ROUND).await;
            assert!(!remote.is_cleared.load(Ordering::SeqCst), "it was used in the first round");
        };
        tokio::join!(follower.run(LIST, &mut source, &remote), requests);
        assert!(remote.is_cleared.load(Ordering::SeqCst));
        assert!(follower.claim(), "the next request loads it again");
    }
}
