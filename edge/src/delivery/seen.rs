//! Tracks how far this edge's users have seen a conversation, so that reads are consistent with the
//! live feed.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use conversation::delivery::ChangePosition;
use conversation::delivery::cursor::ChangeAt;
use wire::client::request::SyncAfter;
use wire::command::{Actor, InboxItem};
use wire::stream::AsOf;
use wire::{ConversationId, Durability, UserId};

use super::Interest;
use super::recipient::Recipient;
use crate::client::Session;

/// How long a shown version of a single-region conversation is remembered, since it can be lost
/// with its region. By then a replica has either received its announcement or stopped serving.
/// Multi-region versions are kept until newer entries displace them.
const SHOWN_FOR: Duration = Duration::from_secs(3);
/// Maximum number of conversations per shard in each of the two generations.
const SHOWN_MAX: usize = 4_096;

/// The versions that recent responses have shown of conversations that are not watched. They give
/// read-your-writes to clients without a session.
#[derive(Default)]
pub(super) struct RecentlyShown {
    recent: HashMap<ConversationId, (u64, Instant)>,
    older: HashMap<ConversationId, (u64, Instant)>,
}

impl RecentlyShown {
    fn get(&self, conversation: &ConversationId) -> u64 {
        let shown = self.recent.get(conversation).or_else(|| self.older.get(conversation));
        let is_durable = conversation.shard.durability == Durability::MultiRegion;
        shown.filter(|(_, at)| is_durable || at.elapsed() < SHOWN_FOR).map_or(0, |(ver, _)| *ver)
    }

    /// Forgets a version whose change has been lost.
    pub(super) fn forget(&mut self, conversation: &ConversationId) {
        self.recent.remove(conversation);
        self.older.remove(conversation);
    }

    pub(super) fn record(&mut self, conversation: &ConversationId, ver: u64) {
        if ver <= self.get(conversation) {
            return;
        }
        if self.recent.len() >= SHOWN_MAX {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(*conversation, (ver, Instant::now()));
    }
}

impl Interest {
    /// Returns the lowest `ver` at which a cached page has no text that this edge knows to be edited
    /// or deleted. Changes that exist but have not arrived yet are assumed to be edits.
    pub(crate) fn oldest_current_ver(&self, conversation: &ConversationId) -> Option<u64> {
        let entry = self.conversations.get(conversation)?;
        let known = entry.watched.head_ver().max(entry.marks.shown());
        let undelivered = if known > entry.watched.last()? { known } else { 0 };
        Some(entry.marks.text_current()?.max(undelivered))
    }

    /// Returns whether the feed has delivered the owner's current history up to `ver`.
    pub(crate) fn has_delivered(&self, conversation: &ConversationId, ver: u64) -> bool {
        let Some(entry) = self.conversations.get(conversation) else { return false };
        let may_fork = entry.marks.is_replay_pending()
            || entry.head.is_some_and(|head| Some(head.epoch) > entry.watched.epoch());
        !may_fork && entry.watched.last() >= Some(ver)
    }

    /// Returns whether the preview of an inbox line predates an edit or deletion that this edge has
    /// delivered.
    pub(crate) fn is_preview_outdated(&self, item: &InboxItem) -> bool {
        let entry = self.conversations.get(&item.conversation);
        entry.is_some_and(|entry| entry.marks.is_revised_after(item.preview_ver))
    }

    /// Returns the position of a conversation's last change, or `None` until the owner has confirmed
    /// that the session's user is a member.
    pub(crate) fn head_for(
        &self,
        session: &Session,
        conversation: &ConversationId,
    ) -> Option<ChangePosition> {
        let entry = self.conversations.get(conversation)?;
        let seq = entry.watched.seq_for(session.id())?.max(entry.head_seq);
        let ver = entry.watched.head_ver().max(entry.watched.last()?);
        Some(ChangePosition { ver, seq })
    }

    /// Returns the other member of a watched direct conversation of `user`.
    pub(crate) fn counterpart(&self, id: &ConversationId, user: &UserId) -> Option<UserId> {
        let pair = &self.conversations.get(id)?.pair;
        if pair.contains(user) { pair.iter().find(|it| *it != user).cloned() } else { None }
    }

    /// Returns the head that the owner last reported, if it is at or after a position.
    pub(crate) fn reported_head_from(
        &self,
        conversation: &ConversationId,
        position: SyncAfter,
    ) -> Option<ChangeAt> {
        let entry = self.conversations.get(conversation)?;
        entry.head.filter(|head| match position {
            SyncAfter::Seq(seq) => seq <= entry.head_seq,
            SyncAfter::Ver(ver) => ver <= head.ver,
        })
    }

    /// Returns the highest version that any client here has received in an event or response, or 0
    /// if none is remembered.
    pub(crate) fn highest_shown_ver(&self, conversation: &ConversationId) -> u64 {
        let entry = self.conversations.get(conversation);
        let watched =
            entry.map_or(0, |entry| entry.watched.last().unwrap_or(0).max(entry.marks.shown()));
        watched.max(self.recently_shown.get(conversation))
    }

    /// Returns whether part of the history may be hidden from a user who has live sessions here.
    pub(crate) fn may_hide_history(&self, conversation: &ConversationId, user: &Actor) -> bool {
        let mut live =
            self.conversations.get(conversation).into_iter().flat_map(|it| it.watched.live());
        live.any(|Recipient { session, .. }| {
            session.actor.user == user.user
                && session.history_access.restriction(conversation).is_some()
        })
    }

    /// Returns the position that a user has seen, if all their sessions here are live. Returns
    /// `None` if the user may not be a member, or may have seen more than the feed has delivered.
    pub(crate) fn seen_by(&self, conversation: &ConversationId, user: &Actor) -> Option<AsOf> {
        let entry = self.conversations.get(conversation)?;
        let is_users_session = |Recipient { session, .. }: &Recipient| {
            (&session.actor.tenant, &session.actor.user) == (&user.tenant, &user.user)
        };
        let (ChangePosition { ver, seq }, epoch) = entry.watched.seen_by(is_users_session)?;
        (entry.marks.shown() <= ver).then_some(AsOf { ver, seq, epoch })
    }
}
