//! The sending clients. The SDK retries their messages and switches edges.

use client::{Client, Events, Options, Read, SendError};
use wire::UserId;
use wire::client::MessageContent;

use crate::ledger::{Ledger, Message};

/// One user's client, which records its sends and acks.
pub struct Sender<'a> {
    user: &'a UserId,
    client: Client,
    ledger: &'a Ledger,
}

impl<'a> Sender<'a> {
    /// Starts a client that reads only acks. Pass its events to [`Sender::run`].
    pub fn connect(user: &'a UserId, options: Options, ledger: &'a Ledger) -> (Self, Events) {
        let (client, events) = Client::connect(Options { read: Read::Acks, ..options });
        (Self { user, client, ledger }, events)
    }

    /// Records the client's events until `sending` completes, and then closes the client.
    pub async fn run<T>(&self, mut events: Events, sending: impl Future<Output = T>) -> T {
        let listening = async {
            while let Some(event) = events.next().await {
                self.ledger.record_event(self.user.as_str(), &event);
            }
            // The client has closed. Its sends report the reason.
            std::future::pending().await
        };
        let outcome = tokio::select! {
            outcome = sending => outcome,
            never = listening => never,
        };
        self.client.close().await;
        outcome
    }

    /// Sends a message and waits for its ack.
    ///
    /// # Errors
    /// Fails if the message is rejected permanently or the client is closed. The message then
    /// counts as sent but not acknowledged.
    pub async fn send(&self, message: Message<'_>) -> Result<(), SendError> {
        let message_id = self.ledger.record_send(self.user, &message);
        let content = MessageContent::text(message.text.to_owned());
        let acked = match self.client.queue(message.conversation, message.id.clone(), content).await
        {
            Ok(pending) => pending.await,
            Err(error) => Err(error),
        };
        let ack = acked.inspect_err(|_| self.ledger.record_failure(&message_id))?;
        self.ledger.record_ack(self.user, &message, message_id, &ack);
        Ok(())
    }
}
