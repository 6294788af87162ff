//! Notifies members' user streams of the messages that [`conversation::inbox::activity`] selects,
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

use conversation::inbox::activity;
use conversation::log::LogFrame;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wire::change::Event;
use wire::command::{Actor, MeshCommand};
use wire::{ConversationId, ConversationKind, RegionId, Slot};

use consumer::retry::retry_forever;
use consumer::{ConsumerContext, ConsumerError};

/// Maximum number of conversations whose last message time is cached. For others it is read from
/// the store.
const SENT_MAX: NonZeroUsize = NonZeroUsize::new(16_384).expect("the value is non-zero");
/// Maximum number of notes from one shard to one home region that await a response. At the limit,
/// notes wait for up to [`HOME_TIMEOUT`] and are then dropped.
const OUTSTANDING_MAX: usize = 4_096;
/// How long a note waits for a permit before the home region is considered down.
const HOME_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of conversations per frame whose members are read concurrently.
const CONCURRENT_READS_MAX: usize = 16;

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
    sent: LruCache<ConversationId, u64>,
    homes: Arc<RegionLimiters>,
}

impl Default for ActivityNotes {
    fn default() -> Self {
        Self { sent: LruCache::new(SENT_MAX), homes: Arc::default() }
    }
}

impl ActivityNotes {
    /// Returns a future that sends the notes for a frame's messages, or `None` if there are none.
    pub(super) fn about(
        &mut self,
        frame: &LogFrame,
        context: &ConsumerContext,
    ) -> Option<impl Future<Output = Result<(), ConsumerError>> + Send + use<>> {
        let sent = self.sent_in(frame);
        if sent.is_empty() {
            return None;
        }
        let (homes, context, slot) = (self.homes.clone(), context.clone(), frame.slot);
        Some(async move {
            let notes: Vec<_> =
                sent.into_iter().map(|sent| note(&homes, &context, slot, sent)).collect();
            stream::iter(notes).buffer_unordered(CONCURRENT_READS_MAX).try_collect::<()>().await
        })
    }

    fn sent_in(&mut self, frame: &LogFrame) -> Vec<LastMessage> {
        let mut sent: BTreeMap<ConversationId, LastMessage> = BTreeMap::new();
        for change in &frame.changes {
            let Event::Message(message) = &change.event else { continue };
            let (conversation, seq, ts_ms) = (change.conversation, message.seq, change.ts_ms);
            if matches!(conversation.kind, ConversationKind::User | ConversationKind::Channel) {
                continue;
            }
            let should_notify = match self.sent.put(conversation, ts_ms) {
                _ if seq <= activity::FIRST_MESSAGES => ShouldNotify::Yes,
                Some(before_ms)
                    if activity::should_notify(&conversation, seq, ts_ms, before_ms) =>
                {
                    ShouldNotify::Yes
                }
                Some(_) => ShouldNotify::No,
                None => ShouldNotify::DependsOnPrevious { seq, ts_ms },
            };
            let last = LastMessage { conversation, seq, ts_ms, should_notify };
            let before = sent.insert(conversation, last).map(|before| before.should_notify);
            if let Some(before @ (ShouldNotify::Yes | ShouldNotify::DependsOnPrevious { .. })) =
                before
                && let Some(last) = sent.get_mut(&conversation)
                && matches!(last.should_notify, ShouldNotify::No)
            {
                last.should_notify = before;
            }
        }
        sent.into_values().filter(|sent| !matches!(sent.should_notify, ShouldNotify::No)).collect()
    }
}

/// Notifies all members of a conversation's last message.
async fn note(
    homes: &RegionLimiters,
    context: &ConsumerContext,
    slot: Slot,
    sent: LastMessage,
) -> Result<(), ConsumerError> {
    let LastMessage { conversation, seq, ts_ms, should_notify } = sent;
    if let ShouldNotify::DependsOnPrevious { seq, ts_ms } = should_notify {
        let before_ms = sent_before(context, slot, conversation, seq).await?;
        if !activity::should_notify(&conversation, seq, ts_ms, before_ms) {
            return Ok(());
        }
    }
    // Wait for the projection, so that members added before the message are included.
    context.projected(slot).await;
    let Some(rows) = retry_forever(|| context.store().conversation(conversation)).await? else {
        return Ok(());
    };
    let Some(facts) = rows.facts else { return Ok(()) };
    let activity_note = activity::note_for(conversation, seq, ts_ms);
    for member in rows.members.into_iter().filter(|member| !member.gone) {
        let Some(stream) = context.user_stream(&facts.tenant, &member.user) else { continue };
        let Some(permit) = homes.enter(stream.shard.home).await else {
            metrics::counter!("hearth_activity_notes_dropped_total").increment(1);
            continue;
        };
        let actor = Actor { tenant: facts.tenant.clone(), user: member.user, device: None };
        let command = MeshCommand::NoteActive { conversations: vec![activity_note.clone()] };
        context.send_and_forget(stream, actor, command, permit);
    }
    Ok(())
}

/// Returns the timestamp of the message before `seq`, or 0 if it is unknown.
async fn sent_before(
    context: &ConsumerContext,
    slot: Slot,
    id: ConversationId,
    seq: u64,
) -> Result<u64, ConsumerError> {
    let before = seq.saturating_sub(1);
    let read = || retry_forever(|| context.store().messages(id, before, before));
    let mut found = read().await?;
    if found.is_empty() {
        context.projected(slot).await;
        found = read().await?;
    }
    Ok(found.first().map_or(0, |change| change.ts_ms))
}

/// Limits the outstanding notes per home region.
#[derive(Default)]
struct RegionLimiters(Mutex<HashMap<RegionId, Arc<RegionLimiter>>>);

struct RegionLimiter {
    room: Arc<Semaphore>,
    is_down: AtomicBool,
}

impl RegionLimiters {
    /// Acquires a permit for one more note. Returns `None` if the region is considered down.
    async fn enter(&self, region: RegionId) -> Option<OwnedSemaphorePermit> {
        let home = {
            let mut homes = self.0.lock();
            homes.entry(region).or_default().clone()
        };
        let room = home.room.clone();
        let permit = match room.clone().try_acquire_owned() {
            Ok(permit) => Some(permit),
            Err(_) if home.is_down.load(Ordering::Relaxed) => None,
            Err(_) => {
                let entered = tokio::time::timeout(HOME_TIMEOUT, room.acquire_owned()).await;
                entered.ok().and_then(Result::ok)
            }
        };
        home.is_down.store(permit.is_none(), Ordering::Relaxed);
        permit
    }
}

impl Default for RegionLimiter {
    fn default() -> Self {
        Self { room: Arc::new(Semaphore::new(OUTSTANDING_MAX)), is_down: AtomicBool::new(false) }
    }
}
