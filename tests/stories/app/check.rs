//! Tests of the send check.

mod deployed;

use std::collections::BTreeMap;

use data_encoding::BASE64;
use futures_util::future::join_all;
use hearth_stories::check::{Checker, SECRET, Seen};
use hearth_stories::doctor::failed_checks;
use hearth_stories::eventually;
use hearth_stories::mesh::{Mesh, assert_fails};
use hearth_stories::mqtt::{Connect, Mqtt};
use hearth_stories::socket::Socket;
use hearth_stories::user::{Retry, User, text};
use ring::hmac;
use serde_json::{Value, json};

use super::{app, app_of, start, user, world};

/// Starts a mesh whose check does not time out on a busy machine.
fn checked(name: &str, checker: &Checker) -> Mesh {
    start(name, &format!("{}check_timeout_ms = 30000", checker.settings()))
}

fn frame(group: &str, id: &str, body: &str) -> Value {
    json!({"id": id, "type": "message.send", "conversation_id": group, "client_msg_id": id,
           "payload": {"body": body}})
}

/// Sends messages together, each named after its body. Returns the `seq` or error code of each.
async fn pipeline(socket: &mut Socket, group: &str, bodies: &[&str]) -> Value {
    socket.send_together(bodies.iter().map(|it| frame(group, it, it)).collect()).await.unwrap();
    let mut results = Vec::new();
    for id in bodies {
        let response = socket.next_where(id, |frame| frame["re"] == *id).await;
        let field = if response["type"] == "error" { "code" } else { "seq" };
        results.push(response["payload"][field].clone());
    }
    results.into()
}

fn is_signed(seen: &Seen, secret: &str) -> bool {
    let header = |name: &str| seen.headers[name].to_str().unwrap();
    let key = hmac::Key::new(hmac::HMAC_SHA256, &BASE64.decode(&secret.as_bytes()[6..]).unwrap());
    let prefix = format!("{}.{}.", header("webhook-id"), header("webhook-timestamp"));
    let tag = hmac::sign(&key, &[prefix.as_bytes(), &seen.raw].concat());
    let expected = format!("v1,{}", BASE64.encode(tag.as_ref()));
    header("webhook-signature").split(' ').any(|it| it == expected)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_plaintext_send_is_checked() {
    let checker = Checker::start().await;
    let mesh = checked("one-region", &checker);
    Box::pin(the_request_describes_the_message(&mesh, &checker)).await;
    Box::pin(no_path_avoids_the_check(&mesh, &checker)).await;
    Box::pin(order_and_acks_are_kept(&mesh, &checker, &mesh.regions()[0])).await;
    Box::pin(a_burst_of_one_user_passes(&mesh)).await;
    Box::pin(a_later_send_waits_for_the_retry(&mesh, &checker)).await;
    Box::pin(a_check_costs_one_call_and_other_tenants_none(&mesh)).await;
    let series = mesh.series().await;
    let sum = |name, outcome| sum(&series, name, outcome);
    assert!(sum("hearth_hooks_checks_total", "failed_closed") > 0.0);
    assert_eq!(
        sum("hearth_sends_total", "unavailable") + sum("hearth_sends_total", "internal"),
        0.0
    );
}

async fn a_later_send_waits_for_the_retry(mesh: &Mesh, checker: &Checker) {
    let ann = user(mesh, "ann");
    let group = ann.group(&[]).await;
    let mut socket = ann.connect().await;
    assert_eq!(pipeline(&mut socket, &group, &["garbage"]).await[0], "check_unavailable");
    checker.force(Some("allow"));
    // To the edge, this looks like a send that crossed the error on the network.
    assert_eq!(pipeline(&mut socket, &group, &["later", "garbage"]).await, json!([2, 1]));
    checker.force(Some("garbage"));
    assert_eq!(pipeline(&mut socket, &group, &["abandoned"]).await[0], "check_unavailable");
    checker.force(None);
    assert_eq!(pipeline(&mut socket, &group, &["instead"]).await[0], 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn a_send_that_waits_for_a_retry_is_dropped_if_its_sender_is_suspended() {
    let checker = Checker::start().await;
    let mesh = checked("one-region", &checker);
    let (app, ann) = (app(&mesh), user(&mesh, "ann"));
    let group = app.group(&["ann"]).await;
    let mut socket = ann.connect().await;
    assert_eq!(pipeline(&mut socket, &group, &["garbage"]).await[0], "check_unavailable");
    // The first of these stays in the buffer until the check of the second ends.
    socket.send_together(["held", "hang"].map(|it| frame(&group, it, it)).into()).await.unwrap();
    eventually("three checks", || async { (checker.seen(&group).len() == 3).then_some(()) }).await;
    app.request_ok("PUT", "/v1/moderation/suspensions/ann", json!({"reason": "spam"})).await;
    socket.until_closed().await;
    drop(checker);
    eventually("the end of all three sends", || async {
        let series = mesh.series().await;
        (sum(&series, "hearth_sends_total", "") >= 3.0).then_some(())
    })
    .await;
    assert_eq!(app.send(&group, "first").await, 1);
}

async fn a_check_costs_one_call_and_other_tenants_none(mesh: &Mesh) {
    let count = async || {
        let series = mesh.series().await;
        [("hearth_service_requests_total", "checks"), ("hearth_core_requests_total", "command")]
            .map(|(name, label)| sum(&series, name, label) as u64)
    };
    for (tenant, checks) in [("demo", 1), ("other", 0)] {
        let dan = app_of(mesh, tenant).acting_as("dan");
        let group = dan.group(&[]).await;
        // Background work sends commands too, but never calls the check.
        eventually("a send that is a single command", || async {
            let before = count().await;
            dan.send(&group, "counted").await;
            let after = count().await;
            assert_eq!(after[0] - before[0], checks, "{tenant}");
            (after[1] - before[1] == 1).then_some(())
        })
        .await;
    }
}

fn sum(series: &BTreeMap<String, f64>, name: &str, label: &str) -> f64 {
    let matching = series.iter().filter(|(it, _)| it.starts_with(name) && it.contains(label));
    matching.map(|(_, count)| count).sum()
}

async fn a_burst_of_one_user_passes(mesh: &Mesh) {
    let cat = app(mesh).acting_as("cat");
    let group = cat.group(&[]).await;
    let cat = cat.retrying(Retry::Never);
    assert_eq!(join_all((0..50).map(|_| cat.try_send(&group))).await, ["ok"; 50]);
}

async fn the_request_describes_the_message(mesh: &Mesh, checker: &Checker) {
    let ann = user(mesh, "ann");
    let group = app(mesh)
        .create_group(json!({"name": "o", "members": ["ann"], "external_id": "o-1"}))
        .await;
    let file = ann.upload(b"an invoice").await;
    ann.send_fields(
        &group,
        json!({"body": "hi", "meta": {"a": 1}, "attachments": [{"media_id": file}]}),
    )
    .await;
    ann.edit(&group, 1, "hello").await;
    for body in ["refuse 1", "refuse 1", "refuse 2"] {
        let refused = ann.send_as(&group, "same", body).await;
        assert_eq!(
            (refused.status, text(&refused.body["detail"])),
            (403, "no phone numbers".into())
        );
    }
    let seen = checker.seen(&group);
    let [sent, edited, first, retry, changed] = &seen[..] else { panic!("{seen:?}") };
    for it in &seen {
        let head = json!([it.json["type"], it.json["external_id"], it.json["payload"]["sender"]]);
        assert_eq!(head, json!(["message.check", "o-1", "ann"]));
        assert!(is_signed(it, SECRET));
    }
    let (sent, edited) = (&sent.json["payload"], &edited.json["payload"]);
    assert!(sent["attachments"][0]["name"].is_string());
    assert_eq!(json!([sent["meta"], sent["seq"], edited["seq"]]), json!([{"a": 1}, null, 1]));
    assert_eq!(first.headers["webhook-id"], retry.headers["webhook-id"]);
    assert_ne!(first.headers["webhook-id"], changed.headers["webhook-id"]);
    assert!(checker.connections() < seen.len(), "connections are reused");
}

async fn no_path_avoids_the_check(mesh: &Mesh, checker: &Checker) {
    const BODY: &str = "refuse 555-0199";
    let (ann, app) = (user(mesh, "ann"), app(mesh));
    let created = app.request_ok("POST", "/v1/bots", json!({"name": "Echo"})).await;
    let bot = User::with_token(ann.edge.clone(), text(&created["token"]));
    let group = ann.group(&[&text(&created["user_id"])]).await;
    let path = format!("/v1/conversations/{group}");
    ann.send(&group, "fine").await;
    for sender in [&ann, &bot, &app.acting_as("ann")] {
        assert_eq!(sender.send_as(&group, "m", BODY).await.code(), "message_refused");
    }
    let content = json!({"client_msg_id": "e", "body": BODY});
    assert_eq!(
        ann.code("PATCH", &format!("{path}/messages/1"), content.clone()).await,
        "message_refused"
    );
    let (mut socket, mut edit) = (ann.connect().await, frame(&group, "e", BODY));
    (edit["type"], edit["payload"]["seq"]) = (json!("message.edit"), json!(1));
    socket.send(edit).await.unwrap();
    assert_eq!(socket.next_of("error").await["payload"]["message"], "no phone numbers");

    let address = text(&mesh.ready["regions"][0]["mqtt"]);
    let (mut mqtt, _) = Mqtt::session(&address, &Connect::new(5, "sensor", &ann.token)).await;
    assert_eq!(mqtt.send(&format!("c/{group}"), &[], BODY.as_bytes()).await.reason, 0x87);

    let hook = ann.request_ok("POST", &format!("{path}/hooks"), json!({})).await;
    let hook = text(&hook["url"]).replace(&ann.edge, "");
    for post in [content, json!({"text": BODY})] {
        assert_eq!(ann.code("POST", &hook, post).await, "message_refused");
    }
    for forced in [Some("allow"), Some("refuse"), None] {
        checker.force(forced);
        let post = json!({"client_msg_id": "h", "body": "garbage"});
        assert_eq!(ann.request_ok("POST", &hook, post).await["seq"], 2);
    }

    let checks = checker.seen(&group).len();
    assert_eq!(app.send(&group, "refuse nothing").await, 3);
    ann.unsend(&group, 1).await;
    assert_eq!(checker.seen(&group).len(), checks);
    assert!(mesh.regions_containing("555-0199").is_empty());
}

/// Sends from `region` to a home in the first one.
async fn order_and_acks_are_kept(mesh: &Mesh, checker: &Checker, region: &str) {
    let ann = user(mesh, "ann");
    let group = ann.group(&["bob"]).await;
    let [bob, eve] =
        ["bob", "eve"].map(|it| user(mesh, it).in_region(mesh, region).retrying(Retry::Never));
    bob.until_joined(&group).await;
    let mut socket = bob.connect().await;
    assert_eq!(
        pipeline(&mut socket, &group, &["slow", "refuse", "a"]).await,
        json!([1, "message_refused", 2])
    );
    let results = pipeline(&mut socket, &group, &["b", "garbage", "c", "a"]).await;
    assert_eq!(results, json!([3, "check_unavailable", "check_unavailable", 2]));

    let path = format!("/v1/conversations/{group}/messages/2");
    let edit = json!({"client_msg_id": "e", "body": "edited"});
    bob.request_ok("PATCH", &path, edit.clone()).await;
    for (forced, code) in [("refuse", "message_refused"), ("status 500", "check_unavailable")] {
        checker.force(Some(forced));
        assert_eq!(pipeline(&mut socket, &group, &["a", "c"]).await, json!([2, code]));
        assert_eq!(bob.send_as(&group, "b", "b").await.body["seq"], 3);
        assert_eq!(bob.send_as(&group, "b", "other").await.code(), "client_msg_id_reused");
        assert_eq!(bob.request_ok("PATCH", &path, edit.clone()).await["duplicate"], true);
    }
    checker.force(None);

    let checks = checker.seen(&group).len();
    assert_eq!(eve.send_as(&group, "m", "refuse").await.code(), "not_a_member");
    assert_eq!(pipeline(&mut eve.connect().await, &group, &["refuse"]).await[0], "not_a_member");
    assert_eq!(checker.seen(&group).len(), checks);
    ann.change_members(&group, json!({"remove": ["bob"]})).await;
    assert_eq!(bob.send_as(&group, "m", "refuse").await.code(), "not_a_member");
    assert_eq!(bob.send_as(&group, "b", "b").await.body["seq"], 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn checks_hold_from_another_region_and_after_the_loss_of_the_home() {
    let checker = Checker::start().await;
    let mesh = checked("three-regions", &checker);
    Box::pin(order_and_acks_are_kept(&mesh, &checker, "us-east")).await;
    let ann = user(&mesh, "ann");
    let group = ann.group(&[]).await;
    assert_eq!(ann.send_as(&group, "a", "a").await.body["seq"], 1);
    mesh.run_ok(&["region", "kill", "eu-west"]);
    let ann = ann.in_region(&mesh, "ap-south");
    checker.force(Some("refuse"));
    assert_eq!(ann.send_as(&group, "a", "a").await.body["seq"], 1);
    assert_eq!(ann.try_send(&group).await, "message_refused");
    checker.force(None);
    assert_eq!(ann.send(&group, "b").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn a_flood_of_hanging_checks_neither_fails_open_nor_delays_another_tenant() {
    let checker = Checker::start().await;
    let settings =
        format!("{}check_timeout_ms = 30000\ncheck_failure = 'allow'\n", checker.settings());
    let mesh = Mesh::in_world(
        &world("one-region", "").replace("[[tenant]]\n", &format!("[[tenant]]\n{settings}")),
    );
    let names: Vec<_> = (0..256).map(|n| format!("u{n}")).collect();
    let (ann, other) = (user(&mesh, "ann"), app_of(&mesh, "other").acting_as("ann"));
    let group = ann.create_group(json!({"name": "g", "members": names})).await;
    let others_group = other.group(&[]).await;
    let [app, ann, other] = [app(&mesh), ann, other].map(|it| it.retrying(Retry::Never));
    let hang = async |n: usize| {
        let response = app.acting_as(&names[n / 8]).send_as(&group, &n.to_string(), "hang").await;
        assert_eq!(response.status, 201, "{response:?}");
    };
    let until_seen = async |count| {
        eventually("the checks", || async { (checker.seen(&group).len() == count).then_some(()) })
            .await;
    };
    let whole_tenant = async {
        until_seen(257).await;
        assert_eq!(ann.try_send(&group).await, "check_unavailable");
        assert_eq!(other.try_send(&others_group).await, "ok");
        assert_eq!(checker.seen(&others_group).len(), 1);
        assert_eq!(app.send(&group, "unchecked").await, 2);
    };
    let one_user = async {
        until_seen(8).await;
        assert_eq!(app.acting_as("u0").try_send(&group).await, "check_unavailable");
        assert_eq!(ann.try_send(&group).await, "ok");
        // The pool keeps the last slots for users who hold none.
        let newcomers = join_all((8..256).map(|n| hang(n * 8)));
        tokio::select! {
            _ = newcomers => panic!("the checks ended"),
            () = whole_tenant => {}
        }
    };
    tokio::select! {
        _ = join_all((0..8).map(&hang)) => panic!("the checks ended"),
        () = Box::pin(one_user) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn an_operator_can_fail_open_rotate_the_secret_and_find_mistakes() {
    const NEXT: &str = "whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    let checker = Checker::start().await;
    let mut mesh = start("one-region", &format!("{}check_failure = 'allow'", checker.settings()));
    let ann = user(&mesh, "ann");
    let group = ann.group(&[]).await;
    let ann = ann.retrying(Retry::Never);
    let cases = [
        ("hang", 201),
        ("status 500", 201),
        ("garbage", 201),
        ("status 429", 201),
        ("refuse", 403),
    ];
    for (n, (body, status)) in cases.into_iter().enumerate() {
        assert_eq!(ann.send_as(&group, &n.to_string(), body).await.status, status, "{body}");
    }
    let is_signed_twice = async || {
        assert_eq!(ann.send_as(&group, "m", "refuse").await.status, 403);
        let last = checker.seen(&group).pop().unwrap();
        is_signed(&last, SECRET) && is_signed(&last, NEXT)
    };
    std::fs::write(&checker.secret_file, format!("{SECRET}\r\n{NEXT}")).unwrap();
    eventually("both signatures", || async { is_signed_twice().await.then_some(()) }).await;
    assert_eq!(failed_checks(mesh.command(&[]), &[]), "");
    std::fs::write(&checker.secret_file, "hunter2").unwrap();
    assert_eq!(failed_checks(mesh.command(&[]), &[]), "config");
    assert!(is_signed_twice().await);
    mesh.kill_9();
    assert_fails(mesh.command(&["up"]), "tenant demo: check_secret_file").await;

    // The zone may not reach the receiver.
    std::fs::write(&checker.secret_file, SECRET).unwrap();
    let (services, text) =
        (mesh.dir().join("egress.toml"), world("one-region", &checker.settings()));
    let zone = topology::World::parse(&text).unwrap().zones.remove(0).name;
    std::fs::write(mesh.dir().join("world.toml"), text).unwrap();
    std::fs::write(&services, format!("egress.zones.{zone} = ['a.example']")).unwrap();
    mesh.start_adding(&["--services", services.to_str().unwrap()]);
    let (ann, checks) = (user(&mesh, "ann"), checker.seen(&group).len());
    assert_eq!(ann.send_as(&group, "0", "hang").await.body["duplicate"], true);
    assert_eq!(ann.retrying(Retry::Never).try_send(&group).await, "check_unavailable");
    assert_eq!(checker.seen(&group).len(), checks);
    assert_eq!(failed_checks(mesh.command(&[]), &[]), "reachability");
}
