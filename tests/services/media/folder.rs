//! Tests the default of `hearth up`, where the edge streams files from the region's directory.

use hearth_stories::media::{announcement, fetch};
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use tokio::io::AsyncReadExt as _;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_accessible_only_to_users_who_can_see_its_message() {
    let mesh = Mesh::with_services("");
    let [ann, bob, eve] = [(EU, "ann"), (US, "bob"), (EU, "eve")]
        .map(|(region, name)| User::new(&mesh, region, "demo", name));
    let pinned = User::new(&mesh, EU, "demo-eu", "ann");
    tokio::join!(
        Box::pin(a_picture_arrives_in_order(&ann, &bob, [&eve, &pinned])),
        Box::pin(a_video_is_described_and_loses_its_location(&ann, &bob)),
        Box::pin(a_name_may_have_255_characters_in_any_script(&ann, &bob)),
        Box::pin(a_failed_send_grants_nothing(&ann, &bob, &eve)),
        Box::pin(the_last_deletion_removes_the_file(&mesh, &ann, &eve)),
        Box::pin(a_url_allows_only_one_operation(&pinned)),
        Box::pin(a_put_that_is_overtaken_by_complete_is_a_conflict(&mesh, &ann)),
        Box::pin(invalid_input_is_rejected(&pinned)),
    );
    a_pinned_file_stays_in_its_zone(&mesh, &pinned).await;
}

async fn a_picture_arrives_in_order(ann: &User, bob: &User, outsiders: [&User; 2]) {
    let (album, id) = (group(ann, &["bob"]).await, ann.upload(&photo()).await);
    assert_eq!(bob.metadata(&id).await.status, 404);
    let mut reader = Socket::session(&bob.edge, &bob.token).await;
    reader.send(json!({"type": "sync", "payload": {"after": {&album: 0}}})).await.unwrap();
    reader.next_of("sync.done").await;
    let mut writer = Socket::session(&ann.edge, &ann.token).await;
    let forged =
        json!({"body": "", "attachments": [{"media_id": id, "name": "forged", "bytes": 1}]});
    let send = json!({"type": "message.send", "conversation_id": album, "client_msg_id": id, "payload": forged});
    writer.send(send).await.unwrap();
    writer.send_message(&album, "next", "do you like it?").await.unwrap();

    let is_new =
        |frame: &Value| frame["type"] == "message.new" && frame["conversation_id"] == *album;
    let first = reader.next_where("the picture", is_new).await;
    let full = bob.download(&id).await;
    let attachments = json!([{"media_id": id, "name": "lamp ä.png", "content_type": "image/jpeg",
        "bytes": full.body().len(), "width": 640, "height": 48}]);
    assert_eq!(first["payload"]["attachments"], attachments);
    assert_eq!(reader.next_where("the text", is_new).await["payload"]["body"], "do you like it?");
    assert_eq!(full.headers()["content-type"], "image/jpeg");
    assert!(!contains(full.body(), EXIF_LOCATION));
    let thumbnail = fetch("GET", &bob.metadata(&id).await.body["thumbnail_url"], &[], b"").await;
    assert_eq!(image::load_from_memory(thumbnail.body()).unwrap().width(), 480);
    for outsider in outsiders {
        assert_eq!(outsider.metadata(&id).await.status, 404);
    }

    assert_eq!(post(ann, &album, &id).await.body["duplicate"], true);
    let messages = format!("/v1/conversations/{album}/messages");
    ann.request_ok(
        "PATCH",
        &format!("{messages}/1"),
        json!({"client_msg_id": "e", "body": "a lamp"}),
    )
    .await;
    let edited = &ann.request_ok("GET", &messages, Value::Null).await["messages"][0];
    assert_eq!((&edited["body"], &edited["attachments"]), (&json!("a lamp"), &attachments));
    bob.request_ok("POST", &format!("/v1/groups/{album}/leave"), Value::Null).await;
    assert_eq!(bob.metadata(&id).await.status, 404);
}

async fn a_name_may_have_255_characters_in_any_script(ann: &User, bob: &User) {
    let name = format!("\u{200f}מסמך{}.txt", "語".repeat(246));
    let declared = json!({"name": name, "content_type": "text/plain", "bytes": 4});
    let (id, upload) = ann.announce("", declared).await;
    put(&upload["url"], b"text").await;
    assert_eq!(ann.complete(&id).await["name"], name);
    send_file(ann, &group(ann, &["bob"]).await, &id).await;
    let download = bob.download(&id).await;
    let header = download.headers()["content-disposition"].to_str().unwrap();
    assert!(header.ends_with(&("%E8%AA%9E".repeat(246) + ".txt")), "{header}");
}

async fn a_video_is_described_and_loses_its_location(ann: &User, bob: &User) {
    let video = include_bytes!("../../../crates/services/media/fixtures/rotated.mp4");
    // The trailer spans several chunks.
    let video = [video.to_vec(), b"52.52".repeat(120_000)].concat();
    let (album, id) = (group(ann, &["bob"]).await, ann.upload(&video).await);
    send_file(ann, &album, &id).await;
    assert!(!contains(bob.download(&id).await.body(), b"52.52"));
    let history =
        bob.request_ok("GET", &format!("/v1/conversations/{album}/messages"), Value::Null).await;
    for media in [&history["messages"][0]["attachments"][0], &bob.metadata(&id).await.body] {
        let fields =
            ["content_type", "bytes", "width", "height", "duration_ms"].map(|it| &media[it]);
        assert_eq!(json!(fields), json!(["video/mp4", video.len(), 48, 64, 1500]));
    }
}

async fn a_put_that_is_overtaken_by_complete_is_a_conflict(mesh: &Mesh, ann: &User) {
    let (content, late) = (b"first put".repeat(60_000), b"later put".repeat(60_000));
    let (id, upload) = ann.announce("", announcement(content.len())).await;
    put(&upload["url"], &content).await;
    let (mut stream, host, path) = connect(&upload["url"]).await;
    let length = late.len();
    let head = format!("PUT {path} HTTP/1.1\r\nhost: {host}\r\ncontent-length: {length}\r\n\r\n");
    stream.write_all(&[head.as_bytes(), &late[..length - 1]].concat()).await.unwrap();
    let is_staged = || async { dir_contains(mesh.dir(), b"later put").then_some(()) };
    eventually("the second upload to be staged", is_staged).await;
    ann.complete(&id).await;
    until_erased(mesh.dir(), b"later put").await;
    stream.write_all(b"t").await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 409");
    assert!(*ann.download(&id).await.body() == content);
}

async fn a_failed_send_grants_nothing(ann: &User, bob: &User, eve: &User) {
    let (album, id) = (group(ann, &["bob"]).await, ann.upload(b"never sent").await);
    let mut refused_at_home = message(&album, &id);
    refused_at_home["reply_to"] = json!(99);
    assert_eq!(ann.request("POST", "/v1/messages", refused_at_home).await.status, 400);
    // The same `client_msg_id`, and therefore the same message id, but without the file.
    let text = json!({"conversation_id": album, "client_msg_id": id, "body": "no file"});
    ann.request_ok("POST", "/v1/messages", text).await;
    assert_eq!(post(ann, &album, &id).await.code(), "client_msg_id_reused");
    assert_eq!(bob.metadata(&id).await.status, 404);

    let own = group(eve, &[]).await;
    assert_eq!(post(eve, &own, &id).await.status, 404);
    eve.request_ok("PATCH", "/v1/users/me", json!({"avatar_media_id": id})).await;
    eve.request_ok("PATCH", &format!("/v1/groups/{own}"), json!({"avatar_media_id": id})).await;
    // Once the consumer has removed a later file of the same conversation, it has also processed
    // the avatar.
    let later = eve.upload(b"later").await;
    delete(eve, &send_file(eve, &own, &later).await).await;
    until_status(eve, &later, 404).await;
    assert_eq!(eve.metadata(&id).await.status, 404);
}

async fn the_last_deletion_removes_the_file(mesh: &Mesh, ann: &User, eve: &User) {
    let content = b"forwarded-once-91ab";
    let (album, id) = (group(ann, &["eve"]).await, ann.upload(content).await);
    let first = send_file(ann, &album, &id).await;
    let second = send_file(eve, &group(eve, &[]).await, &id).await;
    delete(ann, &first).await;
    let history =
        ann.request_ok("GET", &format!("/v1/conversations/{album}/messages"), Value::Null).await;
    assert_eq!(history["messages"][0].get("attachments"), None);
    let later = ann.upload(b"later").await;
    delete(ann, &send_file(ann, &album, &later).await).await;
    until_status(ann, &later, 404).await;
    assert_eq!(eve.download(&id).await.body(), &content[..]);

    let url = &eve.metadata(&id).await.body["url"];
    delete(eve, &second).await;
    assert_eq!(eve.metadata(&id).await.status, 404);
    until_status(ann, &id, 404).await;
    assert_eq!(fetch("GET", url, &[], b"").await.status(), 404);
    until_erased(mesh.dir(), content).await;
}

async fn a_url_allows_only_one_operation(user: &User) {
    let page = b"<html><script>alert(1)</script>";
    let (id, upload) = user.announce("", announcement(page.len())).await;
    let preflight = [("origin", user.edge.as_str()), ("access-control-request-method", "PUT")];
    let allowed = fetch("OPTIONS", &upload["url"], &preflight, b"").await;
    assert_eq!(allowed.headers()["access-control-allow-origin"], user.edge);
    assert!(contains(allowed.headers()["access-control-allow-methods"].as_bytes(), b"PUT"));
    assert_eq!(fetch("PUT", &upload["url"], &[], &[1; 99]).await.status(), 413);
    assert_eq!(fetch("PUT", &upload["url"], &[], &[1; 9]).await.status(), 400);
    put(&upload["url"], page).await;
    assert_eq!(fetch("GET", &upload["url"], &[], b"").await.status(), 403);
    let url = &user.complete(&id).await["url"];
    assert_eq!(fetch("PUT", &upload["url"], &[], page).await.status(), 409);
    assert_eq!(fetch("PUT", url, &[], page).await.status(), 403);
    let extended = json!(url.as_str().unwrap().replace("-full-", "-full-9"));
    assert_eq!(fetch("GET", &extended, &[], b"").await.status(), 403);

    let whole = user.download(&id).await;
    assert!(whole.headers()["content-disposition"].as_bytes().starts_with(b"attachment"));
    assert!(contains(whole.headers()["content-security-policy"].as_bytes(), b"sandbox"));
    for (range, status, body) in [
        ("bytes=1-4", 206, &page[1..5]),
        ("bytes=-3", 206, b"pt>"),
        ("bytes=6-", 206, &page[6..]),
        ("bytes=31-", 416, b""),
        ("bytes=4-1", 200, page),
    ] {
        let part = fetch("GET", url, &[("range", range)], b"").await;
        assert_eq!((part.status().as_u16(), &part.body()[..]), (status, body), "{range}");
    }
}

async fn invalid_input_is_rejected(user: &User) {
    let with_field = |field: &str, value| {
        let mut declared = announcement(5);
        declared[field] = value;
        declared
    };
    for (body, status) in [
        (with_field("bytes", json!(0)), 400),
        (with_field("bytes", json!(u64::MAX)), 413),
        (with_field("name", json!("a\r\nb")), 400),
        (with_field("sha256", json!("xyz")), 400),
        (with_field("part_bytes", json!(0)), 400),
    ] {
        assert_eq!(user.request("POST", "/v1/media", body.clone()).await.status, status, "{body}");
    }
    assert_eq!(user.metadata("..%2F..%2Fkey").await.status, 404);
    let mut eleven = message(&group(user, &[]).await, "x");
    eleven["attachments"] = vec![json!({"media_id": "x"}); 11].into();
    assert_eq!(user.request("POST", "/v1/messages", eleven).await.status, 413);

    let (id, upload) = user.announce("", with_field("sha256", json!("0".repeat(64)))).await;
    put(&upload["url"], b"other").await;
    assert_rejected(user, &id, "sha256_mismatch").await;
    // Make the JPEG frame header claim 30,000 by 30,000 pixels.
    let mut bomb = photo();
    let frame = bomb.windows(2).position(|marker| marker == [0xff, 0xc0]).unwrap();
    bomb[frame + 5..frame + 9].copy_from_slice(&[0x75, 0x30, 0x75, 0x30]);
    assert_rejected(user, &user.put(&bomb).await, "image_too_large").await;
    let dashcam = b"\0\0\0\x0cftypisom\0\0\0\0mdat$GPRMC,120000,A,5231.2,N,01324.3,E";
    assert_rejected(user, &user.put(dashcam).await, "location_not_removable").await;
}

async fn a_pinned_file_stays_in_its_zone(mesh: &Mesh, pinned: &User) {
    let content = b"Kronjuwelen-im-Anhang-4e7d";
    let id = pinned.upload(content).await;
    send_file(pinned, &group(pinned, &[]).await, &id).await;
    let url = pinned.metadata(&id).await.body["url"]
        .as_str()
        .unwrap()
        .replace(&pinned.edge, &mesh.edge(US));
    assert_eq!(fetch("GET", &json!(url), &[], b"").await.status(), 421);
    for region in mesh.regions() {
        for needle in [content, id.as_bytes()] {
            assert_eq!(
                dir_contains(&mesh.dir().join(&region), needle),
                region == EU,
                "in {region}"
            );
        }
    }
}
