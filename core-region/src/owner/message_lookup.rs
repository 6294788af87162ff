//! Reads the target of an edit, deletion, reaction or reply from the projections before the request
//! is decided. The request waits in its queue until the message is loaded.
//!
//! The read must include everything that is not in the conversation's memory. The message itself is
//! therefore projected first ([`Entry::has_projected`]), and changes to it stay in memory until
//! they are projected.

use std::collections::HashSet;
use std::sync::Arc;

use conversation::moving::stamp;
use conversation::projection::{ClusteringKey, Kind, Partition, ReplyRow};
use conversation::scrub::{PAGE_ROWS, RowQuery};
use conversation::sequencer::{LoadedMessage, RequiredMessage};
use conversation::shard::Starts;
use store::{Store, StoreError};
use wire::signal::Signal;
use wire::{ConversationId, Position};

use super::cache::CacheSlot;
use super::entry::Entry;
use super::load::{Fetch, Fetched, FoundMessage};
use super::queued::Lookup;
use crate::input::OwnerRequest;
use crate::mutants;
use consumer::Projected;
use consumer::retry::{retry_forever, retry_unless_cold};

/// Number of changes per read when reactions and replies are recounted.
const CHANGES_PER_READ: usize = 256;

/// The message lookups of one term.
pub(super) struct MessageLookups {
    store: Arc<dyn Store>,
    projected: Projected,
    starts: Arc<Starts>,
    in_flight: HashSet<(ConversationId, RequiredMessage)>,
}

impl MessageLookups {
    pub(super) fn new(store: Arc<dyn Store>, projected: Projected, starts: Starts) -> Self {
        Self { store, projected, starts: Arc::new(starts), in_flight: HashSet::new() }
    }

    /// Starts reading the message that the request with this ticket needs, if any. If the message
    /// is not projected yet, this wakes the projector instead, and is called again afterward.
    pub(super) fn request(
        &mut self,
        id: ConversationId,
        slot: &mut CacheSlot,
        ticket: u64,
    ) -> Option<Fetch> {
        let entry = slot.entry.as_ref()?;
        let queued = slot.queue.get_mut(ticket)?;
        let needed = required_message(entry, &queued.input.request, queued.lookup)?;
        if !entry.has_projected(needed.seq) {
            if let Some(last_slot) = entry.last_slot {
                self.projected.request(last_slot.next());
            }
            return None;
        }
        if !self.in_flight.insert((id, needed.clone())) {
            return None;
        }
        let generation = entry.conversation.messages_generation();
        let (store, starts) = (self.store.clone(), self.starts.clone());
        let (location, head_ver) = (entry.conversation.location().clone(), entry.committed_ver);
        Some(Box::pin(async move {
            let is_abandoned = |stamp| location.is_abandoned(stamp, &starts);
            let loaded = read(&store, id, head_ver, &needed, is_abandoned).await;
            let loaded = loaded.map(Some).unwrap_or_else(|error| {
                tracing::error!(%error, conversation = %id, seq = needed.seq, "failed to read a message from the store");
                // After a permanent error the message counts as missing, so its requests are rejected.
                (!matches!(error, StoreError::ColdUnavailable { .. })).then(LoadedMessage::default)
            });
            let mut unread_root = None;
            if loaded.is_none() && needed.user.is_none() {
                let attempt =
                    || Box::pin(read_live_root(&store, id, head_ver, &needed, is_abandoned));
                unread_root = retry_unless_cold(attempt).await.ok().flatten();
            }
            Fetched::Message(Box::new(FoundMessage { id, needed, generation, loaded, unread_root }))
        }))
    }

    /// Handles the result of a lookup.
    pub(super) fn on_result(&mut self, slot: Option<&mut CacheSlot>, found: FoundMessage) {
        let FoundMessage { id, needed, generation, loaded, unread_root } = found;
        self.in_flight.remove(&(id, needed.clone()));
        let Some(CacheSlot { entry: Some(entry), queue, .. }) = slot else { return };
        if let Some(mut loaded) = loaded {
            if mutants::is_active("reaction-counted-twice") {
                loaded.user_reactions.clear();
            }
            return entry.conversation.load_message(generation, &needed, loaded);
        }
        if let Some(root) = unread_root {
            if generation != entry.conversation.messages_generation() {
                return;
            }
            entry.conversation.load_unread_root(generation, needed.seq, root);
        }
        for ticket in queue.tickets() {
            if let Some(queued) = queue.get_mut(ticket)
                && required_message(entry, &queued.input.request, queued.lookup).as_ref()
                    == Some(&needed)
            {
                queued.lookup = Lookup::ColdUnavailable;
            }
        }
    }
}

/// Reads a message with its valid reactions and replies.
pub(super) async fn read(
    store: &Arc<dyn Store>,
    id: ConversationId,
    head_ver: u64,
    needed: &RequiredMessage,
    is_abandoned: impl Fn(Position) -> bool,
) -> Result<LoadedMessage, StoreError> {
    let loaded = retry_unless_cold(|| store.message(id, needed)).await?;
    // An expired message keeps only its thread, and its reply count is not shown.
    if loaded.change.is_none() {
        return Ok(loaded);
    }
    recount(store, id, head_ver, needed, loaded, is_abandoned).await
}

/// If a row from the lost side of a fork has overwritten a message's reactions or replies, recounts
/// them from the changes up to `head_ver`. Salvage would otherwise apply a stranded change on top of
/// its own effect.
async fn recount(
    store: &Arc<dyn Store>,
    id: ConversationId,
    head_ver: u64,
    needed: &RequiredMessage,
    loaded: LoadedMessage,
    is_abandoned: impl Fn(Position) -> bool,
) -> Result<LoadedMessage, StoreError> {
    if !loaded.stamps.iter().copied().any(&is_abandoned) {
        return Ok(loaded);
    }
    // A message's `ver` is never below its seq.
    let mut after = loaded.change.as_ref().map_or(needed.seq, |sent| sent.ver);
    let mut last_cold_seq = 0;
    let mut recounted = LoadedMessage { change: loaded.change, ..LoadedMessage::default() };
    while after < head_ver {
        let page =
            retry_forever(|| cold_history::outline(store, id, after, CHANGES_PER_READ)).await?;
        for (at, change) in &page {
            if let Some(seq) = change.event.expired_seq() {
                last_cold_seq = seq;
            } else if !is_abandoned(stamp(change, *at)) {
                recounted.replay(needed.seq, needed.user.as_ref(), change);
            }
        }
        after += CHANGES_PER_READ as u64;
    }
    // Cold replies are known only from the thread's index.
    let mut from_seq = recounted.last_reply_seq.max(needed.seq) + 1;
    while from_seq <= last_cold_seq {
        let keys = [from_seq, last_cold_seq + 1]
            .map(|seq| ClusteringKey::Pair(needed.seq, seq).to_bytes());
        let query =
            RowQuery::Range { kind: Kind::Reply, bucket: Partition::bucket(id, needed.seq), keys };
        let rows = retry_forever(|| store.raw_rows(&query)).await?;
        let replies: Vec<_> = rows.iter().filter_map(|row| row.read::<ReplyRow>()).collect();
        if let Some(last) = replies.iter().rfind(|reply| !is_abandoned(reply.at)) {
            (recounted.replies, recounted.last_reply_seq) = (last.reply_no, last.seq);
        }
        from_seq = replies.get(PAGE_ROWS - 1).map_or(u64::MAX, |last| last.seq + 1);
    }
    Ok(recounted)
}

/// Reads what a reply needs to know about a cold root from the thread indexes, which stay in the
/// store. Returns `None` if the message is itself a reply.
async fn read_live_root(
    store: &Arc<dyn Store>,
    id: ConversationId,
    head_ver: u64,
    needed: &RequiredMessage,
    is_abandoned: impl Fn(Position) -> bool,
) -> Result<Option<LoadedMessage>, StoreError> {
    let Some(live) = store.without_cold() else { return Ok(None) };
    let (loaded, seq) = (live.message(id, needed).await?, needed.seq);
    let loaded = recount(store, id, head_ver, needed, loaded, is_abandoned).await?;
    let mut to_seq = if loaded.replies > 0 { 0 } else { seq - 1 };
    while to_seq > 0 {
        for (root, last_seq) in live.threads(id, to_seq).await? {
            if last_seq >= seq && !live.replies(id, root, seq, seq, 1).await?.is_empty() {
                return Ok(None);
            }
        }
        to_seq = Partition::first_of_bucket(to_seq) - 1;
    }
    Ok(Some(loaded))
}

/// Returns the message that must be loaded before the request can be decided, if any.
pub(super) fn required_message(
    entry: &Entry,
    request: &OwnerRequest,
    lookup: Lookup,
) -> Option<RequiredMessage> {
    match request {
        OwnerRequest::Command { actor, command, .. } => {
            let stored = if let Lookup::Done { seen, .. } = lookup { seen } else { None };
            let first = entry.conversation.needs_first_attempt(actor, command, stored.as_ref());
            first.or_else(|| entry.conversation.needs_message(actor, command))
        }
        OwnerRequest::Recover { stranded, first_seq, .. } => {
            entry.conversation.needs_message_to_recover(stranded, *first_seq)
        }
        OwnerRequest::Signal { actor, signal: Signal::Receipt { seq, .. }, .. } => {
            entry.conversation.needs_message_for_receipt(actor, entry.committed_seq.min(*seq))
        }
        OwnerRequest::Attach
        | OwnerRequest::Detach
        | OwnerRequest::Query { .. }
        | OwnerRequest::Watch { .. }
        | OwnerRequest::Unwatch { .. }
        | OwnerRequest::Signal { .. } => None,
    }
}
