//! Encrypts queued messages and passes them to the outbox, with one task for each conversation.
//!
//! The messages that are waiting leave together as a flight, and the next flight starts when each
//! has an outcome. Each ciphertext names its predecessor in the flight, and the home refuses it
//! unless that one was accepted, so no message overtakes another. Those that remain are sealed again.

use std::collections::VecDeque;
use std::time::Duration;

use e2ee::{Batch, Job, Outgoing, Sealed, Wait};
use tokio::time::{Instant, sleep};
use wire::client::MessageContent;
use wire::command::Draft;
use wire::{ClientMsgId, ConversationId, ErrorCode};

use super::jobs::Task;
use super::{Device, DeviceError, RETRY_DELAY, convert};
use crate::http::should_retry;
use crate::{Ack, Event, SendError};

/// Maximum number of messages in a flight. It is below the default burst of the rate limit.
const FLIGHT_MAX: usize = e2ee::WINDOW / 2;
/// After a retryable error, messages are sent one at a time for at least this long. The outbox then
/// observes the edge's retry delays, whereas repeated flights would count as a flood.
const PACING: Duration = Duration::from_secs(3);
/// Bounds of the doubling delay after consecutive refusals. The first has no delay.
const BACKOFF_MIN: Duration = Duration::from_millis(25);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Interval at which a waiting message is tried again. The core limits the resulting requests.
const WAIT_INTERVAL: Duration = Duration::from_millis(250);
/// Interval at which the device looks for its approval while a message waits for that.
const APPROVAL_INTERVAL: Duration = Duration::from_secs(3);

type Finish = Box<dyn FnOnce(Result<Ack, SendError>) + Send + Sync>;

pub(super) struct Unsent {
    client_msg_id: ClientMsgId,
    message: Outgoing,
    /// Whether the server may have accepted an earlier attempt.
    is_in_doubt: bool,
    finish: Finish,
}

impl Device {
    /// Sends a message after the conversation's earlier ones, and calls `finish` with the outcome.
    /// If the client stops first, `finish` is dropped.
    pub(crate) fn enqueue(
        &self,
        id: ConversationId,
        client_msg_id: ClientMsgId,
        content: MessageContent,
        finish: Finish,
    ) -> Result<(), SendError> {
        let message = Outgoing {
            client_msg_id: client_msg_id.to_string(),
            edit_of: None,
            attachments: self.uploaded(&content.attachments).map_err(|error| refusal(&error))?,
            body: content.body,
            mentions: Some(content.mentions),
            meta: content.meta.as_ref().map(convert),
            reply_to: content.reply_to,
            thread: content.thread,
        };
        let mut unsent = self.0.unsent.lock();
        let is_running = unsent.contains_key(&id);
        let message = Unsent { client_msg_id, message, is_in_doubt: false, finish };
        unsent.entry(id).or_default().push_back(message);
        drop(unsent);
        if !is_running {
            self.spawn(Box::pin(Sender::new(self.clone(), id).run()));
        }
        Ok(())
    }
}

struct Sender {
    device: Device,
    id: ConversationId,
    queue: VecDeque<Unsent>,
    /// The number of consecutive flights that were refused because the group had changed.
    refusals: u32,
    interrupted_at: Option<Instant>,
    /// The last reported reason to wait, and the start of the wait.
    waiting: Option<(Wait, Instant)>,
    is_finished: bool,
}

impl Drop for Sender {
    /// Fails the remaining messages if the task was cancelled.
    fn drop(&mut self) {
        if !self.is_finished {
            self.device.0.unsent.lock().remove(&self.id);
        }
    }
}

impl Sender {
    fn new(device: Device, id: ConversationId) -> Self {
        let queue = VecDeque::new();
        Self {
            device,
            id,
            queue,
            refusals: 0,
            interrupted_at: None,
            waiting: None,
            is_finished: false,
        }
    }

    async fn run(mut self) {
        while self.refill() {
            match self.seal().await {
                Ok(Sealed::Ready(batch)) => self.send(batch).await,
                Ok(Sealed::Waiting(reason)) => self.wait(reason).await,
                Err(error) if !error.code().is_retryable() => self.fail_first(refusal(&error)),
                Ok(Sealed::Drain) | Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Takes over the newly queued messages. Returns false if none is left.
    fn refill(&mut self) -> bool {
        let mut unsent = self.device.0.unsent.lock();
        self.queue.append(unsent.entry(self.id).or_default());
        self.is_finished = self.queue.is_empty();
        if self.is_finished {
            unsent.remove(&self.id);
        }
        !self.is_finished
    }

    async fn seal(&self) -> Result<Sealed, DeviceError> {
        let front = self.queue.iter().take(FLIGHT_MAX);
        let messages: Vec<_> = front.map(|unsent| unsent.message.clone()).collect();
        self.device.call(self.device.0.core.seal(&self.id.to_string(), &messages, None)).await
    }

    fn fail_first(&mut self, error: SendError) {
        if let Some(Unsent { finish, is_in_doubt, .. }) = self.queue.pop_front() {
            finish(Err(if is_in_doubt { SendError::Closed(error.to_string()) } else { error }));
        }
    }

    async fn wait(&mut self, reason: Wait) {
        let host = &self.device.0.host;
        let (reported, since) = self.waiting.take().unzip();
        if reported.as_ref() != Some(&reason) {
            _ = host.events.push(Event::Waiting { conversation: self.id, reason: reason.clone() });
        }
        if reason == Wait::Approval {
            host.jobs.schedule(Task::Core(Job::Account), APPROVAL_INTERVAL);
        }
        let since = since.unwrap_or_else(Instant::now);
        if self.device.0.wait_max.is_none_or(|max| since.elapsed() < max) {
            self.waiting = Some((reason, since));
            return sleep(WAIT_INTERVAL).await;
        }
        while !self.queue.is_empty() {
            let message = reason.to_string();
            self.fail_first(SendError::Refused { code: ErrorCode::Forbidden, message });
        }
    }

    async fn send(&mut self, Batch { payloads, unreachable, .. }: Batch) {
        self.waiting = None;
        let mut drafts = Vec::new();
        for (payload, unsent) in payloads.iter().zip(&self.queue) {
            match convert::<MessageContent>(payload).into_draft(unsent.client_msg_id.clone()) {
                Ok(draft) => drafts.push(draft),
                Err((code, message)) if drafts.is_empty() => {
                    return self.conclude(vec![Err(SendError::Refused { code, message })]).await;
                }
                // It fails when it is at the front of the queue.
                Err(_) => break,
            }
        }
        if !unreachable.is_empty() {
            let event = Event::Unreachable { conversation: self.id, users: unreachable };
            _ = self.device.0.host.events.push(event);
        }
        self.transmit(drafts).await;
    }

    async fn transmit(&mut self, mut drafts: Vec<Draft>) {
        let is_paced = self.interrupted_at.is_some_and(|at| at.elapsed() < PACING);
        let mut outcomes = Vec::new();
        while is_paced && outcomes.is_empty() && !drafts.is_empty() {
            outcomes = self.device.0.connection.send(self.id, vec![drafts.remove(0)]).await;
            if outcomes.iter().all(Result::is_ok) {
                self.conclude(std::mem::take(&mut outcomes)).await;
            }
        }
        // After a refusal, the rest needs an outcome too, so that all are encrypted again together.
        outcomes.extend(self.device.0.connection.send(self.id, drafts).await);
        self.conclude(outcomes).await;
    }

    /// Applies the outcomes of the messages at the front of the queue.
    async fn conclude(&mut self, outcomes: Vec<Result<Ack, SendError>>) {
        let was_retried = outcomes.len() == 1;
        let flight: Vec<_> = self.queue.drain(..outcomes.len()).collect();
        let mut again = VecDeque::new();
        for (unsent, outcome) in flight.into_iter().zip(outcomes) {
            let Err(SendError::Refused { code, .. }) = outcome else {
                self.refusals = 0;
                (unsent.finish)(outcome);
                continue;
            };
            let is_in_doubt = should_retry(code, &[]);
            let repeats =
                if is_in_doubt { !was_retried } else { self.discard(&unsent, code).await };
            if repeats {
                again.push_back(Unsent { is_in_doubt, ..unsent });
            } else {
                (unsent.finish)(outcome);
            }
        }
        if again.iter().any(|unsent| unsent.is_in_doubt) {
            self.interrupted_at = Some(Instant::now());
        } else if !again.is_empty() {
            sleep((BACKOFF_MIN * ((1 << self.refusals.min(8)) - 1)).min(BACKOFF_MAX)).await;
            self.refusals += 1;
        }
        again.append(&mut self.queue);
        self.queue = again;
    }

    /// Discards a rejected ciphertext. Returns whether to encrypt the message again.
    async fn discard(&self, unsent: &Unsent, code: ErrorCode) -> bool {
        let messages = std::slice::from_ref(&unsent.message.client_msg_id);
        self.device.0.core.rejected(&self.id.to_string(), messages, code.as_str()).await == Ok(true)
    }
}

fn refusal(error: &DeviceError) -> SendError {
    SendError::Refused { code: error.code(), message: error.detail() }
}
