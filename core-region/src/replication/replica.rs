//! Answers edges from the rows of this region about conversations that are served in another. So a
//! page of history crosses no ocean, and can be read while the region that serves it is lost.
//!
//! The edge says how far it knows the conversation. Rows of the same changes reach the regions of a
//! zone at different times, and some may be missing here. So a page is answered only when
//! [every change behind it](conversation::completeness) is here, and is refused otherwise: then the
//! edge asks the owner. It is never shown more than the edge knows, so who was removed since finds
//! nothing that was said after that.

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use conversation::completeness::{Part, Revisions};
use conversation::inbox::search::Search;
use conversation::sequencer::Conversation;
use lru::LruCache;
use mesh::WallClock;
use store::{Store, StoreError};
use tokio::sync::Semaphore;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::limits::INBOX_PAGE_MAX;
use wire::stream::AsOf;
use wire::{ConversationId, Durability, Epoch, ErrorCode};

use super::follower::Followers;
use crate::outbox::Outcome;
use crate::reads::inbox::Recent;
use crate::reads::thread::ThreadPage;
use crate::reads::{Page, Pages, Read};
use shard_client::ShardClient;

/// Changes that are looked at for one answer, at most. Their rows are small, and are read once: who
/// scrolls back needs those of one page more each time. Beyond that the owner is asked.
const CHANGES_MAX: usize = 4_096;
/// Edited messages that are compared with their edits for one answer.
const REVISED_MAX: usize = 1_024;
/// Conversations of which it is remembered what is here.
const WHOLE_MAX: NonZeroUsize = NonZeroUsize::new(16_384).expect("it is not zero");

/// See the module.
pub(crate) struct Replica {
    /// Over the region's own rows.
    pages: Pages,
    followers: Followers,
    wall_clock: WallClock,
    /// A part of each conversation of which nothing is missing here.
    whole: Mutex<LruCache<ConversationId, Part>>,
    /// One permit an answer that is being made; the others wait.
    turns: Semaphore,
}

impl Replica {
    pub(crate) fn new(
        store: &Arc<dyn Store>,
        shard_client: ShardClient,
        followers: Followers,
        wall_clock: WallClock,
        at_once: usize,
    ) -> Self {
        let reading = Arc::new(Semaphore::new(at_once));
        let pages = Pages { store: store.here(), shard_client, reading };
        let (whole, turns) = (Mutex::new(LruCache::new(WHOLE_MAX)), Semaphore::new(at_once));
        Self { pages, followers, wall_clock, whole, turns }
    }

    /// The answer for a member, or a refusal when not all that it needs is here.
    pub(crate) async fn answer(
        &self,
        reader: Actor,
        conversation: ConversationId,
        query: Query,
        as_of: AsOf,
    ) -> Outcome {
        // Never closed.
        let _turn = self.turns.acquire().await;
        let answer = match self.prepare(reader, conversation, query, as_of).await {
            Ok(Some((read, shown))) => {
                let answer = self.pages.read(read).await?;
                shown.accepts(&answer, as_of).then_some(answer)
            }
            Ok(None) => None,
            Err(error) => {
                tracing::debug!(%error, "the rows of this region cannot be read");
                None
            }
        };
        let outcome = if answer.is_some() { "answered" } else { "behind" };
        metrics::counter!("hearth_replica_reads_total", "outcome" => outcome).increment(1);
        answer.ok_or_else(|| {
            Refusal::new(ErrorCode::HomeUnavailable, "this region has not followed so far")
        })
    }

    /// What to read, if all changes behind it are here.
    async fn prepare(
        &self,
        reader: Actor,
        conversation: ConversationId,
        query: Query,
        as_of: AsOf,
    ) -> Result<Option<(Read, Shown)>, StoreError> {
        let (head_seq, head_ver) = (as_of.seq, as_of.ver);
        let heads = (head_seq, head_ver);
        Ok(match query {
            Query::History { before, after, limit, notes } => {
                let page = Page::of(before, after, limit, head_seq);
                if let Some(first) = page.first()
                    && !self.has_all_since(conversation, first, as_of).await?
                {
                    return Ok(None);
                }
                let reader = notes.then_some(reader.user);
                let read = Read::History { conversation, page, reader, head_seq, head_ver };
                Some((read, Shown::Messages(page)))
            }
            Query::Thread { root, before, after, limit } => {
                let bounds = (before, after, limit);
                let page = ThreadPage::new((conversation, reader.user), root, bounds, heads);
                match page {
                    Some(page) if self.has_all_since(conversation, root, as_of).await? => {
                        Some((Read::Thread(Box::new(page)), Shown::Others))
                    }
                    Some(_) | None => None,
                }
            }
            Query::Changes { after_ver, limit } => {
                let is_here = self.has_all(conversation, after_ver, as_of).await?;
                let read = Read::Changes { conversation, after_ver, limit, head_ver, view: None };
                is_here.then_some((read, Shown::Changes { after_ver }))
            }
            Query::Recent { after, limit } => {
                let Some(stream) = self.fold(conversation, as_of).await? else { return Ok(None) };
                let limit = usize::from(limit.clamp(1, INBOX_PAGE_MAX));
                let search = Search::new(stream.inbox().clone(), after, limit);
                let now_ms = self.wall_clock.unix_ms();
                let recent = Recent { stream: conversation, actor: reader, search, now_ms };
                Some((Read::Recent(Box::new(recent)), Shown::Others))
            }
            Query::View { .. }
            | Query::Inbox { .. }
            | Query::ConversationCount
            | Query::Receipts { .. }
            | Query::Person { .. }
            | Query::People { .. }
            | Query::Entries { .. }
            | Query::Unknown(_) => None,
        })
    }

    /// Whether everything since this message is here.
    async fn has_all_since(
        &self,
        conversation: ConversationId,
        seq: u64,
        as_of: AsOf,
    ) -> Result<bool, StoreError> {
        if shows_what_is_here() {
            return Ok(true);
        }
        match self.pages.store.messages(conversation, seq, seq).await?.first() {
            Some(sent) => self.has_all(conversation, sent.ver.saturating_sub(1), as_of).await,
            None => Ok(false),
        }
    }

    /// Whether all changes after this `ver` that the edge knows are here, and the messages say what
    /// those made of them.
    async fn has_all(
        &self,
        conversation: ConversationId,
        after_ver: u64,
        as_of: AsOf,
    ) -> Result<bool, StoreError> {
        let wanted = Part { after_ver, to_ver: as_of.ver };
        if wanted.count() == 0 {
            return Ok(true);
        }
        let known = self.whole().get(&conversation).copied();
        let nothing = Part { after_ver, to_ver: after_ver };
        let (missing, together) =
            known.and_then(|known| known.join(wanted)).unwrap_or(([wanted, nothing], wanted));
        for part in missing {
            if part.count() > 0 && !self.has_part(conversation, part, as_of.epoch).await? {
                return Ok(false);
            }
        }
        // Of the other class a part may be lost with a region, and be replaced.
        if conversation.shard.durability == Durability::MultiRegion {
            self.whole().put(conversation, together);
        }
        Ok(true)
    }

    fn whole(&self) -> MutexGuard<'_, LruCache<ConversationId, Part>> {
        self.whole.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn has_part(
        &self,
        conversation: ConversationId,
        part: Part,
        epoch: Epoch,
    ) -> Result<bool, StoreError> {
        let store = &self.pages.store;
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
        let Some(revisions) = Revisions::of_all(&entries, count, valid) else { return Ok(false) };
        let seqs = revisions.seqs();
        if seqs.len() > REVISED_MAX {
            return Ok(false);
        }
        Ok(seqs.is_empty() || revisions.are_in(&store.messages_at(conversation, &seqs).await?))
    }

    /// A user's own stream, made of its changes.
    async fn fold(
        &self,
        stream: ConversationId,
        as_of: AsOf,
    ) -> Result<Option<Conversation>, StoreError> {
        if !self.has_all(stream, 0, as_of).await? {
            return Ok(None);
        }
        let Some(count) = usize::try_from(as_of.ver).ok().filter(|it| *it <= CHANGES_MAX) else {
            return Ok(None);
        };
        let mut folded = Conversation::empty(stream);
        for (at, change) in self.pages.store.placed_changes(stream, 0, count).await? {
            if folded.apply(&change, at).is_err() {
                return Ok(None);
            }
        }
        Ok((folded.head_ver() == as_of.ver).then_some(folded))
    }
}

/// What an answer shows. A change may be here, and not yet the message that it names.
enum Shown {
    Messages(Page),
    Changes { after_ver: u64 },
    Others,
}

impl Shown {
    /// Whether nothing is missing in the answer.
    fn accepts(self, answer: &Answer, as_of: AsOf) -> bool {
        match (self, answer) {
            _ if shows_what_is_here() => true,
            (Self::Messages(page), Answer::History { messages, .. }) => page.is_dense(messages),
            (Self::Changes { after_ver }, Answer::Changes { changes, .. }) => {
                // What a conversation looks like after a change of its members, its owner says.
                let has_views = changes.iter().any(|it| it.change.event.view_needed());
                !has_views && (!changes.is_empty() || after_ver >= as_of.ver)
            }
            (Self::Messages(_) | Self::Changes { .. } | Self::Others, _) => true,
        }
    }
}

/// Only in the simulator's test of its own checker: elsewhere a fail point is nothing.
fn shows_what_is_here() -> bool {
    fail::fail_point!("shows-what-is-here", |_| true);
    false
}
