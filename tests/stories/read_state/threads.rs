//! Cases of followed threads, mentions and the default notification level.

use std::sync::Arc;

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use serde_json::{Value, json};

use super::{Member, members};
use crate::text;

impl Member {
    /// Waits for `[seq, last_seq, unread, mentions]` of each followed thread.
    async fn expect_threads(&self, expected: &[[u64; 4]]) {
        eventually(&format!("{} follows {expected:?}", self.name), || async {
            let threads = self.user.list("/v1/threads?limit=1", "threads").await;
            let fields = ["seq", "last_seq", "unread", "mentions"];
            let counts = threads.iter().map(|it| fields.map(|field| it[field].as_u64().unwrap()));
            counts.eq(expected.iter().copied()).then_some(())
        })
        .await;
    }

    async fn expect_following(&self, root: u64, expected: bool) {
        eventually(&format!("{} follows {root}: {expected}", self.name), || async {
            let state = self.call("GET", &format!("threads/{root}"), Value::Null).await;
            (state.body["following"] == expected).then_some(())
        })
        .await;
    }

    async fn expect_mentions(&self, expected: &[u64]) {
        eventually(&format!("{} is mentioned in {expected:?}", self.name), || async {
            let mentions = self.user.list("/v1/mentions?limit=2", "mentions").await;
            let seqs = mentions.iter().map(|it| it["seq"].as_u64().unwrap());
            seqs.eq(expected.iter().copied()).then_some(())
        })
        .await;
    }
}

pub(super) async fn participants_follow_and_an_unfollow_lasts_until_a_mention(mesh: &Mesh) {
    let [ann, bob, cat] = members(mesh, ["ann-t1", "bob-t1", "cat-t1"]).await;
    ann.say(json!({})).await;
    ann.say(json!({})).await;
    bob.say(json!({"thread": 2})).await;
    bob.say(json!({"thread": 1})).await;
    ann.expect_threads(&[[1, 4, 1, 0], [2, 3, 1, 0]]).await;
    bob.expect_threads(&[[1, 4, 0, 0], [2, 3, 0, 0]]).await;
    cat.expect_threads(&[]).await;
    let all = cat.user.list(&cat.path("threads?limit=1"), "threads").await;
    assert_eq!(json!(all), json!([{"seq": 2, "last_seq": 3}, {"seq": 1, "last_seq": 4}]));

    ann.ok("DELETE", "threads/2/follow", Value::Null).await;
    cat.ok("PUT", "threads/2/follow", Value::Null).await;
    assert_eq!(cat.get("threads/2").await, json!({"seq": 2, "following": true, "read_seq": 3}));
    let mut socket = cat.user.connect().await;
    bob.say(json!({"thread": 2})).await;
    assert_eq!(socket.next_of("thread.updated").await["payload"]["seq"], 2);
    cat.expect_threads(&[[2, 5, 1, 0]]).await;
    ann.expect_threads(&[[1, 4, 1, 0]]).await;
    bob.say(json!({"thread": 2, "mentions": ["ann-t1"]})).await;
    ann.expect_threads(&[[2, 6, 3, 1], [1, 4, 1, 0]]).await;
    for (root, code) in [(0, "not_found"), (3, "bad_request"), (99, "not_found")] {
        assert_eq!(
            cat.call("PUT", &format!("threads/{root}/follow"), Value::Null).await.code(),
            code
        );
    }

    let direct = Member { id: ann.user.direct("cat-t1").await, ..ann.clone() };
    direct.say(json!({})).await;
    direct.say(json!({"thread": 1})).await;
    cat.expect_threads(&[[1, 2, 1, 0], [2, 6, 2, 0]]).await;
}

pub(super) async fn the_state_reports_who_follows_before_the_first_reply(mesh: &Mesh) {
    let [ann, bob, cat] = members(mesh, ["ann-t6", "bob-t6", "cat-t6"]).await;
    ann.say(json!({"mentions": ["bob-t6", "all:"]})).await;
    ann.expect_following(1, true).await;
    bob.expect_following(1, true).await;
    cat.expect_following(1, false).await;
    let edit = json!({"client_msg_id": "e1", "body": "new", "mentions": ["bob-t6", "cat-t6"]});
    ann.ok("PATCH", "messages/1", edit).await;
    cat.expect_following(1, true).await;

    // A receipt stores a state that has no choice.
    bob.ok("POST", "receipts", json!({"kind": "read", "seq": 1, "thread": 1})).await;
    let read = json!({"seq": 1, "following": true, "read_seq": 1});
    let is_read = || async { (bob.get("threads/1").await == read).then_some(()) };
    eventually("bob has read the root and follows it", is_read).await;
    bob.ok("DELETE", "threads/1/follow", Value::Null).await;
    bob.expect_following(1, false).await;

    let direct = Member { id: ann.user.direct("bob-t6").await, ..ann.clone() };
    direct.say(json!({})).await;
    Member { id: direct.id, ..bob.clone() }.expect_following(1, true).await;

    bob.say(json!({})).await;
    bob.expect_following(2, true).await;
    let group = format!("/v1/groups/{}", ann.id);
    bob.ok("POST", &format!("{group}/leave"), Value::Null).await;
    ann.ok("POST", &format!("{group}/members"), json!({"add": ["bob-t6"]})).await;
    bob.expect_following(2, false).await;
    cat.ok("PUT", "/v1/blocks/ann-t6", Value::Null).await;
    cat.expect_following(1, false).await;
}

pub(super) async fn a_mention_in_a_thread_counts_until_the_thread_is_read(mesh: &Mesh) {
    let [ann, bob] = members(mesh, ["ann-t2", "bob-t2"]).await;
    ann.say(json!({})).await;
    ann.say(json!({"thread": 1, "mentions": ["bob-t2"]})).await;
    ann.say(json!({"thread": 1, "mentions": ["all:"]})).await;
    bob.expect_threads(&[[1, 3, 2, 2]]).await;
    bob.expect_counts([3, 0, 3, 2]).await;
    let (mut phone, mut desk) = (bob.user.connect().await, bob.user.connect().await);
    let mut receipt = json!({"kind": "read", "seq": 2, "thread": 1});
    let frame = json!({"type": "receipt.send", "conversation_id": bob.id, "payload": receipt});
    phone.send(frame).await.unwrap();
    receipt["user_id"] = json!("bob-t2");
    assert_eq!(desk.next_of("receipt").await["payload"], receipt);
    bob.expect_counts([3, 0, 3, 1]).await;
    bob.read(&mut phone, 3).await;
    bob.expect_totals([0, 1, 1]).await;

    let (edges, token) = (vec![bob.user.edge.clone()], client::fixed_token(bob.user.token.clone()));
    let options = client::Options::new(Arc::new(net::OsNet), client::fixed(edges), token);
    let (sdk, id) = (client::Http::new(&options), bob.id.parse().unwrap());
    sdk.read_thread(id, 1, 99).await.unwrap();
    assert_eq!(sdk.followed_threads(None).await.unwrap().threads[0].unread, 0);
    assert_eq!(sdk.mentions(None).await.unwrap().mentions[1].thread, Some(1));
    ann.say(json!({"thread": 1, "mentions": ["bob-t2"]})).await;
    bob.expect_totals([1, 1, 1]).await;
    sdk.follow_thread(id, 1, false).await.unwrap();
    assert!(!sdk.thread_state(id, 1).await.unwrap().following);
    bob.expect_totals([1, 0, 1]).await;
}

pub(super) async fn the_lists_reflect_edits_deletions_blocks_and_departures(mesh: &Mesh) {
    let [ann, bob, eve] = members(mesh, ["ann-t3", "bob-t3", "eve-t3"]).await;
    ann.say(json!({"mentions": ["bob-t3"]})).await;
    eve.say(json!({"thread": 1, "mentions": ["bob-t3"]})).await;
    ann.say(json!({"thread": 1})).await;
    ann.say(json!({"thread": 1, "mentions": ["bob-t3"]})).await;
    bob.expect_mentions(&[4, 2, 1]).await;
    for (seq, mentions) in [(1, json!([])), (3, json!(["bob-t3"]))] {
        let edit = json!({"client_msg_id": format!("e{seq}"), "body": "new", "mentions": mentions});
        ann.ok("PATCH", &format!("messages/{seq}"), edit).await;
    }
    ann.delete(4).await;
    bob.ok("PUT", "/v1/blocks/eve-t3", Value::Null).await;
    bob.expect_mentions(&[3]).await;
    bob.expect_threads(&[[1, 3, 1, 1]]).await;

    let group = format!("/v1/groups/{}", ann.id);
    ann.ok("PATCH", &group, json!({"history_visibility": "joined"})).await;
    bob.ok("POST", &format!("{group}/leave"), Value::Null).await;
    bob.expect_mentions(&[]).await;
    assert_eq!(bob.call("PUT", "threads/1/follow", Value::Null).await.code(), "not_a_member");
    ann.ok("POST", &format!("{group}/members"), json!({"add": ["bob-t3"]})).await;
    assert_eq!(bob.get("threads").await["threads"], json!([]));
    assert_eq!(bob.call("PUT", "threads/1/follow", Value::Null).await.code(), "not_found");
    eve.say(json!({"thread": 1, "mentions": ["bob-t3"]})).await;
    ann.say(json!({"thread": 1})).await;
    ann.say(json!({"mentions": ["all:"]})).await;
    bob.expect_mentions(&[7]).await;
    bob.expect_threads(&[]).await;
    ann.say(json!({"thread": 1, "mentions": ["bob-t3"]})).await;
    bob.expect_threads(&[[1, 8, 2, 1]]).await;
}

pub(super) async fn a_mention_during_a_block_is_listed_once_it_counts(mesh: &Mesh) {
    let [ann, bob, eve] = members(mesh, ["ann-t9", "bob-t9", "eve-t9"]).await;
    bob.ok("PUT", "/v1/blocks/eve-t9", Value::Null).await;
    eve.say(json!({"mentions": ["bob-t9"]})).await;
    eve.say(json!({"thread": 1, "mentions": ["bob-t9"]})).await;
    ann.say(json!({"mentions": ["bob-t9"]})).await;
    bob.expect_mentions(&[3]).await;
    bob.ok("DELETE", "/v1/blocks/eve-t9", Value::Null).await;
    bob.expect_mentions(&[3, 2, 1]).await;
    assert_eq!(bob.get("/v1/unread").await["mentions"], 3);
    bob.expect_threads(&[]).await;
}

pub(super) async fn a_channel_has_followed_threads_and_mentions(mesh: &Mesh) {
    let [mut ann, mut bob] = members(mesh, ["ann-t4", "bob-t4"]).await;
    let channel = json!({"name": "news", "kind": "channel", "members": ["bob-t4"]});
    ann.id = text(&ann.ok("POST", "/v1/groups", channel).await["conversation_id"]);
    bob.id.clone_from(&ann.id);
    ann.say(json!({"mentions": ["all:"]})).await;
    ann.say(json!({})).await;
    for root in [1, 2] {
        bob.ok("PUT", &format!("threads/{root}/follow"), Value::Null).await;
    }
    ann.say(json!({"thread": 1})).await;
    bob.expect_threads(&[[1, 3, 1, 0], [2, 2, 0, 0]]).await;
    bob.expect_mentions(&[1]).await;
}

pub(super) async fn the_default_level_applies_until_a_conversation_has_its_own(mesh: &Mesh) {
    let [ann, bob] = members(mesh, ["ann-t5", "bob-t5"]).await;
    ann.say(json!({})).await;
    bob.ok("PATCH", "settings", json!({"pinned": true})).await;
    bob.expect_totals([1, 0, 1]).await;
    bob.ok("PATCH", "/v1/users/me", json!({"settings": {"notify": "none"}})).await;
    bob.expect_totals([0, 0, 0]).await;
    assert_eq!(bob.ok("PATCH", "settings", json!({"notify": "all"})).await["own_notify"], true);
    bob.expect_totals([1, 0, 1]).await;
    assert_eq!(bob.ok("PATCH", "settings", json!({"own_notify": false})).await["notify"], "none");
}
