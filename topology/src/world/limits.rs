//! Per-tenant rate limits and quotas, which edges enforce.

use std::ops::RangeInclusive;

const POSITIVE: RangeInclusive<u16> = 1..=u16::MAX;
const COUNT: RangeInclusive<u32> = 1..=u32::MAX;

config::section! {
    /// Rate limits and quotas of one tenant.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct TenantLimits: Default {
        /// Messages and message changes per user per second. A request over this or any other rate
        /// limit fails with `rate_limited`.
        sends_per_second: u16 = default("20") in POSITIVE,
        /// Burst size for `sends_per_second`.
        sends_burst: u16 = default("60") in POSITIVE,
        /// Messages, message changes and membership changes per second from all of the tenant's
        /// users, bots and incoming webhooks in one region. Unlimited if unset.
        tenant_sends_per_second: Option<u16> = optional("5000") in POSITIVE,
        /// New conversations per user per minute.
        conversations_per_minute: u16 = default("5") in POSITIVE,
        /// Burst size for `conversations_per_minute`.
        conversations_burst: u16 = default("50") in POSITIVE,
        /// Members that a user can add to conversations per hour. Also the burst size.
        members_added_per_hour: u16 = default("10000") in POSITIVE,
        /// HTTP requests per user per minute. Also the burst size. Requests that open a session,
        /// such as long polls, have a separate budget of the same size.
        requests_per_minute: u16 = default("600") in POSITIVE,
        /// Stream frames other than messages per user per second. The burst size is four times
        /// this.
        frames_per_second: u16 = default("50") in POSITIVE,
        /// Concurrent sessions per user and device type at one edge. The device type is the part of
        /// `device_id` before the first digit, hyphen or underscore.
        sessions_per_device_type: u16 = default("10") in POSITIVE,
        /// Concurrent sessions per user in one region, over all transports and device types.
        sessions_per_user: u32 = default("50") in COUNT,
        /// Concurrent HTTP requests per user at one edge. Event streams and long polls count as
        /// sessions instead.
        open_requests_per_user: u32 = default("32") in COUNT,
        /// Presence watches of all of a user's sessions at one edge. Further watches fail with
        /// `quota_exceeded`.
        presence_watches_per_user: u32 = default("2000") in COUNT,
        /// A user who is in this many conversations cannot create another (`quota_exceeded`).
        conversations_per_user: u16 = default("10000") in POSITIVE,
        /// Messages per bot per second.
        bot_sends_per_second: u16 = default("50") in POSITIVE,
        /// Burst size for `bot_sends_per_second`.
        bot_sends_burst: u16 = default("150") in POSITIVE,
        /// HTTP requests per bot per minute.
        bot_requests_per_minute: u16 = default("3000") in POSITIVE,
        /// HTTP requests per second from the application's backend in one region, including those
        /// with `Hearth-User`. Also the burst size. No other rate limit applies to the backend.
        app_requests_per_second: u32 = default("1000") in 1..=1_000_000,
    }
}

impl TenantLimits {
    /// Returns the backend's rate in terms of the other limits, as far as they can express it.
    #[must_use]
    pub fn for_app(&self) -> Self {
        let rate = self.app_requests_per_second;
        let within = |seconds: u32| u16::try_from(rate.saturating_mul(seconds)).unwrap_or(u16::MAX);
        Self {
            sends_per_second: within(1),
            sends_burst: within(1),
            conversations_per_minute: within(60),
            conversations_burst: within(1),
            members_added_per_hour: u16::MAX,
            requests_per_minute: within(60),
            frames_per_second: within(1),
            open_requests_per_user: self.open_requests_per_user.max(rate),
            ..self.clone()
        }
    }

    /// Returns the limits that apply to a bot.
    #[must_use]
    pub fn for_bots(&self) -> Self {
        Self {
            sends_per_second: self.bot_sends_per_second,
            sends_burst: self.bot_sends_burst,
            requests_per_minute: self.bot_requests_per_minute,
            // A bot may send its whole burst concurrently.
            open_requests_per_user: self
                .open_requests_per_user
                .max(u32::from(self.bot_sends_burst)),
            ..self.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TenantLimits;

    #[test]
    fn a_bot_may_have_its_whole_burst_open() {
        assert_eq!(TenantLimits::default().for_bots().open_requests_per_user, 150);
        let raised = TenantLimits { open_requests_per_user: 500, ..TenantLimits::default() };
        assert_eq!(raised.for_bots().open_requests_per_user, 500);
    }
}
