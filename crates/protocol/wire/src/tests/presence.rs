//! Golden encodings and compatibility of presence frames.

use super::golden::check;
use super::growth::assert_numbered_compat;
use super::samples;
use crate::change::StreamPosition;
use crate::ids::{Epoch, TenantId, UserId};
use crate::presence::{Presence, Privacy, TenantUser};
use crate::stream::{FromPresenceHub, ToPresenceHub};

fn ann() -> TenantUser {
    (TenantId::new("demo").unwrap(), UserId::new("ann").unwrap())
}

fn privacy() -> Privacy {
    let since = StreamPosition { epoch: Epoch(2), ver: 9 };
    Privacy {
        since,
        hides_last_seen: true,
        blocked: vec![300],
        conversations: vec![7],
        ..Privacy::default()
    }
}

fn requests() -> Vec<(&'static str, ToPresenceHub)> {
    let users = vec![(ann(), Presence::Dnd), (ann(), Presence::Offline { last_seen_ms: 300 })];
    vec![
        ("tell", ToPresenceHub::Update { users, is_all: true, privacy: vec![(1, privacy())] }),
        ("watch", ToPresenceHub::Watch { users: vec![(200, ann())] }),
        ("unwatch", ToPresenceHub::Unwatch { users: vec![200] }),
        ("unsupported", ToPresenceHub::Unsupported { kind: 99 }),
        ("unknown", ToPresenceHub::Unknown(samples::unknown())),
    ]
}

fn responses() -> Vec<(&'static str, FromPresenceHub)> {
    let users = vec![(200, Presence::Online), (3, Presence::Away)];
    vec![
        ("changed", FromPresenceHub::Changed { users, privacy: vec![(200, privacy())] }),
        ("unsupported", FromPresenceHub::Unsupported { kind: 99 }),
        ("unknown", FromPresenceHub::Unknown(samples::unknown())),
    ]
}

#[test]
fn presence_frame_encoding_is_stable() {
    let encoded_requests =
        requests().into_iter().map(|(name, frame)| (name, frame.to_bytes().to_vec()));
    check("to_presence_hub", encoded_requests);
    let encoded_responses =
        responses().into_iter().map(|(name, frame)| (name, frame.to_bytes().to_vec()));
    check("from_presence_hub", encoded_responses);
}

#[test]
fn presence_frames_tolerate_fields_from_newer_versions() {
    assert_numbered_compat(requests().into_iter().map(|(_, frame)| frame));
    assert_numbered_compat(responses().into_iter().map(|(_, frame)| frame));
}

#[test]
fn presence_updates_are_compact() {
    let users = (100_000..100_100).map(|number| (number, Presence::Online)).collect();
    let frame = FromPresenceHub::Changed { users, privacy: Vec::new() }.to_bytes();
    assert!(frame.len() <= 100 * 4 + 5, "{}", frame.len());
}
