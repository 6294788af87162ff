//! This device's index of the backup's parts.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::archive::{Archive, Manifest, Place};
use crate::bytes::Bytes;
use crate::contacts;
use crate::messages::{SEQS_PER_SEGMENT, Segment, Stored, segment_key};

/// This many contacts are about as large as a segment of messages.
const CONTACTS_PER_SEGMENT: usize = 64;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Index {
    /// The manifest of the newest part.
    pub(super) manifest: Manifest,
    /// The parts that this device has written or imported, oldest first.
    pub(super) parts: Vec<Part>,
    /// The parts to delete once a newer one no longer lists them.
    pub(super) obsolete: Vec<Place>,
    /// This device has everything that was backed up until this `seq`.
    pub(super) complete_seq: u64,
    /// The newest part after which the backup lacked something that no device has uploaded, or 0.
    pub(super) gap_seq: u64,
    /// Whether another device has written a part.
    pub(super) is_shared: bool,
    /// The storage keys of the segments that this device has changed since it last compared them.
    pub(super) changed: BTreeSet<String>,
    /// The same for the segments of which the backup may lack something.
    pub(super) unchecked: BTreeSet<String>,
}

impl Index {
    pub(super) const KEY: &str = "backup/index";
}

#[derive(Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) place: Place,
    pub(super) segments: Vec<Summary>,
    /// The digest of the contacts, if the part has them.
    pub(super) contacts: Option<Bytes>,
    /// The approximate size, in segments.
    pub(super) weight: usize,
}

impl Part {
    pub(super) fn of(archive: &Archive, place: Place) -> Self {
        let mut segments = Vec::new();
        for history in &archive.conversations {
            let messages = Vec::from_iter(&history.messages);
            for same in messages.chunk_by(|a, b| a.0 / SEQS_PER_SEGMENT == b.0 / SEQS_PER_SEGMENT) {
                let key = segment_key(&history.id, same[0].0 / SEQS_PER_SEGMENT);
                segments.push(Summary::of(key, same));
            }
        }
        let contacts = archive.contacts.as_ref();
        let weight = segments.len() + contacts.map_or(0, |it| it.len() / CONTACTS_PER_SEGMENT);
        Self { place, segments, contacts: contacts.map(contacts::digest_of), weight }
    }

    pub(super) fn find(&self, key: &str) -> Option<&Summary> {
        self.segments.iter().find(|it| it.key == key)
    }

    pub(super) fn keys(&self) -> Vec<String> {
        self.segments.iter().map(|it| it.key.clone()).collect()
    }
}

/// Describes the messages in one version of a segment.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Summary {
    /// The storage key.
    key: String,
    /// One bit for each message.
    seqs: u32,
    /// The time of the last message or edit.
    latest_ms: u64,
}

impl Summary {
    pub(super) fn of(key: String, messages: &[(&u64, &Stored)]) -> Self {
        let seqs = messages.iter().fold(0, |bits, it| bits | 1 << (it.0 % SEQS_PER_SEGMENT));
        let times = messages.iter().map(|(_, it)| it.ts_ms.max(it.edited_ms));
        Self { key, seqs, latest_ms: times.max().unwrap_or_default() }
    }

    pub(super) fn lacks_message_of(&self, other: &Self) -> bool {
        other.seqs & !self.seqs != 0
    }

    /// Returns whether this version has a text that one of the messages has lost through an edit.
    pub(super) fn has_former_text_of(&self, messages: &Segment) -> bool {
        let has = |seq: u64| self.seqs & (1 << (seq % SEQS_PER_SEGMENT)) != 0;
        messages.iter().any(|(seq, message)| has(*seq) && message.edited_ms > self.latest_ms)
    }

    pub(super) fn is_behind(&self, other: &Self) -> bool {
        self.lacks_message_of(other) || self.latest_ms < other.latest_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_is_behind_if_it_lacks_a_message_or_an_edit() {
        let summary = |seqs, latest_ms| Summary { seqs, latest_ms, ..Summary::default() };
        let own = summary(0b0110, 5);
        assert!(!own.is_behind(&summary(0b0110, 5)) && !own.is_behind(&summary(0b0010, 4)));
        assert!(own.is_behind(&summary(0b0011, 4)), "an older message is missing");
        assert!(own.is_behind(&summary(0b0110, 6)), "an edit is missing");
    }
}
