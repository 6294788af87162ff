//! Keeps a page of messages consistent with the `ver` that it reports.
//!
//! The rows of messages and reactions are overwritten in place, so a read can return the effects of
//! changes that were committed after the query arrived. The owner collects these changes during the
//! read, applies them to the page, and reports the newer `ver`. A replica cannot authorize a newer
//! state, so it rejects such a page.

use std::pin::pin;
use std::sync::Arc;

use consumer::retry::retry_within;
use conversation::delivery::Deliverable as _;
use conversation::log::LogFrame;
use conversation::moving::stamp;
use conversation::projection::ChangeContent;
use store::StoreError;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::TryRecvError;
use wire::change::{Change, Event, Message, Reacted, Recorded};
use wire::command::{Answer, MessageAnnotations, Reaction};
use wire::{ConversationId, UserId};

use super::{Pages, READ_TIMEOUT, truncate, unavailable};
use crate::outbox::Outcome;

/// Maximum number of later changes that are examined for one page. The read fails beyond that.
const LATER_MAX: usize = 4_096;

/// The bounds of a query for messages, which determine whether a new message belongs to its page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// The seq of the root message, if the page is part of a thread.
    pub(super) thread: Option<u64>,
    /// Exclusive upper bound on seqs.
    pub(super) before: Option<u64>,
    pub(super) limit: usize,
    /// Whether paging goes from older to newer messages.
    pub(super) forwards: bool,
}

/// Collects the changes of a conversation that are committed while a page of it is read.
pub(super) struct LaterChanges {
    pub(super) frames: broadcast::Receiver<Arc<LogFrame>>,
    pub(super) conversation: ConversationId,
    pub(super) bounds: Bounds,
    /// The user for whom annotations are read, or `None` if the page has none.
    pub(super) reader: Option<UserId>,
}

impl LaterChanges {
    /// Runs `read` and brings its page up to the last change that it could have seen.
    pub(super) async fn apply_to(mut self, read: impl Future<Output = Outcome>) -> Outcome {
        let (mut read, mut later) = (pin!(read), Vec::new());
        let mut answer = loop {
            tokio::select! {
                biased;
                outcome = &mut read => break outcome?,
                frame = self.frames.recv() => {
                    self.collect(&*frame.map_err(|_| unavailable())?, &mut later);
                    if later.len() > LATER_MAX {
                        return Err(unavailable());
                    }
                }
            }
        };
        // A frame is published before it is projected, so the read has seen no other frames.
        loop {
            match self.frames.try_recv() {
                Ok(frame) => self.collect(&frame, &mut later),
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
                Err(TryRecvError::Lagged(_)) => return Err(unavailable()),
            }
        }
        let later = up_to_last_visible(&answer, &later);
        let reader = self.reader.as_ref();
        if reader.is_some_and(|reader| later.iter().any(|change| change.removes(reader))) {
            // The retry is authorized again.
            return Err(unavailable());
        }
        if !later.is_empty() {
            apply(&mut answer, self.bounds, reader, later);
        }
        Ok(answer)
    }

    fn collect(&self, frame: &LogFrame, later: &mut Vec<Recorded>) {
        let own = frame.changes.iter().filter(|change| change.conversation == self.conversation);
        later.extend(own.cloned());
    }
}

impl Pages {
    /// Returns whether a page that was just read may show a change after its `ver`.
    pub(crate) async fn is_overtaken(
        &self,
        conversation: ConversationId,
        answer: &Answer,
    ) -> Result<bool, StoreError> {
        const EXAMINED_MAX: usize = 256;
        let Answer::History { head_ver, .. } = answer else { return Ok(false) };
        let read = || self.store.changes(conversation, *head_ver, EXAMINED_MAX);
        let later = retry_within(READ_TIMEOUT, read).await?;
        Ok(later.len() == EXAMINED_MAX
            || !up_to_last_visible(answer, &later).is_empty()
            || Box::pin(self.has_newer_row(conversation, answer)).await?)
    }

    /// Returns whether a page has a row of a later change whose own row is still missing. The rows
    /// of a change are not written atomically.
    async fn has_newer_row(&self, id: ConversationId, answer: &Answer) -> Result<bool, StoreError> {
        const EXAMINED_MAX: u64 = 32;
        let Answer::History { messages, head_ver, notes, .. } = answer else { return Ok(false) };
        let messages = messages.iter().filter_map(|change| change.event.message());
        let mut revised: Vec<(u64, u64)> =
            messages.filter_map(|it| Some((it.seq, it.revision.as_ref()?.ts_ms))).collect();
        if notes.is_empty() && revised.is_empty() {
            return Ok(false);
        }
        let head = self.store.placed_changes(id, head_ver.saturating_sub(1), 1).await?;
        let Some((at, head)) = head.first() else { return Ok(true) };
        if notes.iter().any(|it| it.written > stamp(head, *at)) {
            return Ok(true);
        }
        // A revision has only a date. Unless that precedes the head's, its change must be found.
        revised.retain(|(_, ts_ms)| *ts_ms >= head.ts_ms);
        if revised.is_empty() {
            return Ok(false);
        }
        let count = EXAMINED_MAX.min(*head_ver);
        for entry in self.store.change_entries(id, head_ver - count, count as usize).await? {
            if let ChangeContent::Revised(seq, change) = entry.content {
                revised.retain(|&(of, ts_ms)| of != seq || ts_ms > change.ts_ms);
            }
        }
        Ok(!revised.is_empty())
    }
}

/// Returns the changes after the page's `ver`, up to the last one that alters one of its messages.
fn up_to_last_visible<'a>(answer: &Answer, changes: &'a [Recorded]) -> &'a [Recorded] {
    let Answer::History { messages, head_ver, .. } = answer else { return &[] };
    let changes = &changes[changes.partition_point(|change| change.ver <= *head_ver)..];
    let is_visible = |change: &Recorded| {
        altered_seqs(&change.event).into_iter().flatten().any(|seq| find(messages, seq).is_some())
    };
    &changes[..changes.iter().rposition(is_visible).map_or(0, |last| last + 1)]
}

/// Returns the seqs of the existing messages whose content or annotations an event alters.
fn altered_seqs(event: &Event) -> [Option<u64>; 2] {
    if let Event::Revised(revised) = event {
        [Some(revised.message.seq), revised.message.draft.thread]
    } else if let Event::Reacted(reacted) = event {
        [Some(reacted.seq), None]
    } else {
        [event.message().and_then(|message| message.draft.thread), None]
    }
}

/// Returns the index of a message in a page.
fn find(messages: &[Recorded], seq: u64) -> Option<usize> {
    messages.binary_search_by_key(&Some(seq), |it| Some(it.event.message()?.seq)).ok()
}

/// Applies consecutive changes to a page. Each is idempotent, so it does not matter which of
/// them the page already shows.
fn apply(answer: &mut Answer, bounds: Bounds, reader: Option<&UserId>, changes: &[Recorded]) {
    let Answer::History { messages, head_seq, head_ver, has_more, notes, first_seq } = answer
    else {
        return;
    };
    for change in changes {
        *head_ver = change.ver;
        if let Event::Message(message) = &change.event {
            *head_seq = message.seq;
            if let Some(root) = message.draft.thread {
                add_reply(annotations_of(notes, root), message.seq);
            }
            if bounds.includes(message) && bounds.forwards {
                *has_more = true;
            } else if bounds.includes(message) {
                messages.push(change.clone());
            }
        } else if let Event::Revised(revised) = &change.event {
            if let Some(root) = revised.message.draft.thread
                && revised.message.is_deleted()
            {
                delete_reply(annotations_of(notes, root), revised.message.seq);
            }
            if let Some(index) = find(messages, revised.message.seq) {
                let Change { conversation, ver, epoch, ts_ms, .. } = *messages[index];
                let event = Event::Message(revised.message.clone());
                messages[index] = Change { conversation, ver, epoch, ts_ms, event }.into();
            }
        } else if let Event::Reacted(reacted) = &change.event {
            react(&mut annotations_of(notes, reacted.seq).reactions, reacted, reader);
        } else if let Event::Expired(expired) = &change.event {
            *first_seq = expired.first_seq;
            messages.retain(|it| it.event.message().is_some_and(|it| it.seq >= expired.first_seq));
        }
    }
    let surplus = messages.len().saturating_sub(bounds.limit);
    messages.drain(..surplus);
    notes.retain(|it| reader.is_some() && !it.is_empty());
    *has_more |= truncate(bounds.forwards, messages, notes) || surplus > 0;
}

impl Bounds {
    fn includes(self, message: &Message) -> bool {
        self.before.is_none_or(|before| message.seq < before)
            && self.thread.is_none_or(|root| message.draft.thread == Some(root))
    }
}

fn annotations_of(notes: &mut Vec<MessageAnnotations>, seq: u64) -> &mut MessageAnnotations {
    let index = notes.binary_search_by_key(&seq, |notes| notes.seq).unwrap_or_else(|index| {
        notes.insert(index, MessageAnnotations { seq, ..MessageAnnotations::default() });
        index
    });
    &mut notes[index]
}

fn add_reply(root: &mut MessageAnnotations, seq: u64) {
    if seq > root.thread_last_seq && !root.deleted_replies.contains(&seq) {
        (root.thread_replies, root.thread_last_seq) = (root.thread_replies + 1, seq);
    }
}

/// `thread_last_seq` may be left at the deleted reply, because the one before it is not known here.
fn delete_reply(root: &mut MessageAnnotations, seq: u64) {
    if !root.deleted_replies.contains(&seq) {
        root.thread_replies = root.thread_replies.saturating_sub(1);
    }
}

fn react(reactions: &mut Vec<Reaction>, reacted: &Reacted, reader: Option<&UserId>) {
    let Reacted { emoji, count, active, .. } = reacted;
    let index = reactions.binary_search_by(|it| it.emoji.cmp(emoji)).unwrap_or_else(|index| {
        reactions.insert(index, Reaction { emoji: emoji.clone(), count: 0, me: false });
        index
    });
    reactions[index].count = *count;
    if reader == reacted.reactor() {
        reactions[index].me = *active;
    }
    if *count == 0 {
        reactions.remove(index);
    }
}
