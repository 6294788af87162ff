//! Compatibility between minor versions: this version reads the next version's fields and kinds,
//! and vice versa.

use std::fmt::Debug;

use bytes::Bytes;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use super::samples;
use crate::change::{Change, Event, Invite, Setting};
use crate::client::event::MessagePayload;
use crate::codec::{self, Head, Numbered, Reader, Record, SKIPPABLE, Unknown};
use crate::command::{Command, Delivery, MeshCommand, Query, UserCommand};
use crate::message::{Body, Draft, Message};
use crate::stream::{FromOwner, NodeReply, NodeRequest, ToOwner, feed_frame};

/// Trailing fields that the next minor version might append.
fn future_fields() -> Vec<u8> {
    postcard::to_stdvec(&("a field of 1.1", 42u64)).unwrap()
}

pub(super) fn assert_numbered_compat<T: Numbered + PartialEq + Debug>(
    cases: impl IntoIterator<Item = T>,
) {
    for sample in cases {
        let mut fields = Vec::new();
        let head = sample.pack(&mut fields);
        assert_eq!(T::read(head, &fields).unwrap(), sample);
        let known = T::unpack(head.kind, &mut Reader::new(&fields)).unwrap().is_some();
        if known {
            fields.extend(future_fields());
            let read = T::read(head, &fields).unwrap();
            let mut reencoded = Vec::new();
            read.pack(&mut reencoded);
            assert!(
                read == sample || reencoded == fields,
                "with fields from a newer version: {read:?}"
            );
        }
    }
}

pub(super) fn assert_record_compat<T: Record + PartialEq + Debug>(record: &T) {
    let mut fields = Vec::new();
    record.write_fields(&mut fields);
    assert_eq!(T::read_fields(&fields).as_ref(), Ok(record));
    fields.extend(future_fields());
    let read = T::read_fields(&fields).unwrap();
    let mut reencoded = Vec::new();
    read.write_fields(&mut reencoded);
    assert!(read == *record || reencoded == fields, "with fields from a newer version: {read:?}");
}

fn values<N, T>(cases: Vec<(N, T)>) -> impl Iterator<Item = T> {
    cases.into_iter().map(|(_, sample)| sample)
}

#[test]
fn numbered_values_tolerate_fields_from_newer_versions() {
    assert_numbered_compat(values(samples::to_owner()));
    assert_numbered_compat(values(samples::from_owner()));
    assert_numbered_compat(values(samples::node_requests()));
    assert_numbered_compat(values(samples::node_replies()));
    // A newer node writes the attachments before its own fields, even when there are none.
    let is_send = |command: &Command| {
        matches!(command, Command::User(UserCommand::Send(_)) | Command::Mesh(MeshCommand::Post(_)))
    };
    let others = values(samples::commands()).filter(|command| !is_send(command));
    assert_numbered_compat(others.chain([
        UserCommand::Send(samples::full_draft()).into(),
        MeshCommand::Post(samples::full_draft()).into(),
    ]));
    assert_numbered_compat(values(samples::queries()));
    assert_numbered_compat(values(samples::answers()));
    assert_numbered_compat(values(samples::stream_ends()));
    assert_numbered_compat(values(samples::changes()).map(|change| change.event));
    assert_numbered_compat(values(samples::bodies()));
    assert_numbered_compat([Body::from("hello")]);
    assert_numbered_compat(samples::settings());
}

/// These records omit their last field if it has the default value. A newer node writes it before
/// its own fields.
#[test]
fn records_with_an_optional_last_field_tolerate_fields_from_newer_versions() {
    let (mut settings, mut change) = (samples::conversation_settings(), samples::settings_change());
    let mut preview = samples::inbox_preview();
    (settings.marked_unread, change.marked_unread, preview.uncounted) = (true, Some(true), 1);
    assert_record_compat(&settings);
    assert_record_compat(&change);
    assert_record_compat(&preview);
    let mut attachment = samples::full_draft().attachments.remove(0);
    attachment.duration_ms = Some(1_500);
    assert_record_compat(&attachment);
}

#[test]
fn records_tolerate_fields_from_newer_versions() {
    for (_, change) in samples::changes() {
        assert_record_compat(&change);
    }
    assert_record_compat(&samples::actor());
    assert_record_compat(&samples::full_draft());
    assert_record_compat(&samples::message());
    assert_record_compat(&samples::created());
    assert_record_compat(&samples::members_changed());
    assert_record_compat(&samples::joined());
    assert_record_compat(&samples::left());
    assert_record_compat(&samples::active());
    assert_record_compat(&samples::activity());
    assert_record_compat(&samples::moved_out());
    assert_record_compat(&samples::moved_in());
    assert_record_compat(&samples::tenure());
    assert_record_compat(&samples::revised());
    assert_record_compat(&samples::reacted());
    assert_record_compat(&samples::settings_changed());
    assert_record_compat(&samples::pinned());
    assert_record_compat(&samples::invite());
    assert_record_compat(&samples::invites_changed());
    assert_record_compat(&samples::annotations());
    assert_record_compat(&samples::profile_changed());
    assert_record_compat(&samples::blocked());
    assert_record_compat(&samples::configured());
    assert_record_compat(&samples::listed());
    assert_record_compat(&samples::profile_change());
    assert_record_compat(&samples::person());
    assert_record_compat(&samples::signal_delivery());
    assert_record_compat(&samples::ack());
    assert_record_compat(&samples::view());
    assert_record_compat(&samples::member());
    assert_record_compat(&samples::inbox_item());
    assert_record_compat(&samples::inbox_preview().last.unwrap());
    assert_record_compat(&samples::inbox_cursor());
    assert_record_compat(&samples::delivery());
    assert_record_compat(&samples::refusal());
    assert_record_compat(&samples::receipt());
    assert_record_compat(&samples::member_receipts());
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
struct OldRecord {
    name: String,
    n: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
struct NewRecord {
    name: String,
    n: u64,
    #[serde(default)]
    color: Option<String>,
    #[serde(default)]
    sizes: Vec<u8>,
}

crate::record!(OldRecord, NewRecord);

#[test]
fn nested_records_tolerate_added_and_missing_fields() {
    let old = |n| OldRecord { name: "tea".into(), n };
    let new = |n, color: Option<&str>| NewRecord {
        name: "tea".into(),
        n,
        color: color.map(Into::into),
        sizes: vec![],
    };
    let bytes = postcard::to_stdvec(&(vec![old(1), old(2)], Some(old(3)), 4u64)).unwrap();
    let read: (Vec<NewRecord>, Option<NewRecord>, u64) = postcard::from_bytes(&bytes).unwrap();
    assert_eq!(read, (vec![new(1, None), new(2, None)], Some(new(3, None)), 4));

    let bytes = postcard::to_stdvec(&(vec![new(1, Some("red"))], Some(new(3, None)), 4u64));
    let read: (Vec<OldRecord>, Option<OldRecord>, u64) =
        postcard::from_bytes(&bytes.unwrap()).unwrap();
    assert_eq!(read, (vec![old(1)], Some(old(3)), 4));
}

#[test]
fn missing_required_field_is_an_error() {
    let bytes = postcard::to_stdvec(&"tea").unwrap();
    assert!(OldRecord::read_fields(&bytes).is_err());
    assert!(codec::read::<u64>(&[]).is_err());
}

#[test]
fn field_omitted_by_an_older_version_takes_its_default() {
    let conversation = samples::conversation();
    let mut fields = Vec::new();
    // The encoding from before `after_epoch` was added.
    codec::write(&(3u64, conversation, Some(1u64), vec!["ann"]), &mut fields);
    let read = ToOwner::read(Head { kind: 3, flags: 0 }, &fields).unwrap();
    assert!(matches!(read, ToOwner::Watch { rid: 3, after_epoch: None, .. }), "{read:?}");
}

#[test]
fn unknown_kinds_are_preserved_byte_for_byte() {
    let unknown = Unknown { flags: SKIPPABLE, ..samples::unknown() };
    assert!(unknown.is_skippable() && !samples::unknown().is_skippable());
    let frame = ToOwner::Command {
        rid: 1,
        actor: samples::actor(),
        conversation: samples::conversation(),
        command: Command::Unknown(unknown.clone()),
        trace: None,
    };
    assert_eq!(ToOwner::from_bytes(&frame.to_bytes()), Ok(frame));
    let frame = ToOwner::Query {
        rid: 1,
        actor: None,
        conversation: samples::conversation(),
        query: Query::Unknown(unknown.clone()),
    };
    assert_eq!(ToOwner::from_bytes(&frame.to_bytes()), Ok(frame));
    let change = samples::change(Event::Unknown(unknown.clone()));
    let bytes = change.to_bytes();
    let read = Change::from_bytes(&bytes).unwrap();
    assert_eq!((&read, read.to_bytes()), (&change, bytes));
    let body = Body::Unknown(unknown.clone());
    let draft = Draft { body, ..samples::draft() };
    let command = UserCommand::Send(draft.clone()).into();
    let frame = ToOwner::Command {
        rid: 1,
        actor: samples::actor(),
        conversation: samples::conversation(),
        command,
        trace: None,
    };
    assert_eq!(ToOwner::from_bytes(&frame.to_bytes()), Ok(frame));
    let change = samples::change(Event::Message(Message { draft, ..samples::message() }));
    assert_eq!(Change::from_bytes(&change.to_bytes()), Ok(change));
    let frame = FromOwner::Unknown(unknown);
    assert_eq!(FromOwner::from_bytes(&frame.to_bytes()), Ok(frame));
}

#[test]
fn unknown_draft_fields_are_preserved_in_the_log() {
    let mut fields = Vec::new();
    samples::draft().write_fields(&mut fields);
    // No attachments and no alias.
    fields.extend([0, 0]);
    fields.extend(future_fields());
    let draft = Draft::read_fields(&fields).unwrap();
    assert_eq!(draft.unknown.bytes(), future_fields());
    assert_eq!(Draft { unknown: Default::default(), ..draft.clone() }, samples::draft());
    let message = Message { draft, recovered: true, ..samples::message() };
    let change = samples::change(Event::Message(message.clone()));
    let read = Change::from_bytes(&change.to_bytes()).unwrap();
    assert_eq!(read.event.message(), Some(&message));
    assert_eq!(read.event.message().unwrap().draft.unknown.bytes(), future_fields());
}

#[test]
fn clients_receive_the_text_or_a_body_kind() {
    let shown = |body| {
        let draft = Draft { body, ..samples::draft() };
        let message = Message { draft, ..samples::message() };
        let change = samples::change(Event::Message(message.clone()));
        let payload = MessagePayload::new(&change, &message);
        (payload.content.body, payload.body_kind)
    };
    assert_eq!(shown("hi".into()), ("hi".to_owned(), None));
    for (kind, body) in samples::bodies() {
        assert_eq!(shown(body), (String::new(), Some(kind.to_owned())));
    }
}

#[test]
fn unknown_setting_values_are_preserved() {
    let policy = Unknown::new(4, &[7][..]);
    let read = Setting::read(Head { kind: 4, flags: 0 }, &policy.fields).unwrap();
    assert_eq!(read, Setting::Unknown(policy));
}

#[test]
fn unknown_error_code_decodes_as_internal() {
    let mut fields = Vec::new();
    codec::write(&("conversation_on_fire", "it burns", None::<u64>), &mut fields);
    let refusal = crate::command::Refusal::read_fields(&fields).unwrap();
    assert_eq!(refusal.code, crate::ErrorCode::Internal);
}

#[test]
fn feed_frame_matches_the_regular_encoding() {
    let deliveries: Vec<Delivery> = (0..200).map(|_| samples::delivery()).collect();
    let encoded: Vec<Bytes> = deliveries.iter().map(Delivery::to_bytes).collect();
    assert_eq!(feed_frame(&encoded), FromOwner::Feed { deliveries }.to_bytes());
    assert_eq!(feed_frame(&[]), FromOwner::Feed { deliveries: vec![] }.to_bytes());
}

proptest! {
    #[test]
    fn arbitrary_input_never_panics(
        kind in 0u16..170,
        bytes in proptest::collection::vec(any::<u8>(), 0..300),
    ) {
        let frame = [&kind.to_be_bytes()[..], &[0], &bytes].concat();
        for bytes in [&bytes, &frame] {
            let _ = ToOwner::from_bytes(bytes);
            let _ = FromOwner::from_bytes(bytes);
            let _ = NodeRequest::from_bytes(bytes);
            let _ = NodeReply::from_bytes(bytes);
            let _ = Change::from_bytes(bytes);
        }
        let head = Head { kind, flags: 0 };
        let _ = Command::read(head, &bytes);
        let _ = Query::read(head, &bytes);
        let _ = Event::read(head, &bytes);
    }

    #[test]
    fn truncated_frames_never_panic(index in 0usize..17, cut in 0usize..400) {
        let to = samples::to_owner()[index].1.to_bytes();
        let _ = ToOwner::from_bytes(&to[..cut.min(to.len())]);
        let from = samples::from_owner()[index].1.to_bytes();
        let _ = FromOwner::from_bytes(&from[..cut.min(from.len())]);
    }
}

#[test]
fn an_invite_of_the_first_release_is_dated_by_its_expiry() {
    let expires_at_ms = crate::limits::INVITE_MS_DEFAULT + 500;
    let invite = |created_ms| Invite { expires_at_ms, created_ms, ..samples::invite() };
    assert_eq!([invite(0).granted_ms(), invite(700).granted_ms()], [500, 700]);
}
