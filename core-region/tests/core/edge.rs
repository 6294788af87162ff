//! A test edge. Like a real edge, it locates the owner and resends requests unchanged until they
//! get a reply.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mesh::{Mesh, Receiver, Sender};
use tokio::time::Instant;
use topology::World;
use topology::placement::{self, LiveNodes};
use wire::change::Event;
use wire::command::{
    Ack, Actor, Answer, Command, Delivery, Draft, Query, Refusal, UserCommand, View,
};
use wire::stream::{FromOwner, Purpose, StreamEnd, ToOwner};
use wire::{ClientMsgId, ConversationId, Epoch, NodeId, Position, ShardId, TenantId, UserId};

use super::harness::DEADLINE;

/// An edge without sessions.
pub(crate) struct Edge {
    pub(crate) world: Arc<World>,
    pub(crate) mesh: Mesh,
}

/// A stream to the owner of a shard.
pub(crate) struct Stream {
    sender: Sender,
    receiver: Receiver,
    last_rid: u64,
    /// Feed frames that arrived while waiting for replies.
    pub(crate) buffered: VecDeque<FromOwner>,
    pub(crate) ended: Option<StreamEnd>,
    pub(crate) provisional: Vec<(Position, Ack)>,
}

pub(crate) fn user(name: &str) -> UserId {
    UserId::new(name).unwrap()
}

pub(crate) fn actor(tenant: &str, name: &str) -> Actor {
    Actor { tenant: TenantId::new(tenant).unwrap(), user: user(name), device: None }
}

pub(crate) fn send(client_msg_id: &str, body: &str) -> UserCommand {
    UserCommand::Send(Draft::text(ClientMsgId::new(client_msg_id).unwrap(), body))
}

/// Returns the query for the newest page of history.
pub(crate) fn newest(limit: u16) -> Query {
    Query::History { before: None, after: None, limit, notes: true }
}

impl Edge {
    pub(crate) fn new(world: Arc<World>, mesh: Mesh) -> Self {
        Self { world, mesh }
    }

    /// Returns a new group ID in this shard.
    pub(crate) fn group_in(&self, shard: ShardId) -> ConversationId {
        ConversationId { kind: wire::ConversationKind::Group, shard, unique: rand_bytes() }
    }

    /// Opens a stream to the current owner of the shard, retrying until the deadline.
    pub(crate) async fn open(&self, shard: ShardId) -> Stream {
        let started_at = Instant::now();
        let mut hint: Option<NodeId> = None;
        loop {
            assert!(started_at.elapsed() < DEADLINE, "no core serves {shard}");
            let owner = hint.take().or_else(|| {
                let membership = self.mesh.membership();
                let view = membership.borrow();
                let live = LiveNodes::from_view(
                    view.nodes.iter().map(|(node, state)| (node, state.draining)),
                );
                placement::request_target(&self.world, &shard, &live)
            });
            if let Some(owner) = owner
                && let Ok(stream) = Stream::open(&self.mesh, shard, &owner).await
            {
                match stream {
                    Ok(stream) => return stream,
                    Err(StreamEnd::NotOwner { owner }) => hint = owner,
                    Err(StreamEnd::Stopping | StreamEnd::Unknown(_)) => {}
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Sends a command, reconnecting and resending until there is a reply.
    pub(crate) async fn request(
        &self,
        actor: &Actor,
        id: ConversationId,
        command: impl Into<Command>,
    ) -> Result<Answer, Refusal> {
        let command = command.into();
        loop {
            let mut stream = self.open(id.shard).await;
            if let Some(answer) = stream.command(actor, id, command.clone()).await {
                return answer;
            }
        }
    }

    pub(crate) async fn query(
        &self,
        actor: &Actor,
        id: ConversationId,
        query: Query,
    ) -> Result<Answer, Refusal> {
        loop {
            let mut stream = self.open(id.shard).await;
            if let Some(answer) = stream.query(Some(actor), id, query.clone()).await {
                return answer;
            }
        }
    }

    /// Creates a group with these members in addition to its creator.
    pub(crate) async fn create(&self, actor: &Actor, id: ConversationId, members: &[&str]) -> View {
        let members = members.iter().map(|name| user(name)).collect();
        let command = UserCommand::create_group("g", members);
        match self.request(actor, id, command).await.unwrap() {
            Answer::View { view, .. } => *view,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) async fn send(
        &self,
        actor: &Actor,
        id: ConversationId,
        client_msg_id: &str,
        body: &str,
    ) -> Ack {
        ack(self.request(actor, id, send(client_msg_id, body)).await)
    }

    /// Returns the seq and `client_msg_id` of each message on the newest page.
    pub(crate) async fn history(&self, actor: &Actor, id: ConversationId) -> Vec<(u64, String)> {
        match self.query(actor, id, newest(200)).await.unwrap() {
            Answer::History { messages, .. } => {
                messages.iter().map(|change| seq_and_id(change)).collect()
            }
            other => panic!("{other:?}"),
        }
    }
}

pub(crate) fn seq_and_id(change: &wire::change::Change) -> (u64, String) {
    match &change.event {
        Event::Message(message) => (message.seq, message.draft.client_msg_id.to_string()),
        other => panic!("{other:?}"),
    }
}

pub(crate) fn ack(answer: Result<Answer, Refusal>) -> Ack {
    match answer {
        Ok(Answer::Ack(ack)) => ack,
        other => panic!("{other:?}"),
    }
}

impl Stream {
    pub(crate) fn new(channel: mesh::Channel) -> Self {
        let (sender, receiver) = channel.split();
        Self {
            sender,
            receiver,
            last_rid: 0,
            buffered: VecDeque::new(),
            ended: None,
            provisional: Vec::new(),
        }
    }

    /// Opens a stream to this node. Returns an error if the node closes it immediately.
    pub(crate) async fn open(
        mesh: &Mesh,
        shard: ShardId,
        owner: &NodeId,
    ) -> Result<Result<Self, StreamEnd>, ()> {
        let opened =
            tokio::time::timeout(Duration::from_secs(1), mesh.open(owner, Purpose::Shard(shard)));
        let channel = opened.await.map_err(drop)?.map_err(drop)?;
        let mut stream = Self::new(channel);
        // Any reply to this query shows that the node serves the shard.
        let unique = [0; 16];
        let probe_id = ConversationId { kind: wire::ConversationKind::Group, shard, unique };
        if stream.query(None, probe_id, Query::View { members_after: None }).await.is_some() {
            return Ok(Ok(stream));
        }
        Ok(Err(stream.ended.unwrap_or(StreamEnd::Stopping)))
    }

    pub(crate) async fn send_raw(&mut self, bytes: Bytes) {
        // If the stream is broken, the next receive reports it.
        let _ = self.sender.send(bytes).await;
    }

    /// Sends a command without waiting for the reply.
    pub(crate) async fn start(
        &mut self,
        actor: &Actor,
        conversation: ConversationId,
        command: impl Into<Command>,
    ) -> u64 {
        self.last_rid += 1;
        let rid = self.last_rid;
        let command = command.into();
        let frame =
            ToOwner::Command { rid, actor: actor.clone(), conversation, command, trace: None };
        let _ = self.sender.feed(frame.to_bytes()).await;
        rid
    }

    pub(crate) async fn flush(&mut self) {
        let _ = self.sender.flush().await;
    }

    /// Sends a command and waits for the reply. Returns `None` if the stream ends first.
    pub(crate) async fn command(
        &mut self,
        actor: &Actor,
        conversation: ConversationId,
        command: impl Into<Command>,
    ) -> Option<Result<Answer, Refusal>> {
        let rid = self.start(actor, conversation, command).await;
        self.flush().await;
        self.recv_reply(rid).await
    }

    pub(crate) async fn query(
        &mut self,
        actor: Option<&Actor>,
        conversation: ConversationId,
        query: Query,
    ) -> Option<Result<Answer, Refusal>> {
        self.last_rid += 1;
        let rid = self.last_rid;
        self.send_raw(
            ToOwner::Query { rid, actor: actor.cloned(), conversation, query }.to_bytes(),
        )
        .await;
        self.recv_reply(rid).await
    }

    pub(crate) async fn watch(
        &mut self,
        conversation: ConversationId,
        after_ver: Option<u64>,
        users: &[&str],
    ) -> Option<Result<Answer, Refusal>> {
        self.last_rid += 1;
        let rid = self.last_rid;
        let users = users.iter().map(|name| user(name)).collect();
        self.send_raw(
            ToOwner::Watch {
                rid,
                conversation,
                after_ver,
                users,
                after_epoch: None,
                relayed: false,
            }
            .to_bytes(),
        )
        .await;
        self.recv_reply(rid).await
    }

    /// Starts a watch after the change with this version and epoch.
    pub(crate) async fn watch_after(&mut self, conversation: ConversationId, ver: u64, epoch: u64) {
        self.last_rid += 1;
        let (rid, after_epoch) = (self.last_rid, Some(Epoch(epoch)));
        let frame = ToOwner::Watch {
            rid,
            conversation,
            after_ver: Some(ver),
            users: vec![],
            after_epoch,
            relayed: false,
        };
        self.send_raw(frame.to_bytes()).await;
        self.recv_reply(rid).await.unwrap().unwrap();
    }

    /// Starts a watch after `after_ver`, without waiting for the reply.
    pub(crate) async fn watch_again(&mut self, conversation: ConversationId, after_ver: u64) {
        self.last_rid += 1;
        let frame = ToOwner::Watch {
            rid: self.last_rid,
            conversation,
            after_ver: Some(after_ver),
            users: vec![],
            after_epoch: None,
            relayed: false,
        };
        self.send_raw(frame.to_bytes()).await;
    }

    pub(crate) async fn recv_reply(&mut self, rid: u64) -> Option<Result<Answer, Refusal>> {
        loop {
            match self.next().await? {
                FromOwner::Reply { rid: reply_rid, result } if reply_rid == rid => {
                    return Some(result);
                }
                FromOwner::Reply { rid: reply_rid, .. } => {
                    panic!("received a reply to {reply_rid} instead of {rid}")
                }
                other => self.buffered.push_back(other),
            }
        }
    }

    /// Collects `count` replies in any order, or fewer if the stream ends.
    pub(crate) async fn recv_replies(
        &mut self,
        count: usize,
    ) -> BTreeMap<u64, Result<Answer, Refusal>> {
        let mut replies = BTreeMap::new();
        while replies.len() < count {
            match self.next().await {
                Some(FromOwner::Reply { rid, result }) => {
                    assert!(replies.insert(rid, result).is_none(), "duplicate reply to {rid}");
                }
                Some(other) => self.buffered.push_back(other),
                None => break,
            }
        }
        replies
    }

    /// Returns the next frame, or `None` at the end of the stream.
    pub(crate) async fn next(&mut self) -> Option<FromOwner> {
        if self.ended.is_some() {
            return None;
        }
        let received = tokio::time::timeout(DEADLINE, self.receiver.recv())
            .await
            .expect("timed out waiting for a frame");
        let Ok(Some(bytes)) = received else { return None };
        match FromOwner::from_bytes(&bytes).unwrap() {
            FromOwner::End(end) => {
                self.ended = Some(end);
                None
            }
            FromOwner::Provisional { at, ack, .. } => {
                self.provisional.push((at, ack));
                Box::pin(self.next()).await
            }
            frame => Some(frame),
        }
    }

    /// Collects at least `count` deliveries, including those that are already buffered.
    pub(crate) async fn deliveries(&mut self, count: usize) -> Vec<Delivery> {
        let mut deliveries = Vec::new();
        while deliveries.len() < count {
            let frame = match self.buffered.pop_front() {
                Some(frame) => frame,
                None => {
                    self.next().await.expect("the stream ended before everything was delivered")
                }
            };
            match frame {
                FromOwner::Feed { deliveries: more } => deliveries.extend(more),
                other => panic!("{other:?}"),
            }
        }
        deliveries
    }
}

/// Returns the versions of each conversation, in delivery order.
pub(crate) fn vers(deliveries: &[Delivery]) -> HashMap<ConversationId, Vec<u64>> {
    let mut vers: HashMap<ConversationId, Vec<u64>> = HashMap::new();
    for delivery in deliveries {
        vers.entry(delivery.change.conversation).or_default().push(delivery.change.ver);
    }
    vers
}

fn rand_bytes() -> [u8; 16] {
    rand::random()
}
