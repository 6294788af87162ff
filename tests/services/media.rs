//! Tests of file storage, both in the directories of `hearth up` and on a real S3 server with a
//! real clamd.

mod bucket;
mod crash;
mod folder;
mod replicas;

use std::fs;
use std::path::Path;

use hearth_stories::eventually;
use hearth_stories::files::dir_contains;
use hearth_stories::http::HttpResponse;
use hearth_stories::media::{connect, put, slice};
use hearth_stories::user::User;
use image::ImageEncoder as _;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

/// The only region in the zone of the tenant `demo-eu`.
const EU: &str = "eu-west";
const US: &str = "us-east";
/// The location in the EXIF data of [`photo`].
const EXIF_LOCATION: &[u8] = b"52.5200N 13.4050E";

/// Returns a JPEG of 640 by 48 pixels.
fn photo() -> Vec<u8> {
    let mut file = Vec::new();
    let mut encoder = image::codecs::jpeg::JpegEncoder::new(&mut file);
    encoder.set_exif_metadata([b"II*\0\x08\0\0\0\0\0\0\0\0\0", EXIF_LOCATION].concat()).unwrap();
    encoder.write_image(&vec![90; 640 * 48], 640, 48, image::ExtendedColorType::L8).unwrap();
    assert!(contains(&file, EXIF_LOCATION));
    file
}

fn contains(bytes: &[u8], needle: &[u8]) -> bool {
    bytes.windows(needle.len()).any(|window| window == needle)
}

async fn until_erased(path: &Path, needle: &[u8]) {
    let description = format!("{} to be erased", String::from_utf8_lossy(needle));
    eventually(&description, || async { (!dir_contains(path, needle)).then_some(()) }).await;
}

async fn until_status(user: &User, id: &str, status: u16) {
    let description = format!("status {status} for the file");
    eventually(&description, || async { (user.metadata(id).await.status == status).then_some(()) })
        .await;
}

async fn group(owner: &User, members: &[&str]) -> String {
    let group =
        owner.request_ok("POST", "/v1/groups", json!({"name": "album", "members": members})).await;
    group["conversation_id"].as_str().unwrap().to_owned()
}

fn message(conversation: &str, id: &str) -> Value {
    json!({"conversation_id": conversation, "client_msg_id": id, "body": "", "attachments": [{"media_id": id}]})
}

async fn post(user: &User, conversation: &str, id: &str) -> HttpResponse {
    user.request("POST", "/v1/messages", message(conversation, id)).await
}

/// Sends a message with a file attached, and returns the message's path.
async fn send_file(user: &User, conversation: &str, id: &str) -> String {
    let ack = user.request_ok("POST", "/v1/messages", message(conversation, id)).await;
    format!("/v1/conversations/{conversation}/messages/{}", ack["seq"])
}

async fn delete(user: &User, message: &str) {
    let name = rand::random::<u64>();
    user.request_ok("DELETE", &format!("{message}?client_msg_id={name}"), Value::Null).await;
}

/// Uploads half of the parts, and drops the connection in the middle of the next part.
async fn upload_half(upload: &Value, content: &[u8]) {
    let parts = upload["parts"].as_array().unwrap();
    let (sent, rest) = parts.split_at(parts.len() / 2);
    for part in sent {
        put(&part["url"], slice(content, part)).await;
    }
    let (mut stream, host, path) = connect(&rest[0]["url"]).await;
    let part = slice(content, &rest[0]);
    let head =
        format!("PUT {path} HTTP/1.1\r\nhost: {host}\r\ncontent-length: {}\r\n\r\n", part.len());
    stream.write_all(&[head.as_bytes(), &part[..part.len() / 2]].concat()).await.unwrap();
}

/// Uploads only the remaining half of the parts.
async fn resume(user: &User, id: &str, content: &[u8]) {
    let early = user.request("POST", &format!("/v1/media/{id}/complete"), Value::Null).await;
    assert_eq!(early.code(), "conflict");
    let resumed = user.request_ok("GET", &format!("/v1/media/{id}/upload"), Value::Null).await;
    let parts = resumed["upload"]["parts"].as_array().unwrap();
    for (n, part) in parts.iter().enumerate() {
        assert_eq!(part["uploaded"], n < parts.len() / 2, "part {n}");
        if part["uploaded"] == false {
            put(&part["url"], slice(content, part)).await;
        }
    }
    assert_eq!(user.complete(id).await["state"], "ready");
    assert!(user.download(id).await.body() == content);
}

/// Asserts that a file is rejected for `reason`, has no URL and cannot be attached to a message.
async fn assert_rejected(user: &User, id: &str, reason: &str) {
    let media = user.complete(id).await;
    assert_eq!([&media["state"], &media["reason"]], ["rejected", reason]);
    assert_eq!(user.metadata(id).await.body.get("url"), None);
    assert_eq!(post(user, &group(user, &[]).await, id).await.code(), "bad_request");
}
