//! Reads the lists of threads and mentions. A user's stream selects a page in memory, and each entry
//! is then checked against the rows of its conversation.

use std::collections::BTreeSet;
use std::sync::Arc;

use consumer::retry::retry_within;
use conversation::inbox::Inbox;
use conversation::projection::Partition;
use conversation::visibility::Viewer;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use store::{InboxLine, Store, StoreError};
use wire::change::Mentioned;
use wire::command::{ActivityCursor, Answer};
use wire::{ConversationId, UserId};

use super::inbox::ReadLines;
use super::{Pages, READ_TIMEOUT};

/// Number of buckets that one page of a conversation's threads searches.
const BUCKETS_MAX: usize = 16;
const CONCURRENT_READS_MAX: usize = 32;

/// A page of a user's followed threads or mentions.
pub(crate) struct ActivityPage {
    pub(crate) user: UserId,
    /// The users whom they have blocked, ordered by id.
    pub(crate) blocked: Vec<UserId>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) after: Option<ActivityCursor>,
    pub(crate) limit: u16,
}

/// A page of a conversation's threads.
pub(crate) struct RootsPage {
    pub(crate) conversation: ConversationId,
    /// The first message that the reader can see.
    pub(crate) first_seq: u64,
    /// The newest possible root.
    pub(crate) to_seq: u64,
    pub(crate) limit: u16,
}

impl Pages {
    pub(super) async fn followed_threads(&self, page: &ActivityPage) -> Result<Answer, StoreError> {
        let (states, next) = page.inbox.followed_threads(page.after, page.limit);
        let ids = states.iter().map(|state| state.conversation).collect();
        let read = self.lines_of(&page.user, ids).await?;
        let store = self.store_for(&read);
        let mut lines: Vec<InboxLine> = read.lines.into_values().collect();
        for line in &mut lines {
            line.threads = page.inbox.thread_cursors(line.conversation);
        }
        let items = || store.thread_items(&page.user, &page.blocked, &lines, &states);
        Ok(Answer::FollowedThreads { threads: retry_within(READ_TIMEOUT, items).await?, next })
    }

    pub(super) async fn mentions(&self, page: &ActivityPage) -> Result<Answer, StoreError> {
        let (noted, next) = page.inbox.mentions(page.after, page.limit);
        let ids = noted.iter().map(|mention| mention.conversation).collect();
        let read = self.lines_of(&page.user, ids).await?;
        let mut checks = Vec::new();
        for mention in noted {
            if let Some(line) = read.lines.get(&mention.conversation).filter(|it| !it.has_left) {
                checks.push(check_mention(self.store_for(&read), page, line.first_seq, mention));
            }
        }
        let checked: Vec<Option<(Mentioned, UserId)>> =
            stream::iter(checks).buffered(CONCURRENT_READS_MAX).try_collect().await?;
        Ok(Answer::Mentions { mentions: checked.into_iter().flatten().collect(), next })
    }

    pub(super) async fn roots(&self, page: RootsPage) -> Result<Answer, StoreError> {
        let RootsPage { conversation, first_seq, mut to_seq, limit } = page;
        let mut threads: Vec<(u64, u64)> = Vec::new();
        for _ in 0..BUCKETS_MAX {
            if to_seq == 0 {
                break;
            }
            let mut found =
                retry_within(READ_TIMEOUT, || self.store.threads(conversation, to_seq)).await?;
            found.retain(|(_, last_seq)| *last_seq >= first_seq);
            threads.extend(found.into_iter().rev());
            if let Some(&(root, _)) = threads.get(usize::from(limit)) {
                threads.truncate(limit.into());
                to_seq = root;
                break;
            }
            to_seq = Partition::first_of_bucket(to_seq) - 1;
        }
        Ok(Answer::Threads { threads, next: (to_seq > 0).then_some(to_seq + 1) })
    }

    async fn lines_of(
        &self,
        user: &UserId,
        ids: BTreeSet<ConversationId>,
    ) -> Result<ReadLines, StoreError> {
        let mut read = self.begin_lines(false);
        self.read_lines(user, &Vec::from_iter(ids), &mut read).await?;
        Ok(read)
    }
}

/// Returns a mention with its sender, if the user can see the message and it still mentions them.
async fn check_mention(
    store: &Arc<dyn Store>,
    page: &ActivityPage,
    first_seq: u64,
    mention: Mentioned,
) -> Result<Option<(Mentioned, UserId)>, StoreError> {
    let Mentioned { conversation, seq, .. } = mention;
    let found = retry_within(READ_TIMEOUT, || store.messages(conversation, seq, seq)).await?;
    let viewer = Viewer { first_seq, blocked: &page.blocked, ..Viewer::member(&page.user) };
    let sent = found.first().filter(|sent| sent.epoch <= mention.at.epoch);
    let message = sent.and_then(|sent| sent.event.message());
    let message =
        message.filter(|it| viewer.notices(it) && page.user.is_mentioned_in(&it.draft.mentions));
    Ok(message.map(|message| (mention, message.sender.clone())))
}
