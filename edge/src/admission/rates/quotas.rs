//! The sizes and refill rates of a tenant's token buckets.

use std::num::NonZeroU32;
use std::time::Duration;

use governor::Quota;
use topology::world::TenantLimits;

/// The burst size for [`TenantLimits::frames_per_second`], in seconds.
const FRAMES_BURST_SECONDS: u16 = 4;
/// Usage reaches the region up to two sync intervals late. Regional buckets are larger by this
/// much, so that they do not reject what an edge correctly admitted.
const SYNC_DELAY: Duration = Duration::from_secs(2);

pub(super) struct Quotas {
    pub(super) sends: Quota,
    /// The quota of the whole tenant.
    pub(super) all_sends: Option<Quota>,
    pub(super) conversations: Quota,
    pub(super) members: Quota,
    pub(super) requests: Quota,
    pub(super) frames: Quota,
    pub(super) app: Quota,
}

pub(super) fn non_zero(n: u16) -> NonZeroU32 {
    NonZeroU32::new(u32::from(n)).unwrap_or(NonZeroU32::MIN)
}

impl Quotas {
    pub(super) fn from_limits(limits: &TenantLimits) -> Self {
        let sends = Quota::per_second(non_zero(limits.sends_per_second));
        let conversations = Quota::per_minute(non_zero(limits.conversations_per_minute));
        let frames = non_zero(limits.frames_per_second);
        let frames_burst = frames.saturating_mul(non_zero(FRAMES_BURST_SECONDS));
        Self {
            sends: sends.allow_burst(non_zero(limits.sends_burst)),
            all_sends: limits.tenant_sends_per_second.map(|max| Quota::per_second(non_zero(max))),
            conversations: conversations.allow_burst(non_zero(limits.conversations_burst)),
            members: Quota::per_hour(non_zero(limits.members_added_per_hour)),
            requests: Quota::per_minute(non_zero(limits.requests_per_minute)),
            app: Quota::per_second(
                NonZeroU32::new(limits.app_requests_per_second).unwrap_or(NonZeroU32::MIN),
            ),
            frames: Quota::per_second(frames).allow_burst(frames_burst),
        }
    }
}

/// Returns the cost of `count` tokens and the capacity of the regional bucket, both as refill
/// times.
pub(super) fn as_durations(quota: Quota, count: u32) -> (Duration, Duration) {
    let interval = quota.replenish_interval();
    (interval.saturating_mul(count), interval.saturating_mul(quota.burst_size().get()) + SYNC_DELAY)
}
