//! Measures the silence of one link, and distinguishes stalls from partitions.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// A gap of more than this many check intervals means that this node was suspended, not that the
/// peer was silent.
const SUSPENDED_CHECKS: u32 = 3;
/// Time for which a stall extends the grace period.
const STALL_WINDOW: Duration = Duration::from_secs(60);
/// With this many, the grace period outlasts the idle timeout of the link.
const STALLS_MAX: usize = 8;
/// Maximum time between the end of a partition and the arrival of the reports that it delayed.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(1);
/// Time for which a late check shows that this node lacks CPU time.
const LATE_WINDOW: Duration = Duration::from_secs(5);

/// Measures how long a peer has been silent, and how often it has recovered from that.
#[derive(Debug)]
pub(crate) struct SilenceClock {
    datagrams: u64,
    received: Instant,
    checked: Instant,
    /// When the link became healthy again or this node resumed, newest first.
    stalls: VecDeque<Instant>,
    /// When a check was last late by a whole interval.
    late_at: Option<Instant>,
    /// When the peer last reported a silence that this node did not cause.
    partitioned_at: Option<Instant>,
}

impl SilenceClock {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            datagrams: 0,
            received: now,
            checked: now,
            stalls: VecDeque::new(),
            late_at: None,
            partitioned_at: None,
        }
    }

    /// Returns the factor of the grace period, which is the number of recent stalls.
    ///
    /// A node that lacks CPU time stalls repeatedly, and a takeover of its shards would add to the
    /// load. This extends Lifeguard's local health multiplier to stalls at either end of a link.
    pub(crate) fn grace_factor(&self) -> u32 {
        self.stalls.iter().filter(|at| at.elapsed() < STALL_WINDOW).count().max(1) as u32
    }

    /// Records that the link is healthy again.
    pub(crate) fn on_recovery(&mut self, now: Instant) {
        if self.partitioned_at.is_none_or(|at| now - at > REPORT_DELAY_MAX) {
            self.record_stall(now);
        }
    }

    /// Records the peer's report that this node was silent. A stalled peer measures no silence, so
    /// if this node was running too, a recovery just before or after the report ends a partition.
    pub(crate) fn on_silence_reported(&mut self, now: Instant) {
        if self.late_at.is_none_or(|at| now - at > LATE_WINDOW) {
            self.partitioned_at = Some(now);
            self.stalls.retain(|at| now - *at > REPORT_DELAY_MAX);
        }
    }

    fn record_stall(&mut self, now: Instant) {
        self.stalls.push_front(now);
        self.stalls.truncate(STALLS_MAX);
    }

    /// Returns how long the peer has been silent, excluding time in which this node was suspended.
    pub(crate) fn silence(
        &mut self,
        datagrams: u64,
        now: Instant,
        check_interval: Duration,
    ) -> Duration {
        let since = now - self.checked;
        let was_suspended = since > check_interval * SUSPENDED_CHECKS;
        if was_suspended {
            self.record_stall(now);
        }
        if since >= check_interval * 2 {
            self.late_at = Some(now);
        }
        if datagrams != self.datagrams {
            (self.datagrams, self.received) = (datagrams, now);
        } else if was_suspended {
            self.received = (self.received + since).min(now);
        }
        self.checked = now;
        now - self.received
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_not_counted_while_this_node_is_suspended() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut clock = SilenceClock::new(start);
        let mut silence =
            |datagrams, now| clock.silence(datagrams, now, Duration::from_millis(200));
        assert_eq!(silence(0, at(100)), Duration::from_millis(100));
        assert_eq!(silence(0, at(200)), Duration::from_millis(200));
        // The node was suspended for ten seconds.
        assert_eq!(silence(0, at(10_200)), Duration::from_millis(200));
        assert_eq!(silence(0, at(10_300)), Duration::from_millis(300));
        assert_eq!(silence(1, at(10_400)), Duration::ZERO);
    }

    #[test]
    fn repeated_suspensions_of_this_node_extend_the_grace_period_up_to_a_limit() {
        let start = Instant::now();
        let mut clock = SilenceClock::new(start);
        for n in 1..20 {
            clock.silence(n, start + Duration::from_secs(n), Duration::from_millis(200));
            clock.on_silence_reported(start + Duration::from_secs(n));
            assert_eq!(u64::from(clock.grace_factor()), n.min(8));
        }
    }
}
