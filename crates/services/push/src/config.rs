//! The `[push]` section of `services.toml`.

use std::collections::BTreeMap;
use std::num::{NonZeroU16, NonZeroU32};
use std::path::PathBuf;

use config::section;
use wire::TenantId;
use wire::person::PushPreview;

section! {
    /// Push notifications. Web Push works with the defaults; FCM and APNs need credentials.
    #[derive(Clone, Debug)]
    pub struct Config: Default {
        /// How long to wait for a device's `delivered` receipt before sending a push. A receipt
        /// takes two seconds to reach the log.
        grace_ms: u32 = default("5000"),
        /// For each zone, the most content that a push may reveal: "none", "sender" or "full".
        zones: BTreeMap<String, PushPreview> = default("{}"),
        budget: Budget = nested(),
        webpush: WebPushConfig = nested(),
        fcm: Option<FcmConfig> = nested(),
        apns: Option<ApnsConfig> = nested(),
        tenants: BTreeMap<TenantId, TenantConfig> = nested(),
    }
}

section! {
    /// A token bucket that limits the notifications of each user across all conversations.
    #[derive(Clone, Copy, Debug)]
    pub struct Budget: Default {
        /// Capacity of the bucket.
        burst: NonZeroU16 = default("20"),
        /// Seconds to refill one notification.
        refill_s: NonZeroU32 = default("30"),
    }
}

section! {
    /// Settings for the tenant NAME. Its own FCM and APNs credentials replace the shared ones.
    #[derive(Clone, Debug)]
    pub struct TenantConfig: Default {
        /// The most content that a push may reveal: "none", "sender" or "full".
        preview: PushPreview = default(r#""full""#),
        fcm: Option<FcmConfig> = nested(),
        apns: Option<ApnsConfig> = nested(),
    }
}

section! {
    /// Web Push.
    #[derive(Clone, Debug)]
    pub struct WebPushConfig: Default {
        /// VAPID private key (P-256, PKCS #8, PEM). If unset, a key is generated for each tenant.
        key_file: Option<PathBuf> = optional(r#""vapid.pem""#),
        /// The operator's `mailto:` or `https:` contact address. Apple rejects pushes without a real
        /// one.
        subject: Option<String> = optional(r#""mailto:ops@example.org""#),
    }
}

section! {
    /// Credentials for Firebase Cloud Messaging. The section is optional.
    #[derive(Clone, Debug)]
    pub struct FcmConfig {
        /// JSON key file of a service account.
        service_account_file: PathBuf = required(r#""fcm.json""#),
        /// Overrides the URL of Google's server.
        url: Option<String> = optional(r#""https://fcm.example.org""#),
    }
}

section! {
    /// Credentials for the Apple Push Notification service. The section is optional.
    #[derive(Clone, Debug)]
    pub struct ApnsConfig {
        /// The `.p8` file with the signing key.
        key_file: PathBuf = required(r#""apns.p8""#),
        /// ID of the signing key.
        key_id: String = required(r#""ABC123DEFG""#),
        /// Apple Developer team ID.
        team_id: String = required(r#""DEF123GHIJ""#),
        /// Overrides the URLs of both the production and the sandbox server.
        url: Option<String> = optional(r#""https://apns.example.org""#),
    }
}
