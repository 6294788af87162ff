//! A fake core that handles an edge's commands, queries and watches in memory, using the production
//! rules.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use conversation::inbox::search::{LastMessage, Search};
use conversation::moving::DecisionContext;
use conversation::receipts::{self, ReportedReceipt};
use conversation::sequencer::{Conversation, Decision, Outcome};
use conversation::shard::Starts;
use mesh::{Channel, Mesh};
use tokio::sync::mpsc;
use topology::World;
use wire::change::{Change, Event};
use wire::command::{Actor, Answer, Command, Delivery, InboxCursor, MeshCommand, Query, Refusal};
use wire::message::Revision;
use wire::receipt::Receipt;
use wire::signal::Signal;
use wire::stream::{FromOwner, StreamEnd, ToOwner};
use wire::{ConversationId, ConversationKind, Epoch, Position, RegionId, Slot, TenantId, UserId};

use crate::harness::now_ms;
use crate::newer;

/// The region that the fake core serves.
const REGION: RegionId = RegionId(1);
/// Number of maximum-size changes that fit into one mesh frame.
const FRAME_CHANGES: usize = 60;

/// State shared by all owners in a test, in place of a store.
#[derive(Default)]
pub(crate) struct Homes {
    conversations: HashMap<ConversationId, Home>,
    streams: HashMap<u64, mpsc::Sender<FromOwner>>,
    /// Number of terms that ended through the loss of their region.
    lost_terms: u64,
    /// If set, commands are received but neither executed nor answered.
    pub(crate) ignore_commands: bool,
    /// If set, commands are executed but not answered.
    pub(crate) drop_replies: bool,
    /// If set, changes are omitted from the feed.
    pub(crate) drop_feed: bool,
    /// If set, removals do not reach the users' own streams.
    pub(crate) drop_leaves: bool,
    /// If set, queries for profiles and settings fail with a retryable error.
    pub(crate) refuse_settings: bool,
    /// If set, so do queries for the list of a user's conversations.
    pub(crate) refuse_inbox: bool,
    /// If set, so do queries for history and heads.
    pub(crate) refuse_history: bool,
    /// Number of watches to reject with a retryable error.
    pub(crate) refused_watches: usize,
    /// Number of commands to reject with a retryable error.
    pub(crate) refused_commands: usize,
    /// If set, frames are encoded as in the next minor version.
    pub(crate) newer: bool,
    /// If set, edges are redirected to this node as the owner.
    pub(crate) redirect_to: Option<wire::NodeId>,
    /// Number of history pages to serve without the last message, as a replaced owner would.
    pub(crate) stale_pages: usize,
    /// Commands received, with their request IDs.
    pub(crate) commands: Vec<(u64, Command)>,
    /// Queries received.
    pub(crate) queries: Vec<Query>,
    /// Signals received.
    pub(crate) signals: Vec<Signal>,
}

struct Home {
    state: Conversation,
    changes: Vec<Change>,
    receipts: Vec<Receipt>,
    watchers: Vec<u64>,
}

#[derive(Clone)]
pub(crate) struct Owner {
    homes: Arc<Mutex<Homes>>,
    world: Arc<World>,
}

impl Owner {
    pub(crate) fn new(world: Arc<World>) -> Self {
        Self { homes: Arc::default(), world }
    }

    pub(crate) fn homes(&self) -> MutexGuard<'_, Homes> {
        self.homes.lock().unwrap()
    }

    /// Serves the channels of one node.
    pub(crate) async fn run(self, mesh: Mesh) {
        while let Some((_, purpose, channel)) = mesh.accept().await {
            // This owner has no replica, and closing the channel sends the edge to the owner.
            if purpose == wire::stream::Purpose::Replica {
                continue;
            }
            tokio::spawn(self.clone().serve(mesh.node().clone(), channel));
        }
    }

    async fn serve(self, node: wire::NodeId, channel: Channel) {
        static STREAMS: AtomicU64 = AtomicU64::new(0);
        let stream = STREAMS.fetch_add(1, Ordering::Relaxed);
        let (mut sender, mut receiver) = channel.split();
        let redirect_to = self.homes().redirect_to.clone().filter(|owner| *owner != node);
        if redirect_to.is_some() {
            let _ = sender
                .send(FromOwner::End(StreamEnd::NotOwner { owner: redirect_to }).to_bytes())
                .await;
            return;
        }
        let (out, mut frames) = mpsc::channel(100_000);
        self.homes().streams.insert(stream, out.clone());
        let homes = self.homes.clone();
        tokio::spawn(async move {
            while let Some(frame) = frames.recv().await {
                let end = matches!(frame, FromOwner::End(_));
                let newer = homes.lock().unwrap().newer;
                let frames = if newer { newer::frames(&frame).to_vec() } else { vec![frame] };
                for frame in frames {
                    if sender.send(frame.to_bytes()).await.is_err() {
                        return;
                    }
                }
                if end {
                    return;
                }
            }
        });
        while let Ok(Some(bytes)) = receiver.recv().await {
            let reply = self.handle(stream, ToOwner::from_bytes(&bytes).unwrap());
            if let Some(reply) = reply {
                let _ = out.send(reply).await;
            }
        }
        self.homes().streams.remove(&stream);
    }

    fn handle(&self, stream: u64, frame: ToOwner) -> Option<FromOwner> {
        let mut homes = self.homes();
        match frame {
            ToOwner::Command { rid, actor, conversation, command, .. } => {
                homes.commands.push((rid, command.clone()));
                if homes.ignore_commands {
                    return None;
                }
                if homes.refused_commands > 0 {
                    homes.refused_commands -= 1;
                    let result = Err(Refusal::new(wire::ErrorCode::Overloaded, "try again"));
                    return Some(FromOwner::Reply { rid, result });
                }
                let result = homes.command(&self.world, &actor, conversation, command);
                (!homes.drop_replies).then_some(FromOwner::Reply { rid, result })
            }
            ToOwner::Query { rid, actor, conversation, query } => {
                homes.queries.push(query.clone());
                let mut result = homes.query(actor.as_ref(), conversation, query);
                if homes.stale_pages > 0
                    && let Ok(Answer::History { messages, head_seq, head_ver, .. }) = &mut result
                {
                    homes.stale_pages -= 1;
                    messages.pop();
                    *head_seq -= 1;
                    *head_ver -= 1;
                }
                Some(FromOwner::Reply { rid, result })
            }
            ToOwner::Watch { rid, .. } if homes.refused_watches > 0 => {
                homes.refused_watches -= 1;
                let result = Err(Refusal::new(wire::ErrorCode::Overloaded, "try again"));
                Some(FromOwner::Reply { rid, result })
            }
            ToOwner::Watch { rid, conversation, after_ver, users, after_epoch, relayed: _ } => {
                homes.watch(stream, rid, conversation, after_ver.zip(Some(after_epoch)), &users);
                None
            }
            ToOwner::Unwatch { conversation } => {
                homes.home(conversation).watchers.retain(|watcher| *watcher != stream);
                None
            }
            ToOwner::Signal { actor, conversation, signal } => {
                homes.signals.push(signal.clone());
                homes.signal(&actor, conversation, signal);
                None
            }
            ToOwner::Unsupported { .. } | ToOwner::Unknown(_) => None,
        }
    }
}

impl Homes {
    fn home(&mut self, id: ConversationId) -> &mut Home {
        let new = || Home {
            state: Conversation::empty(id),
            changes: vec![],
            receipts: vec![],
            watchers: vec![],
        };
        self.conversations.entry(id).or_insert_with(new)
    }

    /// Ends every stream, as an owner does at the end of its term.
    pub(crate) fn end_streams(&mut self) {
        for (_, out) in self.streams.drain() {
            out.try_send(FromOwner::End(StreamEnd::Stopping)).unwrap();
        }
        self.conversations.values_mut().for_each(|home| home.watchers.clear());
    }

    fn epoch(&self) -> Epoch {
        Epoch(1 + self.lost_terms)
    }

    /// Simulates the loss of the owner's region. Changes after `after_ver` are discarded, and a new
    /// term continues from there.
    pub(crate) fn lose_region(&mut self, id: ConversationId, after_ver: u64) {
        self.end_streams();
        self.lost_terms += 1;
        let home = self.home(id);
        home.changes.retain(|change| change.ver <= after_ver);
        home.state = Conversation::empty(id);
        for change in &home.changes {
            home.state
                .apply(change, Position { epoch: change.epoch, slot: Slot(change.ver) })
                .unwrap();
        }
    }

    /// Returns the number of streams that watch a conversation.
    pub(crate) fn watchers(&mut self, id: ConversationId) -> usize {
        self.home(id).watchers.len()
    }

    /// Executes a command as if a user had sent it through another edge.
    pub(crate) fn command(
        &mut self,
        world: &World,
        actor: &Actor,
        id: ConversationId,
        command: impl Into<Command>,
    ) -> Result<Answer, Refusal> {
        let epoch = self.epoch();
        let home = self.home(id);
        let starts = Starts::default();
        let context = context(id, epoch, &starts);
        let command = command.into();
        if let Command::User(wire::command::UserCommand::Mls(command)) = command {
            let decision = home.state.decide_mls(context, actor, command, None)?;
            self.apply(world, &actor.tenant, decision.changes);
            return Ok(decision.answer);
        }
        let outcome = match home.state.decide(context, actor, command, None) {
            Decision::Reject(refusal) => return Err(refusal),
            Decision::Moved(_) | Decision::NeedsReload => {
                unreachable!("conversations never move in these tests")
            }
            Decision::AlreadyApplied(outcome) => {
                return Ok(home.state.answer(outcome, REGION, Some(&actor.user)));
            }
            Decision::Commit(changes) => {
                let outcome = Outcome::from_change(changes.last().unwrap());
                self.apply(world, &actor.tenant, changes);
                outcome
            }
        };
        Ok(self.home(id).state.answer(outcome, REGION, Some(&actor.user)))
    }

    /// Makes history show a message as edited at this time, without a change for the edit.
    pub(crate) fn mark_edited(&mut self, id: ConversationId, seq: u64, ts_ms: u64) {
        for change in &mut self.home(id).changes {
            if let Event::Message(message) = &mut change.event
                && message.seq == seq
            {
                let by = message.sender.clone();
                message.revision =
                    Some(Revision { by, ts_ms, deleted: false, sent_fingerprint: 1 });
            }
        }
    }

    fn apply(&mut self, world: &World, tenant: &TenantId, changes: Vec<Change>) {
        for change in changes {
            let position = Position { epoch: self.epoch(), slot: Slot(change.ver) };
            self.home(change.conversation).state.apply(&change, position).unwrap();
            self.commit(world, tenant, change);
        }
    }

    fn commit(&mut self, world: &World, tenant: &TenantId, change: Change) {
        let id = change.conversation;
        let home = self.home(id);
        home.changes.push(change.clone());
        let delivery = home.delivery(change.clone());
        let watchers = home.watchers.clone();
        if !self.drop_feed {
            for watcher in watchers {
                self.send(watcher, FromOwner::Feed { deliveries: vec![delivery.clone()] });
            }
        }
        if id.kind == ConversationKind::User {
            return;
        }
        let since = wire::change::StreamPosition { epoch: change.epoch, ver: change.ver };
        let joined = |at_ver| MeshCommand::NoteJoined {
            conversation: id,
            name: None,
            joined_seq: 1,
            at_ver,
            since,
        };
        let left = |at_ver| MeshCommand::NoteLeft { conversation: id, at_ver, since };
        let consent: Vec<_> = conversation::consent::consenting_users(&change)
            .map(|user| (user.clone(), MeshCommand::NoteConsented { conversation: id, since }))
            .collect();
        let notes: Vec<(UserId, MeshCommand)> = match change.event {
            Event::Created(created) => {
                created.members.into_iter().map(|(user, _)| (user, joined(1))).collect()
            }
            Event::MembersChanged(changed) => {
                let added = changed.added.into_iter().map(|(user, _)| (user, joined(change.ver)));
                added
                    .chain(changed.removed.into_iter().map(|user| (user, left(change.ver))))
                    .collect()
            }
            _ => Vec::new(),
        };
        for (user, note) in notes.into_iter().chain(consent) {
            if self.drop_leaves && matches!(note, MeshCommand::NoteLeft { .. }) {
                continue;
            }
            let user_stream = world.user_stream_id(tenant, &user).unwrap();
            let actor = Actor { tenant: tenant.clone(), user, device: None };
            self.command(world, &actor, user_stream, note).unwrap();
        }
    }

    fn send(&self, stream: u64, frame: FromOwner) {
        if let Some(out) = self.streams.get(&stream) {
            let _ = out.try_send(frame);
        }
    }

    fn signal(&mut self, actor: &Actor, id: ConversationId, signal: Signal) {
        let Signal::Receipt { read, seq, private, away } = signal else { return };
        let home = self.home(id);
        let (reported, head_seq) =
            (ReportedReceipt { read, seq, private, away }, home.state.head_seq());
        let Some(update) = home.state.receive_receipt(actor, reported, head_seq) else { return };
        home.receipts.extend(update.receipts);
        let watchers = home.watchers.clone();
        for (stream, delivery) in watchers.into_iter().zip(std::iter::repeat(update.delivery)) {
            if let Some(delivery) = delivery {
                self.send(stream, FromOwner::Signal(delivery));
            }
        }
    }

    fn watch(
        &mut self,
        stream: u64,
        rid: u64,
        id: ConversationId,
        after: Option<(u64, Option<Epoch>)>,
        users: &[UserId],
    ) {
        let home = self.home(id);
        let (head_ver, head_seq) = (home.state.head_ver(), home.state.head_seq());
        let members =
            users.iter().filter(|user| home.state.members().contains_key(*user)).cloned().collect();
        let is_direct = id.kind == ConversationKind::Direct;
        let pair = home.state.members().keys().filter(|_| is_direct).cloned().collect();
        if !home.watchers.contains(&stream) {
            home.watchers.push(stream);
        }
        let (after, epoch) = after.unwrap_or((head_ver, None));
        let is_received = |change: &&Change| {
            change.ver <= after && epoch.is_none_or(|epoch| change.epoch <= epoch)
        };
        let after = home.changes.iter().rfind(is_received).map_or(0, |change| change.ver);
        let missed: Vec<_> =
            home.changes.iter().filter(|change| change.ver > after).cloned().collect();
        let missed: Vec<_> = missed.into_iter().map(|change| home.delivery(change)).collect();
        let head_epoch = Some(home.state.last_epoch());
        let head_ts_ms = Some(home.state.last_ts_ms());
        self.send(
            stream,
            FromOwner::Reply {
                rid,
                result: Ok(Answer::Watching {
                    head_ver,
                    head_seq,
                    members,
                    head_epoch,
                    pair,
                    head_ts_ms,
                    joined_seqs: Vec::new(),
                    receipt_age_ms: None,
                    head_age_ms: 0,
                    restore: wire::Restore::default(),
                    visibility: wire::change::HistoryVisibility::All,
                }),
            },
        );
        for deliveries in missed.chunks(FRAME_CHANGES) {
            self.send(stream, FromOwner::Feed { deliveries: deliveries.to_vec() });
        }
    }

    fn query(
        &mut self,
        actor: Option<&Actor>,
        id: ConversationId,
        query: Query,
    ) -> Result<Answer, Refusal> {
        if (self.refuse_settings && matches!(query, Query::Person { .. }))
            || (self.refuse_history && matches!(query, Query::History { .. }))
            || (self.refuse_inbox
                && matches!(query, Query::Inbox { .. } | Query::InboxEntry { .. }))
        {
            return Err(Refusal::new(wire::ErrorCode::Overloaded, "try again"));
        }
        if let Query::Recent { after, limit, .. } = query {
            return Ok(self.recent(id, after, usize::from(limit)));
        }
        let home = self.home(id);
        if let Query::Person { user } = &query {
            let is_own = actor.is_some_and(|actor| actor.user == *user);
            return Ok(Answer::Person(Box::new(home.state.person_view(is_own))));
        }
        if let (Query::MayAdd { user }, Some(actor)) = (&query, actor) {
            return Ok(Answer::Named(home.state.named(user, &actor.user)));
        }
        if let Query::People { begins, limit, after } = &query {
            return Ok(home.state.people(begins, after.as_ref(), *limit));
        }
        if let Some(actor) = actor {
            home.state.readable_by(&actor.tenant, &actor.user)?;
        }
        let (head_seq, head_ver) = (home.state.head_seq(), home.state.head_ver());
        Ok(match query {
            Query::History { before, after, limit, notes: _ } => {
                let is_message = |change: &&Change| matches!(change.event, Event::Message(_));
                let mut messages: Vec<Change> =
                    home.changes.iter().filter(is_message).cloned().collect();
                let seq = |change: &Change| match &change.event {
                    Event::Message(message) => message.seq,
                    _ => 0,
                };
                messages.retain(|c| {
                    before.is_none_or(|b| seq(c) < b) && after.is_none_or(|a| seq(c) > a)
                });
                let max = usize::from(limit).min(FRAME_CHANGES);
                let has_more = messages.len() > max;
                if after.is_some() {
                    messages.truncate(max);
                } else {
                    messages.drain(..messages.len().saturating_sub(max));
                }
                let messages = messages.into_iter().map(Into::into).collect();
                Answer::History {
                    messages,
                    head_seq,
                    head_ver,
                    has_more,
                    notes: Vec::new(),
                    first_seq: 1,
                }
            }
            Query::Changes { after_ver, limit } => {
                let after = home.changes.iter().filter(|change| change.ver > after_ver);
                let changes: Vec<_> =
                    after.take(usize::from(limit).min(FRAME_CHANGES)).cloned().collect();
                let changes = changes.into_iter().map(|change| home.delivery(change)).collect();
                Answer::Changes { changes, head_ver }
            }
            Query::View { members_after } => Answer::View {
                view: Box::new(home.state.view(REGION, None, members_after.as_ref())),
                created: false,
            },
            Query::Inbox { after, limit } => {
                let (lines, _) = home.state.inbox_items(after.as_ref(), usize::from(limit));
                Answer::Inbox { lines, next: None, head_ver }
            }
            Query::Membership => {
                let member = actor.and_then(|actor| home.state.members().get(&actor.user));
                let joined_seq = member.map_or(1, |member| member.joined_seq);
                let visibility = home.state.history_visibility();
                Answer::Membership { head_seq, head_ver, joined_seq, visibility }
            }
            Query::InboxEntry { candidates } => home.state.inbox().find(&candidates, head_ver),
            Query::Leaves { after_ms, until_ms } => home.state.inbox().leaves(after_ms, until_ms),
            Query::ConversationCount => {
                Answer::ConversationCount(u32::try_from(home.state.inbox().count()).unwrap())
            }
            Query::Receipts { .. } => {
                let Some(actor) = actor else {
                    panic!("an edge always queries on behalf of a user")
                };
                let stored = home.receipts.clone();
                let members =
                    receipts::member_receipts(home.state.members().keys(), stored, &actor.user);
                Answer::Receipts { members, read_count: None }
            }
            Query::DeviceKeys { .. } => {
                home.state.device_keys(context(id, Epoch(1), &Starts::default()), true)
            }
            Query::Successors { .. } => Answer::Successors(Vec::new()),
            Query::Recent { .. }
            | Query::Thread { .. }
            | Query::ChangesOf { .. }
            | Query::Person { .. }
            | Query::People { .. }
            | Query::Entries { .. }
            | Query::MlsGroup
            | Query::Handshake { .. }
            | Query::Restrictions { .. }
            | Query::Invites
            | Query::InvitePreview { .. }
            | Query::May(_)
            | Query::Details { .. }
            | Query::Listing { .. }
            | Query::Reactors { .. }
            | Query::Threads { .. }
            | Query::FollowedThreads { .. }
            | Query::Mentions { .. }
            | Query::Badges
            | Query::ThreadStates { .. }
            | Query::MayAdd { .. }
            | Query::CountMembers { .. }
            | Query::Arrival { .. }
            | Query::Unknown(_) => {
                return Err(Refusal::new(wire::ErrorCode::UnknownType, "not known here"));
            }
        })
    }
}

impl Homes {
    /// Returns a page of an inbox, using the current heads.
    fn recent(
        &mut self,
        user_stream: ConversationId,
        after: Option<InboxCursor>,
        limit: usize,
    ) -> Answer {
        let mut search =
            Search::new(self.home(user_stream).state.inbox().clone(), after, limit, u64::MAX);
        loop {
            let wanted = search.heads_to_read(|_| None);
            if wanted.is_empty() {
                break;
            }
            for id in wanted {
                let rules = &self.home(id).state;
                let last = LastMessage { seq: rules.head_seq(), ts_ms: rules.last_ts_ms() };
                search.record_head(id, Some(last), last.ts_ms, u64::MAX);
            }
        }
        let (lines, next) = search.page(0);
        Answer::Recent { lines, next }
    }
}

impl Home {
    fn delivery(&self, change: Change) -> Delivery {
        let needs_view = matches!(change.event, Event::Created(_) | Event::MembersChanged(_));
        let view = needs_view.then(|| Box::new(self.state.outline(REGION)));
        Delivery { change: change.into(), view, trace: None }
    }
}

fn context(id: ConversationId, epoch: Epoch, starts: &Starts) -> DecisionContext<'_> {
    DecisionContext {
        now_ms: now_ms(),
        shard: id.shard,
        epoch,
        starts,
        edit_window_ms: None,
        custom_reactions: &[],
        timeline: &wire::timeline::UNREAD,
        has_forks: false,
        era: wire::Era(0),
    }
}
