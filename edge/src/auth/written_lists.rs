//! Replaces the polls of all lists that were never written with one poll for each zone. Most tenants
//! have never erased or suspended a user, or revoked a token.
//!
//! A list is skipped only while a recent response shows that it is empty. If the zone's poll fails or
//! is slow, every list is polled.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use parking_lot::Mutex;
use shard_client::calls;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use wire::service::{CallHead, PolledList, STORED_LISTS, WRITTEN_LISTS, WrittenLists};
use wire::{TenantId, ZoneId};

use super::follower::CALL_TIMEOUT;
use crate::env::Env;

/// Half the interval of a list, because its first entry needs both polls to arrive.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time after its request for which a response is valid.
const AGE_MAX: Duration = Duration::from_secs(2);
const REPLY_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Each entry has a task that polls it.
#[derive(Default)]
pub(super) struct ZonePolls(Mutex<HashMap<ZoneId, Arc<ZonePoll>>>);

#[derive(Default)]
struct ZonePoll {
    /// Only grows, so a list that a restore has emptied is still polled.
    written: watch::Sender<HashSet<(TenantId, PolledList)>>,
    /// When the last successful poll was sent.
    confirmed_at: Mutex<Option<Instant>>,
    /// Resumes the polls, which pause while no list relies on them.
    needed: Notify,
}

impl ZonePolls {
    /// Waits until a list's next poll is due, and returns whether it is needed. Returns early when
    /// the list is written for the first time.
    pub(super) async fn wait(
        &self,
        env: &Arc<Env>,
        tenant: &TenantId,
        list: PolledList,
        due: Instant,
    ) -> bool {
        let Some(zone) = env.world.tenancy(tenant).map(|tenancy| tenancy.zone) else {
            sleep_until(due).await;
            return true;
        };
        let start = || {
            let poll = Arc::<ZonePoll>::default();
            env.tasks.spawn_until_stop("written lists", poll.clone().run(env.clone(), zone));
            poll
        };
        let poll = self.0.lock().entry(zone).or_insert_with(start).clone();
        poll.wait(&(tenant.clone(), list), due).await
    }
}

impl ZonePoll {
    async fn wait(&self, list: &(TenantId, PolledList), due: Instant) -> bool {
        if self.written.borrow().contains(list) {
            sleep_until(due).await;
            return true;
        }
        let mut written = self.written.subscribe();
        self.needed.notify_one();
        let is_written = timeout_at(due, written.wait_for(|all| all.contains(list))).await.is_ok();
        is_written || self.confirmed_at.lock().is_none_or(|at| at.elapsed() > AGE_MAX)
    }

    async fn run(self: Arc<Self>, env: Arc<Env>, zone: ZoneId) {
        let mut version = 0;
        loop {
            while self.written.receiver_count() == 0 {
                self.needed.notified().await;
            }
            let sent_at = Instant::now();
            if let Ok(Some(new)) = timeout(CALL_TIMEOUT, Box::pin(fetch(&env, zone, version))).await
            {
                version = new.version;
                self.apply(new.lists, sent_at);
            }
            sleep_until(sent_at + POLL_INTERVAL).await;
        }
    }

    fn apply(&self, lists: Vec<(TenantId, PolledList)>, sent_at: Instant) {
        if !lists.is_empty() {
            self.written.send_modify(|all| all.extend(lists));
        }
        *self.confirmed_at.lock() = Some(sent_at);
    }
}

/// Returns the tenants of a zone, except those that are known to have had no erasure before the call.
pub(crate) async fn tenants_with_erasures(env: &Env, zone: ZoneId) -> Vec<TenantId> {
    let mut tenants = env.world.tenants_in(zone);
    if let Ok(Some(written)) = timeout(CALL_TIMEOUT, Box::pin(fetch(env, zone, 0))).await {
        let written: HashSet<_> = written.lists.into_iter().collect();
        tenants.retain(|tenant| written.contains(&(tenant.clone(), PolledList::Erasures)));
    }
    tenants
}

/// The result has no lists if the version is unchanged.
async fn fetch(env: &Env, zone: ZoneId, known: u64) -> Option<WrittenLists> {
    let tenant = env.world.any_tenant_in(zone).filter(|it| !env.lacks_stored_lists(it))?;
    let head = CallHead::new(STORED_LISTS, WRITTEN_LISTS, tenant);
    let head = CallHead { query: format!("known={known}"), ..head };
    let mut response = calls::call(&env.world, &env.mesh, head, calls::body("")).await.ok()?;
    if response.status == StatusCode::NO_CONTENT {
        return Some(WrittenLists { version: known, lists: Vec::new() });
    }
    let body = calls::read(&mut response.body, REPLY_BYTES_MAX).await.ok()?;
    serde_json::from_slice(&body).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Waits for two seconds, in the middle of which the zone's poll has this result. Returns whether
    /// the suspensions must be polled, and after how many seconds.
    async fn wait(poll: &ZonePoll, written: Option<&[PolledList]>) -> (bool, u64) {
        let (tenant, started) = (TenantId::new("demo").unwrap(), Instant::now());
        let respond = async {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Some(written) = written {
                poll.apply(
                    written.iter().map(|it| (tenant.clone(), *it)).collect(),
                    Instant::now(),
                );
            }
        };
        let list = (tenant.clone(), PolledList::Suspensions);
        let (is_needed, ()) = tokio::join!(poll.wait(&list, started + 2 * POLL_INTERVAL), respond);
        (is_needed, started.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_is_skipped_only_while_a_recent_response_omits_it() {
        let poll = ZonePoll::default();
        assert_eq!(wait(&poll, None).await, (true, 2));
        assert_eq!(wait(&poll, Some(&[PolledList::Erasures])).await, (false, 2));
        assert_eq!(wait(&poll, None).await, (true, 2));
        assert_eq!(wait(&poll, Some(&[PolledList::Suspensions])).await, (true, 1));
        assert_eq!(wait(&poll, Some(&[])).await, (true, 2));
    }
}
