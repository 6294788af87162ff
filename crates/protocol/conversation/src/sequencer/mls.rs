//! The ordering rules of the MLS delivery service (RFC 9750, section 5).
//!
//! An edge verifies each commit against the group that it has read. The sequencer accepts the commit
//! only if the group is still the same, so there is one commit for each epoch, and it checks that
//! the devices in the group belong to members. It performs no cryptography.

mod approvals;
mod commit;
mod deleted_devices;
mod entries;
mod forks;
mod identity;
mod key_packages;
mod messages;
mod removals;
mod reports;
mod revocations;

use std::collections::BTreeMap;

use bytes::Bytes;
use wire::change::{
    Change, Event, MlsAction, MlsChanged, MlsDevice, MlsGroup, MlsRequest, StreamPosition,
};
use wire::command::{Ack, Actor, Answer, MlsCommand, Refusal};
use wire::limits::{KEY_PACKAGE_BYTES, MLS_ADDS, MLS_DEVICES_PER_USER};
use wire::{ClientMsgId, DeviceId, Epoch, ErrorCode, UserId};
use xxhash_rust::xxh3::xxh3_64;

use self::revocations::Revocations;
use super::Conversation;
use crate::dedupe::DedupeEntry;
use crate::moving::DecisionContext;
use crate::projection::{MlsDeviceRow, MlsGroupRow};
use crate::rights::Action;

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
    revocations: Revocations,
}

impl Mls {
    pub(super) fn load(group: Option<MlsGroupRow>, devices: Vec<MlsDeviceRow>) -> Self {
        let group = group.map(|row| row.group).unwrap_or_default();
        let (generation, mut mls) = (group.generation, Self { group, ..Self::default() });
        mls.revocations = Revocations::after(mls.group.last_revocation);
        let current = devices.into_iter().filter(|row| row.generation == generation);
        current.for_each(|row| mls.put(&row.device));
        mls
    }

    pub(super) fn apply(&mut self, changed: &MlsChanged) {
        if changed.group.generation != self.group.generation {
            *self = Self::default();
        }
        if changed.group.last_revocation != self.group.last_revocation {
            self.revocations.record(&changed.action, changed.group.last_revocation);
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

    /// Returns the next generation, which starts with the change `ver`.
    fn next_generation(&self, ver: u64) -> MlsGroup {
        MlsGroup {
            generation: self.group.generation + 1,
            id: self.group.id.clone(),
            epoch_ver: ver,
            last_revocation: self.group.last_revocation,
            member_reset_ts_ms: self.group.member_reset_ts_ms,
            ..MlsGroup::default()
        }
    }

    /// Builds the event that starts the next generation as the change `ver`.
    fn reset(&self, ver: u64) -> Event {
        group_event(self.next_generation(ver), MlsAction::Reset)
    }

    pub(super) fn epoch_ver(&self) -> u64 {
        self.group.epoch_ver
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        (self.leaves + self.joins) * DEVICE_BYTES
            + self.joins * KEY_PACKAGE_BYTES
            + self.revocations.estimated_bytes()
    }
}

/// Builds an event that changes no device.
fn group_event(group: MlsGroup, action: MlsAction) -> Event {
    Event::Mls(Box::new(MlsChanged { group, devices: Vec::new(), request: None, action }))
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
        self.authorize_mls(context, actor, &command)?;
        match command {
            MlsCommand::Commit { client_msg_id, commit, verified } => {
                self.decide_once(context, actor, client_msg_id, &commit, stored, |request| {
                    self.commit_events(context, request, commit.clone(), verified)
                })
            }
            MlsCommand::Join { client_msg_id, device, key_package, last_revocation } => self
                .decide_once(context, actor, client_msg_id, &key_package, stored, |request| {
                    self.join_events(request, device, key_package.clone(), last_revocation)
                }),
            MlsCommand::Unprocessable { device, generation, epoch } => {
                self.decide_unprocessable(context, actor, &device, generation, epoch)
            }
            MlsCommand::Reset { generation } => self.decide_reset(context, actor, generation),
            MlsCommand::Unreadable(report) => self.decide_unreadable(context, actor, report),
            MlsCommand::RemoveLeaves => self.decide_revocation(context, actor, None),
            MlsCommand::DeleteDevice(device) if self.id.is_encrypted() => {
                self.decide_revocation(context, actor, Some(&device))
            }
            MlsCommand::DeleteDevice(device) => {
                self.decide_deletion(context, actor, self.device_hash(&device))
            }
            MlsCommand::RepeatDeletion(hash) => self.decide_deletion(context, actor, hash),
            MlsCommand::SetIdentity { key, replaces, recovery } => {
                self.decide_identity(context, actor, key, replaces.as_ref(), recovery)
            }
            MlsCommand::FinishReplacement(key) => self.finish_replacement(context, actor, &key),
            MlsCommand::RepeatReplacement { key, replacements } => {
                self.repeat_replacement(context, actor, key, replacements)
            }
            MlsCommand::RequestApproval { device, request } => {
                self.decide_approval_request(context, actor, device, request)
            }
            MlsCommand::GrantApproval { device, grant } => {
                self.decide_grant(context, actor, &device, grant)
            }
            MlsCommand::Publish(publication) => self.decide_publish(context, actor, *publication),
            MlsCommand::Claim(owner) => Ok(self.decide_claim(context, actor, &owner)),
            MlsCommand::Unknown(_) => {
                let message = "this node does not support this kind of MLS command";
                Err(Refusal::new(ErrorCode::UnknownType, message))
            }
        }
    }

    fn authorize_mls(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        command: &MlsCommand,
    ) -> Result<(), Refusal> {
        let authorized = self.authorize(actor, Action::of_mls_command(command), context.now_ms);
        // `decide_once` answers the retry of a removed member.
        let may_be_retry = command.client_msg_id().is_some()
            && authorized.as_ref().is_err_and(|refusal| self.rejects_as_non_member(actor, refusal));
        if may_be_retry { Ok(()) } else { authorized }
    }

    /// Handles [`Query::MlsGroup`](wire::command::Query::MlsGroup). `fork` is the same as for
    /// [`Conversation::mls_fork_marker`].
    ///
    /// # Errors
    /// Fails unless the actor is a member of an encrypted conversation.
    pub fn mls_group(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        fork: Option<Epoch>,
    ) -> Result<Answer, Refusal> {
        self.check_mls_member(actor)?;
        let needs_commit = self.needs_commit(context) || self.precedes_fork(fork);
        Ok(Answer::MlsGroup {
            group: MlsGroup { needs_commit, ..self.mls.group.clone() },
            devices: self.mls.all_devices().cloned().collect(),
            head_ver: self.head_ver,
            head_epoch: self.last_epoch,
            head_seq: self.head_seq,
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
        let first = self.find_duplicate(context, actor, &client_msg_id, fingerprint, stored)?;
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
        last_revocation: StreamPosition,
    ) -> Result<Vec<Event>, Refusal> {
        if self.mls.revocations.affect(&request.by, &device, last_revocation) {
            return Err(self.stale_epoch());
        }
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
}

fn too_many_devices() -> Refusal {
    let message = format!("a user can have at most {MLS_DEVICES_PER_USER} devices; delete one");
    Refusal::new(ErrorCode::QuotaExceeded, message)
}
