//! Measures the packet loss of a link, as in RTCP's sender and receiver reports (RFC 3550,
//! section 6.4).
//!
//! QUIC's own count misses the losses that [`redundancy`](crate::redundancy) repairs. Each end
//! therefore reports how many datagrams it has sent, and the other compares that with the number
//! that it has received.

use std::time::Duration;

use tokio::time::Instant;

/// The time constant of the moving average.
const MEMORY: Duration = Duration::from_secs(5);
/// Datagrams that are reported missing this soon after a silence were lost to an outage. At the
/// start of a link, they only show that an earlier report was delayed.
const OUTAGE_AFTERMATH: Duration = Duration::from_secs(2);
/// Fewer datagrams than this are too small a sample to show heavy loss.
const SAMPLE_MIN: f64 = 20.0;

/// The loss of one link, as fractions of the datagrams.
#[derive(Debug, Default)]
pub(crate) struct Loss {
    last_report: Option<Report>,
    /// When the link was established or last found silent.
    pub(crate) silent_at: Option<Instant>,
    /// Moving sums of the datagrams that the peer has sent, and of those that did not arrive.
    recent_sent: f64,
    recent_lost: f64,
    /// The peer's measurement of this node's datagrams.
    outbound: f64,
    /// QUIC's count of lost packets at the last check.
    lost_packets: Option<u64>,
    /// Whether the measurements apply. Otherwise the link counts as lossless.
    pub(crate) is_confirmed: bool,
}

#[derive(Clone, Copy, Debug)]
struct Report {
    at: Instant,
    sent: f64,
    /// The highest difference so far between sent and received datagrams. A delayed report has a
    /// lower one, because later datagrams have arrived before it.
    missing: f64,
}

impl Loss {
    pub(crate) fn new(now: Instant) -> Self {
        Self { silent_at: Some(now), ..Self::default() }
    }

    /// Records the peer's report, given the number of its datagrams that have been `received`.
    pub(crate) fn on_report(&mut self, sent: u64, received: u64, outbound: f64, now: Instant) {
        let mut report =
            Report { at: now, sent: sent as f64, missing: sent as f64 - received as f64 };
        report.missing = report.missing.max(self.last_report.unwrap_or(report).missing);
        let is_after_outage = self.silent_at.is_some_and(|at| now - at < OUTAGE_AFTERMATH);
        if let Some(last) = self.last_report.filter(|_| !is_after_outage) {
            let weight = (-(now - last.at).div_duration_f64(MEMORY)).exp();
            self.recent_sent = self.recent_sent * weight + (report.sent - last.sent).max(0.0);
            self.recent_lost = self.recent_lost * weight + (report.missing - last.missing);
        }
        self.last_report = Some(report);
        self.outbound = outbound.min(1.0);
    }

    /// Returns whether QUIC's count of lost packets has grown since the last call.
    pub(crate) fn has_new_losses(&mut self, lost_packets: u64) -> bool {
        self.lost_packets.replace(lost_packets).is_some_and(|before| lost_packets > before)
    }

    /// Returns the loss of the peer's datagrams.
    pub(crate) fn inbound(&self) -> f64 {
        (self.recent_lost / self.recent_sent.max(SAMPLE_MIN)).min(1.0)
    }

    /// Returns the loss of this node's datagrams.
    pub(crate) fn outbound(&self) -> f64 {
        if self.is_confirmed { self.outbound } else { 0.0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delayed_report_is_not_mistaken_for_loss() {
        let (mut loss, now) = (Loss::default(), Instant::now());
        for (sent, received) in [(10, 7), (110, 157), (210, 207)] {
            loss.on_report(sent, received, 0.0, now);
        }
        assert_eq!(loss.inbound(), 0.0);
        loss.on_report(410, 307, 0.0, now);
        assert_eq!(loss.inbound(), 0.25);
    }

    #[test]
    fn only_a_higher_count_means_new_losses() {
        let mut loss = Loss::default();
        assert_eq!([3, 3, 4].map(|count| loss.has_new_losses(count)), [false, false, true]);
    }
}
