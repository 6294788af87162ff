//! Golden encodings and compatibility of service calls and tables.

use super::golden::check;
use super::growth::{assert_numbered_compat, assert_record_compat};
use super::samples;
use crate::change::{Event, Stored, StreamPosition, TableEvent};
use crate::codec::to_frame;
use crate::command::{Answer, Command, MeshCommand, Query, Refusal, TableWrite};
use crate::service::{CallHead, Caller, locator, parse_locator};
use crate::stream::CallFrame;
use crate::{ErrorCode, RegionId};

#[test]
fn call_frame_encoding_is_stable_and_extensible() {
    let caller = Some(Caller { actor: samples::actor(), roles: vec!["moderator".into()] });
    let head = CallHead { caller, ..CallHead::new("push", "vapid", samples::actor().tenant) };
    let frames = [
        ("call", CallFrame::Call(Box::new(head))),
        ("reply", CallFrame::Reply { status: 200, headers: vec![("a".into(), "b".into())] }),
        ("chunk", CallFrame::Chunk { bytes: "{}".into(), is_last: true }),
        ("next", CallFrame::Next),
        ("refused", CallFrame::Refused(Refusal::new(ErrorCode::Unsupported, "no"))),
        ("unknown", CallFrame::Unknown(samples::unknown())),
    ];
    check("call", frames.iter().map(|(name, frame)| (name, frame.to_bytes().to_vec())));
    assert_numbered_compat(frames.into_iter().map(|(_, frame)| frame));
}

#[test]
fn table_encoding_is_stable_and_extensible() {
    let write = TableWrite {
        table: "t".into(),
        key: "k".into(),
        value: Some("1".into()),
        etag: 7,
        if_match: Some(0),
        expires_ms: Some(9),
        may_split: true,
    };
    let TableWrite { table, key, value, etag, .. } = write.clone();
    let stored = Stored {
        lineage: crate::change::Lineage::default(),
        tenant: samples::actor().tenant,
        table,
        key,
        value,
        etag,
        expires_ms: Some(9),
        since: StreamPosition::default(),
    };
    let split = crate::change::Split { next: crate::Part(3) };
    assert_record_compat(&split);
    assert_record_compat(&write);
    assert_record_compat(&stored);
    let cases = [
        ("write", to_frame(&Command::Mesh(MeshCommand::Write(write)))),
        ("stored", to_frame(&Event::Table(TableEvent::Stored(stored.clone())))),
        ("query", to_frame(&Query::Entries { prefix: "k".into(), after: None, limit: 9 })),
        (
            "entries",
            to_frame(&Answer::Entries { entries: vec![stored], has_more: true, is_split: true }),
        ),
        ("split", to_frame(&Event::Table(TableEvent::Split(split)))),
    ];
    check("table", cases.into_iter().map(|(name, bytes)| (name, bytes.to_vec())));
}

#[test]
fn locator_round_trips() {
    for (name, region) in [("demo-eu", None), ("example.org/a b", Some(RegionId(2)))] {
        let tenant = crate::TenantId::new(name).unwrap();
        assert_eq!(
            parse_locator(&locator(&tenant, region, "a.b")),
            Some((tenant.clone(), region, "a.b"))
        );
    }
    assert_eq!((parse_locator("demo.x.rest"), parse_locator("demo.1")), (None, None));
}
