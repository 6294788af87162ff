//! Session liveness: decides when to ping an edge and when to abandon it. Performs no I/O; the
//! caller passes in `now`.

use std::time::Duration;

use tokio::time::Instant;

/// Maximum number of times that the stall timeout doubles while consecutive edges acknowledge
/// nothing.
const STALL_DOUBLINGS: u32 = 3;
/// The fraction of the silence timeout after which a response is late, and then a pong.
const PATIENCE_DIVISOR: u32 = 16;

/// The liveness timers of one session.
pub(super) struct Liveness {
    heartbeat: Duration,
    /// Maximum silence while a response is outstanding.
    silence_max: Duration,
    stall_max: Duration,
    last_received: Instant,
    last_sent: Instant,
    /// The silence after which a late response causes a ping. It doubles while the home is slow.
    ping_delay: Duration,
    /// When the first ping of the current silence was sent.
    pinged_at: Option<Instant>,
    /// The time that the last ping took.
    round_trip: Duration,
    /// No pong is overdue before this time, which limits the rate of failovers.
    settled_at: Instant,
    /// The time since which a response has been outstanding.
    awaiting_since: Option<Instant>,
    /// The time since which messages have been pending without any acknowledgement.
    stalled_since: Option<Instant>,
}

impl Liveness {
    /// Creates the timers for a new session. `stalls` is the number of previous edges abandoned for
    /// acknowledging nothing.
    pub(super) fn new(
        heartbeat: Duration,
        silence_max: Duration,
        stall_max: Duration,
        stalls: u32,
        failed_over_at: Option<Instant>,
        now: Instant,
    ) -> Self {
        Self {
            heartbeat,
            silence_max,
            stall_max: stall_max * 2u32.pow(stalls.min(STALL_DOUBLINGS)),
            last_received: now,
            last_sent: now,
            ping_delay: silence_max / PATIENCE_DIVISOR,
            pinged_at: None,
            round_trip: Duration::ZERO,
            settled_at: failed_over_at.map_or(now, |at| at + silence_max),
            awaiting_since: None,
            stalled_since: None,
        }
    }

    pub(super) fn record_received(&mut self, now: Instant) {
        self.last_received = now;
        if let Some(pinged_at) = self.pinged_at.take() {
            self.round_trip = now - pinged_at;
        }
    }

    pub(super) fn record_ping(&mut self, now: Instant) {
        self.pinged_at.get_or_insert(now);
        self.ping_delay = (self.ping_delay * 2).min(self.silence_max / 2);
    }

    pub(super) fn record_sent(&mut self, now: Instant) {
        self.last_sent = now;
    }

    /// Records whether a response is outstanding and whether any messages are unacknowledged.
    pub(super) fn set_outstanding(
        &mut self,
        is_awaiting_response: bool,
        unacknowledged: bool,
        now: Instant,
    ) {
        if !is_awaiting_response && !unacknowledged {
            self.ping_delay = self.silence_max / PATIENCE_DIVISOR;
        }
        self.awaiting_since = is_awaiting_response.then(|| self.awaiting_since.unwrap_or(now));
        self.stalled_since = unacknowledged.then(|| self.stalled_since.unwrap_or(now));
    }

    /// Records an acknowledgement, which clears the stall timer and resets its timeout to
    /// `stall_max`.
    pub(super) fn record_ack(&mut self, stall_max: Duration) {
        (self.stalled_since, self.stall_max) = (None, stall_max);
        self.ping_delay = self.silence_max / PATIENCE_DIVISOR;
    }

    /// Returns how long the edge may currently be silent.
    pub(super) fn silence_timeout(&self) -> Duration {
        let idle_timeout = self.heartbeat * 2;
        if self.awaiting_since.is_some() {
            idle_timeout.min(self.silence_max)
        } else {
            idle_timeout
        }
    }

    /// Returns the start of the current silence: the last received frame or, if later, the time at
    /// which a response became outstanding.
    fn silent_since(&self) -> Instant {
        self.awaiting_since.map_or(self.last_received, |since| since.max(self.last_received))
    }

    /// Returns when to send the next ping: after a heartbeat interval without sending, or when a
    /// response is late. The pong distinguishes a slow home from a silent edge.
    pub(super) fn ping_at(&self) -> Instant {
        let heartbeat_at = self.last_sent + self.heartbeat;
        if self.awaiting_since.is_none() || self.pinged_at.is_some() {
            return heartbeat_at;
        }
        heartbeat_at.min(self.silent_since() + self.ping_delay)
    }

    /// Returns when the unanswered ping is overdue, so that other edges are tried in parallel.
    pub(super) fn overdue_at(&self) -> Option<Instant> {
        let patience = (self.silence_max / PATIENCE_DIVISOR).max(self.round_trip * 2);
        Some((self.pinged_at? + patience).max(self.settled_at))
    }

    /// Returns when the edge will be considered dead.
    pub(super) fn lost_at(&self) -> Instant {
        self.silent_since() + self.silence_timeout()
    }

    /// Returns when the edge will be abandoned for acknowledging nothing.
    pub(super) fn stalled_at(&self) -> Option<Instant> {
        Some(self.stalled_since? + self.stall_max)
    }

    /// Returns the earliest of the ping, silence and stall deadlines.
    pub(super) fn wakes_at(&self) -> Instant {
        let ping_or_timeout = self.ping_at().min(self.lost_at());
        self.stalled_at().map_or(ping_or_timeout, |stalled| stalled.min(ping_or_timeout))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn liveness(now: Instant, stalls: u32) -> Liveness {
        Liveness::new(10 * SECOND, 4 * SECOND, 3 * SECOND, stalls, None, now)
    }

    #[test]
    fn an_idle_edge_is_pinged_every_heartbeat_and_times_out_after_two() {
        let start = Instant::now();
        let mut edge = liveness(start, 0);
        assert_eq!((edge.ping_at(), edge.lost_at()), (start + 10 * SECOND, start + 20 * SECOND));
        edge.record_sent(start + 10 * SECOND);
        edge.record_received(start + 11 * SECOND);
        assert_eq!((edge.ping_at(), edge.lost_at()), (start + 20 * SECOND, start + 31 * SECOND));
    }

    #[test]
    fn an_edge_times_out_sooner_while_a_response_is_outstanding() {
        let start = Instant::now();
        let mut edge = liveness(start, 0);
        edge.record_sent(start + SECOND);
        edge.set_outstanding(true, false, start + SECOND);
        assert_eq!((edge.ping_at(), edge.lost_at()), (start + SECOND * 5 / 4, start + 5 * SECOND));
        edge.set_outstanding(true, false, start + 2 * SECOND);
        assert_eq!(edge.lost_at(), start + 5 * SECOND, "the timeout runs from the first request");
        edge.record_received(start + 4 * SECOND);
        assert_eq!(edge.lost_at(), start + 8 * SECOND);
        edge.set_outstanding(false, false, start + 4 * SECOND);
        assert_eq!(edge.lost_at(), start + 24 * SECOND);
    }

    #[test]
    fn a_slow_home_or_network_causes_few_pings_and_no_repeated_failovers() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let waiting = |failed_over_at| {
            let mut edge =
                Liveness::new(20 * SECOND, 8 * SECOND, 10 * SECOND, 0, failed_over_at, start);
            edge.set_outstanding(true, true, start);
            assert_eq!((edge.ping_at(), edge.overdue_at()), (at(500), None));
            edge.record_ping(at(500));
            edge
        };
        assert_eq!(waiting(Some(start)).overdue_at(), Some(at(8_000)));
        let mut edge = waiting(None);
        assert_eq!(edge.overdue_at(), Some(at(1_000)));
        edge.record_received(at(1_400));
        assert_eq!((edge.ping_at(), edge.overdue_at()), (at(2_400), None));
        edge.record_ping(at(2_400));
        assert_eq!(edge.overdue_at(), Some(at(2_400 + 2 * 900)));
    }

    #[test]
    fn a_stalled_edge_is_abandoned_and_the_next_gets_twice_the_timeout() {
        let start = Instant::now();
        let mut edge = liveness(start, 0);
        assert_eq!(edge.stalled_at(), None);
        edge.set_outstanding(false, true, start);
        edge.set_outstanding(false, true, start + SECOND);
        assert_eq!(edge.stalled_at(), Some(start + 3 * SECOND));
        assert_eq!(edge.wakes_at(), start + 3 * SECOND);
        edge.record_ack(3 * SECOND);
        assert_eq!(edge.stalled_at(), None);
        for (stalls, seconds) in [(1, 6), (3, 24), (9, 24)] {
            let mut next = liveness(start, stalls);
            next.set_outstanding(false, true, start);
            assert_eq!(next.stalled_at(), Some(start + seconds * SECOND));
        }
    }
}
