//! Retention, legal holds and takeouts in a deployment on Cassandra.

use hearth_stories::deployment::{self, Deployment, Node};

use super::*;
use crate::compliance::deployed::sign_in;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn on_cassandra_a_hold_keeps_what_retention_removes_from_history_and_takeouts() {
    let keys = "[[tenant]]\nretention_grace_s = 0\nsweep_s = 2\n";
    let world = deployment::world().replacen("[[tenant]]\n", keys, 1);
    let deployment = Deployment::with_world(&world, "[media]\n[compliance]\n");
    deployment.until_healthy().await;
    let ann = sign_in(&deployment, "ann", "desk", &[]);
    let officer =
        sign_in(&deployment, "olga", "desk", &["tenant_admin", "compliance"].map(Into::into));
    let (group, direct) = (ann.group(&["bob"]).await, ann.direct("bob").await);
    ann.post(&group, "before", &[&ann.upload(b"a file").await]).await;
    ann.send(&direct, "kept").await;
    let hold = officer.start_job("legal_hold", json!({"name": "case", "user_ids": ["ann"]})).await;
    officer.until_job(&hold, "active").await;
    ann.send(&group, "after").await;

    let policy = json!({"keep_s": null, "kinds": {"group": 1}});
    officer.request_ok("PUT", "/v1/retention", policy).await;
    eventually("the messages to expire", || async {
        (ann.get(&format!("/v1/groups/{group}")).await["first_seq"] == 3).then_some(())
    })
    .await;
    deployment.nodes.iter().for_each(Node::kill);
    deployment.repair().await;

    let copy = copy_of(&officer, &hold).await;
    assert_eq!(copy.texts(&group), ["before", "after"]);
    assert_eq!(copy.files(), ["a file"]);
    let own = download(&ann, &ann.start_job("takeout", json!({})).await).await;
    assert_eq!((own.texts(&group), own.texts(&direct)), (vec![], vec!["kept".to_owned()]));
}
