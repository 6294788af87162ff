//! Decides which messages a user is notified of and how much of them may be shown. Performs no I/O.

use conversation::visibility::Viewer;
use topology::World;
use topology::world::{Transit, Zone};
use wire::UserId;
use wire::change::ThreadState;
use wire::command::InboxItem;
use wire::person::{ConversationSettings, Notify, PushPreview};

use crate::schedule::Candidate;

/// Chooses the message to notify a user of: the newest one that mentions them, or else the newest
/// one.
pub(crate) fn choose<'a>(
    missed: &'a [Candidate],
    user: &UserId,
    settings: ConversationSettings,
    blocked: &[UserId],
    now_ms: u64,
) -> Option<&'a Candidate> {
    let viewer = Viewer { blocked, ..Viewer::member(user) };
    let mut allowed = missed.iter().rev().filter(|it| !viewer.has_blocked(&it.sender));
    let mention = allowed.clone().find(|it| user.is_mentioned_in(&it.mentions));
    match level(settings, now_ms) {
        Notify::All => mention.or_else(|| allowed.next()),
        Notify::Mentions => mention.or_else(|| allowed.find(|it| it.is_followed)),
        Notify::None => None,
    }
}

/// Returns `None` for a reply that the user has read or does not follow. Their `states` may not
/// reflect the reply yet. An encrypted reply may mention them, so it passes unless they unfollowed.
pub(crate) fn with_thread_state(
    candidate: &Candidate,
    user: &UserId,
    states: &[ThreadState],
    blocked: &[UserId],
) -> Option<Candidate> {
    let Some(root) = candidate.thread else { return Some(candidate.clone()) };
    let state = states.iter().find(|state| state.root == root);
    let following = state.and_then(|state| state.following);
    let is_added = candidate.added_by.as_ref().is_some_and(|by| !by.acts_for_any(blocked));
    let is_followed = following.unwrap_or(is_added);
    let is_concerned = is_followed
        || (candidate.hides_mentions && following.is_none())
        || user.is_mentioned_in(&candidate.mentions);
    let is_unread = state.is_none_or(|state| state.read_seq < candidate.seq);
    (is_concerned && is_unread).then(|| Candidate { is_followed, ..candidate.clone() })
}

/// Counts the unread messages that the user's notification settings include.
pub(crate) fn unread(item: &InboxItem, now_ms: u64) -> u64 {
    let replies = u64::from(item.preview.replies);
    match level(item.settings, now_ms) {
        Notify::All => item.unread() + replies,
        Notify::Mentions => item.unread().min(item.preview.mentions.into()) + replies,
        Notify::None => 0,
    }
}

pub(crate) fn badge(items: &[InboxItem], now_ms: u64) -> u32 {
    let sum: u64 = items.iter().map(|item| unread(item, now_ms)).sum();
    // Android expects a signed integer.
    i32::try_from(sum).unwrap_or(i32::MAX).unsigned_abs()
}

fn level(settings: ConversationSettings, now_ms: u64) -> Notify {
    if now_ms < settings.muted_until_ms { Notify::None } else { settings.level() }
}

/// Returns a zone's default preview level. Providers may store pushes anywhere, so a pinned zone
/// shows no content unless its operator allows more.
pub(crate) fn default_preview(world: &World, zone: &Zone) -> PushPreview {
    let is_pinned = zone.transit == Transit::Deny || world.is_pinned(zone);
    if is_pinned { PushPreview::None } else { PushPreview::Full }
}

pub(crate) fn stricter(a: PushPreview, b: PushPreview) -> PushPreview {
    std::cmp::min_by_key(a, b, |preview| match preview {
        PushPreview::None => 0,
        PushPreview::Sender => 1,
        PushPreview::Full => 2,
    })
}

#[cfg(test)]
mod tests {
    use wire::change::StreamPosition;

    use super::*;
    use crate::fixtures::{candidate, conversation, user};

    #[test]
    fn mutes_levels_and_blocks_decide_which_message_notifies() {
        let missed =
            [candidate(1, "ann", &[]), candidate(2, "eve", &["bob"]), candidate(3, "eve", &[])];
        let chosen = |name, notify, muted_until_ms, blocked: &[UserId]| {
            let settings = ConversationSettings { notify, muted_until_ms, ..Default::default() };
            choose(&missed, &user(name), settings, blocked, 100).map(|it| it.seq)
        };
        assert_eq!(chosen("cat", Notify::All, 0, &[]), Some(3));
        assert_eq!(chosen("bob", Notify::All, 100, &[]), Some(2));
        assert_eq!(chosen("bob", Notify::All, 101, &[]), None);
        assert_eq!(chosen("bob", Notify::All, 0, &[user("eve")]), Some(1));
        assert_eq!(chosen("bob", Notify::Mentions, 0, &[]), Some(2));
        assert_eq!(chosen("bob", Notify::Mentions, 0, &[user("eve")]), None);
        assert_eq!(chosen("cat", Notify::Mentions, 0, &[]), None);
        assert_eq!(chosen("bob", Notify::None, 0, &[]), None);
    }

    #[test]
    fn an_encrypted_reply_notifies_every_member_who_has_not_unfollowed() {
        let plain = Candidate { thread: Some(1), ..candidate(2, "ann", &[]) };
        let encrypted = Candidate { hides_mentions: true, ..plain.clone() };
        let unfollowed = ThreadState {
            conversation: conversation(1),
            root: 1,
            following: Some(false),
            chosen_at: StreamPosition::default(),
            read_seq: 0,
            last_seq: 1,
            ts_ms: 0,
            at: StreamPosition::default(),
        };
        let is_followed = |candidate, states: &[ThreadState]| {
            with_thread_state(candidate, &user("bob"), states, &[]).map(|it| it.is_followed)
        };
        assert_eq!(is_followed(&plain, &[]), None);
        assert_eq!(is_followed(&encrypted, &[]), Some(false));
        assert_eq!(is_followed(&encrypted, &[unfollowed]), None);
    }

    #[test]
    fn a_mention_of_everyone_notifies_like_a_mention_by_name() {
        let missed = [candidate(1, "ann", &[UserId::EVERYONE]), candidate(2, "ann", &[])];
        let settings = ConversationSettings { notify: Notify::Mentions, ..Default::default() };
        assert_eq!(choose(&missed, &user("bob"), settings, &[], 0).map(|it| it.seq), Some(1));
    }
}
