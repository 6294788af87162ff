//! A minimum data rate for request heads and bodies. It admits slow uplinks, but prevents a
//! slowloris client from holding a connection.

use std::time::Duration;

use tokio::time::Instant;

use crate::options::Limits;

#[derive(Clone, Copy, Debug)]
pub(crate) struct MinRate {
    /// The longest gap between two reads, and the grace period before the average applies.
    pub(crate) pause: Duration,
    /// The minimum average rate.
    pub(crate) bytes_per_second: u32,
}

impl MinRate {
    pub(crate) fn for_body(limits: &Limits) -> Self {
        Self { pause: limits.http_read_timeout, bytes_per_second: limits.http_bytes_per_second_min }
    }
}

/// The progress of reading one request head or body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadProgress {
    started: Instant,
    last_read: Instant,
    bytes: usize,
}

impl ReadProgress {
    pub(crate) fn begin() -> Self {
        let started = Instant::now();
        Self { started, last_read: started, bytes: 0 }
    }

    /// Records a read.
    pub(crate) fn record(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
        self.last_read = Instant::now();
    }

    /// Returns the time by which more data must arrive.
    pub(crate) fn deadline(&self, min_rate: MinRate) -> Instant {
        let bytes = u32::try_from(self.bytes).unwrap_or(u32::MAX);
        let allowance = Duration::from_secs(1) * bytes / min_rate.bytes_per_second.max(1);
        (self.started + min_rate.pause + allowance).min(self.last_read + min_rate.pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACE: MinRate = MinRate { pause: Duration::from_secs(15), bytes_per_second: 200 };

    /// Sends chunks at an interval, and returns how many arrived in time.
    async fn sent(pieces: usize, bytes: usize, interval: Duration) -> usize {
        let mut progress = ReadProgress::begin();
        for n in 0..pieces {
            tokio::time::advance(interval).await;
            if Instant::now() > progress.deadline(PACE) {
                return n;
            }
            progress.record(bytes);
        }
        pieces
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_sender_passes_but_a_stalled_or_trickling_one_times_out() {
        let second = Duration::from_secs(1);
        // 16 KiB at 300 bytes a second.
        assert_eq!(sent(55, 300, second).await, 55);
        assert_eq!(sent(10, 3_000, 14 * second).await, 10);
        assert_eq!(sent(10, 100_000, 16 * second).await, 0, "the pause is too long");
        assert_eq!(sent(1_000, 1, second).await, 15, "the average rate is too low");
    }
}
