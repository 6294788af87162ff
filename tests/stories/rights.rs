//! Tests of blocks in groups, bans and mutes, invite links and reactions.

mod bans;
mod invites;
mod reactions;

use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, join_all};
use hearth_stories::mesh::Mesh;
use serde_json::{Value, json};

use crate::text;
use crate::user::User;

/// Returns users who are spread over the mesh's regions.
fn users<const N: usize>(mesh: &Mesh, names: [&str; N]) -> [User; N] {
    let mut regions = mesh.regions().into_iter().cycle();
    names.map(|name| User { edge: mesh.edge(&regions.next().unwrap()), token: mesh.token(name) })
}

impl User {
    /// Returns the error code of a request, or `ok`.
    async fn code(&self, method: &str, path: &str, body: Value) -> String {
        let response = self.request(method, path, body).await;
        if response.status < 300 { "ok".to_owned() } else { response.code().to_owned() }
    }

    async fn create(&self, kind: &str, members: &[&str]) -> String {
        let request = json!({"name": "tea", "kind": kind, "members": members});
        text(&self.ok("POST", "/v1/groups", request).await["conversation_id"])
    }

    async fn members(&self, group: &str, change: Value) -> String {
        self.code("POST", &format!("/v1/groups/{group}/members"), change).await
    }

    async fn send(&self, group: &str) -> String {
        let id = rand::random::<u64>().to_string();
        let message = json!({"conversation_id": group, "client_msg_id": id, "body": "hi"});
        self.code("POST", "/v1/messages", message).await
    }

    /// Creates an invite link and returns its path.
    async fn invite(&self, group: &str) -> String {
        let invite = self.ok("POST", &format!("/v1/groups/{group}/invites"), Value::Null).await;
        format!("/v1/invites/{}", text(&invite["code"]))
    }

    async fn join(&self, link: &str) -> String {
        self.code("POST", link, Value::Null).await
    }
}

/// Runs all cases concurrently, and reports every one that fails.
async fn run_all(cases: Vec<LocalBoxFuture<'_, ()>>) {
    let results =
        join_all(cases.into_iter().map(|it| std::panic::AssertUnwindSafe(it).catch_unwind())).await;
    let passed: Vec<bool> = results.iter().map(Result::is_ok).collect();
    assert!(!passed.contains(&false), "cases that passed: {passed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_bans_invites_and_reactions_are_enforced_in_every_region() {
    let mesh = Mesh::up();
    run_all(vec![
        bans::a_blocked_user_cannot_add_the_blocker(&mesh).boxed_local(),
        bans::a_ban_removes_and_keeps_out(&mesh, "group").boxed_local(),
        bans::a_ban_removes_and_keeps_out(&mesh, "channel").boxed_local(),
        bans::a_mute_silences_a_member_and_their_hooks(&mesh).boxed_local(),
        invites::a_removed_member_needs_a_new_link(&mesh).boxed_local(),
        invites::a_link_stops_with_its_creators_role(&mesh).boxed_local(),
        invites::a_link_stops_with_its_creators_account(&mesh).boxed_local(),
        invites::links_can_be_previewed_listed_and_revoked(&mesh).boxed_local(),
        reactions::a_reaction_is_one_emoji_and_a_user_has_ten(&mesh).boxed_local(),
        reactions::admins_remove_reactions(&mesh).boxed_local(),
        reactions::a_channel_reader_cannot_list_other_readers(&mesh).boxed_local(),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restrictions_survive_a_move_a_takeover_and_a_restart() {
    let mut mesh = Mesh::up_with(&["--no-services"]);
    let connect = |mesh: &Mesh| {
        ["ann", "bob", "cid", "dan"]
            .map(|name| User { edge: mesh.edge("eu-west"), token: mesh.token(name) })
    };
    let [ann, ..] = connect(&mesh);
    let group = ann.create("group", &["bob", "cid", "dan"]).await;
    let link = ann.invite(&group).await;
    assert_eq!(ann.members(&group, json!({"remove": ["dan"]})).await, "ok");
    for (user, kind) in [("bob", "mute"), ("cid", "ban")] {
        ann.ok("PUT", &format!("/v1/groups/{group}/bans/{user}"), json!({"kind": kind})).await;
    }
    for step in ["move", "takeover", "restart"] {
        match step {
            "move" => _ = mesh.run_ok(&["conversation", "move", &group, "--to", "ap-south"]),
            "takeover" => _ = mesh.run_ok(&["region", "kill", "ap-south"]),
            _ => {
                mesh.kill_9();
                mesh.start();
            }
        }
        let [ann, bob, cid, dan] = connect(&mesh);
        let codes = [bob.send(&group).await, cid.join(&link).await, dan.join(&link).await];
        assert_eq!(codes, ["forbidden"; 3], "after the {step}");
        assert_eq!(ann.send(&group).await, "ok");
    }
}
