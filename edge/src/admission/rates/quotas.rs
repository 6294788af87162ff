//! How large a tenant's buckets are, and how fast they refill.

use std::num::NonZeroU32;
use std::time::Duration;

use governor::Quota;
use topology::world::TenantLimits;

/// How many seconds of [`TenantLimits::frames_per_second`] may come at once.
const FRAMES_BURST_SECONDS: u16 = 4;
/// The region is told of what was taken up to two turns later. That much more its buckets hold, or
/// they would refuse what an edge rightly lets pass.
const SYNC_DELAY: Duration = Duration::from_secs(2);

/// See the module.
pub(super) struct Quotas {
    pub(super) sends: Quota,
    /// Of the whole tenant.
    pub(super) all_sends: Option<Quota>,
    pub(super) conversations: Quota,
    pub(super) members: Quota,
    pub(super) requests: Quota,
    pub(super) frames: Quota,
}

pub(super) fn non_zero(n: u16) -> NonZeroU32 {
    NonZeroU32::new(u32::from(n)).unwrap_or(NonZeroU32::MIN)
}

impl Quotas {
    pub(super) fn of(limits: &TenantLimits) -> Self {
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
            frames: Quota::per_second(frames).allow_burst(frames_burst),
        }
    }
}

/// So many of something, and the full bucket of the region, as time.
pub(super) fn as_durations(quota: Quota, count: u32) -> (Duration, Duration) {
    let each = quota.replenish_interval();
    (each.saturating_mul(count), each.saturating_mul(quota.burst_size().get()) + SYNC_DELAY)
}
