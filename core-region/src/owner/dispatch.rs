//! Routes a request for a loaded conversation to its handler, or returns it if it must wait. Each
//! handler owns its state, and the dispatcher has none of its own.

use conversation::log::LogFrame;
use conversation::moving::redirects::Redirect;
use conversation::shard::Term;
use tokio::sync::mpsc;
use wire::command::{Answer, Command, MeshCommand, Query, Refusal, UserCommand};
use wire::stream::StreamEnd;
use wire::{ConversationId, Durability, ErrorCode, NodeId, NodeRole, Slot};

use super::OwnerOptions;
use super::cache::CacheSlot;
use super::commit::batch::Pending;
use super::conflict_lookup::{self, ConflictLookups};
use super::decide::{Decider, ReplyTo};
use super::dedupe_lookup::{DedupeLookups, lookup_key, resolve};
use super::dedupe_preload::DedupePreloads;
use super::entry::Entry;
use super::following::Following;
use super::load::{Fetch, Fetched, Loader};
use super::message_lookup::{self, MessageLookups};
use super::prefetch::recently_active;
use super::query::Queries;
use super::queued::{Lookup, QueuedRequest};
use super::receipts::Receipts;
use super::relocation::Relocation;
use super::rights;
use super::scrub::Scrubs;
use super::streaming;
use super::watch::{self, Watch, Watches};
use crate::feed::Feed;
use crate::feed::replay::{self, After};
use crate::input::{Input, OwnerRequest};
use crate::reads::Reads;
use consumer::log_tail::CommittedLog;

pub(super) struct Dispatch {
    node: NodeId,
    pub(super) decider: Decider,
    pub(super) relocation: Relocation,
    pub(super) following: Following,
    pub(super) feed: Feed,
    pub(super) loader: Loader,
    pub(super) lookups: DedupeLookups,
    pub(super) preloads: DedupePreloads,
    pub(super) messages: MessageLookups,
    pub(super) conflicts: ConflictLookups,
    pub(super) scrubs: Scrubs,
    pub(super) queries: Queries,
    pub(super) watches: Watches,
    pub(super) receipts: Receipts,
}

impl Dispatch {
    pub(super) fn new(
        options: &OwnerOptions,
        term: &Term,
        relocation: Relocation,
        log: CommittedLog,
        replays: mpsc::Sender<replay::Done>,
        loader: Loader,
        lookups: DedupeLookups,
    ) -> Self {
        let OwnerOptions { shard, store, limits, tasks, .. } = options;
        let region = options.node.region;
        let last = term.tail.last().and_then(|row| LogFrame::from_row(row).ok());
        let last_ts_ms = last.map_or(0, |frame| frame.ts_ms);
        let projected = log.projected.clone();
        let shard_client = options.shard_client.clone();
        let heads = options.heads.clone();
        let reads = Reads::new(log, shard_client, heads, limits.concurrent_reads);
        if let Some(collector) = options.collector.clone() {
            let active = recently_active(store.clone(), collector, *shard, term.start);
            loader.push(Some(Box::pin(active)));
        }
        Self {
            node: options.node.clone(),
            decider: Decider {
                region,
                shard: *shard,
                epoch: term.epoch,
                era: options.restore.era,
                starts: term.starts.clone(),
                last_fork: term.forks.last().map(|fork| fork.epoch),
                now_ms: options.wall_clock.unix_ms(),
                timeline: options.wall_clock.now(shard.zone).timeline,
                pending: Pending::new(term.epoch, term.start, last_ts_ms),
                progress: options.progress.clone(),
                world: options.world.clone(),
                collector: options.collector.clone(),
            },
            scrubs: Scrubs::new(
                store.clone(),
                projected.clone(),
                relocation.watermark(),
                term.last_fork,
            ),
            following: Following::new(relocation.watermark(), options.shard_client.clone()),
            relocation,
            feed: Feed::new(region, limits.deliveries_behind_replay),
            loader,
            lookups,
            preloads: DedupePreloads::new(store.clone(), *shard, options.preload_permits.clone()),
            messages: MessageLookups::new(store.clone(), projected.clone(), term.starts.clone()),
            conflicts: ConflictLookups::new(store.clone(), projected.clone()),
            watches: Watches {
                restore: options.restore,
                region,
                store: store.clone(),
                projected,
                read_permits: reads.pages.read_permits.clone(),
                replays,
                tasks: tasks.clone(),
            },
            queries: Queries { reads, tasks: tasks.clone() },
            receipts: Receipts::default(),
        }
    }

    /// Returns whether all decided changes and received receipts are committed.
    pub(super) fn has_committed_all(&self) -> bool {
        self.decider.pending.is_empty() && self.receipts.is_empty()
    }

    /// Serves a request, or returns it if it must wait for a lookup, the commit of a membership
    /// change, the end of a move, or the projector.
    #[allow(
        clippy::result_large_err,
        reason = "the error is rare, and moves the request into a queue"
    )]
    pub(super) fn try_serve(
        &mut self,
        entry: &mut Entry,
        queued: QueuedRequest,
    ) -> Result<(), QueuedRequest> {
        if queued.awaits_move(&entry.conversation, self.decider.shard) {
            return Err(queued);
        }
        if let Some(rid) = queued.input.request.rid()
            && let Some(redirect) =
                self.relocation.redirect(entry, self.decider.shard, queued.input.from.peer().role)
        {
            return self.redirect(entry, queued, rid, redirect);
        }
        let QueuedRequest { input: Input { from, request, bytes, arrived }, lookup } = queued;
        let defer = |from, request, lookup| {
            Err(QueuedRequest { input: Input { from, request, bytes, arrived }, lookup })
        };
        if let OwnerRequest::Query { rid, actor: Some(actor), query, .. } = &request
            && entry.is_membership_committed()
            && let Err(refusal) =
                entry.conversation.authorize_query(actor, query, self.decider.now_ms)
        {
            self.decider.reply(entry, ReplyTo { outbox: from, rid: *rid }, Err(refusal));
            return Ok(());
        }
        let committed = self.decider.pending.committed();
        match request {
            request @ (OwnerRequest::Command { .. } | OwnerRequest::Recover { .. }) => {
                return self.serve_write(entry, Input { from, request, bytes, arrived }, lookup);
            }
            OwnerRequest::Query { rid, query: Query::Arrival { .. }, .. } => {
                from.reply(rid, Ok(Answer::Noted));
            }
            // Read authorization and member lists must be based on committed membership.
            request @ (OwnerRequest::Query { .. } | OwnerRequest::Watch { .. })
                if !entry.is_membership_committed() =>
            {
                return defer(from, request, lookup);
            }
            // The sender applies `conversation::consent`. The gate has verified that this is the
            // named user's stream.
            OwnerRequest::Query { rid, actor, query: Query::Person { user }, .. } => {
                let is_own = actor.is_some_and(|actor| actor.user == user);
                let person = Box::new(entry.conversation.person_view(is_own));
                let to = ReplyTo { outbox: from, rid };
                self.decider.reply_unconfirmed(entry, to, Ok(Answer::Person(person)));
            }
            OwnerRequest::Query { rid, query: Query::People { begins, limit, after }, .. } => {
                let found = entry.conversation.people(&begins, after.as_ref(), limit);
                let to = ReplyTo { outbox: from, rid };
                self.decider.reply_unconfirmed(entry, to, Ok(found));
            }
            // The gate has verified that this is the named user's stream.
            OwnerRequest::Query { rid, actor, query: Query::DeviceKeys { user }, .. } => {
                let is_own = actor.is_some_and(|actor| actor.user == user);
                let keys = entry.conversation.device_keys(self.decider.context(), is_own);
                self.decider.reply(entry, ReplyTo { outbox: from, rid }, Ok(keys));
            }
            // Services accept and reject requests based on their tables, so these are never stale.
            OwnerRequest::Query { rid, query: Query::Entries { prefix, after, limit }, .. } => {
                let entries = entry.conversation.entries(&prefix, after.as_deref(), limit);
                self.decider.reply(entry, ReplyTo { outbox: from, rid }, Ok(entries));
            }
            // A service lists the paused links without an actor.
            OwnerRequest::Query { rid, query: Query::Invites, .. } => {
                let invites = entry.conversation.list_invites(self.decider.context());
                self.decider.reply(entry, ReplyTo { outbox: from, rid }, Ok(invites));
            }
            OwnerRequest::Query { rid, actor, query, .. } => {
                let to = ReplyTo { outbox: from, rid };
                let answer = |by| rights::answer(&entry.conversation, by, &query, &self.decider);
                if let Some(outcome) = actor.as_ref().and_then(answer) {
                    self.decider.reply(entry, to, outcome);
                } else {
                    let is_receipts_query = matches!(query, Query::Receipts { .. });
                    let until = if is_receipts_query { self.commit_receipts() } else { committed };
                    self.queries.serve(&mut self.decider, entry, to, actor, query, until);
                }
            }
            OwnerRequest::Watch { rid, users, relayed: true, .. } => {
                let to = ReplyTo { outbox: from, rid };
                watch::reply_watching(entry, to, &users, self.watches.restore);
            }
            OwnerRequest::Watch { rid, conversation, after_ver, users, after_epoch, .. } => {
                // With multi-region durability, every change that an edge has received is
                // acknowledged and cannot be lost.
                let epoch =
                    after_epoch.filter(|_| self.decider.shard.durability == Durability::Region);
                let after = after_ver.map(|ver| After { ver, epoch });
                let to = ReplyTo { outbox: from, rid };
                let watch = Watch { conversation, after, users: &users };
                self.watches.start(&mut self.feed, entry, to, watch, committed);
            }
            OwnerRequest::Unwatch { conversation } => self.feed.unwatch(&from, &conversation),
            OwnerRequest::Signal { .. }
                if message_lookup::required_message(entry, &request, lookup).is_some() =>
            {
                if !matches!(lookup, Lookup::ColdUnavailable) {
                    return defer(from, request, lookup);
                }
            }
            OwnerRequest::Signal { actor, signal, .. } => {
                let shard = self.decider.shard;
                self.receipts.receive(&self.feed, shard, entry, &actor, &signal);
            }
            // Handled before requests are queued.
            OwnerRequest::Attach | OwnerRequest::Detach => {}
        }
        Ok(())
    }

    /// Schedules all pending receipts for the next frames, so that a receipts query sees every
    /// receipt received before it. Returns the slot after those frames.
    fn commit_receipts(&mut self) -> Slot {
        let frames = self.receipts.flush();
        Slot(self.decider.pending.next_launch().0 + frames as u64)
    }

    #[allow(clippy::result_large_err, reason = "the error is the request, which must wait")]
    fn redirect(
        &mut self,
        entry: &Entry,
        queued: QueuedRequest,
        rid: u64,
        redirect: Redirect,
    ) -> Result<(), QueuedRequest> {
        let id = entry.conversation.id();
        match redirect {
            Redirect::Wait => Err(queued),
            Redirect::Reload { begin } => {
                if begin {
                    self.loader.reload(id);
                }
                Err(queued)
            }
            Redirect::To(home) => {
                queued.input.from.moved(Some(rid), id, home);
                Ok(())
            }
        }
    }

    /// Serves a request that may change the conversation.
    #[allow(clippy::result_large_err, reason = "the error is the request, which must wait")]
    fn serve_write(
        &mut self,
        entry: &mut Entry,
        input: Input,
        lookup: Lookup,
    ) -> Result<(), QueuedRequest> {
        if matches!(input.request, OwnerRequest::Recover { .. }) && input.from.is_closed() {
            return Ok(());
        }
        if matches!(lookup, Lookup::ColdUnavailable) {
            refuse(&input, crate::reads::cold_unavailable());
            return Ok(());
        }
        if matches!(lookup, Lookup::Failed) {
            refuse_unreadable(&input, "failed to check whether the request is a duplicate");
            return Ok(());
        }
        if let OwnerRequest::Command { rid, actor, command, .. } = &input.request
            && let Command::Mesh(MeshCommand::Scrub { target, cursor, barred }) = command
        {
            let parts = (&mut self.decider, &self.loader, &mut self.receipts);
            let served = self.scrubs.serve(parts, entry, actor, (target, &cursor[..]), barred);
            let Some(outcome) = served.transpose() else {
                return Err(QueuedRequest { input, lookup });
            };
            self.decider.reply(entry, ReplyTo { outbox: input.from, rid: *rid }, outcome);
            return Ok(());
        }
        if conflict_lookup::required_batch(entry, &input.request).is_some()
            || message_lookup::required_message(entry, &input.request, lookup).is_some()
        {
            return Err(QueuedRequest { input, lookup });
        }
        let seen = match resolve(entry, &input.request, lookup, &self.decider.starts) {
            Ok(seen) => seen,
            Err(lookup) => return Err(QueuedRequest { input, lookup }),
        };
        let Input { from: outbox, request, arrived, .. } = input;
        match request {
            OwnerRequest::Command { rid, command, .. } if self.expires_early(entry, &command) => {
                let message = "the expiring messages have not reached every region yet";
                outbox.reply(rid, Err(Refusal::new(ErrorCode::HomeUnavailable, message)));
            }
            OwnerRequest::Command {
                rid,
                actor,
                command: Command::User(UserCommand::Stream { active, draft, thread }),
                ..
            } => {
                let to = ReplyTo { outbox, rid };
                let part = streaming::Part { active, draft, thread };
                streaming::serve(&mut self.decider, &self.feed, entry, to, actor, part);
            }
            OwnerRequest::Command { rid, actor, command, trace, .. } => {
                let peer = outbox.peer();
                let head_seq = entry.conversation.head_seq();
                let sent_from =
                    (peer.role == NodeRole::Edge && !actor.is_app()).then_some(peer.region);
                let to = ReplyTo { outbox, rid };
                let before = self.decider.pending.changes();
                self.decider.decide(entry, to, &actor, command, seen.as_ref());
                let added = self.decider.pending.changes() - before;
                if let Some(parent) = trace.filter(|_| added > 0) {
                    let (spans, changes) = self.decider.pending.open_spans(added);
                    spans.start(parent, &self.node, arrived.elapsed(), changes);
                }
                if let Some(region) = sent_from.filter(|_| entry.conversation.head_seq() > head_seq)
                {
                    self.following.on_message(&mut self.decider, entry, region);
                }
            }
            OwnerRequest::Recover { rid, stranded, first_seq, .. } => {
                let to = ReplyTo { outbox, rid };
                self.decider.recover(entry, to, &stranded, seen.as_ref(), first_seq);
            }
            OwnerRequest::Attach
            | OwnerRequest::Detach
            | OwnerRequest::Query { .. }
            | OwnerRequest::Watch { .. }
            | OwnerRequest::Unwatch { .. }
            | OwnerRequest::Signal { .. } => {}
        }
        Ok(())
    }

    /// Returns whether a command would raise the retention floor above a message that can still be
    /// lost with a region. The floor would then hide the next message that gets the same seq.
    fn expires_early(&self, entry: &Entry, command: &Command) -> bool {
        let Command::Mesh(MeshCommand::Expire { last_stamp, .. }) = command else { return false };
        let slot = entry.conversation.watermark_to_expire(*last_stamp);
        !self.relocation.is_behind_watermark(slot.min(self.decider.pending.committed()))
    }

    /// Starts the store reads that the request with this ticket will need.
    pub(super) fn start_lookups(&mut self, id: ConversationId, slot: &mut CacheSlot, ticket: u64) {
        self.loader.push(self.lookups.request(id, slot, ticket));
        let preload = self.preload(slot, ticket);
        self.loader.push(preload);
        self.loader.push(self.messages.request(id, slot, ticket));
        self.loader.push(self.conflicts.request(id, slot, ticket));
    }

    fn preload(&mut self, slot: &mut CacheSlot, ticket: u64) -> Option<Fetch> {
        let entry = slot.entry.as_ref()?;
        let (sender, _) = lookup_key(entry, &slot.queue.get_mut(ticket)?.input.request)?;
        let read = self.preloads.request(entry, sender, ticket)?;
        Some(Box::pin(async move { Fetched::Preloaded(read.await) }))
    }
}

/// Rejects a request because data that it needs is permanently unreadable.
pub(super) fn refuse_unreadable(input: &Input, message: &str) {
    refuse(input, Refusal::new(ErrorCode::Internal, message));
}

fn refuse(input: &Input, refusal: Refusal) {
    if let Some(rid) = input.request.rid() {
        input.from.reply(rid, Err(refusal));
    }
    if matches!(input.request, OwnerRequest::Recover { .. }) {
        // Later stranded changes must not overtake this one. Ending the attempt drops them, as the
        // end of a term would, and the salvage submits the whole page again.
        input.from.end(StreamEnd::Stopping);
    }
}
