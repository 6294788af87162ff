use std::collections::BTreeMap;

use bytes::Bytes;
use wire::change::Recorded;
use wire::{ClientMsgId, ConversationId, UserId};

use super::change::{ChangeContent, ChangeEntry};
use super::row::{ClusteringKey, Kind, Partition, Projection};
use super::value;
use crate::dedupe::{DedupeEntry, Preload, PreloadedPage};

/// The result of the request with a given `client_msg_id`. May expire 30 days after `entry.ts_ms`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DedupeRow {
    pub conversation: ConversationId,
    pub sender: UserId,
    pub client_msg_id: ClientMsgId,
    pub entry: DedupeEntry,
}

impl DedupeRow {
    /// The key of the row with which a store records that it cannot list a sender's rows. No
    /// `client_msg_id` contains this byte.
    pub const OVERFLOW_MARKER: [u8; 1] = [0xff];
}

impl Projection for DedupeRow {
    const KIND: Kind = Kind::Dedupe;
    type Read = DedupeEntry;

    fn partition(&self) -> Partition {
        Partition::Sender(self.conversation, self.sender.clone())
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Send(self.client_msg_id.clone())
    }

    fn value(&self) -> Bytes {
        value::encode(&self.entry)
    }

    fn read(value: &[u8]) -> Option<DedupeEntry> {
        value::decode(value)
    }
}

impl Preload {
    /// Returns the seqs of the messages that [`Preload::page`] needs, in ascending order.
    #[must_use]
    pub fn seqs(entries: &[ChangeEntry]) -> Vec<u64> {
        let sends = entries.iter().filter(|it| matches!(it.content, ChangeContent::Message(_)));
        let mut seqs: Vec<_> = sends.filter_map(ChangeEntry::seq).collect();
        seqs.sort_unstable();
        seqs
    }

    /// Returns `None` if a row is missing. Expired messages must be included while they are stored.
    #[must_use]
    pub fn page(self, entries: &[ChangeEntry], messages: &[Recorded]) -> Option<PreloadedPage> {
        let messages: BTreeMap<_, _> = messages.iter().map(|sent| (sent.ver, sent)).collect();
        let mut changes = Vec::with_capacity(self.count);
        for (ver, entry) in (self.after_ver + 1..).zip(entries.get(..self.count)?) {
            let change: &Recorded = match &entry.content {
                ChangeContent::Change(change) | ChangeContent::Revised(_, change) => change,
                ChangeContent::Message(_) => messages.get(&ver)?,
            };
            if change.ver != ver {
                return None;
            }
            changes.push(change);
        }
        Some(PreloadedPage::new(&changes))
    }
}
