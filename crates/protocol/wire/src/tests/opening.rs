//! Golden encodings and compatibility of stream headers and notices.

use proptest::prelude::*;

use super::golden::check;
use super::growth::{assert_numbered_compat, assert_record_compat};
use super::samples;
use crate::codec::CodecError;
use crate::ids::{NodeId, ZoneId};
use crate::offers::Offers;
use crate::stream::{Hello, Notice, Purpose, REPORTED_LINKS_MAX, StreamHeader, WorldDigests};

fn node(name: &str) -> NodeId {
    name.parse().unwrap()
}

fn purposes() -> Vec<(&'static str, Purpose)> {
    vec![
        ("shard", Purpose::Shard(samples::conversation().shard)),
        ("control", Purpose::Control),
        ("presence", Purpose::Presence),
        ("replica", Purpose::Replica),
        ("feed", Purpose::Feed { shard: samples::conversation().shard, owner: node("r2/core/1") }),
        ("report", Purpose::Report),
        ("unknown", Purpose::Unknown(samples::unknown())),
    ]
}

fn headers() -> Vec<(String, StreamHeader)> {
    let open = purposes().into_iter().map(|(name, purpose)| {
        (format!("open_{name}"), StreamHeader::Open { purpose, reserved: vec![1] })
    });
    open.chain([
        ("control".to_owned(), StreamHeader::Control),
        ("relay".to_owned(), StreamHeader::Relay(node("r3/core/1"))),
        ("relayed".to_owned(), StreamHeader::Relayed(node("r1/edge/2"))),
        (
            "between".to_owned(),
            StreamHeader::Between { origin: node("r1/edge/2"), target: node("r3/core/1") },
        ),
        ("probe".to_owned(), StreamHeader::Probe { dial_back: true }),
        ("unknown".to_owned(), StreamHeader::Unknown(samples::unknown())),
    ])
    .collect()
}

fn hello() -> Hello {
    Hello {
        node: node("r2/core/1"),
        offers: postcard::from_bytes(&[1, 1]).unwrap(),
        draining: true,
        incarnation: 1_700_000_000_000,
        addr: "192.0.2.7:7400".parse().unwrap(),
        connection: 77,
        lost: Some(76),
        world: world(),
    }
}

fn world() -> WorldDigests {
    let founding = vec![(ZoneId(1), 5), (ZoneId(2), 6)];
    WorldDigests { digest: 0x1234_5678_9abc_def0, founding, mesh_id: Some(7) }
}

fn notices() -> Vec<(&'static str, Notice)> {
    let no_offers =
        Hello { offers: Offers::default(), addr: "[::1]:7".parse().unwrap(), ..hello() };
    vec![
        ("hello", Notice::Hello(hello())),
        ("hello_without_features", Notice::Hello(no_offers)),
        ("links", Notice::Links(vec![(node("r1/edge/2"), 1_500), (node("r3/core/1"), 88_000)])),
        ("world", Notice::World(world())),
        ("clock", Notice::Clock(1_700_000_000_000)),
        ("datagrams", Notice::Datagrams { sent: 300, lost_ppm: 10_000 }),
        ("unknown", Notice::Unknown(samples::unknown())),
    ]
}

#[test]
fn header_and_notice_encoding_is_stable() {
    check("header", headers().into_iter().map(|(name, sample)| (name, sample.to_bytes().to_vec())));
    check("notice", notices().into_iter().map(|(name, sample)| (name, sample.to_bytes().to_vec())));
}

#[test]
fn headers_and_notices_tolerate_fields_from_newer_versions() {
    assert_numbered_compat(purposes().into_iter().map(|(_, sample)| sample));
    assert_numbered_compat(headers().into_iter().map(|(_, sample)| sample));
    assert_numbered_compat(notices().into_iter().map(|(_, sample)| sample));
    assert_record_compat(&hello());
    assert_record_compat(&world());
}

#[test]
fn oversized_link_report_is_rejected() {
    let report = |count| Notice::Links(vec![(node("r1/edge/2"), 1); count]).to_bytes();
    assert!(Notice::from_bytes(&report(REPORTED_LINKS_MAX)).is_ok());
    let read = Notice::from_bytes(&report(REPORTED_LINKS_MAX + 1));
    assert!(matches!(read, Err(CodecError::Fields(_))), "{read:?}");
}

proptest! {
    #[test]
    fn corrupt_headers_and_notices_never_panic(
        kind in 0u16..8,
        bytes in proptest::collection::vec(any::<u8>(), 0..200),
        cut in any::<prop::sample::Index>(),
    ) {
        let garbage = [&kind.to_be_bytes()[..], &[0], &bytes].concat();
        for bytes in [&bytes, &garbage] {
            let _ = StreamHeader::from_bytes(bytes);
            let _ = Notice::from_bytes(bytes);
        }
        for (_, header) in headers() {
            let whole = header.to_bytes();
            let _ = StreamHeader::from_bytes(&whole[..cut.index(whole.len())]);
        }
        for (name, notice) in notices() {
            let whole = notice.to_bytes();
            let read = Notice::from_bytes(&whole[..cut.index(whole.len())]);
            prop_assert!(read.is_err() || name == "unknown", "{name}: {read:?}");
        }
    }
}
