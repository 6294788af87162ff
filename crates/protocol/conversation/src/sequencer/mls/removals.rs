//! Proposes the removal of deleted devices and of the devices of former members.

use wire::change::{Change, Event, MlsAction, MlsDevice, MlsLeaf};
use wire::command::ScrubTarget;
use wire::{DeviceId, UserId};

use super::is_leaving;
use crate::moving::DecisionContext;
use crate::scrub::Scrub;
use crate::sequencer::Conversation;

/// Maximum time that an erasure waits for a member to commit the removal of the user's devices.
const ERASURE_WAIT_MS: u64 = 30_000;

impl Conversation {
    /// Returns the changes that must follow these decided ones in the same frame: the proposals to
    /// remove the devices of the members that they remove.
    #[must_use]
    pub fn mls_proposals_after(&self, changes: &[Change]) -> Vec<Change> {
        let last = changes.last().filter(|_| !self.mls.devices.is_empty() && !self.is_closed);
        let Some(&Change { conversation, ver, epoch, ts_ms, .. }) = last else { return Vec::new() };
        let removed = changes.iter().flat_map(|change| {
            if let Event::MembersChanged(it) = &change.event { &it.removed[..] } else { &[] }
        });
        let devices = removed.flat_map(|user| self.mls.devices_of(user));
        let events = (ver + 1..).zip(self.removal_events(devices, false, (ver + 1, ts_ms)));
        events.map(|(ver, event)| Change { conversation, ver, epoch, ts_ms, event }).collect()
    }

    /// Returns at most one event.
    pub(super) fn deletion_events(
        &self,
        context: DecisionContext<'_>,
        user: &UserId,
        device: &DeviceId,
    ) -> Vec<Event> {
        let at = (self.head_ver + 1, self.ts_ms(context));
        self.removal_events(self.mls.device(user, device).into_iter(), true, at)
    }

    /// Returns the events, starting at `ver`, that take devices out of the group. If no device would
    /// remain to commit the removals, the group is reset instead.
    fn removal_events<'a>(
        &self,
        devices: impl Iterator<Item = &'a MlsDevice>,
        is_deleted: bool,
        (ver, ts_ms): (u64, u64),
    ) -> Vec<Event> {
        let (mut events, mut proposed) = (Vec::new(), 0);
        for device in devices {
            let without_join = MlsDevice { key_package: None, ..device.clone() };
            if let Some(leaf) = device.leaf.filter(|_| !is_leaving(device)) {
                let leaf = Some(MlsLeaf { removal_ts_ms: Some(ts_ms), ..leaf });
                let (action, device) =
                    (MlsAction::ProposeRemove { is_deleted }, MlsDevice { leaf, ..without_join });
                events.push(self.mls.event(action, vec![device], None));
                proposed += 1;
            } else if device.key_package.is_some() {
                events.push(self.mls.event(MlsAction::Silent, vec![without_join], None));
            }
        }
        if proposed > 0 && self.mls.removals + proposed == self.mls.leaves {
            return vec![self.mls.reset(ver)];
        }
        events
    }

    /// Returns whether an erasure should wait for the members to remove the user's leaves, whose
    /// credentials contain the user's id.
    #[must_use]
    pub fn awaits_mls_removal(&self, context: DecisionContext<'_>, scrub: &Scrub) -> bool {
        let ScrubTarget::User(user) = &scrub.target else { return false };
        let mut proposed = self.mls.devices_of(user).filter_map(|it| it.leaf?.removal_ts_ms);
        proposed.any(|ts_ms| context.now_ms.abs_diff(ts_ms) < ERASURE_WAIT_MS)
    }

    /// Returns the reset that lets an erasure proceed, if the group still contains the user.
    pub(in crate::sequencer) fn reset_for_erasure(&self, target: &ScrubTarget) -> Option<Event> {
        let ScrubTarget::User(user) = target else { return None };
        self.mls.devices.contains_key(user).then(|| self.mls.reset(self.head_ver + 1))
    }
}
