//! Accepts one commit for each MLS epoch.

use std::collections::BTreeMap;

use bytes::Bytes;
use wire::change::{
    Event, MlsAction, MlsChanged, MlsDevice, MlsGroup, MlsLeaf, MlsRequest, StreamPosition,
};
use wire::command::{Refusal, VerifiedCommit};
use wire::limits::{MLS_BUNDLE_BYTES, MLS_DEVICES, MLS_DEVICES_PER_USER};
use wire::{ErrorCode, UserId, codec};

use super::messages::EPOCHS_ACCEPTED;
use super::{is_leaving, mismatch, too_many_devices};
use crate::moving::DecisionContext;
use crate::sequencer::Conversation;

impl Conversation {
    /// Returns the events of a commit and of its Welcome.
    pub(super) fn commit_events(
        &self,
        context: DecisionContext<'_>,
        request: MlsRequest,
        commit: Bytes,
        verified: Option<Box<VerifiedCommit>>,
    ) -> Result<Vec<Event>, Refusal> {
        let before = &self.mls.group;
        let verified = *verified
            .filter(|it| self.is_verification_current(context, it))
            .ok_or_else(|| self.stale_epoch())?;
        if before.epoch == 0 && verified.group_id == before.id {
            let message = "a new generation needs a new group id";
            return Err(Refusal::new(ErrorCode::BadRequest, message));
        }
        self.check_removals(&request.by, &verified)?;
        self.check_additions(&verified)?;

        let ver = self.head_ver + 1;
        let earlier = before.committed_in.iter().copied().take(EPOCHS_ACCEPTED - 1);
        let group = MlsGroup {
            generation: before.generation,
            epoch: before.epoch + 1,
            id: verified.group_id.clone(),
            epoch_ver: ver,
            committed_in: [self.visible_epoch(context)].into_iter().chain(earlier).collect(),
            last_addition: StreamPosition::default(),
            last_revocation: before.last_revocation,
            // An external commit cannot remove the devices that have come back.
            needs_commit: verified.is_external && self.needs_commit(context),
            member_reset_ts_ms: before.member_reset_ts_ms,
        };
        let devices = self.devices_after(&request.by, &verified, &group);
        let is_welcomed = |it: &&MlsDevice| it.leaf.is_some_and(|it| it.welcome_ver == Some(ver));
        let VerifiedCommit { device, welcome, group_info, sealed, .. } = verified;
        let welcome = welcome.map(|welcome| MlsChanged {
            group: group.clone(),
            devices: devices.iter().filter(is_welcomed).cloned().collect(),
            request: None,
            action: MlsAction::Welcome(welcome),
        });
        let action = MlsAction::Commit {
            device,
            commit,
            group_info,
            sealed,
            previous_ver: before.epoch_ver,
        };
        let commit = MlsChanged { group, devices, request: Some(request), action };
        let events: Vec<Event> =
            [commit].into_iter().chain(welcome).map(|it| Event::Mls(Box::new(it))).collect();
        if codec::size(&events) > MLS_BUNDLE_BYTES {
            let message = format!("the commit bundle exceeds {MLS_BUNDLE_BYTES} bytes");
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        Ok(events)
    }

    /// Returns whether nothing that the edge relied on has changed since it read the group.
    fn is_verification_current(
        &self,
        context: DecisionContext<'_>,
        commit: &VerifiedCommit,
    ) -> bool {
        let (base, group) = (&commit.base, &self.mls.group);
        let (mut added, revocations) = (commit.added.iter(), &self.mls.revocations);
        base.has_epoch_of(group)
            && !added.any(|(user, device)| revocations.affect(user, device, base.last_revocation))
            && (base.needs_commit || !self.needs_commit(context))
    }

    fn check_removals(&self, by: &UserId, commit: &VerifiedCommit) -> Result<(), Refusal> {
        let must_go = |it: &MlsDevice| {
            is_leaving(it) || (it.leaf.is_some() && !self.members.contains_key(&it.user))
        };
        for id @ (user, device) in &commit.removed {
            let known = self.mls.device(user, device);
            let is_pending = known.is_some_and(|it| must_go(it) || it.key_package.is_some());
            if user != by && !is_pending && !commit.revoked.contains(id) {
                return Err(mismatch(format!("the commit removes a device of the member {user}")));
            }
        }
        // An external commit cannot remove other devices (RFC 9420, section 12.4.3.2).
        let kept =
            self.mls.all_devices().filter(|it| !commit.is_external && must_go(it)).find(|it| {
                !commit
                    .removed
                    .iter()
                    .any(|(user, device)| (user, device) == (&it.user, &it.device))
            });
        kept.map_or(Ok(()), |MlsDevice { user, device, .. }| {
            Err(mismatch(format!("the commit must remove the device {device} of {user}")))
        })
    }

    fn check_additions(&self, commit: &VerifiedCommit) -> Result<(), Refusal> {
        for (user, _) in &commit.added {
            if !self.members.contains_key(user) {
                return Err(mismatch(format!("the commit adds {user}, who is not a member")));
            }
            // A pending request to join counts, so that it can always be committed.
            let others = self.mls.devices_of(user).filter(|it| {
                let id = (user.clone(), it.device.clone());
                !commit.added.contains(&id)
                    && (it.key_package.is_some() || !commit.removed.contains(&id))
            });
            let added = commit.added.iter().filter(|it| it.0 == *user);
            if others.count() + added.count() > MLS_DEVICES_PER_USER {
                return Err(too_many_devices());
            }
        }
        if self.mls.leaves + commit.added.len() > MLS_DEVICES + commit.removed.len() {
            let message = format!("a group can have at most {MLS_DEVICES} devices");
            return Err(Refusal::new(ErrorCode::QuotaExceeded, message));
        }
        Ok(())
    }

    /// Returns the new state of each device that a commit changes.
    fn devices_after(
        &self,
        by: &UserId,
        commit: &VerifiedCommit,
        group: &MlsGroup,
    ) -> Vec<MlsDevice> {
        let mut changed = BTreeMap::new();
        for (user, device) in &commit.removed {
            let key_package = self.mls.device(user, device).and_then(|it| it.key_package.clone());
            changed.insert((user, device), (None, key_package));
        }
        for (user, device) in &commit.added {
            let welcome_ver = ((user, device) != (by, &commit.device)).then_some(group.epoch_ver);
            let leaf = MlsLeaf { since_epoch: group.epoch, welcome_ver, removal_ts_ms: None };
            changed.insert((user, device), (Some(leaf), None));
        }
        // The committer has evidently processed its Welcome.
        let own = self.mls.device(by, &commit.device).and_then(|it| it.leaf);
        if let Some(leaf) = own.filter(|leaf| leaf.welcome_ver.is_some()) {
            let leaf = MlsLeaf { welcome_ver: None, ..leaf };
            changed.entry((by, &commit.device)).or_insert((Some(leaf), None));
        }
        let devices = changed.into_iter().map(|((user, device), (leaf, key_package))| MlsDevice {
            user: user.clone(),
            device: device.clone(),
            leaf,
            key_package,
        });
        devices.collect()
    }
}
