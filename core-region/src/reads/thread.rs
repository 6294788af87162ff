//! Reads pages of a thread, which consists of the root message and its replies. Replies can be
//! anywhere after the root.

use std::collections::VecDeque;

use store::StoreError;
use wire::command::{Answer, MessageAnnotations};
use wire::limits::HISTORY_PAGE_MAX;
use wire::{ConversationId, UserId};

use super::{Bounds, Pages, READ_TIMEOUT, is_gap, page_limit, truncate};
use consumer::retry::retry_within;

/// Initial number of seqs searched for replies, backward from the end of a page. The window grows
/// on each step.
const WINDOW: u64 = 1_024;
/// Maximum number of replies per read.
const REPLIES_MAX: usize = 1_024;

/// See [`wire::command::Query::Thread`].
pub(crate) struct ThreadPage {
    pub(super) conversation: ConversationId,
    /// The seq of the root message, which is known to exist.
    root: u64,
    /// The page starts after this seq. If `None`, the page ends at `end`.
    after: Option<u64>,
    /// The last seq of the range, inclusive.
    end: u64,
    before: Option<u64>,
    limit: usize,
    pub(super) reader: UserId,
    /// The retention floor. The root may be below it.
    first_seq: u64,
    head_seq: u64,
    head_ver: u64,
}

impl ThreadPage {
    /// Returns `None` if `root` is not an existing message according to the heads.
    pub(crate) fn new(
        (conversation, reader): (ConversationId, UserId),
        root: u64,
        (before, after, limit): (Option<u64>, Option<u64>, u16),
        (first_seq, head_seq, head_ver): (u64, u64, u64),
    ) -> Option<Self> {
        let end = before.map_or(head_seq, |before| before.saturating_sub(1)).min(head_seq);
        let limit = usize::from(page_limit(limit));
        let exists = (1..=head_seq).contains(&root);
        exists.then_some(Self {
            conversation,
            root,
            after: after.map(|after| after.max(first_seq - 1)),
            end,
            before,
            limit,
            reader,
            first_seq,
            head_seq,
            head_ver,
        })
    }

    pub(super) fn bounds(&self) -> Bounds {
        let Self { root, after, before, limit, .. } = *self;
        Bounds { thread: Some(root), before, limit, forwards: after.is_some() }
    }
}

impl Pages {
    /// Reads a page, or the next one that has a message if all of its replies are lost.
    pub(super) async fn thread(&self, mut thread: ThreadPage) -> Result<Answer, StoreError> {
        loop {
            let answer = self.next_replies(&mut thread).await?;
            if !is_gap(&answer) {
                return Ok(answer);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Reads a page, and moves the bounds of `thread` past it.
    async fn next_replies(&self, thread: &mut ThreadPage) -> Result<Answer, StoreError> {
        let ThreadPage { conversation, after, limit, first_seq, head_seq, head_ver, .. } = *thread;
        // Read one extra message to determine whether there are more.
        let mut seqs = match after {
            Some(after) => self.seqs_forward(thread, after.saturating_add(1), limit + 1).await?,
            None => self.seqs_backward(thread, limit + 1).await?,
        };
        seqs.retain(|seq| *seq >= first_seq);
        let has_more = seqs.len() > limit;
        if has_more {
            seqs.remove(if after.is_some() { limit } else { 0 });
            match after {
                Some(_) => thread.after = seqs.last().copied(),
                None => thread.end = seqs[0] - 1,
            }
        }
        let messages = || self.store.messages_at(conversation, &seqs);
        let mut messages = retry_within(READ_TIMEOUT, messages).await?;
        // The seq of a reply that was lost with its region may have been reused by another message.
        messages.retain(|change| {
            let message = change.event.message();
            message.is_some_and(|it| it.seq == thread.root || it.draft.thread == Some(thread.root))
        });
        let mut notes = self.annotations_of(thread, &seqs).await?;
        let is_truncated = truncate(after.is_some(), &mut messages, &mut notes);
        Ok(Answer::History {
            messages,
            head_seq,
            head_ver,
            has_more: has_more || is_truncated,
            notes,
            first_seq,
        })
    }

    /// Returns the seqs of the thread's first `count` messages, starting at `from`.
    async fn seqs_forward(
        &self,
        &ThreadPage { conversation, root, end, .. }: &ThreadPage,
        from: u64,
        count: usize,
    ) -> Result<Vec<u64>, StoreError> {
        let mut seqs = Vec::new();
        seqs.extend((from <= root && root <= end).then_some(root));
        let (from, count) = (from.max(root + 1), count - seqs.len());
        let replies = || self.store.replies(conversation, root, from, end, count);
        seqs.extend(retry_within(READ_TIMEOUT, replies).await?);
        Ok(seqs)
    }

    /// Returns the seqs of the thread's last `count` messages up to `end`. The store can only scan
    /// replies forward.
    async fn seqs_backward(
        &self,
        &ThreadPage { conversation, root, end, .. }: &ThreadPage,
        count: usize,
    ) -> Result<Vec<u64>, StoreError> {
        let mut seqs: VecDeque<u64> = VecDeque::new();
        let (mut end_of_window, mut window) = (end, WINDOW);
        while seqs.len() < count && end_of_window > root {
            let start = end_of_window.saturating_sub(window - 1).max(root + 1);
            let (mut found, mut from) = (VecDeque::new(), start);
            loop {
                let read =
                    || self.store.replies(conversation, root, from, end_of_window, REPLIES_MAX);
                let page = retry_within(READ_TIMEOUT, read).await?;
                let next = page.last().filter(|_| page.len() == REPLIES_MAX).map(|seq| seq + 1);
                found.extend(page);
                found.drain(..found.len().saturating_sub(count));
                let Some(next) = next else { break };
                from = next;
            }
            for seq in found.into_iter().rev().take(count - seqs.len()) {
                seqs.push_front(seq);
            }
            (end_of_window, window) = (start - 1, window.saturating_mul(4));
        }
        if seqs.len() < count && root <= end {
            seqs.push_front(root);
        }
        Ok(seqs.into())
    }

    /// Reads the annotations of these messages. The result may include those of other messages
    /// between them.
    async fn annotations_of(
        &self,
        ThreadPage { conversation, reader, .. }: &ThreadPage,
        seqs: &[u64],
    ) -> Result<Vec<MessageAnnotations>, StoreError> {
        let mut notes = Vec::new();
        let fits_one_read = |first: &u64, next: &u64| next - first < u64::from(HISTORY_PAGE_MAX);
        let mut rest = seqs;
        while let [first, ..] = rest {
            let (run, later) =
                rest.split_at(rest.partition_point(|next| fits_one_read(first, next)));
            let last = run.last().unwrap_or(first);
            let read = || self.store.notes(*conversation, *first, *last, reader);
            notes.extend(retry_within(READ_TIMEOUT, read).await?);
            rest = later;
        }
        Ok(notes)
    }
}
