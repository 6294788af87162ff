//! Frames between nodes, in both directions: on shard streams, on the control stream and in calls.

use wire::stream::{
    Announcement, CallFrame, FromOwner, FromVoter, NodeReply, NodeRequest, ToOwner, ToReplica,
    ToVoter,
};

use crate::golden;

fuzz!(seeds(), |input| {
    if let Ok(frame) = Announcement::from_bytes(input) {
        assert_eq!(Announcement::from_bytes(&frame.to_bytes()), Ok(frame));
    }
    if let Ok(frame) = ToReplica::from_bytes(input) {
        assert_eq!(ToReplica::from_bytes(&frame.to_bytes()), Ok(frame));
    }
    if let Ok(frame) = CallFrame::from_bytes(input) {
        assert_eq!(CallFrame::from_bytes(&frame.to_bytes()), Ok(frame));
    }
    if let Ok(frame) = ToOwner::from_bytes(input) {
        assert_eq!(ToOwner::from_bytes(&frame.to_bytes()), Ok(frame));
    }
    if let Ok(frame) = FromOwner::from_bytes(input) {
        assert_eq!(FromOwner::from_bytes(&frame.to_bytes()), Ok(frame));
    }
    if let Ok(frame) = ToVoter::from_bytes(input) {
        assert_eq!(ToVoter::from_bytes(&frame.to_bytes()), Ok(frame));
    }
    if let Ok(frame) = FromVoter::from_bytes(input) {
        assert_eq!(FromVoter::from_bytes(&frame.to_bytes()), Ok(frame));
    }
    if let Ok(frame) = NodeRequest::from_bytes(input) {
        assert_eq!(NodeRequest::from_bytes(&frame.to_bytes()), Ok(frame));
    }
    if let Ok(frame) = NodeReply::from_bytes(input) {
        assert_eq!(NodeReply::from_bytes(&frame.to_bytes()), Ok(frame));
    }
});

fn seeds() -> impl Iterator<Item = Vec<u8>> {
    let samples = [
        include_str!("../../../../crates/protocol/wire/tests/golden/to_owner.hex"),
        include_str!("../../../../crates/protocol/wire/tests/golden/from_owner.hex"),
        include_str!("../../../../crates/protocol/wire/tests/golden/to_replica.hex"),
        include_str!("../../../../crates/protocol/wire/tests/golden/node_request.hex"),
        include_str!("../../../../crates/protocol/wire/tests/golden/node_reply.hex"),
        include_str!("../../../../crates/protocol/wire/tests/golden/call.hex"),
        include_str!("../../../../crates/protocol/wire/tests/golden/voter.hex"),
    ];
    samples.into_iter().flat_map(golden)
}
