//! The stored record of a file, and the rules for its parts and references.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use objects::Checksums;
use serde::{Deserialize, Serialize};
use service::Target;
use wire::client::media::CreateMedia;
use wire::command::Refusal;
use wire::limits::MEDIA_TYPE_BYTES;
use wire::{ConversationId, ErrorCode, RegionId, UserId};

use crate::ticket::Variant;

/// A file larger than this is always split into parts.
const MULTIPART_BYTES: u64 = 64 << 20;
const PART_BYTES_DEFAULT: u64 = 8 << 20;
const PART_BYTES_MIN: u64 = 64 << 10;
const PARTS_MAX: u64 = 256;
/// The part number that represents the whole file. Real parts are numbered from 1.
pub(crate) const WHOLE: u64 = 0;
/// Maximum number of messages and groups that use one file. An access check may need one query for
/// each.
const REFERENCES_MAX: usize = 200;
/// A send that has been pending for this long has probably failed, so another may take its place. If
/// it was committed after all, the consumer adds its reference again.
const SEND_MS: u64 = 60_000;
/// Maximum number of open reports that keep one file.
const REPORTS_MAX: usize = 500;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) owner: UserId,
    /// The properties that the owner declared. Its `bytes` are counted against the quota.
    pub(crate) declared: CreateMedia,
    /// The key that signs this file's tickets, so that they become invalid when the file is
    /// removed.
    pub(crate) key: String,
    pub(crate) created_ms: u64,
    pub(crate) state: State,
    /// References by message id, or by group id for a group's avatar.
    pub(crate) references: BTreeMap<String, Reference>,
    /// Whether a message with this file was deleted. If so, the file is removed without a grace
    /// period once it has no references.
    pub(crate) was_detached: bool,
    /// Whether the file has been an avatar. If so, it has no grace period once it is replaced.
    pub(crate) was_avatar: bool,
    /// The reports that keep the file as evidence. They give access to moderators only.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) reports: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    Uploading,
    Scanning,
    Ready(Box<Content>),
    Rejected(Reason),
}

/// The service's checked copy of a file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Content {
    /// Name of the pipeline run. Each run writes its own objects, so that it cannot overwrite a
    /// checked copy.
    pub(crate) attempt: String,
    pub(crate) content_type: String,
    pub(crate) bytes: u64,
    pub(crate) checksums: Checksums,
    /// The offset of a block that no region had intact. Downloads check it before they respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) damaged_at: Option<u64>,
    /// Present if the file has a thumbnail.
    pub(crate) image: Option<ImageInfo>,
    /// The displayed width and height.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) size: Option<(u32, u32)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) duration_ms: Option<u64>,
    /// The regions that store the file, other than the one that accepted the upload.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) replicas: BTreeSet<RegionId>,
}

impl Content {
    pub(crate) fn checksums_of(&self, variant: Variant) -> Option<&Checksums> {
        match variant {
            Variant::Full => Some(&self.checksums),
            Variant::Thumbnail => self.image.as_ref().map(|image| &image.checksums),
        }
    }

    /// Returns the media type of an object, or `None` if the file has no such object.
    pub(crate) fn type_of(&self, variant: Variant) -> Option<&str> {
        match variant {
            Variant::Full => Some(&self.content_type),
            Variant::Thumbnail => self.image.as_ref().map(|image| image.thumbnail_type.as_str()),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ImageInfo {
    pub(crate) thumbnail_type: String,
    pub(crate) checksums: Checksums,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reason {
    SizeMismatch,
    Sha256Mismatch,
    TypeDenied,
    ImageTooLarge,
    Scanner,
    LocationNotRemovable,
}

impl Reason {
    pub(crate) fn code(self) -> &'static str {
        match self {
            Self::SizeMismatch => "size_mismatch",
            Self::Sha256Mismatch => "sha256_mismatch",
            Self::TypeDenied => "type_denied",
            Self::ImageTooLarge => "image_too_large",
            Self::Scanner => "scanner",
            Self::LocationNotRemovable => "location_not_removable",
        }
    }
}

/// A location where the file may be in use. A reference by itself grants no access.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reference {
    /// A send was started, most recently at `at_ms`. If it was committed, its message comes after
    /// `after_seq`.
    Pending {
        conversation: ConversationId,
        after_seq: u64,
        at_ms: u64,
    },
    Posted {
        conversation: ConversationId,
        seq: u64,
    },
    Avatar {
        conversation: ConversationId,
    },
}

impl Reference {
    pub(crate) fn conversation(self) -> ConversationId {
        let (Self::Pending { conversation, .. }
        | Self::Posted { conversation, .. }
        | Self::Avatar { conversation }) = self;
        conversation
    }
}

impl Record {
    pub(crate) fn new(owner: UserId, declared: CreateMedia, key: String, now_ms: u64) -> Self {
        let (state, references) = (State::Uploading, BTreeMap::new());
        Self {
            owner,
            declared,
            key,
            created_ms: now_ms,
            state,
            references,
            was_detached: false,
            was_avatar: false,
            reports: BTreeSet::new(),
        }
    }

    pub(crate) fn content(&self) -> Option<&Content> {
        if let State::Ready(content) = &self.state { Some(content) } else { None }
    }

    /// Returns the file's byte ranges by part number. Empty for a file that is not split.
    pub(crate) fn parts(&self) -> BTreeMap<u64, Range<u64>> {
        let CreateMedia { bytes, part_bytes, .. } = self.declared;
        let default = (bytes > MULTIPART_BYTES).then_some(PART_BYTES_DEFAULT);
        let Some(size) = part_bytes.or(default) else { return BTreeMap::new() };
        let size = size.clamp(bytes.div_ceil(PARTS_MAX), bytes);
        (1..=bytes.div_ceil(size)).map(|n| (n, (n - 1) * size..bytes.min(n * size))).collect()
    }

    /// Returns the exact size of a part.
    pub(crate) fn part_bytes(&self, part: u64) -> Option<u64> {
        if part == WHOLE {
            return Some(self.declared.bytes);
        }
        self.parts().get(&part).map(|range| range.end - range.start)
    }

    /// Returns the parts that make up the file, given the sizes of the uploaded parts, or `None` if
    /// some are missing.
    pub(crate) fn source_parts(&self, uploaded: &BTreeMap<u64, u64>) -> Option<Vec<u64>> {
        let parts = self.parts();
        let is_uploaded =
            |(n, range): (&u64, &Range<u64>)| uploaded.get(n) == Some(&(range.end - range.start));
        if !parts.is_empty() && parts.iter().all(is_uploaded) {
            return Some(parts.into_keys().collect());
        }
        uploaded.contains_key(&WHOLE).then(|| vec![WHOLE])
    }

    /// Adds a reference. A retried send keeps the position of its first attempt, so that message
    /// can still be found.
    pub(crate) fn add_reference(&mut self, name: &str, new: Reference) -> Result<(), Refusal> {
        if let Reference::Pending { at_ms: now_ms, .. } = new
            && let Some(old) = self.references.get_mut(name)
        {
            if let Reference::Pending { at_ms, .. } = old {
                *at_ms = now_ms;
            }
            return Ok(());
        }
        if self.references.len() >= REFERENCES_MAX && !self.references.contains_key(name) {
            self.make_room_for(new)?;
        }
        self.references.insert(name.to_owned(), new);
        Ok(())
    }

    pub(crate) fn add_report(&mut self, id: &str) -> Result<(), Refusal> {
        if self.reports.len() >= REPORTS_MAX && !self.reports.contains(id) {
            let message = format!("a file can be kept for at most {REPORTS_MAX} reports");
            return Err(Refusal::new(ErrorCode::QuotaExceeded, message));
        }
        self.reports.insert(id.to_owned());
        Ok(())
    }

    /// Returns the key that signs moderators' tickets, while the file is evidence. Unlike other
    /// tickets, these still work when the file is hidden.
    pub(crate) fn evidence_key(&self) -> Option<String> {
        (!self.reports.is_empty()).then(|| format!("{}/evidence", self.key))
    }

    /// Removes the oldest pending reference. Only a committed use displaces a send in progress.
    fn make_room_for(&mut self, new: Reference) -> Result<(), Refusal> {
        let pending = self.references.iter().filter_map(|(name, reference)| {
            let Reference::Pending { at_ms, .. } = reference else { return None };
            Some((*at_ms, name.clone()))
        });
        let Some((oldest_ms, oldest)) = pending.min() else {
            let message =
                format!("a file can be posted at most {REFERENCES_MAX} times; upload it again");
            return Err(Refusal::new(ErrorCode::QuotaExceeded, message));
        };
        if matches!(new, Reference::Pending { at_ms, .. } if at_ms.abs_diff(oldest_ms) < SEND_MS) {
            let message = format!(
                "a file can be posted at most {REFERENCES_MAX} times, including the attempts of \
                 the last minute; wait, or upload it again"
            );
            return Err(Refusal::new(ErrorCode::QuotaExceeded, message));
        }
        self.references.remove(&oldest);
        Ok(())
    }

    /// Removes the references of these messages. They are matched by position, because the id of a
    /// message changes when its sender is erased.
    pub(crate) fn detach(&mut self, from: ConversationId, seqs: &Range<u64>) {
        self.references.retain(|_, reference| {
            !matches!(reference, Reference::Posted { conversation, seq } if *conversation == from && seqs.contains(seq))
        });
        self.was_detached = true;
    }

    /// Removes an erased owner or conversation. Only other users' messages keep an erased user's
    /// file. Returns whether anything changed.
    pub(crate) fn forget(&mut self, target: &Target) -> bool {
        let count = self.references.len();
        let is_owner = matches!(target, Target::User(user) if *user == self.owner);
        self.references.retain(|_, reference| match *reference {
            Reference::Avatar { .. } if is_owner => false,
            Reference::Avatar { conversation }
            | Reference::Pending { conversation, .. }
            | Reference::Posted { conversation, .. } => {
                *target != Target::Conversation(conversation)
            }
        });
        if is_owner {
            self.owner = UserId::erased();
        }
        let has_changed = is_owner || self.references.len() < count;
        self.was_detached |= has_changed;
        has_changed
    }

    /// Returns whether the file is attached to a committed message.
    pub(crate) fn is_posted(&self) -> bool {
        self.references.values().any(|reference| matches!(reference, Reference::Posted { .. }))
    }

    /// Replaces the dates that are in the future with a time at which the file is known to have existed.
    /// Returns whether there were any.
    pub(crate) fn redate(&mut self, now_ms: u64, existed_ms: u64) -> bool {
        let pending = self.references.values_mut().filter_map(|reference| {
            if let Reference::Pending { at_ms, .. } = reference { Some(at_ms) } else { None }
        });
        let mut has_changed = false;
        for ms in pending.chain([&mut self.created_ms]) {
            if conversation::dates::is_future(*ms, now_ms) {
                (*ms, has_changed) = (existed_ms, true);
            }
        }
        has_changed
    }

    /// Returns whether the file may be removed, provided that it is not its owner's avatar.
    pub(crate) fn is_orphan(&self, cutoff_ms: u64) -> bool {
        self.references.is_empty()
            && (self.was_detached || self.was_avatar || self.created_ms <= cutoff_ms)
    }
}

pub(crate) fn check_declared(declared: &CreateMedia, bytes_max: u64) -> Result<(), Refusal> {
    let CreateMedia { name: _, content_type, bytes, sha256, part_bytes } = declared;
    let bad = |message: &str| Err(Refusal::new(ErrorCode::BadRequest, message));
    let is_digest = |hex: &String| hex.len() == 64 && hex.bytes().all(|c| c.is_ascii_hexdigit());
    if content_type.len() > MEDIA_TYPE_BYTES {
        return bad("content_type: at most 255 bytes");
    }
    if !sha256.as_ref().is_none_or(is_digest) {
        return bad("sha256: 64 hex digits");
    }
    if part_bytes.is_some_and(|size| size < PART_BYTES_MIN) {
        return bad("part_bytes: at least 65536");
    }
    if *bytes == 0 {
        return bad("bytes: at least 1");
    }
    if *bytes > bytes_max {
        return Err(Refusal::new(ErrorCode::TooLarge, format!("bytes: at most {bytes_max}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(bytes: u64, part_bytes: Option<u64>) -> Record {
        let declared = CreateMedia { bytes, part_bytes, ..CreateMedia::default() };
        Record::new(UserId::new("ann").unwrap(), declared, String::new(), 1_000)
    }

    fn conversation() -> ConversationId {
        "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap()
    }

    fn pending(after_seq: u64, at_ms: u64) -> Reference {
        Reference::Pending { conversation: conversation(), after_seq, at_ms }
    }

    #[test]
    fn parts_start_past_64_mib_and_cover_the_file() {
        assert!(record(MULTIPART_BYTES, None).parts().is_empty());
        for (bytes, requested, count) in
            [(MULTIPART_BYTES + 1, None, 9), (1 << 30, Some(1 << 16), 256), (1, Some(u64::MAX), 1)]
        {
            let parts = record(bytes, requested).parts();
            let end = parts
                .values()
                .try_fold(0, |offset, part| (part.start == offset).then_some(part.end));
            assert_eq!((parts.len(), end), (count, Some(bytes)));
        }
    }

    #[test]
    fn a_short_part_counts_as_missing() {
        let record = record(150, Some(100));
        assert_eq!(record.source_parts(&[(1, 100), (2, 49)].into()), None);
        assert_eq!(record.source_parts(&[(1, 100), (2, 50)].into()), Some(vec![1, 2]));
        assert_eq!(record.source_parts(&[(WHOLE, 150), (1, 100)].into()), Some(vec![WHOLE]));
    }

    #[test]
    fn a_retried_send_keeps_the_position_of_its_first_attempt() {
        let mut record = record(1, None);
        record.add_reference("m", pending(4, 10)).unwrap();
        record.add_reference("m", pending(9, 20)).unwrap();
        assert_eq!(record.references["m"], pending(4, 20));
        record
            .add_reference("m", Reference::Posted { conversation: conversation(), seq: 5 })
            .unwrap();
        record.add_reference("m", pending(9, 30)).unwrap();
        assert!(record.is_posted());
    }

    #[test]
    fn an_orphan_has_no_references_and_its_grace_period_has_ended() {
        let mut record = record(1, None);
        assert!(!record.is_orphan(999) && record.is_orphan(1_000));
        record.was_detached = true;
        assert!(record.is_orphan(0));
        record.add_reference("m", pending(0, 0)).unwrap();
        assert!(!record.is_orphan(u64::MAX));
    }

    #[test]
    fn a_reference_is_removed_although_its_message_has_another_id_by_now() {
        let (mut record, here) = (record(1, None), conversation());
        let elsewhere = ConversationId { unique: [9; 16], ..here };
        for (name, conversation, seq) in [("a", here, 5), ("b", here, 6), ("c", elsewhere, 5)] {
            record.add_reference(name, Reference::Posted { conversation, seq }).unwrap();
        }
        record.detach(here, &(5..6));
        assert!(record.references.keys().eq(["b", "c"]));
        assert!(record.forget(&Target::Conversation(elsewhere)));
        assert!(record.references.keys().eq(["b"]) && !record.owner.is_erased());
    }

    #[test]
    fn an_erased_users_file_stays_only_in_messages() {
        let (mut record, conversation) = (record(1, None), conversation());
        record.add_reference("group", Reference::Avatar { conversation }).unwrap();
        record.add_reference("repost", Reference::Posted { conversation, seq: 2 }).unwrap();
        let changed =
            ["bob", "ann", "ann"].map(|it| record.forget(&Target::User(it.parse().unwrap())));
        assert_eq!(changed, [false, true, false]);
        assert!(record.owner.is_erased() && record.references.keys().eq(["repost"]));
    }

    #[test]
    fn a_send_in_progress_never_loses_its_reference_to_another() {
        let mut record = record(1, None);
        let accepted =
            (0..300).filter(|n| record.add_reference(&n.to_string(), pending(5, *n)).is_ok());
        let accepted: Vec<_> = accepted.collect();
        assert_eq!(accepted.len(), REFERENCES_MAX);
        assert!(accepted.iter().all(|n| record.references.contains_key(&n.to_string())));
    }

    #[test]
    fn failed_sends_do_not_use_up_the_references() {
        let mut record = record(1, None);
        record
            .add_reference("m", Reference::Posted { conversation: conversation(), seq: 5 })
            .unwrap();
        for n in 0..300 {
            record.add_reference(&n.to_string(), pending(5, n * 1_000)).unwrap();
        }
        assert_eq!(record.references.len(), REFERENCES_MAX);
        assert!(record.is_posted() && record.references.contains_key("299"));
    }
}
