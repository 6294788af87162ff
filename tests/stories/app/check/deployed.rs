//! The send check with an edge and a core in separate processes, which reload their world.

use hearth_stories::app::{issuer, token};
use hearth_stories::check::{Checker, SECRET};
use hearth_stories::deployment::{Deployment, Node};
use hearth_stories::http;
use hearth_stories::mesh::load_world;
use hearth_stories::user::{Retry, User};
use serde_json::json;

use super::{is_signed, pipeline};

/// Reloads a node with these settings of the tenant, and returns the status.
async fn reload(deployment: &Deployment, node: &Node, settings: &str) -> u16 {
    let tenant = format!("[[tenant]]\n{settings}check_timeout_ms = 30000\n");
    let world = load_world("one-region").replacen("[[tenant]]\n", &tenant, 1);
    deployment.set_world(&(world + &issuer("demo")));
    let token = std::fs::read_to_string(deployment.dir().join("admin.token")).unwrap();
    http::request("POST", &node.admin(), "/reload", Some(&token), "").await.unwrap().status
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn reloads_add_change_and_remove_the_check_of_deployed_nodes() {
    let (first, second) = (Checker::start().await, Checker::start().await);
    let deployment = Deployment::in_one_region("");
    deployment.until_healthy().await;
    let [core, edge] = &deployment.nodes[..] else { panic!("expected a core and an edge") };
    assert_eq!(reload(&deployment, edge, "").await, 200);
    let [app, ann] = ["app:", "ann"].map(|it| User::with_token(edge.url(), token("demo", it)));
    let group =
        app.create_group(json!({"name": "o", "members": ["ann"], "external_id": "o"})).await;
    ann.until_joined(&group).await;
    let mut socket = ann.connect().await;
    assert_eq!(ann.send(&group, "refuse").await, 1);
    let ann = ann.retrying(Retry::Never);

    // An edge needs no secret, and fails closed while it is ahead of the core.
    let without_secret = format!("check_url = '{}'\ncheck_secret_file = 'missing'\n", second.url);
    assert_eq!(reload(&deployment, edge, &without_secret).await, 200);
    assert_eq!(ann.try_send(&group).await, "check_unavailable");
    assert_eq!(reload(&deployment, core, &first.settings()).await, 200);
    // A rejected reload keeps the previous check.
    assert_eq!(reload(&deployment, core, &without_secret).await, 409);
    let results = pipeline(&mut socket, &group, &["slow", "refuse", "a"]).await;
    assert_eq!(results, json!([2, "message_refused", 3]));

    assert_eq!(reload(&deployment, core, &second.settings()).await, 200);
    assert_eq!(ann.send_as(&group, "m", "refuse").await.code(), "message_refused");

    for node in [edge, core] {
        assert_eq!(reload(&deployment, node, "").await, 200);
        assert_eq!(ann.try_send(&group).await, "ok");
    }
    assert_eq!(pipeline(&mut socket, &group, &["refuse"]).await[0], 6);
    let seen = [first.seen(&group), second.seen(&group)];
    assert_eq!(seen.each_ref().map(Vec::len), [3, 1]);
    assert!(seen.iter().flatten().all(|it| is_signed(it, SECRET) && it.json["external_id"] == "o"));
}
