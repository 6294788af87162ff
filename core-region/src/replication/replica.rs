//! Serves reads for edges from this region's rows, so that they need no cross-region request.
//!
//! A read is served as of one version: either the [`latest`] that the owner has announced, or the
//! one that the reader's session has received. The latter also works while the owner is down.
//!
//! The rows of a change reach the regions of a zone at different times, and some may be missing
//! here. A page is therefore served only if
//! [every change that affects it](conversation::completeness) is present. Otherwise it is rejected,
//! and the edge falls back to the owner. A response never goes past its version, so a removed
//! member cannot read messages sent after their removal.

mod latest;
mod positions;
mod streams;
mod withdrawals;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;

use conversation::completeness::{Anonymized, ChangeRange, Revisions};
use conversation::inbox::search::Search;
use conversation::sequencer::Conversation;
use conversation::visibility::page::PageFilter;
use limits::WeightedLru;
use lru::LruCache;
use mesh::WallClock;
use parking_lot::{Mutex, MutexGuard};
use store::{Store, StoreError};
use telemetry::queue;
use tokio::sync::Semaphore;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::limits::INBOX_PAGE_MAX;
use wire::stream::AsOf;
use wire::{ConversationId, Durability, Epoch, ErrorCode, ShardId};

use self::latest::Readers;
use super::follower::Followers;
use crate::heads::Heads;
use crate::input::{Holder, Turns, holder};
use crate::mutants;
use crate::outbox::Outcome;
use crate::reads::changes::needs_view;
use crate::reads::inbox::Recent;
use crate::reads::thread::ThreadPage;
use crate::reads::{Page, Pages, Read};
use crate::restores::Restores;
use shard_client::ShardClient;

/// Maximum number of changes checked for one response. Beyond that, the edge falls back to the
/// owner. The rows are small and are read only once, so scrolling back reads only the changes of
/// one more page each time.
const CHANGES_MAX: usize = 4_096;
/// Maximum number of edited messages that are compared with their edits for one response.
const REVISED_MAX: usize = 1_024;
/// Maximum number of conversations whose verified range of changes is cached.
const VERIFIED_RANGES_MAX: NonZeroUsize = NonZeroUsize::new(16_384).expect("the value is non-zero");

/// Serves reads from this region's replica.
pub(crate) struct Replica {
    /// Reads only this region's rows.
    pages: Pages,
    /// Like `pages`, without cold history. Proofs use it, so that they read no objects.
    live: Pages,
    followers: Followers,
    heads: Heads,
    restores: Restores,
    readers: Readers,
    streams: Mutex<WeightedLru<ConversationId, Conversation>>,
    wall_clock: WallClock,
    /// For each conversation, a range of changes that is known to be complete in this region.
    verified: Mutex<LruCache<ConversationId, ChangeRange>>,
    /// One permit per request that is being served. Other requests wait.
    permits: Turns,
    /// Inbox reads wait for announced rows and read from other regions. They have their own
    /// permits, so that history reads do not queue behind them.
    inbox_permits: Turns,
    inbox_read_permits: Arc<Semaphore>,
}

impl Replica {
    pub(crate) fn new(
        store: &Arc<dyn Store>,
        shard_client: ShardClient,
        followers: Followers,
        heads: Heads,
        restores: Restores,
        wall_clock: WallClock,
        concurrency: usize,
    ) -> Self {
        let read_permits = Arc::new(Semaphore::new(concurrency));
        let pages = Pages { store: store.local(), shard_client, heads: None, read_permits };
        let store = pages.store.without_cold().unwrap_or_else(|| pages.store.clone());
        let live = Pages { store, ..pages.clone() };
        let (verified, permits) = (
            Mutex::new(LruCache::sparse(VERIFIED_RANGES_MAX)),
            queue::fair_semaphore("core_replica_reads", concurrency),
        );
        let readers = Readers::new();
        let streams = Mutex::new(WeightedLru::new(streams::CACHED_BYTES_MAX));
        Self {
            pages,
            live,
            followers,
            heads,
            restores,
            readers,
            streams,
            wall_clock,
            verified,
            permits,
            inbox_permits: queue::fair_semaphore("core_replica_reads", concurrency),
            inbox_read_permits: Arc::new(Semaphore::new(concurrency)),
        }
    }

    /// Serves a query as of the last announced change. Returns an error if that cannot be done
    /// here, also if the reader is not a member, so that the owner decides.
    pub(crate) async fn serve_latest(
        &self,
        reader: Actor,
        (conversation, shard): (ConversationId, ShardId),
        query: Query,
        at_least_ver: u64,
    ) -> Outcome {
        self.heads.catch_up(&conversation, shard).await;
        // Without candidates, the response depends only on the head, so it does not wait for rows.
        if matches!(&query, Query::InboxEntry { candidates } if candidates.is_empty()) {
            let head_ver = self.announced_ver(&reader, conversation, shard).ok_or_else(behind)?;
            return Ok(Answer::InboxEntry {
                conversation: None,
                is_member: false,
                at_ver: 0,
                head_ver,
            });
        }
        let Some((as_of, first_seq)) =
            self.latest(&reader, (conversation, shard), at_least_ver).await
        else {
            return finish(None);
        };
        let pages = Pages { heads: Some(self.heads.clone()), ..self.pages.clone() };
        self.serve_from(&pages, reader, conversation, query, as_of, first_seq).await
    }

    /// Serves a query for a member who may see the whole history, or returns an error if some of
    /// the required data is not in this region.
    pub(crate) async fn serve(
        &self,
        reader: Actor,
        conversation: ConversationId,
        query: Query,
        as_of: AsOf,
    ) -> Outcome {
        self.heads.catch_up(&conversation, conversation.shard).await;
        // After a failover or failback, the reader's session may not follow the new owner yet.
        let is_outdated = conversation.shard.durability == Durability::Region
            && self
                .heads
                .get(&conversation)
                .is_some_and(|head| head.term > as_of.epoch && head.ver != as_of.ver);
        // The user may have joined or left at another edge, and this session may not have that yet.
        let is_inbox_behind = matches!(query, Query::Recent { .. })
            && self.heads.get(&conversation).is_some_and(|head| head.ver > as_of.ver);
        if is_outdated || is_inbox_behind {
            return finish(None);
        }
        self.serve_from(&self.pages, reader, conversation, query, as_of, 1).await
    }

    async fn serve_from(
        &self,
        pages: &Pages,
        reader: Actor,
        conversation: ConversationId,
        mut query: Query,
        as_of: AsOf,
        first_seq: u64,
    ) -> Outcome {
        let Holder { tenant, user } = holder(Some(&reader));
        let visible = PageFilter::new(&mut query, user.clone(), first_seq);
        let inbox_pages;
        let (permits, pages) = if matches!(query, Query::Recent { .. }) {
            inbox_pages = Pages { read_permits: self.inbox_read_permits.clone(), ..pages.clone() };
            (&self.inbox_permits, &inbox_pages)
        } else {
            (&self.permits, pages)
        };
        let _permit = permits.acquire(tenant, user).await;
        let answer = match self.prepare(reader, conversation, query, as_of).await {
            Ok(Some((read, expected))) => {
                let answer = pages.read(read).await?;
                let is_overtaken = self.live.is_overtaken(conversation, &answer).await;
                let is_lost = self.shows_lost_message(conversation, &answer, as_of).await;
                (matches!((is_overtaken, is_lost), (Ok(false), Ok(false)))
                    && expected.accepts(&answer, as_of))
                .then_some(answer)
            }
            Ok(None) => None,
            Err(error) => {
                tracing::debug!(%error, "failed to read from the local replica");
                None
            }
        };
        finish(answer.map(|answer| visible.filter(answer)))
    }

    /// Returns whether a page has a message from the lost side of a fork, because the row of the
    /// message that reuses its seq has not arrived yet.
    async fn shows_lost_message(
        &self,
        id: ConversationId,
        answer: &Answer,
        as_of: AsOf,
    ) -> Result<bool, StoreError> {
        let Answer::History { messages, .. } = answer else { return Ok(false) };
        if id.shard.durability == Durability::MultiRegion
            || mutants::is_active("lost-message-served")
        {
            return Ok(false);
        }
        // A term loses only its last changes, so one message of each earlier term is checked.
        let last_vers: BTreeMap<_, _> = messages.iter().map(|it| (it.epoch, it.ver)).collect();
        for (&epoch, &ver) in last_vers.range(..as_of.epoch) {
            let entries = self.live.store.change_entries(id, ver - 1, 1).await?;
            if ver > as_of.ver || entries.first().is_none_or(|entry| entry.at.epoch != epoch) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the read to perform, or `None` if a change that affects it is missing.
    async fn prepare(
        &self,
        reader: Actor,
        conversation: ConversationId,
        query: Query,
        as_of: AsOf,
    ) -> Result<Option<(Read, ExpectedContent)>, StoreError> {
        let (head_seq, head_ver) = (as_of.seq, as_of.ver);
        let floor = self.pages.store.first_seq(conversation).await?;
        let heads = (floor, head_seq, head_ver);
        Ok(match query {
            Query::History { before, after, limit, notes } => {
                let page = Page::new(before, after, limit, (floor, head_seq));
                if let Some(first) = page.first()
                    && !self.has_all_since(conversation, first, as_of, floor).await?
                {
                    return Ok(None);
                }
                let reader = notes.then_some(reader.user);
                let read = Read::History { conversation, page, reader, head_seq, head_ver };
                Some((read, ExpectedContent::Messages(page)))
            }
            Query::Thread { root, before, after, limit } => {
                let bounds = (before, after, limit);
                let page = ThreadPage::new((conversation, reader.user), root, bounds, heads);
                let Some(page) = page else { return Ok(None) };
                let is_complete = self.has_all_since(conversation, root, as_of, floor).await?;
                is_complete.then(|| (Read::Thread(Box::new(page)), ExpectedContent::Others))
            }
            Query::Changes { after_ver, limit } => {
                let is_complete = self.has_all(conversation, after_ver, as_of, floor).await?;
                let read = Read::Changes { conversation, after_ver, limit, head_ver, view: None };
                is_complete.then_some((read, ExpectedContent::Changes { after_ver }))
            }
            Query::Recent { after, limit, read: receipts } => {
                let Some(stream) = self.rebuild_stream(conversation, as_of).await? else {
                    return Ok(None);
                };
                let limit = usize::from(limit.clamp(1, INBOX_PAGE_MAX));
                let now_ms = self.wall_clock.unix_ms();
                let search = Search::new(stream.inbox().clone(), after, limit, now_ms);
                let blocked = stream.person().blocked();
                let recent = Recent {
                    stream: conversation,
                    actor: reader,
                    blocked,
                    receipts,
                    search,
                    now_ms,
                };
                Some((Read::Recent(Box::new(recent)), ExpectedContent::Others))
            }
            Query::View { .. }
            | Query::Inbox { .. }
            | Query::ConversationCount
            | Query::Leaves { .. }
            | Query::ThreadStates { .. }
            | Query::InboxEntry { .. }
            | Query::Receipts { .. }
            | Query::Person { .. }
            | Query::People { .. }
            | Query::Entries { .. }
            | Query::Restrictions { .. }
            | Query::Invites
            | Query::InvitePreview { .. }
            | Query::May(_)
            | Query::Successors { .. }
            | Query::CountMembers { .. }
            | Query::Arrival { .. }
            | Query::ChangesOf { .. }
            | Query::Details { .. }
            | Query::Listing { .. }
            | Query::MlsGroup
            | Query::Handshake { .. }
            | Query::DeviceKeys { .. }
            | Query::Membership
            | Query::Reactors { .. }
            | Query::Threads { .. }
            | Query::FollowedThreads { .. }
            | Query::Mentions { .. }
            | Query::Badges
            | Query::MayAdd { .. }
            | Query::Unknown(_) => None,
        })
    }

    /// Returns whether all changes since the message `seq` are in this region.
    async fn has_all_since(
        &self,
        conversation: ConversationId,
        seq: u64,
        as_of: AsOf,
        floor: u64,
    ) -> Result<bool, StoreError> {
        if mutants::is_active("incomplete-page-served") {
            return Ok(true);
        }
        match self.live.store.messages(conversation, seq, seq).await?.first() {
            Some(sent) => {
                self.has_all(conversation, sent.ver.saturating_sub(1), as_of, floor).await
            }
            None => Ok(false),
        }
    }

    /// Returns whether all changes after `after_ver` that the edge knows of are in this region, and
    /// the message rows and the retention `floor` reflect them.
    async fn has_all(
        &self,
        conversation: ConversationId,
        after_ver: u64,
        as_of: AsOf,
        floor: u64,
    ) -> Result<bool, StoreError> {
        let wanted = ChangeRange { after_ver, to_ver: as_of.ver };
        if wanted.count() == 0 {
            return Ok(true);
        }
        let cached = self.verified().get(&conversation).copied();
        let empty = ChangeRange { after_ver, to_ver: after_ver };
        let (missing, merged) =
            cached.and_then(|cached| cached.join(wanted)).unwrap_or(([wanted, empty], wanted));
        for part in missing {
            if part.count() > 0 && !self.has_part(conversation, part, as_of.epoch, floor).await? {
                return Ok(false);
            }
        }
        // Single-region ranges are not cached, because their changes can be lost with a region and
        // replaced.
        if conversation.shard.durability == Durability::MultiRegion {
            self.verified().put(conversation, merged);
        }
        Ok(true)
    }

    fn verified(&self) -> MutexGuard<'_, LruCache<ConversationId, ChangeRange>> {
        self.verified.lock()
    }

    async fn has_part(
        &self,
        conversation: ConversationId,
        part: ChangeRange,
        epoch: Epoch,
        floor: u64,
    ) -> Result<bool, StoreError> {
        let store = &self.live.store;
        let starts = match conversation.shard.durability {
            Durability::MultiRegion => None,
            Durability::Region => match self.followers.starts(&conversation.shard) {
                Some(starts) => Some(starts),
                None => return Ok(false),
            },
        };
        let Some(count) = usize::try_from(part.count()).ok().filter(|it| *it <= CHANGES_MAX) else {
            return Ok(false);
        };
        let entries = store.change_entries(conversation, part.after_ver, count).await?;
        let valid = starts.as_ref().map(|starts| (starts, epoch));
        let revisions = Revisions::from_entries(&entries, count, valid);
        let Some(revisions) = revisions.and_then(|it| it.above_floor(&entries, floor)) else {
            return Ok(false);
        };
        // A single-region scrub completes only after every region has projected it.
        for entry in &entries {
            let Some(scrub) = Anonymized::of(entry).filter(|_| starts.is_none()) else { continue };
            let (after_ver, count) = (scrub.range.after_ver, scrub.range.count() as usize);
            if !scrub.is_applied_to(&store.changes(conversation, after_ver, count).await?) {
                return Ok(false);
            }
        }
        if starts.is_none()
            && !Box::pin(withdrawals::are_counted(&*self.pages.store, &entries)).await?
        {
            return Ok(false);
        }
        let seqs = revisions.seqs();
        if seqs.len() > REVISED_MAX {
            return Ok(false);
        }
        Ok(seqs.is_empty()
            || revisions.are_applied_to(&store.messages_at(conversation, &seqs).await?))
    }
}

/// Counts a read, and turns a missing answer into the error on which the edge falls back.
fn finish(answer: Option<Answer>) -> Outcome {
    let outcome = if answer.is_some() { "served" } else { "behind" };
    metrics::counter!("hearth_replica_reads_total", "outcome" => outcome).increment(1);
    answer.ok_or_else(behind)
}

fn behind() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "this region's replica has not caught up yet")
}

/// The expected content of a response. It is verified after the read, because a change row may
/// arrive before the message row that it refers to.
enum ExpectedContent {
    Messages(Page),
    Changes { after_ver: u64 },
    Others,
}

impl ExpectedContent {
    /// Returns whether the response is complete.
    fn accepts(self, answer: &Answer, as_of: AsOf) -> bool {
        match (self, answer) {
            _ if mutants::is_active("incomplete-page-served") => true,
            (Self::Messages(page), Answer::History { messages, has_more, .. }) => {
                page.is_contiguous(messages, *has_more || mutants::is_active("short-page-served"))
            }
            (Self::Changes { after_ver }, Answer::Changes { changes, .. }) => {
                let has_views = changes.iter().any(|it| needs_view(&it.change.event));
                !has_views && (!changes.is_empty() || after_ver >= as_of.ver)
            }
            (Self::Messages(_) | Self::Changes { .. } | Self::Others, _) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::message;

    const AS_OF: AsOf = AsOf { ver: 4, seq: 3, epoch: Epoch(1) };

    #[test]
    fn a_page_that_lacks_a_message_is_not_served() {
        let page = Page::new(None, None, 10, (1, AS_OF.seq));
        let accepts = |seqs: &[u64]| {
            let messages = seqs.iter().copied().map(message).collect();
            let answer = page.answer(messages, (AS_OF.seq, AS_OF.ver));
            ExpectedContent::Messages(page).accepts(&answer, AS_OF)
        };
        assert!(accepts(&[1, 2, 3]));
        assert_eq!([accepts(&[1, 3]), accepts(&[2, 3]), accepts(&[1, 2])], [false; 3]);
    }

    #[test]
    fn an_empty_list_of_changes_is_served_only_at_the_head() {
        let empty = Answer::Changes { changes: Vec::new(), head_ver: AS_OF.ver };
        let accepts = |after_ver| ExpectedContent::Changes { after_ver }.accepts(&empty, AS_OF);
        assert_eq!([accepts(3), accepts(4)], [false, true]);
    }
}
