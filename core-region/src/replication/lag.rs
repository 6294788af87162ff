//! The replication lag of a followed shard. The lag in time keeps growing while the serving region
//! is unreachable, when the number of missing frames is unknown.

use std::collections::BTreeMap;
use std::time::Duration;

use telemetry::GaugeShare;
use tokio::time::Instant;
use wire::{ShardId, Slot};

const PUBLISH_INTERVAL: Duration = Duration::from_secs(5);

/// Dropping it resets the gauges.
pub(super) struct FollowerLag {
    frames: GaugeShare,
    seconds: GaugeShare,
    /// The replica has everything that was committed before this time.
    complete_at: Instant,
    /// An earlier poll that the replica has not caught up with. Under load, it may never catch up
    /// with the latest one.
    target: Option<(Slot, Instant)>,
}

impl FollowerLag {
    pub(super) fn new(shard: ShardId, region: String) -> Self {
        let shard = shard.to_string();
        let frames = metrics::gauge!("hearth_follower_lag_frames", "shard" => shard.clone()).into();
        let seconds =
            metrics::gauge!("hearth_follower_lag_seconds", "shard" => shard, "region" => region)
                .into();
        Self { frames, seconds, complete_at: Instant::now(), target: None }
    }

    /// Records the follower's position, and the end of the serving region's log at the last poll.
    pub(super) fn observe(&mut self, next: Slot, missing: u64, last_poll: Option<(Slot, Instant)>) {
        self.frames.set(missing);
        for (end, polled_at) in self.target.take().into_iter().chain(last_poll) {
            if next >= end {
                (self.complete_at, self.target) = (polled_at, None);
            } else {
                self.target.get_or_insert((end, polled_at));
            }
        }
    }

    pub(super) fn publish(&self) {
        self.seconds.set(self.complete_at.elapsed().as_secs());
    }
}

/// Keeps the gauges current while `work` runs, because it may wait for the store indefinitely.
pub(super) async fn publish_during<T>(
    lags: &BTreeMap<ShardId, FollowerLag>,
    work: impl Future<Output = T>,
) -> T {
    tokio::pin!(work);
    loop {
        match tokio::time::timeout(PUBLISH_INTERVAL, &mut work).await {
            Ok(output) => return output,
            Err(_) => lags.values().for_each(FollowerLag::publish),
        }
    }
}
