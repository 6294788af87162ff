//! Tracks the frames of one shard whose notes are sent through the core's [rate
//! limiter](super::pace).
//!
//! The consumer's cursor stays before the oldest such frame, and only a limited number of later
//! frames can be open. These frames therefore switch to the higher rate before they would block the
//! notes of other conversations.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use conversation::log::LogFrame;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use telemetry::queue;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use wire::ConversationId;
use wire::change::Event;

use super::order::QueuedNote;
use super::pace::Pace;
use super::request;
use consumer::ConsumerContext;

/// Maximum number of rate-limited notes without a response, whether sent or not. At the limit, all
/// frames switch to the higher rate and later frames wait.
const NOTES_MAX: usize = 16_384;
/// A frame switches to the higher rate when this many later frames are open. This is half the
/// default of `consumer_frames_open`.
const LATER_FRAMES_MAX: usize = 128;

/// The frames of one shard that still have rate-limited notes to send.
pub(super) struct PacedFrames {
    pace: Arc<Pace>,
    capacity: Arc<Semaphore>,
    frames: Vec<Paced>,
}

struct Paced {
    /// The conversations whose membership changes in this frame.
    conversations: Vec<ConversationId>,
    /// Cancelled when all notes of the frame have been sent.
    all_sent: CancellationToken,
    uses_higher_rate: Arc<AtomicBool>,
    later_frames_open: usize,
}

impl PacedFrames {
    pub(super) fn new(pace: Arc<Pace>) -> Self {
        Self {
            pace,
            capacity: queue::semaphore("core_inbox_updates", NOTES_MAX),
            frames: Vec::new(),
        }
    }

    /// Waits for capacity, then returns a future that sends the notes and resolves when all have a
    /// response.
    pub(super) async fn send(
        &mut self,
        frame: &LogFrame,
        notes: Vec<QueuedNote>,
        context: &ConsumerContext,
    ) -> impl Future<Output = ()> + Send + use<> {
        let permits = notes.len().min(NOTES_MAX);
        if self.capacity.available_permits() < permits {
            self.frames
                .iter()
                .for_each(|paced| paced.uses_higher_rate.store(true, Ordering::Relaxed));
        }
        // The semaphore is never closed.
        let capacity = self.capacity.clone().acquire_many_owned(permits as u32).await;
        let changed = frame.changes.iter().filter(|change| change.event.changes_membership());
        let conversations = changed.map(|change| change.conversation).collect();
        let (all_sent, uses_higher_rate) = (CancellationToken::new(), Arc::<AtomicBool>::default());
        let unsent = all_sent.clone().drop_guard();
        self.frames.push(Paced {
            conversations,
            all_sent,
            uses_higher_rate: uses_higher_rate.clone(),
            later_frames_open: 0,
        });
        let (pace, context) = (self.pace.clone(), context.clone());
        async move {
            let mut responses = FuturesUnordered::new();
            for note in notes {
                let mut acquire = pin!(pace.acquire(uses_higher_rate.load(Ordering::Relaxed)));
                loop {
                    tokio::select! {
                        biased;
                        Some(()) = responses.next() => {}
                        () = &mut acquire => break,
                    }
                }
                responses.push(request(&context, note));
            }
            drop(unsent);
            responses.collect::<()>().await;
            drop(capacity);
        }
    }

    /// Notifies the rate limiter if the frame contains messages.
    pub(super) fn record_messages(&self, frame: &LogFrame) {
        if frame.changes.iter().any(|change| matches!(change.event, Event::Message(_))) {
            self.pace.record_message();
        }
    }

    /// Records that one more frame is open after the rate-limited frames.
    pub(super) fn record_open_frame(&mut self) {
        self.frames.retain(|paced| !paced.all_sent.is_cancelled());
        for paced in &mut self.frames {
            paced.later_frames_open += 1;
            paced
                .uses_higher_rate
                .fetch_or(paced.later_frames_open >= LATER_FRAMES_MAX, Ordering::Relaxed);
        }
    }

    /// Resolves when the membership notes for this frame's conversations have been sent.
    pub(super) fn wait_until_sent(
        &self,
        frame: &LogFrame,
    ) -> impl Future<Output: Send> + Send + use<> {
        let is_in_frame = |id: &_| frame.changes.iter().any(|change| change.conversation == *id);
        let paced = self.frames.iter().filter(|paced| paced.conversations.iter().any(is_in_frame));
        join_all(paced.map(|paced| paced.all_sent.clone().cancelled_owned()))
    }
}
