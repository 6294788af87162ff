//! Tests of how long the evidence of a report is kept.

use hearth_stories::eventually;
use hearth_stories::mesh::{Mesh, small_world};
use serde_json::{Value, json};

use super::{User, text};

const EARLIER: &str = "zq-earlier-4d1e";
const REPORTED: &str = "zq-reported-90b7";

#[tokio::test(flavor = "multi_thread")]
async fn evidence_ends_with_a_dismissal_or_with_retention_unless_a_hold_covers_it() {
    let prompt = "[[tenant]]\nretention_grace_s = 0\nsweep_s = 1\n";
    let mesh = Mesh::in_world(&small_world().replace("[[tenant]]\n", prompt));
    let ann = User::with_roles(&mesh, "demo-eu", "ann", &["tenant_admin", "compliance"]);
    Box::pin(a_dismissal_leaves_no_copy(&mesh, &ann)).await;
    Box::pin(retention_spares_what_a_hold_covers(&ann)).await;
}

async fn a_dismissal_leaves_no_copy(mesh: &Mesh, ann: &User) {
    let group = ann.group(&[]).await;
    ann.send(&group, EARLIER).await;
    let seq = ann.send(&group, REPORTED).await;
    let report = ann.report(&group, seq).await.body;
    assert_eq!(find(ann, &report).await["context"][0]["body"], EARLIER);
    let dismissed = ann.resolve(&report, "dismiss").await.body;
    assert_eq!(dismissed["state"], "resolved");
    assert_eq!(["message", "context", "note"].map(|field| dismissed.get(field)), [None; 3]);
    assert_eq!(ann.report(&group, seq).await.body, report, "a repetition copies nothing again");

    for seq in 1..=seq {
        let path = format!("/v1/conversations/{group}/messages/{seq}");
        ann.request_ok("DELETE", &path, Value::Null).await;
    }
    mesh.purge("eu");
    for copied in [EARLIER, REPORTED] {
        assert_eq!(mesh.regions_containing(copied), [""; 0], "{copied}");
    }
}

async fn retention_spares_what_a_hold_covers(ann: &User) {
    let [open, decided, held, unlimited] = [
        report_file(ann).await,
        report_file(ann).await,
        report_file(ann).await,
        report_file(ann).await,
    ];
    assert_eq!(ann.resolve(&decided, "delete_message").await.body["message"]["body"], "look");
    let hold = json!({"name": "case", "conversation_ids": [held["conversation_id"]]});
    let hold = ann.start_job("legal_hold", hold).await;
    ann.until_job(&hold, "active").await;
    let policy = json!({"keep_s": 1, "conversations": {text(&unlimited["conversation_id"]): null}});
    ann.request_ok("PUT", "/v1/retention", policy).await;

    until_expired(ann, &open).await;
    until_expired(ann, &decided).await;
    // Its expiry shows that a sweep has passed the older reports.
    until_expired(ann, &report_file(ann).await).await;
    for kept in [&held, &unlimited] {
        assert_eq!(find(ann, kept).await["message"]["body"], "look");
        assert_eq!(ann.download(&text(&kept["file"])).await.body(), "file");
    }
    ann.request_ok("DELETE", &hold, Value::Null).await;
    until_expired(ann, &held).await;
}

/// Reports a message with a file in a new group, and returns the report.
async fn report_file(ann: &User) -> Value {
    let (group, file) = (ann.group(&[]).await, ann.upload(b"file").await);
    let message = json!({
        "conversation_id": group, "client_msg_id": "m", "body": "look",
        "attachments": [{"media_id": file}],
    });
    ann.request_ok("POST", "/v1/messages", message).await;
    let mut report = find(ann, &ann.report(&group, 1).await.body).await;
    report["file"] = file.into();
    report
}

async fn find(moderator: &User, report: &Value) -> Value {
    let mut all = moderator.reports("").await.into_iter();
    all.find(|it| it["report_id"] == report["report_id"]).unwrap()
}

async fn until_expired(moderator: &User, report: &Value) {
    eventually("the evidence to expire", || async {
        let is_removed = moderator.metadata(&text(&report["file"])).await.status == 404;
        (is_removed && find(moderator, report).await.get("message").is_none()).then_some(())
    })
    .await;
}
