//! Reads pages of changes, without content that has since been deleted or replaced.
//!
//! The store already returns the current text of each message. This module also hides reactions to
//! deleted messages, and replaces a former name, topic or avatar with the current one.

use consumer::retry::retry_within;
use conversation::projection::{HandshakeRow, Partition, RowId, UserIndexRow};
use conversation::scrub::{RowQuery, contribution_queries};
use futures_util::future::try_join_all;
use store::StoreError;
use wire::change::{Change, Event, Recorded, Setting, SettingsChanged};
use wire::command::{Answer, Delivery, View};
use wire::limits::{HISTORY_PAGE_MAX, SEQS_PER_BUCKET};
use wire::{ConversationId, UserId, codec};

use super::{Pages, READ_TIMEOUT, count_fitting};

impl Pages {
    pub(super) async fn changes(
        &self,
        conversation: ConversationId,
        after_ver: u64,
        limit: u16,
        head_ver: u64,
        view: Option<Box<View>>,
    ) -> Result<Answer, StoreError> {
        let limit = head_ver.saturating_sub(after_ver).min(limit.clamp(1, HISTORY_PAGE_MAX).into())
            as usize;
        let read = || self.store.changes(conversation, after_ver, limit);
        let page = retry_within(READ_TIMEOUT, read).await?;
        let deleted = self.deleted_targets(conversation, &page).await?;
        let mut changes = Vec::with_capacity(page.len());
        for mut change in page {
            if let Some(event) = replacement(&change.event, &deleted, view.as_deref()) {
                change = Change { event, ..change.into_change() }.into();
            }
            let view = change.event.view_needed().then(|| view.clone()).flatten();
            changes.push(Delivery { change, view, trace: None });
        }
        changes.truncate(count_fitting(changes.iter().map(codec::size)));
        Ok(Answer::Changes { changes, head_ver })
    }

    /// Reads a page that ends with its bucket, so that the next one can skip other buckets.
    pub(super) async fn changes_of(
        &self,
        conversation: ConversationId,
        user: &UserId,
        mut after_ver: u64,
        head_ver: u64,
    ) -> Result<Answer, StoreError> {
        if (1..head_ver).contains(&after_ver) && after_ver.is_multiple_of(SEQS_PER_BUCKET) {
            let next = self.next_bucket_of(conversation, user, after_ver, head_ver).await?;
            after_ver = next.unwrap_or(head_ver).min(head_ver - 1);
        }
        let rest = Partition::last_of_bucket(after_ver.saturating_add(1)) - after_ver;
        let limit = u16::try_from(rest).unwrap_or(HISTORY_PAGE_MAX);
        self.changes(conversation, after_ver, limit, head_ver, None).await
    }

    /// Returns the `ver` after which the next bucket with a contribution of the user starts.
    async fn next_bucket_of(
        &self,
        conversation: ConversationId,
        user: &UserId,
        after_ver: u64,
        head_ver: u64,
    ) -> Result<Option<u64>, StoreError> {
        for [own, shared] in contribution_queries(conversation, user, after_ver + 1..=head_ver) {
            let read = || try_join_all([self.store.raw_rows(&own), self.store.raw_rows(&shared)]);
            let rows = retry_within(READ_TIMEOUT, read).await?.concat();
            let listed = rows.iter().filter_map(|row| row.read::<UserIndexRow>());
            let starts = listed.map(|row| row.bucket * SEQS_PER_BUCKET);
            if let Some(start) = starts.filter(|start| *start >= after_ver).min() {
                return Ok(Some(start));
            }
        }
        Ok(None)
    }

    pub(super) async fn handshake(&self, row: RowId) -> Result<Answer, StoreError> {
        let query = RowQuery::One(row);
        let rows = retry_within(READ_TIMEOUT, || self.store.raw_rows(&query)).await?;
        let row = rows.first().and_then(|row| row.read::<HandshakeRow>());
        Ok(Answer::Handshake(row.map(|row| row.message)))
    }

    /// Returns the seqs of the deleted messages among those that the page has reactions to.
    async fn deleted_targets(
        &self,
        conversation: ConversationId,
        page: &[Recorded],
    ) -> Result<Vec<u64>, StoreError> {
        let target = |change: &Recorded| {
            let Event::Reacted(reacted) = &change.event else { return None };
            Some(reacted.seq)
        };
        let mut seqs: Vec<u64> = page.iter().filter_map(target).collect();
        seqs.sort_unstable();
        // The row of a deleted message never moves to cold history.
        let live = self.store.without_cold().unwrap_or_else(|| self.store.clone());
        let read = || {
            // Each bucket is read separately, because a read ends at an empty one.
            let buckets = seqs.chunk_by(|a, b| Partition::last_of_bucket(*a) >= *b);
            try_join_all(
                buckets.map(|seqs| live.messages_at(conversation, seqs)).collect::<Vec<_>>(),
            )
        };
        let targets = retry_within(READ_TIMEOUT, read).await?.concat();
        let messages = targets.iter().filter_map(|change| change.event.message());
        Ok(messages.filter(|message| message.is_deleted()).map(|message| message.seq).collect())
    }
}

/// Returns whether a page with this event requires the current view, which only the owner has.
pub(crate) fn needs_view(event: &Event) -> bool {
    event.view_needed()
        || matches!(event, Event::SettingsChanged(it) if it.settings.iter().any(Setting::is_content))
}

/// Returns the event that a reader receives instead, if this one has outdated content.
fn replacement(event: &Event, deleted: &[u64], view: Option<&View>) -> Option<Event> {
    if let Event::Reacted(reacted) = event {
        return deleted.contains(&reacted.seq).then(|| Event::deleted_reaction(reacted.seq));
    }
    let (Event::SettingsChanged(changed), Some(view)) = (event, view) else { return None };
    let current = |old: &Setting| {
        let new = view.settings.iter().find(|new| new.is_content() && new.kind() == old.kind());
        new.unwrap_or(old).clone()
    };
    let settings: Vec<Setting> = changed.settings.iter().map(current).collect();
    (settings != changed.settings)
        .then(|| Event::SettingsChanged(SettingsChanged { settings, ..changed.clone() }))
}
