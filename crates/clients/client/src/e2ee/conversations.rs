//! The groups of conversations, the identities of their members, and local search.

use e2ee::Participant;
use wire::ConversationId;

use super::{Device, DeviceError};
use crate::http::Hit;

const MISMATCH: DeviceError =
    DeviceError::Invalid("the safety number is unknown or does not match");

impl Device {
    /// Catches up with a conversation, creates or joins its MLS group, and commits all outstanding
    /// additions and removals. Sending does this too, so call it only to wait for the result.
    /// Returns the members who have no device in the group, and cannot read what is sent now.
    ///
    /// # Errors
    /// See [`DeviceError`].
    pub async fn prepare(&self, id: ConversationId) -> Result<Vec<String>, DeviceError> {
        self.call(self.0.core.prepare(&id.to_string())).await
    }

    pub(super) async fn catch_up(&self, id: ConversationId) -> Result<(), DeviceError> {
        self.call(self.0.core.catch_up(&id.to_string())).await
    }

    /// Catches up with a conversation, and lists its members and their devices, sorted by user.
    /// Messages are encrypted for exactly these devices, so show this list and not the server's.
    ///
    /// # Errors
    /// See [`DeviceError`].
    pub async fn participants(&self, id: ConversationId) -> Result<Vec<Participant>, DeviceError> {
        self.catch_up(id).await?;
        self.call(self.0.core.participants(&id.to_string())).await
    }

    /// Catches up with a conversation, and records for all conversations that `user` has the same
    /// safety number. Whitespace in it is ignored.
    ///
    /// # Errors
    /// Fails with [`DeviceError::Invalid`] if that is not the current number.
    pub async fn verify(
        &self,
        id: ConversationId,
        user: &str,
        number: &str,
    ) -> Result<(), DeviceError> {
        self.catch_up(id).await?;
        self.call(self.0.core.verify(user, number)).await?.then_some(()).ok_or(MISMATCH)
    }

    /// Accepts the changed identity of `user` without verifying it. Pass the safety number that was
    /// shown, so that a further change is not accepted unseen.
    ///
    /// # Errors
    /// Fails with [`DeviceError::Invalid`] if that is not the current number.
    pub async fn confirm(&self, user: &str, number: Option<&str>) -> Result<(), DeviceError> {
        let unknown = DeviceError::Invalid("this device knows no safety number of that user");
        let error = if number.is_some() { MISMATCH } else { unknown };
        self.call(self.0.core.confirm(user, number)).await?.then_some(()).ok_or(error)
    }

    /// Replaces a conversation's MLS group with a new one. Earlier messages stay readable.
    ///
    /// # Errors
    /// Unless the user is an admin, fails with `rate_limited` within ten minutes of another reset.
    pub async fn reset(&self, id: ConversationId) -> Result<(), DeviceError> {
        self.call(self.0.core.reset(&id.to_string())).await
    }

    /// Returns the newest `limit` messages on this device that contain every word of `text`,
    /// ignoring case. It reads all stored messages, and sends nothing to the server.
    ///
    /// # Errors
    /// Fails if the key directory cannot be read.
    pub async fn search(&self, text: &str, limit: usize) -> Result<Vec<Hit>, DeviceError> {
        let words: Vec<_> = text.split_whitespace().map(str::to_lowercase).collect();
        let matches = |text: &str| {
            let text = text.to_lowercase();
            !words.is_empty() && words.iter().all(|word| text.contains(word))
        };
        let hit = |e2ee::Hit { conversation, seq, sender, ts_ms, text }| {
            let conversation_id = conversation.parse().ok()?;
            Some(Hit { conversation_id, seq, sender, ts_ms, snippet: text, highlights: Vec::new() })
        };
        let hits = self.call(self.0.core.search(&matches, limit)).await?;
        Ok(hits.into_iter().filter_map(hit).collect())
    }
}
