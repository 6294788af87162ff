//! A client that shares no code with the SDK and exchanges raw frames over a WebSocket. It
//! therefore detects errors of an *edge* that the SDK would mask. When it reconnects, it resumes
//! with the previous session's ticket. After the first `resume` or `sync` of a session, each
//! conversation's messages must arrive in order, without gaps or duplicates.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures_util::{SinkExt as _, StreamExt as _};
use net::{Net as _, Stream};
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::http::header::AUTHORIZATION;
use tokio_tungstenite::{WebSocketStream, client_async};
use wire::client::event::{Envelope, Hello, MessagePayload, PresencePayload, SyncDonePayload};
use wire::{ConversationId, ConversationKind, Durability};

use super::population::SimUser;
use super::{SimConversation, Workload, device};
use crate::net::SimNet;

/// Timeout for the TCP connection, the WebSocket upgrade and the `hello` together.
const DIAL_TIMEOUT: Duration = Duration::from_secs(4);
/// Interval between pings. The watcher disconnects from an edge that is silent for three intervals.
const PING_INTERVAL: Duration = Duration::from_secs(3);
/// Number of messages in each history page that the watcher reads.
const PAGE_SIZE: u16 = 5;

pub struct Watcher {
    workload: Workload,
    sim_user: SimUser,
    name: String,
    /// Whether this is a guest, who may see only some messages. The verdict checks which ones it
    /// received.
    is_guest: bool,
    rng: SmallRng,
    /// The epochs of the received messages of each conversation, starting at seq 1.
    seen: BTreeMap<ConversationId, Vec<u64>>,
    /// The users whose presence this watcher subscribes to.
    users: Vec<String>,
    /// The resume ticket of the last session.
    ticket: Option<String>,
}

type Socket = WebSocketStream<Stream>;

impl Watcher {
    /// Creates a watcher that must receive every message of the user's conversations.
    #[must_use]
    pub fn new(
        workload: Workload,
        sim_user: SimUser,
        conversations: &[SimConversation],
        users: Vec<String>,
        seed: u64,
    ) -> Self {
        let conversations = conversations
            .iter()
            .filter(|conversation| conversation.members.contains(&sim_user.user));
        let seen: BTreeMap<_, _> =
            conversations.map(|conversation| (conversation.id, Vec::new())).collect();
        let name = sim_user.user.to_string();
        for conversation in seen.keys() {
            workload.ledger.require_all_messages(&name, *conversation);
        }
        if !seen.keys().any(|conversation| conversation.kind == ConversationKind::Group) {
            workload.ledger.hide_presence_from(&name);
        }
        let rng = SmallRng::seed_from_u64(seed);
        Self { workload, sim_user, name, is_guest: false, rng, seen, users, ticket: None }
    }

    /// Creates a watcher for a guest, which only records the messages that it receives.
    #[must_use]
    pub fn guest(workload: Workload, sim_user: SimUser, seed: u64) -> Self {
        let name = sim_user.user.to_string();
        Self {
            workload,
            sim_user,
            name,
            is_guest: true,
            rng: SmallRng::seed_from_u64(seed),
            seen: BTreeMap::new(),
            users: Vec::new(),
            ticket: None,
        }
    }

    /// Runs forever, moving to the next edge whenever a session fails.
    pub async fn run(mut self) {
        let mut index = 0;
        loop {
            let edges = self.workload.edges(&self.sim_user.tenant);
            let url = edges.get(index % edges.len().max(1)).cloned().unwrap_or_default();
            let reason = match timeout(DIAL_TIMEOUT, self.dial(&url)).await {
                Ok(Ok((socket, ticket))) => {
                    let Err(reason) = self.watch(&url, socket, ticket).await;
                    self.workload.ledger.record_disconnect(
                        &self.name,
                        self.sim_user.region,
                        &format!("{reason:#}"),
                    );
                    reason
                }
                Ok(Err(reason)) => reason,
                Err(_) => anyhow::anyhow!("no hello within {} s", DIAL_TIMEOUT.as_secs()),
            };
            tracing::debug!(
                who = self.name,
                url,
                reason = format!("{reason:#}"),
                "watcher has no session"
            );
            index += 1;
            sleep(Duration::from_millis(self.rng.random_range(100..900))).await;
        }
    }

    /// Opens a session and returns its socket and resume ticket.
    async fn dial(&self, url: &str) -> anyhow::Result<(Socket, String)> {
        let host: SocketAddr =
            url.trim_start_matches("http://").parse().context("invalid edge address")?;
        let tcp = SimNet.connect(host).await?;
        let mut request = format!("ws://{host}/v1/stream").into_client_request()?;
        let token = self.workload.token(&self.sim_user.tenant, &self.sim_user.user, &device());
        request.headers_mut().insert(AUTHORIZATION, format!("Bearer {token}").parse()?);
        let (mut socket, _) = client_async(request, tcp).await?;
        let hello = read_frame(&mut socket).await?;
        if hello.kind != "hello" {
            bail!("expected hello as the first frame, got {}", hello.kind);
        }
        let Hello { resume, .. } = serde_json::from_value(hello.payload)?;
        Ok((socket, resume))
    }

    async fn watch(
        &mut self,
        url: &str,
        mut socket: Socket,
        ticket: String,
    ) -> anyhow::Result<std::convert::Infallible> {
        let mut session =
            Session { missing: self.seen.keys().copied().collect(), ..Session::default() };
        let last = self.ticket.replace(ticket);
        self.sync(&mut socket, &session, last).await?;
        if !self.users.is_empty() {
            let users = self.users.iter().map(String::as_str);
            self.workload.ledger.record_presence_subscription(&self.name, users);
            let payload = serde_json::json!({ "user_ids": self.users });
            send_frame(&mut socket, "presence.watch", payload).await?;
        }
        let mut last_frame = Instant::now();
        let mut ping = tokio::time::interval(PING_INTERVAL);
        loop {
            tokio::select! {
                frame = read_frame(&mut socket) => {
                    last_frame = Instant::now();
                    self.handle_frame(frame?, &mut session)?;
                }
                _ = ping.tick() => {
                    if last_frame.elapsed() > 3 * PING_INTERVAL {
                        bail!("no frame received for {} s", last_frame.elapsed().as_secs());
                    }
                    send_frame(&mut socket, "ping", serde_json::json!({})).await?;
                    if session.is_answered && !session.missing.is_empty() {
                        // A home region did not respond, so request its conversations again.
                        session.is_answered = false;
                        self.sync(&mut socket, &session, None).await?;
                    }
                    if session.missing.is_empty() {
                        self.check_latest_page(url);
                    }
                }
            }
        }
    }

    /// Reads the newest page of a random conversation from this session's edge, and checks that it
    /// is not older than what the session has received. Skips single-region conversations, whose
    /// messages may have been lost since.
    fn check_latest_page(&mut self, url: &str) {
        let multi_region = self.seen.iter().filter(|(id, seen)| {
            id.shard.durability == Durability::MultiRegion && !seen.is_empty()
        });
        let Some((&id, seen)) = multi_region.choose(&mut self.rng) else { return };
        let seen = seen.len() as u64;
        let http =
            self.workload.http(&self.sim_user.tenant, &self.sim_user.user, self.rng.random());
        let http = http.at(client::fixed(vec![url.to_owned()]));
        let (workload, name) = (self.workload.clone(), self.name.clone());
        tokio::spawn(async move {
            let Ok(page) = http.history(id, None, None, PAGE_SIZE).await else { return };
            let last = page.messages.last().map_or(0, |message| message.seq);
            if last < seen {
                let detail =
                    format!("{name} received seq {seen} of {id}, but a page ends at {last}");
                workload.ledger.record_violation("seen-before", workload.now_ms(), detail);
            }
        });
    }

    /// Requests the missing messages. With a `ticket`, this resumes and replaces that earlier
    /// session.
    async fn sync(
        &self,
        socket: &mut Socket,
        session: &Session,
        ticket: Option<String>,
    ) -> anyhow::Result<()> {
        let missing = self.seen.iter().filter(|(id, _)| session.missing.contains(id));
        // A failover may have lost single-region messages, so read all of them again.
        let after = |id: &ConversationId, seen: &[u64]| match id.shard.durability {
            Durability::Region => 0,
            Durability::MultiRegion => seen.len(),
        };
        let after: BTreeMap<String, usize> =
            missing.map(|(id, seen)| (id.to_string(), after(id, seen))).collect();
        match ticket {
            Some(ticket) => {
                let payload = serde_json::json!({ "ticket": ticket, "after": after });
                send_frame(socket, "resume", payload).await
            }
            None => send_frame(socket, "sync", serde_json::json!({ "after": after })).await,
        }
    }

    fn handle_frame(
        &mut self,
        frame: Envelope<Value>,
        session: &mut Session,
    ) -> anyhow::Result<()> {
        match frame.kind.as_str() {
            "message.new" => {
                let id: ConversationId = frame.conversation_id.unwrap_or_default().parse()?;
                let message: MessagePayload = serde_json::from_value(frame.payload)?;
                self.on_message(id, &message, session);
            }
            "sync.done" => {
                let done: SyncDonePayload = serde_json::from_value(frame.payload)?;
                for (conversation, early) in session.end_sync(&done) {
                    // The sync has already delivered some of these messages.
                    for message in &early {
                        let is_new = self
                            .known_epoch(conversation, message.seq)
                            .is_none_or(|known_epoch| known_epoch < message.epoch);
                        if is_new && message.epoch >= self.last_epoch(conversation) {
                            self.on_message(conversation, message, session);
                        }
                    }
                }
            }
            "presence" => {
                let PresencePayload { user_id, state, .. } = serde_json::from_value(frame.payload)?;
                let now_ms = self.workload.now_ms();
                self.workload.ledger.record_presence_update(&self.name, &user_id, state, now_ms);
            }
            // The next ping interval sends a sync instead.
            "error" if frame.payload["code"] == "resume_invalid" => session.is_answered = true,
            "goaway" => bail!("received a goaway"),
            _ => {}
        }
        Ok(())
    }

    /// Returns the epoch of the message received at `seq`.
    fn known_epoch(&self, conversation: ConversationId, seq: u64) -> Option<u64> {
        let index = usize::try_from(seq.checked_sub(1)?).ok()?;
        self.seen.get(&conversation)?.get(index).copied()
    }

    fn last_epoch(&self, conversation: ConversationId) -> u64 {
        self.seen.get(&conversation).and_then(|seen| seen.last()).copied().unwrap_or(0)
    }

    fn on_message(
        &mut self,
        conversation: ConversationId,
        message: &MessagePayload,
        session: &mut Session,
    ) {
        let now_ms = self.workload.now_ms();
        if self.is_guest {
            return self.workload.ledger.record_guest_delivery(
                &self.sim_user.user,
                conversation,
                message,
                now_ms,
            );
        }
        let known_epoch = self.known_epoch(conversation, message.seq);
        let Some(seen) = self.seen.get_mut(&conversation) else { return };
        let next = seen.len() as u64 + 1;
        let is_missing = session.missing.contains(&conversation);
        let may_fork = conversation.shard.durability == Durability::Region;
        match known_epoch {
            // A newer message has replaced the one lost in a failover, and all that followed it.
            Some(known_epoch) if may_fork && message.epoch > known_epoch => {
                seen.truncate(usize::try_from(message.seq - 1).unwrap_or(usize::MAX));
            }
            Some(_) if is_missing => return,
            None if message.seq == next => {}
            // Live messages may arrive before the sync response, which then repeats them.
            _ if is_missing => {
                return session.early.entry(conversation).or_default().push(message.clone());
            }
            _ => {
                let detail = if message.seq > next { "skipped to" } else { "went back to" };
                let detail = format!(
                    "a session of {} {detail} seq {} in {conversation}, expected {next}",
                    self.name, message.seq
                );
                return self.workload.ledger.record_violation("session-order", now_ms, detail);
            }
        }
        seen.push(message.epoch);
        self.workload.ledger.record_delivery(&self.name, conversation, message, now_ms);
    }
}

#[derive(Default)]
struct Session {
    /// Whether the last sync has received its response.
    is_answered: bool,
    /// Conversations whose sync has not finished. Their live messages may arrive before missing
    /// ones.
    missing: BTreeSet<ConversationId>,
    early: BTreeMap<ConversationId, Vec<MessagePayload>>,
}

impl Session {
    /// Finishes a sync. Returns the messages that arrived early for the synced conversations,
    /// sorted and deduplicated.
    fn end_sync(
        &mut self,
        done: &SyncDonePayload,
    ) -> BTreeMap<ConversationId, Vec<MessagePayload>> {
        self.is_answered = true;
        let mut early = BTreeMap::new();
        for conversation in done.heads.keys() {
            self.missing.remove(conversation);
            let mut messages = self.early.remove(conversation).unwrap_or_default();
            messages.sort_by_key(|message| message.seq);
            messages.dedup_by_key(|message| message.seq);
            early.insert(*conversation, messages);
        }
        early
    }
}

async fn read_frame(socket: &mut Socket) -> anyhow::Result<Envelope<Value>> {
    loop {
        match socket.next().await.context("the connection ended")?? {
            Message::Text(text) => return Ok(serde_json::from_str(&text)?),
            Message::Close(reason) => bail!("closed: {reason:?}"),
            _ => {}
        }
    }
}

async fn send_frame(socket: &mut Socket, kind: &str, payload: Value) -> anyhow::Result<()> {
    let frame = Envelope::new(kind, payload).to_json();
    timeout(DIAL_TIMEOUT, socket.send(Message::text(frame)))
        .await
        .context("timed out writing to the edge")??;
    Ok(())
}
