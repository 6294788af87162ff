//! A client that sends messages with the SDK. It keeps unacknowledged sends across its own restarts
//! and resends them unchanged. It sometimes resends an acknowledged message, like a client that
//! lost the ack.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use client::{Ack, Client, Event, Events, SendError};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::{Instant, sleep, sleep_until};
use wire::client::MessageContent;
use wire::client::event::PresenceState;
use wire::client::request::PresenceChoice;
use wire::{ClientMsgId, ConversationId, ConversationKind};

use super::population::SimUser;
use super::{Phase, SimConversation, Workload, marker};
use crate::scenario::Load;

/// Maximum number of unacknowledged messages per writer.
const UNACKED_MAX: usize = 30;

pub struct Writer {
    workload: Workload,
    sim_user: SimUser,
    conversations: Vec<SimConversation>,
    rate: SendRate,
    rng: SmallRng,
    rotation: Arc<AtomicUsize>,
    sent_count: u64,
    /// Unacknowledged messages in send order.
    unacked: VecDeque<OutgoingMessage>,
    /// Acknowledged messages, each with the time at which to resend it.
    resends: VecDeque<(Instant, OutgoingMessage)>,
    seen: BTreeMap<ConversationId, u64>,
    presence: PresenceSchedule,
}

/// A user's chosen presence, which changes at random intervals. It uses a separate generator, so
/// that it does not affect the messages that a seed sends.
struct PresenceSchedule {
    rng: SmallRng,
    current: PresenceChoice,
    /// Time of the next change, or `None` if it is due immediately.
    next: Option<Instant>,
}

impl PresenceSchedule {
    fn new(seed: u64) -> Self {
        Self { rng: SmallRng::seed_from_u64(!seed), current: PresenceChoice::Online, next: None }
    }

    fn change(&mut self) {
        let presence = [
            PresenceChoice::Online,
            PresenceChoice::Away,
            PresenceChoice::Dnd,
            PresenceChoice::Invisible,
        ];
        self.current =
            *presence.choose(&mut self.rng).expect("the list of presence choices is not empty");
        let duration = Duration::from_millis(self.rng.random_range(500..6_000));
        self.next = Some(Instant::now() + duration);
    }

    fn visible_state(&self) -> PresenceState {
        match self.current {
            PresenceChoice::Online => PresenceState::Online,
            PresenceChoice::Away => PresenceState::Away,
            PresenceChoice::Dnd => PresenceState::Dnd,
            PresenceChoice::Invisible => PresenceState::Offline,
        }
    }
}

/// The rate and size of a writer's messages.
#[derive(Clone, Copy, Debug)]
pub struct SendRate {
    /// Messages per second.
    pub messages_per_s: f64,
    /// Fraction of messages that are resent after their ack.
    pub resend: f64,
    /// Approximate size of a message body in bytes.
    pub body_bytes: u16,
}

impl SendRate {
    /// Returns the share of `load` for one of `clients` writers, who is in `region`. A busy region
    /// sends enough for its conversations to move within seconds.
    #[must_use]
    pub fn per_writer(load: &Load, clients: usize, region: wire::RegionId) -> Self {
        let factor = match load.busy_region {
            0 => 1.0,
            busy if busy == region.0 => 6.0,
            _ => 0.2,
        };
        let messages_per_s = factor * load.messages_per_s / clients.max(1) as f64;
        Self { messages_per_s, resend: load.resend, body_bytes: load.body_bytes }
    }
}

#[derive(Clone)]
struct OutgoingMessage {
    conversation: ConversationId,
    id: ClientMsgId,
    body: String,
}

type PendingAck = Pin<Box<dyn Future<Output = (OutgoingMessage, Result<Ack, SendError>)> + Send>>;

/// The reason that a connection ended.
enum ConnectionEnd {
    Flapped,
    Done,
}

impl Writer {
    /// Creates a writer for the conversations in which the user is a member.
    #[must_use]
    pub fn new(
        workload: Workload,
        sim_user: SimUser,
        conversations: &[SimConversation],
        rate: SendRate,
        seed: u64,
    ) -> Self {
        let conversations: Vec<SimConversation> = conversations
            .iter()
            .filter(|conversation| conversation.members.contains(&sim_user.user))
            .cloned()
            .collect();
        for conversation in &conversations {
            workload.ledger.require_all_messages(sim_user.user.as_str(), conversation.id);
        }
        let seen = conversations.iter().map(|conversation| (conversation.id, 0)).collect();
        let (rng, presence) = (SmallRng::seed_from_u64(seed), PresenceSchedule::new(seed));
        Self {
            workload,
            sim_user,
            conversations,
            rate,
            rng,
            rotation: Arc::default(),
            sent_count: 0,
            unacked: VecDeque::new(),
            resends: VecDeque::new(),
            seen,
            presence,
        }
    }

    /// Sends messages until the run ends.
    pub async fn run(mut self) {
        loop {
            let options = self.workload.options(
                &self.sim_user.tenant,
                &self.sim_user.user,
                &self.rotation,
                self.rng.random(),
            );
            let (client, events) = Client::connect(options);
            let end = self.run_connection(&client, events).await;
            client.close().await;
            match end {
                ConnectionEnd::Done => return,
                ConnectionEnd::Flapped => {
                    self.rotation.fetch_add(1, Ordering::Relaxed);
                    let offline_for = Duration::from_millis(self.rng.random_range(50..1_500));
                    sleep(offline_for).await;
                }
            }
        }
    }

    async fn run_connection(&mut self, client: &Client, mut events: Events) -> ConnectionEnd {
        for (conversation, seen) in &self.seen {
            // This cannot fail, because the client is new and stays open until this function
            // returns.
            let _ = client.follow(*conversation, *seen);
            // Send a stale receipt, like a device that still shows an old page.
            client.read(*conversation, seen / 2);
        }
        self.publish_presence(client);
        let mut pending_acks = FuturesUnordered::new();
        for outgoing in self.unacked.clone() {
            pending_acks.extend(enqueue(client, outgoing));
        }
        let mut phase = self.workload.phase.clone();
        let mut flap = self.workload.flap.clone();
        let mut next = Instant::now() + self.send_interval();
        let mut disconnect_at = self.next_disconnect(*flap.borrow_and_update());
        loop {
            let is_loading = *phase.borrow_and_update() == Phase::Load;
            let resend_at = self.resends.front().map(|(at, _)| *at);
            tokio::select! {
                event = events.next() => match event {
                    Some(event) => self.on_event(event, client),
                    None => return ConnectionEnd::Done,
                },
                Some((outgoing, result)) = pending_acks.next() => self.handle_result(outgoing, result),
                () = sleep_until(next), if is_loading => {
                    next = Instant::now() + self.send_interval();
                    if self.unacked.len() < UNACKED_MAX {
                        pending_acks.extend(self.send_next(client));
                    }
                }
                () = sleep_until(resend_at.unwrap_or(next)), if resend_at.is_some() => {
                    let outgoing = self.resends.pop_front().map(|(_, outgoing)| outgoing);
                    pending_acks.extend(outgoing.and_then(|outgoing| enqueue(client, outgoing)));
                }
                () = sleep_until(self.presence.next.unwrap_or_else(Instant::now)), if is_loading => {
                    self.presence.change();
                    self.publish_presence(client);
                }
                () = sleep_until(disconnect_at.unwrap_or(next)), if disconnect_at.is_some() => return ConnectionEnd::Flapped,
                changed = flap.changed() => {
                    if changed.is_err() { return ConnectionEnd::Done; }
                    disconnect_at = self.next_disconnect(*flap.borrow_and_update());
                }
                changed = phase.changed() => if changed.is_err() { return ConnectionEnd::Done; },
            }
        }
    }

    fn publish_presence(&self, client: &Client) {
        client.set_presence(self.presence.current);
        let Self { workload, sim_user, .. } = self;
        workload.ledger.record_presence(
            sim_user.user.as_str(),
            self.presence.visible_state(),
            workload.now_ms(),
        );
    }

    fn next_disconnect(&mut self, every_ms: Option<u64>) -> Option<Instant> {
        let every_ms = every_ms?.max(2);
        Some(
            Instant::now()
                + Duration::from_millis(self.rng.random_range(every_ms / 2..every_ms * 3 / 2)),
        )
    }

    /// Returns the delay until the next send, which is exponentially distributed at the writer's
    /// rate.
    fn send_interval(&mut self) -> Duration {
        let uniform: f64 = self.rng.random_range(0.001..1.0);
        let seconds = -uniform.ln() / self.rate.messages_per_s.max(0.001);
        Duration::from_secs_f64(seconds.min(3_600.0))
    }

    fn send_next(&mut self, client: &Client) -> Option<PendingAck> {
        let conversation = self.conversations.choose(&mut self.rng)?.id;
        self.sent_count += 1;
        let marker = marker(&self.workload.world, &self.sim_user.tenant);
        let mut body = format!("{marker} {} says {}", self.sim_user.user, self.sent_count);
        let padding = usize::from(self.rate.body_bytes).saturating_sub(body.len());
        body.extend(std::iter::repeat_n('.', padding));
        let outgoing = OutgoingMessage { conversation, id: client.new_message_id(), body };
        let pending = enqueue(client, outgoing.clone())?;
        let Self { workload, sim_user, .. } = self;
        let lane = lane(&outgoing.conversation, sim_user);
        workload.ledger.record_send(
            (lane, sim_user.region),
            outgoing.conversation,
            &sim_user.user,
            &outgoing.id,
            &outgoing.body,
            workload.now_ms(),
        );
        self.unacked.push_back(outgoing);
        Some(pending)
    }

    fn handle_result(&mut self, outgoing: OutgoingMessage, result: Result<Ack, SendError>) {
        let Self { workload, sim_user, .. } = self;
        match result {
            Ok(ack) => {
                workload.ledger.record_ack(
                    outgoing.conversation,
                    &sim_user.user,
                    &outgoing.id,
                    &ack,
                    workload.now_ms(),
                );
                if outgoing.conversation.kind == ConversationKind::Group {
                    workload.ledger.record_consent(sim_user.user.as_str());
                }
                let is_first_ack = self.unacked.iter().any(|unacked| unacked.id == outgoing.id);
                self.unacked.retain(|unacked| unacked.id != outgoing.id);
                if is_first_ack && self.rng.random::<f64>() < self.rate.resend {
                    let resend_at =
                        Instant::now() + Duration::from_millis(self.rng.random_range(200..9_000));
                    let index = self.resends.partition_point(|(index, _)| *index <= resend_at);
                    self.resends.insert(index, (resend_at, outgoing));
                }
            }
            Err(SendError::Refused { code, message }) => {
                let reason = format!("{code}: {message}");
                workload.ledger.record_rejection(
                    outgoing.conversation,
                    &sim_user.user,
                    &outgoing.id,
                    &reason,
                    workload.now_ms(),
                );
                self.unacked.retain(|unacked| unacked.id != outgoing.id);
            }
            // The client closed before the ack arrived. The next client resends the message.
            Err(SendError::Full | SendError::Closed(_)) => {}
        }
    }

    fn on_event(&mut self, event: Event, client: &Client) {
        let Self { workload, sim_user, .. } = self;
        match event {
            Event::Message { conversation, message } => {
                if let Some(seen) = self.seen.get_mut(&conversation) {
                    *seen = message.seq.max(*seen);
                    client.read(conversation, message.seq);
                    workload.ledger.record_delivery(
                        sim_user.user.as_str(),
                        conversation,
                        &message,
                        workload.now_ms(),
                    );
                }
            }
            Event::Disconnected { why: reason } => {
                workload.ledger.record_disconnect(sim_user.user.as_str(), sim_user.region, &reason)
            }
            Event::Closed { why: reason } => {
                workload.ledger.record_violation(
                    "shut-out",
                    workload.now_ms(),
                    format!("{}: {reason}", sim_user.user),
                );
            }
            _ => {}
        }
    }
}

/// Returns the checker's lane ID for a sender in a conversation. Sends in one lane are ordered.
fn lane(conversation: &ConversationId, sim_user: &SimUser) -> u64 {
    xxhash_rust::xxh3::xxh3_64(format!("{conversation} {}", sim_user.user).as_bytes())
}

/// Queues a message in the client. Returns `None` without sending if the outbox is full or the
/// client is closed.
fn enqueue(client: &Client, outgoing: OutgoingMessage) -> Option<PendingAck> {
    let payload = MessageContent::text(outgoing.body.clone());
    let pending = client.try_queue(outgoing.conversation, outgoing.id.clone(), payload).ok()?;
    Some(Box::pin(async move { (outgoing, pending.await) }))
}
