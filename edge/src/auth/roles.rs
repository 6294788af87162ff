//! Reports to the `hooks` service whether users' tokens have the `tenant_admin` role.
//!
//! Roles exist only in tokens, so a new token without the role is the only evidence of a demotion.
//! The service then pauses that user's tenant-wide subscriptions. Each token is reported once, in
//! a batch, and no request waits for the report.

use std::collections::{BTreeMap, HashMap};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use auth::{Claims, TokenKind};
use lru::LruCache;
use parking_lot::Mutex;
use shard_client::calls;
use wire::service::CallHead;
use wire::{Subject, TenantId, UserId};

use crate::env::Env;

const BATCH_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of users in a tenant's batch. Others are reported with a later request.
const BATCH_MAX: usize = 512;
const REPORTED_MAX: NonZeroUsize = NonZeroUsize::new(8_192).expect("the value is non-zero");

pub(super) struct RoleReports(Mutex<State>);

struct State {
    /// Whether each user's last reported token had the role, and when that token expires.
    reported: LruCache<Subject, (bool, u64)>,
    /// Has an entry for each tenant whose sender task is running.
    batches: HashMap<TenantId, BTreeMap<UserId, bool>>,
}

impl RoleReports {
    pub(super) fn new() -> Arc<Self> {
        let mut reported = LruCache::unbounded();
        reported.resize(REPORTED_MAX);
        Arc::new(Self(Mutex::new(State { reported, batches: HashMap::new() })))
    }

    /// Queues a report unless this token has already been reported.
    pub(super) fn observe(self: &Arc<Self>, env: &Arc<Env>, claims: &Claims) {
        // A stream token has no roles, whatever its user's identity token had.
        if claims.kind != TokenKind::Identity || claims.user.is_bot() {
            return;
        }
        let is_admin = claims.roles.iter().any(|role| role == "tenant_admin");
        let (key, token) = (Subject::of(&claims.tenant, &claims.user), (is_admin, claims.exp_ms));
        let mut state = self.0.lock();
        if state.reported.get(&key) == Some(&token) {
            return;
        }
        let is_sending = state.batches.contains_key(&claims.tenant);
        let batch = state.batches.entry(claims.tenant.clone()).or_default();
        if batch.len() >= BATCH_MAX {
            return;
        }
        batch.insert(claims.user.clone(), is_admin);
        state.reported.put(key, token);
        drop(state);
        if !is_sending {
            let send = self.clone().send(env.clone(), claims.tenant.clone());
            env.tasks.spawn_until_stop("role reports", send);
        }
    }

    /// Sends a tenant's batches, one at a time, until there is none.
    async fn send(self: Arc<Self>, env: Arc<Env>, tenant: TenantId) {
        loop {
            tokio::time::sleep(BATCH_DELAY).await;
            let Some(batch) = self.take_batch(&tenant) else { return };
            if !calls::is_offered(&env.mesh, "hooks") {
                continue;
            }
            let head = CallHead::new("hooks", "note_roles", tenant.clone());
            let body = serde_json::to_vec(&batch).expect("plain data in memory always serializes");
            if Box::pin(calls::call(&env.world, &env.mesh, head, calls::body(body))).await.is_err()
            {
                // Each user's next request is reported again.
                let mut state = self.0.lock();
                for user in batch.into_keys() {
                    state.reported.pop(&Subject::of(&tenant, &user));
                }
            }
        }
    }

    fn take_batch(&self, tenant: &TenantId) -> Option<BTreeMap<UserId, bool>> {
        let mut state = self.0.lock();
        let batch = std::mem::take(state.batches.get_mut(tenant)?);
        if batch.is_empty() {
            state.batches.remove(tenant);
            return None;
        }
        Some(batch)
    }
}
