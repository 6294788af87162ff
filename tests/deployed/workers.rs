//! Runs two workers and an export on a deployment whose cores run no services. The workers run
//! moderation, because its effect is visible in the history: it deletes messages that violate a
//! rule.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use hearth_stories::deployment::{Deployment, Node, REGIONS};
use hearth_stories::user::{Retry, User};
use hearth_stories::{eventually, eventually_within};
use serde_json::json;
use wire::ConversationId;

/// A new consumer first has to read everything that earlier tests have written.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(180);

fn tenant_admin(deployment: &Deployment) -> User {
    let token = deployment.token("demo", "ada", &["tenant_admin"]);
    User::with_token(deployment.edges_from(1).remove(0), token).retrying(Retry::RateLimited)
}

/// Creates a group in one of `shards`.
async fn group_in(user: &User, shards: &BTreeSet<String>) -> ConversationId {
    eventually("a group in one of the shards", || async {
        let home = REGIONS[rand::random_range(0..REGIONS.len())];
        let durability = if rand::random() { "region" } else { "multi-region" };
        let group =
            json!({"name": "g", "members": [], "home_region": home, "durability": durability});
        let group = user.request_ok("POST", "/v1/groups", group).await;
        let id: ConversationId = group["conversation_id"].as_str().unwrap().parse().unwrap();
        shards.contains(&id.shard.to_string()).then_some(id)
    })
    .await
}

async fn assert_spam_deleted(user: &User, group: ConversationId, name: &str) {
    let message = json!({"conversation_id": group, "client_msg_id": name, "body": "spam"});
    let seq = user.request_ok("POST", "/v1/messages", message).await["seq"].as_u64().unwrap();
    let path = format!("/v1/conversations/{group}/messages?after={}", seq - 1);
    eventually_within(CATCH_UP_TIMEOUT, name, || async {
        (user.get(&path).await["messages"][0]["deleted"] == true).then_some(())
    })
    .await;
}

async fn leases(worker: &Node) -> BTreeSet<String> {
    let status = worker.status().await.unwrap_or_default();
    serde_json::from_value(status["leases"]["moderation"].clone()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn two_workers_share_the_shards_and_one_takes_over_when_the_other_is_killed() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let workers = deployment.workers(2, "[moderation]\n");
    let [first, second] = &workers.nodes;
    let shares = eventually("half of the shards at each worker", || async {
        let shares = [leases(first).await, leases(second).await];
        let is_even = shares.iter().all(|share| share.len() == 6);
        (is_even && shares[0].is_disjoint(&shares[1])).then_some(shares)
    })
    .await;
    let all = &shares[0] | &shares[1];
    assert!(
        all.iter().all(|shard| shard.starts_with("z1-")),
        "no shard of zone eu may be leased: {all:?}"
    );

    let ada = tenant_admin(&deployment);
    let rule =
        json!({"name": "r", "action": "delete", "when": {"kind": "words", "words": ["spam"]}});
    ada.request_ok("PUT", "/v1/moderation/rules", json!({"rules": [rule]})).await;
    let mut groups = Vec::new();
    for share in &shares {
        let group = group_in(&ada, share).await;
        assert_spam_deleted(&ada, group, "both-live").await;
        groups.push(group);
    }
    first.kill();
    assert_spam_deleted(&ada, groups[0], "one-is-dead").await;
    eventually("the surviving worker to lease all shards", || async {
        (leases(second).await == all).then_some(())
    })
    .await;
    second.stop();

    let export = |zone| {
        let mut command = tokio::process::Command::from(deployment.command(2));
        command.args(["export", "file", "chats", "--cursor", "chats.cursor", "--zone", zone]);
        command.arg("--config").arg(second.config()).kill_on_drop(true);
        command
    };
    let refused = export("eu").output().await.unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("outside zone eu"), "{refused:?}");
    let _exporter = export("global").spawn().unwrap();
    eventually_within(CATCH_UP_TIMEOUT, "the first deletions in the export", || async {
        let chats = fs::read_to_string(deployment.dir().join("chats")).ok()?;
        groups.iter().all(|group| chats.contains(&format!("{group}:3:"))).then_some(())
    })
    .await;
}
