//! Golden encodings and compatibility of replica frames.

use super::golden::check;
use super::growth::{assert_numbered_compat, assert_record_compat};
use super::samples;
use crate::command::{Answer, PersonView, Positions, Query, StoredPosition};
use crate::ids::Epoch;
use crate::stream::{
    AnnouncedHead, Announcement, AsOf, CurrentHead, FromOwner, StoredHead, ToReplica,
};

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

#[test]
fn frames_for_the_latest_state_are_stable_and_tolerate_newer_fields() {
    let (reader, conversation) = (samples::actor(), samples::conversation());
    let (shard, term, query) = (conversation.shard, Epoch(7), Query::ConversationCount);
    let read =
        ToReplica::ReadLatest { rid: 1, reader, conversation, shard, query, at_least_ver: 9 };
    let head = AnnouncedHead {
        conversation,
        ver: 300,
        preview_ver: Some(299),
        has_moved_out: false,
        last_message_ms: Some(1_700_000_000_000),
    };
    let frame = Announcement::Frame { shard, term, heads: vec![head] };
    let terms = Announcement::Terms { terms: vec![(shard, term)] };
    let batch = Announcement::Batch { is_holding: true };
    let subscribe = ToReplica::Subscribe { origins: Some(vec![shard]) };
    let encoded = [
        ("read-latest", read.to_bytes()),
        ("subscribe-to-origins", subscribe.to_bytes()),
        ("frame", frame.to_bytes()),
        ("terms", terms.to_bytes()),
        ("batch", batch.to_bytes()),
        ("paused", Announcement::Paused.to_bytes()),
        ("resume", ToReplica::Resume.to_bytes()),
    ];
    check("announcement", encoded.map(|(name, bytes)| (name, bytes.to_vec())));
    assert_numbered_compat([read, subscribe]);
    assert_numbered_compat([frame, terms, batch]);
    assert_record_compat(&head);
    let of_first_release = ToReplica::from_bytes(&[0x00, 0x98, 0x00]).unwrap();
    assert_eq!(of_first_release, ToReplica::Subscribe { origins: None });
}

#[test]
fn frames_for_lookups_are_stable_and_tolerate_newer_fields() {
    let conversation = samples::conversation();
    let current = CurrentHead { vers: Some((300, 299)), last_message_ms: Some(9), arriving_ms: 5 };
    let stored = StoredHead { conversation, shard: conversation.shard, vers: (300, 299) };
    let look_up = ToReplica::LookUp { conversations: vec![conversation], reads_times: true };
    let learn = ToReplica::Learn { heads: vec![stored] };
    let heads = Announcement::Heads { heads: vec![current], has_failed: false };
    let encoded =
        [("look-up", look_up.to_bytes()), ("learn", learn.to_bytes()), ("heads", heads.to_bytes())];
    check("lookup", encoded.map(|(name, bytes)| (name, bytes.to_vec())));
    assert_numbered_compat([look_up, learn]);
    assert_numbered_compat([heads]);
    assert_record_compat(&current);
    assert_record_compat(&stored);
}

#[test]
fn frames_for_positions_are_stable_and_tolerate_newer_fields() {
    let conversation = samples::conversation();
    let request = ToReplica::Positions { rid: 1, reader: samples::actor(), left_after_ms: 9 };
    let stored = StoredPosition {
        conversation,
        at_ver: 5,
        joined_seq: 3,
        head: Some((300, Epoch(7))),
        home: None,
    };
    let positions = Positions {
        stream_ver: 12,
        conversations: vec![stored],
        leaves: vec![(conversation, 4, 10)],
        person: PersonView { profile: crate::person::Profile::default(), private: None },
        restore: crate::Restore::default(),
    };
    assert_record_compat(&stored);
    assert_record_compat(&positions);
    let reply = FromOwner::Reply { rid: 1, result: Ok(Answer::Positions(Box::new(positions))) };
    let encoded = [("request", request.to_bytes()), ("reply", reply.to_bytes())];
    check("positions", encoded.map(|(name, bytes)| (name, bytes.to_vec())));
    assert_numbered_compat([request]);
    assert_numbered_compat([reply]);
}
