//! `/v1/subscriptions`. Users manage their own subscriptions, and a tenant admin manages all of
//! them.

use std::collections::BTreeSet;

use conversation::rights::{Action, users_may};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use service::pools::{self, Exhausted};
use service::{Call, Reply, UrlSource, audit};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::client::Envelope;
use wire::command::{Actor, Permission, Query, Refusal};
use wire::users_may::Ability;
use wire::{ConversationId, ErrorCode, TenantId, UserId};

use super::Outgoing;
use super::dead_letters::{DeadLetter, DeadLetters};
use super::event::EventType;
use super::health::DeliveryError;
use super::signature::Secret;
use super::subscriptions::{SUBSCRIPTIONS_PER_LIST, State, Subscription};
use crate::accounts::{self, Standing};
use crate::{admins, bad_request, names, not_found, over_quota};

const URL_BYTES: usize = 2_048;
const DEAD_LETTERS_LISTED: usize = 200;
const CONCURRENT_READS_MAX: usize = 64;

/// Request body of `POST /v1/subscriptions`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "CreateSubscription")
)]
pub(crate) struct Request {
    /// The URL to POST events to.
    #[cfg_attr(feature = "schema", schemars(length(max = URL_BYTES)))]
    url: String,
    /// The event types to deliver.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<EventType>", length(min = 1)))]
    events: BTreeSet<EventType>,
    /// The conversation to subscribe to. Omit it to subscribe to the whole tenant.
    conversation_id: Option<String>,
}

/// An outgoing webhook.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Subscription"))]
pub(crate) struct SubscriptionView {
    subscription_id: String,
    url: String,
    events: Vec<EventType>,
    /// Null if the subscription covers the whole tenant.
    conversation_id: Option<ConversationId>,
    state: State,
    /// Whether its events are held back because its creator was signed out, demoted or suspended.
    paused: bool,
    /// The latest failed attempt to deliver an event. It remains after later attempts succeed.
    last_error: Option<DeliveryError>,
    /// The age of the oldest undelivered event in milliseconds, or 0 if none is waiting.
    lag_ms: u64,
    /// When a tenant-wide subscription stops, in Unix milliseconds: 30 days after its creator last
    /// presented the `tenant_admin` role. Those of `app:` do not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
    /// Present if events were neither delivered nor kept as dead letters, because the subscription had
    /// expired or had no room left, or its creator had left.
    /// It is the time when that first happened, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    missed_since_ms: Option<u64>,
    /// The signing secret. Returned only on creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<String>,
    created_by: UserId,
    /// When the subscription was created, in Unix milliseconds.
    created_ms: u64,
}

/// Response to `GET /v1/subscriptions`.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct SubscriptionList {
    subscriptions: Vec<SubscriptionView>,
}

/// The result of delivering a test event.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct SubscriptionTest {
    delivered: bool,
    /// The receiver's HTTP status, or null if there was no response.
    status: Option<u16>,
    /// The cause of the failure: `status`, `unreachable` or `address_forbidden`.
    error: Option<&'static str>,
}

/// Response to `GET /v1/subscriptions/{id}/dead-letters`.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct DeadLetterList {
    dead_letters: Vec<DeadLetter>,
    /// The number of entries, including those that are not listed.
    total: usize,
}

impl Outgoing {
    /// `POST /v1/subscriptions`
    pub(crate) async fn subscribe(&self, mut call: Call) -> Result<Reply, Refusal> {
        let Request { url, events, conversation_id } = call.json().await?;
        let (actor, creation) = (call.actor()?, call.creation()?);
        if events.is_empty() {
            return Err(bad_request("events: must not be empty"));
        }
        let about_users = [EventType::UserErased, EventType::OfflineDigest];
        if conversation_id.is_some() && about_users.iter().any(|kind| events.contains(kind)) {
            return Err(bad_request("events: user.* requires a subscription to the whole tenant"));
        }
        let conversation = conversation_id.map(|id| self.context.conversation(&actor.tenant, &id));
        let conversation = conversation.transpose()?;
        let as_admin = call.require(Action::ManageSubscriptions);
        self.check_scope(&actor, conversation, as_admin).await?;
        self.check_url(&actor.tenant, &url).await?;
        let grant = call.grant()?;
        if conversation.is_none() {
            Box::pin(admins::confirm(&self.context, &actor, &grant)).await?;
        }
        let subscription = Subscription {
            id: format!("sub_{}", &creation.id_hex()[..24]),
            owner: actor.user.clone(),
            url,
            events: events.into_iter().collect(),
            conversation,
            secret: Secret::new(creation.secret_hex()),
            created_ms: unix_ms(),
            state: State::Active,
            role_ms: grant.issued_ms,
            grant,
            skips: 0,
            woken_ms: 0,
            expires_at_ms: (conversation.is_none() && !actor.is_app())
                .then(|| unix_ms() + self.ttl_ms),
            missed_since_ms: None,
        };
        let secret = Some(subscription.secret.reveal());
        let mut listed = self.subscriptions.in_list(&actor.tenant, &subscription.list()).await?;
        if let Some(earlier) = listed.iter().find(|it| it.id == subscription.id) {
            return Ok(Reply::json(201, &SubscriptionView { secret, ..view(earlier.clone()) }));
        }
        creation.check_new()?;
        let add = |list: &mut Vec<Subscription>| add_to(list, &subscription);
        // A request over the quota gets no audit entry.
        add(&mut listed)?;
        let create = async {
            self.subscriptions.update(&actor.tenant, &subscription.list(), add).await?;
            // Edges learn of a deletion with a delay. This check follows the write, so a concurrent
            // one either finds the subscription or is noticed here.
            let checked = accounts::reject_deleted_bot(&self.context, &actor).await;
            if checked.is_err() {
                self.remove(&actor.tenant, std::slice::from_ref(&subscription)).await?;
            }
            checked
        };
        let detail = json!({"subscription_id": subscription.id, "conversation_id": conversation});
        audit::perform(&self.context, &actor, "subscription.create", detail, create).await?;
        Ok(Reply::json(201, &SubscriptionView { secret, ..view(subscription) }))
    }

    /// Checks that a user may subscribe to a conversation or, given `as_admin`, to the whole tenant.
    pub(super) async fn check_scope(
        &self,
        actor: &Actor,
        conversation: Option<ConversationId>,
        as_admin: Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let Some(conversation) = conversation else { return as_admin };
        let query = Query::May(Permission::Subscribe);
        self.context.query(conversation, Some(actor.clone()), query).await?;
        users_may::check(self.context.world.users_may(actor), Ability::Integrate)
    }

    /// `GET /v1/subscriptions`
    pub(crate) async fn list(&self, call: Call) -> Result<Reply, Refusal> {
        let tenant = call.head.tenant.clone();
        let mut subscriptions = Vec::new();
        let requested = Instant::now();
        let manageable = self.manageable(call).await?;
        for batch in manageable.chunks(CONCURRENT_READS_MAX) {
            let views = batch.iter().map(|it| self.view_since(&tenant, it, requested));
            subscriptions.extend(try_join_all(views).await?);
        }
        if !subscriptions.is_empty() {
            let tenant_wide: Vec<String> = subscriptions
                .iter()
                .filter(|it| it.conversation_id.is_none())
                .map(|it| it.subscription_id.clone())
                .collect();
            let report = self.health.report(&tenant, &tenant_wide).await?;
            for view in &mut subscriptions {
                view.last_error = report.errors.get(&view.subscription_id).cloned();
                let oldest_ms = report.oldest_ms.get(&view.subscription_id);
                view.lag_ms = oldest_ms.map_or(0, |ms| unix_ms().saturating_sub(*ms));
                let waiting = view.last_error.as_ref().zip(oldest_ms);
                let is_failing = waiting.is_some_and(|(error, ms)| error.failed_ms >= *ms);
                if is_failing && view.state == State::Active {
                    view.state = State::Failing;
                }
            }
        }
        Ok(Reply::json(200, &SubscriptionList { subscriptions }))
    }

    /// Returns a view whose state reflects all revocations before `requested`.
    async fn view_since(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
        requested: Instant,
    ) -> Result<SubscriptionView, Refusal> {
        if subscription.has_ended() {
            return Ok(view(subscription.clone()));
        }
        let standing = self.standing(tenant, subscription, requested.elapsed()).await?;
        let state = match standing {
            Standing::Revoked => State::Revoked,
            Standing::Demoted => State::Demoted,
            Standing::Active | Standing::Suspended | Standing::Deleted => subscription.state,
        };
        let is_expired = subscription.state_at(unix_ms()) == State::Expired;
        let view = view(subscription.clone());
        let state = if is_expired && state != State::Revoked { State::Expired } else { state };
        Ok(SubscriptionView { state, paused: standing != Standing::Active, ..view })
    }

    /// `DELETE /v1/subscriptions/{id}`
    pub(crate) async fn unsubscribe(&self, call: Call) -> Result<Reply, Refusal> {
        let actor = call.actor()?;
        let (tenant, subscription) = self.lookup(call).await?;
        let detail = json!({"subscription_id": subscription.id});
        let delete = async { self.remove(&tenant, &[subscription]).await };
        audit::perform(&self.context, &actor, "subscription.delete", detail, delete).await?;
        Ok(Reply::empty())
    }

    /// Deletes the subscription with this id, if there is one.
    pub(crate) async fn revoke(&self, tenant: &TenantId, id: &str) -> Result<(), Refusal> {
        let mut subscriptions = self.subscriptions.all(tenant).await?;
        subscriptions.retain(|it| it.id == id);
        self.remove(tenant, &subscriptions).await
    }

    /// Ends a subscription again after a restore.
    pub(crate) async fn repeat_gone(&self, tenant: &TenantId, id: &str) -> Result<(), Refusal> {
        self.subscriptions.update_by_id(tenant, id, |it| it.state = State::Gone).await
    }

    /// Deletes every subscription of a user.
    pub(crate) async fn unsubscribe_user(
        &self,
        tenant: &TenantId,
        user: &UserId,
    ) -> Result<(), Refusal> {
        self.remove(tenant, &self.subscriptions.for_user(tenant, user).await?).await
    }

    /// `POST /v1/subscriptions/{id}/test`: makes one delivery attempt, unordered relative to real
    /// events.
    pub(crate) async fn test(&self, call: Call) -> Result<Reply, Refusal> {
        let rejected = |bound| pools::rejected("subscription_tests", bound);
        let actor = call.actor()?;
        let slot = self.tests.try_acquire(actor.tenant, actor.user, 1).map_err(rejected)?;
        let (tenant, subscription) = self.lookup(call).await?;
        let id = format!("evt_{}", names::random::<16>());
        let envelope = Envelope {
            id: Some(id.clone()),
            conversation_id: subscription.conversation.map(|id| id.to_string()),
            ..Envelope::new("subscription.test", json!({"subscription_id": subscription.id}))
        };
        let attempt =
            self.attempt(self.zone(&tenant)?, &subscription, &id, envelope.to_json(), &slot).await;
        if slot.is_evicted() {
            return Err(rejected(Exhausted::Total));
        }
        let (status, error) = (attempt.status(), attempt.error());
        if error.is_none() {
            Box::pin(self.subscriptions.wake(&tenant, &subscription)).await?;
        }
        Ok(Reply::json(200, &SubscriptionTest { delivered: error.is_none(), status, error }))
    }

    /// `GET /v1/subscriptions/{id}/dead-letters`
    pub(crate) async fn dead_letters(&self, call: Call) -> Result<Reply, Refusal> {
        let (tenant, subscription) = self.lookup(call).await?;
        let letters = DeadLetters::new(&self.context, &tenant, &subscription.id);
        let mut dead_letters = letters.buckets().await?.concat();
        let total = dead_letters.len();
        dead_letters.sort_by_key(|letter| letter.failed_ms);
        dead_letters.drain(..total.saturating_sub(DEAD_LETTERS_LISTED));
        Ok(Reply::json(200, &DeadLetterList { dead_letters, total }))
    }

    /// Validates the URL to give the user an early error. The egress client still checks the
    /// address of every connection.
    async fn check_url(&self, tenant: &TenantId, url: &str) -> Result<(), Refusal> {
        if url.len() > URL_BYTES {
            let message = format!("url: longer than {URL_BYTES} bytes");
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        let url = url.parse().map_err(|_| bad_request("url: not a valid URL"))?;
        self.context.egress.check(self.zone(tenant)?, UrlSource::User, &url).await
    }

    /// Removes the subscriptions and their dead letters.
    pub(super) async fn remove(
        &self,
        tenant: &TenantId,
        removed: &[Subscription],
    ) -> Result<(), Refusal> {
        let lists: BTreeSet<String> = removed.iter().map(Subscription::list).collect();
        let remove = |list: &mut Vec<Subscription>| {
            list.retain(|kept| removed.iter().all(|it| it.id != kept.id));
            Ok(())
        };
        for list in lists {
            self.subscriptions.update(tenant, &list, remove).await?;
        }
        for subscription in removed {
            DeadLetters::new(&self.context, tenant, &subscription.id).clear().await?;
            self.health.clear(tenant, subscription).await?;
        }
        Ok(())
    }

    async fn manageable(&self, call: Call) -> Result<Vec<Subscription>, Refusal> {
        let actor = call.actor()?;
        if call.require(Action::ManageSubscriptions).is_ok() {
            self.subscriptions.all(&actor.tenant).await
        } else {
            self.subscriptions.for_user(&actor.tenant, &actor.user).await
        }
    }

    pub(super) async fn lookup(&self, call: Call) -> Result<(TenantId, Subscription), Refusal> {
        let (tenant, id) = (call.head.tenant.clone(), call.path(0)?.to_owned());
        let found = self.manageable(call).await?.into_iter().find(|it| it.id == id);
        Ok((tenant, found.ok_or_else(|| not_found("subscription"))?))
    }
}

/// Adds a subscription to its list, in place of an earlier copy.
pub(super) fn add_to(list: &mut Vec<Subscription>, new: &Subscription) -> Result<(), Refusal> {
    list.retain(|other| other.id != new.id);
    if list.len() >= SUBSCRIPTIONS_PER_LIST {
        let what = if new.owner.is_app() {
            "subscriptions per list of app:"
        } else {
            "subscriptions per user"
        };
        return Err(over_quota(SUBSCRIPTIONS_PER_LIST, what));
    }
    list.push(new.clone());
    Ok(())
}

fn view(subscription: Subscription) -> SubscriptionView {
    let state = subscription.state_at(unix_ms());
    let Subscription {
        id,
        owner,
        url,
        events,
        conversation,
        created_ms,
        expires_at_ms,
        missed_since_ms,
        ..
    } = subscription;
    SubscriptionView {
        subscription_id: id,
        url,
        events,
        conversation_id: conversation,
        state,
        paused: false,
        last_error: None,
        lag_ms: 0,
        expires_at_ms,
        missed_since_ms,
        secret: None,
        created_by: owner,
        created_ms,
    }
}
