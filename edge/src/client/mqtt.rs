//! The state of an MQTT session that other tasks act on: its keep-alive and its client ID.
//!
//! Every MQTT connection claims its client ID by writing it to [`CLAIM_KEY`] in the user's own
//! stream. All sessions of the user follow that stream, so they see the claims in one order in
//! every region. A session ends at the first claim of its client ID that follows its own.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::Bytes;
use wire::change::Stored;
use wire::command::TableWrite;
use wire::mqtt::CLAIM_KEY;

use super::Session;

/// Set in the etag of a claim without Clean Start.
const RESUMES_BIT: u64 = 2;

#[derive(Default)]
pub(crate) struct MqttState {
    /// 0 for the other transports.
    timeout_ms: AtomicU32,
    /// Whether the session has seen its own claim.
    has_claimed: AtomicBool,
    /// Whether a later claim has followed. The outbox stays open while the session stores its last
    /// messages, so that a revocation can still end it.
    is_replaced: AtomicBool,
    /// Whether that claim asks to resume the stored session.
    is_resumed: AtomicBool,
}

impl MqttState {
    /// Closes the session if the client is silent for one and a half times `keep_alive_s`.
    pub(crate) fn set_keep_alive(&self, keep_alive_s: u16) {
        self.timeout_ms.store(u32::from(keep_alive_s) * 1_500, Ordering::Relaxed);
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::Acquire)
    }

    pub(crate) fn is_resumed(&self) -> bool {
        self.is_resumed.load(Ordering::Relaxed)
    }

    pub(super) fn timeout_ms(&self) -> Option<u64> {
        Some(self.timeout_ms.load(Ordering::Relaxed).into()).filter(|timeout_ms| *timeout_ms > 0)
    }
}

impl Session {
    /// Returns the etag that identifies this session's claim.
    pub(crate) fn claim_etag(&self, resumes: bool) -> u64 {
        let etag = self.ticket as u64 | 1;
        if resumes { etag | RESUMES_BIT } else { etag & !RESUMES_BIT }
    }

    /// Handles a table write in the user's own stream.
    pub(crate) fn on_stored(&self, stored: &Stored) {
        let client_id = self.actor.device.as_ref().map(|device| device.as_str().as_bytes());
        if stored.key != CLAIM_KEY || stored.value.as_deref() != client_id {
            return;
        }
        let resumes = stored.etag & RESUMES_BIT != 0;
        if stored.etag == self.claim_etag(resumes) {
            self.mqtt.has_claimed.store(true, Ordering::Relaxed);
        } else if self.mqtt.has_claimed.load(Ordering::Relaxed) {
            self.mqtt.is_resumed.store(resumes, Ordering::Relaxed);
            self.mqtt.is_replaced.store(true, Ordering::Release);
            self.outbox.wake();
        }
    }
}

/// Returns a write to the table of a user's own stream, with a new etag.
pub(crate) fn table_write(key: &str, value: Option<Bytes>, if_match: Option<u64>) -> TableWrite {
    let etag = rand::random::<u64>() | 1;
    TableWrite {
        table: "".into(),
        key: key.into(),
        value,
        etag,
        if_match,
        expires_ms: None,
        may_split: true,
    }
}
