//! Runs one consumer for one shard and term: follows the log, bounds outstanding work, writes the
//! cursor and reports the lag. If the consumer fails or panics, a new instance resumes from the
//! cursor after a backoff. An unreadable row also blocks the consumer, because skipping it would
//! silently lose its effects.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use conversation::log::{LogFrame, LogFrameError};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tasks::{Backoff, Tasks};
use wire::Position;

use super::{Consumer, ConsumerContext, ConsumerError, ConsumerFactory, Consumers, Done};
use crate::lag::Lag;
use crate::log_tail::{CommittedLog, LogTail, Next, Page, mark_interval};
use shard_client::ShardClient;

const RETRY_BACKOFF: Duration = Duration::from_millis(200);
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(10);
const LAG_INTERVAL: Duration = Duration::from_millis(500);
/// Keeps the lag metrics current while the consumer waits for the store.
const BLOCKED_LAG_INTERVAL: Duration = Duration::from_secs(5);

/// Default limit on the frames of one shard that a consumer processes concurrently.
pub const FRAMES_OPEN_DEFAULT: usize = 256;

/// Receives the status of the consumers of one shard.
pub trait LagObserver: Send + Sync {
    /// Records how many committed frames a consumer has not finished, and whether it is failing.
    fn record_lag(&self, name: &'static str, lag_frames: u64, is_failing: bool);
}

/// Starts all consumers of a term.
pub fn start(
    consumers: &Consumers,
    log: &CommittedLog,
    shard_client: &ShardClient,
    observer: Arc<dyn LagObserver>,
    frames_open_max: usize,
    tasks: &Tasks,
) {
    for runner in all(consumers, log, shard_client, Some(&observer), frames_open_max) {
        tasks.spawn("consumer", runner);
    }
}

/// Returns one future per consumer, which runs it until the term ends.
pub(super) fn all(
    consumers: &Consumers,
    log: &CommittedLog,
    shard_client: &ShardClient,
    observer: Option<&Arc<dyn LagObserver>>,
    frames_open_max: usize,
) -> Vec<BoxFuture<'static, ()>> {
    let mut runners = Vec::new();
    for factory in &consumers.factories {
        let name = factory().name();
        let runner = Runner {
            name,
            factory: factory.clone(),
            log: log.clone(),
            context: ConsumerContext {
                shard: log.shard,
                store: log.store.clone(),
                projected: log.projected.clone(),
                shard_client: shard_client.clone(),
            },
            observer: observer.cloned(),
            frames_open_max: frames_open_max.max(1),
            lag: Mutex::new(Lag::new(name, log.shard)),
        };
        runners.push(runner.run().boxed());
    }
    runners
}

struct Runner {
    name: &'static str,
    factory: ConsumerFactory,
    log: CommittedLog,
    context: ConsumerContext,
    /// `None` when running outside the shard's owner.
    observer: Option<Arc<dyn LagObserver>>,
    frames_open_max: usize,
    lag: Mutex<Lag>,
}

/// The reason why a consumer stopped.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Consumer(#[from] ConsumerError),
    #[error("failed to decode a log row: {0}")]
    Row(#[from] LogFrameError),
    #[error("the consumer panicked")]
    Panicked,
}

impl Runner {
    async fn run(self) {
        let refresh = async {
            let mut ticks = mark_interval(self.log.marks_origin, BLOCKED_LAG_INTERVAL);
            ticks.tick().await;
            loop {
                ticks.tick().await;
                let committed = *self.log.committed.borrow();
                self.lag.lock().refresh(committed);
            }
        };
        tokio::select! {
            biased;
            () = self.consume() => {}
            () = refresh => {}
        }
    }

    async fn consume(&self) {
        let mut backoff = Backoff::new(RETRY_BACKOFF, RETRY_BACKOFF_MAX);
        // The cursor at the time of the last failure.
        let mut failed_at = None;
        loop {
            let mut cursor = Position::default();
            let attempt = AssertUnwindSafe(self.attempt(&mut cursor, failed_at)).catch_unwind();
            let failure = match attempt.await {
                Ok(Ok(())) => return,
                Ok(Err(failure)) => failure,
                Err(_) => Failure::Panicked,
            };
            if failed_at.replace(cursor) != Some(cursor) {
                backoff.reset();
            }
            metrics::counter!("hearth_consumer_failures_total", "consumer" => self.name)
                .increment(1);
            tracing::error!(
                consumer = self.name,
                shard = %self.log.shard,
                slot = cursor.slot.0,
                %failure,
                "consumer failed, retrying from its cursor"
            );
            self.report(cursor, failed_at);
            tokio::select! {
                () = self.log.term_ended.cancelled() => return,
                () = backoff.pause() => {}
            }
        }
    }

    /// Runs a new consumer instance until it fails or the term ends. Updates `done` with its
    /// progress.
    async fn attempt(
        &self,
        done: &mut Position,
        failed_at: Option<Position>,
    ) -> Result<(), Failure> {
        let consumer = (self.factory)();
        let needs_history = consumer.needs_history();
        let open = async {
            let mut tail = LogTail::open(self.name, self.log.clone()).await;
            if !needs_history {
                tail.skip_history().await;
            }
            tail
        };
        let Some(mut tail) = self.log.term_ended.run_until_cancelled(open).await else {
            return Ok(());
        };
        *done = tail.cursor();
        let mut work = ActiveConsumer {
            runner: self,
            window: Window { may_run_ahead: consumer.may_run_ahead(), ..Window::default() },
            consumer,
            cursor: done,
            failed_at,
            tick: tokio::time::interval(LAG_INTERVAL),
        };
        work.consumer.begin(&self.context);
        let result = tokio::select! {
            result = work.follow(&mut tail) => result,
            () = self.log.term_ended.cancelled() => Ok(()),
        };
        let cursor = *work.cursor;
        drop(work);
        tail.write_cursor(cursor).await;
        result
    }

    /// Reports the lag. The consumer is reported as failing until the cursor has passed
    /// `failed_at`.
    fn report(&self, cursor: Position, failed_at: Option<Position>) {
        let committed = *self.log.committed.borrow();
        let lag = self.lag.lock().report(cursor.slot, committed);
        let is_failing = failed_at.is_some_and(|at| cursor <= at);
        if let Some(observer) = &self.observer {
            observer.record_lag(self.name, lag, is_failing);
        }
    }
}

/// The source of a frame.
enum Origin {
    Log,
    Rebuilt,
}

/// A running consumer instance and its progress.
struct ActiveConsumer<'a> {
    runner: &'a Runner,
    consumer: Box<dyn Consumer>,
    window: Window,
    /// All frames before this position are fully processed.
    cursor: &'a mut Position,
    /// The cursor at which the previous instance failed.
    failed_at: Option<Position>,
    tick: tokio::time::Interval,
}

impl ActiveConsumer<'_> {
    async fn follow(&mut self, tail: &mut LogTail) -> Result<(), Failure> {
        loop {
            let has_room = self.window.len() < self.runner.frames_open_max;
            tokio::select! {
                biased;
                Some((number, done)) = self.window.running.next() => {
                    self.window.complete(number, done)?;
                    self.advance_cursor(tail.cursor());
                }
                next = tail.next(has_room) => match next {
                    Next::Frame(frame) => if tail.is_next(frame.slot) {
                        let at = frame.at();
                        self.process_frame(frame, Origin::Log, tail.cursor()).await?;
                        tail.advance_past(at);
                        self.advance_cursor(tail.cursor());
                    },
                    Next::Behind => {
                        self.catch_up(tail).await?;
                        self.runner.report(*self.cursor, self.failed_at);
                    }
                    Next::WriteCursor => {
                        self.runner.report(*self.cursor, self.failed_at);
                        tail.write_cursor(*self.cursor).await;
                    }
                    Next::Ended => return Ok(()),
                },
            }
        }
    }

    /// Reads and processes one page of the log from the store.
    async fn catch_up(&mut self, tail: &mut LogTail) -> Result<(), Failure> {
        match tail.read_page().await {
            Page::Rows(rows) => {
                for (at, frame) in rows {
                    self.process_frame(Arc::new(frame?), Origin::Log, tail.cursor()).await?;
                    tail.advance_past(at);
                    self.advance_cursor(tail.cursor());
                }
            }
            Page::Rebuilt(frame) => {
                self.process_frame(Arc::new(frame), Origin::Rebuilt, tail.cursor()).await?
            }
            Page::RebuiltAll => self.advance_cursor(tail.cursor()),
        }
        tokio::task::coop::consume_budget().await;
        Ok(())
    }

    /// Passes a frame to the consumer once the window has room. While waiting, it keeps driving
    /// outstanding work and reporting the lag.
    async fn process_frame(
        &mut self,
        frame: Arc<LogFrame>,
        origin: Origin,
        before: Position,
    ) -> Result<(), Failure> {
        let Self { runner, consumer, window, cursor, failed_at, tick } = self;
        while window.len() >= runner.frames_open_max {
            tokio::select! {
                Some((number, done)) = window.running.next() => window.complete(number, done)?,
                _ = tick.tick() => runner.report(**cursor, *failed_at),
            }
            **cursor = window.first().unwrap_or(before);
        }
        let frame = match origin {
            Origin::Log => consumer.on_frame(frame, &runner.context),
            Origin::Rebuilt => consumer.on_rebuilt_frame(frame, &runner.context),
        };
        tokio::pin!(frame);
        let done = loop {
            tokio::select! {
                biased;
                Some((number, done)) = window.running.next() => {
                    window.complete(number, done)?;
                    **cursor = window.first().unwrap_or(before);
                }
                done = &mut frame => break done?,
                _ = tick.tick() => runner.report(**cursor, *failed_at),
            }
        };
        if let Done::When(done) = done {
            window.push(before, done);
        }
        Ok(())
    }

    /// Advances the cursor to the first unfinished frame, or to `read_cursor` if all frames are
    /// finished.
    fn advance_cursor(&mut self, read_cursor: Position) {
        *self.cursor = self.window.first().unwrap_or(read_cursor);
    }
}

type Outcome = Result<(), ConsumerError>;

/// The frames with outstanding work.
#[derive(Default)]
struct Window {
    /// The cursor before each unfinished frame, by its sequence number.
    unfinished: BTreeMap<u64, Position>,
    next_number: u64,
    /// See [`Consumer::may_run_ahead`].
    may_run_ahead: bool,
    running: FuturesUnordered<BoxFuture<'static, (u64, Outcome)>>,
}

impl Window {
    /// Returns the number of frames that count towards the limit.
    fn len(&self) -> usize {
        match self.unfinished.keys().next() {
            Some(first) if !self.may_run_ahead => (self.next_number - first) as usize,
            Some(_) | None => self.unfinished.len(),
        }
    }

    /// Returns the cursor before the first unfinished frame.
    fn first(&self) -> Option<Position> {
        self.unfinished.values().next().copied()
    }

    fn push(&mut self, before: Position, done: BoxFuture<'static, Outcome>) {
        let number = self.next_number;
        self.next_number += 1;
        self.unfinished.insert(number, before);
        self.running.push(Box::pin(async move { (number, done.await) }));
    }

    fn complete(&mut self, number: u64, outcome: Outcome) -> Outcome {
        outcome?;
        self.unfinished.remove(&number);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use wire::{Epoch, Slot};

    use super::*;

    fn at(slot: u64) -> Position {
        Position { epoch: Epoch(1), slot: Slot(slot) }
    }

    #[test]
    fn the_cursor_stops_at_the_first_unfinished_frame() {
        let mut window = Window::default();
        for slot in 3..6 {
            window.push(at(slot), Box::pin(std::future::pending()));
        }
        window.complete(1, Ok(())).unwrap();
        assert_eq!((window.first(), window.len()), (Some(at(3)), 3));
        window.complete(0, Ok(())).unwrap();
        assert_eq!((window.first(), window.len()), (Some(at(5)), 1));
        window.complete(2, Err(ConsumerError::Failed("x".into()))).unwrap_err();
        assert_eq!(window.first(), Some(at(5)), "the cursor must not pass a failed frame");
        window.complete(2, Ok(())).unwrap();
        assert_eq!(window.first(), None);
    }
}
