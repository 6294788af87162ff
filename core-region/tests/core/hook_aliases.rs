//! Tests of the aliases that the stored messages of webhooks from release 0.2.0 receive.

use conversation::projection::{Kind, PreviewRow};
use conversation::scrub::RowQuery;
use serde_json::json;
use service::audit;
use service::hook_aliases::{self, HOOKS_TABLE};
use wire::UserId;
use wire::command::{Answer, Draft, MeshCommand};

use super::edge::{actor, newest, user};
use super::harness::{Harness, ONE, node};
use super::tables::services;

#[tokio::test(start_paused = true)]
async fn a_block_covers_the_stored_posts_of_a_current_and_of_a_deleted_webhook() {
    let mut harness = Harness::start(ONE).await;
    let (context, edge) = (services(&mut harness), harness.edge(&node("r1/edge/1")));
    let (ann, id) = (actor("demo", "ann"), edge.group_in(harness.shard(1, 0)));
    edge.create(&ann, id, &["bob"]).await;
    let (tenant, [current, deleted]) = (&ann.tenant, ["0123456789abcdef", "fedcba9876543210"]);
    let hooks = json!([{"id": current, "created_by": "bob"}]);
    context.table(tenant, HOOKS_TABLE).put(&id.to_string(), &hooks).await.unwrap();
    let detail = json!({"conversation_id": id, "hook_id": deleted});
    audit::record(&context, &ann, "hook.create", detail).await.unwrap();
    edge.send(&ann, id, "own", "x").await;
    for hook in [current, deleted] {
        let post = MeshCommand::Post(Draft::text("m".parse().unwrap(), "x"));
        context.command(id, actor("demo", &format!("hook:{hook}")), post).await.unwrap();
    }
    let hidden_by = async |blocked: &str| {
        let Ok(Answer::History { messages, .. }) = edge.query(&ann, id, newest(9)).await else {
            panic!("the history is readable")
        };
        let messages = messages.iter().filter_map(|change| change.event.message());
        let hidden = messages.filter(|it| it.blocked_as().acts_for_any(&[user(blocked)]));
        hidden.map(|it| it.seq).collect::<Vec<_>>()
    };
    assert_eq!(hidden_by("ann").await, [1]);

    let shard = context.world.table_id(tenant, HOOKS_TABLE).unwrap().shard;
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    hook_aliases::backfill(&context, tenant, shard).await.unwrap();
    assert_eq!([hidden_by("ann").await, hidden_by("bob").await], [vec![1, 3], vec![2]]);
    let previews = context.store.raw_rows(&RowQuery::State(id, Kind::Preview)).await.unwrap();
    let alias = hook_aliases::alias(deleted, &ann.user);
    assert_eq!(previews[0].read::<PreviewRow>().map(|it| it.message.sender), alias);
    let aliases = hook_aliases::table(&context, tenant);
    assert_eq!(aliases.get::<UserId>(&format!("hook:{deleted}")).await.unwrap(), alias);
}
