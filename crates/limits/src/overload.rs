//! What a node sheds while its work waits too long for its turn: one kind after the other, messages
//! last. Each edge has one of these, and so has the owner of each shard.
//!
//! The delay is measured, and the shortest of an interval counts, as in CoDel (RFC 8289): a queue
//! that empties in between is a burst and no overload. In each interval at most one more kind is
//! shed, or one comes back, the last one first.

use std::time::Duration;

/// See the module.
const INTERVAL_MS: u64 = 500;
/// Operators are told of a change no more often.
const REPORT_INTERVAL_MS: u64 = 10_000;

/// What can be shed, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// Who writes.
    Typing,
    /// Who is there.
    Presence,
    /// Who has read what.
    Receipts,
    /// Pages of history, inboxes, searches.
    Reads,
    /// New sessions.
    Connections,
    Messages,
}

impl Work {
    /// All of it.
    pub const ALL: &'static [Self] = &[
        Self::Typing,
        Self::Presence,
        Self::Receipts,
        Self::Reads,
        Self::Connections,
        Self::Messages,
    ];

    /// As operators see it.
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

    /// It is shed when the rest waits longer than this, and comes back at half of it.
    fn delay_max(self) -> Duration {
        Duration::from_millis(match self {
            Self::Typing | Self::Presence | Self::Receipts => 200,
            Self::Reads => 250,
            Self::Connections => 500,
            Self::Messages => 1_000,
        })
    }
}

/// See the module. `now_ms`: on any clock that does not go back.
#[derive(Debug)]
pub struct Overload {
    order: &'static [Work],
    /// So many of them are shed.
    shed: usize,
    since_ms: u64,
    /// The shortest of this interval; none: nothing has had its turn.
    shortest: Option<Duration>,
    /// Of the last interval.
    delay: Duration,
    /// How many were shed when operators were told last, and when that was.
    reported: (usize, Option<u64>),
}

impl Overload {
    /// Nothing is shed. `order`: what the node can shed, ascending.
    #[must_use]
    pub fn new(order: &'static [Work], now_ms: u64) -> Self {
        debug_assert!(order.is_sorted());
        let (shortest, delay) = (None, Duration::ZERO);
        Self { order, shed: 0, since_ms: now_ms, shortest, delay, reported: (0, None) }
    }

    /// Some work has its turn now, and has waited so long for it.
    pub fn waited(&mut self, delay: Duration, now_ms: u64) {
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        self.idle(now_ms.saturating_sub(delay_ms));
        // However long it has waited: a process that stood still once has no overload.
        if now_ms.saturating_sub(self.since_ms) >= INTERVAL_MS {
            self.end_interval(delay);
            self.since_ms = now_ms;
        }
        self.shortest = Some(self.shortest.map_or(delay, |shortest| shortest.min(delay)));
    }

    /// Nothing waits now.
    pub fn idle(&mut self, now_ms: u64) {
        let over = now_ms.saturating_sub(self.since_ms) / INTERVAL_MS;
        self.since_ms += over * INTERVAL_MS;
        // More change nothing.
        for _ in 0..over.min(self.order.len() as u64 + 1) {
            self.end_interval(Duration::ZERO);
        }
    }

    /// `delay`: if nothing had its turn in this interval.
    fn end_interval(&mut self, delay: Duration) {
        self.delay = self.shortest.take().unwrap_or(delay);
        self.shed = self.next();
    }

    fn next(&self) -> usize {
        let (shed, rest) = self.order.split_at(self.shed);
        if rest.first().is_some_and(|next| self.delay > next.delay_max()) {
            self.shed + 1
        } else if shed.last().is_some_and(|last| self.delay <= last.delay_max() / 2) {
            self.shed - 1
        } else {
            self.shed
        }
    }

    /// What is shed now.
    #[must_use]
    pub fn shed(&self) -> &'static [Work] {
        &self.order[..self.shed]
    }

    /// How long work had to wait, at least, in the last interval.
    #[must_use]
    pub fn delay(&self) -> Duration {
        self.delay
    }

    /// Whether operators are to be told what is shed: it is news, and the last news are old enough.
    pub fn take_report(&mut self, now_ms: u64) -> bool {
        let (shed, at_ms) = self.reported;
        let is_due = at_ms.is_none_or(|at_ms| now_ms.saturating_sub(at_ms) >= REPORT_INTERVAL_MS);
        let is_told = shed != self.shed && is_due;
        if is_told {
            self.reported = (self.shed, Some(now_ms));
        }
        is_told
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Work comes every 10 ms, and waits so long. Returns what was shed at the end of each interval.
    fn serve(
        overload: &mut Overload,
        now_ms: &mut u64,
        delay_ms: u64,
        intervals: u64,
    ) -> Vec<usize> {
        let mut shed = Vec::new();
        for _ in 0..intervals {
            for _ in 0..INTERVAL_MS / 10 {
                overload.waited(Duration::from_millis(delay_ms), *now_ms);
                *now_ms += 10;
            }
            overload.idle(*now_ms);
            shed.push(overload.shed().len());
        }
        shed
    }

    #[test]
    fn one_kind_after_the_other_is_shed_and_the_last_comes_back_first() {
        let (mut overload, mut now) = (Overload::new(Work::ALL, 0), 0);
        assert_eq!(serve(&mut overload, &mut now, 200, 4), [0, 0, 0, 0], "that is no delay");
        assert_eq!(serve(&mut overload, &mut now, 201, 4), [1, 2, 3, 3], "reads may take longer");
        assert_eq!(serve(&mut overload, &mut now, 600, 4), [4, 5, 5, 5], "and messages longest");
        assert_eq!(serve(&mut overload, &mut now, 3_000, 2), [6, 6]);
        assert_eq!(overload.shed().last(), Some(&Work::Messages));
        assert_eq!(serve(&mut overload, &mut now, 300, 4), [5, 5, 5, 5], "connections wait on");
        assert_eq!(serve(&mut overload, &mut now, 1, 6), [4, 3, 2, 1, 0, 0]);
    }

    #[test]
    fn a_burst_that_ends_within_an_interval_sheds_nothing() {
        let (mut overload, mut now) = (Overload::new(Work::ALL, 0), 0);
        for _ in 0..100 {
            for n in 0..INTERVAL_MS / 10 {
                let delay_ms = if n == 7 { 5 } else { 2_000 };
                overload.waited(Duration::from_millis(delay_ms), now);
                now += 10;
            }
            assert_eq!(overload.shed(), []);
        }
    }

    #[test]
    fn work_that_waits_for_seconds_counts_once_each_time_and_idle_time_does_not() {
        let mut overload = Overload::new(Work::ALL, 0);
        for turn in 1..=6 {
            overload.waited(Duration::from_secs(2), turn * 2_000);
            assert_eq!(overload.shed().len() as u64, turn);
        }
        overload.idle(12_000 + 2 * INTERVAL_MS);
        assert_eq!(overload.shed().len(), 5, "the first of the two still had a long wait");
        overload.idle(u64::MAX);
        assert_eq!((overload.shed().len(), overload.delay()), (0, Duration::ZERO));
    }

    #[test]
    fn a_process_that_stood_still_once_sheds_typing_for_a_moment() {
        let (mut overload, mut now) = (Overload::new(Work::ALL, 0), 60_000);
        overload.waited(Duration::from_secs(60), now);
        assert_eq!(overload.shed(), [Work::Typing]);
        assert_eq!(serve(&mut overload, &mut now, 1, 2), [0, 0]);
    }

    #[test]
    fn operators_are_told_at_once_and_then_seldom() {
        let (mut overload, mut now) = (Overload::new(Work::ALL, 0), 0);
        let mut told = Vec::new();
        for round in 0..60 {
            let delay_ms = if round < 40 && round % 2 == 0 { 210 } else { 0 };
            serve(&mut overload, &mut now, delay_ms, 1);
            if overload.take_report(now) {
                told.push((round, overload.shed().len()));
            }
        }
        assert_eq!(told.first(), Some(&(0, 1)));
        assert_eq!(told.last().map(|(_, shed)| *shed), Some(0));
        assert!(told.len() <= 4, "{told:?}");
    }
}
