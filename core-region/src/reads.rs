//! Reads pages of history, changes and inboxes from the projections. A read waits until the
//! projections include everything that was committed when the query arrived, so a user sees every
//! change that was acknowledged or delivered to them.
//!
//! The owner task has already authorized the read and set its upper bound.

pub(crate) mod changes;
pub(crate) mod following;
pub(crate) mod inbox;
mod later;
pub(crate) mod reactors;
pub(crate) mod receipts;
pub(crate) mod thread;

use std::sync::Arc;
use std::time::Duration;

use conversation::inbox::Inbox;
use conversation::visibility::page::PageFilter;
use limits::{Capacity, Pool};
use store::{Store, StoreError};
use telemetry::queue;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use wire::change::Recorded;
use wire::command::{Answer, InboxItem, MessageAnnotations, Refusal, View};
use wire::limits::{HISTORY_PAGE_DEFAULT, HISTORY_PAGE_MAX, MESH_FRAME_BYTES};
use wire::{ConversationId, ErrorCode, Slot, TenantId, UserId, codec};

use self::following::{ActivityPage, RootsPage};
use self::inbox::Recent;
use self::later::{Bounds, LaterChanges};
use self::reactors::ReactorsRead;
use self::receipts::ReceiptsRead;
use self::thread::ThreadPage;
use crate::heads::Heads;
use crate::input::{Holder, Turns};
use crate::outbox::{Outbox, Outcome};
use consumer::log_tail::CommittedLog;
use consumer::retry::retry_within;
use shard_client::ShardClient;

/// A read that takes longer is rejected, and the edge may retry.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of a response in bytes: a mesh frame minus room for the envelope.
const RESPONSE_BYTES_MAX: usize = MESH_FRAME_BYTES - 64 * 1024;
/// Maximum number of inbox lines per response, which is also limited by size.
pub(crate) const LINES_MAX: usize = 2_730;

/// A read from the projections. All heads in it are committed.
pub(crate) enum Read {
    /// See [`wire::command::Query::History`].
    History {
        conversation: ConversationId,
        page: Page,
        /// The user for whom annotations such as reactions are read, or `None` to omit them.
        reader: Option<UserId>,
        head_seq: u64,
        head_ver: u64,
    },
    /// See [`wire::command::Query::Thread`].
    Thread(Box<ThreadPage>),
    /// See [`wire::command::Query::Reactors`].
    Reactors(Box<ReactorsRead>),
    /// See [`wire::command::Query::Changes`].
    Changes {
        conversation: ConversationId,
        after_ver: u64,
        limit: u16,
        head_ver: u64,
        /// The view to attach to membership changes. It also provides the current settings.
        view: Option<Box<View>>,
    },
    /// See [`wire::command::Query::ChangesOf`].
    ChangesOf { conversation: ConversationId, user: UserId, after_ver: u64, head_ver: u64 },
    /// See [`wire::command::Query::Handshake`].
    Handshake(conversation::projection::RowId),
    /// Adds heads and read cursors to inbox lines.
    Heads {
        user: UserId,
        blocked: Vec<UserId>,
        inbox: Arc<Inbox>,
        lines: Vec<InboxItem>,
        next: Option<ConversationId>,
        head_ver: u64,
    },
    /// See [`wire::command::Query::Recent`].
    Recent(Box<Recent>),
    /// See [`wire::command::Query::Badges`].
    Badges(Box<Recent>),
    /// See [`wire::command::Query::Threads`].
    Threads(RootsPage),
    /// See [`wire::command::Query::FollowedThreads`].
    FollowedThreads(ActivityPage),
    /// See [`wire::command::Query::Mentions`].
    Mentions(ActivityPage),
    /// See [`wire::command::Query::Receipts`].
    Receipts(Box<ReceiptsRead>),
}

/// Runs the reads of one shard, with bounded concurrency.
#[derive(Clone)]
pub(crate) struct Reads {
    pub(crate) pages: Pages,
    log: CommittedLog,
    /// One permit per read that is running or waiting.
    admitted: Pool<Option<TenantId>, Option<UserId>>,
    /// The share of `admitted` that one user may hold.
    admitted_per_user: usize,
    /// One permit per running read.
    running: Turns,
}

/// Reads pages from a store, without waiting for the projections to catch up.
#[derive(Clone)]
pub(crate) struct Pages {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) shard_client: ShardClient,
    /// If present, inbox lines are read in this region wherever they are known to be current.
    /// Otherwise they are all read from `store`.
    pub(crate) heads: Option<Heads>,
    /// One permit per running store read.
    pub(crate) read_permits: Arc<Semaphore>,
}

impl Reads {
    /// Creates the reader for the shard and term of `log`.
    pub(crate) fn new(
        log: CommittedLog,
        shard_client: ShardClient,
        heads: Heads,
        concurrency: usize,
    ) -> Self {
        let store = log.store.clone();
        let pages = Pages {
            store,
            shard_client,
            heads: Some(heads),
            read_permits: Arc::new(Semaphore::new(concurrency)),
        };
        let admitted = queue::pool("core_reads", Pool::reserving(Capacity::new(concurrency * 16)));
        let (admitted_per_user, running) = (concurrency * 4, Turns::new(concurrency));
        Self { pages, log, admitted, admitted_per_user, running }
    }

    /// Returns a future that waits until all slots before `committed` are projected, then reads and
    /// replies. If too many reads are waiting, replies with `overloaded` and returns `None`.
    pub(crate) fn fetch(
        &self,
        to: Arc<Outbox>,
        rid: u64,
        Holder { tenant, user }: Holder,
        read: Read,
        visible: PageFilter,
        committed: Slot,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let bound = if user.is_some() { self.admitted_per_user } else { usize::MAX };
        let admitted = self.admitted.try_acquire_within(tenant.clone(), user.clone(), 1, bound);
        let Ok(permit) = admitted else {
            let mut refusal = Refusal::new(ErrorCode::Overloaded, "too many concurrent reads");
            refusal.retry_after_ms = Some(200);
            to.reply(rid, Err(refusal));
            return None;
        };
        let (pages, mut projected) = (self.pages.clone(), self.log.projected.clone());
        let (later, term_ended) = (self.later_changes(&read), self.log.term_ended.clone());
        let running = self.running.clone();
        Some(async move {
            let mut is_stopped = false;
            let reading = async {
                let waited = tokio::time::timeout(READ_TIMEOUT, projected.wait_for(committed));
                let waited = waited.await.map_err(|_| unavailable())?;
                is_stopped = waited.is_err();
                if is_stopped {
                    return Err(unavailable());
                }
                let _turn = running.acquire(tenant, user).await;
                pages.read(read).await
            };
            let outcome = match later {
                Some(later) => later.apply_to(reading).await,
                None => reading.await,
            };
            // When the term ends, the stream is notified, and the edge asks the next owner.
            if outcome.is_ok() || !(is_stopped || term_ended.is_cancelled()) {
                to.reply(rid, outcome.map(|answer| visible.filter(answer)));
            }
            drop(permit);
        })
    }

    /// Starts collecting the changes that a page of messages could show beyond its heads.
    fn later_changes(&self, read: &Read) -> Option<LaterChanges> {
        let (conversation, bounds, reader) = match read {
            Read::History { conversation, page, reader, .. } => {
                (*conversation, page.bounds, reader.clone())
            }
            Read::Thread(thread) => {
                (thread.conversation, thread.bounds(), Some(thread.reader.clone()))
            }
            Read::Changes { .. }
            | Read::ChangesOf { .. }
            | Read::Handshake(_)
            | Read::Reactors(_)
            | Read::Heads { .. }
            | Read::Recent(_)
            | Read::Badges(_)
            | Read::Threads(_)
            | Read::FollowedThreads(_)
            | Read::Mentions(_)
            | Read::Receipts(_) => {
                return None;
            }
        };
        Some(LaterChanges { frames: self.log.subscribe()?, conversation, bounds, reader })
    }
}

impl Pages {
    pub(crate) async fn read(&self, read: Read) -> Outcome {
        let Ok(_permit) = self.read_permits.acquire().await else { return Err(unavailable()) };
        let answer = match read {
            Read::History { conversation, page, reader, head_seq, head_ver } => {
                self.history(conversation, page, reader.as_ref(), (head_seq, head_ver)).await
            }
            Read::Thread(thread) => self.thread(*thread).await,
            Read::Reactors(read) => match self.reactors(&read).await {
                Ok(outcome) => return outcome,
                Err(error) => Err(error),
            },
            Read::Changes { conversation, after_ver, limit, head_ver, view } => {
                self.changes(conversation, after_ver, limit, head_ver, view).await
            }
            Read::ChangesOf { conversation, user, after_ver, head_ver } => {
                self.changes_of(conversation, &user, after_ver, head_ver).await
            }
            Read::Heads { user, blocked, inbox, lines, next, head_ver } => {
                let lines = self.with_heads(&user, &blocked, &inbox, lines).await;
                lines.map(|mut lines| {
                    let next = inbox::truncate(&mut lines).or(next);
                    Answer::Inbox { lines, next, head_ver }
                })
            }
            Read::Recent(recent) => self.recent(*recent, false).await,
            Read::Badges(recent) => self.recent(*recent, true).await,
            Read::Threads(page) => self.roots(page).await,
            Read::FollowedThreads(page) => self.followed_threads(&page).await,
            Read::Mentions(page) => self.mentions(&page).await,
            Read::Handshake(row) => self.handshake(row).await,
            Read::Receipts(read) => self.receipts(&read).await,
        };
        answer.map_err(|error| {
            tracing::warn!(%error, "failed to read from the projections");
            if matches!(error, StoreError::ColdUnavailable { .. }) {
                return cold_unavailable();
            }
            unavailable()
        })
    }

    /// Reads a page, or the next one that has a message if an accepted loss has left a gap. Clients
    /// cannot continue after an empty page.
    async fn history(
        &self,
        conversation: ConversationId,
        mut page: Page,
        reader: Option<&UserId>,
        (head_seq, head_ver): (u64, u64),
    ) -> Result<Answer, StoreError> {
        let deadline = Instant::now() + READ_TIMEOUT;
        loop {
            let answer = self.page(conversation, page, reader, (head_seq, head_ver)).await?;
            if !is_gap(&answer) || Instant::now() >= deadline {
                return Ok(answer);
            }
            page = page.next(head_seq);
            tokio::task::yield_now().await;
        }
    }

    async fn page(
        &self,
        conversation: ConversationId,
        page: Page,
        reader: Option<&UserId>,
        (head_seq, head_ver): (u64, u64),
    ) -> Result<Answer, StoreError> {
        let Page { from, to, has_more, first_seq, .. } = page;
        if from > to {
            return Ok(page.answer(Vec::new(), (head_seq, head_ver)));
        }
        let messages = retry_within(READ_TIMEOUT, || self.store.messages(conversation, from, to));
        let notes = async {
            let Some(reader) = reader else { return Ok(Vec::new()) };
            retry_within(READ_TIMEOUT, || self.store.notes(conversation, from, to, reader)).await
        };
        let (mut messages, mut notes) = tokio::try_join!(messages, notes)?;
        let truncated = truncate(page.bounds.forwards, &mut messages, &mut notes);
        let has_more = has_more || truncated;
        Ok(Answer::History { messages, head_seq, head_ver, has_more, notes, first_seq })
    }
}

fn is_gap(answer: &Answer) -> bool {
    matches!(answer, Answer::History { messages, has_more: true, .. } if messages.is_empty())
}

/// Returns how many items with these encoded sizes fit into one response. The first always does, so
/// that paging makes progress.
pub(crate) fn count_fitting(sizes: impl Iterator<Item = usize>) -> usize {
    let mut bytes = 0;
    let fits = |(index, size): &(usize, usize)| {
        bytes += size;
        *index == 0 || bytes <= RESPONSE_BYTES_MAX
    };
    sizes.enumerate().take_while(fits).count()
}

/// Truncates the far end of a page so that its messages and their annotations fit into one
/// response, and drops the annotations of other messages. Returns whether a message was removed.
fn truncate(
    forwards: bool,
    messages: &mut Vec<Recorded>,
    notes: &mut Vec<MessageAnnotations>,
) -> bool {
    let size = |change: &Recorded| {
        let seq = change.event.message().map_or(0, |message| message.seq);
        let own = notes.binary_search_by_key(&seq, |notes| notes.seq).ok();
        codec::size(change) + own.map_or(0, |index| codec::size(&notes[index]))
    };
    let before = messages.len();
    if forwards {
        messages.truncate(count_fitting(messages.iter().map(size)));
    } else {
        let fitting = count_fitting(messages.iter().rev().map(size));
        messages.drain(..before - fitting);
    }
    notes.retain_mut(|notes| {
        let mut messages = messages.iter().filter_map(|change| change.event.message());
        let Some(message) = messages.find(|message| message.seq == notes.seq) else { return false };
        // A deleted message loses its reactions but keeps its thread.
        if message.is_deleted() {
            notes.reactions.clear();
        }
        true
    });
    messages.len() < before
}

pub(crate) fn cold_unavailable() -> Refusal {
    let mut refusal = unavailable();
    refusal.message = "the storage of old messages is unavailable; try again".into();
    refusal
}

fn unavailable() -> Refusal {
    let mut refusal =
        Refusal::new(ErrorCode::HomeUnavailable, "the store is temporarily unavailable");
    refusal.retry_after_ms = Some(500);
    refusal
}

/// Returns the effective page size for a requested limit.
pub(crate) fn page_limit(requested: u16) -> u16 {
    if requested == 0 { HISTORY_PAGE_DEFAULT } else { requested.min(HISTORY_PAGE_MAX) }
}

/// The range of seqs in a page of history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Page {
    /// The first seq, inclusive.
    from: u64,
    /// The last seq, inclusive. It is less than `from` if the page is empty.
    to: u64,
    /// Whether there are more messages in the paging direction.
    has_more: bool,
    bounds: Bounds,
    /// The retention floor.
    first_seq: u64,
}

impl Page {
    pub(crate) fn new(
        before: Option<u64>,
        after: Option<u64>,
        limit: u16,
        (first_seq, head_seq): (u64, u64),
    ) -> Self {
        let limit = page_limit(limit);
        let bounds =
            Bounds { thread: None, before, limit: limit.into(), forwards: after.is_some() };
        let limit = u64::from(limit);
        let end = before.map_or(head_seq, |before| before.saturating_sub(1)).min(head_seq);
        match after {
            Some(after) => {
                let after = after.max(first_seq - 1);
                let from = after.saturating_add(1);
                let to = end.min(after.saturating_add(limit));
                Self { from, to, has_more: to < end && from <= end, bounds, first_seq }
            }
            None => {
                let from = first_seq.max(end.saturating_sub(limit) + 1);
                Self { from, to: end, has_more: from > first_seq, bounds, first_seq }
            }
        }
    }

    /// Returns the adjacent page in the paging direction.
    fn next(self, head_seq: u64) -> Self {
        let Bounds { before, limit, forwards, .. } = self.bounds;
        let (before, after) =
            if forwards { (before, Some(self.to)) } else { (Some(self.from), None) };
        Self::new(before, after, limit as u16, (self.first_seq, head_seq))
    }

    /// Returns the seq of the oldest message, or `None` if the page is empty.
    pub(crate) fn first(self) -> Option<u64> {
        (self.from <= self.to).then_some(self.from)
    }

    /// Returns this page without annotations. `messages` must start at its first, and be small.
    pub(crate) fn answer(self, mut messages: Vec<Recorded>, heads: (u64, u64)) -> Answer {
        let (Self { from, to, has_more, first_seq, .. }, (head_seq, head_ver)) = (self, heads);
        messages.truncate((to + 1).saturating_sub(from) as usize);
        Answer::History { messages, head_seq, head_ver, has_more, notes: Vec::new(), first_seq }
    }

    /// Returns whether `messages` are the messages of this page without gaps, allowing for
    /// truncation at the far end if the response `has_more`.
    pub(crate) fn is_contiguous(self, messages: &[Recorded], has_more: bool) -> bool {
        let count = if has_more { messages.len() } else { usize::MAX };
        let seqs = messages.iter().filter_map(|change| Some(change.event.message()?.seq));
        if self.bounds.forwards {
            seqs.eq((self.from..=self.to).take(count))
        } else {
            seqs.rev().eq((self.from..=self.to).rev().take(count))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(before: Option<u64>, after: Option<u64>, head: u64) -> (u64, u64, bool) {
        let page = Page::new(before, after, 10, (1, head));
        (page.from, page.to, page.has_more)
    }

    #[test]
    fn a_page_without_bounds_contains_the_newest_messages() {
        assert_eq!(page(None, None, 25), (16, 25, true));
        assert_eq!(page(None, None, 10), (1, 10, false));
        assert_eq!(page(None, None, 3), (1, 3, false));
        assert_eq!(page(None, None, 0), (1, 0, false));
    }

    #[test]
    fn a_page_starts_at_the_retention_floor_or_later() {
        let page = |before, after, first_seq| {
            let page = Page::new(before, after, 10, (first_seq, 25));
            (page.first(), page.to, page.has_more)
        };
        assert_eq!(page(None, None, 15), (Some(16), 25, true));
        assert_eq!(page(None, None, 20), (Some(20), 25, false));
        assert_eq!(page(None, None, 26), (None, 25, false));
        assert_eq!(page(Some(5), None, 8), (None, 4, false));
        assert_eq!(page(None, Some(0), 8), (Some(8), 17, true));
    }

    #[test]
    fn before_and_after_bound_the_page() {
        assert_eq!(page(Some(16), None, 25), (6, 15, true));
        assert_eq!(page(Some(5), None, 25), (1, 4, false));
        assert_eq!(page(Some(1), None, 25), (1, 0, false));
        assert_eq!(page(Some(900), None, 25), (16, 25, true));
        assert_eq!(page(None, Some(0), 25), (1, 10, true));
        assert_eq!(page(None, Some(15), 25), (16, 25, false));
        assert_eq!(page(None, Some(25), 25), (26, 25, false));
        assert_eq!(page(None, Some(u64::MAX), 25), (u64::MAX, 25, false));
        assert_eq!(page(Some(12), Some(5), 25), (6, 11, false));
    }
}
