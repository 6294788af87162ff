//! Who acts: tenants, their users, and the devices of a user.

use super::{name, opaque};

name! {
    /// A tenant. Tenants never see each other.
    TenantId, "tenant", opaque
}
name! {
    /// A user: opaque, 1..128 bytes, unique inside a tenant.
    UserId, "user id", opaque
}
name! {
    /// A device of a user: opaque, 1..128 bytes.
    DeviceId, "device id", opaque
}

impl UserId {
    /// The ids of bots begin so. No identity provider may name one.
    pub const BOT_PREFIX: &str = "bot:";
    /// The ids of incoming webhooks begin so. No token may name one.
    pub const HOOK_PREFIX: &str = "hook:";

    /// Whether it names a program: a bot or an incoming webhook.
    #[must_use]
    pub fn is_bot(&self) -> bool {
        self.0.starts_with(Self::BOT_PREFIX) || self.is_hook()
    }

    /// Whether it names an incoming webhook.
    #[must_use]
    pub fn is_hook(&self) -> bool {
        self.0.starts_with(Self::HOOK_PREFIX)
    }
}
