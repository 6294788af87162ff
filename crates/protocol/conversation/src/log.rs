//! The format of the shard log. Each slot holds one frame, which is one group commit.
//!
//! An encoded frame starts with a version byte and may end with fields added by a later version,
//! which are skipped. The store guarantees the integrity of the bytes with checksums. This module
//! checks that they form a valid frame.

use bytes::Bytes;
use wire::change::Recorded;
use wire::codec::{self, Reader};
use wire::receipt::Receipt;
use wire::{Epoch, Position, Slot};

const VERSION: u8 = 2;

/// A log row as stored. A given frame is always written to the same position, regardless of how
/// often or by which node it is rewritten.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LogRow {
    /// The row's key: the slot, and the epoch that first wrote the frame there.
    pub at: Position,
    /// The frame, encoded by [`LogFrame::to_bytes`].
    pub frame: Bytes,
}

/// One group commit of one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFrame {
    /// The epoch of the term that wrote the frame.
    pub epoch: Epoch,
    /// The frame's slot in the log.
    pub slot: Slot,
    /// The owner's wall-clock time in milliseconds since the Unix epoch, which follows that of the
    /// previous slot by [`crate::dates::after`].
    pub ts_ms: u64,
    /// The changes, in the order in which they were sequenced.
    pub changes: Vec<Recorded>,
    /// Receipt cursors that have advanced. Receipts are not changes: they have no `ver`, and their
    /// order does not matter.
    pub receipts: Vec<Receipt>,
}

/// The error returned for bytes that are not a valid frame, or are the frame of a different
/// position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogFrameError {
    /// The input is empty.
    #[error("empty log frame")]
    Empty,
    /// Written by a newer major version.
    #[error("log frame of version {version}; this node reads version {VERSION}")]
    Version {
        /// The version found in the frame.
        version: u8,
    },
    /// The frame's fields could not be decoded.
    #[error("malformed log frame")]
    Malformed,
    /// A valid frame is stored in the wrong row.
    #[error("log row {row:?} holds the frame of {frame:?}")]
    Misplaced {
        /// The row's key.
        row: Position,
        /// The position recorded in the frame.
        frame: Position,
    },
}

impl LogFrame {
    /// Returns the frame's position in the log.
    #[must_use]
    pub fn at(&self) -> Position {
        Position { epoch: self.epoch, slot: self.slot }
    }

    /// Returns the frame's weight for limits on the number of changes. A frame with only receipts
    /// counts as one change.
    #[must_use]
    pub fn weight(&self) -> usize {
        self.changes.len().max(1)
    }

    /// Encodes the frame.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let changes: usize = self.changes.iter().map(change_bytes).sum();
        let receipts: usize = self.receipts.iter().map(receipt_bytes).sum();
        let mut frame = Vec::with_capacity(FRAME_OVERHEAD_BYTES + changes + receipts);
        frame.push(VERSION);
        let fields = (self.epoch, self.slot, self.ts_ms, &self.changes);
        codec::write(&fields, &mut frame);
        // An empty list of receipts is omitted.
        if !self.receipts.is_empty() {
            codec::write(&self.receipts, &mut frame);
        }
        Bytes::from(frame)
    }

    /// Decodes a frame encoded by [`LogFrame::to_bytes`]. Each change retains its encoded bytes.
    /// Trailing fields from later minor versions are skipped.
    ///
    /// # Errors
    /// Fails if the bytes are not a frame of this version.
    pub fn from_bytes(bytes: &Bytes) -> Result<Self, LogFrameError> {
        type Fields<'a> = (Epoch, Slot, u64, Vec<&'a [u8]>);
        let (&version, rest) = bytes.split_first().ok_or(LogFrameError::Empty)?;
        if version != VERSION {
            return Err(LogFrameError::Version { version });
        }
        let mut fields = Reader::new(rest);
        let (epoch, slot, ts_ms, changes): Fields<'_> =
            fields.fields().map_err(|_| LogFrameError::Malformed)?;
        let receipts = fields.optional().map_err(|_| LogFrameError::Malformed)?;
        let changes =
            changes.into_iter().map(|change| Recorded::from_bytes(bytes.slice_ref(change)));
        let changes = changes.collect::<Result<_, _>>().map_err(|_| LogFrameError::Malformed)?;
        Ok(Self { epoch, slot, ts_ms, changes, receipts })
    }

    /// Decodes the frame in a row and checks that it belongs at the row's position.
    ///
    /// # Errors
    /// Fails if the bytes are not a frame, or if the frame has a different position.
    pub fn from_row(row: &LogRow) -> Result<Self, LogFrameError> {
        let frame = Self::from_bytes(&row.frame)?;
        if frame.at() == row.at {
            Ok(frame)
        } else {
            Err(LogFrameError::Misplaced { row: row.at, frame: frame.at() })
        }
    }
}

/// Size of a frame without its changes, in bytes. A driver that fills frames up to a size limit
/// adds this to the [`change_bytes`] of each change.
pub const FRAME_OVERHEAD_BYTES: usize = 48;

/// Returns an upper bound on the bytes that a change adds to a frame.
#[must_use]
pub fn change_bytes(change: &Recorded) -> usize {
    const LENGTH_PREFIX_BYTES: usize = 4;
    LENGTH_PREFIX_BYTES + change.bytes().len()
}

/// Returns an upper bound on the bytes that a receipt adds to a frame.
#[must_use]
pub fn receipt_bytes(receipt: &Receipt) -> usize {
    const OVERHEAD_BYTES: usize = 64;
    let device = receipt.device.as_ref().map_or(0, |device| device.as_str().len());
    OVERHEAD_BYTES + receipt.user.as_str().len() + device
}

#[cfg(test)]
mod tests {
    use wire::change::{Change, Event, Left, UserEvent};
    use wire::codec::{Record as _, Unknown};
    use wire::{
        ConversationId, ConversationKind, DeviceId, Durability, RegionId, ShardId, UserId, ZoneId,
    };

    use super::*;

    fn frame() -> LogFrame {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(2), durability: Durability::Region, n: 3 };
        let conversation = ConversationId { kind: ConversationKind::User, shard, unique: [5; 16] };
        let change = |ver| Change {
            conversation,
            ver,
            epoch: Epoch(4),
            ts_ms: 1_000 + ver,
            event: Event::User(UserEvent::Left(Left {
                conversation,
                at_ver: ver,
                since: Default::default(),
            })),
        };
        LogFrame {
            epoch: Epoch(4),
            slot: Slot(300),
            ts_ms: 1_002,
            changes: vec![change(1).into(), change(2).into()],
            receipts: vec![],
        }
    }

    fn receipt(read: bool) -> Receipt {
        let (conversation, user) = (frame().changes[0].conversation, UserId::new("ann").unwrap());
        let device = (!read).then(|| DeviceId::new("phone").unwrap());
        Receipt {
            conversation,
            user,
            read,
            device,
            seq: 7,
            private: read,
            away: false,
            epoch: Epoch(1),
        }
    }

    #[test]
    fn a_frame_round_trips_through_its_encoding() {
        let bytes = frame().to_bytes();
        assert_eq!(LogFrame::from_bytes(&bytes), Ok(frame()));
        let estimate =
            FRAME_OVERHEAD_BYTES + frame().changes.iter().map(change_bytes).sum::<usize>();
        assert!(bytes.len() <= estimate);
        let read = LogFrame { receipts: vec![receipt(true), receipt(false)], ..frame() };
        let receipts: usize = read.receipts.iter().map(receipt_bytes).sum();
        assert_eq!(LogFrame::from_bytes(&read.to_bytes()), Ok(read.clone()));
        assert!(read.to_bytes().len() <= estimate + receipts);
    }

    #[test]
    fn fields_of_a_later_minor_version_are_skipped() {
        let frame = LogFrame { receipts: vec![receipt(true)], ..frame() };
        let mut bytes = frame.to_bytes().to_vec();
        bytes.extend_from_slice(b"later");
        assert_eq!(LogFrame::from_bytes(&bytes.into()), Ok(frame));
    }

    /// See "Format changes" in CONTRIBUTING.md before you change the file.
    #[test]
    fn the_frame_encoding_matches_the_golden_file() {
        let hex: String = frame().to_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, include_str!("../tests/golden/log_frame.hex").trim_end());
    }

    #[test]
    fn events_from_a_newer_node_are_decoded_and_preserved() {
        let [first, second] = &frame().changes[..] else { panic!("two changes") };
        let unknown = Event::Unknown(Unknown::new(4711, Bytes::from_static(b"of a newer node")));
        // A known kind of event with an extra field that this version does not know.
        let mut fields = Vec::new();
        let Event::User(UserEvent::Left(left)) = &second.event else { panic!("left") };
        left.write_fields(&mut fields);
        fields.extend_from_slice(b"later");
        let longer = Event::Unknown(Unknown::new(5, fields));
        let newer = LogFrame {
            changes: vec![
                Change { event: unknown, ..first.clone().into_change() }.into(),
                Change { event: longer, ..second.clone().into_change() }.into(),
            ],
            ..frame()
        };
        let read = LogFrame::from_bytes(&newer.to_bytes()).unwrap();
        assert_eq!(*read.changes[0], *newer.changes[0]);
        assert_eq!(*read.changes[1], **second, "the unknown field is skipped");
        assert_eq!(read.changes, newer.changes, "and its bytes are kept");
        assert_eq!(read.to_bytes(), newer.to_bytes());
    }

    #[test]
    fn other_versions_and_truncated_frames_are_rejected() {
        let bytes = frame().to_bytes();
        assert_eq!(LogFrame::from_bytes(&Bytes::new()), Err(LogFrameError::Empty));
        let newer = [&[3], &bytes[1..]].concat();
        assert_eq!(LogFrame::from_bytes(&newer.into()), Err(LogFrameError::Version { version: 3 }));
        for cut in 1..bytes.len() {
            assert_eq!(
                LogFrame::from_bytes(&bytes.slice(..cut)),
                Err(LogFrameError::Malformed),
                "{cut}"
            );
        }
    }

    #[test]
    fn a_frame_in_the_wrong_row_is_rejected() {
        let (at, frame) = (frame().at(), frame().to_bytes());
        assert!(LogFrame::from_row(&LogRow { at, frame: frame.clone() }).is_ok());
        let row = Position { slot: Slot(301), ..at };
        let misplaced = LogFrameError::Misplaced { row, frame: at };
        assert_eq!(LogFrame::from_row(&LogRow { at: row, frame }), Err(misplaced));
    }
}
