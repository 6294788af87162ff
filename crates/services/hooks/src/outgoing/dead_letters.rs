//! Events whose delivery was abandoned. The list stores their positions, never their content.

use std::ops::RangeInclusive;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use service::{ServiceContext, Table};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::{ConversationId, TenantId};

use super::health::DeliveryError;
use crate::names;

/// Maximum number of entries per conversation. Beyond it the first two are merged, so that a resend
/// repeats the events between them instead of losing any.
const ENTRIES_MAX: usize = 200;

/// A range of undeliverable events in one conversation, with the result of the last attempt.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(super) struct DeadLetter {
    /// Absent for `user.erased` and `user.offline_digest`. Both versions are then 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) conversation_id: Option<ConversationId>,
    /// The erasure, if the event was `user.erased`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) erasure_id: Option<String>,
    /// The `webhook-id`, if the event belongs to no conversation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) event_id: Option<String>,
    /// The `ver` of the first event.
    pub(super) from_ver: u64,
    /// The `ver` of the last event.
    pub(super) to_ver: u64,
    /// When delivery was abandoned, in Unix milliseconds.
    pub(super) failed_ms: u64,
    /// The receiver's HTTP status, or null if there was no response.
    pub(super) status: Option<u16>,
    /// The cause of the failure: `status`, `unreachable`, `address_forbidden`, `backlog_full`,
    /// `expired`, `left` or `paused`.
    pub(super) error: String,
}

impl DeadLetter {
    pub(super) fn new(
        conversation_id: Option<ConversationId>,
        vers: RangeInclusive<u64>,
        cause: DeliveryError,
    ) -> Self {
        let (from_ver, to_ver) = vers.into_inner();
        let DeliveryError { status, error, .. } = cause;
        Self {
            conversation_id,
            erasure_id: None,
            event_id: None,
            from_ver,
            to_ver,
            failed_ms: unix_ms(),
            status,
            error,
        }
    }

    /// Conversations share 256 keys, which can hold a full table.
    fn key(&self) -> String {
        match self.conversation_id {
            Some(id) => names::hash(&id.to_string())[..2].to_owned(),
            None if self.erasure_id.is_some() => "erasures".to_owned(),
            None => "digests".to_owned(),
        }
    }

    /// See [`DeadLetters::add`].
    fn add_to(mut self, stored: &mut Vec<Self>, follows_ver: Option<u64>) {
        let conversation = self.conversation_id;
        if conversation.is_none() {
            // A resend reads these events from their queues, so this list is only informative.
            stored.retain(|other| other.event_id != self.event_id);
            stored.push(self);
            stored.drain(..stored.len().saturating_sub(ENTRIES_MAX));
            return;
        }
        let mut own = Vec::new();
        for other in stored.extract_if(.., |other| other.conversation_id == conversation) {
            let overlaps = other.from_ver <= self.to_ver && self.from_ver <= other.to_ver;
            if overlaps || follows_ver == Some(other.to_ver) {
                self.from_ver = self.from_ver.min(other.from_ver);
                self.to_ver = self.to_ver.max(other.to_ver);
            } else {
                own.push(other);
            }
        }
        own.push(self);
        own.sort_by_key(|letter| letter.from_ver);
        if own.len() > ENTRIES_MAX {
            let first = own.remove(0);
            own[0].from_ver = first.from_ver;
            own[0].to_ver = own[0].to_ver.max(first.to_ver);
        }
        stored.extend(own);
    }
}

/// The dead letters of one subscription.
pub(super) struct DeadLetters(Table);

impl DeadLetters {
    pub(super) fn new(context: &ServiceContext, tenant: &TenantId, subscription: &str) -> Self {
        Self(context.table(tenant, &format!("hooks/dead/{subscription}")).bounded())
    }

    /// Returns the entries under each key. Those of a conversation are adjacent and in `ver` order.
    pub(super) async fn buckets(&self) -> Result<Vec<Vec<DeadLetter>>, Refusal> {
        Ok(self.0.list("").await?.into_iter().map(|(_, letters)| letters).collect())
    }

    /// Adds an entry, and merges it with those that overlap it or end at `follows_ver`.
    pub(super) async fn add(
        &self,
        letter: &DeadLetter,
        follows_ver: Option<u64>,
    ) -> Result<(), Refusal> {
        let add = |stored: Option<Vec<DeadLetter>>| {
            let mut letters = stored.unwrap_or_default();
            letter.clone().add_to(&mut letters, follows_ver);
            Ok(Some(letters))
        };
        self.0.update(&letter.key(), add).await.map(drop)
    }

    /// Removes the entries of one bucket, except those that have changed since they were read.
    pub(super) async fn remove(&self, bucket: &[DeadLetter]) -> Result<(), Refusal> {
        let Some(first) = bucket.first() else { return Ok(()) };
        let remove = |stored: Option<Vec<DeadLetter>>| {
            let mut letters = stored.unwrap_or_default();
            letters.retain(|letter| !bucket.contains(letter));
            Ok((!letters.is_empty()).then_some(letters))
        };
        self.0.update(&first.key(), remove).await.map(drop)
    }

    pub(super) async fn clear(&self) -> Result<(), Refusal> {
        let entries = self.0.list::<Vec<DeadLetter>>("").await?;
        try_join_all(entries.iter().map(|(key, _)| self.0.delete(key))).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(stored: &mut Vec<DeadLetter>, ver: u64, follows_ver: Option<u64>) {
        let conversation = "cnv_daaacaabaabsnmvetfo2ennx3aznrgopi4bcw".parse().unwrap();
        let cause = DeliveryError { failed_ms: 1, status: None, error: "unreachable".into() };
        DeadLetter::new(Some(conversation), ver..=ver, cause).add_to(stored, follows_ver);
    }

    #[test]
    fn a_run_of_failures_is_one_entry_even_if_it_is_repeated() {
        let mut stored = Vec::new();
        for (ver, follows_ver) in [(2, None), (5, Some(2)), (2, None), (9, Some(7))] {
            add(&mut stored, ver, follows_ver);
        }
        assert!(stored.iter().map(|it| (it.from_ver, it.to_ver)).eq([(2, 5), (9, 9)]));
    }

    #[test]
    fn a_full_list_still_covers_every_event() {
        let (mut stored, mut vers) = (Vec::new(), (1..1_000).step_by(2));
        vers.clone().for_each(|ver| add(&mut stored, ver, None));
        assert_eq!(stored.len(), ENTRIES_MAX);
        assert!(vers.all(|ver| stored.iter().any(|it| (it.from_ver..=it.to_ver).contains(&ver))));
    }
}
