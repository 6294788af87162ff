//! Decides who sees a user's presence and profile.
//!
//! Anyone can add a user to a conversation, so membership alone reveals nothing. A user *consents*
//! to a group or direct conversation by [taking part](consenting_users) in it, and is then visible
//! to its members. Consent ends with the membership. It is recorded in the user's stream, and
//! travels between edges in their [`Privacy`].
//!
//! The readers of a channel cannot see each other. They see only the profiles of its authors.

use wire::change::{Change, Event};
use wire::person::ShowPresence;
use wire::presence::{Presence, Privacy};
use wire::{ConversationKind, UserId};
use xxhash_rust::xxh3::xxh3_64;

use crate::inbox::Inbox;
use crate::people;
use crate::rights::{self, Action};

/// Maximum number of a user's conversations that count as shared, so that their hashes fit in a
/// mesh frame.
const SHARED_CONVERSATIONS_MAX: usize = 16_384;
/// The same including their channels.
const HASHES_MAX: usize = SHARED_CONVERSATIONS_MAX + 1_024;
/// The bit of a conversation's hash that records consent.
const CONSENT: u64 = 1;

/// A user, with the state of their stream.
pub type Party<'a> = (&'a UserId, &'a Privacy);

fn can_be_shared(kind: ConversationKind) -> bool {
    matches!(kind, ConversationKind::Group | ConversationKind::Direct)
}

/// Returns the users who consent to the conversation with this change. The tenant's backend consents
/// for those whom it adds.
pub fn consenting_users(change: &Change) -> impl Iterator<Item = &UserId> {
    let placed: &[_] = if let Event::Created(created) = &change.event
        && created.by.is_app()
    {
        &created.members
    } else if let Event::MembersChanged(changed) = &change.event
        && changed.by.is_app()
    {
        &changed.added
    } else {
        &[]
    };
    let users = placed.iter().map(|(user, _)| user).chain(participant(change));
    let kind = change.conversation.kind;
    let is_post = kind == ConversationKind::Channel && matches!(change.event, Event::Message(_));
    users.filter(move |_| can_be_shared(kind) || is_post)
}

/// Returns the member who takes part in the conversation with this change, if any.
fn participant(change: &Change) -> Option<&UserId> {
    let user = match &change.event {
        Event::Created(created) => &created.by,
        Event::Message(message) => &message.sender,
        Event::MembersChanged(changed) => {
            changed.added.iter().map(|(user, _)| user).find(|user| **user == changed.by)?
        }
        Event::Revised(_)
        | Event::Reacted(_)
        | Event::SettingsChanged(_)
        | Event::Pinned(_)
        | Event::InvitesChanged(_)
        | Event::Followed(_)
        | Event::MovedOut(_)
        | Event::MovedIn(_)
        | Event::Blocked(_)
        | Event::Scrubbed(_)
        | Event::Closed(_)
        | Event::Expired(_)
        | Event::Mls(_)
        | Event::User(_)
        | Event::Table(_)
        | Event::Unknown(_) => return None,
    };
    let is_member = !user.is_hook() && !user.is_app() && !user.as_str().starts_with(UserId::ERASED);
    is_member.then_some(user)
}

/// Returns the value of [`Privacy::conversations`].
pub(crate) fn conversation_hashes(inbox: &Inbox) -> Vec<u64> {
    hashes(inbox, can_be_shared, SHARED_CONVERSATIONS_MAX)
}

/// Returns the value of [`Privacy::channels`].
pub(crate) fn channel_hashes(inbox: &Inbox) -> Vec<u64> {
    let others = inbox.iter_by_id(None).filter(|(id, _)| can_be_shared(id.kind));
    let count_max = HASHES_MAX - others.take(SHARED_CONVERSATIONS_MAX).count();
    hashes(inbox, |kind| kind == ConversationKind::Channel, count_max)
}

fn hashes(inbox: &Inbox, has_kind: fn(ConversationKind) -> bool, count_max: usize) -> Vec<u64> {
    let listed = inbox.iter_by_id(None).filter(|(id, _)| has_kind(id.kind));
    let mut hashes: Vec<u64> = listed
        .take(count_max)
        .map(|(id, _)| (xxh3_64(&id.unique) & !CONSENT) | u64::from(inbox.has_consent(&id)))
        .collect();
    hashes.sort_unstable();
    hashes
}

/// Returns whether the user with the `own` hashes has consented, for each hash that both lists have.
fn consents<'a>(own: &'a [u64], other: &'a [u64]) -> impl Iterator<Item = bool> {
    let is_own_shorter = own.len() <= other.len();
    let (fewer, more) = if is_own_shorter { (own, other) } else { (other, own) };
    fewer.iter().filter_map(move |hash| {
        let index = more.binary_search_by_key(&(hash | CONSENT), |it| it | CONSENT).ok()?;
        let own_hash = if is_own_shorter { *hash } else { more[index] };
        Some(own_hash & CONSENT != 0)
    })
}

fn shares_with(user: &Privacy, viewer: &Privacy) -> bool {
    consents(&user.conversations, &viewer.conversations).any(|has_consented| has_consented)
}

/// Returns whether two users are members of the same conversation, with or without consent.
#[must_use]
pub fn have_common_conversation(user: &Privacy, viewer: &Privacy) -> bool {
    consents(&user.conversations, &viewer.conversations).next().is_some()
}

fn blocks(blocker: &Privacy, target: &UserId) -> bool {
    !blocker.blocked.is_empty() && blocker.blocked.binary_search(&people::hash(target)).is_ok()
}

/// Returns the presence of `user` as shown to `viewer`. If either has blocked the other, neither
/// sees the other's presence.
#[must_use]
pub fn visible_presence(
    presence: Presence,
    (user, user_privacy): Party<'_>,
    (viewer, viewer_privacy): Party<'_>,
) -> Presence {
    let is_allowed = user == viewer
        || match user_privacy.show_presence {
            ShowPresence::Everyone => true,
            ShowPresence::Shared => shares_with(user_privacy, viewer_privacy),
            ShowPresence::Nobody => false,
        };
    let is_hidden = !is_allowed || (presence.is_offline() && user_privacy.hides_last_seen);
    if is_hidden || blocks(user_privacy, viewer) || blocks(viewer_privacy, user) {
        return Presence::UNKNOWN;
    }
    presence
}

/// Returns whether a viewer with these tenant roles sees every profile. Otherwise
/// [`sees_profile`] decides.
#[must_use]
pub fn sees_all_profiles(has_directory: bool, roles: &[impl AsRef<str>]) -> bool {
    has_directory || rights::check_tenant(roles, Action::ViewAllProfiles).is_ok()
}

/// Returns whether `viewer` sees the profile and avatar of `user` without the directory or a role.
#[must_use]
pub fn sees_profile((user, user_privacy): Party<'_>, (viewer, viewer_privacy): Party<'_>) -> bool {
    let is_shared = shares_with(user_privacy, viewer_privacy)
        || consents(&user_privacy.channels, &viewer_privacy.channels).any(|has_posted| has_posted);
    user == viewer || user.is_app() || (is_shared && !blocks(user_privacy, viewer))
}

#[cfg(test)]
mod tests {
    use wire::change::StreamPosition;
    use wire::command::PrivateData;
    use wire::person::{Profile, UserSettings};

    use super::*;
    use crate::inbox::Join;
    use crate::people::privacy;

    #[test]
    fn channels_use_the_room_that_other_conversations_leave() {
        let id: wire::ConversationId = "cnv_daaacaabaabsnmvetfo2ennx3aznrgopi4bcw".parse().unwrap();
        let since = StreamPosition::default();
        let join = Join {
            at_ver: 1,
            since,
            joined: true,
            name: None,
            joined_seq: 1,
            joined_ms: 0,
            last: None,
        };
        let mut inbox = Inbox::default();
        for (kind, count, channels) in
            [(ConversationKind::Channel, 2_000, 2_000), (ConversationKind::Group, 17_000, 1_024)]
        {
            for unique in (0..count).map(u128::to_be_bytes) {
                inbox.put(wire::ConversationId { kind, unique, ..id }, join.clone());
            }
            assert_eq!(channel_hashes(&inbox).len(), channels);
        }
    }

    #[test]
    fn a_block_hides_presence_both_ways_and_others_see_what_the_settings_allow() {
        let user = |name: &str| UserId::new(name).unwrap();
        let (ann, bob, cem) = (user("ann"), user("bob"), user("cem"));
        let settings = UserSettings { show_last_seen: false, ..UserSettings::default() };
        let blocked = vec![bob.clone(), user("dan")];
        let ann_privacy = privacy(
            &Profile::default(),
            &PrivateData {
                settings,
                blocked,
                since: StreamPosition::default(),
                conversations: vec![7],
                marked_unread: Vec::new(),
                has_signed_in: false,
                channels: Vec::new(),
            },
        );
        let open = Privacy { conversations: vec![3, 7], ..Privacy::default() };
        let offline = Presence::Offline { last_seen_ms: 7 };
        let ann_to =
            |viewer, presence| visible_presence(presence, (&ann, &ann_privacy), (viewer, &open));
        assert_eq!(ann_to(&bob, Presence::Online), Presence::UNKNOWN);
        assert_eq!(ann_to(&cem, Presence::Online), Presence::Online);
        assert_eq!(ann_to(&cem, offline), Presence::UNKNOWN);
        let to_ann = |user| visible_presence(offline, (user, &open), (&ann, &ann_privacy));
        assert_eq!((to_ann(&bob), to_ann(&cem)), (Presence::UNKNOWN, offline));
    }

    #[test]
    fn only_the_consent_of_the_watched_user_counts() {
        let (ann, bob) = (UserId::new("ann").unwrap(), UserId::new("bob").unwrap());
        for (own, other, is_visible) in [
            (vec![7], vec![2, 6], true),
            (vec![2, 7], vec![6], true),
            (vec![6], vec![3, 7], false),
            (vec![3, 6], vec![7], false),
        ] {
            let own = Privacy { conversations: own, ..Privacy::default() };
            let other = Privacy { conversations: other, ..Privacy::default() };
            assert_eq!(sees_profile((&ann, &own), (&bob, &other)), is_visible);
            let presence = visible_presence(Presence::Online, (&ann, &own), (&bob, &other));
            assert_eq!(presence == Presence::Online, is_visible);
        }
    }
}
