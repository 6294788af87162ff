//! Golden encodings and compatibility of scrubs and closures.

use super::golden::check;
use super::growth::assert_numbered_compat;
use super::samples;
use crate::change::{Closed, Event, Message, Recounted, RowPartition, RowWrite, Scrubbed};
use crate::client::event::MessagePayload;
use crate::codec::to_frame;
use crate::command::{Answer, Command, MeshCommand, Query, ScrubTarget};
use crate::{Position, UserId};

#[test]
fn scrub_encoding_is_stable_and_extensible() {
    let (tenant, user) = (samples::actor().tenant, samples::actor().user);
    let partition = RowPartition::Sender(user.clone());
    let scrubbed = Event::Scrubbed(Scrubbed {
        user: Some(user.clone()),
        messages: Vec::new(),
        rows: vec![RowWrite { partition, kind: 6, key: "m".into(), value: None, up_to: None }],
        anonymized: vec![(3, 1)],
        superseded_after: Some(2),
        recounted: Some(Recounted { seq: 1, unchanged: vec![Position::default()] }),
    });
    let closed = Event::Closed(Closed { tenant });
    let changes = Query::ChangesOf { user: user.clone(), after_ver: 4 };
    let scrub = MeshCommand::Scrub {
        target: ScrubTarget::User(user),
        cursor: "c".into(),
        barred: Vec::new(),
    };
    let [scrub, close] = [scrub, MeshCommand::Close].map(Command::Mesh);
    let answer = Answer::Scrubbed { next: Some("c".into()), deleted: 2, is_waiting: true };
    let cases = [
        ("scrubbed", to_frame(&scrubbed)),
        ("closed", to_frame(&closed)),
        ("scrub", to_frame(&scrub)),
        ("close", to_frame(&close)),
        ("answer", to_frame(&answer)),
        ("changes-of", to_frame(&changes)),
    ];
    check("deletion", cases.into_iter().map(|(name, bytes)| (name, bytes.to_vec())));
    assert_numbered_compat([scrubbed, closed]);
    assert_numbered_compat([scrub, close]);
}

#[test]
fn only_the_messages_of_erased_users_have_no_device_id() {
    for (sender, expected) in [(samples::actor().user, Some("")), (UserId::erased(), None)] {
        let message = Message { sender, device: None, ..samples::message() };
        let change = samples::change(Event::Message(message.clone()));
        let json = serde_json::to_string(&MessagePayload::new(&change, &message)).unwrap();
        assert_eq!(json.contains("device_id"), expected.is_some(), "{json}");
        let parsed: MessagePayload = serde_json::from_str(&json).unwrap();
        assert_eq!(parsed.device_id.as_deref(), expected);
    }
}
