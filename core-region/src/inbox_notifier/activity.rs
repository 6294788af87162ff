//! Notifies members' user streams of the messages that [`conversation::activity`] selects,
//! so that inboxes are sorted by activity.
//!
//! The responses are not awaited. Only a bounded number of notes can be outstanding for a home
//! region that is down. Further notes to that region are dropped, and its users' inboxes may be out
//! of order until the next day's note. Notes to other regions and membership notes are not
//! affected.

use std::collections::{BTreeMap, HashMap};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conversation::activity;
use conversation::log::LogFrame;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use lru::LruCache;
use parking_lot::Mutex;
use telemetry::queue;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wire::change::Event;
use wire::command::{Actor, MeshCommand};
use wire::{ConversationId, ConversationKind, RegionId, Slot};

use consumer::retry::retry_forever;
use consumer::{ConsumerContext, ConsumerError};

/// Maximum number of conversations whose last message time is cached. For others it is read from
/// the store.
const LAST_SENT_CACHE_MAX: NonZeroUsize = NonZeroUsize::new(16_384).expect("the value is non-zero");
/// Maximum number of notes from one shard to one home region that await a response. At the limit,
/// notes wait for up to [`HOME_TIMEOUT`] and are then dropped.
const OUTSTANDING_MAX: usize = 4_096;
/// How long a note waits for a permit before the home region is considered down.
const HOME_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of conversations per frame whose members are read concurrently.
const CONCURRENT_READS_MAX: usize = 16;

/// [`activity::FIRST_MESSAGES`] in version 0.1, whose notes promise a note for each of them.
const FIRST_MESSAGES_IN_0_1: u64 = 4;

/// Summary of one conversation's messages in a frame.
struct LastMessage {
    conversation: ConversationId,
    /// The seq of the last message.
    seq: u64,
    ts_ms: u64,
    should_notify: ShouldNotify,
}

enum ShouldNotify {
    Yes,
    No,
    /// The decision depends on the time of the message before this one.
    DependsOnPrevious {
        seq: u64,
        ts_ms: u64,
    },
}

/// Produces the activity notes of one shard.
pub(super) struct ActivityNotes {
    /// The timestamp of each conversation's last message.
    last_sent_ms: LruCache<ConversationId, u64>,
    limiters: Arc<RegionLimiters>,
}

impl Default for ActivityNotes {
    fn default() -> Self {
        Self { last_sent_ms: LruCache::sparse(LAST_SENT_CACHE_MAX), limiters: Arc::default() }
    }
}

impl ActivityNotes {
    /// Returns a future that sends the notes for a frame's messages, or `None` if there are none.
    pub(super) fn notes_for(
        &mut self,
        frame: &LogFrame,
        context: &ConsumerContext,
    ) -> Option<impl Future<Output = Result<(), ConsumerError>> + Send + use<>> {
        let latest = self.last_messages(frame);
        if latest.is_empty() {
            return None;
        }
        let (limiters, context, slot) = (self.limiters.clone(), context.clone(), frame.slot);
        Some(async move {
            let notes: Vec<_> = latest
                .into_iter()
                .map(|latest| notify_members(&limiters, &context, slot, latest))
                .collect();
            stream::iter(notes).buffer_unordered(CONCURRENT_READS_MAX).try_collect::<()>().await
        })
    }

    fn last_messages(&mut self, frame: &LogFrame) -> Vec<LastMessage> {
        let mut latest: BTreeMap<ConversationId, LastMessage> = BTreeMap::new();
        for change in &frame.changes {
            let Event::Message(message) = &change.event else { continue };
            let (conversation, seq, ts_ms) = (change.conversation, message.seq, change.ts_ms);
            if matches!(conversation.kind, ConversationKind::User | ConversationKind::Channel) {
                continue;
            }
            let should_notify = match self.last_sent_ms.put(conversation, ts_ms) {
                _ if seq <= activity::FIRST_MESSAGES => ShouldNotify::Yes,
                Some(before_ms)
                    if activity::should_notify(&conversation, seq, ts_ms, before_ms) =>
                {
                    ShouldNotify::Yes
                }
                Some(_) => ShouldNotify::No,
                None if seq <= FIRST_MESSAGES_IN_0_1 => ShouldNotify::Yes,
                None => ShouldNotify::DependsOnPrevious { seq, ts_ms },
            };
            let last = LastMessage { conversation, seq, ts_ms, should_notify };
            let before = latest.insert(conversation, last).map(|before| before.should_notify);
            if let Some(before @ (ShouldNotify::Yes | ShouldNotify::DependsOnPrevious { .. })) =
                before
                && let Some(last) = latest.get_mut(&conversation)
                && matches!(last.should_notify, ShouldNotify::No)
            {
                last.should_notify = before;
            }
        }
        latest
            .into_values()
            .filter(|latest| !matches!(latest.should_notify, ShouldNotify::No))
            .collect()
    }
}

/// Notifies all members of a conversation's last message.
async fn notify_members(
    limiters: &RegionLimiters,
    context: &ConsumerContext,
    slot: Slot,
    message: LastMessage,
) -> Result<(), ConsumerError> {
    let LastMessage { conversation, seq, ts_ms, should_notify } = message;
    if let ShouldNotify::DependsOnPrevious { seq, ts_ms } = should_notify {
        let before_ms = previous_ts_ms(context, slot, conversation, seq).await?;
        if !activity::should_notify(&conversation, seq, ts_ms, before_ms) {
            return Ok(());
        }
    }
    // Wait for the projection, so that members added before the message are included.
    context.wait_projected(slot).await;
    let Some(rows) = retry_forever(|| context.store().conversation(conversation)).await? else {
        return Ok(());
    };
    let Some(facts) = rows.facts else { return Ok(()) };
    let activity_note = activity::note_for(conversation, seq, ts_ms);
    for member in rows.members.into_iter().filter(|member| !member.gone) {
        let Some(stream) = context.user_stream(&facts.tenant, &member.user) else { continue };
        let Some(permit) = limiters.acquire(stream.shard.home).await else {
            queue::dropped("core_inbox_activity");
            metrics::counter!("hearth_inbox_activity_dropped_total").increment(1);
            continue;
        };
        let actor = Actor { tenant: facts.tenant.clone(), user: member.user, device: None };
        let command = MeshCommand::NoteActive { conversations: vec![activity_note.clone()] };
        context.send_and_forget(stream, actor, command, permit);
    }
    Ok(())
}

/// Returns the timestamp of the message before `seq`, or 0 if it is unknown.
async fn previous_ts_ms(
    context: &ConsumerContext,
    slot: Slot,
    id: ConversationId,
    seq: u64,
) -> Result<u64, ConsumerError> {
    let before = seq.saturating_sub(1);
    let read = || retry_forever(|| context.store().messages(id, before, before));
    let mut found = read().await?;
    if found.is_empty() {
        context.wait_projected(slot).await;
        found = read().await?;
    }
    Ok(found.first().map_or(0, |change| change.ts_ms))
}

/// Limits the outstanding notes per home region.
#[derive(Default)]
struct RegionLimiters(Mutex<HashMap<RegionId, Arc<RegionLimiter>>>);

struct RegionLimiter {
    permits: Arc<Semaphore>,
    is_down: AtomicBool,
}

impl RegionLimiters {
    /// Acquires a permit for one more note. Returns `None` if the region is considered down.
    async fn acquire(&self, region: RegionId) -> Option<OwnedSemaphorePermit> {
        let limiter = {
            let mut limiters = self.0.lock();
            limiters.entry(region).or_default().clone()
        };
        let permits = limiter.permits.clone();
        let permit = match permits.clone().try_acquire_owned() {
            Ok(permit) => Some(permit),
            Err(_) if limiter.is_down.load(Ordering::Relaxed) => None,
            Err(_) => {
                let acquired = tokio::time::timeout(HOME_TIMEOUT, permits.acquire_owned()).await;
                acquired.ok().and_then(Result::ok)
            }
        };
        limiter.is_down.store(permit.is_none(), Ordering::Relaxed);
        permit
    }
}

impl Default for RegionLimiter {
    fn default() -> Self {
        Self {
            permits: queue::semaphore("core_inbox_activity", OUTSTANDING_MAX),
            is_down: AtomicBool::new(false),
        }
    }
}
