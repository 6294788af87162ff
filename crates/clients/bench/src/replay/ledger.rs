//! Records which client sent, acknowledged and received each message, and detects stalls.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use admin::console::TrafficProgress;
use checker::{Checker, Observed};
use client::Ack;
use parking_lot::Mutex;
use tokio::time::Instant;
use wire::client::event::MessagePayload;
use wire::{ConversationId, Epoch};

use super::plan::{Plan, Send};
use crate::samples::Samples;

/// Maximum number of error descriptions to keep.
const ERRORS_MAX: usize = 20;

pub(super) struct Ledger {
    plan: Arc<Plan>,
    quiet_timeout: Duration,
    watchers: usize,
    started_at: Mutex<Instant>,
    /// Time at which each message was passed to its client, in microseconds since the start. 0 if
    /// it has not been sent.
    sent_us: Vec<AtomicU64>,
    /// The highest acknowledged seq of each file.
    heads: Vec<AtomicU64>,
    /// The highest seq that each watcher has received for each file.
    received: Vec<Vec<AtomicU64>>,
    acked: AtomicU64,
    delivered: AtomicU64,
    reconnects: AtomicU64,
    progress_us: AtomicU64,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    checker: Checker,
    acks: Samples,
    deliveries: Samples,
    errors: Vec<String>,
    /// The messages that are waiting for a response.
    in_flight: BTreeSet<usize>,
}

/// A snapshot of the replay's progress.
pub(super) struct Snapshot {
    pub(super) planned: u64,
    pub(super) acked: u64,
    delivered: u64,
    watchers: u64,
    reconnects: u64,
    stalled_s: u64,
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { planned, delivered, watchers, reconnects, stalled_s, .. } = self;
        write!(f, "{delivered}/{} received by {watchers} watchers", planned * watchers)?;
        if *reconnects > 0 {
            write!(f, ", {reconnects} reconnects")?;
        }
        if *stalled_s >= 2 {
            write!(f, ", no progress for {stalled_s} s")?;
        }
        Ok(())
    }
}

impl Ledger {
    pub(super) fn new(plan: Arc<Plan>, watchers: usize, quiet_timeout: Duration) -> Self {
        let zeros = |n: usize| (0..n).map(|_| AtomicU64::new(0)).collect::<Vec<_>>();
        Self {
            quiet_timeout,
            watchers,
            started_at: Mutex::new(Instant::now()),
            sent_us: zeros(plan.sends.len()),
            heads: zeros(plan.files.len()),
            received: (0..watchers).map(|_| zeros(plan.files.len())).collect(),
            acked: AtomicU64::new(0),
            delivered: AtomicU64::new(0),
            reconnects: AtomicU64::new(0),
            progress_us: AtomicU64::new(0),
            inner: Mutex::default(),
            plan,
        }
    }

    /// Starts the clock.
    pub(super) fn begin(&self) {
        *self.started_at.lock() = Instant::now();
        self.progress_us.store(0, Relaxed);
    }

    pub(super) fn started_at(&self) -> Instant {
        *self.started_at.lock()
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started_at().elapsed()
    }

    pub(super) fn quiet_timeout(&self) -> Duration {
        self.quiet_timeout
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn mark_progress(&self) {
        self.progress_us.store(self.now_us(), Relaxed);
    }

    /// Records that message `n` is being passed to its author's client as the next message of
    /// `lane`.
    pub(super) fn record_send(&self, n: usize, lane: u64) {
        let send = &self.plan.sends[n];
        let mut inner = self.inner.lock();
        // The first message in flight starts the stall timeout.
        if inner.in_flight.is_empty() {
            self.mark_progress();
        }
        inner.in_flight.insert(n);
        inner.checker.sent(lane, self.plan.conversation(send), &send.author, &send.id, &send.text);
        self.sent_us[n].store(self.now_us().max(1), Relaxed);
    }

    /// Records that message `n` was acknowledged.
    pub(super) fn record_ack(&self, n: usize, ack: &Ack) {
        let send = &self.plan.sends[n];
        let latency_us = self.now_us().saturating_sub(self.sent_us[n].load(Relaxed));
        let Ack { seq, ver, epoch, ts_ms, duplicate, .. } = *ack;
        let ver = ver.unwrap_or(0);
        let ack = wire::command::Ack { seq, epoch: Epoch(epoch), ts_ms, duplicate, ver };
        let mut inner = self.inner.lock();
        inner.checker.acked(self.plan.conversation(send), &send.author, &send.id, &ack);
        inner.acks.record(Duration::from_micros(latency_us));
        inner.in_flight.remove(&n);
        drop(inner);
        self.heads[send.file].fetch_max(seq, Relaxed);
        self.acked.fetch_add(1, Relaxed);
        self.mark_progress();
    }

    /// Records that message `n` failed permanently.
    pub(super) fn record_failure(&self, n: usize, error: &client::SendError) {
        let Send { author, file, .. } = &self.plan.sends[n];
        self.inner.lock().in_flight.remove(&n);
        self.record_error(format!("{author} in {}: {error}", self.plan.files[*file].file));
    }

    /// Records an error to report if the run fails.
    pub(super) fn record_error(&self, error: String) {
        let mut inner = self.inner.lock();
        if inner.errors.len() < ERRORS_MAX {
            inner.errors.push(error);
        }
    }

    pub(super) fn record_reconnect(&self) {
        self.reconnects.fetch_add(1, Relaxed);
    }

    /// Records that a watcher received a message live.
    pub(super) fn record_delivery(
        &self,
        watcher: usize,
        name: &str,
        conversation: ConversationId,
        message: &MessagePayload,
    ) {
        let Some(file) = self.file_of(conversation) else { return };
        self.observe(name, conversation, message);
        if let Some(n) = self.plan.send_index(&message.message_id) {
            let sent = self.sent_us[n].load(Relaxed);
            let latency_us = self.now_us().saturating_sub(sent);
            self.inner.lock().deliveries.record(Duration::from_micros(latency_us));
        }
        self.received[watcher][file].fetch_max(message.seq, Relaxed);
        self.delivered.fetch_add(1, Relaxed);
        self.mark_progress();
    }

    /// Records that an observer received a message, live or from history.
    pub(super) fn observe(
        &self,
        observer: &str,
        conversation: ConversationId,
        message: &MessagePayload,
    ) {
        let Some(observed) = Observed::from_payload(message) else {
            self.record_error(format!(
                "{observer}: message {} of {conversation} has an invalid ID",
                message.seq
            ));
            return;
        };
        self.inner.lock().checker.observed(observer, conversation, &observed);
    }

    fn file_of(&self, conversation: ConversationId) -> Option<usize> {
        self.plan.files.iter().position(|file| file.conversation == Some(conversation))
    }

    /// Returns the files with acknowledged messages that this watcher has not received.
    pub(super) fn missing(&self, watcher: usize) -> Vec<usize> {
        let behind = |file: &usize| {
            self.received[watcher][*file].load(Relaxed) < self.heads[*file].load(Relaxed)
        };
        (0..self.plan.files.len()).filter(behind).collect()
    }

    /// Returns the time since the last ack or delivery, counting only time during which one was
    /// expected.
    pub(super) fn stalled_for(&self) -> Duration {
        let waiting = !self.inner.lock().in_flight.is_empty()
            || (0..self.watchers).any(|n| !self.missing(n).is_empty());
        if !waiting {
            self.mark_progress();
        }
        Duration::from_micros(self.now_us().saturating_sub(self.progress_us.load(Relaxed)))
    }

    /// Returns an error once there has been no progress for `quiet_timeout`. Cancel safe.
    pub(super) async fn wait_for_stall(&self) -> anyhow::Error {
        while self.stalled_for() < self.quiet_timeout {
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
        let Snapshot { planned, acked, .. } = self.snapshot();
        let last_error = self
            .inner
            .lock()
            .errors
            .last()
            .map(|error| format!("; last error: {error}"))
            .unwrap_or_default();
        anyhow::anyhow!(
            "no progress for {} s: {acked} of {planned} messages acknowledged{last_error}",
            self.quiet_timeout.as_secs()
        )
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        Snapshot {
            planned: self.plan.sends.len() as u64,
            acked: self.acked.load(Relaxed),
            delivered: self.delivered.load(Relaxed),
            watchers: self.watchers as u64,
            reconnects: self.reconnects.load(Relaxed),
            stalled_s: self.stalled_for().as_secs(),
        }
    }

    /// Returns the counts so far. The pause includes messages that are still waiting.
    pub(super) fn traffic_progress(&self) -> TrafficProgress {
        let inner = self.inner.lock();
        let oldest_us = inner.in_flight.iter().map(|n| self.sent_us[*n].load(Relaxed)).min();
        let waiting_ms =
            oldest_us.map_or(0, |sent_us| self.now_us().saturating_sub(sent_us) / 1_000);
        TrafficProgress {
            sent: self.sent_us.iter().filter(|sent_us| sent_us.load(Relaxed) > 0).count() as u64,
            acked: self.acked.load(Relaxed),
            pause_ms: waiting_ms.max(inner.acks.quantile(1.0).unwrap_or(0.0).ceil() as u64),
        }
    }

    /// Returns the checker's findings, given that `observers` should have received every message of
    /// every conversation. Call this after all observations are recorded.
    pub(super) fn report(&self, observers: &[String]) -> checker::Report {
        let mut inner = self.inner.lock();
        for conversation in self.plan.files.iter().filter_map(|file| file.conversation) {
            for observer in observers {
                inner.checker.complete(observer, conversation, 1);
            }
        }
        inner.checker.report()
    }

    /// Returns (p50, p99) in milliseconds for the time from send to ack, and for the time from send
    /// to each watcher.
    pub(super) fn latencies_ms(&self) -> [(f64, f64); 2] {
        let inner = self.inner.lock();
        [&inner.acks, &inner.deliveries]
            .map(|it| (it.p50().unwrap_or(0.0), it.p99().unwrap_or(0.0)))
    }

    pub(super) fn errors(&self) -> Vec<String> {
        self.inner.lock().errors.clone()
    }

    pub(super) fn reconnects(&self) -> u64 {
        self.reconnects.load(Relaxed)
    }
}
