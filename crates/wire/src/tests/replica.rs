//! Golden encodings and compatibility of replica frames.

use super::golden::check;
use super::growth::{numbered_grows, record_grows};
use super::samples;
use crate::ids::Epoch;
use crate::stream::{AsOf, ToReplica};

fn as_of() -> AsOf {
    AsOf { ver: 300, seq: 250, epoch: Epoch(7) }
}

fn asked() -> Vec<(String, ToReplica)> {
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
    let asked = asked().into_iter().map(|(name, form)| (name, form.to_bytes().to_vec()));
    check("to_replica", asked);
}

#[test]
fn replica_frames_tolerate_fields_from_newer_versions() {
    numbered_grows(asked().into_iter().map(|(_, frame)| frame));
    record_grows(&as_of());
}
