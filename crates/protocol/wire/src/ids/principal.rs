//! Principals: tenants, users and devices.

use sha2::{Digest as _, Sha256};

use super::{name, opaque};

const ACCOUNT_PREFIX: &str = "acc_";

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
name! {
    /// A pseudonym that identifies a user in logs, audit entries and erasure records: the first 32
    /// hex digits of SHA-256 over the tenant id, a zero byte and the user id.
    Subject, "subject", |text| {
        let is_hex = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        if is_hex && text.len() == 32 { Ok(()) } else { Err("must be 32 lowercase hex digits") }
    }
}

impl Subject {
    /// Returns the subject of a user.
    #[must_use]
    pub fn of(tenant: &TenantId, user: &UserId) -> Self {
        let hash = Sha256::digest(format!("{}\0{}", tenant.as_str(), user.as_str()));
        Self(data_encoding::HEXLOWER.encode(&hash[..16]).into())
    }
}

impl DeviceId {
    /// Returns the device with which the tenant's backend acts as a user.
    #[must_use]
    pub fn app() -> Self {
        Self(smol_str::SmolStr::new_static(UserId::APP))
    }

    /// Returns whether no client may use this id.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        self.0.starts_with(UserId::APP)
    }
}

impl UserId {
    /// Prefix of bot ids. Tokens from identity providers may not use it.
    pub const BOT_PREFIX: &str = "bot:";
    /// Prefix of incoming webhook ids. No token may use it.
    pub const HOOK_PREFIX: &str = "hook:";
    /// The id that replaces every erased user. No token may use it as a prefix.
    pub const ERASED: &str = "erased:";
    /// The id in `mentions` that addresses every member (`@all`). No token may use it.
    pub const EVERYONE: &str = "all:";
    /// The id of a tenant's own backend. No other user or device may use it as a prefix.
    pub const APP: &str = "app:";

    /// Returns the id of the tenant's backend.
    #[must_use]
    pub fn app() -> Self {
        Self(smol_str::SmolStr::new_static(Self::APP))
    }

    /// Returns whether this is [`UserId::app`].
    #[must_use]
    pub fn is_app(&self) -> bool {
        self.0 == Self::APP
    }

    /// Returns whether this starts with [`UserId::APP`]. Such an id is never a member.
    #[must_use]
    pub fn has_app_prefix(&self) -> bool {
        self.0.starts_with(Self::APP)
    }

    /// Returns whether this is a bot, an incoming webhook or the tenant's backend.
    #[must_use]
    pub fn is_program(&self) -> bool {
        self.is_bot() || self.is_app()
    }

    /// Returns whether no person can have this id.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        self.is_bot()
            || self.has_app_prefix()
            || self.is_everyone()
            || self.0.starts_with(Self::ERASED)
    }

    /// Returns the id that mentions every member.
    #[must_use]
    pub fn everyone() -> Self {
        Self(smol_str::SmolStr::new_static(Self::EVERYONE))
    }

    /// Returns whether this is [`UserId::everyone`].
    #[must_use]
    pub fn is_everyone(&self) -> bool {
        self.0 == Self::EVERYONE
    }

    /// Returns whether a message's `mentions` address this user, directly or with `@all`.
    #[must_use]
    pub fn is_mentioned_in(&self, mentions: &[Self]) -> bool {
        mentions.iter().any(|user| user == self || user.is_everyone())
    }

    /// Returns the id that replaces every erased user.
    #[must_use]
    pub fn erased() -> Self {
        Self(smol_str::SmolStr::new_static(Self::ERASED))
    }

    /// Returns whether this is [`UserId::erased`].
    #[must_use]
    pub fn is_erased(&self) -> bool {
        self.0 == Self::ERASED
    }

    /// Returns whether this is a bot or an incoming webhook.
    #[must_use]
    pub fn is_bot(&self) -> bool {
        self.0.starts_with(Self::BOT_PREFIX) || self.is_hook()
    }

    /// Returns the id of a new built-in account.
    #[must_use]
    pub fn for_account(random: u128) -> Self {
        Self(format!("{ACCOUNT_PREFIX}{random:032x}").into())
    }

    /// Returns whether this has the form of [`UserId::for_account`].
    #[must_use]
    pub fn is_account(&self) -> bool {
        let digits = self.0.strip_prefix(ACCOUNT_PREFIX).unwrap_or_default();
        digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    /// Returns whether this is an incoming webhook.
    #[must_use]
    pub fn is_hook(&self) -> bool {
        self.0.starts_with(Self::HOOK_PREFIX)
    }

    /// Returns the id of a webhook that this user creates: `nonce`, followed by the 32-bit
    /// [FNV-1a](https://datatracker.ietf.org/doc/draft-eastlake-fnv/) hash of it and this id.
    #[must_use]
    pub fn hook_id(&self, nonce: &str) -> String {
        let mix = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        format!("{nonce}{:08x}", nonce.bytes().chain(self.0.bytes()).fold(0x811c_9dc5, mix))
    }

    /// Returns whether this is one of the sorted `users`, or a webhook that one of them has created.
    /// The id of a webhook from release 0.2.0 is only the nonce, and also covers its
    /// [alias](crate::command::Draft::sender_alias).
    #[must_use]
    pub fn acts_for_any(&self, users: &[Self]) -> bool {
        let is_their_hook = |id: &str| {
            let Some(nonce) = id.get(..16) else { return false };
            users.iter().any(|user| {
                user.hook_id(nonce) == id || user.0.strip_prefix(Self::HOOK_PREFIX) == Some(nonce)
            })
        };
        users.binary_search(self).is_ok()
            || self.0.strip_prefix(Self::HOOK_PREFIX).is_some_and(is_their_hook)
    }
}
