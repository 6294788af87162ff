//! A tenant's audit log, which records who did what and when. Every service may write to it, and
//! the moderation service serves it. An entry never contains message text, a secret or a URL.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use wire::command::{Actor, Refusal};
use wire::{TenantId, UserId};

use crate::context::ServiceContext;
use crate::journal::{EntryId, Journal};

const JOURNAL: &str = "audit";

/// An entry in a tenant's audit stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AuditEntry"))]
pub struct Entry {
    /// When the action was taken, in Unix milliseconds.
    pub ts_ms: u64,
    /// The acting user. Absent if an automatic rule acted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<UserId>,
    /// The action as a noun and a verb, such as `user.suspend`.
    pub action: String,
    /// The ids of the affected resources.
    #[cfg_attr(feature = "schema", schemars(with = "serde_json::Map<String, Value>"))]
    pub detail: Value,
}

/// Records a user's action with the current time.
pub async fn record(
    context: &ServiceContext,
    by: &Actor,
    action: &str,
    detail: Value,
) -> Result<(), Refusal> {
    let (ts_ms, action) = (tasks::clock::unix_ms(), action.to_owned());
    append(context, &by.tenant, &Entry { ts_ms, by: Some(by.user.clone()), action, detail }).await
}

/// Appends an entry. An identical entry is stored only once, so a consumer may safely repeat the
/// call.
pub async fn append(
    context: &ServiceContext,
    tenant: &TenantId,
    entry: &Entry,
) -> Result<(), Refusal> {
    let dedupe_key = serde_json::to_string(entry).expect("plain data in memory always serializes");
    Box::pin(Journal::new(context, tenant, JOURNAL).append(entry.ts_ms, &dedupe_key, entry))
        .await
        .map(drop)
}

/// Returns one page of the audit log, newest first. See [`Journal::page`].
pub async fn page(
    context: &ServiceContext,
    tenant: &TenantId,
    after: Option<&EntryId>,
    limit: u16,
) -> Result<Vec<(EntryId, Entry)>, Refusal> {
    Journal::new(context, tenant, JOURNAL).page(after, limit).await
}
