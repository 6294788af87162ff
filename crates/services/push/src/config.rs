//! The section `[push]` of the services file.

use std::collections::BTreeMap;
use std::num::{NonZeroU16, NonZeroU32};
use std::path::PathBuf;

use serde::Deserialize;
use wire::TenantId;
use wire::person::PushPreview;

/// The defaults serve Web Push. FCM and APNs need credentials.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// How long devices may take to say `delivered`. A receipt needs two seconds into the log.
    pub(crate) grace_ms: u32,
    pub(crate) budget: Budget,
    /// The most that pushes of a zone may show, by the zone's name.
    pub(crate) zones: BTreeMap<String, PushPreview>,
    pub(crate) webpush: WebPushConfig,
    pub(crate) fcm: Option<FcmConfig>,
    pub(crate) apns: Option<ApnsConfig>,
    pub(crate) tenants: BTreeMap<TenantId, TenantConfig>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            grace_ms: 5_000,
            budget: Budget::default(),
            zones: BTreeMap::new(),
            webpush: WebPushConfig::default(),
            fcm: None,
            apns: None,
            tenants: BTreeMap::new(),
        }
    }
}

/// A token bucket for each user, over all of their conversations.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Budget {
    pub(crate) burst: NonZeroU16,
    /// The bucket gains one notification in this time.
    pub(crate) refill_s: NonZeroU32,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            burst: NonZeroU16::new(20).expect("not zero"),
            refill_s: NonZeroU32::new(30).expect("not zero"),
        }
    }
}

/// A tenant's own apps replace the shared ones.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TenantConfig {
    pub(crate) preview: PushPreview,
    pub(crate) fcm: Option<FcmConfig>,
    pub(crate) apns: Option<ApnsConfig>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct WebPushConfig {
    /// The VAPID key: P-256, PKCS #8, PEM. None: each tenant gets a generated key.
    pub(crate) key_file: Option<PathBuf>,
    /// The operator's `mailto:` or `https:` address. Apple refuses pushes without a real one.
    pub(crate) subject: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FcmConfig {
    /// The JSON key of a service account.
    pub(crate) service_account_file: PathBuf,
    /// Replaces Google's server.
    pub(crate) url: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ApnsConfig {
    /// The `.p8` file of the signing key.
    pub(crate) key_file: PathBuf,
    pub(crate) key_id: String,
    pub(crate) team_id: String,
    /// Replaces both of Apple's servers.
    pub(crate) url: Option<String>,
}
