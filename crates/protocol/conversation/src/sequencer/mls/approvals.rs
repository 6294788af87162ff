//! Relays the messages by which one of a user's devices approves another.

use bytes::Bytes;
use wire::command::{Actor, Answer, Approval, Refusal};
use wire::{DeviceId, ErrorCode};

use super::MlsDecision;
use super::entries::{Entry, Write, next_slot, write};
use crate::moving::DecisionContext;
use crate::sequencer::Conversation;

const PREFIX: &str = "mls/approval/";
/// Maximum number of pending requests. A further one replaces the oldest.
const SLOTS: usize = 16;

impl Conversation {
    pub(super) fn approvals(&self) -> Vec<Entry<Approval>> {
        self.decode(PREFIX)
    }

    pub(super) fn approval_of(&self, device: &DeviceId) -> Option<Entry<Approval>> {
        self.approvals().into_iter().find(|it| it.value.device == *device)
    }

    pub(super) fn decide_approval_request(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        device: DeviceId,
        request: Bytes,
    ) -> Result<MlsDecision, Refusal> {
        self.check_own_device(actor, Some(&device))?;
        let own = self.approval_of(&device).map(|it| it.key);
        let key = own.unwrap_or_else(|| next_slot(PREFIX, SLOTS, &self.approvals()));
        let approval = Approval { device, request, requested_ts_ms: context.now_ms, grant: None };
        Ok(self.write_all(context, actor, vec![write(key, &approval)], Answer::Noted))
    }

    pub(super) fn decide_grant(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        device: &DeviceId,
        grant: Bytes,
    ) -> Result<MlsDecision, Refusal> {
        self.check_own_device(actor, actor.device.as_ref())?;
        let missing = || Refusal::new(ErrorCode::NotFound, "the device has not requested approval");
        let Entry { key, value, .. } = self.approval_of(device).ok_or_else(missing)?;
        let approval = Approval { grant: Some(grant), ..value };
        Ok(self.write_all(context, actor, vec![write(key, &approval)], Answer::Noted))
    }

    /// Returns the writes that remove all grants. The requests stay.
    pub(super) fn invalidate_grants(&self) -> Vec<Write> {
        let granted = self.approvals().into_iter().filter(|it| it.value.grant.is_some());
        granted.map(|it| write(it.key, &Approval { grant: None, ..it.value })).collect()
    }
}
