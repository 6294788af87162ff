//! Frames of a shard log, and the rows projected from them.

use bytes::Bytes;
use conversation::log::LogFrame;
use conversation::projection::project;
use conversation::sequencer::LoadedConversation;

use crate::golden;

fuzz!(seeds(), |input| {
    let Ok(frame) = LogFrame::from_bytes(&Bytes::copy_from_slice(input)) else { return };
    assert_eq!(LogFrame::from_bytes(&frame.to_bytes()).as_ref(), Ok(&frame));
    for row in project(&frame) {
        let read = LoadedConversation::default().add(row.id.kind, &row.value);
        assert!(read.is_some(), "{row:?}");
    }
});

/// Returns a frame with two changes, and one frame for each other kind of change.
fn seeds() -> Vec<Vec<u8>> {
    let frames =
        golden(include_str!("../../../../crates/protocol/conversation/tests/golden/log_frame.hex"));
    let changes = golden(include_str!("../../../../crates/protocol/wire/tests/golden/change.hex"));
    let to_frame = |change: Vec<u8>| {
        let fields = (4_u64, 300_u64, 1_002_u64, [change]);
        let fields = postcard::to_stdvec(&fields).expect("plain data in memory always serializes");
        [&[2], &fields[..]].concat()
    };
    frames.into_iter().chain(changes.into_iter().map(to_frame)).collect()
}
