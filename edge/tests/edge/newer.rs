//! Compatibility of an edge of this version with a core of the next minor version. The core's
//! frames come from a test encoder that adds unknown fields and kinds.

use wire::change::{Change, Event};
use wire::codec::{self, Numbered as _, SKIPPABLE, Unknown};
use wire::command::Delivery;
use wire::stream::FromOwner;

use crate::harness::Harness;

/// A kind number that only the next version knows, used for every enum.
const NEW_KIND: u16 = 900;

/// Appends the fields that the next version adds after the known ones.
fn append_new_fields(out: &mut Vec<u8>) {
    codec::write(&("a field of the next version", 42u64), out);
}

/// Returns the frames that a core of the next version would send in place of `frame`. An unknown
/// variant is sent with its kind and fields unchanged, so it can carry arbitrary bytes.
pub(crate) fn frames(frame: &FromOwner) -> [FromOwner; 3] {
    let mut fields = Vec::new();
    let head = frame.pack(&mut fields);
    if let FromOwner::Feed { deliveries } = frame {
        fields.clear();
        let deliveries: Vec<Vec<u8>> = deliveries.iter().map(newer_delivery).collect();
        codec::write(&deliveries, &mut fields);
    }
    append_new_fields(&mut fields);
    let unknown = |flags| {
        let mut unknown = Unknown::new(NEW_KIND, b"news".to_vec());
        unknown.flags = flags;
        FromOwner::Unknown(unknown)
    };
    [unknown(SKIPPABLE), unknown(0), FromOwner::Unknown(Unknown::new(head.kind, fields))]
}

fn newer_delivery(Delivery { change, view, trace }: &Delivery) -> Vec<u8> {
    let mut fields = Vec::new();
    codec::write(&(newer_change(change), view, trace), &mut fields);
    append_new_fields(&mut fields);
    fields
}

/// Encodes a change as the next version would. Membership changes become an event that this version
/// does not know.
fn newer_change(change: &Change) -> Vec<u8> {
    let mut event = Vec::new();
    let mut head = change.event.pack(&mut event);
    append_new_fields(&mut event);
    if matches!(change.event, Event::MembersChanged(_)) {
        head.kind = NEW_KIND;
    }
    let Change { conversation, ver, epoch, ts_ms, .. } = change;
    let mut fields = Vec::new();
    codec::write(&(conversation, ver, epoch, ts_ms, (head.kind, head.flags, event)), &mut fields);
    append_new_fields(&mut fields);
    fields
}

#[tokio::test]
async fn an_edge_delivers_known_events_from_a_newer_core_and_skips_the_rest() {
    let harness = Harness::start().await;
    harness.owner.homes().newer = true;
    let group = harness.group("ann", &["bob"]);
    let mut ann = harness.session("ann").await;
    let seq = |frame: &serde_json::Value| frame["payload"]["seq"].as_u64().unwrap();
    harness.send_message("bob", group, "m1", "hi");
    assert_eq!(seq(&ann.next_of("message.new").await), 1);
    // An unknown event between two messages.
    harness.change_members("ann", group, &["eve"], &[]);
    harness.send_message("bob", group, "m2", "hi");
    assert_eq!(seq(&ann.next_of("message.new").await), 2);
    ann.send_message(group, "m3", "hi").await;
    assert_eq!(seq(&ann.next_of("message.ack").await), 3);
    assert_eq!(seq(&ann.next_of("message.new").await), 3);
    // After the stream breaks, the edge resumes watching after the unknown event.
    harness.owner.homes().end_streams();
    harness.send_message("bob", group, "m4", "hi");
    assert_eq!(seq(&ann.next_of("message.new").await), 4);
}
