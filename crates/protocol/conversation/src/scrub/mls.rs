//! Scrubbing rules for MLS changes. Signed messages cannot be rewritten, so those that contain an
//! erased user's credential are removed.

use wire::UserId;
use wire::change::{Change, Event, HandshakePart, MlsAction, MlsChanged};
use wire::command::ScrubTarget;

use super::Plan;
use crate::projection::{HandshakeRow, IndexedPart, RowId, UserIndexRow, bucket_of};
use crate::redact::mls::has_credential;

/// Returns the `ver` of the commit whose GroupInfo this change supersedes.
pub(super) fn superseded_ver(changed: &MlsChanged) -> Option<u64> {
    let MlsAction::Commit { previous_ver, .. } = changed.action else { return None };
    (changed.group.epoch > 1).then_some(previous_ver)
}

/// Returns whether the change takes one of the user's devices out of the group.
pub(super) fn removes_device(changed: &MlsChanged, user: &UserId) -> bool {
    changed.devices.iter().any(|it| it.user == *user && it.leaf.is_none())
}

impl Plan<'_> {
    /// Removes the rows that hold the large handshake messages of a change.
    pub(super) fn forget_handshakes(&mut self, change: &Change) {
        let Event::Mls(changed) = &change.event else { return };
        let is_commit = matches!(changed.action, MlsAction::Commit { .. });
        let is_superseded = is_commit && change.ver < self.horizon.mls_epoch_ver;
        let (message, group_info) = match &self.scrub.target {
            ScrubTarget::Contributions(_) | ScrubTarget::Alias { .. } => (false, false),
            ScrubTarget::Superseded { .. } => (false, is_superseded),
            ScrubTarget::User(user) => (is_commit && has_credential(changed, user), is_superseded),
            ScrubTarget::Everything => (true, is_commit),
        };
        // A sealed commit names nobody, and lagging members need it once the commit is erased.
        let sealed = is_commit && self.scrub.target == ScrubTarget::Everything;
        let parts = [
            (HandshakePart::Message, message),
            (HandshakePart::GroupInfo, group_info),
            (HandshakePart::Sealed, sealed),
        ];
        for (part, _) in parts.into_iter().filter(|(_, is_removed)| *is_removed) {
            self.remove(HandshakeRow::id(change.conversation, change.ver, part));
        }
        if group_info && UserIndexRow::covers(change.conversation, change.ver) {
            let (part, bucket) = (IndexedPart::GroupInfo(change.ver), bucket_of(change.ver));
            self.remove(RowId::of(&UserIndexRow::shared(change.conversation, part, bucket)));
        }
    }
}
