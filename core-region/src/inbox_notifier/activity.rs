//! Tells the members' own streams of those messages that [`conversation::inbox::activity`] names,
//! so that an inbox is in the order of activity.
//!
//! Nobody waits for the answers. A home that is down has a bounded number of notes waiting for it;
//! then further ones to it are dropped, and its users' inboxes may be out of order until the next
//! day's note. Those of other homes, and notes about members, go on.

use std::collections::{BTreeMap, HashMap};
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use conversation::inbox::activity;
use conversation::log::LogFrame;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use lru::LruCache;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wire::change::Event;
use wire::command::{Actor, MeshCommand};
use wire::{ConversationId, ConversationKind, RegionId, Slot};

use consumer::retry::retry_forever;
use consumer::{ConsumerContext, ConsumerError};

/// Conversations whose last message is remembered. Of others it is read.
const SENT_MAX: NonZeroUsize = NonZeroUsize::new(16_384).expect("not zero");
/// Notes of one shard to the users at home in one region that have no answer. Full: see the module.
const OUTSTANDING_MAX: usize = 4_096;
/// How long a note waits for others before it before the home counts as down.
const HOME_TIMEOUT: Duration = Duration::from_secs(5);
/// Conversations of one frame whose members are read at once.
const READS_AT_ONCE: usize = 16;

/// What one frame says of a conversation's messages.
struct Sent {
    conversation: ConversationId,
    /// The last one.
    seq: u64,
    ts_ms: u64,
    is_told: IsTold,
}

enum IsTold {
    Yes,
    No,
    /// It depends on the message before this one.
    Perhaps {
        seq: u64,
        ts_ms: u64,
    },
}

/// See the module.
pub(super) struct ActivityNotes {
    /// When the last message of each conversation was ordered.
    sent: LruCache<ConversationId, u64>,
    homes: Arc<Homes>,
}

impl Default for ActivityNotes {
    fn default() -> Self {
        Self { sent: LruCache::new(SENT_MAX), homes: Arc::default() }
    }
}

impl ActivityNotes {
    /// The notes about a frame's messages, to be driven to their end; none when there are none.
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
            stream::iter(notes).buffer_unordered(READS_AT_ONCE).try_collect::<()>().await
        })
    }

    fn sent_in(&mut self, frame: &LogFrame) -> Vec<Sent> {
        let mut sent: BTreeMap<ConversationId, Sent> = BTreeMap::new();
        for change in &frame.changes {
            let Event::Message(message) = &change.event else { continue };
            let (conversation, seq, ts_ms) = (change.conversation, message.seq, change.ts_ms);
            if matches!(conversation.kind, ConversationKind::User | ConversationKind::Channel) {
                continue;
            }
            let is_told = match self.sent.put(conversation, ts_ms) {
                _ if seq <= activity::FIRST_MESSAGES => IsTold::Yes,
                Some(before_ms) if activity::is_told(&conversation, seq, ts_ms, before_ms) => {
                    IsTold::Yes
                }
                Some(_) => IsTold::No,
                None => IsTold::Perhaps { seq, ts_ms },
            };
            let last = Sent { conversation, seq, ts_ms, is_told };
            let before = sent.insert(conversation, last).map(|before| before.is_told);
            if let Some(before @ (IsTold::Yes | IsTold::Perhaps { .. })) = before
                && let Some(last) = sent.get_mut(&conversation)
                && matches!(last.is_told, IsTold::No)
            {
                last.is_told = before;
            }
        }
        sent.into_values().filter(|sent| !matches!(sent.is_told, IsTold::No)).collect()
    }
}

/// Tells all members of a conversation's last message.
async fn note(
    homes: &Homes,
    context: &ConsumerContext,
    slot: Slot,
    sent: Sent,
) -> Result<(), ConsumerError> {
    let Sent { conversation, seq, ts_ms, is_told } = sent;
    if let IsTold::Perhaps { seq, ts_ms } = is_told {
        let before_ms = sent_before(context, slot, conversation, seq).await?;
        if !activity::is_told(&conversation, seq, ts_ms, before_ms) {
            return Ok(());
        }
    }
    // Who was added before the message must be told of it.
    context.projected(slot).await;
    let Some(rows) = retry_forever(|| context.store().conversation(conversation)).await? else {
        return Ok(());
    };
    let Some(facts) = rows.facts else { return Ok(()) };
    let told = activity::told(conversation, seq, ts_ms);
    for member in rows.members.into_iter().filter(|member| !member.gone) {
        let Some(stream) = context.user_stream(&facts.tenant, &member.user) else { continue };
        let Some(permit) = homes.enter(stream.shard.home).await else {
            metrics::counter!("hearth_activity_notes_dropped_total").increment(1);
            continue;
        };
        let actor = Actor { tenant: facts.tenant.clone(), user: member.user, device: None };
        let command = MeshCommand::NoteActive { conversations: vec![told.clone()] };
        context.tell(stream, actor, command, permit);
    }
    Ok(())
}

/// When the message before this one was ordered; 0 if it is not known.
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

/// What is outstanding to the users at home in each region.
#[derive(Default)]
struct Homes(Mutex<HashMap<RegionId, Arc<Home>>>);

struct Home {
    room: Arc<Semaphore>,
    is_down: AtomicBool,
}

impl Homes {
    /// Waits for room for one more note; none when the home takes none.
    async fn enter(&self, region: RegionId) -> Option<OwnedSemaphorePermit> {
        let home = {
            let mut homes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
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

impl Default for Home {
    fn default() -> Self {
        Self { room: Arc::new(Semaphore::new(OUTSTANDING_MAX)), is_down: AtomicBool::new(false) }
    }
}
