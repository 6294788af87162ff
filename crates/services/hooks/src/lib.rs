//! Webhooks and bots, through which external programs send and receive messages. See
//! `docs/guides/hooks.md`.
//!
//! | module | purpose |
//! |---|---|
//! | `incoming` | turns a POST to a secret URL into a message |
//! | `outgoing` | turns a committed change into a signed POST to a subscriber |
//! | [`checks`] | has the tenant's application approve a message before it is committed |
//! | `bots` | users whose tokens are signed by the mesh itself |
//! | `accounts` | pauses all three when their creator is signed out, demoted or suspended |
//! | `admins` | detects demotions at an identity provider |
//! | `previews` | fetches the title, description and image of a page that a message links to |
//!
//! A webhook receiver never blocks a shard's cursor. URLs, secrets and bodies are never logged.

mod accounts;
mod admins;
mod bots;
pub mod checks;
mod incoming;
mod names;
mod outgoing;
mod parsers;
mod previews;
mod rate;
mod takeovers;

use std::num::{NonZeroU32, NonZeroU64};
use std::sync::Arc;

use boxed_async::boxed_async;
use service::decisions::{self, Decision, Entry, Revocation};
use service::{
    Call, Forget, Forgotten, Handler, Reply, Service, ServiceContext, StartError, Table, Target,
    bad_request,
};
use wire::command::Refusal;
use wire::revocation::Grant;
use wire::{ErrorCode, TenantId, ZoneId};

use accounts::Accounts;
use checks::Checks;
use incoming::Incoming;
use outgoing::{Dispatcher, Outgoing};
use previews::Previews;

config::section! {
    /// Incoming webhooks, outgoing webhooks, bots and link previews.
    #[derive(Clone, Debug)]
    pub struct Config: Default {
        /// Rate limit for each incoming webhook at one node.
        posts_per_minute: NonZeroU32 = default("100"),
        /// Maximum backoff between attempts to deliver an event.
        retry_backoff_max_ms: NonZeroU64 = default("300000"),
        /// An event becomes a dead letter when it has been failing for this many seconds.
        retry_window_s: u64 = default("86400"),
        /// A tenant-wide subscription expires this many seconds after its creator last presented
        /// the `tenant_admin` role.
        tenant_subscription_ttl_s: NonZeroU32 = default("2592000"),
        /// Whether to fetch previews of the pages that messages link to. `[egress.zones]` applies.
        link_previews: bool = default("true"),
    }
}

/// Adds the JSON Schemas of the API types to the generators.
#[cfg(feature = "schema")]
pub fn add_schemas(
    requests: &mut schemars::SchemaGenerator,
    responses: &mut schemars::SchemaGenerator,
) {
    requests.subschema_for::<names::NameRequest>();
    requests.subschema_for::<outgoing::api::Request>();
    responses.subschema_for::<bots::BotList>();
    responses.subschema_for::<incoming::HookList>();
    responses.subschema_for::<outgoing::api::DeadLetterList>();
    responses.subschema_for::<outgoing::api::SubscriptionList>();
    responses.subschema_for::<outgoing::api::SubscriptionTest>();
    responses.subschema_for::<previews::LinkPreviewResponse>();
}

/// Starts the service.
///
/// # Errors
/// Never fails, because every configuration that parses is valid.
pub async fn start(
    context: ServiceContext,
    config: Config,
    checks: Arc<Checks>,
) -> Result<Service, StartError> {
    let accounts = Arc::new(Accounts::new(context.clone()));
    let incoming =
        Incoming::new(context.clone(), accounts.clone(), checks, config.posts_per_minute);
    let outgoing = Arc::new(Outgoing::new(context.clone(), accounts.clone(), &config));
    let previews = Previews::new(context.clone(), config.link_previews);
    let hooks = Hooks { context, accounts, incoming, outgoing: outgoing.clone(), previews };
    Ok(Service::new().consumer(move || Dispatcher::new(outgoing.clone())).handler(hooks))
}

struct Hooks {
    context: ServiceContext,
    accounts: Arc<Accounts>,
    incoming: Incoming,
    outgoing: Arc<Outgoing>,
    previews: Previews,
}

#[boxed_async]
impl Handler for Hooks {
    /// Subscription tests and previews hold their channels while they wait for another server.
    fn channels_max(&self) -> usize {
        208
    }

    async fn call(&self, call: Call) -> Result<Reply, Refusal> {
        match call.operation() {
            "create_hook" => self.incoming.create(call).await,
            "hooks" => self.incoming.list(call).await,
            "paused_hooks" => Box::pin(self.incoming.list_paused(call)).await,
            "delete_hook" => Box::pin(self.incoming.delete(call)).await,
            "resume_hook" => Box::pin(self.incoming.resume(call)).await,
            "post" => Box::pin(self.incoming.post(call)).await,
            "subscribe" => self.outgoing.subscribe(call).await,
            "subscriptions" => Box::pin(self.outgoing.list(call)).await,
            "unsubscribe" => self.outgoing.unsubscribe(call).await,
            "test" => self.outgoing.test(call).await,
            "dead_letters" => self.outgoing.dead_letters(call).await,
            "skip" => Box::pin(self.outgoing.skip(call)).await,
            "resend" => Box::pin(self.outgoing.resend(call)).await,
            "resume" => Box::pin(self.outgoing.resume(call)).await,
            "create_bot" => bots::create(&self.context, call).await,
            "bots" => Box::pin(bots::list(&self.context, &self.accounts, call)).await,
            "resume_bot" => Box::pin(bots::resume(&self.context, &self.accounts, call)).await,
            "delete_bot" => bots::delete(&self.context, &self.outgoing, call).await,
            "find_bot" => bots::find(&self.context, call).await,
            "hand_over_bot" => Box::pin(bots::hand_over(&self.context, call)).await,
            "check_bot" => bots::confirm(&self.accounts, call).await,
            "note_roles" => self.outgoing.note_roles(call).await,
            "wants_digests" => self.outgoing.wants_digests(call).await,
            "offline_digest" => self.outgoing.queue_digest(call).await,
            decisions::REPEAT_OPERATION => Box::pin(self.repeat(call)).await,
            "preview" => Box::pin(self.previews.show(call)).await,
            _ => Err(call.unsupported()),
        }
    }

    async fn forget(&self, request: &Forget) -> Result<Forgotten, Refusal> {
        let Forget { tenant, target, .. } = request;
        self.incoming.forget(tenant, target).await?;
        if let Target::User(user) = target {
            bots::forget(&self.context, &self.outgoing, tenant, user).await?;
            admins::forget(&self.context, tenant, user).await?;
        }
        self.outgoing.forget(request).await.map(|()| Forgotten::default())
    }

    async fn purge(&self, zone: ZoneId) -> Result<(), Refusal> {
        self.previews.clear();
        self.outgoing.abandon_notices(zone).await
    }
}

impl Hooks {
    /// Repeats a revocation after a restore.
    async fn repeat(&self, mut call: Call) -> Result<Reply, Refusal> {
        let Entry { decision: Decision::Revocation(revocation), ts_ms, .. } = call.json().await?
        else {
            return Err(call.unsupported());
        };
        let tenant = &call.head.tenant;
        match revocation {
            Revocation::Bot(bot) => {
                bots::revoke(&self.context, &self.outgoing, tenant, &bot).await?
            }
            Revocation::Hook { conversation, id } => {
                self.incoming.revoke(tenant, conversation, &id).await?;
            }
            Revocation::Subscription { id } => self.outgoing.revoke(tenant, &id).await?,
            Revocation::Gone { id } => self.outgoing.repeat_gone(tenant, &id).await?,
            Revocation::Demotion { id, issued_ms } => {
                self.outgoing.demote(tenant, &id, issued_ms).await?;
            }
            Revocation::BotTakeover { bot, admin, generation } => {
                let context = &self.context;
                if let Some(id) = takeovers::find_bot(context, tenant, bot.as_str()).await? {
                    let grant = Some(Grant::new(ts_ms, generation, None));
                    // There is no caller if the backup has no trace of the new admin.
                    match &call.head.caller {
                        Some(it) => {
                            takeovers::assign(context, tenant, &id, &it.actor.user, grant).await?
                        }
                        None => takeovers::defer(context, tenant, &bot, &admin.subject).await?,
                    }
                }
            }
        }
        Ok(Reply::empty())
    }
}

fn bot_table(context: &ServiceContext, tenant: &TenantId) -> Table {
    context.table(tenant, service::bots::TABLE).bounded()
}

fn not_found(resource: &str) -> Refusal {
    Refusal::new(ErrorCode::NotFound, format!("no such {resource}"))
}

fn over_quota(max: usize, resource: &str) -> Refusal {
    Refusal::new(ErrorCode::QuotaExceeded, format!("at most {max} {resource}"))
}
