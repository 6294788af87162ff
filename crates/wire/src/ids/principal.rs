//! Principals: tenants, users and devices.

use super::{name, opaque};

name! {
    /// A tenant id. Tenants are isolated from each other.
    TenantId, "tenant", opaque
}
name! {
    /// An opaque user id of 1 to 128 bytes, unique within a tenant.
    UserId, "user id", opaque
}
name! {
    /// An opaque device id of 1 to 128 bytes.
    DeviceId, "device id", opaque
}

impl UserId {
    /// Prefix of bot ids. Tokens from identity providers may not use it.
    pub const BOT_PREFIX: &str = "bot:";
    /// Prefix of incoming webhook ids. No token may use it.
    pub const HOOK_PREFIX: &str = "hook:";

    /// Returns whether this is a bot or an incoming webhook.
    #[must_use]
    pub fn is_bot(&self) -> bool {
        self.0.starts_with(Self::BOT_PREFIX) || self.is_hook()
    }

    /// Returns whether this is an incoming webhook.
    #[must_use]
    pub fn is_hook(&self) -> bool {
        self.0.starts_with(Self::HOOK_PREFIX)
    }
}
