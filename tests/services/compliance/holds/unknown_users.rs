//! Requests that name an id by mistake.

use super::*;

const TYPO: &str = "Maria Okafor";

async fn unknown(caller: &User, path: &str, body: Value) -> Value {
    caller.request_ok("POST", path, body).await["unknown_user_ids"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn holds_takeouts_and_erasures_report_the_ids_without_a_trace() {
    let mesh = Mesh::for_load("one-region");
    let [ann, bob, admin, officer] = people(&mesh);
    bob.request_ok("PATCH", "/v1/users/me", json!({"display_name": TYPO})).await;
    ann.request_ok("POST", "/v1/groups", json!({"name": "g", "members": ["invited"]})).await;

    let hold = json!({"name": "case", "user_ids": ["ann", TYPO, "bob", "invited", TYPO]});
    assert_eq!(unknown(&officer, "/v1/legal-holds", hold).await, json!([TYPO]));
    let checks = [(TYPO, json!([TYPO])), ("bob", json!([]))].map(async |(user, expected)| {
        let body = || json!({"user_id": user});
        assert_eq!(unknown(&admin, "/v1/takeouts", body()).await, expected);
        assert_eq!(unknown(&admin, "/v1/erasures", body()).await, expected);
        admin.until_job(&admin.start_job("erasure", body()).await, "hidden").await;
        assert_eq!(unknown(&admin, "/v1/erasures", body()).await, expected, "a repeated request");
    });
    futures_util::future::join_all(checks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_id_cannot_be_added_or_messaged() {
    let mesh = Mesh::for_load("one-region");
    let [ann, _, admin, _] = people(&mesh);
    let app = User::with_token(ann.edge.clone(), mesh.token("app:"));
    let group = ann.group(&[]).await;
    admin.start_job("erasure", json!({"user_id": "gone"})).await;

    let new = json!({"name": "new", "members": ["bob", "gone"]});
    let external = json!({"name": "new", "members": ["gone"], "external_id": "order"});
    let direct = json!({"kind": "direct", "user_id": "gone"});
    let encrypted = json!({"kind": "direct", "user_id": "gone", "encryption": "mls"});
    let codes = [
        ann.try_change_members(&group, json!({"add": ["gone"]})).await,
        admin.try_change_members(&group, json!({"add": ["gone"]})).await,
        app.try_change_members(&group, json!({"add": ["gone"]})).await,
        ann.code("POST", "/v1/groups", new).await,
        app.code("POST", "/v1/groups", external).await,
        ann.code("POST", "/v1/conversations", direct).await,
        ann.code("POST", "/v1/conversations", encrypted).await,
    ];
    assert_eq!(codes, ["forbidden"; 7]);
    assert_eq!(ann.get(&format!("/v1/groups/{group}")).await["member_count"], 1);
}
