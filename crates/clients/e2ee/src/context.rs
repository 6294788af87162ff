//! Typed access to the host, and the little state that an instance keeps in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mls_member::crypto::random;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::bytes::{random_id, to_json};
use crate::content::{Serial, short_id};
use crate::host::{Error, Host, Job, Pending, Request};

/// Delay before a change is backed up. As much jitter keeps devices from uploading the same change.
const BACKUP_DELAY_MS: u64 = 1_000;
/// After a burst of ten parts, a device uploads one in this time.
const BACKUP_INTERVAL_MS: u64 = 60_000;
const BACKUP_BURST_MS: u64 = 10 * BACKUP_INTERVAL_MS;

/// Identifies a device.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Options {
    /// The user id.
    pub user: String,
    /// The device id.
    pub device: String,
    /// A value that changes when the storage is copied, such as a file's inode number and change
    /// time. The device then replaces its keys before it sends. Empty if the host has none.
    pub storage_id: String,
    /// Whether to delete the keys and messages of the conversations that the user has left.
    pub forget_left: bool,
}

pub(crate) struct Context {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) options: Options,
    /// Distinguishes the processes that share a device.
    pub(crate) instance: String,
    session: Mutex<Session>,
}

#[derive(Default)]
pub(crate) struct Session {
    /// The server's clock minus the host's, modulo 2^64. `None` until the account has been checked.
    pub(crate) clock_offset_ms: Option<u64>,
    /// The conversations whose logs this instance has read. Until then, the stored state may be an
    /// old copy whose keys have been used.
    pub(crate) caught_up: BTreeSet<String>,
    /// The `client_msg_id` of the last message that was returned for sending, by conversation.
    pub(crate) last_sealed: BTreeMap<String, String>,
    /// The highest `seq`s that this instance has shown in their current version, by conversation.
    pub(crate) shown: BTreeMap<String, BTreeSet<u64>>,
    /// The checks for an approval since a conversation last needed one.
    pub(crate) approval_checks: u64,
    /// The id, `head_seq` and `message_ver` of the conversations that have yet to be visited.
    pub(crate) listed: Vec<(String, u64, u64)>,
    /// The groups that may carry the backup.
    pub(crate) archives: BTreeSet<String>,
    /// The conversations with changes that may not be in the backup.
    pub(crate) changed: BTreeSet<String>,
    /// Whether all stored segments have been compared with the backup's.
    pub(crate) has_scanned: bool,
    /// When the uploads so far would end at the sustained rate (the generic cell rate algorithm).
    backups_end_ms: u64,
    /// The number of messages that this instance has encrypted, by conversation.
    encrypted: BTreeMap<String, u64>,
}

impl Context {
    pub(crate) fn new(host: Arc<dyn Host>, options: Options) -> Self {
        Self { host, options, instance: random_id(), session: Mutex::default() }
    }

    pub(crate) fn session(&self) -> MutexGuard<'_, Session> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn next_serial(&self, conversation: &str) -> Serial {
        let mut session = self.session();
        let number = session.encrypted.entry(conversation.to_owned()).or_default();
        *number += 1;
        Serial { stream: short_id(&self.instance, conversation), number: *number }
    }

    pub(crate) fn schedule_backup(&self) {
        let allowed_ms = self.session().backups_end_ms.saturating_sub(BACKUP_BURST_MS);
        let wait_ms = allowed_ms.saturating_sub(self.host.now_ms()).min(BACKUP_INTERVAL_MS);
        self.host.schedule(Job::Backup, wait_ms.max(BACKUP_DELAY_MS) + jitter(BACKUP_DELAY_MS));
    }

    pub(crate) fn count_backup(&self) {
        let (now_ms, mut session) = (self.host.now_ms(), self.session());
        let start_ms = session.backups_end_ms.clamp(now_ms, now_ms + BACKUP_BURST_MS);
        session.backups_end_ms = start_ms + BACKUP_INTERVAL_MS;
    }

    pub(crate) fn user(&self) -> &str {
        &self.options.user
    }

    pub(crate) fn is_this_device(&self, user: &str, device: &str) -> bool {
        user == self.options.user && device == self.options.device
    }

    /// Returns the time by which the server checks the lifetimes of key packages.
    pub(crate) fn server_ms(&self) -> u64 {
        let offset_ms = self.session().clock_offset_ms.unwrap_or_default();
        self.host.now_ms().wrapping_add(offset_ms)
    }

    /// Returns whether an interval has passed on the host's clock, or that clock has jumped back.
    pub(crate) fn has_elapsed(&self, since_ms: u64, interval_ms: u64) -> bool {
        self.host.now_ms().abs_diff(since_ms) >= interval_ms
    }

    pub(crate) fn device_path(&self, route: &str) -> String {
        format!("/v1/devices/{}/{route}", encode(&self.options.device))
    }

    /// Adds this device's id to a path without a query.
    pub(crate) fn as_device(&self, path: &str) -> String {
        format!("{path}?device_id={}", encode(&self.options.device))
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: String) -> Result<T, Error> {
        let request = Request { method: "GET", path, body: None, fails_if_limited: false };
        parse_response(&self.host.request(request).await?)
    }

    pub(crate) fn send(
        &self,
        method: &'static str,
        path: String,
        body: String,
    ) -> Pending<'_, String> {
        self.host.request(Request { method, path, body: Some(body), fails_if_limited: false })
    }

    /// Like [`Self::send`], but does not wait for a rate limit.
    pub(crate) fn try_send(
        &self,
        method: &'static str,
        path: String,
        body: String,
    ) -> Pending<'_, String> {
        self.host.request(Request { method, path, body: Some(body), fails_if_limited: true })
    }

    /// Reads a stored value, or returns the default if there is none.
    pub(crate) async fn load<T: DeserializeOwned + Default>(&self, key: &str) -> Result<T, Error> {
        let Some(text) = self.host.read(key.to_owned()).await? else { return Ok(T::default()) };
        // The parser's message could quote a secret.
        let damaged = |_| Error::new("internal", format!("`{key}` in the key store is damaged"));
        serde_json::from_str(&text).map_err(damaged)
    }

    pub(crate) fn store(&self, key: &str, value: &impl Serialize) -> Pending<'_, ()> {
        self.host.write(vec![(key.to_owned(), Some(to_json(value)))])
    }

    /// Changes a stored value under its own lock, which is the last in the order of locks.
    pub(crate) async fn update<T: DeserializeOwned + Serialize + Default>(
        &self,
        key: &str,
        change: &(dyn Fn(&mut T) + Sync),
    ) -> Result<(), Error> {
        let _guard = self.host.lock(key.to_owned()).await?;
        let mut value = self.load(key).await?;
        change(&mut value);
        self.store(key, &value).await
    }
}

pub(crate) fn parse_response<T: DeserializeOwned>(body: &str) -> Result<T, Error> {
    let malformed = |error| Error::new("internal", format!("malformed response: {error}"));
    serde_json::from_str(body).map_err(malformed)
}

/// Percent-encodes a part of a URL.
pub(crate) fn encode(text: &str) -> String {
    let encode = |byte: u8| {
        let is_plain = byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if is_plain { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    text.bytes().map(encode).collect()
}

/// Returns a random delay below `max_ms`.
pub(crate) fn jitter(max_ms: u64) -> u64 {
    max_ms * u64::from(random(1)[0]) / 256
}
