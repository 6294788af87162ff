use proptest::prelude::*;

use super::*;

const CNV: &str = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6";

fn send(extra: &str) -> String {
    format!(
        r#"{{"id":"1","type":"message.send","conversation_id":"{CNV}","client_msg_id":"a","payload":{extra}}}"#
    )
}

fn code(text: &str) -> ErrorCode {
    Request::parse(text).unwrap_err().code
}

#[test]
fn send_parses_all_fields() {
    let meta = r#"{"z": 1180591620717411303424, "a": [1.10], "a": 1}"#;
    let text = send(&format!(
        r#"{{"body":"hi","reply_to":1,"thread":2,"mentions":["bob"],"meta":{meta},"new_field":1}}"#,
    ));
    let request = Request::parse(&text).unwrap();
    let RequestBody::Send { draft, .. } = &request.body else { panic!("not a send") };
    assert_eq!((draft.body.text(), draft.reply_to, draft.thread), (Some("hi"), Some(1), Some(2)));
    assert_eq!(draft.meta.as_deref(), Some(meta));
    let null_meta = Request::parse(&send(r#"{"body":"hi","meta":null}"#)).unwrap();
    assert!(matches!(null_meta.body, RequestBody::Send { draft, .. } if draft.meta.is_none()));
    assert_eq!(Request::parse(&request.to_json()).unwrap(), request);
}

#[test]
fn sync_accepts_one_position_per_conversation() {
    let other = CNV.replace("uha6", "uhaq");
    let sync = |after: &str, after_ver: &str| {
        let payload = format!(r#"{{"after":{{{after}}},"after_ver":{{{after_ver}}}}}"#);
        Request::parse(&format!(r#"{{"type":"sync","payload":{payload}}}"#))
    };
    let request = sync(&format!(r#""{CNV}":3"#), &format!(r#""{other}":4"#)).unwrap();
    let RequestBody::Sync { after, .. } = &request.body else { panic!("not a sync") };
    assert_eq!(after[&CNV.parse().unwrap()], SyncAfter::Seq(3));
    assert_eq!(after[&other.parse().unwrap()], SyncAfter::Ver(4));
    assert_eq!(Request::parse(&request.to_json()).unwrap(), request);
    let twice = sync(&format!(r#""{CNV}":3"#), &format!(r#""{CNV}":4"#)).unwrap_err();
    assert_eq!(twice.code, ErrorCode::BadRequest);
}

#[test]
fn resume_carries_sync_positions_and_a_ticket() {
    let payload = format!(r#"{{"ticket":"t","after":{{}},"after_ver":{{"{CNV}":4}}}}"#);
    let text = format!(r#"{{"id":"r","type":"resume","payload":{payload}}}"#);
    let request = Request::parse(&text).unwrap();
    let RequestBody::Resume { ticket, after, .. } = &request.body else { panic!("not a resume") };
    assert_eq!((ticket.as_str(), after[&CNV.parse().unwrap()]), ("t", SyncAfter::Ver(4)));
    assert_eq!(Request::parse(&request.to_json()).unwrap(), request);
    assert_eq!(code(&text.replace("ticket", "tick")), ErrorCode::BadFrame);
    let renew = r#"{"type":"token.renew","payload":{"token":"a.b.c"}}"#;
    let request = Request::parse(renew).unwrap();
    assert_eq!(Request::parse(&request.to_json()).unwrap(), request);
}

#[test]
fn amendments_round_trip() {
    let frame = |kind: &str, payload: &str| {
        let text = send(payload).replace("message.send", kind);
        let request = Request::parse(&text).unwrap();
        assert_eq!(Request::parse(&request.to_json()).unwrap(), request);
        match request.body {
            RequestBody::Amend { seq, amendment, .. } => (seq, amendment),
            other => panic!("{other:?}"),
        }
    };
    let (seq, edit) = frame("message.edit", r#"{"seq":7,"body":"hi","meta":{"b":1.10}}"#);
    let Amendment::Edit(crate::command::Edit { draft, keeps_mentions: true, keeps_meta: false }) =
        edit
    else {
        panic!("{edit:?}")
    };
    let (_, clearing) = frame("message.edit", r#"{"seq":7,"body":"hi","meta":null,"mentions":[]}"#);
    assert_eq!(clearing, Amendment::Edit(Draft { meta: None, ..draft.clone() }.into()));
    assert_eq!(
        (seq, draft.body.text(), draft.meta.as_deref()),
        (7, Some("hi"), Some(r#"{"b":1.10}"#))
    );
    let sealed = r#"{"seq":7,"ciphertext":"AAEC","require_current_epoch":true}"#;
    let (_, sealed) = frame("message.edit", sealed);
    assert!(matches!(sealed, Amendment::Edit(edit) if edit.draft.body.ciphertext().is_some()));
    assert_eq!(frame("message.delete", r#"{"seq":7}"#), (7, Amendment::Delete));
    let react = Amendment::React { emoji: "👍".into(), active: false };
    assert_eq!(frame("reaction.set", r#"{"seq":7,"emoji":"👍","active":false}"#), (7, react));
    let no_seq = send("{}").replace("message.send", "message.delete");
    assert_eq!(code(&no_seq), ErrorCode::BadFrame);
}

#[test]
fn receipt_carries_kind_and_seq() {
    let text = format!(
        r#"{{"type":"receipt.send","conversation_id":"{CNV}","payload":{{"kind":"read","seq":7}}}}"#
    );
    let request = Request::parse(&text).unwrap();
    let (conversation, kind) = (CNV.parse().unwrap(), ReceiptKind::Read);
    assert_eq!(request.body, RequestBody::Receipt { conversation, kind, seq: 7, thread: None });
    assert_eq!(Request::parse(&request.to_json()).unwrap(), request);
    assert_eq!(code(&text.replace("read", "seen")), ErrorCode::BadFrame);
}

#[test]
fn presence_frames_are_parsed() {
    let body = |kind: &str, payload: &str| {
        let request = Request::parse(&format!(r#"{{"type":"{kind}","payload":{payload}}}"#))?;
        assert_eq!(Request::parse(&request.to_json()).unwrap(), request);
        Ok::<_, RequestError>(request.body)
    };
    let users = || vec![UserId::new("bob").unwrap()];
    let payload = r#"{"user_ids":["bob"]}"#;
    assert_eq!(body("presence.watch", payload), Ok(RequestBody::WatchPresence(users())));
    assert_eq!(body("presence.unwatch", payload), Ok(RequestBody::UnwatchPresence(users())));
    let invisible = RequestBody::SetPresence(PresenceChoice::Invisible);
    assert_eq!(body("presence.set", r#"{"state":"invisible"}"#), Ok(invisible));
    let code = |kind, payload: &str| body(kind, payload).unwrap_err().code;
    assert_eq!(code("presence.set", r#"{"state":"offline"}"#), ErrorCode::BadFrame);
    assert_eq!(code("presence.watch", r#"{"user_ids":[""]}"#), ErrorCode::BadFrame);
    let many = format!(r#"{{"user_ids":[{}"x"]}}"#, r#""x","#.repeat(1_000));
    assert_eq!(code("presence.watch", &many), ErrorCode::TooLarge);
}

#[test]
fn errors_have_a_code_and_echo_the_frame_ids() {
    assert_eq!(code(""), ErrorCode::BadFrame);
    assert_eq!(code("[]"), ErrorCode::BadFrame);
    assert_eq!(code(r#"{"type":7}"#), ErrorCode::BadFrame);
    assert_eq!(code(r#"{"type":"nonsense"}"#), ErrorCode::UnknownType);
    assert_eq!(code(r#"{"type":"sync"}"#), ErrorCode::BadFrame);
    assert_eq!(code(r#"{"type":"sync","payload":{"after":{"x":1}}}"#), ErrorCode::BadFrame);
    assert_eq!(code(&send("{}")), ErrorCode::BadFrame);
    assert_eq!(code(&send(r#"{"body":7}"#)), ErrorCode::BadFrame);
    assert_eq!(code(&send(r#"{"body":""}"#)), ErrorCode::BadRequest);
    assert_eq!(
        code(&send(&format!(r#"{{"body":"{}"}}"#, "x".repeat(16_385)))),
        ErrorCode::TooLarge
    );
    assert_eq!(
        code(&format!(r#"{{"type":"ping","payload":{}1{}}}"#, "[".repeat(99), "]".repeat(99))),
        ErrorCode::BadFrame
    );
    let error = Request::parse(&send(r#"{"body":""}"#)).unwrap_err();
    assert_eq!((error.re.as_deref(), error.client_msg_id.as_deref()), (Some("1"), Some("a")));
    assert_eq!(error.conversation_id.as_deref(), Some(CNV));
}

#[test]
fn error_messages_are_specific_and_bounded() {
    let frame = format!(r#"{{"type":"sync","payload":"{} at line 1"}}"#, "é".repeat(9_000));
    let message = Request::parse(&frame).unwrap_err().message;
    assert!(message.starts_with("payload: invalid type: string \"éé"), "{message}");
    assert!(message.ends_with("éé at line 1\", expected struct SyncPayload"), "{message}");
    assert!(message.chars().count() < 250, "{message}");
    assert_eq!(truncate_middle("short"), "short");
}

#[test]
fn brackets_in_strings_do_not_nest() {
    let text = format!(r#"{{"type":"ping","id":"{}"}}"#, "[".repeat(60));
    assert_eq!(Request::parse(&text).unwrap().body, RequestBody::Ping);
    assert!(is_deeper_than(r#"["\"[[",[[ "#, 2));
}

proptest! {
    #[test]
    fn arbitrary_input_never_panics(text in ".{0,200}", payload in ".{0,60}") {
        let _ = Request::parse(&text);
        let _ = Request::parse(&send(&payload));
    }

    #[test]
    fn any_body_within_the_limit_round_trips(body in "(?s).{1,300}") {
        let draft = MessageContent::text(body).into_draft(ClientMsgId::new("a").unwrap()).unwrap();
        let request = Request { id: None, body: RequestBody::Send { conversation: CNV.parse().unwrap(), draft } };
        prop_assert_eq!(Request::parse(&request.to_json()).unwrap(), request);
    }
}
