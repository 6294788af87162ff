//! Legal holds. A hold is a copy in the zone's object storage, not a veto: deletion, retention and
//! erasure proceed as usual.
//!
//! | module | purpose |
//! |---|---|
//! | [`api`] | places, lists and releases holds |
//! | [`job`] | takes a hold through its phases |
//! | [`ledger`] | carries holds and releases across an accepted loss |
//! | [`index`] | records which conversations a hold covers |
//! | [`whole_tenant`] | covers all conversations of a tenant without listing them |
//! | [`snapshot`] | copies what a conversation contains now |
//! | [`originals`] | recovers what changed between a join and its snapshot |
//! | [`consumer`] | copies every later change from the log |
//! | [`vault`] | stores the copy in two regions |
//! | [`catalogue`] | lists the objects of a copy, with their checksums |
//! | [`repair`] | replaces missing and damaged objects |
//! | [`segment`] | names the objects of a copy, and merges their records |

pub(crate) mod api;
pub(crate) mod catalogue;
pub(crate) mod consumer;
mod index;
mod job;
mod ledger;
mod originals;
pub(crate) mod repair;
pub(crate) mod segment;
mod snapshot;
pub(crate) mod vault;
mod whole_tenant;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use service::legal_holds::{HOLD_PREFIX, TABLE};
use service::{Cache, Table};
use tokio::time::Instant;
use wire::command::Refusal;
use wire::{ConversationId, ErrorCode, Position, RegionId, ShardId, Subject, TenantId, UserId};

use crate::jobs::Job;
use crate::{Shared, archive};
pub(crate) use api::call;
use index::Index;
pub(crate) use ledger::{Placement, repeat_coverage, repeat_placement, repeat_release};

const CONCURRENCY: usize = 8;

pub(crate) const JOB: Job =
    Job { table: TABLE, run: |shared, tenant| Box::pin(job::run(shared, tenant)) };

/// Marks a hold whose release is complete. A copy is deleted only on such positive evidence, never
/// because its hold is missing, as it may be after a restore.
pub(crate) const RELEASED_PREFIX: &str = "released/";
/// The lifetime of a cached list of holds. Each phase of a hold lasts at least as long.
const LIST_TTL: Duration = Duration::from_secs(1);

#[derive(Clone, Serialize, Deserialize)]
struct Hold {
    id: String,
    name: String,
    is_confidential: bool,
    /// A copy of [`Scope::is_whole_tenant`], which the consumers need for every change.
    is_whole_tenant: bool,
    placed_ms: u64,
    phase: Phase,
    /// Changes when a restore adds to the index, so that the consumers reload it.
    #[serde(default)]
    index_version: u64,
    /// The actions that the job has yet to write to the audit log.
    unaudited: Vec<Action>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Phase {
    /// The job adds the present conversations to the index, or records where a tenant's logs end.
    Listing,
    /// The consumers follow those conversations, and the job copies their content.
    Copying,
    Active,
    /// The job deletes the copy in every region.
    Released,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Action {
    name: String,
    by: UserId,
    ts_ms: u64,
}

/// The users and conversations of a hold. It never changes, and contains no user id.
#[derive(Serialize, Deserialize)]
struct Scope {
    /// The stream of each user.
    users: BTreeMap<Subject, ConversationId>,
    conversations: BTreeSet<ConversationId>,
    is_whole_tenant: bool,
}

/// The in-memory state of one node.
pub(crate) struct State {
    lists: Cache<TenantId, Arc<[Hold]>>,
    scopes: Cache<String, Arc<Scope>>,
    /// The start of each hold on a whole tenant in each log.
    starts: Cache<(String, ShardId), Position>,
    /// When a write to each region last failed.
    failures: Mutex<HashMap<RegionId, Instant>>,
}

impl Default for State {
    fn default() -> Self {
        let (lists, scopes) = (Cache::new(4096, LIST_TTL), Cache::new(256, Duration::MAX));
        Self {
            lists,
            scopes,
            starts: Cache::new(16_384, Duration::MAX),
            failures: Mutex::default(),
        }
    }
}

impl Hold {
    fn is_placing(&self) -> bool {
        matches!(self.phase, Phase::Listing | Phase::Copying)
    }
}

impl Scope {
    const KEY: &str = "scope";

    fn table(shared: &Shared, tenant: &TenantId, hold: &str) -> Table {
        shared.context.table(tenant, &format!("{TABLE}/{hold}"))
    }

    async fn of(shared: &Shared, tenant: &TenantId, hold: &str) -> Result<Arc<Self>, Refusal> {
        let load = async {
            let scope = Self::table(shared, tenant, hold).get(Self::KEY).await?;
            scope.ok_or_else(|| unavailable("the scope of the legal hold is unavailable"))
        };
        shared.holds.scopes.get(hold.to_owned(), Box::pin(load)).await
    }

    fn names(&self, tenant: &TenantId, user: &UserId) -> bool {
        self.users.contains_key(&Subject::of(tenant, user))
    }
}

/// The ids of the holds that keep a copy of something that was erased.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Coverage(BTreeSet<String>);

impl Coverage {
    pub(crate) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Returns whether one of the holds still exists and may be disclosed to the reader.
    pub(crate) async fn is_kept(
        &self,
        shared: &Shared,
        tenant: &TenantId,
        shows_confidential: bool,
    ) -> Result<bool, Refusal> {
        if self.0.is_empty() {
            return Ok(false);
        }
        let is_shown = |hold: &&Hold| shows_confidential || !hold.is_confidential;
        Ok(live(shared, tenant).await?.iter().filter(is_shown).any(|it| self.0.contains(&it.id)))
    }
}

/// Returns the holds that name the user or cover one of the conversations.
///
/// # Errors
/// `home_unavailable` while a hold is being placed, because its conversations are not yet known.
pub(crate) async fn covering(
    shared: &Shared,
    tenant: &TenantId,
    user: Option<&UserId>,
    conversations: &[ConversationId],
) -> Result<Coverage, Refusal> {
    let (mut coverage, index) = (Coverage::default(), Index::default());
    for hold in live(shared, tenant).await? {
        if hold.is_placing() {
            return Err(unavailable("a legal hold is being placed"));
        }
        let scope = Scope::of(shared, tenant, &hold.id).await?;
        let mut is_covered =
            hold.is_whole_tenant || user.is_some_and(|user| scope.names(tenant, user));
        for &id in conversations {
            is_covered = is_covered || index.entry(shared, tenant, &hold, id).await?.is_some();
        }
        coverage.0.extend(is_covered.then_some(hold.id));
    }
    Ok(coverage)
}

/// Returns whether erasures and retention sweeps must wait for a hold to finish its first copy.
pub(crate) async fn is_placing(shared: &Shared, tenant: &TenantId) -> Result<bool, Refusal> {
    Ok(all(shared, tenant).await?.iter().any(Hold::is_placing))
}

/// Returns the ids of the holds that have not been released.
pub(crate) async fn live_ids(shared: &Shared, tenant: &TenantId) -> Result<Vec<String>, Refusal> {
    Ok(live(shared, tenant).await?.into_iter().map(|hold| hold.id).collect())
}

/// Returns whether the tenant has a hold, even one whose release has yet to be completed.
pub(crate) async fn exist(shared: &Shared, tenant: &TenantId) -> Result<bool, Refusal> {
    Ok(!all(shared, tenant).await?.is_empty())
}

/// Returns whether a hold has finished its first copy, or `not_found` if it was released.
pub(crate) async fn is_active(
    shared: &Shared,
    tenant: &TenantId,
    id: &str,
) -> Result<bool, Refusal> {
    Ok(find(shared, tenant, id).await?.phase == Phase::Active)
}

/// Returns the id in the table entry of a hold, unless it was released.
pub(crate) fn live_id(entry: &[u8]) -> serde_json::Result<Option<String>> {
    let hold: Hold = serde_json::from_slice(entry)?;
    Ok((hold.phase != Phase::Released).then_some(hold.id))
}

/// Deletes this region's copies of the tenant's released holds.
pub(crate) async fn sweep(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    let archive = shared.archives.of(tenant).await?;
    for id in archive.children(&archive::prefix(archive::HOLDS, tenant)).await? {
        delete_if_released(shared, tenant, &id).await?;
    }
    Ok(())
}

async fn delete_if_released(shared: &Shared, tenant: &TenantId, id: &str) -> Result<(), Refusal> {
    let table = table(shared, tenant);
    let is_released = match table.get::<Hold>(&key(id)).await? {
        Some(hold) => hold.phase == Phase::Released,
        None => table.get::<bool>(&format!("{RELEASED_PREFIX}{id}")).await?.is_some(),
    };
    if is_released {
        let prefix = format!("{}/{id}", archive::prefix(archive::HOLDS, tenant));
        shared.archives.of(tenant).await?.delete_under(&prefix).await?;
    }
    Ok(())
}

async fn find(shared: &Shared, tenant: &TenantId, id: &str) -> Result<Hold, Refusal> {
    let hold = table(shared, tenant).get::<Hold>(&key(id)).await?;
    hold.filter(|hold| hold.phase != Phase::Released).ok_or_else(not_found)
}

async fn all(shared: &Shared, tenant: &TenantId) -> Result<Vec<Hold>, Refusal> {
    let entries = table(shared, tenant).list(HOLD_PREFIX).await?;
    Ok(entries.into_iter().map(|(_, hold)| hold).collect())
}

async fn live(shared: &Shared, tenant: &TenantId) -> Result<Vec<Hold>, Refusal> {
    let mut holds = all(shared, tenant).await?;
    holds.retain(|hold| hold.phase != Phase::Released);
    Ok(holds)
}

/// Like [`live`], but up to [`LIST_TTL`] old. A tenant that was removed has no holds.
async fn cached(shared: &Shared, tenant: &TenantId) -> Result<Arc<[Hold]>, Refusal> {
    let load = async {
        Ok(archive::found(Box::pin(live(shared, tenant)).await)?.unwrap_or_default().into())
    };
    shared.holds.lists.get(tenant.clone(), load).await
}

fn table(shared: &Shared, tenant: &TenantId) -> Table {
    shared.context.table(tenant, TABLE)
}

fn key(id: &str) -> String {
    format!("{HOLD_PREFIX}{id}")
}

fn not_found() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such legal hold")
}

fn unavailable(message: &str) -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, message)
}
