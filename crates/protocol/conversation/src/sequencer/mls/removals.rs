//! Proposes the removal of revoked devices and of the devices of former members.

use wire::change::{Change, Event, MlsAction, MlsDevice, MlsGroup, MlsLeaf, StreamPosition};
use wire::command::{Actor, Answer, Refusal, ScrubTarget};
use wire::{DeviceId, UserId};

use super::{MlsDecision, group_event, is_leaving, revocations};
use crate::moving::DecisionContext;
use crate::scrub::Scrub;
use crate::sequencer::Conversation;

/// Maximum time that an erasure waits for a member to commit the removal of the user's devices.
const ERASURE_WAIT_MS: u64 = 30_000;

impl Conversation {
    /// Returns the changes that must follow these decided ones in the same frame: the proposals to
    /// remove the devices of the members that they remove, and the record of an addition.
    #[must_use]
    pub fn mls_proposals_after(&self, changes: &[Change]) -> Vec<Change> {
        let last = changes.last().filter(|_| !self.mls.devices.is_empty() && !self.is_closed);
        let Some(&Change { conversation, ver, epoch, ts_ms, .. }) = last else { return Vec::new() };
        let removed = changes.iter().flat_map(|change| {
            if let Event::MembersChanged(it) = &change.event { &it.removed[..] } else { &[] }
        });
        let devices = removed.flat_map(|user| self.mls.devices_of(user));
        let mut events = self.removal_events(devices, false, (ver + 1, ts_ms));
        let adds_members = |change: &&Change| matches!(&change.event, Event::MembersChanged(it) if !it.added.is_empty());
        if let Some(addition) = changes.iter().rfind(adds_members) {
            let position = StreamPosition { epoch, ver: addition.ver };
            self.update_group(&mut events, |group| group.last_addition = position);
        }
        let events = (ver + 1..).zip(events);
        events.map(|(ver, event)| Change { conversation, ver, epoch, ts_ms, event }).collect()
    }

    /// Revokes one device of the actor, or all of them.
    pub(super) fn decide_revocation(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        device: Option<&DeviceId>,
    ) -> Result<MlsDecision, Refusal> {
        self.check_mls_member(actor)?;
        let events = self.revocation_events(context, &actor.user, device);
        Ok(self.decision(context, events, Answer::Noted))
    }

    /// Returns exactly one event for a single device. A revocation is recorded even if the device
    /// is not in the group, because an edge may already have verified a commit that adds it.
    pub(super) fn revocation_events(
        &self,
        context: DecisionContext<'_>,
        user: &UserId,
        device: Option<&DeviceId>,
    ) -> Vec<Event> {
        let position =
            StreamPosition { epoch: self.visible_epoch(context), ver: self.head_ver + 1 };
        let devices =
            self.mls.devices_of(user).filter(|it| device.is_none_or(|id| *id == it.device));
        let mut events = self.removal_events(devices, true, (position.ver, self.ts_ms(context)));
        self.update_group(&mut events, |group| group.last_revocation = position);
        if let Some(Event::Mls(last)) = events.last_mut()
            && last.action == MlsAction::Silent
        {
            let device = device.map(|it| revocations::hash(it.as_str()));
            last.action = MlsAction::Revoked { user: user.clone(), device };
        }
        events
    }

    /// Edits the group that results from `events`, adding a silent event if there is none.
    fn update_group(&self, events: &mut Vec<Event>, edit: impl FnOnce(&mut MlsGroup)) {
        if events.is_empty() {
            events.push(group_event(self.mls.group.clone(), MlsAction::Silent));
        }
        if let Some(Event::Mls(last)) = events.last_mut() {
            edit(&mut last.group);
        }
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
