//! Where a device receives pushes while it has no session.

use ::http::Method;
use serde::{Deserialize, Serialize};

use super::{Http, HttpError, encode, print};

/// A device's address at its push provider.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "provider", rename_all = "lowercase")]
pub enum PushAddress {
    /// Firebase Cloud Messaging.
    Fcm {
        /// The registration token.
        token: String,
    },
    /// Apple's push service.
    Apns {
        /// The device token, in hex.
        token: String,
        /// The app's bundle id.
        topic: String,
        /// `production` or `sandbox`.
        environment: String,
    },
    /// RFC 8030.
    WebPush {
        /// Made with [`Http::vapid_key`].
        subscription: WebPushSubscription,
    },
}

/// As a browser's `PushSubscription`.
#[derive(Clone, Debug, Serialize)]
pub struct WebPushSubscription {
    /// A public HTTPS URL.
    pub endpoint: String,
    /// Pushes are encrypted to them.
    pub keys: WebPushKeys,
}

/// The receiver's keys of RFC 8291, in base64url.
#[derive(Clone, Debug, Serialize)]
pub struct WebPushKeys {
    /// 65 bytes.
    pub p256dh: String,
    /// 16 bytes.
    pub auth: String,
}

impl Http {
    /// Replaces the device's registration.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn register_push(
        &self,
        device: &str,
        address: &PushAddress,
    ) -> Result<(), HttpError> {
        self.answer(Method::PUT, &path(device), Some(print(address))).await.map(drop)
    }

    /// Ends the device's pushes. Call it when the user signs out.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn unregister_push(&self, device: &str) -> Result<(), HttpError> {
        self.done(Method::DELETE, &path(device)).await
    }

    /// The mesh's public key for Web Push, in base64url.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn vapid_key(&self) -> Result<String, HttpError> {
        #[derive(Deserialize)]
        struct Key {
            public_key: String,
        }
        Ok(self.get::<Key>("/v1/push/vapid").await?.public_key)
    }
}

fn path(device: &str) -> String {
    format!("/v1/devices/{}/push", encode(device))
}
