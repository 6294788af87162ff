//! A tenant's audit log, which records who did what and when. Every service may write to it. The
//! moderation service serves it to moderators, and the compliance service derives the hash-chained
//! log from it. An entry never contains message text, a secret or a URL.

use boxed_async::boxed_async;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wire::command::{Actor, Refusal};
use wire::service::{AppAccess, AppAccesses};
use wire::{Subject, TenantId, UserId};

use crate::call::{Call, Reply};
use crate::context::ServiceContext;
use crate::journal::{EntryId, Journal};

/// The name of the [`Journal`] that holds the entries.
pub const JOURNAL: &str = "audit";

/// The nouns of the actions that only the role `compliance` may see.
const RESTRICTED: [&str; 7] =
    ["app", "erasure", "retention", "legal_hold", "takeout", "residency", "mesh"];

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

impl Entry {
    /// Returns whether the entry is hidden from moderators. Such an entry is stored in its
    /// [pseudonymized](Entry::pseudonymized) form.
    #[must_use]
    pub fn is_restricted(&self) -> bool {
        self.action.split_once('.').is_some_and(|(noun, _)| RESTRICTED.contains(&noun))
    }

    /// Replaces user ids with subjects, and removes the free text of a suspension.
    #[must_use]
    pub fn pseudonymized(mut self, tenant: &TenantId) -> Self {
        self.by = self.by.and_then(|by| UserId::new(Subject::of(tenant, &by).as_str()).ok());
        if let Some(detail) = self.detail.as_object_mut() {
            detail.remove("reason");
            let user = detail.remove("user_id");
            if let Some(user) = user.and_then(|user| UserId::new(user.as_str()?).ok()) {
                detail.insert("subject".into(), Subject::of(tenant, &user).as_str().into());
            }
        }
        self
    }
}

/// Records a user's action and then applies it, so that no crash leaves an action without an entry.
/// If `apply` fails, a `request.fail` entry follows. Validate the request before this call.
pub async fn perform<T>(
    context: &ServiceContext,
    by: &Actor,
    action: &str,
    mut detail: Value,
    apply: impl Future<Output = Result<T, Refusal>>,
) -> Result<T, Refusal> {
    record(context, by, action, detail.clone()).await?;
    let refusal = match apply.await {
        Ok(value) => return Ok(value),
        Err(refusal) => refusal,
    };
    detail["request"] = action.into();
    detail["code"] = refusal.code.as_str().into();
    if let Err(error) = record(context, by, "request.fail", detail).await {
        tracing::warn!(tenant = %by.tenant, action, %error, "failed to audit the failure of an action");
    }
    Err(refusal)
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

/// Handles an edge's report of what the tenant's backend has accessed.
#[boxed_async]
pub async fn record_app_accesses(
    context: &ServiceContext,
    mut call: Call,
) -> Result<Reply, Refusal> {
    let AppAccesses { accesses } = call.json().await?;
    let mut entries = Vec::new();
    for (ts_ms, access) in accesses {
        let (action, detail) = match access {
            AppAccess::Read(id) => ("app.read", json!({"conversation_id": id})),
            AppAccess::Act(subject) => ("app.act", json!({"subject": subject})),
        };
        entries.push(Entry { ts_ms, by: Some(UserId::app()), action: action.to_owned(), detail });
    }
    let tenant = call.head.tenant;
    let appends: Vec<_> = entries.iter().map(|entry| append(context, &tenant, entry)).collect();
    try_join_all(appends).await?;
    Ok(Reply::empty())
}

/// Appends an entry. An identical entry is stored only once, so a consumer may safely repeat the
/// call.
#[boxed_async]
pub async fn append(
    context: &ServiceContext,
    tenant: &TenantId,
    entry: &Entry,
) -> Result<(), Refusal> {
    let entry = entry.clone();
    let entry = &if entry.is_restricted() { entry.pseudonymized(tenant) } else { entry };
    let dedupe_key = serde_json::to_string(entry).expect("plain data in memory always serializes");
    let journal = Journal::new(context, tenant, JOURNAL);
    if entry.is_restricted() {
        // Neither moderators nor erasures need these entries, and a backend can cause very many.
        return journal.append_unlisted(entry.ts_ms, &dedupe_key, entry).await;
    }
    journal.append(entry.ts_ms, &dedupe_key, entry).await.map(drop)
}

/// Returns one page of the entries that moderators may see, newest first. See [`Journal::page`].
#[boxed_async]
pub async fn page(
    context: &ServiceContext,
    tenant: &TenantId,
    after: Option<&EntryId>,
    limit: u16,
) -> Result<Vec<(EntryId, Entry)>, Refusal> {
    Journal::new(context, tenant, JOURNAL).page(after, limit).await
}
