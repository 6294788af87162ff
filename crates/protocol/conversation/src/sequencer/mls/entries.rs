//! Typed access to the [table](super::super::table) of a user's stream, which holds their keys.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use smol_str::{SmolStr, format_smolstr};
use wire::change::{Event, Stored, StreamPosition, TableEvent};
use wire::codec;
use wire::command::{Actor, Answer, Approval, DeletedDevice, UserIdentity};

use super::MlsDecision;
use crate::moving::DecisionContext;
use crate::sequencer::Conversation;
use crate::sequencer::person::stream_created;

/// The value of an entry.
pub(super) trait Value: DeserializeOwned {
    /// Whether it is encoded with its length, as bytes and records are, and not as bare fields.
    const HAS_LENGTH: bool = true;

    fn read(bytes: &[u8]) -> Option<Self> {
        if Self::HAS_LENGTH {
            codec::read(bytes).ok().map(|(value,)| value)
        } else {
            codec::read(bytes).ok()
        }
    }
}

impl Value for Bytes {}
impl Value for Approval {}
impl Value for DeletedDevice {}
impl Value for UserIdentity {}

/// A decoded table entry.
pub(super) struct Entry<T> {
    pub(super) key: SmolStr,
    pub(super) since: StreamPosition,
    pub(super) value: T,
}

/// A table key and its new value.
pub(super) type Write = (SmolStr, Option<Bytes>);

pub(super) fn write(key: SmolStr, value: &impl Serialize) -> Write {
    let mut bytes = Vec::new();
    codec::write(value, &mut bytes);
    (key, Some(bytes.into()))
}

/// Returns the key of a free one of `slots` numbered slots, or else that of the oldest entry.
pub(super) fn next_slot<T>(prefix: &str, slots: usize, used: &[Entry<T>]) -> SmolStr {
    if let Some(oldest) = used.first().filter(|_| used.len() >= slots) {
        return oldest.key.clone();
    }
    let mut keys = (0..=used.len()).rev().map(|n| format_smolstr!("{prefix}{n}"));
    keys.find(|key| used.iter().all(|it| it.key != *key)).expect("there are more keys than entries")
}

impl Conversation {
    /// Returns the values of [`Conversation::decode`].
    pub(super) fn values<T: Value>(&self, prefix: &str) -> Vec<T> {
        self.decode(prefix).into_iter().map(|entry| entry.value).collect()
    }

    /// Returns the entries with a prefix, the least recently written first.
    pub(super) fn decode<T: Value>(&self, prefix: &str) -> Vec<Entry<T>> {
        let entries =
            self.table.with_prefix(prefix).filter(|_| !self.is_closed).filter_map(|stored| {
                let value = T::read(stored.value.as_ref()?)?;
                Some(Entry { key: stored.key.clone(), since: stored.since, value })
            });
        let mut entries: Vec<Entry<T>> = entries.collect();
        entries.sort_by_key(|entry| entry.since);
        entries
    }

    pub(super) fn write_all(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        writes: Vec<Write>,
        answer: Answer,
    ) -> MlsDecision {
        let is_new_stream = self.facts.is_none() && !writes.is_empty();
        let mut events = Vec::from_iter(is_new_stream.then(|| stream_created(actor)));
        for (key, value) in writes {
            let ver = self.head_ver + 1 + events.len() as u64;
            let since = StreamPosition { epoch: self.visible_epoch(context), ver };
            let (tenant, table) = (actor.tenant.clone(), SmolStr::default());
            let lineage = self.table.lineage(&key, ver);
            events.push(Event::Table(TableEvent::Stored(Stored {
                tenant,
                table,
                key,
                value,
                etag: ver,
                since,
                lineage,
                expires_ms: None,
            })));
        }
        self.decision(context, events, answer)
    }
}
