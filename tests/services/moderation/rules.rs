//! Tests of automatic rules, which flag, hold and delete messages after they are committed.

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use serde_json::{Value, json};

use super::classifier::{Classifier, TOKEN};
use super::{RULES, User, text};

const LINK: &str = "see https://evil.example/x";

#[tokio::test(flavor = "multi_thread")]
async fn rules_flag_hold_and_delete_and_a_crash_skips_no_check() {
    let (classifier, server) = Classifier::start().await;
    let mut mesh = Mesh::with_services("egress.zones.eu = [\"*.example.eu\"]");
    let [ann, pinned] =
        ["demo", "demo-eu"].map(|it| User::with_roles(&mesh, it, "ann", &["tenant_admin"]));
    let (group, other_group) = (ann.group(&[]).await, pinned.group(&[]).await);
    let before = ann.send(&group, "a scam from before the rules").await;

    let refused = pinned.request("PUT", RULES, rules("https://classifier.example.com/")).await;
    assert_eq!(refused.code(), "residency_denied");
    for url in ["https://169.254.169.254/", "file:///etc/passwd", "no url"] {
        assert_eq!(ann.request("PUT", RULES, rules(url)).await.code(), "bad_request", "{url}");
    }
    ann.request_ok("PUT", RULES, rules(&server.url("/score"))).await;
    assert_eq!(ann.request_ok("GET", RULES, Value::Null).await, rules(&server.url("/score")));

    let foreign = pinned.send(&other_group, "a toxic scam of another tenant").await;
    let clean = ann.send(&group, "scampi").await;
    let flagged = ann.send(&group, "d**a**rn, this breaks the classifier").await;
    let edited = ann.send(&group, "harmless").await;
    ann.edit(&group, edited, "a SCÁM").await;
    assert_eq!(ann.until_deleted(&group, edited).await["deleted_by"], "moderation");
    let report = until_reported(&ann, &group, edited).await;
    assert_eq!([&report["state"], &report["message"]["body"]], ["resolved", "a SCÁM"]);
    assert_eq!(until_reported(&ann, &group, flagged).await["verdict"], "flag");
    let released = a_held_message_is_released_once(&ann, &group).await;
    a_flood_is_cut(&ann).await;

    // Kill the mesh while a classifier request is outstanding.
    classifier.hang(true);
    let message = ann.send(&group, "toxic");
    let requested = eventually("the classifier request", || async {
        classifier.has_seen("toxic").then_some(())
    });
    let (toxic, ()) = tokio::join!(message, requested);
    mesh.kill_9();
    classifier.hang(false);
    mesh.start();
    let [ann, pinned] = [ann, pinned].map(|user| user.in_region(&mesh, "eu-west"));
    ann.until_deleted(&group, toxic).await;

    for seq in [before, clean, flagged, released] {
        assert_ne!(ann.message(&group, seq).await["deleted"], true, "{seq}");
    }
    assert_ne!(pinned.message(&other_group, foreign).await["deleted"], true);
    let reports = ann.reports("limit=2").await;
    let in_group = reports.iter().filter(|report| report["conversation_id"] == group);
    let mut reasons: Vec<_> = in_group.map(|report| text(&report["reason"])).collect();
    reasons.sort();
    assert_eq!(reasons, ["links", "links", "manners", "model", "scams"]);
    ann.until_audited(&["rules.set", "rule.flag", "rule.hold", "rule.delete", "report.release"])
        .await;

    // Releasing a message does not exempt later edits from the rules.
    ann.edit(&group, released, "https://evil.example/y").await;
    ann.until_deleted(&group, released).await;
    Box::pin(names_topics_and_statuses_are_checked(&ann)).await;
    Box::pin(names_of_hooks_are_checked(&ann)).await;
}

async fn names_topics_and_statuses_are_checked(ann: &User) {
    let until_clean = async |path: &str| {
        eventually(&format!("a reset in {path}"), || async {
            Some(ann.get(path).await).filter(|it| !it.to_string().contains("a scam"))
        })
        .await
    };
    let created =
        ann.request_ok("POST", "/v1/groups", json!({"name": "a scam", "members": []})).await;
    let id = text(&created["conversation_id"]);
    let group = format!("/v1/groups/{id}");
    assert_eq!(until_clean(&group).await["name"], "[removed]");
    until_clean("/v1/inbox").await;
    ann.request_ok("PATCH", &group, json!({"topic": "a scam"})).await;
    until_clean(&group).await;
    ann.request_ok("PATCH", &group, json!({"name": "a scam again", "topic": "tea"})).await;
    assert_eq!(until_clean(&group).await["topic"], "tea");
    ann.request_ok(
        "PATCH",
        "/v1/users/me",
        json!({"display_name": "a scam", "status_text": "a scam"}),
    )
    .await;
    until_clean("/v1/users/me").await;
    let bot = ann.request_ok("POST", "/v1/bots", json!({"name": "a scam"})).await;
    until_clean(&format!("/v1/users/{}", text(&bot["user_id"]))).await;

    // A decision on a flagged name leaves its successor alone.
    for name in ["darn one", "darn two"] {
        ann.request_ok("PATCH", &group, json!({"name": name})).await;
    }
    for (name, result) in [("darn one", "darn two"), ("darn two", "[removed]")] {
        let report = eventually("a report of the name", || async {
            ann.reports("").await.into_iter().find(|it| it["message"]["body"] == name)
        })
        .await;
        assert_eq!(report["field"], "group_name");
        assert_eq!(ann.resolve(&report, "delete_message").await.status, 200);
        assert_eq!(ann.get(&group).await["name"], result);
    }
}

async fn names_of_hooks_are_checked(ann: &User) {
    let group = ann.group(&[]).await;
    let hook = ann
        .request_ok("POST", &format!("/v1/conversations/{group}/hooks"), json!({"name": "a scam"}))
        .await;
    let path = text(&hook["url"]).replace(&ann.edge, "");
    for (seq, post) in [(1, json!({"body": "hi"})), (2, json!({"body": "hi", "username": "SCAM"}))]
    {
        ann.request_ok("POST", &path, post).await;
        ann.until_deleted(&group, seq).await;
    }
}

fn rules(url: &str) -> Value {
    let rule = |name, action, when| json!({"name": name, "action": action, "when": when});
    let model = json!({"kind": "classifier", "url": url, "threshold": 0.5, "token": TOKEN});
    json!({"rules": [
        rule("manners", "flag", json!({"kind": "words", "words": ["darn"]})),
        rule("scams", "delete", json!({"kind": "words", "words": ["scam"]})),
        rule("links", "hold", json!({"kind": "links", "deny": ["evil.example"]})),
        rule("flood", "delete", json!({"kind": "rate", "messages": 10, "window_s": 3_600})),
        rule("model", "hold", model),
    ]})
}

/// Returns the seq of the released message.
async fn a_held_message_is_released_once(ann: &User, group: &str) -> u64 {
    let held = ann.send(group, LINK).await;
    ann.until_deleted(group, held).await;
    let report = until_reported(ann, group, held).await;
    assert_eq!([&report["state"], &report["verdict"]], ["open", "hold"]);

    // The sender cannot bypass the hold by using the `client_msg_id` of a release.
    let forged = format!("released-{}", text(&report["report_id"]));
    assert_eq!(ann.send_as(group, &forged, LINK).await.body["seq"], held + 1);
    ann.until_deleted(group, held + 1).await;

    let report = until_reported(ann, group, held + 1).await;
    for _ in 0..2 {
        assert_eq!(ann.resolve(&report, "release").await.body["state"], "resolved");
    }
    assert_eq!(ann.message(group, held + 2).await["body"], LINK);
    assert_eq!(ann.message(group, held + 3).await, Value::Null);
    held + 2
}

async fn a_flood_is_cut(ann: &User) {
    let group = ann.group(&[]).await;
    // Send more than twice the limit, because a takeover resets the count.
    for _ in 0..22 {
        ann.send(&group, "hi").await;
    }
    eventually("a verdict on the flood", || async {
        ann.reports("").await.into_iter().find(|report| report["reason"] == "flood")
    })
    .await;
    assert_eq!(ann.message(&group, 10).await["body"], "hi");
}

async fn until_reported(moderator: &User, group: &str, seq: u64) -> Value {
    eventually(&format!("a report of {seq}"), || async {
        let mut reports = moderator.reports("").await.into_iter();
        reports.find(|report| report["conversation_id"] == group && report["seq"] == seq)
    })
    .await
}
