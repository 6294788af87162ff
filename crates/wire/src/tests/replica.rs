//! Golden encodings and compatibility of replica frames.

use super::golden::check;
use super::growth::{assert_numbered_compat, assert_record_compat};
use super::samples;
use crate::ids::Epoch;
use crate::stream::{AsOf, ToReplica};

fn as_of() -> AsOf {
    AsOf { ver: 300, seq: 250, epoch: Epoch(7) }
}

fn requests() -> Vec<(String, ToReplica)> {
    let reads = samples::queries().into_iter().map(|(name, query)| {
        let (reader, conversation) = (samples::actor(), samples::conversation());
        let read = ToReplica::Read { rid: 1, reader, conversation, query, as_of: as_of() };
        (format!("read-{name}"), read)
    });
    reads
        .chain([
            ("unsupported".to_owned(), ToReplica::Unsupported { kind: 99 }),
            ("unknown".to_owned(), ToReplica::Unknown(samples::unknown())),
        ])
        .collect()
}

#[test]
fn replica_frame_encoding_is_stable() {
    let encoded = requests().into_iter().map(|(name, frame)| (name, frame.to_bytes().to_vec()));
    check("to_replica", encoded);
}

#[test]
fn replica_frames_tolerate_fields_from_newer_versions() {
    assert_numbered_compat(requests().into_iter().map(|(_, frame)| frame));
    assert_record_compat(&as_of());
}
