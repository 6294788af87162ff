//! Scrubbing rules for MLS changes. Signed messages cannot be rewritten, so those that contain an
//! erased user's credential are removed.

use wire::change::{Change, Event, HandshakePart, MlsAction, MlsChanged, MlsDevice};
use wire::command::ScrubTarget;
use wire::{DeviceId, UserId};

use super::Plan;
use super::anonymize::{Anonymizer, request_id};
use crate::dedupe::FORGOTTEN;
use crate::projection::HandshakeRow;

/// Returns the `ver` of the commit whose GroupInfo this change supersedes.
pub(super) fn superseded_ver(changed: &MlsChanged) -> Option<u64> {
    let MlsAction::Commit { previous_ver, .. } = changed.action else { return None };
    (changed.group.epoch > 1).then_some(previous_ver)
}

/// Returns whether the change takes one of the user's devices out of the group.
pub(super) fn removes_device(changed: &MlsChanged, user: &UserId) -> bool {
    changed.devices.iter().any(|it| it.user == *user && it.leaf.is_none())
}

/// Returns whether the change's commit contains a leaf of the user. A removal names only an index.
fn has_credential(changed: &MlsChanged, user: &UserId) -> bool {
    changed.request.as_ref().is_some_and(|request| request.by == *user)
        || changed.devices.iter().any(|it| it.user == *user && it.leaf.is_some())
}

fn erased_device() -> DeviceId {
    DeviceId::new("erased").expect("the id is short and printable")
}

impl Anonymizer<'_> {
    pub(super) fn mls(&mut self, changed: &mut MlsChanged, ver: u64) {
        let is_named = has_credential(changed, self.user);
        let mut is_sender = false;
        if let Some(request) = &mut changed.request
            && self.id(&mut request.by)
        {
            (request.client_msg_id, request.fingerprint) = (request_id(ver), FORGOTTEN);
            is_sender = true;
        }
        if let MlsAction::Commit { device, commit, .. } = &mut changed.action
            && is_named
        {
            commit.clear();
            if is_sender {
                *device = erased_device();
            }
        }
        for MlsDevice { user, device, leaf, key_package } in &mut changed.devices {
            if self.id(user) {
                (*device, *leaf, *key_package) = (erased_device(), None, None);
            }
        }
    }
}

impl Plan<'_> {
    /// Removes the rows that hold the large handshake messages of a change.
    pub(super) fn forget_handshakes(&mut self, change: &Change) {
        let Event::Mls(changed) = &change.event else { return };
        let is_commit = matches!(changed.action, MlsAction::Commit { .. });
        let is_superseded = is_commit && change.ver < self.horizon.mls_epoch_ver;
        let (message, group_info) = match &self.scrub.target {
            ScrubTarget::Contributions(_) => (false, false),
            ScrubTarget::Superseded { .. } => (false, is_superseded),
            ScrubTarget::User(user) => (is_commit && has_credential(changed, user), is_superseded),
            ScrubTarget::Everything => (true, is_commit),
        };
        let parts = [(HandshakePart::Message, message), (HandshakePart::GroupInfo, group_info)];
        for (part, _) in parts.into_iter().filter(|(_, is_removed)| *is_removed) {
            self.remove(HandshakeRow::id(change.conversation, change.ver, part));
        }
    }
}
