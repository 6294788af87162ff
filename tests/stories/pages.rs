//! Tests the size and the consistency of pages, and the handling of partial and ambiguous requests.

use std::cell::Cell;
use std::collections::BTreeMap;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use hearth_stories::events::Events;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::{HANG_TIMEOUT, eventually, http};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

use crate::catch_up::{Room, run_cases};
use crate::text;
use crate::user::sign_in;

const HISTORY: &str = "/v1/conversations/{id}/messages";

#[tokio::test]
async fn pages_and_requests_mean_what_they_say() {
    let mesh = Mesh::for_load("one-region");
    run_cases!(
        &mesh,
        a_page_shows_exactly_the_state_of_its_ver,
        an_edit_keeps_the_fields_that_it_omits,
        a_repeated_field_is_rejected,
        a_list_of_users_can_name_an_id_with_a_comma,
    );
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| panic!("not a number: {value}"))
}

async fn a_page_shows_exactly_the_state_of_its_ver(mesh: &Mesh) {
    let room = Room::new(mesh, "ann1", &[]).await;
    let first = room.send(json!({"body": "0"})).await;
    let is_writing = Cell::new(true);
    // For each `ver`, the body of the first message and whether it has a reaction.
    let write = async {
        let mut states = BTreeMap::from([(number(&first["ver"]), (0, false))]);
        for n in 1..=100 {
            let edited = room.edit(1, json!({"body": n.to_string()})).await;
            states.insert(number(&edited["ver"]), (n, n % 2 == 0));
            let method = if n % 2 == 0 { "DELETE" } else { "PUT" };
            let path = format!("{HISTORY}/1/reactions/%F0%9F%91%8D");
            let reacted = room.call(method, &path, Value::Null).await;
            states.insert(number(&reacted["ver"]), (n, n % 2 == 1));
        }
        is_writing.set(false);
        states
    };
    let path = HISTORY.replace("{id}", &room.id);
    let read = async || {
        let mut pages = Vec::new();
        while is_writing.get() {
            let page = http::get(&room.edge, &path, &room.owner).await;
            assert!(matches!(page.status, 200 | 429 | 503), "{}", page.body);
            pages.extend((page.status == 200).then_some(page.body));
        }
        pages
    };
    let (states, first, second) = tokio::join!(write, read(), read());
    for page in first.iter().chain(&second).filter(|page| page["head_seq"] == 1) {
        let message = &page["messages"][0];
        let shown = (text(&message["body"]).parse().unwrap(), message["reactions"][0].is_object());
        assert_eq!(shown, states[&number(&page["ver"])], "{page}");
    }
}

async fn an_edit_keeps_the_fields_that_it_omits(mesh: &Mesh) {
    let room = Room::new(mesh, "ann2", &["bob2"]).await;
    let (mentions, meta) = (json!(["bob2"]), json!({"a": 1}));
    room.send(json!({"body": "one", "mentions": mentions, "meta": meta})).await;
    let shown = async |ack: &Value| {
        let path = format!("{HISTORY}?at_least_ver={}", ack["ver"]);
        let message = room.call("GET", &path, Value::Null).await["messages"][0].take();
        json!([message["body"], message["mentions"], message["meta"]])
    };
    let ack = room.edit(1, json!({"body": "two"})).await;
    assert_eq!(shown(&ack).await, json!(["two", mentions, meta]));

    let mut socket = Socket::session(&room.edge, &room.owner).await;
    let edit = json!({"type": "message.edit", "conversation_id": room.id, "client_msg_id": "e",
                      "payload": {"seq": 1, "body": "three"}});
    socket.send(edit).await.unwrap();
    let ack = socket.next_of("message.ack").await;
    assert_eq!(shown(&ack["payload"]).await, json!(["three", mentions, meta]));

    let ack = room.edit(1, json!({"body": "four", "mentions": []})).await;
    assert_eq!(shown(&ack).await, json!(["four", null, meta]));
    let ack = room.edit(1, json!({"body": "five", "meta": null})).await;
    assert_eq!(shown(&ack).await, json!(["five", null, null]));
}

async fn a_repeated_field_is_rejected(mesh: &Mesh) {
    let room = Room::new(mesh, "ann3", &["bob3"]).await;
    let id = &room.id;
    let hook = room.call("POST", "/v1/conversations/{id}/hooks", json!({"name": "ci"})).await;
    let hook = text(&hook["url"]);
    let send = format!(r#""conversation_id":"{id}","client_msg_id":"a""#);
    for (path, body) in [
        ("/v1/messages".to_owned(), format!(r#"{{{send},"body":"hi","client_msg_id":"b"}}"#)),
        (
            format!("/v1/groups/{id}/members"),
            r#"{"roles":{"bob3":"member","bob3":"admin"}}"#.into(),
        ),
        (hook[hook.find("/v1/").unwrap()..].to_owned(), r#"{"body":"one","body":"two"}"#.into()),
    ] {
        let response = http::request("POST", &room.edge, &path, Some(&room.owner), body).await;
        let body = response.unwrap().body;
        assert!(body["code"] == "bad_request" && body.to_string().contains("duplicate"), "{body}");
    }
    let mut socket = Socket::session(&room.edge, &room.owner).await;
    for frame in [
        format!(r#"{{"id":"f","type":"sync","payload":{{"after":{{"{id}":0,"{id}":1}}}}}}"#),
        r#"{"id":"f","type":"ping","x":1,"x":2}"#.to_owned(),
    ] {
        socket.send_raw(Message::text(frame)).await.unwrap();
        let response = socket.next_where("the response", |frame| frame["re"] == "f").await;
        assert_eq!(response["payload"]["code"], "bad_frame");
    }
}

#[tokio::test]
async fn a_removed_device_loses_its_sessions_in_every_region() {
    let mesh = Mesh::up();
    let (token, mut sessions) = (mesh.token("ann4"), Vec::new());
    let edges: Vec<_> = mesh.regions().iter().map(|region| mesh.edge(region)).collect();
    for (edge, device) in edges.iter().map(|edge| (edge, "phone-1")).chain([(&edges[1], "pad-1")]) {
        let stream = http::post(edge, "/v1/ws/token", &token, json!({"device_id": device})).await;
        sessions.push(Socket::session(edge, &text(&stream.body["token"])).await);
    }
    let mut events = Events::open_with(&edges[2], "?device_id=phone-1", &token, None).await;
    let poll = "/v1/poll?device_id=phone-1&watch=bob&wait_ms=0";
    let cursor = text(&http::get(&edges[1], poll, &token).await.body["cursor"]);
    eventually("the device is removed", || async {
        let removed = http::request("DELETE", &edges[0], "/v1/devices/phone-1", Some(&token), "");
        removed.await.ok().filter(|response| response.status == 204)
    })
    .await;
    for edge in &edges {
        let devices = http::get(edge, "/v1/devices", &token).await.body;
        assert!(!devices.to_string().contains("phone-1"), "{devices}");
    }
    let mut last = Value::Null;
    while let Some(event) = events.next().await {
        last = event;
    }
    assert_eq!(last["payload"]["code"], "forbidden", "{last}");
    let page = http::get(&edges[2], &format!("{poll}&cursor={cursor}"), &token).await.body;
    let last = page["events"].as_array().unwrap().last().unwrap();
    assert_eq!(last["payload"]["code"], "forbidden", "{page}");
    let mut pad = sessions.pop().unwrap();
    for phone in &mut sessions {
        assert_eq!(phone.until_closed().await, Some(4003));
    }
    pad.send(json!({"type": "ping"})).await.unwrap();
    pad.next_of("pong").await;
}

#[tokio::test]
async fn a_device_removal_reaches_a_cut_off_edge_later_and_spares_newer_sessions() {
    let mesh = Mesh::up_with(&["--no-services"]);
    let (ann, far) = (sign_in(&mesh, 0, "ann"), mesh.edge(&mesh.regions()[2]));
    let connect = async || {
        let stream = http::post(&far, "/v1/ws/token", &ann.token, json!({"device_id": "phone-1"}));
        Socket::session(&far, &text(&stream.await.body["token"])).await
    };
    let set_links = |verb| {
        let regions = mesh.regions();
        for other in &regions[..2] {
            mesh.run_ok(&["link", verb, &regions[2], other]);
        }
    };
    let mut old = connect().await;
    set_links("cut");
    ann.request_ok("DELETE", "/v1/devices/phone-1", Value::Null).await;
    let mut new = connect().await;
    // The edge that accepted the removal is gone before the other one can learn of it.
    mesh.run_ok(&["region", "kill", &mesh.regions()[0]]);
    set_links("heal");
    assert_eq!(tokio::time::timeout(HANG_TIMEOUT, old.until_closed()).await, Ok(Some(4003)));
    new.send(json!({"type": "ping"})).await.unwrap();
    new.next_of("pong").await;
}

#[tokio::test]
async fn a_page_that_its_reactions_make_too_large_is_cut_and_continues() {
    const MESSAGES: u64 = 50;
    // The longest emoji, kisses with two skin tones, make the page exceed a mesh frame soonest.
    let tones = || '\u{1f3fb}'..='\u{1f3ff}';
    let couples = ['👩', '👨'].into_iter().flat_map(|first| tones().map(move |tone| (first, tone)));
    let kiss = |(first, a): (char, char)| {
        tones().map(move |b| format!("{first}{a}\u{200d}❤\u{fe0f}\u{200d}💋\u{200d}👨{b}"))
    };
    let escape =
        |emoji: String| emoji.bytes().map(|it| format!("%{it:02X}")).collect::<Vec<_>>().concat();
    let kinds: Vec<String> = couples.flat_map(kiss).take(40).map(escape).collect();
    let mesh = Mesh::for_load("one-region");
    let room = Room::new(&mesh, "ann", &["bob", "cid", "dan"]).await;
    for seq in 1..=MESSAGES {
        let thread = (seq > 1).then_some(1);
        let (body, meta) = ("x".repeat(16_384), "x".repeat(3_100));
        room.send(json!({"body": body, "meta": meta, "thread": thread})).await;
    }
    let tokens = ["ann", "bob", "cid", "dan"].map(|user| mesh.token(user));
    let reactions =
        (1..=MESSAGES).flat_map(|seq| kinds.iter().enumerate().map(move |it| (seq, it)));
    let react = async |(seq, (n, kind)): (u64, (usize, &String))| {
        let path = format!("/v1/conversations/{}/messages/{seq}/reactions/{kind}", room.id);
        let response =
            http::request("PUT", &room.edge, &path, Some(&tokens[n % tokens.len()]), "").await;
        assert_eq!(response.as_ref().unwrap().status, 200, "{response:?}");
    };
    stream::iter(reactions).for_each_concurrent(24, react).await;

    for path in [HISTORY, "/v1/conversations/{id}/threads/1/messages"] {
        for (bound, mut from) in [("after", 0), ("before", MESSAGES + 1)] {
            let (mut seqs, mut pages, mut has_more) = (Vec::new(), 0, true);
            while has_more {
                let page = room.call("GET", &format!("{path}?{bound}={from}"), Value::Null).await;
                let messages = page["messages"].as_array().unwrap();
                assert!(messages.iter().all(|it| it["reactions"][kinds.len() - 1].is_object()));
                seqs.extend(messages.iter().map(|message| number(&message["seq"])));
                let far_end = if bound == "after" { messages.last() } else { messages.first() };
                from = number(&far_end.unwrap()["seq"]);
                (pages, has_more) = (pages + 1, page["has_more"] == true);
            }
            seqs.sort_unstable();
            assert_eq!((seqs, pages), ((1..=MESSAGES).collect(), 2), "{path} {bound}");
        }
    }
}

async fn a_list_of_users_can_name_an_id_with_a_comma(mesh: &Mesh) {
    let ann = sign_in(mesh, 0, "ann4");
    for (route, field) in [("users", "users"), ("presence", "presence")] {
        let found = ann.get(&format!("/v1/{route}?ids=CN%3Dbob%09OU%3Dsales,ann4")).await;
        let ids: Vec<_> =
            found[field].as_array().unwrap().iter().map(|it| &it["user_id"]).collect();
        assert_eq!(ids, ["CN=bob,OU=sales", "ann4"], "{route}");
    }
}
