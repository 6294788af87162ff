//! Assigns a bot to the admin who has taken it over.
//!
//! The ledger names that admin only by subject. If a restored backup has no trace of their id, the
//! assignment waits here until their next request or their erasure.

use serde_json::{Value, json};
use service::{ServiceContext, Table};
use wire::command::Refusal;
use wire::revocation::Grant;
use wire::{Subject, TenantId, UserId};

use crate::bot_table;

/// Makes an admin responsible for a bot, unless it has been deleted. `grant` replaces the bot's.
pub(crate) async fn assign(
    context: &ServiceContext,
    tenant: &TenantId,
    bot: &UserId,
    admin: &UserId,
    grant: Option<Grant>,
) -> Result<(), Refusal> {
    let assign = |mut stored: Option<Value>| {
        if let Some(stored) = &mut stored {
            stored["created_by"] = json!(admin);
            if let Some(grant) = &grant {
                stored["grant"] = json!(grant);
            }
        }
        Ok(stored)
    };
    bot_table(context, tenant).update(bot.as_str(), assign).await?;
    let key = Subject::of(tenant, bot);
    waiting(context, tenant).update(key.as_str(), |_: Option<Subject>| Ok(None)).await.map(drop)
}

/// Stores an assignment to an admin whose id is unknown.
pub(crate) async fn defer(
    context: &ServiceContext,
    tenant: &TenantId,
    bot: &Subject,
    admin: &Subject,
) -> Result<(), Refusal> {
    waiting(context, tenant).put(bot.as_str(), admin).await
}

/// Completes the assignments that wait for this user.
pub(crate) async fn complete(
    context: &ServiceContext,
    tenant: &TenantId,
    user: &UserId,
) -> Result<(), Refusal> {
    let table = waiting(context, tenant);
    for (key, admin) in table.list::<Subject>("").await? {
        if admin == Subject::of(tenant, user) {
            match find_bot(context, tenant, &key).await? {
                Some(bot) => assign(context, tenant, &bot, user, None).await?,
                None => table.delete(&key).await?,
            }
        }
    }
    Ok(())
}

/// Returns the bot with this subject, if there is one.
pub(crate) async fn find_bot(
    context: &ServiceContext,
    tenant: &TenantId,
    subject: &str,
) -> Result<Option<UserId>, Refusal> {
    let bots = bot_table(context, tenant).list::<Value>("").await?;
    let mut ids = bots.iter().filter_map(|(id, _)| UserId::new(id.as_str()).ok());
    Ok(ids.find(|id| Subject::of(tenant, id).as_str() == subject))
}

/// Maps the subject of a bot to that of its new admin.
fn waiting(context: &ServiceContext, tenant: &TenantId) -> Table {
    context.table(tenant, "hooks/takeovers")
}
