//! Passes the device's ciphertexts and receipts to the connection task.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::{mpsc, oneshot};
use wire::ConversationId;
use wire::client::event::ReceiptKind;

use super::Pending;
use crate::e2ee::Connection;
use crate::service::{Draft, Receipts};
use crate::{Ack, SendError};

pub(super) struct DeviceConnection {
    pub(super) flights: mpsc::Sender<Vec<Draft>>,
    pub(super) receipts: Arc<Receipts>,
}

#[async_trait]
impl Connection for DeviceConnection {
    async fn send(
        &self,
        conversation: ConversationId,
        drafts: Vec<wire::command::Draft>,
    ) -> Vec<Result<Ack, SendError>> {
        if drafts.is_empty() {
            return Vec::new();
        }
        let prepare = |draft| {
            let (reply, outcome) = oneshot::channel();
            (Draft { conversation, draft: Box::new(draft), permit: None, reply }, Pending(outcome))
        };
        let (flight, pending): (Vec<_>, Vec<_>) = drafts.into_iter().map(prepare).unzip();
        // If the client has stopped, the outcomes report that.
        _ = self.flights.send(flight).await;
        let mut outcomes = Vec::new();
        for outcome in pending {
            outcomes.push(outcome.await);
        }
        outcomes
    }

    fn send_receipt(&self, conversation: ConversationId, kind: ReceiptKind, seq: u64) {
        self.receipts.record(conversation, kind, seq);
    }
}
