//! The hash-chained audit log.
//!
//! The chain is a pure function of the replicated changes of the [audit journal](service::audit).
//! Any node may therefore extend it at any time: concurrent or repeated runs write the same links.

use std::sync::Arc;
use std::time::Duration;

use conversation::rights::Action;
use data_encoding::HEXLOWER;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use service::audit::{Entry, JOURNAL};
use service::journal::Journal;
use service::{Call, Reply, Table, bad_request};
use sha2::{Digest as _, Sha256};
use wire::change::Event;
use wire::command::{Answer, Delivery, Query, Refusal};
use wire::{ErrorCode, TenantId, UserId};

use crate::jobs::Job;
use crate::{Shared, signing};

/// The hash that precedes the first entry.
pub(crate) const INITIAL_HASH: &str =
    "0000000000000000000000000000000000000000000000000000000000000000";

const TABLE: &str = "audit-chain";
/// Lists the pages in the buckets, by their first entry.
pub(crate) const PAGES_TABLE: &str = "audit-pages";
const CURSOR_KEY: &str = "cursor";
const LINKS_PER_TABLE: u64 = 2_048;
/// A longer `detail` is replaced by its hash, so that a table and a full page stay within bounds.
const DETAIL_BYTES_MAX: usize = 3_500;
const BATCH: u16 = 64;
const PAGE_MAX: u16 = 1_000;
/// Maximum time that a read waits for the newest entries to be chained.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) const JOB: Job = Job {
    table: "audit/",
    run: |shared, tenant| {
        Box::pin(async move { Chain::new(&shared, &tenant).extend().await.map(|()| None) })
    },
};

/// An entry of the hash-chained audit log.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct AuditLine {
    /// The number of the entry. Starts at 1 and has no gaps.
    pub(crate) n: u64,
    /// JSON text with `ts_ms`, `action`, `detail` and optionally `by`. Users appear as subjects.
    pub(crate) line: String,
    /// SHA-256, in hex, of the previous entry's `hash` followed by `line`.
    pub(crate) hash: String,
}

/// Response to `GET /v1/audit`.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct AuditLog {
    /// Oldest first.
    pub(crate) entries: Vec<AuditLine>,
    /// A JWS of `tenant` and of `n` and `hash` of the page's last entry. The claims `after` and
    /// `after_hash` identify the entry before the page.
    pub(crate) head: String,
}

/// The end of the chain, and the journal change up to which it is complete.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Cursor {
    segment: u32,
    ver: u64,
    n: u64,
    hash: String,
}

impl Default for Cursor {
    fn default() -> Self {
        Self { segment: 0, ver: 0, n: 0, hash: INITIAL_HASH.into() }
    }
}

#[derive(Serialize, Deserialize)]
struct Link {
    line: String,
    cursor: Cursor,
}

/// A value in the journal.
#[derive(Serialize, Deserialize)]
struct JournalEntry {
    #[serde(flatten)]
    entry: Entry,
    /// Whether an erasure has rewritten the entry, which is then already in the chain.
    /// Services append a bare [`Entry`], which does not have this field.
    #[serde(default)]
    redacted: bool,
}

pub(crate) fn next_hash(previous: &str, line: &str) -> String {
    HEXLOWER.encode(&Sha256::new().chain_update(previous).chain_update(line).finalize())
}

/// Returns the line for a change of the journal, unless the change adds no entry.
fn line_of(event: &Event) -> Option<String> {
    let stored = event.stored()?;
    let JournalEntry { entry, redacted } = serde_json::from_slice(stored.value.as_ref()?).ok()?;
    let mut entry = if entry.is_restricted() { entry } else { entry.pseudonymized(&stored.tenant) };
    let detail = entry.detail.to_string();
    if detail.len() > DETAIL_BYTES_MAX {
        entry.detail = json!({"sha256": HEXLOWER.encode(&Sha256::digest(detail))});
    }
    serde_json::to_string(&entry).ok().filter(|_| !redacted)
}

struct Chain<'a> {
    shared: &'a Shared,
    tenant: &'a TenantId,
    state: Table,
}

impl<'a> Chain<'a> {
    fn new(shared: &'a Shared, tenant: &'a TenantId) -> Self {
        Self { shared, tenant, state: shared.context.table(tenant, TABLE) }
    }

    /// Chains all entries that the journal contains now.
    async fn extend(&self) -> Result<(), Refusal> {
        let newest = Journal::new(&self.shared.context, self.tenant, JOURNAL).head().await?;
        let mut cursor: Cursor = self.state.get(CURSOR_KEY).await?.unwrap_or_default();
        loop {
            let changes = self.changes(&cursor).await?;
            if changes.is_empty() {
                if cursor.segment >= newest {
                    return Ok(());
                }
                (cursor.segment, cursor.ver) = (cursor.segment + 1, 0);
            }
            let (before, mut links) = (cursor.clone(), Vec::new());
            for Delivery { change, .. } in changes {
                cursor.ver = change.ver;
                if let Some(line) = line_of(&change.event) {
                    (cursor.n, cursor.hash) = (cursor.n + 1, next_hash(&cursor.hash, &line));
                    links.push(Link { line, cursor: cursor.clone() });
                }
            }
            if !links.is_empty() {
                self.write(&before, links).await?;
                self.state.update(CURSOR_KEY, |old| Ok(old.max(Some(cursor.clone())))).await?;
            }
        }
    }

    /// Returns the next changes of the journal. No failover can discard those of a table.
    async fn changes(&self, cursor: &Cursor) -> Result<Vec<Delivery>, Refusal> {
        let table = format!("{JOURNAL}/{}", cursor.segment);
        let id = self.shared.context.world.table_id(self.tenant, &table).ok_or_else(unavailable)?;
        let after_ver = cursor.ver;
        let query = Query::Changes { after_ver, limit: BATCH };
        match self.shared.context.query(id, None, query).await {
            Ok(Answer::Changes { changes, head_ver })
                if head_ver <= after_ver || !changes.is_empty() =>
            {
                Ok(changes)
            }
            Ok(_) => Err(unavailable()),
            Err(refusal) => Err(refusal),
        }
    }

    /// Stores links, and copies them as a signed page to the region's bucket if it has one.
    async fn write(&self, before: &Cursor, links: Vec<Link>) -> Result<(), Refusal> {
        try_join_all(links.iter().map(|link| self.put(link))).await?;
        let zone = self.shared.context.world.tenancy(self.tenant).ok_or_else(unavailable)?.zone;
        let archive = self.shared.archives.open(zone).await?;
        if archive.is_bucket() {
            let (first, last) = (before.n + 1, before.n + links.len() as u64);
            let prefix = crate::archive::prefix(crate::archive::AUDIT, self.tenant);
            let key = format!("{prefix}/{first:012}-{last:012}.json");
            let page = json!(self.sign(before, links).await?);
            archive.put(&key, page.to_string().into()).await?;
            archive.retain(&key).await?;
            let table = format!("{PAGES_TABLE}/{}", first / LINKS_PER_TABLE);
            self.shared.context.table(self.tenant, &table).put(&key_of(first), &key).await?;
        }
        Ok(())
    }

    async fn put(&self, link: &Link) -> Result<(), Refusal> {
        self.table_of(link.cursor.n).put(&key_of(link.cursor.n), link).await
    }

    fn table_of(&self, n: u64) -> Table {
        self.shared.context.table(self.tenant, &format!("{TABLE}/{}", n / LINKS_PER_TABLE))
    }

    async fn page(&self, after: u64, limit: u16) -> Result<AuditLog, Refusal> {
        let end: Cursor = self.state.get(CURSOR_KEY).await?.unwrap_or_default();
        let before = match after {
            0 => Cursor::default(),
            n if n >= end.n => end.clone(),
            n => self.table_of(n).get::<Link>(&key_of(n)).await?.ok_or_else(unavailable)?.cursor,
        };
        let last = end.n.min(before.n + u64::from(limit));
        let (mut links, mut cursor) = (Vec::new(), before.clone());
        while cursor.n < last {
            let n = cursor.n;
            let found = self.table_of(n + 1).page::<Link>("", Some(&key_of(n)), limit).await?;
            for (_, link) in found {
                if link.cursor.n == cursor.n + 1 && link.cursor.n <= last {
                    cursor = link.cursor.clone();
                    links.push(link);
                }
            }
            if cursor.n == n {
                // The link was lost with damaged storage. The next run derives it again.
                self.state.put(CURSOR_KEY, &cursor).await?;
                return Err(unavailable());
            }
        }
        self.sign(&before, links).await
    }

    async fn sign(&self, before: &Cursor, links: Vec<Link>) -> Result<AuditLog, Refusal> {
        let last = links.last().map_or(before, |link| &link.cursor);
        let head = signing::key(self.shared, self.tenant).await?.sign(&json!({
            "tenant": self.tenant,
            "n": last.n,
            "hash": last.hash,
            "after": before.n,
            "after_hash": before.hash,
        }));
        let entry = |Link { line, cursor }| AuditLine { n: cursor.n, line, hash: cursor.hash };
        Ok(AuditLog { entries: links.into_iter().map(entry).collect(), head })
    }
}

fn key_of(n: u64) -> String {
    format!("{n:020}")
}

fn unavailable() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "the audit log is catching up; try again")
}

/// Replaces a user's id in the journal. The chain keeps the entries, under the user's subject.
pub(crate) async fn forget(
    shared: &Shared,
    tenant: &TenantId,
    user: &UserId,
) -> Result<(), Refusal> {
    let redact = |stored: &mut JournalEntry| {
        let Entry { by, detail, .. } = &mut stored.entry;
        let (is_actor, is_target) = (by.as_ref() == Some(user), detail["user_id"] == user.as_str());
        if is_actor {
            *by = Some(UserId::erased());
        }
        if let Some(detail) = detail.as_object_mut().filter(|_| is_target) {
            detail.insert("user_id".into(), UserId::ERASED.into());
            detail.remove("reason");
        }
        stored.redacted = true;
        is_actor || is_target
    };
    rewrite(shared, tenant, &redact).await
}

/// Removes all user ids and details from the journal. The chain keeps the entries.
pub(crate) async fn forget_everyone(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    let redact = |stored: &mut JournalEntry| {
        let entry = &mut stored.entry;
        let has_ids = entry.by.is_some() || entry.detail != json!({});
        (entry.by, entry.detail, stored.redacted) = (None, json!({}), true);
        has_ids
    };
    rewrite(shared, tenant, &redact).await
}

/// Stores the changed form of each entry for which `redact` returns `true`.
async fn rewrite(
    shared: &Shared,
    tenant: &TenantId,
    redact: &(dyn Fn(&mut JournalEntry) -> bool + Sync),
) -> Result<(), Refusal> {
    let (journal, mut after) = (Journal::new(&shared.context, tenant, JOURNAL), None);
    loop {
        let mut page = journal.page::<JournalEntry>(after.as_ref(), PAGE_MAX).await?;
        after = page.get(usize::from(PAGE_MAX) - 1).map(|(id, _)| id.clone());
        page.retain_mut(|(_, stored)| redact(stored));
        if !page.is_empty() {
            // The original values are scrubbed once they are replaced, so chain them first.
            Box::pin(Chain::new(shared, tenant).extend()).await?;
        }
        for (id, _) in page {
            let change = |mut stored: Option<JournalEntry>| {
                stored.as_mut().map(redact);
                Ok(stored)
            };
            journal.update(&id, change).await?;
        }
        if after.is_none() {
            return Ok(());
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PageQuery {
    #[serde(default)]
    after: u64,
    limit: Option<u16>,
}

pub(crate) async fn call(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    call.require(Action::ReadAudit)?;
    let PageQuery { after, limit } = call.parameters()?;
    let limit = limit.unwrap_or(PAGE_MAX);
    if !(1..=PAGE_MAX).contains(&limit) {
        return Err(bad_request(format!("limit must be between 1 and {PAGE_MAX}")));
    }
    let chain = Chain::new(shared, &call.head.tenant);
    // If this fails, the job adds the missing entries later.
    let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, Box::pin(chain.extend())).await;
    Ok(Reply::json(200, &chain.page(after, limit).await?))
}
