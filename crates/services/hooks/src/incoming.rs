//! Incoming webhooks: a POST to a secret URL becomes a message in a group or channel.
//!
//! The URL is shown only once, and only its hash is stored. Each post reads the hook from its
//! table, and its creator's role from the conversation, so a deletion or demotion takes effect
//! immediately on all nodes.

mod body;
mod discord;
mod markdown;
mod mrkdwn;
mod repair;
mod rich_text;
mod slack;
mod split;

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use conversation::rights::{Action, users_may};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use service::{Call, Reply, ServiceContext, Table, Target, audit, hook_aliases, unexpected_answer};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::client::event::AckPayload;
use wire::command::{Ack, Actor, Answer, Draft, MeshCommand, Permission, Query, Refusal};
use wire::revocation::{Grant, UNNUMBERED};
use wire::service::{MESSAGES_HEADER, locator, parse_locator};
use wire::users_may::Ability;
use wire::{ConversationId, ErrorCode, MessageId, TenantId, UserId};

use crate::accounts::{Accounts, Creator, Standing};
use crate::checks::Checks;
use crate::names::{self, Name, NameRequest};
use crate::parsers::Parsers;
use crate::rate::RateLimiter;
use crate::{not_found, over_quota};
use body::{Format, Post};

const HOOKS_PER_CONVERSATION: usize = 20;
const MAY_MANAGE: Query = Query::May(Permission::ManageHooks);

pub(crate) struct Incoming {
    context: ServiceContext,
    accounts: Arc<Accounts>,
    checks: Arc<Checks>,
    rates: Mutex<RateLimiter>,
    parsers: Parsers,
}

/// An incoming webhook. One table entry lists all hooks of a conversation.
#[derive(Clone, Serialize, Deserialize)]
struct Hook {
    id: String,
    name: Option<Name>,
    secret_hash: String,
    created_by: UserId,
    created_ms: u64,
    /// Release 0.2.0 wrote none.
    grant: Option<Grant>,
    /// Whether a tenant admin has taken it over without a role in the conversation.
    #[serde(default)]
    is_administered: bool,
}

/// An incoming webhook.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Hook"))]
pub(crate) struct HookView {
    hook_id: String,
    conversation_id: ConversationId,
    /// The `sender` of the webhook's messages.
    user_id: UserId,
    /// The default `username` of its messages.
    name: Option<Name>,
    /// The secret URL. Returned only on creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    url: Option<String>,
    created_by: UserId,
    /// When the webhook was created, in Unix milliseconds.
    created_ms: u64,
    /// Whether its posts are rejected because its creator was signed out, is suspended, or may no longer
    /// manage it.
    paused: bool,
}

/// A list of incoming webhooks.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct HookList {
    hooks: Vec<HookView>,
}

impl Hook {
    /// Returns the user id under which the hook's messages are sent.
    fn user(&self) -> UserId {
        UserId::new(format!("{}{}", UserId::HOOK_PREFIX, self.id)).expect("a short hex id is valid")
    }

    fn creator(&self) -> Creator {
        let grant =
            self.grant.clone().unwrap_or_else(|| Grant::new(self.created_ms, UNNUMBERED, None));
        Creator { user: self.created_by.clone(), grant, is_admin: self.is_administered }
    }

    fn view(&self, conversation_id: ConversationId) -> HookView {
        HookView {
            hook_id: self.id.clone(),
            conversation_id,
            user_id: self.user(),
            name: self.name.clone(),
            url: None,
            created_by: self.created_by.clone(),
            created_ms: self.created_ms,
            paused: false,
        }
    }
}

impl Incoming {
    pub(crate) fn new(
        context: ServiceContext,
        accounts: Arc<Accounts>,
        checks: Arc<Checks>,
        posts_per_minute: NonZeroU32,
    ) -> Self {
        let rates = Mutex::new(RateLimiter::new(posts_per_minute.get(), "messages of a hook"));
        Self { context, accounts, checks, rates, parsers: Parsers::new() }
    }

    /// `POST /v1/conversations/{id}/hooks`
    pub(crate) async fn create(&self, mut call: Call) -> Result<Reply, Refusal> {
        let name = call.json::<NameRequest>().await?.validate()?;
        let (actor, creation) = (call.actor()?, call.creation()?);
        let conversation = self.authorize(&actor, call.path(0)?).await?;
        users_may::check(self.context.world.users_may(&actor), Ability::Integrate)?;
        if conversation.is_encrypted() {
            return Err(crate::bad_request("a hook cannot post to an encrypted conversation"));
        }
        self.check_unfrozen(&actor, conversation).await?;
        let rest = format!("{conversation}.{}", creation.secret_hex());
        let secret = locator(&actor.tenant, None, &rest);
        let hook = Hook {
            id: actor.user.hook_id(&creation.id_hex()[..16]),
            name,
            secret_hash: names::hash(&rest),
            created_by: actor.user.clone(),
            created_ms: unix_ms(),
            grant: Some(call.grant()?),
            is_administered: false,
        };
        let add = |hooks: Option<Vec<Hook>>| {
            let mut hooks = hooks.unwrap_or_default();
            hooks.retain(|other| other.id != hook.id);
            if hooks.len() >= HOOKS_PER_CONVERSATION {
                return Err(over_quota(HOOKS_PER_CONVERSATION, "hooks per conversation"));
            }
            hooks.push(hook.clone());
            Ok(Some(hooks))
        };
        let (table, key) = (self.table(&actor.tenant), conversation.to_string());
        let hooks = self.hooks(&actor.tenant, conversation).await?;
        if hooks.iter().all(|earlier| earlier.id != hook.id) {
            creation.check_new()?;
            // A request over the quota gets no audit entry.
            add(Some(hooks))?;
            let detail = json!({"conversation_id": conversation, "hook_id": hook.id});
            audit::perform(&self.context, &actor, "hook.create", detail, table.update(&key, add))
                .await?;
        }
        let secret = self.context.known_urls.issue(&secret);
        let url = Some(format!("{}/v1/hooks/{secret}", call.head.public_url));
        Ok(Reply::json(201, &HookView { url, ..hook.view(conversation) }))
    }

    /// `GET /v1/conversations/{id}/hooks`
    pub(crate) async fn list(&self, call: Call) -> Result<Reply, Refusal> {
        let actor = call.actor()?;
        let conversation = self.authorize(&actor, call.path(0)?).await?;
        let mut hooks = Vec::new();
        for hook in self.hooks(&actor.tenant, conversation).await? {
            let paused = self.is_paused(&actor.tenant, conversation, &hook, Duration::ZERO).await?;
            hooks.push(HookView { paused, ..hook.view(conversation) });
        }
        Ok(Reply::json(200, &HookList { hooks }))
    }

    /// `GET /v1/paused-hooks`
    pub(crate) async fn list_paused(&self, call: Call) -> Result<Reply, Refusal> {
        call.require(Action::ManageBots)?;
        let (tenant, requested, mut hooks) = (&call.head.tenant, Instant::now(), Vec::new());
        for (key, listed) in self.table(tenant).list::<Vec<Hook>>("").await? {
            let conversation = self.context.conversation(tenant, &key)?;
            for hook in listed {
                if self.is_paused(tenant, conversation, &hook, requested.elapsed()).await? {
                    hooks.push(HookView { paused: true, ..hook.view(conversation) });
                }
            }
        }
        Ok(Reply::json(200, &HookList { hooks }))
    }

    async fn is_paused(
        &self,
        tenant: &TenantId,
        conversation: ConversationId,
        hook: &Hook,
        max_age: Duration,
    ) -> Result<bool, Refusal> {
        Ok(self.accounts.standing(tenant, &hook.creator(), max_age).await? != Standing::Active
            || !self.has_manager(tenant, conversation, hook).await?)
    }

    /// Returns the hook in the path, and whether the caller manages its conversation. A tenant admin
    /// need not, if the hook is paused.
    async fn find(&self, call: &mut Call) -> Result<(ConversationId, Hook, bool), Refusal> {
        let (actor, id) = (call.actor()?, call.path(1)?.to_owned());
        let is_admin = call.require(Action::ManageBots).is_ok();
        let conversation = self.context.conversation(&actor.tenant, call.path(0)?)?;
        let authorized = self.authorize(&actor, call.path(0)?).await;
        let hooks = self.hooks(&actor.tenant, conversation).await?;
        match hooks.into_iter().find(|hook| hook.id == id) {
            Some(hook) if authorized.is_ok() => Ok((conversation, hook, true)),
            Some(hook)
                if is_admin
                    && self
                        .is_paused(&actor.tenant, conversation, &hook, Duration::ZERO)
                        .await? =>
            {
                Ok((conversation, hook, false))
            }
            Some(_) | None => Err(authorized.err().unwrap_or_else(|| not_found("hook"))),
        }
    }

    /// `POST /v1/conversations/{id}/hooks/{hook}/resume`. The caller takes it over if it cannot run for
    /// its creator.
    pub(crate) async fn resume(&self, mut call: Call) -> Result<Reply, Refusal> {
        let (conversation, hook, is_manager) = self.find(&mut call).await?;
        let (actor, presented, id) = (call.actor()?, call.grant()?, hook.id.clone());
        let creator = match self.accounts.renew(&actor, &presented, hook.creator()).await? {
            Some(grant) if self.has_manager(&actor.tenant, conversation, &hook).await? => {
                Creator { grant, ..hook.creator() }
            }
            Some(_) | None => {
                users_may::check(self.context.world.users_may(&actor), Ability::Integrate)?;
                Box::pin(self.accounts.successor(&actor, presented, !is_manager)).await?
            }
        };
        let renew = |mut hooks: Option<Vec<Hook>>| {
            if let Some(hook) = hooks.iter_mut().flatten().find(|hook| hook.id == id) {
                hook.created_by = creator.user.clone();
                hook.grant = Some(creator.grant.clone());
                hook.is_administered = creator.is_admin;
            }
            Ok(hooks)
        };
        let (table, key) = (self.table(&actor.tenant), conversation.to_string());
        let detail = json!({"conversation_id": conversation, "hook_id": id});
        audit::perform(&self.context, &actor, "hook.resume", detail, table.update(&key, renew))
            .await?;
        Ok(Reply::empty())
    }

    /// `DELETE /v1/conversations/{id}/hooks/{hook}`
    pub(crate) async fn delete(&self, mut call: Call) -> Result<Reply, Refusal> {
        let (conversation, hook, is_manager) = self.find(&mut call).await?;
        let (actor, id) = (call.actor()?, hook.id.as_str());
        if is_manager {
            self.check_unfrozen(&actor, conversation).await?;
        }
        let delete = self.revoke(&actor.tenant, conversation, id);
        let detail = json!({"conversation_id": conversation, "hook_id": id});
        audit::perform(&self.context, &actor, "hook.delete", detail, delete).await?;
        Ok(Reply::empty())
    }

    /// Deletes a hook. Returns whether it existed.
    pub(crate) async fn revoke(
        &self,
        tenant: &TenantId,
        conversation: ConversationId,
        id: &str,
    ) -> Result<bool, Refusal> {
        let mut has_existed = false;
        let remove = |hooks: Option<Vec<Hook>>| {
            let mut hooks = hooks.unwrap_or_default();
            has_existed |= hooks.iter().any(|hook| hook.id == id);
            hooks.retain(|hook| hook.id != id);
            Ok((!hooks.is_empty()).then_some(hooks))
        };
        self.table(tenant).update(&conversation.to_string(), remove).await?;
        Ok(has_existed)
    }

    /// `POST /v1/hooks/{secret}`
    pub(crate) async fn post(&self, mut call: Call) -> Result<Reply, Refusal> {
        let tenant = call.head.tenant.clone();
        let (conversation, hook) = self.admit(&tenant, call.path(0)?).await?;
        let (body, user) = (call.bytes().await?, hook.user());
        let key = call.header("idempotency-key").map(str::to_owned);
        let parse = move || Post::parse(&body, key.as_deref());
        let Post { mut first, mut rest, username, format } =
            self.parsers.run(&tenant, &user, parse).await??;
        for draft in rest.iter_mut().chain([&mut first]) {
            draft.sender_alias = hook_aliases::alias(&hook.id, &hook.created_by).map(Box::new);
        }
        // Once a post is admitted, the rate limit does not interrupt it.
        for _ in &rest {
            self.rates.lock().charge(&hook.secret_hash, Instant::now());
        }
        let waits = format != Format::Native && discord::waits(&call.head.query);
        let content = first.body.text().filter(|_| waits).map(str::to_owned);
        let message_id = MessageId::derive(&conversation, &user, &first.client_msg_id).to_string();
        let actor = Actor { tenant, user, device: username.or(hook.name) };
        Box::pin(self.checks.check_post(&actor, conversation, &first, &rest)).await?;
        let messages = 1 + rest.len();
        let ack = Box::pin(self.store(conversation, &actor, first, rest)).await?;
        metrics::counter!("hearth_hooks_posts_total").increment(1);
        Ok(if let Some(content) = content {
            Reply::json(200, &discord::message(&ack, &actor, &content))
                .header(MESSAGES_HEADER, messages)
        } else if format == Format::Discord {
            Reply::empty().header(MESSAGES_HEADER, messages)
        } else if format == Format::Slack {
            // Slack clients expect exactly this response body.
            Reply::stream(200, service::body("ok"))
                .header("content-type", "text/plain")
                .header(MESSAGES_HEADER, messages)
        } else {
            let durability = self.context.world.durability_of(&conversation.shard);
            Reply::json(200, &AckPayload::new(&ack, Some(message_id), durability))
        })
    }

    /// Commits all parts of a post together, and returns the ack of the first.
    async fn store(
        &self,
        conversation: ConversationId,
        hook: &Actor,
        first: Draft,
        rest: Vec<Draft>,
    ) -> Result<Ack, Refusal> {
        let send = |command: MeshCommand| self.context.command(conversation, hook.clone(), command);
        let parts = std::iter::once(first).chain(rest.iter().cloned()).collect();
        let Answer::Ack(ack) = send(MeshCommand::PostParts(parts)).await? else {
            return Err(unexpected_answer());
        };
        if !ack.duplicate {
            let later = rest.len() as u64;
            return Ok(Ack { seq: ack.seq - later, ver: ack.ver - later, ..ack });
        }
        // Only the first part has been compared, and the key may have been reused for another text.
        for draft in rest {
            send(MeshCommand::Post(draft)).await?;
        }
        Ok(ack)
    }

    /// Deletes the hooks of an erased user or conversation.
    pub(crate) async fn forget(&self, tenant: &TenantId, target: &Target) -> Result<(), Refusal> {
        match target {
            Target::Conversation(id) => self.table(tenant).delete(&id.to_string()).await,
            Target::User(user) => {
                if user.is_hook() {
                    hook_aliases::table(&self.context, tenant).delete(user.as_str()).await?;
                }
                forget_user(self.table(tenant), user).await
            }
        }
    }

    /// Looks up the hook for a secret and counts the post against its rate limit.
    async fn admit(
        &self,
        tenant: &TenantId,
        secret: &str,
    ) -> Result<(ConversationId, Hook), Refusal> {
        let (_, _, rest) = parse_locator(secret).ok_or_else(|| not_found("hook"))?;
        let (id, _) = rest.split_once('.').unwrap_or_default();
        let conversation = self.context.conversation(tenant, id).map_err(|_| not_found("hook"))?;
        let hash = names::hash(rest);
        // Check the rate limit first, so that a flood causes no reads. Invalid secrets are not
        // counted, because they would evict the counters of valid ones.
        self.rates.lock().check(&hash, Instant::now())?;
        let hooks = self.hooks(tenant, conversation).await?;
        let hook = hooks.into_iter().find(|hook| hook.secret_hash == hash);
        let hook = hook.ok_or_else(|| not_found("hook"))?;
        self.rates.lock().acquire(&hash, Instant::now())?;
        self.check_creator(tenant, conversation, &hook).await?;
        Ok((conversation, hook))
    }

    /// Returns `forbidden` unless the hook's creator could create it now.
    async fn check_creator(
        &self,
        tenant: &TenantId,
        conversation: ConversationId,
        hook: &Hook,
    ) -> Result<(), Refusal> {
        let forbidden = |message: &str| Err(Refusal::new(ErrorCode::Forbidden, message));
        if self.accounts.barred(tenant).await?.has_conversation(conversation) {
            return forbidden("the conversation is read-only, because its erasure is pending");
        }
        if self.accounts.is_suspended(tenant, &hook.user()).await? {
            return forbidden("the hook is suspended");
        }
        let standing = self.accounts.standing(tenant, &hook.creator(), Duration::ZERO).await?;
        standing.require(ErrorCode::Forbidden)?;
        if !self.has_manager(tenant, conversation, hook).await? {
            return forbidden(
                "the hook's creator is muted, or is no longer an admin of the conversation",
            );
        }
        Ok(())
    }

    /// Returns whether the hook's creator has the role in its conversation that it needs.
    async fn has_manager(
        &self,
        tenant: &TenantId,
        conversation: ConversationId,
        hook: &Hook,
    ) -> Result<bool, Refusal> {
        if hook.is_administered {
            return Ok(true);
        }
        let creator = Actor { tenant: tenant.clone(), user: hook.created_by.clone(), device: None };
        match self.context.query(conversation, Some(creator), MAY_MANAGE).await {
            Err(refusal)
                if [ErrorCode::Forbidden, conversation.non_member_code()]
                    .contains(&refusal.code) =>
            {
                Ok(false)
            }
            checked => checked.map(|_| true),
        }
    }

    /// Returns the group or channel with this id if the actor may manage its hooks.
    async fn authorize(&self, actor: &Actor, id: &str) -> Result<ConversationId, Refusal> {
        let conversation = self.context.conversation(&actor.tenant, id)?;
        self.context.query(conversation, Some(actor.clone()), MAY_MANAGE).await?;
        Ok(conversation)
    }

    /// Only a freeze stops a user who may manage hooks from posting.
    async fn check_unfrozen(&self, actor: &Actor, id: ConversationId) -> Result<(), Refusal> {
        self.context.query(id, Some(actor.clone()), Query::May(Permission::Post)).await.map(drop)
    }

    async fn hooks(
        &self,
        tenant: &TenantId,
        conversation: ConversationId,
    ) -> Result<Vec<Hook>, Refusal> {
        Ok(self.table(tenant).get(&conversation.to_string()).await?.unwrap_or_default())
    }

    /// Returns the table that has the hooks of each conversation.
    fn table(&self, tenant: &TenantId) -> Table {
        self.context.table(tenant, hook_aliases::HOOKS_TABLE)
    }
}

async fn forget_user(table: Table, user: &UserId) -> Result<(), Refusal> {
    let is_kept = |hook: &Hook| hook.created_by != *user && hook.user() != *user;
    let remove = |hooks: Option<Vec<Hook>>| {
        let kept: Vec<Hook> = hooks.into_iter().flatten().filter(is_kept).collect();
        Ok((!kept.is_empty()).then_some(kept))
    };
    for (key, hooks) in table.list::<Vec<Hook>>("").await? {
        if !hooks.iter().all(is_kept) {
            table.update(&key, remove).await?;
        }
    }
    Ok(())
}
