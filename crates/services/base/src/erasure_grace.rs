//! The erasures that are in their grace period. The compliance service writes the list. Other
//! services treat these users as suspended, and these conversations as read-only.

use std::collections::{HashMap, HashSet};

use serde::de::IgnoredAny;
use wire::command::Refusal;
use wire::{ConversationId, Subject, TenantId};

use crate::context::ServiceContext;

/// Each value of this table is a map whose keys are erasure ids.
pub const TABLE: &str = "erasure-grace";
/// An erasure id is this prefix followed by a subject or a conversation id.
pub const ID_PREFIX: &str = "ers_";
/// The id of a tenant's erasure has this between [`ID_PREFIX`] and the subject of `all:`.
pub const TENANT_INFIX: &str = "tenant_";

/// The targets of a tenant's erasures that are in their grace period.
#[derive(Default)]
pub struct Targets {
    pub has_tenant: bool,
    pub users: HashSet<Subject>,
    pub conversations: HashSet<ConversationId>,
}

impl Targets {
    pub async fn load(context: &ServiceContext, tenant: &TenantId) -> Result<Self, Refusal> {
        let buckets = context.table(tenant, TABLE).list::<HashMap<String, IgnoredAny>>("").await?;
        let ids = buckets.iter().flat_map(|(_, bucket)| bucket.keys());
        let mut targets = Self::default();
        for target in ids.filter_map(|id| id.strip_prefix(ID_PREFIX)) {
            targets.has_tenant |= target.starts_with(TENANT_INFIX);
            targets.users.extend(target.parse::<Subject>());
            targets.conversations.extend(target.parse::<ConversationId>());
        }
        Ok(targets)
    }
}
