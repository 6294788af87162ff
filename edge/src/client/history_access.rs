//! Tracks which messages a session's user may see in the groups that they joined after the first
//! message. See [`conversation::visibility`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use conversation::delivery::cursor::ChangeAt;
use parking_lot::Mutex;
use wire::ConversationId;
use wire::change::HistoryVisibility;

/// Has no entry for a conversation in which the user has been a member from the start.
#[derive(Default)]
pub(crate) struct HistoryAccess {
    known: Mutex<BTreeMap<ConversationId, Known>>,
    /// The removals that precede the session, in the conversations that it still catches up in.
    departures: OnceLock<BTreeMap<ConversationId, Vec<ChangeAt>>>,
    /// The removals that the user's stream or a feed has reported since, and that no join has followed.
    removals: Mutex<BTreeMap<ConversationId, u64>>,
    /// The conversations in which the user may have lost access since the session was attached.
    uncertain: Mutex<BTreeSet<ConversationId>>,
    /// See [`Listing::left`](wire::client::event::Listing::left).
    pub(crate) listed_left: OnceLock<BTreeMap<ConversationId, u64>>,
}

#[derive(Clone, Copy)]
struct Known {
    latest: Access,
    /// The membership whose events are being delivered, if the user's stream is ahead of them.
    earlier: Option<Access>,
}

#[derive(Clone, Copy)]
pub(crate) struct Access {
    pub(crate) joined_seq: u64,
    /// `None` if only the user's own stream has reported the join so far.
    pub(crate) visibility: Option<HistoryVisibility>,
    /// The version of the conversation to which the other fields refer.
    pub(crate) ver: u64,
}

impl HistoryAccess {
    /// Records a membership of the user.
    pub(crate) fn record(&self, conversation: ConversationId, mut access: Access) {
        self.removals.lock().retain(|id, ver| *id != conversation || access.ver < *ver);
        if access.joined_seq <= 1 {
            return;
        }
        let mut all = self.known.lock();
        let known = all.entry(conversation).or_insert(Known { latest: access, earlier: None });
        let rank = |access: &Access| (access.ver, access.visibility.is_some());
        if rank(&known.latest) <= rank(&access) {
            std::mem::swap(&mut known.latest, &mut access);
        }
        if access.visibility.is_some() && access.joined_seq < known.latest.joined_seq {
            known.earlier = Some(access);
        }
    }

    /// Records the removals up to which the session catches up. Later calls have no effect.
    pub(crate) fn set_departures(&self, departures: BTreeMap<ConversationId, Vec<ChangeAt>>) {
        _ = self.departures.set(departures);
    }

    /// Returns when the user left, if that was after the change `ver` and before the session began.
    pub(crate) fn left_ms(&self, conversation: &ConversationId, ver: u64) -> Option<u64> {
        let removals = self.departures.get()?.get(conversation)?;
        removals.iter().find(|removal| ver < removal.ver).map(|removal| removal.ts_ms)
    }

    /// Returns the change that removed the user, if the session may still be catching up to it.
    pub(crate) fn left_ver(&self, conversation: &ConversationId) -> Option<u64> {
        Some(self.departures.get()?.get(conversation)?.last()?.ver)
    }

    /// Records a removal during the session.
    pub(crate) fn record_removal(&self, conversation: ConversationId, ver: u64) {
        let mut removals = self.removals.lock();
        let last = removals.entry(conversation).or_default();
        *last = ver.max(*last);
    }

    /// Returns the removal during the session that follows the change `ver`.
    pub(crate) fn removal_after(&self, conversation: &ConversationId, ver: u64) -> Option<u64> {
        self.removals.lock().get(conversation).copied().filter(|removal| ver < *removal)
    }

    /// Records that only the home can confirm the user's access from now on.
    pub(crate) fn mark_uncertain(&self, conversation: ConversationId) {
        self.uncertain.lock().insert(conversation);
    }

    /// Returns the first visible message, if the user is certainly a member at the feed's position.
    pub(crate) fn certain_first_seq(&self, conversation: &ConversationId) -> Option<u64> {
        let is_removed = self.removal_after(conversation, 0).is_some();
        if is_removed || self.uncertain.lock().contains(conversation) {
            return None;
        }
        let Some(access) = self.restriction(conversation) else { return Some(1) };
        Some(access.visibility?.first_seq(access.joined_seq))
    }

    /// Records that the change `ver` has set the group's visibility.
    pub(crate) fn set_visibility(
        &self,
        conversation: &ConversationId,
        visibility: HistoryVisibility,
        ver: u64,
    ) {
        let mut all = self.known.lock();
        let Some(Known { latest, earlier }) = all.get_mut(conversation) else { return };
        for access in earlier.iter_mut().chain([latest]).filter(|access| access.ver < ver) {
            (access.visibility, access.ver) = (Some(visibility), ver);
        }
    }

    /// Returns the first message since the user joined, unless that is the conversation's first.
    pub(crate) fn joined_seq(&self, conversation: &ConversationId) -> Option<u64> {
        self.known.lock().get(conversation).map(|known| known.latest.joined_seq)
    }

    /// Returns the first message that the change `ver` may reveal to the user. While the visibility
    /// is unknown, the changes since the join reveal no earlier message.
    pub(crate) fn first_seq(&self, conversation: &ConversationId, ver: u64) -> u64 {
        let Some(known) = self.known.lock().get(conversation).copied() else { return 1 };
        let known = known
            .earlier
            .filter(|_| ver <= known.latest.ver && known.latest.visibility.is_none())
            .unwrap_or(known.latest);
        match known.visibility {
            Some(visibility) => visibility.first_seq(known.joined_seq),
            None if ver > known.ver => known.joined_seq,
            None => 1,
        }
    }

    /// Returns the user's access unless the whole history is known to be visible. Earlier messages
    /// and changes must then be read on the user's behalf, not from a shared page or buffer.
    pub(crate) fn restriction(&self, conversation: &ConversationId) -> Option<Access> {
        let known = self.known.lock().get(conversation).map(|known| known.latest);
        known.filter(|known| known.visibility != Some(HistoryVisibility::All))
    }
}

#[cfg(test)]
mod tests {
    use wire::{ConversationKind, Durability, RegionId, ShardId, ZoneId};

    use super::*;

    fn group() -> ConversationId {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] }
    }

    #[test]
    fn a_removal_limits_earlier_changes_until_the_next_join() {
        let (known, id) = (HistoryAccess::default(), group());
        known.record_removal(id, 9);
        known.record(id, Access { joined_seq: 1, visibility: None, ver: 3 });
        assert_eq!((known.removal_after(&id, 8), known.removal_after(&id, 9)), (Some(9), None));
        known.record(id, Access { joined_seq: 1, visibility: None, ver: 9 });
        assert_eq!(known.removal_after(&id, 8), None);
    }

    #[test]
    fn a_member_from_the_start_is_not_restricted() {
        let (known, id) = (HistoryAccess::default(), group());
        known.record(
            id,
            Access { joined_seq: 1, visibility: Some(HistoryVisibility::Joined), ver: 1 },
        );
        assert_eq!(known.first_seq(&id, 2), 1);
        assert!(known.restriction(&id).is_none());
    }

    #[test]
    fn an_unknown_visibility_hides_earlier_messages_from_the_join_onwards() {
        let (known, id) = (HistoryAccess::default(), group());
        known.record(id, Access { joined_seq: 4, visibility: None, ver: 6 });
        assert_eq!((known.first_seq(&id, 6), known.first_seq(&id, 7)), (1, 4));
        assert!(known.restriction(&id).is_some());
        known
            .record(id, Access { joined_seq: 4, visibility: Some(HistoryVisibility::All), ver: 7 });
        assert_eq!(known.first_seq(&id, 8), 1);
        assert!(known.restriction(&id).is_none());
    }

    #[test]
    fn delayed_events_are_limited_by_the_membership_that_they_belong_to() {
        let (known, id) = (HistoryAccess::default(), group());
        known.record(id, Access { joined_seq: 9, visibility: None, ver: 20 });
        known.record(
            id,
            Access { joined_seq: 4, visibility: Some(HistoryVisibility::Joined), ver: 6 },
        );
        assert_eq!((known.first_seq(&id, 7), known.first_seq(&id, 22)), (4, 9));
    }

    #[test]
    fn older_information_does_not_replace_newer() {
        let (known, id) = (HistoryAccess::default(), group());
        known.record(
            id,
            Access { joined_seq: 4, visibility: Some(HistoryVisibility::Joined), ver: 9 },
        );
        known.record(id, Access { joined_seq: 2, visibility: None, ver: 9 });
        known.set_visibility(&id, HistoryVisibility::All, 8);
        assert_eq!(known.first_seq(&id, 10), 4);
        known.set_visibility(&id, HistoryVisibility::All, 10);
        assert_eq!(known.first_seq(&id, 11), 1);
    }
}
