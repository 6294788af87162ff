//! The ordering rules of the MLS delivery service (RFC 9750, section 5).
//!
//! An edge verifies each commit against the group that it has read. The sequencer accepts the commit
//! only if the group is still the same, so there is one commit for each epoch, and it checks that
//! the devices in the group belong to members. It performs no cryptography.

mod commit;
mod key_packages;
mod messages;
mod removals;

use std::collections::BTreeMap;

use bytes::Bytes;
use wire::change::{Change, Event, MlsAction, MlsChanged, MlsDevice, MlsGroup, MlsRequest};
use wire::command::{Ack, Actor, Answer, MlsCommand, Refusal};
use wire::limits::{KEY_PACKAGE_BYTES, MLS_ADDS, MLS_DEVICES_PER_USER};
use wire::{ClientMsgId, DeviceId, ErrorCode, UserId};
use xxhash_rust::xxh3::xxh3_64;

use super::Conversation;
use crate::dedupe::DedupeEntry;
use crate::moving::DecisionContext;
use crate::projection::{MlsDeviceRow, MlsGroupRow};
use crate::rights::Action;

pub(super) use messages::take_epoch_requirement;

/// Upper estimate of the size of one device without its key package, in bytes.
const DEVICE_BYTES: usize = 512;

/// The result of [`Conversation::decide_mls`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MlsDecision {
    /// The changes to commit in one frame. Empty if the command has already taken effect.
    pub changes: Vec<Change>,
    pub answer: Answer,
}

/// The MLS group of an encrypted conversation.
#[derive(Clone, Debug, Default)]
pub(super) struct Mls {
    group: MlsGroup,
    /// The devices that have a leaf or a pending request to join, by user.
    devices: BTreeMap<UserId, BTreeMap<DeviceId, MlsDevice>>,
    /// Number of leaves, of pending removals and of pending requests to join.
    leaves: usize,
    removals: usize,
    joins: usize,
}

impl Mls {
    pub(super) fn load(group: Option<MlsGroupRow>, devices: Vec<MlsDeviceRow>) -> Self {
        let group = group.map(|row| row.group).unwrap_or_default();
        let (generation, mut mls) = (group.generation, Self { group, ..Self::default() });
        let current = devices.into_iter().filter(|row| row.generation == generation);
        current.for_each(|row| mls.put(&row.device));
        mls
    }

    pub(super) fn apply(&mut self, changed: &MlsChanged) {
        if changed.group.generation != self.group.generation {
            *self = Self::default();
        }
        self.group.clone_from(&changed.group);
        changed.devices.iter().for_each(|device| self.put(device));
    }

    fn put(&mut self, new: &MlsDevice) {
        let of_user = self.devices.entry(new.user.clone()).or_default();
        let old = if new.leaf.is_some() || new.key_package.is_some() {
            of_user.insert(new.device.clone(), new.clone())
        } else {
            of_user.remove(&new.device)
        };
        if of_user.is_empty() {
            self.devices.remove(&new.user);
        }
        let recount = |count: usize, has: fn(&MlsDevice) -> bool| {
            count + usize::from(has(new)) - usize::from(old.as_ref().is_some_and(has))
        };
        self.leaves = recount(self.leaves, |it| it.leaf.is_some());
        self.removals = recount(self.removals, is_leaving);
        self.joins = recount(self.joins, |it| it.key_package.is_some());
    }

    fn device(&self, user: &UserId, device: &DeviceId) -> Option<&MlsDevice> {
        self.devices.get(user)?.get(device)
    }

    fn devices_of(&self, user: &UserId) -> impl Iterator<Item = &MlsDevice> + use<'_> {
        self.devices.get(user).into_iter().flat_map(BTreeMap::values)
    }

    fn all_devices(&self) -> impl Iterator<Item = &MlsDevice> {
        self.devices.values().flat_map(BTreeMap::values)
    }

    /// Builds an event that leaves the group in its epoch.
    fn event(
        &self,
        action: MlsAction,
        devices: Vec<MlsDevice>,
        request: Option<MlsRequest>,
    ) -> Event {
        Event::Mls(Box::new(MlsChanged { group: self.group.clone(), devices, request, action }))
    }

    /// Builds the event that starts the next generation as the change `ver`.
    fn reset(&self, ver: u64) -> Event {
        let (generation, id) = (self.group.generation + 1, self.group.id.clone());
        let group = MlsGroup { generation, id, epoch_ver: ver, ..MlsGroup::default() };
        let (devices, action) = (Vec::new(), MlsAction::Reset);
        Event::Mls(Box::new(MlsChanged { group, devices, request: None, action }))
    }

    pub(super) fn epoch_ver(&self) -> u64 {
        self.group.epoch_ver
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        (self.leaves + self.joins) * DEVICE_BYTES + self.joins * KEY_PACKAGE_BYTES
    }
}

/// Returns whether the removal of the device's leaf is pending.
fn is_leaving(device: &MlsDevice) -> bool {
    device.leaf.is_some_and(|leaf| leaf.removal_ts_ms.is_some())
}

fn mismatch(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::MlsClientMismatch, message)
}

impl Conversation {
    /// Decides an MLS command. The arguments are those of [`Conversation::decide`], and the caller
    /// must have checked that its shard serves the conversation.
    ///
    /// # Errors
    /// Returns the rejection, which leaves no trace.
    pub fn decide_mls(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        command: MlsCommand,
        stored: Option<&DedupeEntry>,
    ) -> Result<MlsDecision, Refusal> {
        let authorized = self.authorize(actor, Action::of_mls_command(&command), context.now_ms);
        // `decide_once` answers the retry of a removed member.
        let may_be_retry = command.client_msg_id().is_some()
            && authorized.as_ref().is_err_and(|refusal| refusal.code == ErrorCode::NotAMember);
        if !may_be_retry {
            authorized?;
        }
        match command {
            MlsCommand::Commit { client_msg_id, commit, verified } => {
                self.decide_once(context, actor, client_msg_id, &commit, stored, |request| {
                    self.commit_events(context, request, commit.clone(), verified)
                })
            }
            MlsCommand::Join { client_msg_id, device, key_package } => {
                self.decide_once(context, actor, client_msg_id, &key_package, stored, |request| {
                    self.join_events(request, device, key_package.clone())
                })
            }
            MlsCommand::Unprocessable { device, generation, epoch } => {
                let events = self.report_events(actor, &device, generation, epoch)?;
                Ok(self.decision(context, events, Answer::Noted))
            }
            MlsCommand::DeleteDevice(device) if self.id.is_encrypted() => {
                self.check_mls_member(actor)?;
                let events = self.deletion_events(context, &actor.user, &device);
                Ok(self.decision(context, events, Answer::Noted))
            }
            MlsCommand::DeleteDevice(device) => self.decide_unpublish(context, actor, &device),
            MlsCommand::Publish { device, signature_key, packages } => {
                self.decide_publish(context, actor, (device, signature_key), packages)
            }
            MlsCommand::Claim(_) => Ok(self.decide_claim(context, actor)),
            MlsCommand::Unknown(_) => {
                let message = "this node does not support this kind of MLS command";
                Err(Refusal::new(ErrorCode::UnknownType, message))
            }
        }
    }

    /// Handles [`Query::MlsGroup`](wire::command::Query::MlsGroup).
    ///
    /// # Errors
    /// Fails unless the actor is a member of an encrypted conversation.
    pub fn mls_group(&self, actor: &Actor) -> Result<Answer, Refusal> {
        self.check_mls_member(actor)?;
        Ok(Answer::MlsGroup {
            group: self.mls.group.clone(),
            devices: self.mls.all_devices().cloned().collect(),
            head_ver: self.head_ver,
            head_epoch: self.last_epoch,
        })
    }

    fn check_mls_member(&self, actor: &Actor) -> Result<(), Refusal> {
        self.readable_by(&actor.tenant, &actor.user)?;
        if !self.id.is_encrypted() {
            return Err(Refusal::new(ErrorCode::BadRequest, "the conversation is not encrypted"));
        }
        Ok(())
    }

    fn decision(
        &self,
        context: DecisionContext<'_>,
        events: Vec<Event>,
        answer: Answer,
    ) -> MlsDecision {
        let changes = (0..).zip(events).map(|(n, event)| self.new_change(context, n, event));
        MlsDecision { changes: changes.collect(), answer }
    }

    /// Decides a request with a `client_msg_id`. A retry gets the first response, even if its sender
    /// has since been removed.
    fn decide_once(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        client_msg_id: ClientMsgId,
        content: &[u8],
        stored: Option<&DedupeEntry>,
        events: impl FnOnce(MlsRequest) -> Result<Vec<Event>, Refusal>,
    ) -> Result<MlsDecision, Refusal> {
        let fingerprint = xxh3_64(content);
        let first =
            self.find_duplicate(context, actor, &client_msg_id, Some(fingerprint), stored)?;
        if let Some(ack) = first {
            return Ok(self.decision(context, Vec::new(), Answer::Ack(ack)));
        }
        self.check_mls_member(actor)?;
        let seq = self.head_seq;
        let events =
            events(MlsRequest { by: actor.user.clone(), client_msg_id, fingerprint, seq })?;
        let (epoch, ts_ms) = (self.visible_epoch(context), self.ts_ms(context));
        let ack = Ack { seq, epoch, ts_ms, duplicate: false, ver: self.head_ver + 1 };
        Ok(self.decision(context, events, Answer::Ack(ack)))
    }

    fn join_events(
        &self,
        request: MlsRequest,
        device: DeviceId,
        key_package: Bytes,
    ) -> Result<Vec<Event>, Refusal> {
        let user = request.by.clone();
        let known = self.mls.device(&user, &device);
        if known.is_none() && self.mls.devices_of(&user).count() >= MLS_DEVICES_PER_USER {
            return Err(too_many_devices());
        }
        if known.is_none_or(|it| it.key_package.is_none()) && self.mls.joins >= MLS_ADDS {
            let message = format!("{MLS_ADDS} devices are already waiting to be added");
            return Err(Refusal::new(ErrorCode::QuotaExceeded, message));
        }
        let leaf = known.and_then(|it| it.leaf);
        let device = MlsDevice { user, device, leaf, key_package: Some(key_package) };
        Ok(vec![self.mls.event(MlsAction::ProposeAdd, vec![device], Some(request))])
    }

    /// One report resets the group. Requiring more would not stop a malicious member, who can cause
    /// them with a bad commit, and would leave the group stuck while most devices are offline.
    fn report_events(
        &self,
        actor: &Actor,
        device: &DeviceId,
        generation: u64,
        epoch: u64,
    ) -> Result<Vec<Event>, Refusal> {
        self.check_mls_member(actor)?;
        if generation != self.mls.group.generation || self.mls.group.epoch == 0 {
            return Ok(Vec::new());
        }
        let known = self.mls.device(&actor.user, device).filter(|it| !is_leaving(it));
        let leaf = known.and_then(|it| it.leaf);
        let leaf = leaf.ok_or_else(|| mismatch("the device is not in the group"))?;
        // A device that has joined again since then no longer needs that commit.
        Ok(Vec::from_iter((epoch >= leaf.since_epoch).then(|| self.mls.reset(self.head_ver + 1))))
    }
}

fn too_many_devices() -> Refusal {
    let message = format!("a user can have at most {MLS_DEVICES_PER_USER} devices; delete one");
    Refusal::new(ErrorCode::QuotaExceeded, message)
}
