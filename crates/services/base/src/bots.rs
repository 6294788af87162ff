//! The creators of a tenant's bots. The hooks service writes the list. A bot stops while its creator
//! is suspended or awaits erasure.

use serde::Deserialize;
use wire::command::Refusal;
use wire::revocation::{Grant, UNNUMBERED};
use wire::{TenantId, UserId};

use crate::context::ServiceContext;

/// The name of the table, which has one entry for each bot.
pub const TABLE: &str = "hooks/bots";

/// The part of an entry that identifies a bot and its creator.
#[derive(Deserialize)]
pub struct Bot {
    pub(crate) user_id: UserId,
    pub created_by: UserId,
    #[serde(default)]
    pub(crate) is_leaving: bool,
    created_ms: u64,
    /// Release 0.2.0 wrote none.
    grant: Option<Grant>,
}

impl Bot {
    #[must_use]
    pub fn grant(&self) -> Grant {
        self.grant.clone().unwrap_or_else(|| Grant::new(self.created_ms, UNNUMBERED, None))
    }
}

pub(crate) async fn list(context: &ServiceContext, tenant: &TenantId) -> Result<Vec<Bot>, Refusal> {
    let entries = context.table(tenant, TABLE).list::<Bot>("").await?;
    Ok(entries.into_iter().map(|(_, bot)| bot).collect())
}
