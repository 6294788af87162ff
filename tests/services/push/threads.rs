//! Tests of notifications for replies in threads.

use hearth_stories::mesh::Mesh;
use hearth_stories::push::Receivers;
use hearth_stories::user::User;
use serde_json::{Value, json};

use super::user::{android, has_seq, sign_in, with_device};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: push"]
async fn a_reply_notifies_the_followers_who_have_not_read_its_thread() {
    let Some(receivers) = Receivers::start(&[]) else { return };
    let mesh = Mesh::with_services(&format!("[push]\ngrace_ms = 3000\n{}", receivers.services("")));
    let ann = sign_in(&mesh, "ann");
    let names = ["follower", "reader", "former", "quiet", "bystander"];
    let group = ann.group(&names).await;
    let path = format!("/v1/conversations/{group}");
    let (follow, receipts) = (format!("{path}/threads/1/follow"), format!("{path}/receipts"));
    let read = async |user: &User, thread: Option<u64>| {
        let receipt = json!({"kind": "read", "seq": 2, "thread": thread});
        user.request_ok("POST", &receipts, receipt).await;
    };
    ann.send(&group, "root").await;
    let mut users = Vec::new();
    for name in names {
        let user = with_device(&mesh, name, receivers.browser(name)).await;
        if name != "bystander" {
            user.request_ok("PUT", &follow, Value::Null).await;
        }
        users.push(user);
    }
    let [follower, reader, former, quiet, _] = &users[..] else { unreachable!() };
    follower.register("tablet", android("tablet")).await;
    former.request_ok("DELETE", &follow, Value::Null).await;
    quiet.request_ok("PATCH", "/v1/users/me", json!({"settings": {"notify": "mentions"}})).await;

    ann.send_fields(&group, json!({"body": "reply", "thread": 1})).await;
    tokio::join!(read(follower, None), read(reader, Some(1)));
    let push = receivers.wait_for("follower", has_seq(2)).await;
    assert_eq!(json!([push["payload"]["thread"], push["payload"]["badge"]]), json!([1, 1]));
    receivers.wait_for("quiet", has_seq(2)).await;
    read(follower, Some(1)).await;
    let is_cleared = |push: &Value| {
        let data = &push["payload"]["data"];
        data["type"] == "clear" && data["thread"] == "1" && data["badge"] == "0"
    };
    receivers.wait_for("tablet", is_cleared).await;

    ann.mention(&group, "@all", &["all:"]).await;
    for (name, badge) in [("reader", 2), ("former", 2), ("quiet", 2), ("bystander", 2)] {
        assert_eq!(receivers.wait_for(name, has_seq(3)).await["payload"]["badge"], badge, "{name}");
        assert_eq!(receivers.sent_to(name).iter().any(has_seq(2)), name == "quiet", "{name}");
    }

    // A mention in a reply counts once, and the default level does not silence a direct message.
    ann.send_fields(&group, json!({"body": "@quiet", "thread": 1, "mentions": ["quiet"]})).await;
    assert_eq!(receivers.wait_for("quiet", has_seq(4)).await["payload"]["badge"], 3);
    ann.send(&ann.direct("quiet").await, "psst").await;
    receivers.wait_for("quiet", |push| push["payload"]["body"] == "psst").await;
}
