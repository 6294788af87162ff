//! Handles the read and delivery receipts reported by members.

use wire::command::Actor;
use wire::receipt::Receipt;
use wire::signal::{Signal, SignalDelivery};
use wire::{ConversationKind, Durability, Epoch};

use super::{Conversation, RequiredMessage};
use crate::receipts::{ReceiptUpdate, ReportedReceipt};

impl Conversation {
    /// Returns the message that must be loaded before a member's receipt for `seq` is recorded.
    #[must_use]
    pub fn needs_message_for_receipt(&self, actor: &Actor, seq: u64) -> Option<RequiredMessage> {
        if self.receipt_epoch(seq).is_some() {
            return None;
        }
        self.readable_by(&actor.tenant, &actor.user).ok()?;
        self.missing_message(seq, None)
    }

    /// Returns the [`Receipt::epoch`] for a message, if it is in memory.
    fn receipt_epoch(&self, seq: u64) -> Option<Epoch> {
        let (from_seq, epoch) = self.newest_messages;
        match self.id.shard.durability {
            Durability::MultiRegion => Some(Epoch(0)),
            Durability::Region if seq >= from_seq => Some(epoch),
            Durability::Region => Some(self.targets.get(seq)?.meta.as_ref()?.epoch),
        }
    }

    /// Records a member's receipt, capping its seq at `committed_seq`. Returns `None` if no cursor
    /// advances or the actor may not send this receipt.
    pub fn receive_receipt(
        &mut self,
        actor: &Actor,
        reported: ReportedReceipt,
        committed_seq: u64,
    ) -> Option<ReceiptUpdate> {
        let conversation = self.id();
        // In a channel or a blocked direct conversation, keep only what the reader's own unread
        // badge needs.
        let keeps_delivered = conversation.kind != ConversationKind::Channel && !self.has_block();
        let is_allowed = conversation.kind != ConversationKind::User
            && !actor.is_app()
            && (reported.read || keeps_delivered)
            && self.readable_by(&actor.tenant, &actor.user).is_ok();
        let reported = ReportedReceipt {
            seq: reported.seq.min(committed_seq),
            private: reported.private || !keeps_delivered,
            ..reported
        };
        if !is_allowed || reported.seq == 0 {
            return None;
        }
        // An expired message has no epoch, and counts as read anyway.
        let epoch = self.receipt_epoch(reported.seq)?;
        let (user, device) = (&actor.user, actor.device.as_ref());
        let [read, device_advanced, delivered] = self.receipts.advance(user, device, reported);
        let receipt = |read: bool| Receipt {
            conversation,
            user: user.clone(),
            read,
            device: actor.device.clone().filter(|_| !read),
            seq: reported.seq,
            private: read && reported.private,
            away: !read && reported.away,
            epoch,
        };
        let receipts: Vec<Receipt> = [(read, true), (device_advanced && keeps_delivered, false)]
            .into_iter()
            .filter(|(is_change, _)| *is_change)
            .map(|(_, read)| receipt(read))
            .collect();
        if receipts.is_empty() {
            return None;
        }
        let members = self.members().len();
        let private = !self.shares_signals() || (reported.read && reported.private);
        // Reading implies delivery, so a single signal covers both.
        let signal = (read || delivered).then(|| Signal::Receipt {
            read,
            seq: reported.seq,
            private,
            away: false,
        });
        let delivery =
            signal.map(|signal| SignalDelivery { conversation, user: user.clone(), signal });
        Some(ReceiptUpdate { receipts, delivery, audience: if private { 1 } else { members } })
    }
}
