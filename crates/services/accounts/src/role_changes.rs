//! Carries a role change to the edges and the ledger, even after a crash. An intent is stored before
//! the change. A node that finds it publishes the user's current roles, which is correct whether or not
//! the change was made.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use serde::{Deserialize, Serialize};
use service::jobs::{self, Job, Next};
use service::staff::Staff;
use service::{ServiceContext, Table};
use tasks::Backoff;
use tasks::clock::unix_ms;
use tokio::sync::Notify;
use wire::command::Refusal;
use wire::revocation::{AccountScope, TokenRevocation};
use wire::{Subject, UserId, ZoneId};

use crate::account::Account;
use crate::tables::Accounts;

const TABLE: &str = "accounts/role-changes";
/// The request that stored an intent has either changed the roles or failed after this time.
const INTENT_MS: u64 = 120_000;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// After this many failures, the recovery waits for the next change of the live nodes.
const RECOVERY_TRIES: usize = 10;
const RECOVERY_INTERVAL_MIN: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Intent {
    subject: Subject,
    created_ms: u64,
}

/// Completes interrupted role changes when this node starts, and whenever the live nodes change.
pub(crate) async fn recover(context: ServiceContext) {
    let mut membership = context.membership();
    let mut known = membership.borrow().clone();
    let changed = Arc::new(Notify::new());
    let recovery =
        jobs::repeat(Recovery { context, tries: 0 }, Next::After(Duration::ZERO), changed.clone());
    let watch = async {
        while let Ok(new) = membership.wait_for(|it| *it != known).await.map(|it| it.clone()) {
            known = new;
            changed.notify_one();
            tokio::time::sleep(RECOVERY_INTERVAL_MIN).await;
        }
    };
    tokio::join!(recovery, watch);
}

struct Recovery {
    context: ServiceContext,
    tries: usize,
}

#[boxed_async]
impl Job for Recovery {
    async fn run(&mut self) -> Next {
        let context = &self.context;
        let world = &context.world;
        let mut zones: BTreeSet<ZoneId> = world
            .tenants_with_accounts()
            .iter()
            .filter_map(|it| Some(world.tenancy(it)?.zone))
            .collect();
        zones.retain(|zone| world.zones_of(context.node.region).any(|it| it.id == *zone));
        let mut errors = Vec::new();
        for zone in zones {
            let listed = context.tenants_with_table(zone, TABLE).await;
            for tenant in listed.iter().flatten() {
                if world.has_accounts(tenant) {
                    errors.extend(Accounts { context, tenant }.complete_role_changes().await.err());
                }
            }
            errors.extend(listed.err());
        }
        self.tries += 1;
        if self.tries < RECOVERY_TRIES && errors.iter().any(|it| it.code.is_retryable()) {
            return Next::Retry;
        }
        self.tries = 0;
        Next::Idle
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(Duration::from_millis(500), Duration::from_secs(10))
    }
}

#[boxed_async]
impl Accounts<'_> {
    /// Stores an intent, and returns its key.
    pub(crate) async fn begin_role_change(&self, user: &UserId) -> Result<String, Refusal> {
        let key = service::random_hex();
        let intent = Intent { subject: self.subject(user), created_ms: unix_ms() };
        self.intents().put(&key, &intent).await?;
        Ok(key)
    }

    pub(crate) async fn end_role_change(&self, key: &str) {
        // If this fails, the same roles are published again.
        _ = self.intents().delete(key).await;
    }

    /// Covers a change that failed without a crash. The caller's request must not depend on it.
    pub(crate) async fn try_to_complete_role_changes(&self) {
        _ = tokio::time::timeout(ATTEMPT_TIMEOUT, self.complete_role_changes()).await;
    }

    async fn complete_role_changes(&self) -> Result<(), Refusal> {
        let intents = self.intents().list::<Intent>("").await?;
        for (key, Intent { subject, created_ms }) in intents {
            let is_abandoned = unix_ms() > created_ms + INTENT_MS;
            let staff = Staff::load(self.context, self.tenant).await?;
            if let Some(account) = self.find(&subject).await?
                && account.roles_ms < staff.changed_ms
            {
                self.publish_roles(&account.user, &staff).await?;
            }
            if is_abandoned {
                self.end_role_change(&key).await;
            }
        }
        Ok(())
    }

    pub(crate) async fn publish_roles(
        &self,
        user: &UserId,
        staff: &Staff,
    ) -> Result<TokenRevocation, Refusal> {
        let (roles, changed_ms) = (staff.roles_of(user), staff.changed_ms);
        let revocation = self.revoke(user, AccountScope::Roles(roles), changed_ms).await?;
        self.mark_published(user, changed_ms).await?;
        Ok(revocation)
    }

    pub(crate) async fn mark_published(&self, user: &UserId, ts_ms: u64) -> Result<(), Refusal> {
        let mark = |account: &mut Account| {
            account.roles_ms = account.roles_ms.max(ts_ms);
            Ok(())
        };
        self.update(user, mark).await.map(drop)
    }

    fn intents(&self) -> Table {
        self.context.table(self.tenant, TABLE)
    }
}
