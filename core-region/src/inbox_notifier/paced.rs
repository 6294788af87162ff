//! The frames of one shard whose notes leave at the core's [pace](super::pace).
//!
//! The consumer's cursor stands before the oldest of them, and only so many frames may be open behind
//! it. So these frames hurry before other conversations' notes would have to wait for them.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use conversation::log::LogFrame;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use wire::ConversationId;
use wire::change::Event;

use super::pace::Pace;
use super::{Note, ask};
use consumer::ConsumerContext;

/// Paced notes without an answer, sent or not. Full: all hurry, and later frames wait.
const NOTES_MAX: usize = 16_384;
/// A frame hurries when so many are open behind it: half of the default `consumer_frames_open`.
const BEHIND_MAX: usize = 128;

/// See the module.
pub(super) struct PacedFrames {
    pace: Arc<Pace>,
    room: Arc<Semaphore>,
    frames: Vec<Paced>,
}

struct Paced {
    /// Those whose members change.
    conversations: Vec<ConversationId>,
    /// Cancelled when all its notes have left.
    all_left: CancellationToken,
    is_hurried: Arc<AtomicBool>,
    behind: usize,
}

impl PacedFrames {
    pub(super) fn new(pace: Arc<Pace>) -> Self {
        Self { pace, room: Arc::new(Semaphore::new(NOTES_MAX)), frames: Vec::new() }
    }

    /// Waits for room. The future that it returns sends the notes, and ends when all are answered.
    pub(super) async fn send(
        &mut self,
        frame: &LogFrame,
        notes: Vec<Note>,
        context: &ConsumerContext,
    ) -> impl Future<Output = ()> + Send + use<> {
        let permits = notes.len().min(NOTES_MAX);
        if self.room.available_permits() < permits {
            self.frames.iter().for_each(|paced| paced.is_hurried.store(true, Ordering::Relaxed));
        }
        // Never closed.
        let room = self.room.clone().acquire_many_owned(permits as u32).await;
        let changed = frame.changes.iter().filter(|change| change.event.changes_membership());
        let conversations = changed.map(|change| change.conversation).collect();
        let (all_left, is_hurried) = (CancellationToken::new(), Arc::<AtomicBool>::default());
        let unsent = all_left.clone().drop_guard();
        self.frames.push(Paced {
            conversations,
            all_left,
            is_hurried: is_hurried.clone(),
            behind: 0,
        });
        let (pace, context) = (self.pace.clone(), context.clone());
        async move {
            let mut answers = FuturesUnordered::new();
            // Later notes about members may pass these: `at_ver` orders them.
            for note in notes {
                let mut turn = pin!(pace.turn(is_hurried.load(Ordering::Relaxed)));
                loop {
                    tokio::select! {
                        biased;
                        Some(()) = answers.next() => {}
                        () = &mut turn => break,
                    }
                }
                answers.push(ask(&context, note));
            }
            drop(unsent);
            answers.collect::<()>().await;
            drop(room);
        }
    }

    /// Tells the pace when a frame has messages.
    pub(super) fn note_messages(&self, frame: &LogFrame) {
        if frame.changes.iter().any(|change| matches!(change.event, Event::Message(_))) {
            self.pace.note_message();
        }
    }

    /// One more frame is open behind them.
    pub(super) fn note_open(&mut self) {
        self.frames.retain(|paced| !paced.all_left.is_cancelled());
        for paced in &mut self.frames {
            paced.behind += 1;
            paced.is_hurried.fetch_or(paced.behind >= BEHIND_MAX, Ordering::Relaxed);
        }
    }

    /// Ends when the notes about the members of this frame's conversations have left.
    pub(super) fn left(&self, frame: &LogFrame) -> impl Future<Output: Send> + Send + use<> {
        let is_here = |id: &_| frame.changes.iter().any(|change| change.conversation == *id);
        let paced = self.frames.iter().filter(|paced| paced.conversations.iter().any(is_here));
        join_all(paced.map(|paced| paced.all_left.clone().cancelled_owned()))
    }
}
