//! The task that processes a session's backfill requests.

mod answers;
mod checks;
mod former;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Waker};
use std::time::Duration;

use conversation::delivery::origin::Origin;
use conversation::delivery::{
    ChangePosition, Deliverable, Pause, Progress, Pushed, RejoinOutcome, Settling, StartAt,
};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;
use wire::client::request::SyncAfter;
use wire::command::{Answer, Delivery, Refusal};
use wire::{ConversationId, ErrorCode};

use super::Backfills;
use super::ended::{Replay, SharedNotes};
use super::job::{Job, PAGE_SIZE, Step};
use super::page;
use super::sync::Sync;
use crate::admission::page_memory::Reservation;
use crate::client::backfill_queue::BackfillRequest;
use crate::client::{Session, TOO_SLOW};
use crate::delivery::effects::Effects;
use crate::delivery::encoder::{Clearance, EncodedEvent};
use crate::delivery::retractions::Recording;
use crate::outbox::Bound;
use crate::problem::internal;
use crate::route::feed::Feed as _;

/// Maximum number of concurrent queries.
const IN_FLIGHT_MAX: usize = 8;
/// Delay before a job that could not make progress is retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A query result with its reservation, which is held until the changes are in the outbox.
type Response =
    (ConversationId, u64, Result<Fetched, Refusal>, Option<Reservation>, Arc<Recording>);

enum Fetched {
    Page(Box<Answer>, Clearance),
    /// A probe has found an ended membership, with this removal.
    Ended(Box<Delivery>, Replay),
}

struct Runner {
    backfills: Arc<Backfills>,
    session: Arc<Session>,
    jobs: HashMap<ConversationId, Job>,
    syncs: HashMap<u64, Sync>,
    notes: Arc<SharedNotes>,
    in_flight: FuturesUnordered<BoxFuture<'static, Response>>,
    /// The positions that may have been abandoned, and the checks of them that are running.
    unchecked: HashMap<ConversationId, (SyncAfter, Origin)>,
    checks: FuturesUnordered<BoxFuture<'static, checks::Checked>>,
    /// Jobs that are ready to send their next query.
    ready: Vec<ConversationId>,
    /// Jobs that are retried after [`RETRY_DELAY`].
    paused: Vec<ConversationId>,
    counter: u64,
    /// When the session's outbox first overflowed.
    slow_since: Option<Instant>,
    /// When the events that wait for the response to the first `sync` are sent without it.
    release_at: Option<Instant>,
    /// The `sync` whose listing waits for the homes of a new session.
    listing: Option<u64>,
}

/// Runs until no work remains or the session ends.
pub(super) async fn run(backfills: Arc<Backfills>, session: Arc<Session>) {
    let mut runner = Runner {
        backfills,
        session,
        jobs: HashMap::new(),
        syncs: HashMap::new(),
        notes: Arc::default(),
        in_flight: FuturesUnordered::new(),
        unchecked: HashMap::new(),
        checks: FuturesUnordered::new(),
        ready: Vec::new(),
        paused: Vec::new(),
        counter: 0,
        slow_since: None,
        release_at: None,
        listing: None,
    };
    while !runner.session.outbox.is_closed() {
        runner.slow_since =
            runner.slow_since.filter(|_| runner.jobs.values().any(|job| job.overflowed));
        if runner.is_finished() {
            return;
        }
        let session = runner.session.clone();
        if session.outbox.poll_settled(&Context::from_waker(Waker::noop())).is_pending() {
            // While events are held back, a sync may still arrive with the client's position.
            tokio::select! {
                request = std::future::poll_fn(|cx| session.backfill.poll_next(cx)) => runner.on_request(request),
                () = std::future::poll_fn(|cx| session.outbox.poll_settled(cx)) => {}
            }
            continue;
        }
        runner.send_queries();
        // The last job may have finished without a query.
        if runner.is_finished() {
            return;
        }
        tokio::select! {
            Some((conversation, generation, result, reservation, recording)) = runner.in_flight.next(), if !runner.in_flight.is_empty() => {
                runner.on_response(conversation, generation, result, recording).await;
                drop(reservation);
            }
            Some(checked) = runner.checks.next(), if !runner.checks.is_empty() => runner.on_checked(checked),
            request = std::future::poll_fn(|cx| session.backfill.poll_next(cx)) => runner.on_request(request),
            () = tokio::time::sleep(RETRY_DELAY), if !runner.paused.is_empty() => runner.retry_paused(),
            () = tokio::time::sleep_until(runner.release_at.unwrap_or_else(Instant::now)), if runner.release_at.is_some() => runner.release(),
        }
    }
}

impl Runner {
    fn is_finished(&self) -> bool {
        self.jobs.is_empty() && self.listing.is_none() && self.session.backfill.is_finished()
    }

    fn on_request(&mut self, request: BackfillRequest) {
        match request {
            BackfillRequest::Behind { conversation, have, slow } => {
                self.counter += 1;
                if slow {
                    self.slow_since.get_or_insert_with(Instant::now);
                }
                let mut job = self.new_job(Step::Changes, Vec::new());
                (job.overflowed, job.progress) = (slow, Progress::from(have));
                self.paused.retain(|paused| *paused != conversation);
                let waiting = self.jobs.insert(conversation, job);
                if let Some(Job {
                    step: Step::Await { after } | Step::Probe { after } | Step::Ended { after },
                    syncs,
                    ..
                }) = waiting
                {
                    // An earlier sync is waiting, and its response must come first.
                    self.restart(conversation, after, syncs);
                }
                if !self.ready.contains(&conversation) {
                    self.ready.push(conversation);
                }
            }
            BackfillRequest::Sync { re, after, epochs, ended } => {
                self.sync(re, after, &epochs);
                for id in ended.iter().filter(|id| !id.is_encrypted()) {
                    self.jobs.entry(*id).and_modify(|job| job.wants_ended = true);
                }
            }
            BackfillRequest::HomesResponded => {
                if let Some(number) = self.listing.take() {
                    self.finish_sync(number);
                }
            }
            // The main loop will notice that the outbox is closed.
            BackfillRequest::End => {}
        }
    }

    fn sync(
        &mut self,
        re: Option<String>,
        after: BTreeMap<ConversationId, SyncAfter>,
        epochs: &BTreeMap<ConversationId, u64>,
    ) {
        self.counter += 1;
        let number = self.counter;
        let is_first = self.session.outbox.admit_named(after.keys().copied());
        if is_first && self.session.outbox.is_holding() {
            self.release_at = Some(Instant::now() + self.backfills.env.limits.resume_wait);
        }
        if is_first && self.session.awaits_homes.load(Ordering::SeqCst) {
            self.listing = Some(number);
        }
        let named = is_first.then(|| after.keys().copied().collect());
        self.syncs.insert(number, Sync::new(re, after.len(), named));
        self.unchecked.retain(|conversation, _| self.jobs.contains_key(conversation));
        for (conversation, after) in after {
            self.plan_check(conversation, after, epochs.get(&conversation).copied());
            if let Err(refusal) =
                self.backfills.env.check_conversation(&self.session.actor.tenant, &conversation)
            {
                self.send_error(&conversation, &[number], &refusal);
            } else if self.jobs.contains_key(&conversation) {
                self.restart(conversation, after, vec![number]);
            } else {
                let mut job = self.new_job(Step::Probe { after }, vec![number]);
                self.pause_feed(conversation, after, &mut job);
                self.schedule(conversation, job);
            }
        }
        // The remaining queued events belong to other conversations or precede the synced range, so
        // they can be released.
        self.session.outbox.settle(Settling::on_placed);
        self.finish_sync(number);
    }

    fn new_job(&mut self, step: Step, syncs: Vec<u64>) -> Job {
        self.counter += 1;
        Job {
            generation: self.counter,
            step,
            progress: Progress::default(),
            live_until: ChangePosition::default(),
            syncs,
            overflowed: false,
            probed: false,
            is_verified: false,
            wants_ended: false,
            removal: None,
            is_for_cursor: self.session.has_cursor.load(Ordering::Relaxed),
            changes_max: self.session.sync_changes_max(),
            started_at: Instant::now(),
        }
    }

    /// Pauses the live feed for the session, if the session is attached.
    fn pause_feed(&self, conversation: ConversationId, after: SyncAfter, job: &mut Job) {
        let session = &self.session;
        let paused =
            self.backfills.route.interest(&conversation, |i| i.pause(session, &conversation));
        match paused {
            Some(Pause::At(have)) => {
                session.outbox.withdraw(&conversation, after);
                if job.begin(after, have).is_some() {
                    job.step = Step::Reset;
                }
            }
            // A `Behind` request is on its way. Withdraw the queued events, because the sync
            // response repeats them.
            Some(Pause::Already) => {
                session.outbox.withdraw(&conversation, after);
                job.step = Step::Await { after };
            }
            Some(Pause::Pending) => job.step = Step::Await { after },
            None => {
                if job.is_for_cursor {
                    // The user has just been removed, and that event would move the cursor past the
                    // missed ones.
                    session.outbox.withdraw(&conversation, after);
                }
                job.step = Step::Probe { after };
            }
        }
    }

    fn schedule(&mut self, conversation: ConversationId, job: Job) {
        match job.step {
            Step::Await { .. } => self.paused.push(conversation),
            _ => self.ready.push(conversation),
        }
        self.jobs.insert(conversation, job);
    }

    fn restart(&mut self, conversation: ConversationId, after: SyncAfter, syncs: Vec<u64>) {
        self.counter += 1;
        let Some(job) = self.jobs.get_mut(&conversation) else { return };
        self.session.outbox.withdraw(&conversation, after);
        if job.restart(after).is_some() {
            job.step = Step::Reset;
        }
        job.generation = self.counter;
        job.syncs.extend(syncs);
        if !matches!(job.step, Step::Await { .. }) && !self.ready.contains(&conversation) {
            self.ready.push(conversation);
        }
    }

    /// Sends a query for each ready job.
    fn send_queries(&mut self) {
        while self.in_flight.len() + self.checks.len() < IN_FLIGHT_MAX {
            let Some(conversation) = self.ready.pop() else { break };
            if self.start_check(conversation) {
                continue;
            }
            let Some(job) = self.jobs.get(&conversation) else { continue };
            if self.session.outbox.holds(&conversation) {
                self.paused.push(conversation);
                continue;
            }
            let restriction = self.session.history_access.restriction(&conversation);
            let is_filtered = restriction.is_some_and(|access| job.needs_filtering(access));
            if job.step == Step::Changes && !is_filtered && self.rejoin(conversation) {
                continue;
            }
            let Some(job) = self.jobs.get(&conversation) else { continue };
            // The concurrent queries share the size of one page.
            let queries = (self.in_flight.len() + self.ready.len() + 1).min(IN_FLIGHT_MAX) as u16;
            let Some((query, as_user)) = job.next_query(PAGE_SIZE / queries) else { continue };
            let gap = job.gap().filter(|_| !is_filtered);
            let response = page::request(
                self.backfills.clone(),
                self.session.clone(),
                conversation,
                query,
                as_user || is_filtered,
                gap,
                PAGE_SIZE / queries,
            );
            let (generation, step, wants_ended) = (job.generation, job.step, job.wants_ended);
            let dispatcher = &self.backfills.dispatcher;
            let recording = dispatcher.encoder.record(conversation);
            if matches!(step, Step::Ended { .. })
                && !dispatcher.route.interest(&conversation, |watches| {
                    watches.watch_retractions(conversation, &dispatcher.encoder)
                })
            {
                self.paused.push(conversation);
                continue;
            }
            let (backfills, session) = (self.backfills.clone(), self.session.clone());
            let notes = self.notes.clone();
            self.in_flight.push(Box::pin(async move {
                let (result, reservation) = response.await;
                let result = match result {
                    Ok((page, clearance)) => Ok(Fetched::Page(Box::new(page), clearance)),
                    Err(refusal)
                        if wants_ended && refusal.code == conversation.non_member_code() =>
                    {
                        Box::pin(former::find(&backfills, &session, conversation, step, &notes))
                            .await
                    }
                    Err(refusal) => Err(refusal),
                };
                (conversation, generation, result, reservation, recording)
            }));
        }
    }

    async fn on_response(
        &mut self,
        conversation: ConversationId,
        generation: u64,
        result: Result<Fetched, Refusal>,
        recording: Arc<Recording>,
    ) {
        let Some(job) = self.jobs.get(&conversation).filter(|job| job.generation == generation)
        else {
            return;
        };
        let (page, clearance) = match result {
            Ok(Fetched::Page(page, clearance)) => (*page, clearance),
            Ok(Fetched::Ended(removal, replay)) => {
                return self.begin_ended(conversation, removal, replay);
            }
            Err(refusal) => return self.on_refusal(conversation, &refusal),
        };
        let deliveries = match (job.step, page) {
            (Step::Ended { .. }, Answer::Changes { changes, .. }) => {
                return Box::pin(self.send_ended(conversation, changes, &recording)).await;
            }
            (Step::Probe { after }, Answer::Membership { .. }) => {
                return self.on_admitted(conversation, after);
            }
            (Step::Messages { after }, Answer::History { messages, has_more, first_seq, .. })
                if after >= first_seq.saturating_sub(1) =>
            {
                let last =
                    messages.iter().filter_map(|change| message_position(change)).next_back();
                let last = last.filter(|last| has_more && job.is_before_changes(*last));
                let next = last.map_or(job.seq_max(), |last| last.seq).max(after);
                let is_missing = |change: &wire::change::Recorded| {
                    message_position(change)
                        .is_some_and(|at| at.seq > after && job.is_before_changes(at))
                };
                let messages = messages.into_iter().filter(is_missing).map(|change| Delivery {
                    change,
                    view: None,
                    trace: None,
                });
                (messages.collect(), Some(next))
            }
            (_, Answer::History { head_seq: seq, head_ver: ver, first_seq, .. }) => {
                return self.on_head(conversation, ChangePosition { ver, seq }, first_seq);
            }
            (Step::Changes, Answer::Changes { changes, .. }) if job.misses_expired(&changes) => {
                return self.begin_reset(conversation);
            }
            (Step::Changes, Answer::Changes { changes, .. }) => (changes, None),
            _ => return self.on_refusal(conversation, &internal()),
        };
        let (deliveries, next): (Vec<Delivery>, Option<u64>) = deliveries;
        let is_empty = deliveries.is_empty() && next.is_none();
        let Some(events) =
            self.backfills.dispatcher.encoder.encode_page(deliveries, &recording, clearance)
        else {
            return self.paused.push(conversation);
        };
        drop(recording);
        for event in events {
            if !self.deliver(conversation, event, next.is_none()).await {
                return;
            }
        }
        if let (Some(next), Some(job)) = (next, self.jobs.get_mut(&conversation)) {
            job.continue_after(next);
        }
        let Some(job) = self.jobs.get_mut(&conversation) else { return };
        if is_empty && job.progress.is_behind_client() {
            // The job is at the head, even if it does not know the seq there.
            job.progress.set_client_seq(0);
            self.ready.push(conversation);
            return;
        }
        if is_empty { self.paused.push(conversation) } else { self.ready.push(conversation) }
    }

    /// Waits for space in the outbox, then queues one change. Returns false if the job cannot
    /// continue.
    async fn deliver(
        &mut self,
        conversation: ConversationId,
        event: EncodedEvent,
        advances: bool,
    ) -> bool {
        let bound = Bound::new(&self.backfills.env.limits);
        let deadline =
            self.slow_since.map(|since| since + self.backfills.env.limits.behind_timeout);
        let capacity = std::future::poll_fn(|cx| self.session.outbox.poll_capacity(cx, bound));
        let has_capacity = match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline, capacity).await,
            None => Ok(capacity.await),
        };
        match has_capacity {
            Ok(true) => {}
            Ok(false) => return false,
            Err(_) => {
                self.session.outbox.close(TOO_SLOW);
                return false;
            }
        }
        let Some(job) = self.jobs.get_mut(&conversation) else { return false };
        if advances && event.ver() <= job.position().ver {
            return true;
        }
        // The wait above found space for an event of any size, so bypass the bound.
        let mut effects = Effects::new(Bound { events: usize::MAX, bytes: usize::MAX });
        let is_absent = advances && !job.progress.admit(&event, &self.session.actor.user);
        if is_absent || (advances && job.progress.has_change(event.ver(), event.seqs())) {
            event.track_history_access(&self.session);
        } else {
            let pushed = event.send(&self.session, &mut effects);
            debug_assert_eq!(pushed, Pushed::Queued);
        }
        let is_removed = advances && job.progress.stops_at(&event, &self.session.actor.user);
        if advances {
            let seq = event.seqs().map_or(job.position().seq, |seqs| seqs.after);
            job.progress.record_sent(ChangePosition { ver: event.ver(), seq }, event.epoch());
        }
        self.backfills.dispatcher.apply(effects);
        if !is_removed {
            return true;
        }
        let (session, ver) = (&self.session, event.ver());
        let readded_at =
            self.backfills.route.interest(&conversation, |i| i.remove(session, &conversation, ver));
        let (Some(readded_at), Some(job)) = (readded_at, self.jobs.get_mut(&conversation)) else {
            self.give_up(&conversation, &not_a_member(conversation));
            return false;
        };
        // The user was added again. Skip the changes made while they were not a member.
        job.progress.record_absent(readded_at.ver);
        job.step = Step::Changes;
        true
    }

    /// Tries to rejoin the live feed. Returns true if the session is live again or has left the
    /// conversation.
    fn rejoin(&mut self, conversation: ConversationId) -> bool {
        let mut effects = self.backfills.dispatcher.effects();
        let Some(job) = self.jobs.get_mut(&conversation) else { return true };
        let (session, progress) = (&self.session, &mut job.progress);
        let (rejoined, known) = self.backfills.route.interest(&conversation, |interest| {
            let rejoined = interest.rejoin(session, &conversation, progress, &mut effects);
            // This happens under the feed's lock, so that no live event is queued in between.
            if matches!(rejoined, RejoinOutcome::Live { .. }) {
                session.outbox.hold_again(&conversation);
            }
            (rejoined, interest.head_for(session, &conversation).unwrap_or_default())
        });
        self.backfills.dispatcher.apply(effects);
        match rejoined {
            RejoinOutcome::Live { head } => {
                let Some(job) = self.jobs.remove(&conversation) else { return true };
                // If only edits were backfilled, `head.seq` does not reflect the last message.
                let head_seq = head.seq.max(job.live_until.seq).max(known.seq);
                for number in job.syncs {
                    if let Some(sync) = self.syncs.get_mut(&number) {
                        sync.caught_up(conversation, head_seq, head.ver);
                    }
                    self.finish_sync(number);
                }
                true
            }
            RejoinOutcome::Missing => false,
            RejoinOutcome::Gone => {
                self.give_up(&conversation, &not_a_member(conversation));
                true
            }
        }
    }

    /// Attaches the session after the home has confirmed that the user may read the conversation.
    fn on_admitted(&mut self, conversation: ConversationId, after: SyncAfter) {
        self.backfills.dispatcher.attach(
            &self.session,
            conversation,
            StartAt::Now { at_ver: 0 },
            None,
        );
        let Some(mut job) = self.jobs.remove(&conversation) else { return };
        // Pause immediately, so that no live event precedes the sync response.
        self.pause_feed(conversation, after, &mut job);
        if matches!(job.step, Step::Probe { .. }) {
            job.step = Step::Await { after };
        }
        job.probed = true;
        self.schedule(conversation, job);
    }

    fn retry_paused(&mut self) {
        for conversation in std::mem::take(&mut self.paused) {
            let Some(job) = self.jobs.get(&conversation) else { continue };
            match job.step {
                Step::Await { after } => self.recheck_attach(conversation, after),
                _ => self.ready.push(conversation),
            }
        }
    }
}

impl Runner {
    /// Checks whether the session has been attached, and reports an error after the deadline.
    fn recheck_attach(&mut self, conversation: ConversationId, after: SyncAfter) {
        let Some(mut job) = self.jobs.remove(&conversation) else { return };
        self.pause_feed(conversation, after, &mut job);
        let timed_out = job.started_at.elapsed() >= self.backfills.env.limits.home_deadline;
        let refusal = match job.step {
            // The owner did not list the user as a member.
            Step::Probe { .. } if job.probed => not_a_member(conversation),
            Step::Await { .. } if timed_out => Refusal {
                retry_after_ms: Some(1_000),
                ..Refusal::new(
                    ErrorCode::HomeUnavailable,
                    "the conversation's home is not responding",
                )
            },
            _ => {
                self.counter += 1;
                job.generation = self.counter;
                return self.schedule(conversation, job);
            }
        };
        self.send_error(&conversation, &job.syncs, &refusal);
        job.syncs.iter().for_each(|number| self.finish_sync(*number));
    }
}

fn not_a_member(id: ConversationId) -> Refusal {
    Refusal::new(id.non_member_code(), "you are not a member of this conversation")
}

/// Returns the position of a message, or `None` for other changes.
fn message_position(change: &wire::change::Change) -> Option<ChangePosition> {
    change.event.message().map(|message| ChangePosition { ver: change.ver, seq: message.seq })
}
