//! A tenant's subscriptions and each node's cached copy of them.
//!
//! A copy acts as a read lease, valid for [`LEASE`] from the start of its read. A writer waits for
//! the lease to expire before it responds. Every event after the response therefore sees the new
//! state, without a read per message. Renewing a lease reads a single number, the revision.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use conversation::visibility::Viewer;
use serde::{Deserialize, Serialize};
use service::{Cache, ServiceContext, Table};
use tasks::clock::unix_ms;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use wire::change::Change;
use wire::command::Refusal;
use wire::revocation::Grant;
use wire::{ConversationId, TenantId, UserId};

use super::event::EventType;
use super::signature::Secret;
use crate::accounts::Creator;
use crate::names;

/// The capacity of a [list](Subscription::list).
pub(super) const SUBSCRIPTIONS_PER_LIST: usize = 40;
const LEASE: Duration = Duration::from_millis(500);
/// Maximum assumed clock difference between two nodes.
const CLOCK_SKEW: Duration = Duration::from_millis(500);
/// A copy is reloaded after this long, because a writer may have crashed before updating the
/// revision.
pub(super) const COPY_TTL: Duration = Duration::from_secs(60);
/// A smaller change of the expiry time is not worth a write.
const RENEWAL_STEP_MS: u64 = 1_000;
/// Limits the reloads that tests can cause. A wake also resets the backoff, so retries follow soon.
const WAKE_STEP_MS: u64 = 2_000;
const TENANTS_CACHED: usize = 1_024;
/// Maximum number of concurrent requests from one node to one receiver. Further deliveries wait.
const IN_FLIGHT_MAX: usize = 32;
const REVISION: &str = "revision";
/// Key prefix of the entry that lists a user's subscriptions. With one entry per user, no user can
/// exhaust the table's keys.
const USER_PREFIX: &str = "user/";
pub(super) const TABLE: &str = "hooks/subscriptions";

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Subscription {
    pub(super) id: String,
    pub(super) owner: UserId,
    pub(super) url: String,
    pub(super) events: Vec<EventType>,
    /// `None` subscribes to all conversations of the tenant.
    pub(super) conversation: Option<ConversationId>,
    pub(super) secret: Secret,
    pub(super) created_ms: u64,
    pub(super) state: State,
    #[serde(flatten)]
    pub(super) grant: Grant,
    /// When the owner's newest known token was issued. Used only if tenant-wide.
    #[serde(default)]
    pub(super) role_ms: u64,
    /// The number of `skip` requests so far.
    pub(super) skips: u64,
    /// When a test or a `resend` last ended the backoff of the deliveries.
    #[serde(default)]
    pub(super) woken_ms: u64,
    /// Present if the subscription is tenant-wide and belongs to a person.
    pub(super) expires_at_ms: Option<u64>,
    /// The earliest time from which events may be neither delivered nor dead letters.
    pub(super) missed_since_ms: Option<u64>,
}

/// The state of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
pub(super) enum State {
    /// Events are delivered.
    Active,
    /// The receiver responded with status 410.
    Gone,
    /// The creator can no longer read the conversation.
    Left,
    /// The token that created it was revoked. Events are held back until a `resume`.
    // Derived like `Failing`. Release 0.2.0 stored it for a bot that another admin had taken over.
    Revoked,
    /// Its creator needed the `tenant_admin` role, and has lost it. Events are held back until they
    /// regain it, or until a `resume`.
    // Derived like `Failing`. Releases up to 0.3.0 stored it.
    Demoted,
    /// An attempt has failed, and events are waiting for a retry.
    // Derived when subscriptions are listed, and never stored.
    Failing,
    /// The subscription covers the whole tenant and has passed its `expires_at_ms`. It receives no
    /// events until its creator presents the `tenant_admin` role again.
    // Derived like `Failing`.
    Expired,
}

impl Subscription {
    /// Returns the name of the list that stores it. A user has one list. `app:` has another 256
    /// for its subscriptions to conversations, in which each conversation has a fixed one.
    pub(super) fn list(&self) -> String {
        match self.conversation.filter(|_| self.owner.is_app()) {
            Some(id) => format!("{}{:.2}", self.owner, names::hash(&id.to_string())),
            None => self.owner.to_string(),
        }
    }

    /// Returns whether the subscription has ended for good.
    pub(super) fn has_ended(&self) -> bool {
        match self.state {
            State::Gone | State::Left | State::Revoked => true,
            State::Active | State::Demoted | State::Failing | State::Expired => false,
        }
    }

    pub(super) fn state_at(&self, now_ms: u64) -> State {
        let is_expired = self.expires_at_ms.is_some_and(|ms| ms <= now_ms);
        if is_expired && !self.has_ended() { State::Expired } else { self.state }
    }

    pub(super) fn creator(&self) -> Creator {
        let (user, grant) = (self.owner.clone(), self.grant.clone());
        Creator { user, grant, is_admin: self.conversation.is_none() }
    }

    /// Gives the subscription to a user who takes it over.
    pub(super) fn assign(&mut self, creator: Creator, now_ms: u64, ttl_ms: u64) {
        if let Some(expired_ms) = self.expires_at_ms.filter(|ms| *ms <= now_ms) {
            self.note_missed(expired_ms);
        }
        self.expires_at_ms =
            (creator.is_admin && !creator.user.is_app()).then_some(now_ms + ttl_ms);
        (self.state, self.role_ms) = (State::Active, creator.grant.issued_ms);
        (self.owner, self.grant) = (creator.user, creator.grant);
    }

    /// Renews the subscription for `ttl_ms`, given its owner's newest token, which has the admin role.
    pub(super) fn renew(&mut self, issued_ms: u64, now_ms: u64, ttl_ms: u64) {
        let Some(expires_at_ms) = self.expires_at_ms.filter(|_| !self.has_ended()) else { return };
        if self.state == State::Demoted && issued_ms <= self.role_ms {
            return;
        }
        self.role_ms = self.role_ms.max(issued_ms);
        let renewal_ms = now_ms + ttl_ms;
        if expires_at_ms <= now_ms {
            self.note_missed(expires_at_ms);
        }
        self.state = State::Active;
        if renewal_ms.abs_diff(expires_at_ms) >= RENEWAL_STEP_MS {
            self.expires_at_ms = Some(renewal_ms);
        }
    }

    fn note_missed(&mut self, since_ms: u64) {
        self.missed_since_ms = Some(self.missed_since_ms.map_or(since_ms, |ms| ms.min(since_ms)));
    }

    /// A subscription to one conversation sees no more than its creator does.
    pub(super) fn viewer(&self) -> Viewer<'_> {
        Viewer { user: self.conversation.map(|_| &self.owner), ..Viewer::default() }
    }

    /// Returns whether the subscription includes changes of this type.
    pub(super) fn wants(&self, change: &Change) -> bool {
        EventType::from_change(change).is_some_and(|kind| self.events.contains(&kind))
    }
}

/// An active subscription and this node's limit on concurrent requests to it.
pub(super) struct Receiver {
    pub(super) subscription: Subscription,
    pub(super) requests: Semaphore,
}

/// The active subscriptions of a tenant, by conversation.
#[derive(Default)]
pub(super) struct Active(HashMap<Option<ConversationId>, Vec<Arc<Receiver>>>);

impl Active {
    pub(super) fn tenant_wide(&self) -> impl Iterator<Item = &Subscription> {
        self.tenant_wide_with_expired().filter(|it| it.state_at(unix_ms()) != State::Expired)
    }

    pub(super) fn tenant_wide_with_expired(&self) -> impl Iterator<Item = &Subscription> {
        self.0.get(&None).into_iter().flatten().map(|receiver| &receiver.subscription)
    }

    pub(super) fn receivers(
        &self,
        conversation: ConversationId,
    ) -> impl Iterator<Item = &Arc<Receiver>> {
        let all = self.0.get(&None).into_iter().chain(self.0.get(&Some(conversation))).flatten();
        all.filter(|it| it.subscription.state_at(unix_ms()) != State::Expired)
    }
}

pub(super) struct Subscriptions {
    context: ServiceContext,
    revisions: Cache<TenantId, Option<u64>>,
    /// The cached copies, each with its revision. Only one is kept per tenant, because any user can
    /// cause new revisions.
    copies: Cache<TenantId, (u64, Arc<Active>)>,
}

impl Subscriptions {
    pub(super) fn new(context: ServiceContext) -> Self {
        let revisions = Cache::new(TENANTS_CACHED, COPY_TTL);
        Self { context, revisions, copies: Cache::new(TENANTS_CACHED, COPY_TTL) }
    }

    /// Returns the active subscriptions, including every write that was acknowledged before
    /// `as_of_ms`. Returns `None` if the tenant has never had a subscription.
    pub(super) async fn active(
        &self,
        tenant: &TenantId,
        as_of_ms: u64,
    ) -> Result<Option<Arc<Active>>, Refusal> {
        let age = Duration::from_millis(unix_ms().saturating_sub(as_of_ms)).min(COPY_TTL);
        let since = Instant::now().checked_sub(age + LEASE).unwrap_or_else(Instant::now);
        let read = async { self.table(tenant).get::<u64>(REVISION).await };
        let Some(revision) =
            self.revisions.get_since(tenant.clone(), since, Box::pin(read)).await?
        else {
            return Ok(None);
        };
        let load = Box::pin(async { Ok((revision, self.load(tenant).await?)) });
        let copy =
            self.copies.get_matching(tenant.clone(), |(cached, _)| *cached == revision, load);
        Ok(Some(copy.await?.1))
    }

    async fn load(&self, tenant: &TenantId) -> Result<Arc<Active>, Refusal> {
        let mut active = Active::default();
        for subscription in self.all(tenant).await? {
            if !subscription.has_ended() {
                let receivers = active.0.entry(subscription.conversation).or_default();
                let requests = Semaphore::new(IN_FLIGHT_MAX);
                receivers.push(Arc::new(Receiver { subscription, requests }));
            }
        }
        Ok(Arc::new(active))
    }

    pub(super) async fn all(&self, tenant: &TenantId) -> Result<Vec<Subscription>, Refusal> {
        self.with_prefix(tenant, USER_PREFIX).await
    }

    async fn with_prefix(
        &self,
        tenant: &TenantId,
        prefix: &str,
    ) -> Result<Vec<Subscription>, Refusal> {
        let entries = self.table(tenant).list::<Vec<Subscription>>(prefix).await?;
        Ok(entries.into_iter().flat_map(|(_, list)| list).collect())
    }

    pub(super) async fn for_user(
        &self,
        tenant: &TenantId,
        user: &UserId,
    ) -> Result<Vec<Subscription>, Refusal> {
        if user.is_app() {
            return self.with_prefix(tenant, &format!("{USER_PREFIX}{user}")).await;
        }
        self.in_list(tenant, user.as_str()).await
    }

    pub(super) async fn in_list(
        &self,
        tenant: &TenantId,
        list: &str,
    ) -> Result<Vec<Subscription>, Refusal> {
        Ok(self.table(tenant).get(&format!("{USER_PREFIX}{list}")).await?.unwrap_or_default())
    }

    /// Changes a list and waits until no node can still be using an older copy.
    pub(super) async fn update(
        &self,
        tenant: &TenantId,
        list: &str,
        change: impl Fn(&mut Vec<Subscription>) -> Result<(), Refusal> + Send + Sync,
    ) -> Result<(), Refusal> {
        self.write(tenant, list, change).await?;
        self.table(tenant).put(REVISION, &rand::random::<u64>()).await?;
        tokio::time::sleep(LEASE + CLOCK_SKEW).await;
        Ok(())
    }

    /// Like [`Self::update`], for the subscription with this id, if there is one.
    pub(super) async fn update_by_id(
        &self,
        tenant: &TenantId,
        id: &str,
        change: impl Fn(&mut Subscription) + Send + Sync,
    ) -> Result<(), Refusal> {
        let found = self.all(tenant).await?.into_iter().find(|it| it.id == id);
        let Some(found) = found else { return Ok(()) };
        let apply = |all: &mut Vec<Subscription>| {
            all.iter_mut().filter(|it| it.id == id).for_each(&change);
            Ok(())
        };
        self.update(tenant, &found.list(), apply).await
    }

    /// Changes a list. Nodes may use an older copy for [`COPY_TTL`].
    pub(super) async fn write(
        &self,
        tenant: &TenantId,
        list: &str,
        change: impl Fn(&mut Vec<Subscription>) -> Result<(), Refusal> + Send + Sync,
    ) -> Result<(), Refusal> {
        let update = |stored: Option<Vec<Subscription>>| {
            let mut subscriptions = stored.unwrap_or_default();
            change(&mut subscriptions)?;
            Ok((!subscriptions.is_empty()).then_some(subscriptions))
        };
        self.table(tenant).update(&format!("{USER_PREFIX}{list}"), update).await.map(drop)
    }

    /// Makes the deliveries that wait for a retry attempt it now.
    pub(super) async fn wake(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
    ) -> Result<(), Refusal> {
        let now_ms = unix_ms();
        if now_ms.abs_diff(subscription.woken_ms) < WAKE_STEP_MS {
            return Ok(());
        }
        let wake = |all: &mut Vec<Subscription>| {
            if let Some(own) = all.iter_mut().find(|it| it.id == subscription.id) {
                own.woken_ms = now_ms;
            }
            Ok(())
        };
        self.write(tenant, &subscription.list(), wake).await?;
        self.table(tenant).put(REVISION, &rand::random::<u64>()).await
    }

    pub(super) async fn note_missed(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
        since_ms: u64,
    ) -> Result<(), Refusal> {
        let note = |all: &mut Vec<Subscription>| {
            if let Some(own) = all.iter_mut().find(|it| it.id == subscription.id) {
                own.note_missed(since_ms);
            }
            Ok(())
        };
        self.write(tenant, &subscription.list(), note).await
    }

    pub(super) async fn disable(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
        state: State,
    ) -> Result<(), Refusal> {
        let disable = |all: &mut Vec<Subscription>| {
            all.iter_mut().filter(|it| it.id == subscription.id).for_each(|it| it.state = state);
            Ok(())
        };
        tracing::info!(%tenant, subscription = subscription.id, ?state, "disabling a subscription");
        self.update(tenant, &subscription.list(), disable).await
    }

    fn table(&self, tenant: &TenantId) -> Table {
        self.context.table(tenant, TABLE).bounded()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_demoted_subscription_is_renewed_only_by_a_newer_token() {
        let renewed = |state, issued_ms| {
            let mut subscription = Subscription {
                id: "sub_1".into(),
                owner: UserId::new("ann").unwrap(),
                url: "https://example.org/".into(),
                events: Vec::new(),
                conversation: None,
                secret: Secret::new(service::random_hex()),
                created_ms: 0,
                state,
                grant: Grant::default(),
                role_ms: 50,
                skips: 0,
                woken_ms: 0,
                expires_at_ms: Some(1_000),
                missed_since_ms: None,
            };
            subscription.renew(issued_ms, 100, 9_000);
            (subscription.state, subscription.expires_at_ms)
        };
        assert_eq!(renewed(State::Demoted, 50), (State::Demoted, Some(1_000)));
        assert_eq!(renewed(State::Demoted, 51), (State::Active, Some(9_100)));
        assert_eq!(renewed(State::Active, 50), (State::Active, Some(9_100)));
    }
}
