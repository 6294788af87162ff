//! How other programs speak and listen: webhooks and bots. See `docs/hooks.md`.
//!
//! | module | what |
//! |---|---|
//! | `incoming` | a POST to a secret URL becomes a message |
//! | `outgoing` | a committed change becomes a signed POST to a subscriber |
//! | `bots` | users whose tokens the mesh itself signs |
//!
//! No receiver ever holds up a shard's cursor. URLs, secrets and bodies are never logged.

mod bots;
mod incoming;
mod names;
mod outgoing;
mod suspended;

use std::num::{NonZeroU32, NonZeroU64};
use std::sync::Arc;

use async_trait::async_trait;
use service::{Call, Handler, Reply, Service, Site, StartError};
use wire::ErrorCode;
use wire::command::{Actor, Refusal};

use incoming::Incoming;
use outgoing::{Dispatcher, Outgoing};

/// The role that manages bots and subscriptions to a whole tenant.
const ADMIN: &[&str] = &["tenant_admin"];

config::section! {
    /// Incoming webhooks, outgoing webhooks and bots.
    #[derive(Clone, Debug)]
    pub struct Config: Default {
        /// Rate limit for each incoming webhook at one node.
        posts_per_minute: NonZeroU32 = default("100"),
        /// Maximum backoff between attempts to deliver an event.
        retry_pause_ms_max: NonZeroU64 = default("300000"),
        /// An event older than this many seconds becomes a dead letter when an attempt fails.
        retry_window_s: u64 = default("86400"),
    }
}

/// Adds the JSON Schemas of the API types to the generators.
#[cfg(feature = "schema")]
pub fn add_schemas(
    requests: &mut schemars::SchemaGenerator,
    responses: &mut schemars::SchemaGenerator,
) {
    requests.subschema_for::<names::Named>();
    requests.subschema_for::<outgoing::api::Request>();
    responses.subschema_for::<bots::BotList>();
    responses.subschema_for::<incoming::HookList>();
    responses.subschema_for::<outgoing::api::DeadLetterList>();
    responses.subschema_for::<outgoing::api::SubscriptionList>();
    responses.subschema_for::<outgoing::api::SubscriptionTest>();
}

/// Starts the service.
///
/// # Errors
/// Never: every config that parses is valid.
pub async fn start(site: Site, config: Config) -> Result<Service, StartError> {
    let incoming = Incoming::new(site.clone(), config.posts_per_minute);
    let outgoing = Arc::new(Outgoing::new(site.clone(), &config));
    let hooks = Hooks { site, incoming, outgoing: outgoing.clone() };
    Ok(Service::new().consumer(move || Dispatcher::new(outgoing.clone())).handler(hooks))
}

struct Hooks {
    site: Site,
    incoming: Incoming,
    outgoing: Arc<Outgoing>,
}

#[async_trait]
impl Handler for Hooks {
    async fn call(&self, call: Call) -> Result<Reply, Refusal> {
        match call.operation() {
            "create_hook" => self.incoming.create(call).await,
            "hooks" => self.incoming.list(call).await,
            "delete_hook" => self.incoming.delete(call).await,
            "post" => self.incoming.post(call).await,
            "subscribe" => self.outgoing.subscribe(call).await,
            "subscriptions" => self.outgoing.list(call).await,
            "unsubscribe" => self.outgoing.unsubscribe(call).await,
            "test" => self.outgoing.test(call).await,
            "dead_letters" => self.outgoing.dead_letters(call).await,
            "create_bot" => bots::create(&self.site, call).await,
            "bots" => bots::list(&self.site, call).await,
            "delete_bot" => bots::delete(&self.site, &self.outgoing, call).await,
            "check_bot" => bots::confirm(&self.site, call).await,
            _ => Err(call.unknown()),
        }
    }
}

/// Records what is already done. A failure must not swallow a reply whose secret is shown once.
async fn audit(site: &Site, by: &Actor, action: &str, detail: serde_json::Value) {
    if let Err(refusal) = service::audit::record(site, by, action, detail).await {
        tracing::error!(tenant = %by.tenant, action, %refusal, "audit entry lost, the action stands");
    }
}

fn bad_request(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::BadRequest, message)
}

fn not_found(what: &str) -> Refusal {
    Refusal::new(ErrorCode::NotFound, format!("no such {what}"))
}

fn over_quota(most: usize, what: &str) -> Refusal {
    Refusal::new(ErrorCode::QuotaExceeded, format!("at most {most} {what}"))
}

fn unexpected_answer() -> Refusal {
    Refusal::new(ErrorCode::Internal, "the owner gave an answer of another kind")
}
