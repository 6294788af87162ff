//! Tests of email digests against a third-party SMTP server, and of `user.offline_digest`.

use hearth_stories::mesh::Mesh;
use hearth_stories::push::Receivers;
use hearth_stories::socket::Socket;
use hearth_stories::user::{Retry, User};
use hearth_stories::{eventually, http};
use serde_json::{Value, json};

use super::user::{has_seq, sign_in, sign_in_at, with_device};

const SETTINGS: &str = "[push]\ngrace_ms = 500\nemail_after_s = 3\n";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: push"]
async fn subscribers_who_stay_offline_get_one_email_until_they_unsubscribe() {
    let Some(receivers) = Receivers::start(&[]) else { return };
    let mut mesh = Mesh::with_services(&format!(
        "{SETTINGS}[push.smtp]\n{}[push.tenants.demo-eu.smtp]\n{}{}",
        receivers.smtp("starttls"),
        receivers.smtp("implicit"),
        receivers.services("")
    ));
    subscriber(&mesh, "demo", "former").await;
    Box::pin(only_unread_personal_messages_are_mailed(&mesh, &receivers)).await;
    // This token has no address. It is newer, because a digest takes several seconds.
    assert!(is_subscribed(&sign_in(&mesh, "former")).await);
    let ann = sign_in(&mesh, "ann");
    ann.send(&ann.direct("former").await, "private").await;
    Box::pin(a_pinned_tenant_mails_no_content(&mesh, &receivers)).await;
    Box::pin(one_click_unsubscribes(&mesh, &receivers)).await;

    // After the server's temporary rejection, the digest exists only in the user's table.
    subscriber(&mesh, "demo", "grey").await;
    for name in ["bob", "grey"] {
        ann.send(&ann.direct(name).await, "later").await;
    }
    let failed = "hearth_push_digests_total{channel=\"email\",outcome=\"unavailable\"}";
    eventually("a temporary rejection", || async {
        (mesh.counter(failed).await > 0).then_some(())
    })
    .await;
    mesh.kill_9();
    mesh.start();
    email_to(&receivers, "grey").await;
    let count = |name: &str| receivers.sent_to(&format!("{name}@example.org")).len();
    assert_eq!(["bob", "online", "reader", "blocker", "default"].map(count), [1, 1, 0, 0, 0]);
    assert_eq!(count("former"), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: push"]
async fn the_webhook_needs_neither_smtp_nor_an_address() {
    let Some(receivers) = Receivers::start(&[]) else { return };
    let mesh = Mesh::with_services(&format!("{SETTINGS}{}", receivers.services("")));
    let token = mesh.token_with_roles("demo", "ann", &["tenant_admin"]);
    let ann = User::with_token(mesh.edge("eu-west"), token).retrying(Retry::Unavailable);
    let url = format!("{}/report/sms", receivers.url());
    let subscription = json!({"url": url, "events": ["user.offline_digest"]});
    ann.request_ok("POST", "/v1/subscriptions", subscription).await;
    let direct = ann.direct("bob").await;
    ann.send(&direct, "call me").await;
    let event = receivers.wait_for("sms", |_| true).await["payload"].take();
    let listed = json!({"conversation_id": direct, "kind": "direct",
                        "unread": 1, "mentions": 0, "last_seq": 1});
    assert_eq!(event["type"], "user.offline_digest");
    assert_eq!(
        event["payload"],
        json!({"user_id": "bob", "unread": 1, "mentions": 0, "conversations": [listed]})
    );

    // Only the cursor of its thread cancels the report of a reply.
    let group = ann.group(&["cat"]).await;
    let (cat, receipts) = (sign_in(&mesh, "cat"), format!("/v1/conversations/{group}/receipts"));
    for is_thread_read in [false, true] {
        let root = ann.send(&group, "root").await;
        ann.send_fields(&group, json!({"body": "@cat", "thread": root, "mentions": ["cat"]})).await;
        let thread = is_thread_read.then_some(root);
        cat.request_ok("POST", &receipts, json!({"kind": "read", "seq": 9, "thread": thread}))
            .await;
    }
    let event = receivers.wait_for("sms", |it| it["payload"]["payload"]["user_id"] == "cat").await;
    let listed = &event["payload"]["payload"]["conversations"][0];
    assert_eq!(json!([listed["mentions"], listed["last_seq"]]), json!([1, 2]));

    // Every message in an application's group counts, but not in a user's.
    let buyer = with_device(&mesh, "buyer", receivers.browser("buyer")).await;
    let app = User::with_token(mesh.edge("eu-west"), mesh.token("app:"));
    let order = json!({"name": "Order", "external_id": "o-7", "members": ["ann", "buyer"]});
    let (order, chatter) = (app.create_group(order).await, ann.group(&["buyer"]).await);
    for id in [&chatter, &order] {
        buyer.until_joined(id).await;
        ann.send(id, "it has shipped").await;
    }
    ann.send(&order, "here is the link").await;
    let event =
        receivers.wait_for("sms", |it| it["payload"]["payload"]["user_id"] == "buyer").await;
    let listed = json!({"conversation_id": order, "external_id": "o-7", "kind": "group",
                        "unread": 2, "mentions": 0, "last_seq": 2});
    assert_eq!(event["payload"]["payload"]["conversations"], json!([listed]));
    assert_eq!(receivers.wait_for("buyer", has_seq(2)).await["payload"]["external_id"], "o-7");

    // So does a reply in the buyer's own thread, even at the level `mentions`.
    let settings = format!("/v1/conversations/{order}/settings");
    buyer.request_ok("PATCH", &settings, json!({"notify": "mentions"})).await;
    let root = buyer.send(&order, "when?").await;
    ann.send_fields(&order, json!({"body": "today", "thread": root})).await;
    receivers
        .wait_for("sms", |it| it["payload"]["payload"]["conversations"][0]["last_seq"] == 4)
        .await;
}

fn with_address(mesh: &Mesh, tenant: &str, name: &str, mailbox: &str) -> User {
    let email = format!("{mailbox}@example.org");
    let token = mesh.run_ok(&["token", "--tenant", tenant, "--user", name, "--email", &email]);
    User::with_token(mesh.edge("eu-west"), token.trim().to_owned()).retrying(Retry::Unavailable)
}

async fn subscriber(mesh: &Mesh, tenant: &str, name: &str) -> User {
    let user = with_address(mesh, tenant, name, name);
    let patch = json!({"display_name": name.to_uppercase(), "settings": {"email_digest": true}});
    user.request_ok("PATCH", "/v1/users/me", patch).await;
    user
}

async fn is_subscribed(user: &User) -> bool {
    let me = user.request_ok("GET", "/v1/users/me", Value::Null).await;
    me["settings"]["email_digest"].as_bool().unwrap()
}

async fn email_to(receivers: &Receivers, mailbox: &str) -> Value {
    receivers.wait_for(&format!("{mailbox}@example.org"), |_| true).await
}

async fn only_unread_personal_messages_are_mailed(mesh: &Mesh, receivers: &Receivers) {
    let ann = sign_in(mesh, "ann");
    subscriber(mesh, "demo", "bob").await;
    subscriber(mesh, "demo", "mover").await;
    let reader = subscriber(mesh, "demo", "reader").await;
    let blocker = subscriber(mesh, "demo", "blocker").await;
    let online = subscriber(mesh, "demo", "online").await;
    assert!(!is_subscribed(&with_address(mesh, "demo", "default", "default")).await);
    let moved = User { edge: mesh.edge("us-east"), ..with_address(mesh, "demo", "mover", "new") };
    let session = Socket::session(&mesh.edge("ap-south"), &online.token).await;
    let group = ann.group(&["bob", "mover", "reader", "blocker", "online", "default"]).await;
    let direct = ann.direct("bob").await;
    blocker.request_ok("PUT", "/v1/blocks/ann", Value::Null).await;
    assert!(is_subscribed(&moved).await);

    ann.send(&group, "chatter").await;
    let seq = ann.mention(&group, "@all ask @bob", &["all:", "bob"]).await;
    ann.send(&direct, "Grüße\r\n.\r\n世界").await;
    ann.unsend(&direct, ann.send(&direct, "regretted").await).await;
    reader.send_receipt("reader", &group, "read", seq).await;

    let email = email_to(receivers, "bob").await;
    assert_eq!(email["secure"], true);
    assert_eq!(email["headers"]["subject"], "You have 2 unread messages");
    let text = email["text"].as_str().unwrap();
    let parts =
        ["1 mention in tea", "@all ask @BOB", "ann: Grüße  .  世界", "chatter", "regretted"];
    assert_eq!(parts.map(|it| text.contains(it)), [true, true, true, false, false], "{text}");
    email_to(receivers, "new").await;

    let left_ms = tasks::clock::unix_ms();
    drop(session);
    let mailed_ms = email_to(receivers, "online").await["at_ms"].as_u64().unwrap();
    assert!(mailed_ms >= left_ms + 2_900, "email_after_s is a lower bound");
}

async fn a_pinned_tenant_mails_no_content(mesh: &Mesh, receivers: &Receivers) {
    subscriber(mesh, "demo-eu", "jon").await;
    let sender = sign_in_at(mesh, "eu-west", "demo-eu", "isabella");
    sender.send(&sender.direct("jon").await, "the crown jewels").await;
    let email = email_to(receivers, "jon").await.to_string();
    let parts = ["1 direct message", "isabella", "jewels"];
    assert_eq!(parts.map(|it| email.contains(it)), [true, false, false], "{email}");
}

async fn one_click_unsubscribes(mesh: &Mesh, receivers: &Receivers) {
    let (bob, email) = (with_address(mesh, "demo", "bob", "bob"), email_to(receivers, "bob").await);
    let click = "List-Unsubscribe=One-Click";
    assert_eq!(email["headers"]["list-unsubscribe-post"], click);
    let url = email["headers"]["list-unsubscribe"].as_str().unwrap().trim_matches(['<', '>']);
    let path = url.strip_prefix(bob.edge.as_str()).unwrap();
    for (method, path, body, status, stays_on) in [
        ("GET", path, "", 200, true),
        ("POST", &path[..path.len() - 1], click, 404, true),
        ("POST", path, click, 200, false),
        ("POST", path, click, 200, false),
    ] {
        let response = http::request(method, &bob.edge, path, None, body).await.unwrap();
        assert_eq!((response.status, is_subscribed(&bob).await), (status, stays_on));
    }
}
