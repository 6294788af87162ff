//! Measures how far a consumer is behind the committed log, in frames and in time.

use std::collections::VecDeque;
use std::time::Duration;

use telemetry::GaugeShare;
use tokio::time::Instant;
use wire::{ShardId, Slot};

/// When this many samples are stored, every second one is discarded.
const SAMPLES_MAX: usize = 256;

/// The lag of one consumer on one shard. Dropping it resets the gauges.
pub(crate) struct Lag {
    frames: GaugeShare,
    seconds: GaugeShare,
    /// The last reported cursor.
    cursor: Option<Slot>,
    /// The committed marks that the cursor has not reached, and when each was first seen.
    samples: VecDeque<(Slot, Instant)>,
}

impl Lag {
    pub(crate) fn new(consumer: &'static str, shard: ShardId) -> Self {
        let labels = [("consumer", consumer.to_owned()), ("shard", shard.to_string())];
        Self {
            frames: metrics::gauge!("hearth_consumer_lag_frames", &labels).into(),
            seconds: metrics::gauge!("hearth_consumer_lag_seconds", &labels).into(),
            cursor: None,
            samples: VecDeque::new(),
        }
    }

    /// Updates the gauges, and returns the lag in frames.
    pub(crate) fn report(&mut self, cursor: Slot, committed: Slot) -> u64 {
        self.cursor = Some(cursor);
        let frames = committed.0.saturating_sub(cursor.0);
        let age = self.oldest_age(cursor, committed, Instant::now());
        self.frames.set(frames);
        self.seconds.set(age.as_secs());
        frames
    }

    /// Updates the gauges for a consumer that may be blocked. Until its cursor is known, only new
    /// frames count.
    pub(crate) fn refresh(&mut self, committed: Slot) {
        self.report(self.cursor.unwrap_or(committed), committed);
    }

    /// Returns how long the oldest unprocessed frame has been known to be committed.
    fn oldest_age(&mut self, cursor: Slot, committed: Slot, now: Instant) -> Duration {
        if self.samples.len() >= SAMPLES_MAX {
            self.samples = self.samples.iter().copied().step_by(2).collect();
        }
        if self.samples.back().is_none_or(|(slot, _)| *slot < committed) {
            self.samples.push_back((committed, now));
        }
        self.samples.retain(|(slot, _)| *slot > cursor);
        self.samples.front().map_or(Duration::ZERO, |(_, seen)| now - *seen)
    }
}

#[cfg(test)]
mod tests {
    use wire::{Durability, RegionId, ZoneId};

    use super::*;

    #[test]
    fn the_lag_is_the_age_of_the_oldest_unprocessed_frame() {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        let (mut lag, start) = (Lag::new("test", shard), Instant::now());
        let mut age = |cursor, committed, second| {
            let now = start + Duration::from_secs(second);
            lag.oldest_age(Slot(cursor), Slot(committed), now).as_secs()
        };
        assert_eq!(age(5, 5, 0), 0);
        for second in 100..2_000 {
            assert_eq!(age(5, second, second), second - 100, "idle time does not count");
        }
        assert_eq!(age(1_998, 1_999, 2_003), 4);
        assert_eq!(age(1_999, 1_999, 2_004), 0);
        assert!(lag.samples.capacity() <= 2 * SAMPLES_MAX);
    }
}
