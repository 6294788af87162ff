//! The creators of a tenant's bots. The hooks service writes the list. A bot stops while its creator
//! is suspended or awaits erasure.

use serde::Deserialize;
use serde_json::{Map, Value};
use wire::command::Refusal;
use wire::{TenantId, UserId};

use crate::context::ServiceContext;
use crate::succession::{Departure, Succession};

/// The name of the table, which has one entry for each bot.
pub const TABLE: &str = "hooks/bots";

/// The part of an entry that identifies a bot and its creator.
#[derive(Deserialize)]
pub struct Bot {
    pub(crate) user_id: UserId,
    pub created_by: UserId,
    #[serde(default)]
    pub(crate) is_leaving: bool,
}

/// Deletes a bot for an erasure. Its entry goes last, so that a retry still finds it. The entry is
/// marked first, so that the bot also leaves a group whose freeze ends between the steps.
///
/// # Errors
/// Fails if the table or a group is unavailable.
pub async fn erase(
    context: &ServiceContext,
    tenant: &TenantId,
    bot: &UserId,
) -> Result<(), Refusal> {
    let table = context.table(tenant, TABLE);
    let mark = |mut stored: Option<Map<String, Value>>| {
        if let Some(fields) = &mut stored {
            fields.insert("is_leaving".to_owned(), true.into());
        }
        Ok(stored)
    };
    table.update(bot.as_str(), mark).await?;
    Succession::new(context, tenant, bot).depart_all(Departure::Leave).await?;
    table.delete(bot.as_str()).await
}

pub(crate) async fn list(context: &ServiceContext, tenant: &TenantId) -> Result<Vec<Bot>, Refusal> {
    let entries = context.table(tenant, TABLE).list::<Bot>("").await?;
    Ok(entries.into_iter().map(|(_, bot)| bot).collect())
}
