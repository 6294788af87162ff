//! Runs the steps of a scrub. The rules are in [`conversation::scrub`].
//!
//! A step stays first in its conversation's queue while its page is read, so nothing changes the
//! rows before it is decided. It never waits there for another region: the caller is told to come
//! back instead.

use std::collections::HashSet;
use std::sync::Arc;

use consumer::Projected;
use consumer::retry::retry_unless_cold;
use conversation::scrub::{Horizon, Page, Scrub, Step};
use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use store::{Store, StoreError};
use wire::command::{Actor, Answer, Refusal, ScrubTarget};
use wire::{ConversationId, Durability, Epoch, ErrorCode, Position, Slot, UserId};

use super::decide::Decider;
use super::entry::Entry;
use super::load::{Fetch, Fetched, FoundPage, Loader};
use super::message_lookup;
use super::receipts::Receipts;
use crate::replication::watermark::ReplicationWatermark;

/// Maximum number of concurrent store reads for one page.
const CONCURRENT_READS_MAX: usize = 16;

/// The scrubs of one term.
pub(super) struct Scrubs {
    store: Arc<dyn Store>,
    projected: Projected,
    watermark: ReplicationWatermark,
    last_fork: Epoch,
    /// Bounded by the number of queued requests.
    in_flight: HashSet<ConversationId>,
}

impl Scrubs {
    pub(super) fn new(
        store: Arc<dyn Store>,
        projected: Projected,
        watermark: ReplicationWatermark,
        last_fork: Epoch,
    ) -> Self {
        Self { store, projected, watermark, last_fork, in_flight: HashSet::new() }
    }

    pub(super) fn on_result(&mut self, entry: Option<&mut Entry>, found: FoundPage) {
        self.in_flight.remove(&found.id);
        if let Some(entry) = entry {
            entry.scrub_page = Some(Box::new((found.scrub, found.page)));
        }
    }

    /// Serves a step. Returns `None` if the request must wait for its page.
    pub(super) fn serve(
        &mut self,
        (decider, loader, receipts): (&mut Decider, &Loader, &mut Receipts),
        entry: &mut Entry,
        actor: &Actor,
        (target, cursor): (&ScrubTarget, &[u8]),
        barred: &[UserId],
    ) -> Result<Option<Answer>, Refusal> {
        if self.in_flight.contains(&entry.conversation.id()) {
            return Ok(None);
        }
        let found = entry.scrub_page.take();
        let scrub = entry.conversation.resume_scrub(
            decider.context(),
            actor,
            target,
            cursor,
            self.last_fork,
        )?;
        if entry.conversation.awaits_mls_removal(decider.context(), &scrub) {
            // The scrub starts over, so that it covers the commit that removes the user.
            let next = Some(bytes::Bytes::new());
            return Ok(Some(Answer::Scrubbed { next, deleted: 0, is_waiting: true }));
        }
        if let Some(step) =
            entry.conversation.remove_before_scrub(decider.context(), &scrub, barred)
        {
            return Ok(Some(commit(decider, entry, step)));
        }
        let Some(horizon) = self.horizon(decider, entry, &scrub) else {
            return Ok(Some(scrub.waiting()));
        };
        let Some((_, page)) = found.map(|found| *found).filter(|(read, _)| *read == scrub) else {
            let mut until = entry.last_slot.map_or(Slot(0), Slot::next);
            if scrub.reads_receipts() {
                until = until.max(Slot(decider.pending.next_launch().0 + receipts.flush() as u64));
            }
            loader.push(Some(self.start_read(decider, entry, scrub, until)));
            return Ok(None);
        };
        let unreadable = || Refusal::new(ErrorCode::Internal, "failed to read the rows to scrub");
        let page = page.ok_or_else(unreadable)?;
        let step = entry.conversation.decide_scrub(decider.context(), &scrub, &horizon, &page);
        if step.next.is_none() {
            entry.horizon = None;
        }
        if let Some(last) = step.changes.last() {
            entry.reload_messages_after(last.ver);
        }
        Ok(Some(commit(decider, entry, step)))
    }

    /// Returns a horizon for the step, or `None` if a fork could still invalidate it.
    fn horizon(&self, decider: &Decider, entry: &mut Entry, scrub: &Scrub) -> Option<Arc<Horizon>> {
        entry.horizon.take_if(|(_, horizon)| horizon.ver < scrub.required_ver());
        let end = entry.last_slot.map_or(entry.moved_before, Slot::next);
        let (end, horizon) =
            entry.horizon.get_or_insert_with(|| (end, Arc::new(entry.conversation.horizon())));
        let is_safe = !scrub.needs_replication()
            || decider.shard.durability == Durability::MultiRegion
            || (!decider.progress.has_forks() && self.watermark.wait_for(*end));
        is_safe.then(|| horizon.clone())
    }

    /// Reads the step's page once all slots before `until` are projected.
    fn start_read(&mut self, decider: &Decider, entry: &Entry, scrub: Scrub, until: Slot) -> Fetch {
        let (id, head_ver) = (entry.conversation.id(), entry.conversation.head_ver());
        self.in_flight.insert(id);
        let (store, mut projected) = (self.store.clone(), self.projected.clone());
        let (location, starts) = (entry.conversation.location().clone(), decider.starts.clone());
        Box::pin(async move {
            if projected.wait_for(until).await.is_err() {
                // The term has ended, and the caller repeats the step at the next owner.
                std::future::pending::<()>().await;
            }
            let is_abandoned = |stamp| location.is_abandoned(stamp, &starts);
            let page = read(&store, id, head_ver, &scrub, &is_abandoned).await;
            let page = page.inspect_err(|error| {
                tracing::error!(%error, conversation = %id, "failed to read the rows to scrub");
            });
            let page = page.ok().filter(|page| page.entries.len() == scrub.changes().1);
            Fetched::Page(Box::new(FoundPage { id, scrub, page }))
        })
    }
}

fn commit(decider: &mut Decider, entry: &mut Entry, step: Step) -> Answer {
    let answer = step.answer();
    if !step.changes.is_empty() {
        decider.apply(entry, step.changes);
    }
    answer
}

async fn read(
    store: &Arc<dyn Store>,
    id: ConversationId,
    head_ver: u64,
    scrub: &Scrub,
    is_abandoned: &(impl Fn(Position) -> bool + Sync),
) -> Result<Page, StoreError> {
    let ((after_ver, count), queries) = (scrub.changes(), scrub.queries());
    let entries = retry_unless_cold(|| store.change_entries(id, after_ver, count)).await?;
    let reads =
        queries.iter().map(|query| retry_unless_cold(move || store.raw_rows(query)).boxed());
    let mut page = Page { entries, rows: all(reads).await?, ..Page::default() };
    let seqs = scrub.seqs(&page);
    page.messages = retry_unless_cold(|| store.messages_at(id, &seqs)).await?;
    let reads = scrub.sends(&page).into_iter().map(|sent| {
        retry_unless_cold(move || store.dedupe(id, &sent.sender, &sent.draft.client_msg_id)).boxed()
    });
    let sends = all(reads).await?;
    page.sends = sends.into_iter().flatten().collect();
    let annotated = scrub.annotated(&page);
    let reads = annotated
        .iter()
        .map(|it| message_lookup::read(store, id, head_ver, it, is_abandoned).boxed());
    let loaded = all(reads).await?;
    page.annotated = annotated.iter().map(|it| it.seq).zip(loaded).collect();
    Ok(page)
}

/// Runs reads with bounded concurrency, and returns their results in order.
fn all<'a, T: Send + 'a>(
    reads: impl Iterator<Item = BoxFuture<'a, Result<T, StoreError>>>,
) -> BoxFuture<'a, Result<Vec<T>, StoreError>> {
    let reads: Vec<_> = reads.collect();
    stream::iter(reads).buffered(CONCURRENT_READS_MAX).try_collect().boxed()
}
