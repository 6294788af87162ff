//! Keeps deleted, edited, expired and erased content out of the events that wait at this edge: for
//! a `resume`, a slow socket, an MQTT window, the next long poll, or room in an outbox.
//!
//! All frames of a change share one [`Held`], which is indexed for as long as any of them exists. A
//! retraction updates it once, however many sessions wait, and a frame is encoded again when it
//! leaves its outbox. The index is therefore bounded by the outboxes.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use conversation::visibility::held::{Outline, retracted_by, without_hidden_pins};
use conversation::visibility::{Sight, former};
use parking_lot::Mutex;
use tokio::time::Instant;
use wire::change::Change;
use wire::command::{Delivery, View};
use wire::{ConversationId, TenantId};

use super::payloads::{Names, Payloads};
use crate::auth::erased::ErasedUsers;
use crate::outbox::encoded::{Encoded, Source};
use crate::outbox::memory::Memory;

/// For this long after a retraction an event is still sent as it was committed, so that a client
/// that keeps up receives every version. Retracted content must be hidden within 2 s.
const GRACE: Duration = Duration::from_secs(1);
/// Maximum number of retractions during the read of one page. The page is read again beyond that.
const RECORDED_MAX: usize = 256;
/// Number of separately locked parts of the index.
const STRIPES: usize = 16;

/// The state that all events of an edge need in order to be encoded, and encoded again.
pub(super) struct Context {
    pub(super) names: Names,
    memory: Arc<Memory>,
    pub(super) erased: Arc<ErasedUsers>,
    stripes: [Mutex<Index>; STRIPES],
    next_number: AtomicU64,
}

/// Entries remove themselves when they are dropped, so none may be dropped under the lock.
#[derive(Default)]
struct Index {
    held: BTreeMap<Key, Weak<Held>>,
    recordings: BTreeMap<Key, Weak<Recording>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    conversation: ConversationId,
    /// See [`Outline::subject`]. It is 0 for a recording.
    subject: u64,
    number: u64,
}

impl Context {
    pub(super) fn new(names: Names, memory: Arc<Memory>, erased: Arc<ErasedUsers>) -> Self {
        Self { names, memory, erased, stripes: Default::default(), next_number: AtomicU64::new(0) }
    }

    pub(super) fn payloads<'a>(
        &'a self,
        change: &'a Change,
        view: Option<&'a View>,
    ) -> Payloads<'a> {
        Payloads { names: &self.names, memory: &self.memory, change, view }
    }

    pub(super) fn retract(&self, change: &Change) {
        let Some(subjects) = retracted_by(&change.event) else { return };
        let (conversation, now) = (change.conversation, Instant::now());
        let keys = |first, last| {
            let start = Key { conversation, subject: first, number: 0 };
            start..=Key { conversation, subject: last, number: u64::MAX }
        };
        let index = self.index(&conversation);
        // Recordings come first, because a page's events are indexed while its recording is locked.
        let recordings = upgraded(index.lock().recordings.range(keys(0, 0)));
        let mut shared = None;
        for recording in recordings {
            recording.push(shared.get_or_insert_with(|| Arc::new(change.clone())).clone(), now);
        }
        let affected = upgraded(index.lock().held.range(keys(*subjects.start(), *subjects.end())));
        for held in affected {
            held.apply(change, now);
        }
    }

    /// Returns whether events of a conversation wait at this edge, or a page of it is being read.
    pub(super) fn has_waiting(&self, conversation: ConversationId) -> bool {
        let start = Key { conversation, subject: 0, number: 0 };
        let index = self.index(&conversation).lock();
        let held = index.held.range(start..).next().map(|(key, _)| key);
        let recorded = index.recordings.range(start..).next().map(|(key, _)| key);
        held.into_iter().chain(recorded).any(|key| key.conversation == conversation)
    }

    fn index(&self, conversation: &ConversationId) -> &Mutex<Index> {
        let [.., byte] = conversation.unique;
        &self.stripes[usize::from(byte) % STRIPES]
    }

    fn key(&self, conversation: ConversationId, subject: u64) -> Key {
        Key { conversation, subject, number: self.next_number.fetch_add(1, Ordering::Relaxed) }
    }
}

fn upgraded<'a, T: 'a>(entries: impl Iterator<Item = (&'a Key, &'a Weak<T>)>) -> Vec<Arc<T>> {
    entries.filter_map(|(_, entry)| entry.upgrade()).collect()
}

/// The source of the frames of one change.
pub(super) struct Held {
    context: Arc<Context>,
    key: Key,
    ver: u64,
    /// Known once the change has a recipient.
    tenant: OnceLock<TenantId>,
    /// The generation of the erased users that the original frames reflect.
    erasures: u64,
    retracted_at: OnceLock<Instant>,
    current: Mutex<Current>,
}

struct Current {
    outline: Outline,
    /// The last change that has altered the outline, or 0.
    altered_ver: u64,
    /// The latest frame, with the sight and the generation of erased users that it is for.
    frame: Option<((Sight, u64), Encoded)>,
}

impl Held {
    /// Returns `None` if the change has no content that could be retracted.
    pub(super) fn new(context: &Arc<Context>, delivery: &Delivery) -> Option<Arc<Self>> {
        let outline = Outline::of(delivery)?;
        let key = context.key(delivery.change.conversation, outline.subject());
        let held = Arc::new(Self {
            context: context.clone(),
            key,
            ver: delivery.change.ver,
            tenant: OnceLock::new(),
            erasures: context.erased.generation(),
            retracted_at: OnceLock::new(),
            current: Mutex::new(Current { outline, altered_ver: 0, frame: None }),
        });
        context.index(&key.conversation).lock().held.insert(key, Arc::downgrade(&held));
        Some(held)
    }

    /// Links a frame to this source, unless it shows neither content nor a user.
    pub(super) fn attach(
        self: &Arc<Self>,
        frame: Encoded,
        sight: Sight,
        tenant: &TenantId,
    ) -> Encoded {
        self.tenant.get_or_init(|| tenant.clone());
        match sight {
            Sight::Whole
            | Sight::Redacted { .. }
            | Sight::Folded
            | Sight::Count
            | Sight::Joined(_)
            | Sight::Left => frame.with_source(self.clone(), sight),
            Sight::Nothing | Sight::Placeholder | Sight::Deleted | Sight::OwnRole(_) => frame,
        }
    }

    /// Applies a later change that reached this edge at the given time.
    pub(super) fn apply(&self, later: &Change, at: Instant) {
        let mut current = self.current.lock();
        if current.outline.apply(later) {
            current.frame = None;
            current.altered_ver = later.ver;
            self.retracted_at.get_or_init(|| at);
        }
    }
}

impl Source for Held {
    fn ver(&self) -> u64 {
        self.ver
    }

    fn replacement(&self, sight: Sight, left_ver: Option<NonZeroU64>) -> Option<Encoded> {
        let erasures = self.context.erased.generation();
        let is_retracted = self.retracted_at.get().is_some_and(|at| at.elapsed() >= GRACE);
        if !is_retracted && erasures == self.erasures {
            return None;
        }
        let mut current = self.current.lock();
        let is_limited = left_ver.is_some_and(|ver| ver.get() < current.altered_ver);
        if !is_limited
            && let Some((known, frame)) = &current.frame
            && *known == (sight, erasures)
        {
            return Some(frame.clone());
        }
        let Outline { change, view, .. } = &current.outline;
        let tenant = self.tenant.get()?;
        let without_erased =
            current.outline.without_erased(|user| self.context.erased.contains(tenant, user));
        let shown = without_erased.as_ref().or(is_retracted.then_some(change))?;
        let without_pins = without_hidden_pins(shown, sight);
        let shown = without_pins.as_ref().unwrap_or(shown);
        if is_limited {
            let latest = Delivery { change: shown.clone().into(), view: view.clone(), trace: None };
            let limited = former::replacement(&latest, 0).unwrap_or(latest);
            return self
                .context
                .payloads(&limited.change, limited.view.as_deref())
                .encode(sight, None);
        }
        let frame = self.context.payloads(shown, view.as_deref()).encode(sight, None)?;
        current.frame = Some(((sight, erasures), frame.clone()));
        Some(frame)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.context.index(&self.key.conversation).lock().held.remove(&self.key);
    }
}

/// A change that retracts content, and when it reached this edge.
type Retraction = (Arc<Change>, Instant);

/// The retractions in a conversation since a page of it was requested.
pub(crate) struct Recording {
    context: Arc<Context>,
    key: Key,
    /// `None` after more than [`RECORDED_MAX`].
    pub(super) changes: Mutex<Option<Vec<Retraction>>>,
}

impl Recording {
    pub(super) fn new(context: &Arc<Context>, conversation: ConversationId) -> Arc<Self> {
        let key = context.key(conversation, 0);
        let changes = Mutex::new(Some(Vec::new()));
        let recording = Arc::new(Self { context: context.clone(), key, changes });
        context.index(&conversation).lock().recordings.insert(key, Arc::downgrade(&recording));
        recording
    }

    fn push(&self, change: Arc<Change>, at: Instant) {
        let mut changes = self.changes.lock();
        changes.take_if(|changes| changes.len() >= RECORDED_MAX);
        if let Some(changes) = &mut *changes {
            changes.push((change, at));
        }
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        self.context.index(&self.key.conversation).lock().recordings.remove(&self.key);
    }
}
