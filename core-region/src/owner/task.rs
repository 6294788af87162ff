//! The event loop of one shard during one term. See [`crate::owner`].

use std::ops::Range;
use std::sync::Arc;

use conversation::rights::Action;
use conversation::shard::Term;
use conversation::shard::owner::Stopped;
use futures_util::stream::StreamExt;
use limits::overload::Work;
use mesh::WallClock;
use store::WriteKind;
use tokio::sync::mpsc;
use tokio::time::Instant;
use wire::change::{Event, Recorded};
use wire::command::{Actor, Command};
use wire::command::{Amendment, MeshCommand, UserCommand};
use wire::signal::{Signal, SignalDelivery};
use wire::{ConversationId, Slot};

use super::backlog::Backlog;
use super::commit::batch::InFlight;
use super::commit::committed::Committed;
use super::commit::pipeline::{self, AppendResult, FenceResult, Launch, Pipeline};
use super::decide::ReplyTo;
use super::depths::Depths;
use super::dispatch::Dispatch;
use super::held_reads::HeldReads;
use super::message_lookup::required_message;
use super::moves::Moves;
use super::queued::Lookup;
use super::relocation::{Relocation, moved_out};
use super::requests::Requests;
use super::shedding::Shedding;
use super::trimmer::Trimmer;
use super::warmup::Inherited;
use super::watchdog::{Activity, Watchdog};
use super::{OwnerOptions, ShutdownNotice, TermEnd, Warmup};
use crate::feed::replay;
use crate::heads::announcer::TermAnnouncer;
use crate::input::{Input, OwnerRequest};
use crate::limits::Limits;
use crate::mutants;
use crate::projector::Projector;
use crate::replication::watermark::ReplicationWatermark;
use crate::status::Progress;
use consumer::log_tail::Publisher;
use consumer::runner;

/// Maximum number of requests taken from the queue per iteration.
const INPUTS_PER_ITERATION: usize = 256;

/// The task that serves one shard for one term.
pub(crate) struct OwnerTask {
    inputs: mpsc::Receiver<Input>,
    backlog: Backlog,
    held_reads: HeldReads,
    depths: Depths,
    shedding: Shedding,
    watchdog: Watchdog,
    requests: Requests,
    dispatch: Dispatch,
    replayed: mpsc::Receiver<replay::Done>,
    pipeline: Pipeline,
    announcer: TermAnnouncer,
    committed: Committed,
    limits: Arc<Limits>,
    progress: Arc<Progress>,
    wall_clock: WallClock,
}

impl OwnerTask {
    /// Starts a term. The tail of the log must already be projected.
    pub(crate) fn start(options: OwnerOptions, term: &Term, warmup: Warmup) -> Self {
        let OwnerOptions { shard, store, limits, tasks, progress, .. } = &options;
        let region = options.node.region;
        let projector = Projector::start(
            tasks,
            store.clone(),
            *shard,
            region,
            term.committed(),
            options.marks_origin,
            limits,
        );
        let projected = projector.projected();
        let (publisher, mut log) = Publisher::start(
            store.clone(),
            *shard,
            term.starts.clone(),
            term.epoch,
            projector.committed(),
            projected,
        );
        log.marks_origin = options.marks_origin;
        let term_id = (*shard, term.epoch);
        let announcer = options.heads.announcer.begin_term(term_id, projector.projected().watch());
        let watermark = ReplicationWatermark::start(tasks, &log, region, &options.zone);
        let moves =
            Moves::start(tasks, log.clone(), watermark.clone(), options.shard_client.clone());
        progress.on_term_start(term);
        Trimmer::start(tasks, &log, &options);
        let observer = progress.clone();
        let window = limits.consumer_frames_open;
        runner::start(&options.consumers, &log, &options.shard_client, observer, window, tasks);
        let (replays, replayed) = mpsc::channel(INPUTS_PER_ITERATION);
        let relocation = Relocation::new(moves, watermark, options.shard_client.clone());
        let Inherited { inputs, requests, loader, lookups, deferred } = warmup.finish(term);
        let dispatch = Dispatch::new(&options, term, relocation, log, replays, loader, lookups);
        let OwnerOptions {
            shard, store, limits, progress, wall_clock, timed_lease, collector, ..
        } = options;
        let mut task = Self {
            inputs,
            backlog: Backlog::new(&limits),
            held_reads: HeldReads::default(),
            depths: Depths::new(&limits),
            shedding: Shedding::new(shard),
            watchdog: Watchdog::default(),
            requests,
            dispatch,
            replayed,
            pipeline: Pipeline::new(term, store, shard, timed_lease, collector, &limits),
            announcer,
            committed: Committed::new(projector, publisher),
            limits,
            progress,
            wall_clock,
        };
        deferred.into_iter().for_each(|input| task.on_input(input));
        task
    }

    /// Serves the shard until another owner is detected, or until `drain` resolves and all decided
    /// changes are committed. Dropping the future is equivalent to a crash.
    pub(crate) async fn run(
        mut self,
        timings: &mesh::Timings,
        drain: impl Future<Output = ()>,
    ) -> (TermEnd, ShutdownNotice) {
        tokio::pin!(drain);
        let mut arrived = Vec::with_capacity(INPUTS_PER_ITERATION);
        let mut draining = false;
        let mut idle = timings.interval(self.limits.idle_fence_every);
        let ended = loop {
            self.dispatch.decider.read_clock(&self.wall_clock);
            let more = !draining && self.serve_waiting();
            if let Some(shed) = self.shedding.take_change() {
                self.dispatch.receipts.are_shed = shed.contains(&Work::Receipts);
                self.progress.set_shed(shed);
            }
            // The votes for a frame confirm the answers that were reported before its launch.
            self.pipeline.on_answers(self.dispatch.decider.pending.answers());
            let wake = match self.launch(draining).and_then(|wake| self.check_term().map(|()| wake))
            {
                Ok(wake) => wake,
                Err(stopped) => break Err(stopped),
            };
            // The clock check may have made room for requests in the backlog.
            let more = more || (!draining && !self.backlog.is_empty() && self.has_capacity());
            if draining && self.dispatch.has_committed_all() {
                break Ok(self.pipeline.release());
            }
            self.publish_depths();
            let reading = !draining && !self.backlog.is_full();
            let wake = [wake, self.dispatch.receipts.wake_at()].into_iter().flatten().min();
            let wake_at = wake.unwrap_or_else(Instant::now);
            let result = tokio::select! {
                biased;
                Some(append) = self.pipeline.appends.next() => self.on_append(append),
                Some((slot, votes)) = self.pipeline.ballots.next() => {
                    self.pipeline.on_votes(slot, votes).and_then(|()| self.check_term())
                }
                Some(read) = self.pipeline.fence_reads.next() => self.on_fence(read),
                () = pipeline::lease_changed(&mut self.pipeline.lease) => self.pipeline.on_lease_change(),
                Some(fetched) = self.dispatch.loader.next() => {
                    self.requests.on_fetched(fetched, &mut self.dispatch);
                    Ok(())
                }
                () = self.committed.projected() => { self.on_projected(); Ok(()) }
                () = self.dispatch.relocation.updates() => { self.on_moved(); Ok(()) }
                Some(done) = self.replayed.recv() => {
                    self.dispatch.feed.finish_replay(&done);
                    Ok(())
                }
                () = &mut drain, if !draining => { draining = true; Ok(()) }
                received = self.inputs.recv_many(&mut arrived, INPUTS_PER_ITERATION), if reading => {
                    // All senders are dropped only when the intake stops, so no stream is left.
                    draining |= received == 0;
                    // An idle owner may have slept since it last read the clock.
                    self.dispatch.decider.read_clock(&self.wall_clock);
                    arrived.drain(..).for_each(|input| self.on_input(input));
                    Ok(())
                }
                () = tokio::time::sleep_until(wake_at), if wake.is_some() => Ok(()),
                _ = idle.tick() => { self.on_tick(); Ok(()) }
                () = std::future::ready(()), if more => Ok(()),
            };
            if let Err(stopped) = result {
                break Err(stopped);
            }
        };
        self.end(ended)
    }

    fn end(self, ended: Result<Option<Slot>, Stopped>) -> (TermEnd, ShutdownNotice) {
        let Self { committed, progress, .. } = self;
        let end_slot = self.dispatch.decider.pending.committed();
        let flush = Box::pin(async move {
            committed.finish().await;
            progress.set_projected(end_slot);
        });
        let ended = ended.map_or_else(TermEnd::Fenced, |end| TermEnd::Drained { end, flush });
        let streams = self.dispatch.feed.into_streams().collect();
        (ended, ShutdownNotice { streams, inputs: self.inputs })
    }

    fn on_tick(&mut self) {
        self.pipeline.read_fence_when_idle();
        let activity = Activity {
            loads: self.dispatch.loader.counts(),
            projections: self.committed.projections(),
            ..self.pipeline.activity()
        };
        self.progress.set_stall(self.watchdog.tick(activity, self.limits.idle_fence_every));
        if self.watchdog.has_stalled_frame() {
            self.held_reads.give_up().into_iter().for_each(|input| self.route(input));
        }
        if self.requests.waiting() >= self.limits.gated_per_shard {
            self.requests.shed_awaiting_arrival(self.dispatch.decider.shard);
        }
        if self.backlog.is_empty() {
            self.shedding.idle();
        }
        let Dispatch { following, decider, .. } = &mut self.dispatch;
        decider.read_clock(&self.wall_clock);
        following.on_tick(decider, &mut self.requests.cache);
    }

    fn publish_depths(&self) {
        self.depths.backlog.set(self.backlog.len());
        self.depths.conversations.set(self.requests.waiting());
        self.depths.receipts.set(self.dispatch.receipts.uncommitted());
        self.depths.projector.set(self.committed.changes_unprojected());
    }

    /// Returns whether more requests can be accepted: no full frame is waiting, and queued
    /// requests, unconfirmed answers and unprojected changes are below their limits.
    fn has_capacity(&self) -> bool {
        let pending = &self.dispatch.decider.pending;
        !pending.is_backed_up()
            && self.requests.waiting() < self.limits.gated_per_shard
            && pending.unconfirmed() < self.limits.gated_per_shard
            && pending.changes() + self.committed.changes_unprojected()
                < 2 * self.limits.changes_unprojected
    }

    /// Launches pending frames to the log. If pacing delays a frame, returns the time at which to
    /// try again.
    fn launch(&mut self, flush_now: bool) -> Result<Option<Instant>, Stopped> {
        let Dispatch { decider, feed, receipts, relocation, loader, .. } = &mut self.dispatch;
        receipts.tick(feed, flush_now);
        while (decider.pending.next_bytes() > 0 || receipts.has_queued())
            && self.committed.changes_unprojected() < self.limits.changes_unprojected
        {
            let eager = flush_now || decider.pending.is_backed_up();
            match self.pipeline.may_launch(eager) {
                Launch::Now => {}
                Launch::At(when) => return Ok(Some(when)),
                Launch::AfterCommit => break,
            }
            let receipts = |changes: &[Recorded]| receipts.take(&moved_out(changes));
            let Some(frame) = decider.pending.launch(decider.now_ms, receipts) else { break };
            self.announcer.announce(&frame);
            relocation.announce(&frame, decider.shard, |it| loader.push_announcement(it));
            self.pipeline.append(&frame, decider.pending.launched_traces())?;
            if mutants::is_active("feed-before-commit") {
                frame.changes.iter().for_each(|change| feed.publish(change, &None, None));
            }
        }
        Ok(None)
    }

    /// Serves queued requests that have become ready, then requests from the backlog. Returns
    /// whether the backlog may have more that can be served now.
    fn serve_waiting(&mut self) -> bool {
        self.requests.serve_runnable(&mut self.dispatch);
        for _ in 0..INPUTS_PER_ITERATION {
            if !self.has_capacity() {
                return false;
            }
            let Some(input) = self.backlog.pop() else { return false };
            self.submit(input);
        }
        true
    }

    /// Handles a new input. A request is served immediately if there is capacity and the backlog is
    /// empty.
    fn on_input(&mut self, input: Input) {
        let Some(input) = self.shedding.admit(input) else { return };
        match input.request {
            OwnerRequest::Attach => self.dispatch.feed.attach(input.from),
            OwnerRequest::Detach => {
                self.dispatch.feed.detach(&input.from);
                self.backlog.remove_stream(&input.from);
            }
            OwnerRequest::Signal { actor, conversation, signal }
                if !matches!(signal, Signal::Receipt { .. }) =>
            {
                self.signal(actor, conversation, signal);
            }
            // The requests that fill the shard may be waiting for this transfer.
            OwnerRequest::Command {
                rid,
                conversation,
                command: Command::Mesh(ref command),
                ..
            } if command.is_transfer() => {
                let to = ReplyTo { rid, outbox: input.from };
                self.requests.on_transfer(conversation, command, to, &mut self.dispatch);
            }
            OwnerRequest::Command { .. }
            | OwnerRequest::Signal { .. }
            | OwnerRequest::Recover { .. }
            | OwnerRequest::Query { .. }
            | OwnerRequest::Watch { .. }
            | OwnerRequest::Unwatch { .. } => {
                if self.backlog.is_empty() && self.has_capacity() {
                    self.submit(input);
                } else {
                    self.backlog.push(input);
                }
            }
        }
    }

    /// Returns the number of requests in the backlog and in the conversation queues.
    fn waiting(&self) -> usize {
        self.backlog.len() + self.requests.waiting()
    }

    fn submit(&mut self, input: Input) {
        self.shedding.record_delay(&input);
        let ready = if let OwnerRequest::Query { conversation, .. }
        | OwnerRequest::Signal { conversation, .. } = &input.request
            && self.pipeline.has_voters()
            && let Some(entry) = self.requests.cache.entry(conversation)
        {
            self.held_reads.hold(input, entry, &self.dispatch.decider.pending)
        } else {
            Some(input)
        };
        ready.into_iter().for_each(|input| self.route(input));
    }

    fn route(&mut self, input: Input) {
        let id = match &input.request {
            // Already handled in `on_input`.
            OwnerRequest::Attach | OwnerRequest::Detach => return,
            OwnerRequest::Command { rid, conversation, command, .. } => {
                if let Some(refusal) = self.pipeline.refusal(write_kind(command)) {
                    return input.from.reply(*rid, Err(refusal));
                }
                *conversation
            }
            OwnerRequest::Query { conversation, .. }
            | OwnerRequest::Watch { conversation, .. }
            | OwnerRequest::Unwatch { conversation } => *conversation,
            OwnerRequest::Recover { stranded, .. } => stranded.conversation,
            // A receipt may wait for its conversation or message to load. It needs no ordering, so
            // it waits for nothing else. Otherwise receipts queued behind a moving conversation
            // would fill the shard.
            OwnerRequest::Signal { actor, conversation, signal } => {
                if let Some(entry) = self.requests.cache.entry(conversation)
                    && (required_message(entry, &input.request, Lookup::NotStarted).is_none()
                        || !entry.conversation.location().serves(self.dispatch.decider.shard))
                {
                    let Dispatch { receipts, feed, decider, .. } = &mut self.dispatch;
                    return receipts.receive(feed, decider.shard, entry, actor, signal);
                }
                *conversation
            }
        };
        self.requests.submit(id, input, &mut self.dispatch);
    }

    /// Forwards a signal immediately or drops it. A signal is never queued and never loads a
    /// conversation.
    fn signal(&mut self, actor: Actor, conversation: ConversationId, signal: Signal) {
        if self.shedding.sheds(Work::Typing) {
            metrics::counter!("hearth_signals_shed_total").increment(1);
            return;
        }
        let Some(entry) = self.requests.cache.entry(&conversation) else { return };
        let state = &entry.conversation;
        let is_allowed =
            state.authorize(&actor, Action::Type, self.dispatch.decider.now_ms).is_ok()
                && state.shares_signals()
                && state.check_served_by(self.dispatch.decider.shard).is_ok();
        if is_allowed {
            self.dispatch.feed.signal(SignalDelivery { conversation, user: actor.user, signal });
        }
    }

    /// Handles the progress or completion of a move.
    fn on_moved(&mut self) {
        let (arrived, waiting) = self.dispatch.relocation.poll_pending();
        for (id, home) in arrived {
            self.dispatch.feed.redirect(id, home);
        }
        for id in waiting {
            self.requests.make_runnable(id);
        }
    }

    /// Handles the result of an append. If the store is rejecting writes, fails the pending replies
    /// instead of letting them wait.
    fn on_append(&mut self, append: AppendResult) -> Result<(), Stopped> {
        let has_failed = append.has_failed();
        if !has_failed {
            self.dispatch.decider.pending.trace_appended(append.slot);
        }
        self.pipeline.on_append(append)?;
        if has_failed && let Some(refusal) = self.pipeline.refusal(WriteKind::Ordinary) {
            self.dispatch.decider.pending.fail_pending_replies(&refusal);
        }
        self.check_term()
    }

    fn on_fence(&mut self, read: FenceResult) -> Result<(), Stopped> {
        let acknowledged = self.pipeline.on_fence(read)?;
        self.acknowledge(acknowledged);
        Ok(())
    }

    fn check_term(&mut self) -> Result<(), Stopped> {
        let acknowledged = self.pipeline.check_term()?;
        self.acknowledge(acknowledged);
        Ok(())
    }

    fn acknowledge(&mut self, slots: Range<u64>) {
        // Answers go first, so that the replies for a conversation stay in decision order.
        self.dispatch.decider.pending.confirm(self.pipeline.confirmed_answers());
        if slots.is_empty() {
            return;
        }
        for slot in slots {
            let Some(in_flight) = self.dispatch.decider.pending.commit() else { break };
            debug_assert_eq!(in_flight.frame.slot.0, slot);
            // Update the status before sending replies, so that it includes every acknowledged
            // change.
            let committed = self.dispatch.decider.pending.committed();
            let cache = &self.requests.cache;
            let waiting = self.waiting();
            self.progress.set_committed(committed, (cache.len(), cache.bytes()), waiting);
            self.commit(in_flight);
            self.held_reads.release(committed).into_iter().for_each(|input| self.route(input));
        }
    }

    /// Handles a committed frame: sends its replies and deliveries in decision order.
    fn commit(&mut self, in_flight: InFlight) {
        let InFlight { frame, on_commit, launched } = in_flight;
        self.pipeline.record_commit(&frame, launched);
        for change in &frame.changes {
            let id = change.conversation;
            if let Some(entry) = self.requests.cache.entry(&id) {
                entry.record_committed(change);
            }
            if let Event::MovedOut(out) = &change.event {
                self.dispatch.relocation.departed(id, out.to, frame.slot.next());
            }
            self.requests.make_runnable(id);
        }
        for reply in on_commit.replies {
            reply.send();
        }
        let mut views = on_commit.views.into_iter().peekable();
        for (index, change) in frame.changes.iter().enumerate() {
            let view = views.next_if(|(view_index, _)| *view_index == index).map(|(_, view)| view);
            self.dispatch.feed.publish(change, &view, on_commit.spans.context(index));
        }
        on_commit.spans.finish(&frame);
        self.committed.push(frame);
    }

    fn on_projected(&mut self) {
        let (projected, frames) = self.committed.take_projected();
        for frame in frames {
            for receipt in &frame.receipts {
                self.requests.cache.measure(&receipt.conversation);
            }
            for change in &frame.changes {
                let id = change.conversation;
                if let Some(entry) = self.requests.cache.entry(&id) {
                    entry.record_projected(change);
                }
                // Measure here, because only fully projected conversations can be evicted.
                self.requests.cache.measure(&id);
                self.requests.make_runnable(id);
            }
        }
        self.progress.set_projected(projected);
    }
}

/// The commands of services include logins, erasures, retention and the audit log.
fn write_kind(command: &Command) -> WriteKind {
    let is_essential = match command {
        Command::User(command) => matches!(
            command,
            UserCommand::Amend { amendment: Amendment::Delete, .. }
                | UserCommand::Register
                | UserCommand::SignIn
        ),
        Command::Mesh(command) => !matches!(
            command,
            MeshCommand::Post(_) | MeshCommand::PostParts(_) | MeshCommand::Move { .. }
        ),
        Command::DryRun { command, .. } => return write_kind(command),
        Command::Unknown(_) => false,
    };
    if is_essential { WriteKind::Essential } else { WriteKind::Ordinary }
}
