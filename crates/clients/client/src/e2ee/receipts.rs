//! Keeps receipts from covering messages that were not readable, in both directions.

use std::time::Duration;

use e2ee::Unreadable;
use wire::client::event::{ReceiptKind, ReceiptPayload};
use wire::client::http::ReceiptsResponse;
use wire::{ConversationId, ErrorCode};

use super::jobs::Task;
use super::{Device, DeviceError};
use crate::Event;

/// The highest receipts that the application has requested in a conversation.
#[derive(Default)]
pub(super) struct Wanted {
    read: Option<u64>,
    delivered: Option<u64>,
}

impl Device {
    /// Catches up with a conversation, and lists the messages that other members cannot read.
    ///
    /// # Errors
    /// See [`DeviceError`].
    pub async fn unreadable(&self, id: ConversationId) -> Result<Vec<Unreadable>, DeviceError> {
        self.catch_up(id).await?;
        self.0.caught_up.lock().insert(id);
        self.call(self.0.core.unreadable(&id.to_string())).await
    }

    /// Fetches the members' full receipts, and the messages to which they do not apply. In contrast,
    /// [`Http::receipts`](crate::Http::receipts) ends each before the first of those messages.
    /// A device that has never been approved gets only its own user's receipts.
    ///
    /// # Errors
    /// See [`DeviceError`].
    pub async fn receipts(
        &self,
        id: ConversationId,
    ) -> Result<(ReceiptsResponse, Vec<Unreadable>), DeviceError> {
        // A report precedes its receipt, so they are read in the opposite order.
        let mut receipts = self.0.host.http.unchecked_receipts(id).await?;
        match self.unreadable(id).await {
            Err(error) if error.code() == ErrorCode::Forbidden => {
                receipts.members.retain(|member| member.user_id == self.keys().user().as_str());
                Ok((receipts, Vec::new()))
            }
            unreadable => Ok((receipts, unreadable?)),
        }
    }

    /// Within a session, reports arrive as events, so only the first call needs a request.
    pub(super) async fn unreadable_in_session(
        &self,
        id: ConversationId,
    ) -> Result<Vec<Unreadable>, DeviceError> {
        if !self.0.caught_up.lock().contains(&id) {
            return self.unreadable(id).await;
        }
        self.call(self.0.core.unreadable(&id.to_string())).await
    }

    /// Sends a receipt once the messages that this device cannot read have been reported.
    pub(crate) fn acknowledge(&self, id: ConversationId, kind: ReceiptKind, seq: u64) {
        self.want(id, kind, seq);
        self.0.host.jobs.schedule(Task::Acknowledge(id), Duration::ZERO);
    }

    fn want(&self, id: ConversationId, kind: ReceiptKind, seq: u64) {
        let mut all = self.0.receipts.lock();
        let wanted = all.entry(id).or_default();
        match kind {
            ReceiptKind::Read => wanted.read = wanted.read.max(Some(seq)),
            ReceiptKind::Delivered => wanted.delivered = wanted.delivered.max(Some(seq)),
        }
    }

    pub(super) async fn send_receipts(&self, id: ConversationId) -> Result<(), DeviceError> {
        let Wanted { read, delivered } = self.0.receipts.lock().remove(&id).unwrap_or_default();
        let Some(highest) = read.max(delivered) else { return Ok(()) };
        let allowed = self.call(self.0.core.may_acknowledge(&id.to_string(), highest)).await;
        for (kind, seq) in [(ReceiptKind::Read, read), (ReceiptKind::Delivered, delivered)] {
            match (seq, &allowed) {
                (Some(seq), Ok(true)) => self.0.connection.send_receipt(id, kind, seq),
                (Some(seq), Err(_)) => self.want(id, kind, seq),
                (None, _) | (_, Ok(false)) => {}
            }
        }
        allowed.map(drop)
    }
}

/// Returns the last `seq` up to which `user` can read every message of their membership.
pub(super) fn readable_seq(unreadable: &[Unreadable], user: &str) -> u64 {
    let limit = unreadable.iter().find(|it| it.user == user).and_then(|member| {
        let (from, _) = member.ranges.iter().find(|(_, to)| *to > member.joined_seq)?;
        Some(from.saturating_sub(1).max(member.joined_seq))
    });
    limit.unwrap_or(u64::MAX)
}

/// Splits a receipt that covers unreadable messages. Any other event is returned as it is.
pub(super) fn qualify(event: Event, unreadable: &[Unreadable]) -> Vec<Event> {
    let Event::Receipt { conversation, receipt } = event else { return vec![event] };
    let seq = receipt.seq.min(readable_seq(unreadable, &receipt.user_id));
    let member = unreadable.iter().find(|it| it.user == receipt.user_id);
    let partial = member.map(|member| Event::PartialReceipt {
        conversation,
        receipt: receipt.clone(),
        except: member.ranges.clone(),
    });
    let whole = Event::Receipt { conversation, receipt: ReceiptPayload { seq, ..receipt } };
    partial.into_iter().chain((seq > 0).then_some(whole)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_ends_before_the_first_unreadable_message_of_the_membership() {
        let bob = |joined_seq| {
            [Unreadable { user: "bob".into(), joined_seq, ranges: vec![(1, 4), (8, 9)] }]
        };
        let limits = [0, 2, 4, 9].map(|joined_seq| readable_seq(&bob(joined_seq), "bob"));
        assert_eq!(limits, [0, 2, 7, u64::MAX]);
        assert_eq!(readable_seq(&bob(0), "cat"), u64::MAX);
    }
}
