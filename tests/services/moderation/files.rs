//! Tests of the files of reported messages.

use hearth_stories::eventually;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::user::User;
use serde_json::{Value, json};

use super::classifier::{Classifier, TOKEN};
use super::{REPORTS, RULES, text};

/// A message with one file, whose content is its sender's name.
struct Post {
    sender: User,
    name: &'static str,
    group: String,
    file: String,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reported_file_outlives_deletion_and_erasure_until_the_report_is_resolved() {
    let mesh = Mesh::in_world(&small_world());
    let ann = User::with_roles(&mesh, "demo-eu", "ann", &[]);
    let moderator = User::with_roles(&mesh, "demo-eu", "mod", &["moderator"]);
    let admin = User::with_roles(&mesh, "demo-eu", "ada", &["tenant_admin"]);
    let mut posts = Vec::new();
    for name in ["sender-deleted", "sender-erased"] {
        let post = Post::new(&mesh, &ann, name).await;
        assert_eq!(moderator.metadata(&post.file).await.status, 404);
        let report = json!({"conversation_id": post.group, "seq": 1, "reason": "abuse"});
        let report = ann.request_ok("POST", "/v1/reports", report).await;
        assert_eq!(moderator.download(&post.file).await.body(), name);
        posts.push((post, report));
    }

    let [deleted, erased] = [0, 1].map(|n| &posts[n].0);
    let message = format!("/v1/conversations/{}/messages/1?client_msg_id=undo", deleted.group);
    deleted.sender.request_ok("DELETE", &message, Value::Null).await;
    let erasure = admin.request_ok("POST", "/v1/erasures", json!({"user_id": erased.name})).await;
    Box::pin(a_held_file_is_released_with_its_message(&mesh, &ann, &admin)).await;
    let erasure = format!("/v1/erasures/{}", text(&erasure["erasure_id"]));
    eventually("the erasure", || async {
        (admin.request_ok("GET", &erasure, Value::Null).await["state"] != "pending").then_some(())
    })
    .await;
    until_hidden(&deleted.sender, &deleted.file).await;

    for (post, report) in &posts {
        assert_eq!(ann.metadata(&post.file).await.status, 404, "{}", post.name);
        assert_eq!(moderator.download(&post.file).await.body(), post.name);
        resolve(&moderator, report, "dismiss").await;
        assert_eq!(moderator.metadata(&post.file).await.status, 404, "{}", post.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rules_report_has_the_file_of_a_message_that_was_deleted_during_the_check() {
    let (classifier, server) = Classifier::start().await;
    let mesh = Mesh::in_world(&small_world());
    let admin = User::with_roles(&mesh, "demo-eu", "ada", &["tenant_admin"]);
    let url = server.url("/score");
    let when = json!({"kind": "classifier", "url": url, "threshold": 0.1, "token": TOKEN});
    let rules = json!({"rules": [{"name": "all", "action": "flag", "when": when}]});
    admin.request_ok("PUT", RULES, rules).await;
    classifier.hang(true);
    let post = Post::new(&mesh, &admin, "sender-quick").await;
    let message = format!("/v1/conversations/{}/messages/1", post.group);
    post.sender.request_ok("DELETE", &message, Value::Null).await;
    until_hidden(&post.sender, &post.file).await;
    classifier.hang(false);

    eventually("the file to become evidence", || async {
        (admin.metadata(&post.file).await.status == 200).then_some(())
    })
    .await;
    assert_eq!(admin.download(&post.file).await.body(), post.name);
    let reports = admin.reports("").await;
    resolve(&admin, reports.iter().find(|it| it["seq"] == 1).unwrap(), "dismiss").await;
    eventually("the file to be removed", || async {
        (mesh.counter("hearth_media_removed_total").await > 0).then_some(())
    })
    .await;
}

async fn a_held_file_is_released_with_its_message(mesh: &Mesh, ann: &User, admin: &User) {
    // The word occurs only in the file's name.
    let when = json!({"kind": "words", "words": ["lamp"]});
    let rules = json!({"rules": [{"name": "names", "action": "hold", "when": when}]});
    admin.request_ok("PUT", RULES, rules).await;
    let post = Post::new(mesh, ann, "sender-held").await;
    until_hidden(&post.sender, &post.file).await;
    let page = admin.request_ok("GET", REPORTS, Value::Null).await;
    let report = &page["reports"][0];
    assert_eq!(report["message"]["attachments"][0]["name"], "lamp ä.png");
    resolve(admin, report, "release").await;
    assert_eq!(ann.download(&post.file).await.body(), post.name);
}

impl Post {
    async fn new(mesh: &Mesh, reader: &User, name: &'static str) -> Self {
        let sender = User::with_roles(mesh, "demo-eu", name, &[]);
        let request = json!({"name": "g", "members": [name]});
        let group =
            text(&reader.request_ok("POST", "/v1/groups", request).await["conversation_id"]);
        let file = sender.upload(name.as_bytes()).await;
        let message = json!({
            "conversation_id": group, "client_msg_id": "m", "body": "look",
            "attachments": [{"media_id": file}],
        });
        sender.request_ok("POST", "/v1/messages", message).await;
        Self { sender, name, group, file }
    }
}

async fn until_hidden(user: &User, file: &str) {
    eventually("a hidden file", || async {
        (user.metadata(file).await.status == 404).then_some(())
    })
    .await;
}

async fn resolve(moderator: &User, report: &Value, action: &str) {
    let path = format!("{REPORTS}/{}", text(&report["report_id"]));
    moderator.request_ok("POST", &path, json!({"action": action})).await;
}
