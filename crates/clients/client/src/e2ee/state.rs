//! The stored state of one conversation.
//!
//! The MLS state and the read position are in one file, which is replaced after the decrypted
//! messages have been written. After a crash in between, the device still has the keys and decrypts
//! the same messages again. No ciphertext or commit is sent before the state that produced it has
//! been saved.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use mls_member::Group;
use serde::{Deserialize, Serialize};
use wire::ConversationId;
use wire::client::mls::{Base64, PostCommit};

use super::background::Job;
use super::content::Plaintext;
use super::keys::{self, Lock};
use super::messages::{Messages, Stored};
use super::safety::halves;
use super::{DeviceError, Shared};
use crate::Event;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct State {
    /// The `ver` of the last applied change. `None` until the device has chosen where to start.
    pub(super) ver: Option<u64>,
    /// The highest log epoch among the applied changes.
    pub(super) log_epoch: Option<u64>,
    /// The generation of `group`.
    pub(super) generation: u64,
    /// The saved form of [`Locked::group`].
    group: Option<Base64>,
    /// The `ver` of the commit that began the group's current epoch.
    pub(super) commit_ver: u64,
    /// This device's commit, until the log shows it or the server rejects it.
    pub(super) pending: Option<PendingCommit>,
    /// This device's latest messages, which MLS cannot decrypt for their sender. Oldest first.
    pub(super) sent: VecDeque<Sent>,
    /// Messages that were lost with a region, and may be appended again when it returns.
    pub(super) lost: Vec<Stored>,
    /// The `ver` of the last change to the members or the proposals.
    pub(super) members_ver: u64,
    /// The `ver` at which the leaves last matched the members.
    pub(super) reviewed_ver: Option<u64>,
    pub(super) reviewed_ms: u64,
    /// The members who had no device at that time.
    pub(super) without_devices: Vec<String>,
    /// When this device last replaced the keys of its leaf.
    pub(super) updated_ms: u64,
    /// Each member's last known half of the safety number.
    pub(super) halves: BTreeMap<String, String>,
    /// The members whose devices have changed since they were first seen or last verified.
    pub(super) changed: BTreeSet<String>,
    /// The `seq`s of the archives to import.
    pub(super) archives: BTreeSet<u64>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct PendingCommit {
    pub(super) request: PostCommit,
    pub(super) generation: u64,
    /// The epoch that the commit begins.
    pub(super) mls_epoch: u64,
    /// The group at that epoch.
    pub(super) next: Base64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Sent {
    pub(super) client_msg_id: String,
    /// The hash of the content, which identifies a retry.
    pub(super) digest: Base64,
    pub(super) ciphertext: Base64,
    /// Moves to the stored messages when the log shows the ciphertext.
    pub(super) plaintext: Option<Plaintext>,
}

/// A conversation to which this task has exclusive access. Unsaved changes are lost on drop.
pub(super) struct Locked<'a> {
    pub(super) shared: &'a Shared,
    pub(super) id: ConversationId,
    lock: Lock,
    pub(super) state: State,
    /// `None` while this device has no usable leaf.
    pub(super) group: Option<Group>,
    pub(super) messages: Messages,
    /// The references of the key packages to delete after the next save.
    pub(super) used_key_packages: Vec<Base64>,
    /// The events to deliver after the next save.
    pub(super) events: Vec<Event>,
}

impl<'a> Locked<'a> {
    pub(super) async fn open(shared: &'a Shared, id: ConversationId) -> Result<Self, DeviceError> {
        let lock = shared.keys.lock(id).await?;
        let mut state: State = keys::read(&lock.dir().join("state"))?.unwrap_or_default();
        let group = state.group.take().map(|saved| Group::load(&shared.keys.identity, &saved.0));
        Ok(Self {
            shared,
            id,
            messages: Messages::new(lock.dir()),
            lock,
            state,
            group: group.transpose()?,
            used_key_packages: Vec::new(),
            events: Vec::new(),
        })
    }

    pub(super) async fn save(&mut self) -> Result<(), DeviceError> {
        self.messages.write(&self.lock).await?;
        self.state.group =
            self.group.as_mut().map(Group::save).transpose()?.map(|it| Base64(it.into()));
        self.lock.write("state", &self.state).await?;
        for event in self.events.drain(..) {
            // Only messages can be rejected.
            _ = self.shared.events.push(event);
        }
        if !self.state.archives.is_empty() {
            self.shared.jobs.schedule(Job::Import(self.id), Duration::ZERO);
        }
        let used = std::mem::take(&mut self.used_key_packages);
        if !used.is_empty() {
            let keep =
                |it: &keys::KeyPackageSecret| it.is_last_resort || !used.contains(&it.reference);
            self.shared.keys.update(|file| file.key_packages.retain(keep)).await?;
            self.shared.jobs.schedule(Job::KeyPackages, Duration::ZERO);
        }
        Ok(())
    }

    /// Adopts the group that results from the commit at `ver`.
    pub(super) fn enter_epoch(&mut self, group: Option<Group>, generation: u64, ver: u64) {
        (self.state.generation, self.state.commit_ver) = (generation, ver);
        for (user, half) in group.iter().flat_map(|group| halves(&group.leaves())) {
            if self.state.halves.insert(user.clone(), half.clone()).is_some_and(|old| old != half) {
                self.state.changed.insert(user.clone());
                let event = Event::DevicesChanged { conversation: self.id, user };
                if !self.events.contains(&event) {
                    self.events.push(event);
                }
            }
        }
        self.group = group;
    }

    /// Returns the generation and the epoch of the group.
    pub(super) fn epoch(&self) -> Option<(u64, u64)> {
        Some((self.state.generation, self.group.as_ref()?.epoch()))
    }

    pub(super) fn is_this_device(&self, user: &str, device: &str) -> bool {
        let keys = &self.shared.keys;
        user == keys.user().as_str() && device == keys.device().as_str()
    }
}
