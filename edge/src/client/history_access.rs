//! Tracks which messages a session's user may see in the groups that they joined after the first
//! message. See [`conversation::visibility`].

use std::collections::BTreeMap;

use parking_lot::Mutex;
use wire::ConversationId;
use wire::change::HistoryVisibility;

/// Has no entry for a conversation in which the user has been a member from the start.
#[derive(Default)]
pub(crate) struct HistoryAccess(Mutex<BTreeMap<ConversationId, Access>>);

#[derive(Clone, Copy)]
pub(crate) struct Access {
    pub(crate) joined_seq: u64,
    /// `None` if only the user's own stream has reported the join so far.
    pub(crate) visibility: Option<HistoryVisibility>,
    /// The version of the conversation to which the other fields refer.
    pub(crate) ver: u64,
}

impl HistoryAccess {
    /// Records the user's membership, unless a later one is known.
    pub(crate) fn record(&self, conversation: ConversationId, access: Access) {
        if access.joined_seq > 1 {
            let mut all = self.0.lock();
            let known = all.entry(conversation).or_insert(access);
            if (known.ver, known.visibility.is_some()) <= (access.ver, access.visibility.is_some())
            {
                *known = access;
            }
        }
    }

    /// Records that the change `ver` has set the group's visibility.
    pub(crate) fn set_visibility(
        &self,
        conversation: &ConversationId,
        visibility: HistoryVisibility,
        ver: u64,
    ) {
        if let Some(known) = self.0.lock().get_mut(conversation).filter(|known| known.ver < ver) {
            (known.visibility, known.ver) = (Some(visibility), ver);
        }
    }

    /// Returns the first message that the user may see, as far as this edge knows.
    pub(crate) fn first_seq(&self, conversation: &ConversationId) -> u64 {
        let known = self.0.lock().get(conversation).copied();
        known.and_then(|it| Some(it.visibility?.first_seq(it.joined_seq))).unwrap_or(1)
    }

    /// Returns the user's access unless the whole history is known to be visible. Earlier messages
    /// and changes must then be read on the user's behalf, not from a shared page or buffer.
    pub(crate) fn restriction(&self, conversation: &ConversationId) -> Option<Access> {
        let known = self.0.lock().get(conversation).copied();
        known.filter(|known| known.visibility != Some(HistoryVisibility::All))
    }
}
