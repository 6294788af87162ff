//! Load shedding based on queueing delay. Kinds of work are shed one after another, with messages
//! last. Each edge and each shard owner has its own controller.
//!
//! As in CoDel (RFC 8289), the controller uses the minimum delay within an interval: a queue that
//! drains during the interval indicates a burst rather than overload. In each interval, at most one
//! more kind of work is shed or restored. The kind shed last is restored first.

use std::time::Duration;

/// Length of the interval over which the minimum delay is measured.
const INTERVAL_MS: u64 = 500;
/// Minimum time between two reports to operators.
const REPORT_INTERVAL_MS: u64 = 10_000;

/// The kinds of work that can be shed, in shedding order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// Typing indicators.
    Typing,
    /// Presence updates.
    Presence,
    /// Read and delivery receipts.
    Receipts,
    /// History pages, inboxes and searches.
    Reads,
    /// New sessions.
    Connections,
    Messages,
}

impl Work {
    /// All kinds of work, in shedding order.
    pub const ALL: &'static [Self] = &[
        Self::Typing,
        Self::Presence,
        Self::Receipts,
        Self::Reads,
        Self::Connections,
        Self::Messages,
    ];

    /// Returns the name shown to operators.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Typing => "typing",
            Self::Presence => "presence",
            Self::Receipts => "receipts",
            Self::Reads => "reads",
            Self::Connections => "connections",
            Self::Messages => "messages",
        }
    }

    /// Returns the queueing delay above which this kind is shed. It is restored at half that delay.
    fn delay_max(self) -> Duration {
        Duration::from_millis(match self {
            Self::Typing | Self::Presence | Self::Receipts => 200,
            Self::Reads => 250,
            Self::Connections => 500,
            Self::Messages => 1_000,
        })
    }
}

/// The load-shedding controller. Every `now_ms` argument must come from the same monotonic clock.
#[derive(Debug)]
pub struct Overload {
    order: &'static [Work],
    /// Number of leading kinds in `order` that are being shed.
    shed: usize,
    since_ms: u64,
    /// Minimum delay in the current interval, or `None` if no work has been dequeued in it.
    shortest: Option<Duration>,
    /// Minimum delay in the previous interval.
    delay: Duration,
    /// The value of `shed` at the last report to operators, and the time of that report.
    reported: (usize, Option<u64>),
}

impl Overload {
    /// Creates a controller that sheds nothing initially. `order` lists the kinds that the node can
    /// shed, in ascending order.
    #[must_use]
    pub fn new(order: &'static [Work], now_ms: u64) -> Self {
        debug_assert!(order.is_sorted());
        let (shortest, delay) = (None, Duration::ZERO);
        Self { order, shed: 0, since_ms: now_ms, shortest, delay, reported: (0, None) }
    }

    /// Records that an item of work was dequeued after waiting for `delay`.
    pub fn on_dequeue(&mut self, delay: Duration, now_ms: u64) {
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        self.on_idle(now_ms.saturating_sub(delay_ms));
        // End only one interval, however long the wait was: a single process stall is not overload.
        if now_ms.saturating_sub(self.since_ms) >= INTERVAL_MS {
            self.end_interval(delay);
            self.since_ms = now_ms;
        }
        self.shortest = Some(self.shortest.map_or(delay, |shortest| shortest.min(delay)));
    }

    /// Records that the queue is empty.
    pub fn on_idle(&mut self, now_ms: u64) {
        let elapsed = now_ms.saturating_sub(self.since_ms) / INTERVAL_MS;
        self.since_ms += elapsed * INTERVAL_MS;
        // Further idle intervals would have no effect.
        for _ in 0..elapsed.min(self.order.len() as u64 + 1) {
            self.end_interval(Duration::ZERO);
        }
    }

    /// Ends the current interval. `delay` is used if no work was dequeued in it.
    fn end_interval(&mut self, delay: Duration) {
        self.delay = self.shortest.take().unwrap_or(delay);
        self.shed = self.next_level();
    }

    fn next_level(&self) -> usize {
        let (shed, rest) = self.order.split_at(self.shed);
        if rest.first().is_some_and(|next| self.delay > next.delay_max()) {
            self.shed + 1
        } else if shed.last().is_some_and(|last| self.delay <= last.delay_max() / 2) {
            self.shed - 1
        } else {
            self.shed
        }
    }

    /// Returns the kinds of work currently being shed.
    #[must_use]
    pub fn shed(&self) -> &'static [Work] {
        &self.order[..self.shed]
    }

    /// Returns the minimum queueing delay in the previous interval.
    #[must_use]
    pub fn delay(&self) -> Duration {
        self.delay
    }

    /// Returns whether the shedding level should be reported to operators now, and if so marks it
    /// as reported. A report is due if the level has changed and the previous report is old enough.
    pub fn take_report(&mut self, now_ms: u64) -> bool {
        let (shed, at_ms) = self.reported;
        let is_due = at_ms.is_none_or(|at_ms| now_ms.saturating_sub(at_ms) >= REPORT_INTERVAL_MS);
        let should_report = shed != self.shed && is_due;
        if should_report {
            self.reported = (self.shed, Some(now_ms));
        }
        should_report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Dequeues work every 10 ms with a delay of `delay_ms`. Returns the number of kinds shed at
    /// the end of each interval.
    fn serve(
        overload: &mut Overload,
        now_ms: &mut u64,
        delay_ms: u64,
        intervals: u64,
    ) -> Vec<usize> {
        let mut shed = Vec::new();
        for _ in 0..intervals {
            for _ in 0..INTERVAL_MS / 10 {
                overload.on_dequeue(Duration::from_millis(delay_ms), *now_ms);
                *now_ms += 10;
            }
            overload.on_idle(*now_ms);
            shed.push(overload.shed().len());
        }
        shed
    }

    #[test]
    fn kinds_are_shed_one_at_a_time_and_restored_in_reverse_order() {
        let (mut overload, mut now) = (Overload::new(Work::ALL, 0), 0);
        assert_eq!(
            serve(&mut overload, &mut now, 200, 4),
            [0, 0, 0, 0],
            "the delay is within the limit"
        );
        assert_eq!(
            serve(&mut overload, &mut now, 201, 4),
            [1, 2, 3, 3],
            "reads tolerate a longer delay"
        );
        assert_eq!(
            serve(&mut overload, &mut now, 600, 4),
            [4, 5, 5, 5],
            "messages tolerate the longest delay"
        );
        assert_eq!(serve(&mut overload, &mut now, 3_000, 2), [6, 6]);
        assert_eq!(overload.shed().last(), Some(&Work::Messages));
        assert_eq!(
            serve(&mut overload, &mut now, 300, 4),
            [5, 5, 5, 5],
            "connections are still shed"
        );
        assert_eq!(serve(&mut overload, &mut now, 1, 6), [4, 3, 2, 1, 0, 0]);
    }

    #[test]
    fn a_burst_that_ends_within_an_interval_sheds_nothing() {
        let (mut overload, mut now) = (Overload::new(Work::ALL, 0), 0);
        for _ in 0..100 {
            for n in 0..INTERVAL_MS / 10 {
                let delay_ms = if n == 7 { 5 } else { 2_000 };
                overload.on_dequeue(Duration::from_millis(delay_ms), now);
                now += 10;
            }
            assert_eq!(overload.shed(), []);
        }
    }

    #[test]
    fn each_long_wait_counts_as_one_interval_and_idle_time_restores_work() {
        let mut overload = Overload::new(Work::ALL, 0);
        for round in 1..=6 {
            overload.on_dequeue(Duration::from_secs(2), round * 2_000);
            assert_eq!(overload.shed().len() as u64, round);
        }
        overload.on_idle(12_000 + 2 * INTERVAL_MS);
        assert_eq!(
            overload.shed().len(),
            5,
            "the first of the two intervals still had a long delay"
        );
        overload.on_idle(u64::MAX);
        assert_eq!((overload.shed().len(), overload.delay()), (0, Duration::ZERO));
    }

    #[test]
    fn a_single_stall_sheds_only_typing_and_only_briefly() {
        let (mut overload, mut now) = (Overload::new(Work::ALL, 0), 60_000);
        overload.on_dequeue(Duration::from_secs(60), now);
        assert_eq!(overload.shed(), [Work::Typing]);
        assert_eq!(serve(&mut overload, &mut now, 1, 2), [0, 0]);
    }

    #[test]
    fn the_first_change_is_reported_immediately_and_later_reports_are_rate_limited() {
        let (mut overload, mut now) = (Overload::new(Work::ALL, 0), 0);
        let mut reports = Vec::new();
        for round in 0..60 {
            let delay_ms = if round < 40 && round % 2 == 0 { 210 } else { 0 };
            serve(&mut overload, &mut now, delay_ms, 1);
            if overload.take_report(now) {
                reports.push((round, overload.shed().len()));
            }
        }
        assert_eq!(reports.first(), Some(&(0, 1)));
        assert_eq!(reports.last().map(|(_, shed)| *shed), Some(0));
        assert!(reports.len() <= 4, "{reports:?}");
    }
}
