//! The list of a tenant's bots. Edges sign a bot's token and accept it only while the bot is
//! listed and not paused.
//!
//! Ids are never reused, so the token of a deleted bot never becomes valid again.

use std::time::Duration;

use conversation::rights::Action;
use serde::{Deserialize, Serialize};
use serde_json::json;
use service::succession::{Departure, Succession};
use service::{Call, Reply, ServiceContext, audit, sanctions};
use tasks::clock::unix_ms;
use wire::command::{Actor, Refusal, UserCommand};
use wire::person::ProfileChange;
use wire::revocation::Grant;
use wire::{ErrorCode, Subject, TenantId, UserId};

use crate::accounts::{Accounts, Standing, is_bot_listed};
use crate::names::{Name, NameRequest};
use crate::outgoing::Outgoing;
use crate::{admins, bot_table, not_found, takeovers};

/// A bot user.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(transform = describe_token))]
struct Bot {
    user_id: UserId,
    /// The display name.
    name: Option<Name>,
    /// The admin who created the bot or last resumed it or replaced its token.
    created_by: UserId,
    /// When the bot was created, in Unix milliseconds.
    created_ms: u64,
    /// Whether its token is rejected because its creator was signed out, demoted or suspended.
    #[serde(skip_deserializing)]
    paused: bool,
}

/// An entry of the table of bots.
#[derive(Serialize)]
struct Stored<'a> {
    #[serde(flatten)]
    bot: &'a Bot,
    grant: Grant,
}

/// Response to `GET /v1/bots`.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct BotList {
    bots: Vec<Bot>,
}

/// Describes the field that the edge adds to the response of [`create`].
#[cfg(feature = "schema")]
fn describe_token(schema: &mut schemars::Schema) {
    let description = "The bot's token. Returned only on creation.";
    schema.ensure_object()["properties"]["token"] =
        json!({"type": "string", "description": description});
}

/// `POST /v1/bots`. The edge adds the token to the reply.
pub(crate) async fn create(context: &ServiceContext, mut call: Call) -> Result<Reply, Refusal> {
    call.require(Action::ManageBots)?;
    let (admin, name) = (call.actor()?, call.json::<NameRequest>().await?.validate()?);
    let (grant, creation) = (call.grant()?, call.creation()?);
    Box::pin(admins::confirm(context, &admin, &grant)).await?;
    let user_id = format!("{}{}", UserId::BOT_PREFIX, &creation.id_hex()[..16]);
    if let Some(earlier) = bot_table(context, &admin.tenant).get::<Bot>(&user_id).await? {
        return Ok(Reply::json(201, &earlier));
    }
    creation.check_new()?;
    let user_id = UserId::new(user_id).expect("a short hex id is valid");
    let stream = context.world.user_stream_id(&admin.tenant, &user_id);
    // Either command registers the bot as a known user, so that others can add it to conversations.
    let command = name.as_ref().map_or(UserCommand::Register, |name| {
        let display_name = Some(name.as_str().into());
        UserCommand::ChangeProfile(ProfileChange { display_name, ..ProfileChange::default() })
    });
    let actor = Actor { tenant: admin.tenant.clone(), user: user_id.clone(), device: None };
    let stream = stream.ok_or_else(|| not_found("tenant"))?;
    let (created_by, created_ms) = (admin.user.clone(), unix_ms());
    let bot = Bot { user_id, name, created_by, created_ms, paused: false };
    let create = async {
        context.command(stream, actor, command).await?;
        bot_table(context, &admin.tenant)
            .put(bot.user_id.as_str(), &Stored { bot: &bot, grant })
            .await
    };
    audit::perform(context, &admin, "bot.create", json!({"user_id": bot.user_id}), create).await?;
    Ok(Reply::json(201, &bot))
}

/// `GET /v1/bots`
pub(crate) async fn list(
    context: &ServiceContext,
    accounts: &Accounts,
    call: Call,
) -> Result<Reply, Refusal> {
    call.require(Action::ManageBots)?;
    let (tenant, requested) = (&call.head.tenant, tokio::time::Instant::now());
    let mut bots = Vec::new();
    for (_, bot) in bot_table(context, tenant).list::<Bot>("").await? {
        let standing = accounts.bot_standing(tenant, &bot.user_id, requested.elapsed()).await?;
        bots.push(Bot { paused: standing != Standing::Active, ..bot });
    }
    Ok(Reply::json(200, &BotList { bots }))
}

/// `POST /v1/bots/{user}/resume`. The caller becomes its creator.
pub(crate) async fn resume(
    context: &ServiceContext,
    accounts: &Accounts,
    call: Call,
) -> Result<Reply, Refusal> {
    call.require(Action::ManageBots)?;
    let (admin, presented, id) = (call.actor()?, call.grant()?, call.path(0)?.to_owned());
    let grant = accounts.successor(&admin, presented, true).await?.grant;
    let bot: Bot =
        bot_table(context, &admin.tenant).get(&id).await?.ok_or_else(|| not_found("bot"))?;
    let assign = Box::pin(assign(context, &admin.tenant, &bot, &admin.user, grant));
    audit::perform(context, &admin, "bot.resume", json!({"user_id": bot.user_id}), assign).await?;
    Ok(Reply::empty())
}

/// Returns `not_found` unless the bot is listed. An edge asks before it issues a new token.
pub(crate) async fn find(context: &ServiceContext, call: Call) -> Result<Reply, Refusal> {
    let bot = UserId::new(call.path(0)?).map_err(|_| not_found("bot"))?;
    let tenant = call.head.tenant.clone();
    let is_listed = is_bot_listed(context, &tenant, &bot).await?;
    is_listed.then(Reply::empty).ok_or_else(|| not_found("bot"))
}

/// Makes the admin in the path responsible for a bot whose tokens an edge has just revoked.
pub(crate) async fn hand_over(context: &ServiceContext, call: Call) -> Result<Reply, Refusal> {
    let grant = call.grant()?;
    let (tenant, id) = (call.head.tenant.clone(), call.path(0)?.to_owned());
    let admin = UserId::new(call.path(1)?).map_err(service::bad_request)?;
    let table = bot_table(context, &tenant);
    let bot: Bot = table.get(&id).await?.ok_or_else(|| not_found("bot"))?;
    assign(context, &tenant, &bot, &admin, grant).await.map(|()| Reply::empty())
}

async fn assign(
    context: &ServiceContext,
    tenant: &TenantId,
    bot: &Bot,
    admin: &UserId,
    grant: Grant,
) -> Result<(), Refusal> {
    // This also cancels an assignment that waits for another admin.
    takeovers::assign(context, tenant, &bot.user_id, admin, Some(grant)).await
}

/// `DELETE /v1/bots/{user}`
pub(crate) async fn delete(
    context: &ServiceContext,
    outgoing: &Outgoing,
    call: Call,
) -> Result<Reply, Refusal> {
    call.require(Action::ManageBots)?;
    let admin = call.actor()?;
    let bot = UserId::new(call.path(0)?).ok().filter(UserId::is_bot);
    let bot = bot.ok_or_else(|| not_found("bot"))?;
    let was_listed = is_bot_listed(context, &admin.tenant, &bot).await?;
    if was_listed {
        let delete = async { bot_table(context, &admin.tenant).delete(bot.as_str()).await };
        audit::perform(context, &admin, "bot.delete", json!({"user_id": bot}), delete).await?;
    }
    // Do this even if the bot was not listed: an earlier request may have failed between the steps.
    outgoing.unsubscribe_user(&admin.tenant, &bot).await?;
    sanctions::retire_bot(context, &admin.tenant, &bot).await?;
    Succession::new(context, &admin.tenant, &bot).depart_all(Departure::Leave).await?;
    was_listed.then(Reply::empty).ok_or_else(|| not_found("bot"))
}

/// Deletes the bot with this subject, if there is one.
pub(crate) async fn revoke(
    context: &ServiceContext,
    outgoing: &Outgoing,
    tenant: &TenantId,
    subject: &Subject,
) -> Result<(), Refusal> {
    let Some(bot) = takeovers::find_bot(context, tenant, subject.as_str()).await? else {
        return Ok(());
    };
    // The restore repeats the bot's departures from its groups separately.
    outgoing.unsubscribe_user(tenant, &bot).await?;
    sanctions::retire_bot(context, tenant, &bot).await?;
    bot_table(context, tenant).delete(bot.as_str()).await
}

/// Deletes an erased bot, or the bots of an erased user, who still knows their tokens.
pub(crate) async fn forget(
    context: &ServiceContext,
    outgoing: &Outgoing,
    tenant: &TenantId,
    user: &UserId,
) -> Result<(), Refusal> {
    Box::pin(takeovers::complete(context, tenant, user)).await?;
    for (_, bot) in bot_table(context, tenant).list::<Bot>("").await? {
        if bot.user_id == *user || bot.created_by == *user {
            outgoing.unsubscribe_user(tenant, &bot.user_id).await?;
            // The id of an erased bot must not be stored.
            if bot.user_id != *user {
                sanctions::retire_bot(context, tenant, &bot.user_id).await?;
            }
            Box::pin(service::succession::erase_bot(context, tenant, &bot.user_id)).await?;
        }
    }
    Ok(())
}

/// Confirms to an edge that the bot in the path exists and is not paused. This operation
/// has no public route.
pub(crate) async fn confirm(accounts: &Accounts, call: Call) -> Result<Reply, Refusal> {
    let bot = UserId::new(call.path(0)?).map_err(|_| not_found("bot"))?;
    let standing = accounts.bot_standing(&call.head.tenant, &bot, Duration::ZERO).await?;
    standing.require(ErrorCode::Unauthenticated).map(|()| Reply::empty())
}
