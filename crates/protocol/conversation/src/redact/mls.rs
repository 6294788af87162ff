//! Removes an erased user from an MLS change.

use wire::change::{MlsAction, MlsChanged, MlsDevice};
use wire::{DeviceId, UserId};

use super::anonymize::{Anonymizer, request_id};
use crate::dedupe::FORGOTTEN;

/// Returns whether the change's commit contains a leaf of the user. A removal names only an index.
pub(crate) fn has_credential(changed: &MlsChanged, user: &UserId) -> bool {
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
        if let MlsAction::Unreadable(report) = &mut changed.action
            && self.id(&mut report.user)
        {
            report.device = erased_device();
        }
        if let MlsAction::Revoked { user, device } = &mut changed.action
            && self.id(user)
        {
            *device = None;
        }
        for MlsDevice { user, device, leaf, key_package } in &mut changed.devices {
            if self.id(user) {
                (*device, *leaf, *key_package) = (erased_device(), None, None);
            }
        }
    }
}
