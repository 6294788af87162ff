//! Tombstones, which keep a deleted device id from being used for encryption again.
//!
//! A deletion must never fail, so the oldest tombstone is overwritten at the limit. Devices that
//! never used encryption have their own slots, and cannot displace the others.

use wire::command::{Actor, Answer, DeletedDevice, Refusal};
use wire::{DeviceId, ErrorCode};

use super::MlsDecision;
use super::entries::{Write, next_slot, write};
use crate::moving::DecisionContext;
use crate::sequencer::Conversation;

const PREFIX: &str = "mls/deleted/";
const NAMED_PREFIX: &str = "mls/deleted/named/";
const HASHED_PREFIX: &str = "mls/deleted/hashed/";
/// Number of tombstones of each of the two kinds.
const SLOTS: usize = 1_000;

impl Conversation {
    pub(super) fn deleted_devices(&self) -> Vec<DeletedDevice> {
        self.values(PREFIX)
    }

    pub(super) fn device_hash(&self, device: &DeviceId) -> String {
        wire::mls::device_hash(self.id, device.as_str().as_bytes())
    }

    fn has_tombstone(&self, hash: &str) -> bool {
        self.deleted_devices().iter().any(|it| it.hash == hash)
    }

    /// Checks that this is the actor's stream, and that the device was not deleted.
    pub(super) fn check_own_device(
        &self,
        actor: &Actor,
        device: Option<&DeviceId>,
    ) -> Result<(), Refusal> {
        self.check_own_stream(actor)?;
        if device.is_some_and(|it| self.has_tombstone(&self.device_hash(it))) {
            let message = "the device was deleted; use a new device id";
            return Err(Refusal::new(ErrorCode::Forbidden, message));
        }
        Ok(())
    }

    pub(super) fn decide_deletion(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        hash: String,
    ) -> Result<MlsDecision, Refusal> {
        self.check_own_stream(actor)?;
        if self.has_tombstone(&hash) {
            return Ok(self.decision(context, Vec::new(), Answer::Noted));
        }
        let mut entries = self.device_records();
        entries.extend(self.approvals().into_iter().map(|it| (it.key, it.value.device)));
        entries.retain(|(_, device)| self.device_hash(device) == hash);
        let device = entries.first().map(|(_, device)| device.clone());
        let prefix = if device.is_some() { NAMED_PREFIX } else { HASHED_PREFIX };
        let slot = next_slot(prefix, SLOTS, &self.decode::<DeletedDevice>(prefix));
        let mut writes: Vec<Write> = entries.into_iter().map(|(key, _)| (key, None)).collect();
        writes.push(write(slot, &DeletedDevice { hash, device }));
        Ok(self.write_all(context, actor, writes, Answer::Noted))
    }
}
