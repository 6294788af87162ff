//! The [`Client`] handle, which is the SDK's main entry point.

mod connection;
mod stream;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng as _, RngCore as _, SeedableRng as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use wire::client::MessageContent;
use wire::client::event::ReceiptKind;
use wire::client::request::PresenceChoice;
use wire::{ClientMsgId, ConversationId, ErrorCode, UserId};

use self::connection::DeviceConnection;
pub use self::stream::Events;
use crate::e2ee::{Device, Parts};
use crate::events::Queue;
use crate::nearest::Nearest;
use crate::presence::Presences;
use crate::service::{Draft, Follows, Inputs, Receipts, Service, Typing};
use crate::state::State;
use crate::{Ack, Http, Options, SendError};

/// A client for one user on one device. Cheap to clone. The connection closes when the last clone
/// and the [`Events`] are dropped, or on [`Client::close`].
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
    http: Http,
    device: Option<Device>,
}

#[derive(Debug)]
struct Shared {
    drafts: mpsc::Sender<Draft>,
    follows: Arc<Follows>,
    typing: Arc<Typing>,
    receipts: Arc<Receipts>,
    presences: Arc<Presences>,
    state: watch::Receiver<State>,
    permits: Arc<Semaphore>,
    cancel: CancellationToken,
    rng: Mutex<SmallRng>,
    done: CancellationToken,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

impl Client {
    /// Starts a client. It connects in the background and keeps retrying until it is closed or
    /// permanently rejected. Messages can be sent immediately.
    #[must_use]
    pub fn connect(mut options: Options) -> (Self, Events) {
        let mut rng = rng(options.seed);
        let queue = Queue::new(options.event_messages);
        let nearest = options.discovery.then(|| Arc::new(Nearest::new(&options, rng.random())));
        if let Some(nearest) = &nearest {
            options.endpoints = nearest.clone();
        }
        let (state_tx, state) = watch::channel(State::Connecting);
        let http = Http::new(&options).following(state.clone());
        // This channel never fills up, because every message in it holds an outbox permit.
        let (drafts, drafts_rx) = mpsc::channel(options.outbox_messages.max(1));
        // The senders of encrypted messages wait while this one is full.
        let (flights, flights_rx) = mpsc::channel(1);
        let follows = Arc::new(Follows::default());
        let cancel = CancellationToken::new();
        let done = CancellationToken::new();
        let permits = Arc::new(Semaphore::new(options.outbox_messages.max(1)));
        let service_rng = SmallRng::seed_from_u64(rng.next_u64());
        let typing = Arc::new(Typing::default());
        let receipts = Arc::new(Receipts::default());
        let presences = Arc::new(Presences::default());
        let inputs = Inputs {
            drafts: drafts_rx,
            flights: flights_rx,
            follows: follows.clone(),
            typing: typing.clone(),
            receipts: receipts.clone(),
            presences: presences.clone(),
            cancel: cancel.clone(),
        };
        let device = options.keys.clone().map(|keys| {
            options.device = Some(keys.device().clone());
            Device::start(Parts {
                keys,
                http: http.clone(),
                events: queue.clone(),
                connection: Box::new(DeviceConnection { flights, receipts: receipts.clone() }),
                wait_max: options.wait_max,
                cancel: done.clone(),
            })
        });
        let service = Service::new(
            options,
            http.clone(),
            nearest,
            queue.clone(),
            inputs,
            state_tx,
            service_rng,
        );
        let guard = done.clone().drop_guard();
        // `cancel` stops the task, and `done` signals its exit to `close`.
        tokio::spawn(async move {
            let _guard = guard;
            Box::pin(service.run()).await;
        });
        let shared = Arc::new(Shared {
            drafts,
            follows,
            typing,
            receipts,
            presences,
            state,
            permits,
            cancel,
            rng: Mutex::new(rng),
            done,
        });
        let http = http.with_encryption(device.clone().map(|device| Arc::new(device) as _));
        let events = Events::new(queue, device.is_some(), shared.clone());
        (Self { shared, http, device }, events)
    }

    /// Sends a text message and waits until it is durable. If the outbox is full, first waits for
    /// room.
    ///
    /// # Errors
    /// See [`SendError`]. Lost connections and retryable rejections only delay the result.
    ///
    /// # Cancel safety
    /// If the future is dropped while waiting for room, nothing is sent. If it is dropped later,
    /// the message stays in the outbox and is still sent.
    pub async fn send(
        &self,
        conversation: ConversationId,
        body: impl Into<String>,
    ) -> Result<Ack, SendError> {
        let payload = MessageContent::text(body);
        self.queue(conversation, self.new_message_id(), payload).await?.await
    }

    /// Appends a message to its conversation's queue in the outbox and returns a future for the
    /// acknowledgement. If the outbox is full, first waits for room.
    ///
    /// # Errors
    /// Fails if the message exceeds a limit or the client has stopped.
    ///
    /// # Cancel safety
    /// If the future is dropped before it completes, nothing is sent.
    pub async fn queue(
        &self,
        conversation: ConversationId,
        client_msg_id: ClientMsgId,
        payload: MessageContent,
    ) -> Result<Pending, SendError> {
        let permit = self.shared.permits.clone().acquire_owned().await;
        let permit = permit.map_err(|_| SendError::Closed("closed".into()))?;
        self.enqueue(conversation, client_msg_id, payload, permit)
    }

    /// Like [`Client::queue`], but does not wait for room.
    ///
    /// # Errors
    /// The errors of [`Client::queue`], and [`SendError::Full`].
    pub fn try_queue(
        &self,
        conversation: ConversationId,
        client_msg_id: ClientMsgId,
        payload: MessageContent,
    ) -> Result<Pending, SendError> {
        let permit =
            self.shared.permits.clone().try_acquire_owned().map_err(|_| SendError::Full)?;
        self.enqueue(conversation, client_msg_id, payload, permit)
    }

    fn enqueue(
        &self,
        conversation: ConversationId,
        client_msg_id: ClientMsgId,
        payload: MessageContent,
        permit: OwnedSemaphorePermit,
    ) -> Result<Pending, SendError> {
        let device = self.device.as_ref().filter(|_| conversation.is_encrypted());
        if conversation.is_encrypted() && device.is_none() && payload.ciphertext.is_none() {
            let message = crate::http::NO_KEYS.to_owned();
            return Err(SendError::Refused { code: ErrorCode::BadRequest, message });
        }
        let to_encrypt = device.map(|device| (device, client_msg_id.clone(), payload.clone()));
        let draft = payload
            .into_draft(client_msg_id)
            .map_err(|(code, message)| SendError::Refused { code, message })?;
        let (reply, reply_rx) = oneshot::channel();
        if let Some((device, client_msg_id, payload)) = to_encrypt {
            let finish = Box::new(move |outcome| {
                drop(permit);
                _ = reply.send(outcome);
            });
            device.enqueue(conversation, client_msg_id, payload, finish)?;
            return Ok(Pending(reply_rx));
        }
        let draft = Draft { conversation, draft: Box::new(draft), permit: Some(permit), reply };
        match self.shared.drafts.try_send(draft) {
            Ok(()) => Ok(Pending(reply_rx)),
            Err(mpsc::error::TrySendError::Full(_)) => Err(SendError::Full),
            Err(mpsc::error::TrySendError::Closed(_)) => {
                Err(SendError::Closed(self.close_reason()))
            }
        }
    }

    /// Delivers this conversation's messages with a `seq` greater than `after`, both existing and
    /// future ones. Without this call, delivery starts at [`Options::position`]. Messages that
    /// were already delivered are not repeated.
    ///
    /// # Errors
    /// Fails if the client has stopped.
    pub fn follow(&self, conversation: ConversationId, after: u64) -> Result<(), SendError> {
        if self.shared.drafts.is_closed() {
            return Err(SendError::Closed(self.close_reason()));
        }
        self.shared.follows.add(conversation, after);
        Ok(())
    }

    /// Notifies the other members that the user started or stopped typing. Call it every few
    /// seconds while the user types; the edge filters out redundant notifications. Delivery is best
    /// effort.
    pub fn typing(&self, conversation: ConversationId, active: bool) {
        self.shared.typing.set(conversation, active);
    }

    /// Marks all messages up to `seq` as read. The receipt is stored and is visible to other
    /// members and to the user's other devices. Cheap to call: only the highest receipt is sent, at
    /// most once per second. In an encrypted conversation, only an approved device sends receipts.
    pub fn read(&self, conversation: ConversationId, seq: u64) {
        self.acknowledge(conversation, ReceiptKind::Read, seq);
    }

    /// Marks all messages up to `seq` as delivered to this device. Not needed for messages marked
    /// as [read](Client::read).
    pub fn delivered(&self, conversation: ConversationId, seq: u64) {
        self.acknowledge(conversation, ReceiptKind::Delivered, seq);
    }

    fn acknowledge(&self, conversation: ConversationId, kind: ReceiptKind, seq: u64) {
        if !conversation.is_encrypted() {
            self.shared.receipts.record(conversation, kind, seq);
        } else if let Some(device) = &self.device {
            device.acknowledge(conversation, kind, seq);
        }
    }

    /// Sets the presence that this device reports for the user. The default is `Online`. The choice
    /// persists across sessions until it is set again.
    pub fn set_presence(&self, choice: PresenceChoice) {
        self.shared.presences.set(choice);
    }

    /// Subscribes to the presence of these users. [`Event::Presence`](crate::Event::Presence) is
    /// delivered once for each user and then on every change. At most 1,000 users can be watched in
    /// total.
    pub fn watch_presence(&self, users: impl IntoIterator<Item = UserId>) {
        self.shared.presences.watch(users);
    }

    /// Cancels subscriptions made with [`Client::watch_presence`].
    pub fn unwatch_presence(&self, users: impl IntoIterator<Item = UserId>) {
        self.shared.presences.unwatch(users);
    }

    fn close_reason(&self) -> String {
        match self.state() {
            State::Closed { why } => why,
            _ => "closed".into(),
        }
    }

    /// Generates a random message id of 32 hexadecimal digits.
    #[must_use]
    pub fn new_message_id(&self) -> ClientMsgId {
        let mut bytes = [0; 16];
        self.shared.rng.lock().fill_bytes(&mut bytes);
        let text = uuid::Builder::from_random_bytes(bytes).into_uuid().simple().to_string();
        ClientMsgId::new(text).expect("32 hexadecimal digits are a valid id")
    }

    /// Returns the current connection state.
    #[must_use]
    pub fn state(&self) -> State {
        self.shared.state.borrow().clone()
    }

    /// Waits until a session is established.
    ///
    /// # Errors
    /// Fails if the client has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn ready(&self) -> Result<(), SendError> {
        let mut state = self.shared.state.clone();
        let reached = state
            .wait_for(|state| matches!(state, State::Connected { .. } | State::Closed { .. }))
            .await;
        match reached.map(|state| state.clone()) {
            Ok(State::Connected { .. }) => Ok(()),
            _ => Err(SendError::Closed(self.close_reason())),
        }
    }

    /// Returns the HTTP client for groups, members, history and the inbox. It uses this client's
    /// edges and tokens.
    #[must_use]
    pub fn http(&self) -> &Http {
        &self.http
    }

    /// Returns the operations for encrypted conversations, if [`Options::keys`] was set.
    #[must_use]
    pub fn device(&self) -> Option<&Device> {
        self.device.as_ref()
    }

    /// Stops the client within a second, closing any open session gracefully. Unacknowledged
    /// messages fail with [`SendError::Closed`].
    pub async fn close(&self) {
        self.shared.cancel.cancel();
        self.shared.done.cancelled().await;
    }
}

/// A future that resolves to the acknowledgement of a queued message. Dropping it does not cancel
/// the message.
#[derive(Debug)]
pub struct Pending(oneshot::Receiver<Result<Ack, SendError>>);

impl Future for Pending {
    type Output = Result<Ack, SendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0)
            .poll(context)
            .map(|result| result.unwrap_or_else(|_| Err(SendError::Closed("closed".into()))))
    }
}

fn rng(seed: Option<u64>) -> SmallRng {
    let seed = seed.unwrap_or_else(|| {
        // Without entropy, two clients could generate the same message ids, so panic instead.
        getrandom::u64().expect("the operating system provides random numbers")
    });
    SmallRng::seed_from_u64(seed)
}
