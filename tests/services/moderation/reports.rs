//! Tests of user reports, in the tenant that is pinned to a zone.

use futures_util::stream::{self, StreamExt as _};
use hearth_stories::files::dir_contains;
use hearth_stories::mesh::Mesh;
use serde_json::{Value, json};

use super::{AUDIT, REPORTS, RULES, User, text};

const THREAT: &str = "a-threat-7c3f9a";
const REASON: &str = "Sperrgrund-51d2e8";
/// Enough messages of the maximum size to overflow a 16 MiB table.
const REPORTS_PER_DAY: usize = 170;

#[tokio::test(flavor = "multi_thread")]
async fn a_report_keeps_its_evidence_and_only_the_tenants_moderators_can_read_it() {
    let mut mesh = Mesh::with_services(&format!("moderation.reports_per_day = {REPORTS_PER_DAY}"));
    let [ann, mal, eve] =
        ["ann", "mal", "eve"].map(|name| User::with_roles(&mesh, "demo-eu", name, &[]));
    let moderator = User::with_roles(&mesh, "demo-eu", "mod", &["moderator"]);
    let admin = User::with_roles(&mesh, "demo-eu", "ada", &["tenant_admin"]);
    let foreign = User::with_roles(&mesh, "demo", "ann", &["tenant_admin"]);
    let group = ann.group(&["mal"]).await;
    for n in 1..=6 {
        ann.send(&group, &n.to_string()).await;
    }
    let seq = mal.send(&group, THREAT).await;

    let filed = ann.report(&group, seq).await;
    assert_eq!(filed.status, 201, "{}", filed.body);
    assert_eq!(ann.report(&group, seq).await.body, filed.body);
    mal.edit(&group, seq, "nothing happened").await;
    let [report] = &moderator.reports("state=open").await[..] else {
        panic!("expected exactly one report")
    };
    assert_eq!([&report["message"]["body"], &report["reporter"]], [THREAT, "ann"]);
    let context = report["context"].as_array().unwrap().iter().map(|it| text(&it["body"]));
    assert_eq!(context.collect::<String>(), "23456");

    assert_eq!(eve.report(&group, seq).await.code(), "not_a_member");
    assert_eq!(foreign.report(&group, seq).await.code(), "not_found");
    assert_eq!(foreign.resolve(report, "delete_message").await.code(), "not_found");
    assert!(foreign.reports("").await.is_empty());
    roles_are_checked(&ann, &moderator, report).await;
    invalid_input_is_rejected(&ann, &moderator, &group).await;

    assert_eq!(moderator.resolve(report, "release").await.code(), "conflict");
    for _ in 0..2 {
        let resolved = moderator.resolve(report, "delete_message").await.body;
        assert_eq!([&resolved["state"], &resolved["message"]["body"]], ["resolved", THREAT]);
        assert_eq!(resolved["actions"].as_array().unwrap().len(), 1);
    }
    assert_eq!(ann.until_deleted(&group, seq).await["deleted_by"], "mod");
    assert!(moderator.reports("state=open").await.is_empty());
    let evidence = format!("{REPORTS}/{}/evidence", text(&report["report_id"]));
    admin.request_ok("DELETE", &evidence, Value::Null).await;
    assert_eq!(moderator.reports("").await[0].get("message"), None);
    let actions = ["report.create", "report.delete_message", "report.erase_evidence"];
    assert!(!json!(moderator.until_audited(&actions).await).to_string().contains(THREAT));

    the_largest_messages_fill_no_table(&eve, &moderator).await;

    moderator.request_ok("PUT", "/v1/moderation/suspensions/mal", json!({"reason": REASON})).await;
    mesh.stop();
    for region in mesh.regions() {
        let dir = mesh.dir().join(&region);
        assert_eq!(dir_contains(&dir, REASON.as_bytes()), region == "eu-west", "{region}");
        assert!(region == "eu-west" || !dir_contains(&dir, THREAT.as_bytes()), "{region}");
    }
}

async fn roles_are_checked(user: &User, moderator: &User, report: &Value) {
    let report = format!("{REPORTS}/{}", text(&report["report_id"]));
    for (caller, method, path) in [
        (user, "GET", REPORTS),
        (user, "POST", &report),
        (user, "GET", AUDIT),
        (user, "GET", "/v1/moderation/suspensions"),
        (user, "PUT", "/v1/moderation/suspensions/mal"),
        (user, "DELETE", "/v1/moderation/suspensions/mal"),
        (moderator, "DELETE", "/v1/moderation/suspensions/mod"),
        (moderator, "DELETE", &format!("{report}/evidence")),
        (moderator, "GET", RULES),
        (moderator, "PUT", RULES),
    ] {
        assert_eq!(
            caller.request(method, path, Value::Null).await.code(),
            "forbidden",
            "{method} {path}"
        );
    }
}

async fn invalid_input_is_rejected(user: &User, moderator: &User, group: &str) {
    for (field, value, code) in [
        ("seq", json!(0), "not_found"),
        ("seq", json!(u64::MAX), "not_found"),
        ("seq", json!("1"), "bad_request"),
        ("reason", json!(""), "bad_request"),
        ("note", json!("x".repeat(3_000)), "too_large"),
        ("conversation_id", json!("cnv_"), "not_found"),
        ("reporter", json!("eve"), "bad_request"),
    ] {
        let mut report = json!({"conversation_id": group, "seq": 1, "reason": "spam"});
        report[field] = value;
        assert_eq!(user.request("POST", "/v1/reports", report).await.code(), code, "{field}");
    }
    for query in ["limit=0", "state=odd", "cursor=x"] {
        let response = moderator.request("GET", &format!("{REPORTS}?{query}"), Value::Null).await;
        assert_eq!(response.code(), "bad_request", "{query}");
    }
    let forged = format!("cursor={}-{}", u32::MAX, "0".repeat(32));
    assert_eq!(moderator.reports(&forged).await.len(), 1);
}

async fn the_largest_messages_fill_no_table(user: &User, moderator: &User) {
    let (group, body) = (user.group(&[]).await, "\u{1}".repeat(16_384));
    let report = |_| async {
        let filed = user.report(&group, user.send(&group, &body).await).await;
        assert_eq!(filed.status, 201, "{}", filed.body);
    };
    stream::iter(0..REPORTS_PER_DAY).for_each_concurrent(4, report).await;
    let seq = user.send(&group, "one more").await;
    assert_eq!(user.report(&group, seq).await.code(), "rate_limited");
    let open = moderator.reports("state=open").await;
    assert_eq!(open.len(), REPORTS_PER_DAY);
    assert!(open.iter().all(|report| report["message"]["body"] == body));
    assert!(open.iter().rev().is_sorted_by_key(|report| report["ts_ms"].as_u64()));
}
