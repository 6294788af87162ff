//! Takeouts: ZIP archives of a user's data or of a legal hold's copy. An archive is stored in the
//! region that built it.
//!
//! | key under `takeouts/TENANT/ID` | content |
//! |---|---|
//! | `work/records/CONVERSATION` | the gathered records, which a resumed job does not read again |
//! | `zip/ATTEMPT` | the archive |
//! | `zip/ATTEMPT.checksums` | its checksums, which can be too many for a table entry |

pub(crate) mod api;
mod build;
mod hold;
mod html;
mod job;
mod user;
mod zip;

use std::sync::Arc;
use std::time::Duration;

use conversation::dates::BELIEVED_MS;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use service::Table;
use service::pools::{FairSemaphore, Pacer, queue};
use wire::command::Refusal;
use wire::{ConversationId, ConversationKind, RegionId, Subject, TenantId, UserId};

use crate::archive::{self, found};
use crate::clock::Clock;
use crate::jobs::{Job, Outcome};
use crate::{Shared, erasure_queue, history, holds};
pub(crate) use api::call;

pub(crate) const JOB: Job =
    Job { table: TABLE, run: |shared, tenant| Box::pin(job::run(shared, tenant)) };

/// Removes the takeouts of released holds.
pub(crate) const RELEASE_JOB: Job = Job {
    table: service::legal_holds::TABLE,
    run: |shared, tenant| Box::pin(forget_released(shared, tenant)),
};

pub(crate) const TABLE: &str = "takeouts";
pub(crate) const ID_PREFIX: &str = "tko_";
const DAY_MS: u64 = 24 * 60 * 60 * 1000;
const KEEP_MS: u64 = 7 * DAY_MS;
const CONCURRENT_BUILDS_MAX: usize = 4;

/// The limits of a node.
pub(crate) struct Limits {
    builds: FairSemaphore<TenantId, ()>,
    /// The download bandwidth of each takeout. Downloads share their links with messages.
    bandwidth: Pacer<String>,
}

impl Default for Limits {
    fn default() -> Self {
        let builds = queue::fair_semaphore("compliance_takeouts", CONCURRENT_BUILDS_MAX);
        Self { builds, bandwidth: Pacer::new(Duration::ZERO) }
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Takeout {
    of: Origin,
    requester: Subject,
    requested_ms: u64,
    /// The requester, until the job has written the request to the audit log.
    unaudited: Option<UserId>,
    phase: Phase,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Origin {
    User { subject: Subject, stream: ConversationId },
    Hold(String),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Phase {
    Running(Input),
    Ready(Output),
    /// The job deletes the objects in every region, and then the entry.
    Removed,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Input {
    /// Only edges know a user's devices, so the request brings them.
    User {
        user: UserId,
        devices: Value,
    },
    Hold(String),
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Output {
    region: RegionId,
    /// The object's key.
    pub(crate) key: String,
    pub(crate) sha256: String,
    pub(crate) kept_until_ms: u64,
    /// Signs the download URLs.
    secret: String,
}

impl Output {
    /// Returns the time for which the archive is kept at least.
    fn remaining(&self, clock: &Clock) -> Duration {
        let built_ms = self.kept_until_ms.saturating_sub(KEEP_MS);
        // One that was dated by a fast clock would otherwise be kept that much longer.
        if clock.is_future(built_ms.saturating_sub(BELIEVED_MS)) && !clock.is_behind() {
            return Duration::ZERO;
        }
        let remaining = Duration::from_millis(KEEP_MS).saturating_sub(clock.age(built_ms));
        // After a jump, the age rises twice as fast.
        if self.kept_until_ms <= clock.now_ms() { remaining / 2 } else { remaining }
    }
}

impl Takeout {
    fn has_ended(&self, clock: &Clock) -> bool {
        match &self.phase {
            Phase::Running(_) => false,
            Phase::Ready(output) => output.remaining(clock).is_zero(),
            Phase::Removed => true,
        }
    }

    /// Returns whether the takeout may exist. An erasure or a release ends it at once, even if the
    /// job of that erasure or release has missed it or has not reached it yet.
    async fn is_valid(&self, shared: &Shared, tenant: &TenantId) -> Result<bool, Refusal> {
        if self.has_ended(&Clock::of_tenant(shared, tenant).await?) {
            return Ok(false);
        }
        Ok(match &self.of {
            Origin::User { subject, .. } => {
                !erasure_queue::is_erased(shared, tenant, subject).await?
            }
            Origin::Hold(id) => found(holds::is_active(shared, tenant, id).await)?.is_some(),
        })
    }

    fn audit_detail(&self, id: &str) -> Value {
        match &self.of {
            Origin::User { subject, .. } => json!({"takeout_id": id, "subject": subject}),
            Origin::Hold(hold) => json!({"takeout_id": id, "legal_hold_id": hold}),
        }
    }
}

/// Returns the archive in the table entry of a takeout, if it is ready.
pub(crate) fn output(entry: &[u8]) -> serde_json::Result<Option<Output>> {
    let takeout: Takeout = serde_json::from_slice(entry)?;
    Ok(if let Phase::Ready(output) = takeout.phase { Some(output) } else { None })
}

/// Removes the takeouts of an erased user, and those that name them as a counterpart.
pub(crate) async fn forget(
    shared: &Shared,
    tenant: &TenantId,
    user: &UserId,
) -> Result<(), Refusal> {
    let erased = Subject::of(tenant, user);
    let Some(own) = shared.context.world.user_stream_id(tenant, user) else { return Ok(()) };
    let mut directs = history::conversations_of(shared, own).await?;
    directs.retain(|id| id.kind == ConversationKind::Direct);
    for (id, takeout) in all(shared, tenant).await? {
        if let Origin::User { subject, stream } = &takeout.of
            && (*subject == erased || is_in_any(shared, *stream, &directs).await?)
        {
            remove(shared, tenant, &id).await?;
        }
        if takeout.requester == erased {
            Box::pin(job::write_audit(shared, tenant, &id, &takeout)).await?;
        }
    }
    Ok(())
}

/// Removes the takeouts of the present and former members of an erased conversation, unless they
/// were requested after the erasure and therefore omit it.
pub(crate) async fn forget_conversation(
    shared: &Shared,
    tenant: &TenantId,
    conversation: ConversationId,
) -> Result<(), Refusal> {
    let pending = erasure_queue::pending(shared, tenant).await?;
    let erasure = pending.iter().find(|(id, _)| id.conversation() == Some(conversation));
    // Allow for the time that the erasure took to be committed.
    let until_ms = erasure.map_or(u64::MAX, |(_, effective_ms)| effective_ms + 10_000);
    for (id, takeout) in all(shared, tenant).await? {
        if let Origin::User { stream, .. } = takeout.of
            && takeout.requested_ms <= until_ms
            && is_in_any(shared, stream, &[conversation]).await?
        {
            remove(shared, tenant, &id).await?;
        }
    }
    Ok(())
}

/// Returns whether the user of a stream is or was in one of the conversations.
async fn is_in_any(
    shared: &Shared,
    stream: ConversationId,
    conversations: &[ConversationId],
) -> Result<bool, Refusal> {
    let joined = history::conversations_of(shared, stream).await?;
    Ok(joined.iter().any(|id| conversations.contains(id)))
}

async fn forget_released(shared: Arc<Shared>, tenant: TenantId) -> Outcome {
    for (id, takeout) in all(&shared, &tenant).await? {
        if matches!(takeout.of, Origin::Hold(_)) && !takeout.is_valid(&shared, &tenant).await? {
            remove(&shared, &tenant, &id).await?;
        }
    }
    Ok(None)
}

/// Deletes this region's objects of the takeouts that have ended.
pub(crate) async fn sweep(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    let archive = shared.archives.of(tenant).await?;
    for id in archive.children(&archive::prefix(archive::TAKEOUTS, tenant)).await? {
        if find(shared, tenant, &id).await?.is_none() {
            archive.delete_under(&prefix(tenant, &id)).await?;
        }
    }
    Ok(())
}

async fn remove(shared: &Shared, tenant: &TenantId, id: &str) -> Result<(), Refusal> {
    let remove = |old: Option<Takeout>| Ok(old.map(|old| Takeout { phase: Phase::Removed, ..old }));
    Box::pin(table(shared, tenant).update(id, remove)).await.map(drop)
}

/// Returns a takeout if it [is valid](Takeout::is_valid).
async fn find(shared: &Shared, tenant: &TenantId, id: &str) -> Result<Option<Takeout>, Refusal> {
    if !id.starts_with(ID_PREFIX) {
        return Ok(None);
    }
    let Some(takeout) = table(shared, tenant).get::<Takeout>(id).await? else { return Ok(None) };
    let is_valid = Box::pin(takeout.is_valid(shared, tenant)).await?;
    Ok(is_valid.then_some(takeout))
}

async fn all(shared: &Shared, tenant: &TenantId) -> Result<Vec<(String, Takeout)>, Refusal> {
    table(shared, tenant).list(ID_PREFIX).await
}

fn table(shared: &Shared, tenant: &TenantId) -> Table {
    shared.context.table(tenant, TABLE)
}

fn prefix(tenant: &TenantId, id: &str) -> String {
    format!("{}/{id}", archive::prefix(archive::TAKEOUTS, tenant))
}

/// Returns the key of the object without which a takeout's archive cannot be downloaded.
#[must_use]
pub fn checksums_key(archive_key: &str) -> String {
    format!("{archive_key}.checksums")
}

/// The key of the id and time of a user's latest takeout of their own.
fn latest_key(user: &Subject) -> String {
    format!("latest/{user}")
}
