//! Runs the [`Archiver`] as a step of each purge. Every region of a zone keeps a copy of each object
//! in the storage of this service.

mod fence;
mod folder;
mod storage;
mod strays;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use cold_history::catalogue::Revision;
use cold_history::{Archiver, Chat, object};
use futures_util::future::{BoxFuture, ready};
use futures_util::{StreamExt as _, TryStreamExt as _};
use service::{ServiceClient, bad_request, losses};
use store::{SettledLog, Store};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use topology::world::Zone;
use wire::command::{Answer, Query, Refusal};
use wire::limits::SEQS_PER_BUCKET;
use wire::{ConversationId, Durability, ErrorCode, Position, RegionId, TenantId};

use self::storage::Regions;
pub(crate) use self::storage::call;
pub use self::storage::{through_mesh, through_storage};
use crate::Shared;
use crate::archive::Archive;
use crate::backup_owner::status_shard;
use crate::zone_scan::{self, unreadable};

const GUIDE: &str = "docs/guides/cold-history.md#failures";
const CONCURRENT_LOOKUPS_MAX: usize = 64;
/// Each conversation has one bucket in memory.
const CONCURRENT_CHATS_MAX: usize = 4;
/// Further errors are only logged.
const REPORTED_BYTES_MAX: usize = 8 << 10;
/// A purge moves new buckets for at most this long, so that a backlog does not delay attestations.
const ARCHIVING_TIME_MAX: Duration = Duration::from_secs(6 * 3_600);

/// Returns the revision of a zone's cold history.
#[must_use]
pub fn revision(store: &Arc<dyn Store>, zone: &Zone) -> Revision {
    Revision { store: store.clone(), shard: status_shard(zone) }
}

/// Fails if a deployed node would move rows to its own disk, which other nodes and backups may not
/// see. Only a local mesh sets `ledger_parent`.
pub(crate) fn check_storage(shared: &Shared, tenant: &TenantId) -> Result<(), Refusal> {
    if shared.archives.has_bucket(tenant) || shared.config.ledger_parent.is_some() {
        return Ok(());
    }
    let region = shared.context.world.region_name(shared.context.node.region);
    metrics::counter!("hearth_cold_history_failures_total").increment(1);
    Err(bad_request(format!("archive_after_days needs a [[compliance.bucket]] in {region}")))
}

/// The cold history of one zone.
pub(crate) struct ColdHistory<'a> {
    shared: &'a Shared,
    zone: &'a Zone,
    archiver: Archiver,
}

/// A conversation that is long enough to have objects.
#[derive(Clone, Copy)]
pub(crate) struct LongChat {
    chat: Chat,
    head_seq: u64,
    is_closed: bool,
}

impl<'a> ColdHistory<'a> {
    pub(crate) fn new(shared: &'a Shared, zone: &'a Zone) -> Self {
        let target = Arc::new(Regions(ServiceClient::of(&shared.context)));
        let archiver =
            Archiver::new(revision(&shared.context.store, zone), zone.regions.clone(), target);
        Self { shared, zone, archiver }
    }

    pub(crate) fn moved_rows(&self) -> u64 {
        self.archiver.moved_rows()
    }

    pub(crate) fn lost_messages(&self) -> u64 {
        self.archiver.lost_messages()
    }

    /// Returns whether the zone may have objects. This does not depend on its configuration.
    #[boxed_async]
    pub(crate) async fn exists(&self) -> Result<bool, Refusal> {
        let revision = revision(&self.shared.context.store, self.zone);
        if revision.read().await.map_err(unreadable)? > 0 {
            return Ok(true);
        }
        // An accepted loss may have included the revision.
        let storage = self.shared.archives.read(self.zone.id).await?;
        Ok(!storage.children(&object::zone_directory(self.zone.id)).await?.is_empty())
    }

    /// Scans the zone. Rows may be deleted up to the ends of `logs`.
    #[boxed_async]
    pub(crate) async fn long_chats(&self, logs: &[SettledLog]) -> Result<Vec<LongChat>, Refusal> {
        zone_scan::conversations(&self.shared.context, self.zone.id)
            .map_ok(|id| self.long_chat(id, logs))
            .try_buffer_unordered(CONCURRENT_LOOKUPS_MAX)
            .try_filter_map(|found| ready(Ok(found)))
            .try_collect()
            .await
    }

    #[boxed_async]
    async fn long_chat(
        &self,
        id: ConversationId,
        logs: &[SettledLog],
    ) -> Result<Option<LongChat>, Refusal> {
        let store = &self.shared.context.store;
        if !id.kind.is_chat() {
            return Ok(None);
        }
        let head_ver =
            store.outline(id).await.map_err(unreadable)?.head.map_or(0, |it| it.head_ver);
        if head_ver < SEQS_PER_BUCKET {
            return Ok(None);
        }
        let rows = store.conversation(id).await.map_err(unreadable)?.unwrap_or_default();
        let location = rows.location(id);
        let log = logs.iter().find(|log| location.serves(log.shard));
        let settled_before = log.map_or(Position::default(), |log| Position {
            epoch: location.visible_epoch(log.end.epoch),
            slot: log.end.slot,
        });
        let is_closed = rows.closed.is_some();
        let first_seq = if is_closed { u64::MAX } else { rows.first_seq() };
        let head_seq = rows.last_message.map_or(0, |last| last.seq);
        let chat = Chat { id, first_seq, settled_before };
        Ok(Some(LongChat { chat, head_seq, is_closed }))
    }

    /// Replaces a conversation's objects that no region has with placeholders.
    #[boxed_async]
    pub(crate) async fn accept_loss(&self, id: ConversationId) -> Result<(), Refusal> {
        let unknown =
            || bad_request(format!("{id} has no cold history in zone {}", self.zone.name));
        if id.shard.zone != self.zone.id {
            return Err(unknown());
        }
        let long = self.long_chat(id, &[]).await?.ok_or_else(unknown)?;
        let context = &self.shared.context;
        let facts = context.store.outline(id).await.map_err(unreadable)?.facts;
        let Some(tenant) = facts.filter(|_| !long.is_closed).map(|facts| facts.tenant) else {
            return self.archiver.accept_loss(&long.chat).await.map_err(failed);
        };
        // The first record survives a crash. The second reaches a purge that ran in between.
        losses::record(context, &tenant, Some(id)).await?;
        let accepted = self.archiver.accept_loss(&long.chat).await.map_err(failed);
        losses::record(context, &tenant, Some(id)).await?;
        losses::rebuild_search(context, &tenant).await?;
        accepted
    }

    /// Retires the objects that contain hidden data. The zone must be scrubbed and projected.
    pub(crate) async fn refresh(&self, chats: &[LongChat]) -> Result<(), Refusal> {
        for_each(chats, |LongChat { chat, .. }| {
            Box::pin(async move { self.archiver.refresh(&chat).await.map_err(failed) })
        })
        .await
    }

    /// Replaces the missing and damaged copies in a region.
    pub(crate) async fn repair(&self, chats: &[LongChat], region: RegionId) -> Result<(), Refusal> {
        for_each(chats, |LongChat { chat, .. }| {
            Box::pin(async move { self.archiver.repair(chat.id, region).await.map_err(failed) })
        })
        .await
    }

    /// Moves the buckets that were old enough at `started_ms`, before the logs were settled.
    pub(crate) async fn archive(&self, chats: &[LongChat], started_ms: u64) -> Result<(), Refusal> {
        let Some(age) = self.zone.archive_after else { return Ok(()) };
        let before_ms = started_ms.saturating_sub(age.as_millis() as u64);
        let deadline = Instant::now() + ARCHIVING_TIME_MAX;
        for_each(chats, |long| Box::pin(self.archive_chat(long, before_ms, deadline))).await
    }

    async fn archive_chat(
        &self,
        LongChat { chat, head_seq, is_closed }: LongChat,
        before_ms: u64,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        if is_closed || Instant::now() >= deadline {
            return Ok(());
        }
        let mut due = self.archiver.due(&chat, head_seq, before_ms).await.map_err(failed)?;
        if !due.is_empty() && chat.id.shard.durability == Durability::Region {
            let head = self.head_at_owner(chat.id).await?;
            due.retain(|first| first + SEQS_PER_BUCKET <= head);
        }
        for first in due {
            if Instant::now() < deadline {
                self.archiver.archive(&chat, first).await.map_err(failed)?;
            }
        }
        Ok(())
    }

    /// A stored head may be from the lost side of a fork. The rows beyond the real one must stay in
    /// the store, where scrubs remove them.
    async fn head_at_owner(&self, id: ConversationId) -> Result<u64, Refusal> {
        let query = Query::History { before: None, after: None, limit: 1, notes: false };
        let answer = self.shared.context.query(id, None, query).await?;
        let Answer::History { head_seq, .. } = answer else {
            return Err(service::unexpected_answer());
        };
        Ok(head_seq)
    }

    /// Deletes this region's copies of the objects that are no longer used.
    #[boxed_async]
    pub(crate) async fn sweep(&self) -> Result<(), Refusal> {
        let directory = object::zone_directory(self.zone.id);
        self.delete_garbage().await.map_err(|refusal| {
            failed(format!("cannot clean up {directory}: {}; see {GUIDE}", refusal.message))
        })
    }

    /// Fails if this region has a copy that [`Self::sweep`] would never delete.
    #[boxed_async]
    pub(crate) async fn check_strays(&self) -> Result<(), Refusal> {
        let zones: Vec<_> = self.shared.context.world.zones.iter().map(|it| it.id).collect();
        for archive in self.archives(object::DIRECTORY).await? {
            let checked = strays::check(&archive.storage, self.zone.id, &zones).await;
            checked.map_err(|refusal| failed(format!("{}; see {GUIDE}", refusal.message)))?;
        }
        Ok(())
    }

    /// Returns this region's storage, after its former folder if that still has `prefix`.
    async fn archives(&self, prefix: &str) -> Result<Vec<Archive>, Refusal> {
        let (archives, zone) = (&self.shared.archives, self.zone.id);
        let mut all = Vec::from_iter(archives.former_directory(zone, prefix).await?);
        all.push(archives.read(zone).await?);
        Ok(all)
    }

    async fn delete_garbage(&self) -> Result<(), Refusal> {
        for archive in self.archives(&object::zone_directory(self.zone.id)).await? {
            self.delete_garbage_in(&archive).await?;
        }
        Ok(())
    }

    async fn delete_garbage_in(&self, storage: &Archive) -> Result<(), Refusal> {
        for child in storage.children(&object::zone_directory(self.zone.id)).await? {
            let id = child.parse::<ConversationId>().ok();
            let Some(id) = id.filter(|id| id.shard.zone == self.zone.id) else { continue };
            let directory = object::directory(id);
            let names = storage.children(&directory).await?;
            for name in self.archiver.garbage(id, names).await.map_err(bad_request)? {
                let path = format!("{directory}/{name}");
                fence::check_idle(&storage.storage, &path, unix_ms()).await?;
                storage.delete_under(&path).await?;
            }
        }
        Ok(())
    }
}

/// Processes all conversations, and combines their errors.
fn for_each<'a>(
    chats: &[LongChat],
    process: impl Fn(LongChat) -> BoxFuture<'a, Result<(), Refusal>> + Send + 'a,
) -> BoxFuture<'a, Result<(), Refusal>> {
    let runs = futures_util::stream::iter(chats.to_vec()).map(process);
    let results = runs.buffer_unordered(CONCURRENT_CHATS_MAX);
    Box::pin(results.fold(Ok(()), |all: Result<(), Refusal>, one| {
        ready(match (all, one) {
            (Err(all), Err(one)) if all.message.len() < REPORTED_BYTES_MAX => {
                Err(Refusal { message: format!("{}; {}", all.message, one.message), ..all })
            }
            (all, one) => all.and(one),
        })
    }))
}

fn failed(error: impl Display) -> Refusal {
    tracing::error!(%error, "failed to maintain cold history");
    metrics::counter!("hearth_cold_history_failures_total").increment(1);
    Refusal::new(ErrorCode::HomeUnavailable, error.to_string())
}
