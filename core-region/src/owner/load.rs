//! Loads conversations from the projections, with bounded concurrency.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use conversation::projection::Overlay;
use conversation::scrub::{Page, Scrub};
use conversation::sequencer::{
    Conflicts, Conversation, LoadedConversation, LoadedMessage, Replayed, RequiredMessage,
};
use conversation::shard::Starts;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use store::{Store, StoreError};
use tokio::sync::oneshot;
use wire::command::ExpectedTransfer;
use wire::limits::CHANNEL_SEGMENTS;
use wire::{ConversationId, ConversationKind, Durability, ShardId};

use super::dedupe_lookup::LookupResult;
use super::dedupe_preload::Preloaded;
use super::early_reads::{EarlyReads, ProjectedTail};
use super::relocation::{Announcement, HOLD_TIMEOUT, Hold, PendingOffer};
use super::watchdog::Counts;
use crate::input::{Holder, Turns};
use crate::mutants;
use consumer::retry::retry_forever;

/// Number of changes per read when a conversation is replayed.
const CHANGES_MAX: usize = 1_024;
/// Maximum number of a channel's segments that are read concurrently.
const CONCURRENT_SEGMENTS_MAX: usize = 16;
/// Delay before reloading a conversation whose location is unconfirmed.
const RELOAD_BACKOFF: Duration = Duration::from_millis(300);

/// The result of loading a conversation from the store.
pub(super) type Loaded = Result<Box<Conversation>, StoreError>;

pub(super) type Fetch = Pin<Box<dyn Future<Output = Fetched> + Send>>;

/// The result of a store read that queued requests are waiting for.
pub(super) enum Fetched {
    Conversation {
        id: ConversationId,
        loaded: Loaded,
    },
    /// A conversation that another shard offers to transfer to this shard.
    Offered {
        offer: PendingOffer,
        loaded: Loaded,
    },
    /// A conversation whose move to this shard was announced. `offer` is `None` if none followed.
    Expected {
        id: ConversationId,
        /// Identifies the queue whose lookups waited for the same offer.
        ticket: u64,
        offer: Option<PendingOffer>,
        loaded: Loaded,
    },
    /// The response of the destination to the announcement of a move out of this shard.
    Announced {
        id: ConversationId,
        hold: Option<Hold>,
    },
    /// A conversation that was reloaded because its location was unconfirmed.
    Reloaded {
        id: ConversationId,
        loaded: Loaded,
    },
    /// The conversations to [prefetch](super::prefetch).
    RecentlyActive(BTreeSet<ConversationId>),
    LookupResult(LookupResult),
    Preloaded(Preloaded),
    Message(Box<FoundMessage>),
    Conflicts(Box<FoundConflicts>),
    Page(Box<FoundPage>),
}

/// The rows for one step of a [scrub](super::scrub).
pub(super) struct FoundPage {
    pub(super) id: ConversationId,
    pub(super) scrub: Scrub,
    /// `None` if the rows are unreadable.
    pub(super) page: Option<Page>,
}

/// The result of a [conflict lookup](super::conflict_lookup).
pub(super) struct FoundConflicts {
    pub(super) id: ConversationId,
    /// The ticket of the request that waits for the result.
    pub(super) ticket: u64,
    /// The last change that was read.
    pub(super) head_ver: u64,
    /// `None` if the changes are unreadable.
    pub(super) conflicts: Option<Conflicts>,
}

/// The result of a [message lookup](super::message_lookup).
pub(super) struct FoundMessage {
    pub(super) id: ConversationId,
    pub(super) needed: RequiredMessage,
    /// The generation of the conversation's in-memory messages when the read started.
    pub(super) generation: u64,
    /// `None` if the message is in cold history that is unavailable.
    pub(super) loaded: Option<LoadedMessage>,
    /// In that case its thread and reactions, if it can be the root of a thread.
    pub(super) unread_root: Option<LoadedMessage>,
}

/// Runs the store reads that the requests of one term need.
pub(super) struct Loader {
    store: Arc<dyn Store>,
    shard: ShardId,
    starts: Starts,
    /// One permit per conversation that is being loaded.
    permits: Turns,
    in_flight: FuturesUnordered<Fetch>,
    finished: u64,
}

impl Loader {
    pub(super) fn new(store: Arc<dyn Store>, shard: ShardId, concurrency: usize) -> Self {
        let starts = Starts::default();
        let permits = Turns::new(concurrency);
        Self { store, shard, starts, permits, in_flight: FuturesUnordered::new(), finished: 0 }
    }

    /// Sets the shard's term starts. A single-region shard needs them before its first load.
    pub(super) fn with_starts(self, starts: Starts) -> Self {
        Self { starts, ..self }
    }

    /// Returns the next completed read, or `None` if no read is in progress. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Fetched> {
        self.in_flight.next().await.inspect(|_| self.finished += 1)
    }

    /// Returns counts by which the reads have stalled only if none of them finishes. One read may
    /// take long, for example from cold history.
    pub(super) fn counts(&self) -> Counts {
        let finished = self.finished;
        Counts { started: finished + u64::from(!self.in_flight.is_empty()), finished }
    }

    pub(super) fn push(&self, fetch: Option<Fetch>) {
        if let Some(fetch) = fetch {
            self.in_flight.push(fetch);
        }
    }

    pub(super) fn push_announcement(&self, announcement: Announcement) {
        self.in_flight.push(Box::pin(async move {
            let (id, hold) = announcement.await;
            Fetched::Announced { id, hold }
        }));
    }

    pub(super) fn load(&self, id: ConversationId, holder: Holder, early: Option<EarlyReads>) {
        let read = self.read(id, holder, early);
        self.push(Some(Box::pin(async move { Fetched::Conversation { id, loaded: read.await } })));
    }

    pub(super) fn load_offered(&self, offer: PendingOffer) {
        let read = self.read(offer.offer.conversation, Holder::default(), None);
        self.push(Some(Box::pin(async move { Fetched::Offered { offer, loaded: read.await } })));
    }

    /// Starts to load a conversation whose move was announced. The load completes after the offer
    /// has been sent to the returned channel, or after [`HOLD_TIMEOUT`].
    pub(super) fn load_expected(
        &self,
        id: ConversationId,
        ticket: u64,
        ExpectedTransfer { from, epoch, unprojected, .. }: ExpectedTransfer,
    ) -> (EarlyReads, oneshot::Sender<PendingOffer>) {
        let (reads, projected) = EarlyReads::new(&*self.store);
        let (sender, offer) = oneshot::channel::<PendingOffer>();
        let offer = async move {
            let offer = tokio::time::timeout(HOLD_TIMEOUT, offer).await.ok()?.ok()?;
            // An offer from another term does not prove that the announced frames are committed.
            if (offer.offer.from, offer.epoch) == (from, epoch) {
                let starts = Starts::from_iter([(epoch, unprojected.start)]);
                let tail =
                    ProjectedTail { shard: from, slots: unprojected, starts, rows: Vec::new() };
                // The read below owns a receiver, so this cannot fail.
                let _ = projected.send(tail);
            }
            Some(offer)
        };
        let read = self.read(id, Holder::default(), Some(reads.clone()));
        self.push(Some(Box::pin(async move {
            let (offer, loaded) = tokio::join!(offer, read);
            Fetched::Expected { id, ticket, offer, loaded }
        })));
        (reads, sender)
    }

    /// Loads the conversation again after [`RELOAD_BACKOFF`].
    pub(super) fn reload(&self, id: ConversationId) {
        let read = self.read(id, Holder::default(), None);
        self.push(Some(Box::pin(async move {
            tokio::time::sleep(RELOAD_BACKOFF).await;
            Fetched::Reloaded { id, loaded: read.await }
        })));
    }

    fn read(
        &self,
        id: ConversationId,
        holder: Holder,
        early: Option<EarlyReads>,
    ) -> impl Future<Output = Loaded> + Send + use<> {
        let store = self.store.clone();
        let permits = self.permits.clone();
        let shard = self.shard;
        let starts = self.starts.clone();
        async move {
            let permit = || permits.acquire(holder.tenant.clone(), holder.user.clone());
            let mut rows = None;
            if let Some(early) = early {
                let read = async {
                    let _permit = permit().await;
                    store.conversation(id).await
                };
                let correct =
                    |overlay: &Overlay, rows: Option<_>| Some(overlay.conversation(id, rows?));
                rows = Box::pin(early.run(id, read, correct)).await.flatten().map(Box::new);
            }
            let needs_reads = rows.is_none() || id.kind == ConversationKind::Channel;
            let _permit = if needs_reads { Some(permit().await) } else { None };
            // Boxed separately, so that loads that are waiting for a permit use little memory.
            Box::pin(read(&store, id, shard, starts, rows)).await.map(Box::new)
        }
    }
}

/// Loads a conversation, ignoring rows from changes that were lost with a region. `starts` are the
/// term starts of `local_shard`, the shard that loads it. `rows` is the result of an early read.
async fn read(
    store: &Arc<dyn Store>,
    id: ConversationId,
    local_shard: ShardId,
    starts: Starts,
    rows: Option<Box<LoadedConversation>>,
) -> Result<Conversation, StoreError> {
    let rows = match rows {
        Some(rows) => Some(*rows),
        None => retry_forever(|| store.conversation(id)).await?,
    };
    let Some(rows) = rows else { return Ok(Conversation::empty(id)) };
    let location = rows.location(id);
    let authority = location.validating_shard();
    // For a conversation in another shard, only its location matters.
    if location.arrived && authority != local_shard {
        return Ok(Conversation::load(id, rows));
    }
    let mut shard_starts = BTreeMap::from([(local_shard, starts)]);
    let authority_starts = match id.shard.durability {
        Durability::MultiRegion => None,
        Durability::Region => {
            fetch_starts(store, &mut shard_starts, authority).await?;
            shard_starts.get(&authority)
        }
    };
    let floor = rows.first_seq();
    if let Some(conversation) = from_rows(store, id, rows, authority_starts).await? {
        return Ok(conversation);
    }
    metrics::counter!("hearth_conversations_replayed_total").increment(1);
    let mut conversation = Conversation::empty(id);
    loop {
        let after = conversation.head_ver();
        let changes =
            retry_forever(|| cold_history::outline(store, id, after, CHANGES_MAX)).await?;
        match conversation.replay(&changes, &shard_starts) {
            Replayed::NeedsStarts(shard) => fetch_starts(store, &mut shard_starts, shard).await?,
            Replayed::All if changes.len() == CHANGES_MAX => {}
            Replayed::All | Replayed::Truncated => {
                tracing::debug!(
                    conversation = %id,
                    head = conversation.head_ver(),
                    "replayed a conversation because some of its rows are invalid"
                );
                conversation.keep_floor(floor);
                return Ok(conversation);
            }
        }
    }
}

/// Builds a conversation from its rows and, for a channel, its segments. Returns `None` if a row is
/// invalid according to `starts`. Without `starts`, every row is valid.
async fn from_rows(
    store: &Arc<dyn Store>,
    id: ConversationId,
    mut rows: LoadedConversation,
    starts: Option<&Starts>,
) -> Result<Option<Conversation>, StoreError> {
    if starts.is_some_and(|starts| !rows.is_valid(id, starts)) {
        return Ok(None);
    }
    if let Some(row) =
        rows.mls_group.as_mut().filter(|_| mutants::is_active("commit-lost-at-takeover"))
    {
        row.group.epoch = row.group.epoch.saturating_sub(1);
    }
    let mut conversation = Conversation::load(id, rows);
    if id.kind != ConversationKind::Channel {
        return Ok(Some(conversation));
    }
    // The membership cannot change between these reads, because the conversation's requests wait
    // until it is loaded.
    let read = |n| retry_forever(move || store.segment(id, n));
    let mut segments =
        stream::iter(0..CHANNEL_SEGMENTS).map(read).buffered(CONCURRENT_SEGMENTS_MAX);
    while let Some(segment) = segments.next().await.transpose()? {
        if starts.is_some_and(|starts| !segment.is_valid(conversation.location(), starts)) {
            return Ok(None);
        }
        conversation.load_segment(segment);
        // Yield, so that the shard's other conversations make progress.
        tokio::task::yield_now().await;
    }
    Ok(Some(conversation))
}

async fn fetch_starts(
    store: &Arc<dyn Store>,
    shard_starts: &mut BTreeMap<ShardId, Starts>,
    shard: ShardId,
) -> Result<(), StoreError> {
    if let btree_map::Entry::Vacant(vacant) = shard_starts.entry(shard) {
        vacant.insert(retry_forever(|| store.lease(shard)).await?.starts);
    }
    Ok(())
}
