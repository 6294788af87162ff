//! Golden encodings and compatibility of voter frames.

use bytes::Bytes;

use super::golden::check;
use super::growth::assert_numbered_compat;
use crate::command::Ack;
use crate::stream::{CommitFrame, FromOwner, FromVoter, Promise, ToVoter, Vote, VoteRequest};
use crate::{Epoch, Position, Slot};

#[test]
fn voter_frames_are_stable_and_tolerate_newer_fields() {
    let (at, frame) = (Position { epoch: Epoch(7), slot: Slot(300) }, Bytes::from_static(b"frame"));
    let request = |request| ToVoter::Request { rid: 1, request, traces: Vec::new() };
    let prepare = VoteRequest::Prepare { epoch: Epoch(8), bids: Some([at; 2]), from: None };
    let requests = [
        ("fence", request(VoteRequest::Fence)),
        ("append", request(VoteRequest::Append { at, frame: frame.clone() })),
        ("open", request(VoteRequest::Open(at))),
        ("checkpoint", request(VoteRequest::Checkpoint(at))),
        ("prepare", request(prepare)),
        ("voted", ToVoter::Voted { at, committed: Slot(299) }),
        ("recorded", ToVoter::Recorded),
    ];
    let promise = Promise {
        bids: [Some(at), None],
        opening: Some(at),
        checkpoint: None,
        rows: vec![(at, frame)],
        until: Slot(556),
    };
    let reply = FromVoter::Reply { rid: 1, vote: Some(Vote { fence: Epoch(8), promise }) };
    let encoded = requests.iter().map(|(name, frame)| (*name, frame.to_bytes().to_vec()));
    check("voter", encoded.chain([("reply", reply.to_bytes().to_vec())]));
    assert_numbered_compat(requests.map(|(_, frame)| frame));
    assert_numbered_compat([reply]);
}

#[test]
fn the_frames_of_early_acks_are_stable_and_tolerate_newer_fields() {
    let at = Position { epoch: Epoch(7), slot: Slot(300) };
    let ack = Ack { seq: 4, epoch: at.epoch, ts_ms: 9, duplicate: false, ver: 5 };
    let provisional = FromOwner::Provisional { rid: 2, at, ack };
    let frames = [("await", CommitFrame::Await(at)), ("committed", CommitFrame::Committed(at))];
    let encoded = frames.iter().map(|(name, frame)| (*name, frame.to_bytes().to_vec()));
    check("early_acks", encoded.chain([("provisional", provisional.to_bytes().to_vec())]));
    assert_numbered_compat(frames.map(|(_, frame)| frame));
    assert_numbered_compat([provisional]);
}
