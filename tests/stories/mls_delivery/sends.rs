//! Sends that state the sender's position, and reports of unreadable messages.

use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use serde_json::{Value, json};

use super::device::{Device, Group, decrypt, encode, encrypt};
use super::phones;

/// Returns the `ver` and the epoch of the conversation's last change.
pub(super) async fn position(device: &Device, id: &str) -> [u64; 2] {
    let view = device.user.get(&format!("/v1/groups/{id}")).await;
    [&device.state(id).await["ver"], &view["epoch"]].map(|it| it.as_u64().unwrap())
}

pub(super) fn encrypt_at(group: &mut Group, text: &str, [ver, epoch]: [u64; 2]) -> Value {
    let data = [&[0; 32][..], &ver.to_be_bytes(), &epoch.to_be_bytes()].concat();
    encode(&group.encrypt_application_message(text.as_bytes(), data).unwrap())
}

/// Sends all frames at once, and returns the `seq` or the error code of each.
async fn pipeline(socket: &mut Socket, frames: &[Value]) -> Value {
    socket.send_together(frames.to_vec()).await.unwrap();
    let mut results = vec![Value::Null; frames.len()];
    for _ in frames {
        let is_response = |it: &Value| it["type"] == "message.ack" || it["type"] == "error";
        let mut response = socket.next_where("a response", is_response).await;
        let index = frames.iter().position(|it| it["client_msg_id"] == response["client_msg_id"]);
        let field = if response["type"] == "error" { "code" } else { "seq" };
        results[index.unwrap()] = response["payload"][field].take();
    }
    results.into()
}

pub(super) async fn pipelined_sends_keep_their_order_and_stop_at_a_new_member(mesh: &Mesh) {
    let [sender, reader] = phones(mesh, ["piper", "piped"]).await;
    let (id, mut group) = sender.create(&["piped"]).await;
    let mut socket = sender.user.connect().await;
    let mut frame = |text: &str, position| {
        let payload = json!({"ciphertext": encrypt_at(&mut group, text, position)});
        json!({"type": "message.send", "conversation_id": id, "client_msg_id": text, "payload": payload})
    };
    let before @ [ver, epoch] = position(&sender, &id).await;
    let stale = [frame("a", [1, epoch]), frame("b", [ver, 0])];
    assert_eq!(pipeline(&mut socket, &stale).await, json!(["mls_stale_epoch", "mls_stale_epoch"]));
    let frames = ["a", "b", "c", "d", "e"].map(|text| frame(text, before));
    assert_eq!(pipeline(&mut socket, &frames[..3]).await, json!([1, 2, 3]));

    sender
        .user
        .request_ok("POST", &format!("/v1/groups/{id}/members"), json!({"add": ["newcomer"]}))
        .await;
    assert_eq!(
        pipeline(&mut socket, &frames[2..]).await,
        json!([3, "mls_client_mismatch", "mls_client_mismatch"])
    );
    // The addition follows the three messages.
    let again = ["d", "e"].map(|text| frame(text, [ver + 4, epoch]));
    assert_eq!(pipeline(&mut socket, &again).await, json!([4, 5]));
    let (mut group, messages) = (reader.join(&id).await, reader.events(&id, "message.new").await);
    let texts: String = messages.iter().map(|it| decrypt(&mut group, &it["ciphertext"])).collect();
    assert_eq!(texts, "abcde");
    assert_eq!(reader.state(&id).await["head_seq"], 5);
}

pub(super) async fn unreadable_messages_are_reported_despite_mutes_and_hidden_history(mesh: &Mesh) {
    let [writer, late, shy] = phones(mesh, ["writer", "late", "shy"]).await;
    shy.user
        .request_ok("PATCH", "/v1/users/me", json!({"settings": {"read_receipts": false}}))
        .await;
    let (id, mut group) = writer.create(&["shy"]).await;
    let report = async |by: &Device, from_seq: u64| {
        let body = json!({"device_id": "phone", "from_seq": from_seq, "to_seq": 99});
        by.post(&id, "/unreadable", &body).await.code().to_owned()
    };
    writer.send(&id, encrypt(&mut group, "hidden")).await;
    assert_eq!(report(&late, 1).await, "not_a_member");
    for (method, path, body) in [
        ("PATCH", "", json!({"history_visibility": "joined"})),
        ("POST", "/members", json!({"add": ["late"]})),
        ("PUT", "/bans/late", json!({"kind": "mute"})),
    ] {
        writer.user.request_ok(method, &format!("/v1/groups/{id}{path}"), body).await;
    }
    for text in ["two", "three"] {
        writer.send(&id, encrypt(&mut group, text)).await;
    }
    for reader in [&late, &shy] {
        let receipts = format!("/v1/conversations/{id}/receipts");
        // A receipt over HTTP takes its device from the token.
        let token = mesh.run_ok(&["token", "--user", &reader.name, "--device", "laptop"]);
        let laptop = User::with_token(reader.user.edge.clone(), token.trim().to_owned());
        hearth_stories::eventually("the receipt", || async {
            let receipt = json!({"kind": "read", "seq": 2});
            laptop.request("POST", &receipts, receipt).await;
            let list = reader.user.get(&receipts).await;
            let mut members = list["members"].as_array()?.iter();
            members
                .any(|it| it["user_id"] == reader.name && it["devices"][0]["delivered_seq"] == 2)
                .then_some(())
        })
        .await;
        let body = json!({"device_id": "phone", "from_seq": 3, "to_seq": 3, "withdrawn": true});
        assert_eq!(reader.post(&id, "/unreadable", &body).await.status, 204);
        // This must not reveal what was read while the receipts were off.
        let settings = json!({"settings": {"read_receipts": true}});
        reader.user.request_ok("PATCH", "/v1/users/me", settings).await;
        assert_eq!([report(reader, 0).await, report(reader, 4).await], ["", ""]);
    }
    for member in [&writer, &late] {
        let events = member.events(&id, "mls.unreadable").await;
        let ranges: Value = events
            .iter()
            .map(|it| json!([it["user_id"], it["from_seq"], it["to_seq"], it["read_seq"]]))
            .collect();
        assert_eq!(events[0]["withdrawn"], true);
        assert_eq!(ranges, json!([["late", 3, 3, 2], ["late", 1, 3, 2], ["shy", 1, 3, 0]]));
    }
    late.commit(&id, late.external_commit(&id).await).await;
    assert_eq!(late.post(&id, "/reset", &json!({"generation": 0})).await.status, 204);
    assert_eq!(late.events(&id, "mls.reset").await.len(), 1);
}
