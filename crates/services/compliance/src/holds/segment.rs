//! Segments: the immutable objects that contain a conversation's records as JSON lines. Retries
//! and snapshots make them overlap, so a reader merges them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use topology::World;
use wire::TenantId;
use wire::change::{Change, Event, Setting};

/// The origin of records, from the most faithful to the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// The change as it was committed.
    Log,
    /// Messages as they were when the conversation came under the hold.
    Snapshot,
    /// Messages as they were when the consumer found that the log had expired.
    Rebuilt,
    /// No records. Marks messages that were lost, or whose state at the join of a held user could
    /// not be recovered.
    Replaced,
}

impl Source {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Snapshot => "snapshot",
            Self::Rebuilt => "rebuilt",
            Self::Replaced => "replaced",
        }
    }
}

/// The content of a segment that has not been written yet.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) vers: BTreeSet<u64>,
    pub(super) lines: String,
    /// The media ids that the records refer to.
    pub(super) files: BTreeSet<String>,
}

impl Batch {
    pub(super) fn push(&mut self, world: &World, tenant: &TenantId, change: &Change) {
        self.vers.insert(change.ver);
        self.lines.extend([export::Record::new(world, tenant.clone(), change).json(), "\n"]);
        if let Some(message) = change.event.message() {
            self.files.extend(message.draft.attachments.iter().map(|it| it.media_id.to_string()));
        }
        let Event::SettingsChanged(changed) = &change.event else { return };
        for setting in &changed.settings {
            if let Setting::AvatarMediaId(id) = setting {
                self.files.insert(id.to_string());
            }
        }
    }
}

/// The name of a segment. Names sort by `first_ver`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Segment {
    pub(crate) first_ver: u64,
    pub(super) last_ver: u64,
    pub(super) source: Source,
    pub(super) written_ms: u64,
}

impl Segment {
    pub(super) fn name(self) -> String {
        let Self { first_ver, last_ver, source, written_ms } = self;
        format!("{first_ver:020}-{last_ver}-{}-{written_ms}.jsonl", source.name())
    }

    /// Returns what a segment that cannot be read contributes to the [`gaps`]. A snapshot of the same
    /// changes does not make up for a part of the log, because it may have a later state.
    pub(crate) fn unreadable(self) -> Self {
        let source = if self.source == Source::Log { Source::Replaced } else { Source::Rebuilt };
        Self { source, ..self }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let fields: Vec<&str> = name.strip_suffix(".jsonl")?.split('-').collect();
        let [first_ver, last_ver, source, written_ms] = fields[..] else { return None };
        let mut sources =
            [Source::Log, Source::Snapshot, Source::Rebuilt, Source::Replaced].into_iter();
        Some(Self {
            first_ver: first_ver.parse().ok()?,
            last_ver: last_ver.parse().ok()?,
            source: sources.find(|it| it.name() == source)?,
            written_ms: written_ms.parse().ok()?,
        })
    }
}

/// A range of changes that the copy lacks, or has only in a later state.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Gap {
    first_ver: u64,
    last_ver: u64,
}

/// Returns the gaps in the sorted segments of one conversation.
pub(crate) fn gaps(segments: &[Segment]) -> Vec<Gap> {
    let (mut gaps, mut next_ver) = (Vec::new(), 1);
    for segment in segments.iter().filter(|segment| segment.source < Source::Rebuilt) {
        if segment.first_ver > next_ver {
            gaps.push(Gap { first_ver: next_ver, last_ver: segment.first_ver - 1 });
        }
        next_ver = next_ver.max(segment.last_ver + 1);
    }
    let end = segments.iter().map(|segment| segment.last_ver).max().filter(|it| *it >= next_ver);
    gaps.extend(end.map(|last_ver| Gap { first_ver: next_ver, last_ver }));
    for segment in segments.iter().filter(|segment| segment.source == Source::Replaced) {
        gaps.push(Gap { first_ver: segment.first_ver, last_ver: segment.last_ver });
    }
    gaps.sort_by_key(|gap| (gap.first_ver, gap.last_ver));
    gaps.dedup();
    gaps
}

/// Identifies a record within its conversation. A `ver` is reused after the loss of a region.
#[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct RecordId {
    ver: u64,
    epoch: u64,
}

/// Merges sorted segments into one record per change, taken from its best and earliest source.
#[derive(Default)]
pub(crate) struct Merge(BTreeMap<RecordId, (Source, u64, Bytes)>);

impl Merge {
    pub(crate) fn add(&mut self, segment: Segment, content: &Bytes) -> serde_json::Result<()> {
        for line in content.split_inclusive(|byte| *byte == b'\n') {
            let new = (segment.source, segment.written_ms, content.slice_ref(line));
            let best = self.0.entry(serde_json::from_slice(line)?).or_insert_with(|| new.clone());
            if new < *best {
                *best = new;
            }
        }
        Ok(())
    }

    /// Removes and returns the records before `ver`, where the next segment starts.
    pub(crate) fn take_before(&mut self, ver: u64) -> Bytes {
        let later = self.0.split_off(&RecordId { ver, epoch: 0 });
        let earlier = std::mem::replace(&mut self.0, later).into_values();
        earlier.map(|(.., line)| line).collect::<Vec<_>>().concat().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(first_ver: u64, last_ver: u64, source: Source) -> Segment {
        Segment::parse(&Segment { first_ver, last_ver, source, written_ms: 7 }.name()).unwrap()
    }

    fn lines(records: &[(u64, u64, &str)]) -> Bytes {
        let line = |(ver, epoch, body): &(u64, u64, &str)| {
            format!("{}\n", serde_json::json!({"ver": ver, "epoch": epoch, "body": body}))
        };
        records.iter().map(line).collect::<String>().into()
    }

    #[test]
    fn a_merge_prefers_the_log_drops_repeats_and_keeps_both_sides_of_a_fork() {
        let mut merge = Merge::default();
        let snapshot = lines(&[(1, 1, "old"), (2, 1, "edited")]);
        merge.add(segment(1, 2, Source::Snapshot), &snapshot).unwrap();
        assert_eq!(merge.take_before(2), lines(&[(1, 1, "old")]));
        let log = lines(&[(2, 1, "original"), (2, 2, "after the failover")]);
        merge.add(segment(2, 2, Source::Log), &log).unwrap();
        merge.add(segment(2, 2, Source::Log), &log).unwrap();
        merge.add(segment(2, 2, Source::Rebuilt), &lines(&[(2, 2, "")])).unwrap();
        assert_eq!(merge.take_before(u64::MAX), log);
    }

    #[test]
    fn changes_that_are_missing_or_only_rebuilt_are_gaps() {
        let mut segments = vec![
            segment(1, 9, Source::Snapshot),
            segment(4, 5, Source::Rebuilt),
            segment(8, 10, Source::Log),
        ];
        assert_eq!(gaps(&segments), []);
        segments.extend([segment(13, 13, Source::Log), segment(14, 20, Source::Rebuilt)]);
        let expected = [Gap { first_ver: 11, last_ver: 12 }, Gap { first_ver: 14, last_ver: 20 }];
        assert_eq!(gaps(&segments), expected);
    }
}
