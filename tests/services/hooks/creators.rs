//! Tests that hooks, subscriptions and bots stop working when their creator loses the right to
//! create them.

use std::time::Duration;

use hearth_stories::backups::Backups;
use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use serde_json::{Value, json};

use super::bots::bot;
use super::incoming::{hook, post};
use super::receiver::Receiver;
use super::{User, sign_in, text};

const BODY: &str = r#"{"body":"x"}"#;

async fn set_role(owner: &User, group: &str, user: &str, role: &str) {
    let path = format!("/v1/groups/{group}/members");
    owner.request_ok("POST", &path, json!({"roles": {user: role}})).await;
}

async fn a_hook_works_only_while_its_creator_is_an_admin(mesh: &Mesh) {
    let [ann, bob] = ["ann", "bob"].map(|name| sign_in(mesh, "demo", name, &[]));
    let group = ann.group(&["bob"]).await;
    set_role(&ann, &group, "bob", "admin").await;
    let path = hook(&bob, &group, "CI").await;
    for (role, status) in [("admin", 200), ("member", 403), ("admin", 200)] {
        set_role(&ann, &group, "bob", role).await;
        assert_eq!(post(&ann.edge, &path, BODY).await.status, status, "{role}");
    }
    let mute = format!("/v1/groups/{group}/bans/bob");
    ann.request_ok("PUT", &mute, json!({"kind": "mute"})).await;
    assert_eq!(post(&ann.edge, &path, BODY).await.code(), "forbidden");
    ann.request_ok("DELETE", &mute, Value::Null).await;
    ann.request_ok("POST", &format!("/v1/groups/{group}/members"), json!({"remove": ["bob"]}))
        .await;
    assert_eq!(post(&ann.edge, &path, BODY).await.code(), "forbidden");
}

async fn a_deleted_bots_hook_is_rejected(mesh: &Mesh) {
    let admin = sign_in(mesh, "demo", "root", &["tenant_admin"]);
    let (id, bot) = bot(&admin).await;
    let path = hook(&bot, &bot.group(&[]).await, "left behind").await;
    assert_eq!(post(&admin.edge, &path, BODY).await.status, 200);
    admin.request_ok("DELETE", &format!("/v1/bots/{id}"), Value::Null).await;
    assert_eq!(post(&admin.edge, &path, BODY).await.code(), "forbidden");
}

async fn a_bot_stops_while_its_creator_is_suspended(mesh: &Mesh) {
    let [sam, root] = ["sam", "root"].map(|name| sign_in(mesh, "demo", name, &["tenant_admin"]));
    let (_, bot) = bot(&sam).await;
    let path = hook(&bot, &bot.group(&[]).await, "by proxy").await;
    let suspension = "/v1/moderation/suspensions/sam";
    for (method, body, statuses) in
        [("PUT", json!({"reason": "spam"}), [401, 403]), ("DELETE", Value::Null, [200, 200])]
    {
        root.request_ok(method, suspension, body).await;
        eventually("the bot and its hook to follow the suspension", || async {
            let by_token = bot.request("GET", "/v1/limits", Value::Null).await.status;
            ([by_token, post(&bot.edge, &path, BODY).await.status] == statuses).then_some(())
        })
        .await;
    }
}

async fn a_tenant_wide_subscription_pauses_while_its_creator_is_demoted(
    mesh: &Mesh,
    receiver: &Receiver,
) {
    let [dan, root] = ["dan", "root"].map(|name| sign_in(mesh, "demo-eu", name, &["tenant_admin"]));
    let (paused, control) =
        tokio::join!(receiver.subscribe(&dan, None), receiver.subscribe(&root, None));
    let mut socket = dan.connect().await;
    let token = sign_in(mesh, "demo-eu", "dan", &[]).token;
    socket.send(json!({"type": "token.renew", "payload": {"token": token}})).await.unwrap();
    paused.until_state(&root, "demoted").await;
    // The older token still has the role.
    dan.get("/v1/limits").await;
    // Nodes cache the revocations for this long.
    tokio::time::sleep(Duration::from_secs(3)).await;
    root.send(&root.group(&[]).await, "private").await;
    assert_eq!(text(&control.events(1).await[0]["payload"]["body"]), "private");
    assert!(paused.attempts().await.is_empty());
    sign_in(mesh, "demo-eu", "dan", &["tenant_admin"]).get("/v1/limits").await;
    assert_eq!(paused.bodies(1).await, ["private"]);
}

async fn a_leaving_admin_keeps_no_subscription_of_their_own_or_of_a_bot(
    mesh: &Mesh,
    receiver: &Receiver,
) {
    let [liz, root] = ["liz", "root"].map(|name| sign_in(mesh, "demo", name, &["tenant_admin"]));
    let (id, bot) = bot(&liz).await;
    let group = root.group(&[&id]).await;
    let (own, by_bot, control) = tokio::join!(
        receiver.subscribe_to(&liz, None, &["message.edited"]),
        receiver.subscribe(&bot, Some(&group)),
        receiver.subscribe_to(&root, Some(&group), &["message.edited"])
    );
    root.request_ok("POST", "/v1/users/liz/sign-out", Value::Null).await;
    root.request_ok("POST", &format!("/v1/bots/{id}/token"), Value::Null).await;
    tokio::join!(own.until_state(&root, "revoked"), by_bot.until_state(&root, "revoked"));
    root.edit(&group, root.send(&group, "draft").await, "private").await;
    control.events(1).await;
    assert!(own.attempts().await.is_empty() && by_bot.attempts().await.is_empty());
    let liz = sign_in(mesh, "demo", "liz", &["tenant_admin"]);
    // This takes a second, in which the edge reports the new token.
    receiver.subscribe_to(&liz, None, &["reaction"]).await;
    assert_eq!(own.state(&liz).await.unwrap(), "revoked", "a sign-in must resume nothing");
    own.post(&liz, "resume").await;
    assert_eq!(own.bodies(1).await, ["private"]);
    assert!(by_bot.attempts().await.is_empty());
}

/// `revoke` revokes the token of `thief`, and returns a new one of the same user.
async fn a_subscription_pauses_until_resumed(
    mesh: &Mesh,
    receiver: &Receiver,
    thief: &User,
    revoke: impl Future<Output = User>,
) {
    let member = sign_in(mesh, "demo", "max", &[]);
    let group = thief.group(&["max"]).await;
    let url = hook(thief, &group, "CI").await;
    let (paused, control) = tokio::join!(
        receiver.subscribe(thief, Some(&group)),
        receiver.subscribe(&member, Some(&group))
    );
    let owner = revoke.await;
    assert_eq!(post(&owner.edge, &url, BODY).await.code(), "forbidden");
    let hooks = format!("/v1/conversations/{group}/hooks");
    let listed = owner.get(&hooks).await["hooks"][0].take();
    assert_eq!(listed["paused"], true);
    let resume = format!("{hooks}/{}/resume", text(&listed["hook_id"]));
    assert_eq!(member.status("POST", &resume, Value::Null).await, 403);
    assert_eq!(member.status("GET", "/v1/paused-hooks", Value::Null).await, 403);
    let outsider = sign_in(mesh, "demo", "tess", &["tenant_admin"]);
    assert!(outsider.get("/v1/paused-hooks").await["hooks"].as_array().unwrap().contains(&listed));
    outsider.request_ok("POST", &resume, Value::Null).await;
    assert_eq!(outsider.code("POST", &resume, Value::Null).await, "not_a_member");
    assert_eq!(post(&owner.edge, &url, BODY).await.status, 200);
    owner.send(&group, "private").await;
    control.events(1).await;
    assert_eq!(paused.state(&owner).await.unwrap(), "revoked");
    assert!(paused.attempts().await.is_empty());

    let resume = format!("{}/resume", paused.resource);
    for (user, status) in [(thief, 401), (&member, 404), (&owner, 204)] {
        assert_eq!(user.status("POST", &resume, Value::Null).await, status);
    }
    assert_eq!(paused.bodies(2).await, ["x", "private"]);
}

async fn a_revocation_pauses_what_its_tokens_created(mesh: &Mesh, receiver: &Receiver) {
    let root = sign_in(mesh, "demo", "root", &["tenant_admin"]);
    let [sue, pat] = ["sue", "pat"].map(|name| sign_in(mesh, "demo", name, &[]));
    let token = mesh.run_ok(&["token", "--user", "pat", "--device", "phone"]);
    let phone = User { token: token.trim().to_owned(), ..pat.clone() };
    let (id, bot) = bot(&root).await;
    let sign_out = async {
        sue.request_ok("POST", "/v1/users/me/sign-out", Value::Null).await;
        sign_in(mesh, "demo", "sue", &[])
    };
    let remove = async {
        let kept = receiver.subscribe(&pat, Some(&pat.group(&[]).await)).await;
        pat.delete("/v1/devices/phone").await;
        assert_eq!(kept.state(&pat).await.unwrap(), "active");
        pat.clone()
    };
    let replace = async {
        let replaced = root.request_ok("POST", &format!("/v1/bots/{id}/token"), Value::Null).await;
        assert_eq!(replaced, json!({"token": replaced["token"]}));
        User { token: text(&replaced["token"]), ..bot.clone() }
    };
    let log_out = async {
        let token = mesh.run_ok(&["token", "--user", "lou", "--device", "kiosk"]);
        let kiosk = User { token: token.trim().to_owned(), ..pat.clone() };
        let group = kiosk.group(&[]).await;
        let (url, kept) =
            (hook(&kiosk, &group, "CI").await, receiver.subscribe(&kiosk, Some(&group)).await);
        kiosk.delete("/v1/devices/kiosk").await;
        assert_eq!(post(&root.edge, &url, BODY).await.status, 200);
        assert_eq!(kept.bodies(1).await, ["x"]);
    };
    tokio::join!(
        Box::pin(a_subscription_pauses_until_resumed(mesh, receiver, &sue, sign_out)),
        Box::pin(a_subscription_pauses_until_resumed(mesh, receiver, &phone, remove)),
        Box::pin(a_subscription_pauses_until_resumed(mesh, receiver, &bot, replace)),
        Box::pin(log_out),
    );
}

async fn until_status(user: &User, status: u16) {
    let has_status = || async { user.status("GET", "/v1/limits", Value::Null).await == status };
    eventually("the status", || async { has_status().await.then_some(()) }).await;
}

async fn a_thiefs_bot_and_link_stop_with_a_sign_out_or_a_demotion(mesh: &Mesh) {
    let [eve, root] = ["eve", "root"].map(|name| sign_in(mesh, "demo", name, &["tenant_admin"]));
    let ((id, bot), link) = (bot(&eve).await, eve.invite(&eve.group(&[]).await).await);
    root.request_ok("POST", "/v1/users/eve/sign-out", Value::Null).await;
    until_status(&bot, 401).await;
    assert_eq!(root.join(&link).await, "not_found");
    let bots = root.get("/v1/bots").await["bots"].take();
    assert!(bots.as_array().unwrap().iter().any(|it| it["user_id"] == id && it["paused"] == true));

    let eve = sign_in(mesh, "demo", "eve", &["tenant_admin"]);
    eve.request_ok("POST", &format!("/v1/bots/{id}/resume"), Value::Null).await;
    until_status(&bot, 200).await;
    let unused = sign_in(mesh, "demo", "ned", &["tenant_admin"]);
    // Tokens are dated in seconds.
    tokio::time::sleep(Duration::from_secs(1)).await;
    for name in ["eve", "ned"] {
        sign_in(mesh, "demo", name, &[]).get("/v1/limits").await;
    }
    until_status(&bot, 401).await;
    let everything = json!({"url": "https://example.org", "events": ["message.new"]});
    for older in [eve.in_region(mesh, "ap-south"), unused] {
        assert_eq!(older.code("POST", "/v1/subscriptions", everything.clone()).await, "forbidden");
    }
}

/// Requires a mesh in which tenant-wide subscriptions expire within seconds.
pub(super) async fn an_absent_admins_subscription_expires(mesh: &Mesh, receiver: &Receiver) {
    let [dan, root] = ["dan", "root"].map(|name| sign_in(mesh, "demo-eu", name, &["tenant_admin"]));
    let group = root.group(&[]).await;
    let (expired, control) =
        tokio::join!(receiver.subscribe(&dan, None), receiver.subscribe(&root, Some(&group)));
    expired.until_state(&root, "expired").await;
    root.send(&group, "private").await;
    control.events(1).await;
    assert!(expired.attempts().await.is_empty());
    let returned = sign_in(mesh, "demo-eu", "dan", &["tenant_admin"]);
    eventually("the renewal", || async {
        let list = returned.get("/v1/subscriptions").await;
        let own = list["subscriptions"].as_array()?.iter().find(|it| it["created_by"] == "dan")?;
        (own["expires_at_ms"].as_u64()? > own["missed_since_ms"].as_u64()?).then_some(())
    })
    .await;
}

/// Requires a mesh in which tenant-wide subscriptions expire within seconds, and nothing is retried.
pub(super) async fn an_expired_backlog_is_delivered_only_by_a_resend(
    mesh: &Mesh,
    receiver: &Receiver,
) {
    let admin = |name| sign_in(mesh, "demo", name, &["tenant_admin"]);
    let (root, kim) = (admin("root"), admin("kim"));
    let group = root.group(&["leaver"]).await;
    let seq = root.send(&group, "draft").await;
    let held = receiver.subscribe_to(&kim, None, &["message.edited", "user.erased"]).await;
    // Each new token renews the subscription.
    let keep_renewed = || async {
        loop {
            admin("kim").request("GET", "/v1/limits", Value::Null).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let hold_back = async {
        root.request_ok("POST", "/v1/users/kim/sign-out", Value::Null).await;
        let erasure = root.request_ok("POST", "/v1/erasures", json!({"user_id": "leaver"})).await;
        root.edit(&group, seq, "waiting").await;
        let path = format!("/v1/erasures/{}", text(&erasure["erasure_id"]));
        eventually("the erasure", || async {
            (root.get(&path).await["state"] == "hidden").then_some(())
        })
        .await;
    };
    tokio::select! {
        () = keep_renewed() => {}
        () = hold_back => {}
    }
    let path = format!("{}/dead-letters", held.resource);
    let letters = eventually("two dead letters", || async {
        Some(root.get(&path).await).filter(|it| it["total"] == 2)
    });
    for letter in letters.await["dead_letters"].as_array().unwrap() {
        assert_eq!(letter["error"], "expired", "{letter}");
    }
    let resend = async {
        let resume = format!("{}/resume", held.resource);
        eventually("the renewal", || async {
            (root.status("POST", &resume, Value::Null).await == 204).then_some(())
        })
        .await;
        assert!(held.attempts().await.is_empty());
        held.post(&root, "resend").await;
        let events = held.events(2).await;
        assert!(events.iter().any(|it| it["payload"]["body"] == "waiting"));
        assert!(events.iter().any(|it| it["payload"]["user_id"] == "leaver"));
    };
    tokio::select! {
        () = keep_renewed() => {}
        () = resend => {}
    }
}

async fn a_restore_restarts_no_subscription(mesh: &mut Mesh, receiver: &Receiver) {
    let [ida, root] = ["ida", "root"].map(|name| sign_in(mesh, "demo", name, &["tenant_admin"]));
    let (second, _) = bot(&ida).await;
    let (id, bot) = bot(&ida).await;
    let group = root.group(&[&id]).await;
    let (demoted, revoked, gone) = tokio::join!(
        receiver.subscribe(&ida, None),
        receiver.subscribe(&bot, Some(&group)),
        receiver.subscribe(&root, Some(&group))
    );
    let backups = Backups::of(mesh);
    sign_in(mesh, "demo", "ida", &[]).get("/v1/limits").await;
    gone.set_status(410).await;
    root.send(&group, "last").await;
    root.request_ok("POST", &format!("/v1/bots/{id}/token"), Value::Null).await;
    let newcomer = sign_in(mesh, "demo", "newcomer", &["tenant_admin"]);
    newcomer.request_ok("POST", &format!("/v1/bots/{second}/token"), Value::Null).await;
    tokio::join!(demoted.until_state(&root, "demoted"), gone.until_state(&root, "gone"));
    let bots = root.get("/v1/bots").await;

    backups.restore(mesh, "global");
    mesh.start();
    for (subscriber, state) in [(demoted, "demoted"), (revoked, "revoked"), (gone, "gone")] {
        assert_eq!(subscriber.state(&root).await.unwrap(), state);
    }
    assert_eq!(root.get("/v1/bots").await, bots);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_outlives_the_right_of_its_creator() {
    let Some(receiver) = Receiver::start().await else { return };
    let mut mesh = Mesh::with_services("hooks = { posts_per_minute = 10000 }");
    tokio::join!(
        a_hook_works_only_while_its_creator_is_an_admin(&mesh),
        a_deleted_bots_hook_is_rejected(&mesh),
        Box::pin(a_leaving_admin_keeps_no_subscription_of_their_own_or_of_a_bot(&mesh, &receiver)),
        Box::pin(a_revocation_pauses_what_its_tokens_created(&mesh, &receiver)),
        a_bot_stops_while_its_creator_is_suspended(&mesh),
        Box::pin(a_thiefs_bot_and_link_stop_with_a_sign_out_or_a_demotion(&mesh)),
        a_tenant_wide_subscription_pauses_while_its_creator_is_demoted(&mesh, &receiver),
    );
    Box::pin(a_restore_restarts_no_subscription(&mut mesh, &receiver)).await;
}
