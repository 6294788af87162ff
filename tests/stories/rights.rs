//! Tests of blocks in groups, bans and mutes, invite links, reactions and ownership.

mod bans;
mod invites;
mod owners;
mod reactions;

use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, join_all};
use hearth_stories::mesh::Mesh;
use hearth_stories::user::{Retry, User};
use serde_json::json;

/// Returns users who are spread over the mesh's regions.
fn users<const N: usize>(mesh: &Mesh, names: [&str; N]) -> [User; N] {
    let mut regions = mesh.regions().into_iter().cycle();
    names.map(|name| {
        User::with_token(mesh.edge(&regions.next().unwrap()), mesh.token(name))
            .retrying(Retry::RateLimited)
    })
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
    let mut mesh = Mesh::up();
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
        owners::a_tenant_admin_has_no_rights_in_another_tenant(&mesh).boxed_local(),
        reactions::admins_remove_reactions(&mesh).boxed_local(),
        reactions::a_channel_reader_cannot_list_other_readers(&mesh).boxed_local(),
    ])
    .await;
    owners::a_succession_survives_an_outage_and_a_restart(&mut mesh).boxed_local().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_never_becomes_unmanageable() {
    let mesh = Mesh::for_load("one-region");
    run_all(vec![
        owners::bots_and_restricted_users_do_not_inherit(&mesh).boxed_local(),
        owners::a_deleted_bot_leaves_its_groups(&mesh).boxed_local(),
        owners::the_bot_of_a_suspended_creator_gets_a_co_owner(&mesh).boxed_local(),
        owners::a_suspended_owner_gets_a_co_owner(&mesh).boxed_local(),
        owners::an_erased_owners_channel_awaits_a_tenant_admin(&mesh).boxed_local(),
        owners::a_tenant_admin_manages_members_but_reads_only_as_one(&mesh).boxed_local(),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restrictions_survive_a_move_a_takeover_and_a_restart() {
    let mut mesh = Mesh::up_with(&["--no-services"]);
    let connect = |mesh: &Mesh| {
        ["ann", "bob", "cid", "dan"].map(|name| {
            User::with_token(mesh.edge("eu-west"), mesh.token(name)).retrying(Retry::RateLimited)
        })
    };
    let [ann, ..] = connect(&mesh);
    let group = ann.create("group", &["bob", "cid", "dan"]).await;
    let link = ann.invite(&group).await;
    // A tenant admin needs no optional service for this.
    let root = owners::tenant_admin(&mesh, "root");
    assert_eq!(root.try_change_members(&group, json!({"add": ["eve"]})).await, "ok");
    assert_eq!(ann.try_change_members(&group, json!({"remove": ["dan"]})).await, "ok");
    for (user, kind) in [("bob", "mute"), ("cid", "ban")] {
        ann.request_ok("PUT", &format!("/v1/groups/{group}/bans/{user}"), json!({"kind": kind}))
            .await;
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
        let codes = [bob.try_send(&group).await, cid.join(&link).await, dan.join(&link).await];
        assert_eq!(codes, ["forbidden"; 3], "after the {step}");
        assert_eq!(ann.try_send(&group).await, "ok");
    }
}
