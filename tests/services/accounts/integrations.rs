//! The bots, webhooks and links of an account that changes its password, is signed out or leaves.

use hearth_stories::user::{User, text};
use hearth_stories::{eventually, http};
use serde_json::{Value, json};

use super::revocation::team;
use super::{Login, PASSWORD, Visitor};

/// One of everything that outlives a token.
struct Integrations {
    group: String,
    bot: Value,
    hook: Value,
    subscription: Value,
    link: String,
}

impl Integrations {
    async fn of(admin: &User) -> Self {
        let group = admin.group(&[]).await;
        let hooks = format!("/v1/conversations/{group}/hooks");
        let subscription = json!({"url": "http://127.0.0.1:9/", "events": ["user.erased"]});
        Self {
            bot: admin.request_ok("POST", "/v1/bots", json!({"name": "Echo"})).await,
            hook: admin.request_ok("POST", &hooks, json!({"name": "CI"})).await,
            subscription: admin.request_ok("POST", "/v1/subscriptions", subscription).await,
            link: admin.invite(&group).await,
            group,
        }
    }

    /// Waits until the bot, the hook and the subscription all work, or until none does.
    async fn until_running(&self, admin: &User, expected: bool) {
        let bot = User { token: text(&self.bot["token"]), ..admin.clone() };
        let url = text(&self.hook["url"]);
        let path = &url[url.find("/v1/").unwrap()..];
        eventually("the integrations", || async {
            let listed = admin.get("/v1/subscriptions").await;
            let running = [
                bot.status("GET", "/v1/limits", Value::Null).await == 200,
                http::post(&admin.edge, path, "", json!({"body": "x"})).await.status == 200,
                listed["subscriptions"][0]["paused"] == false,
            ];
            (running == [expected; 3]).then_some(())
        })
        .await;
    }
}

async fn second_admin(here: &Visitor, root: &Login) -> Login {
    let ann = here.join(root, "ann").await;
    assert_eq!(root.set_roles(&ann, &["tenant_admin"]).await, 200);
    ann
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_stops_no_integration() {
    let (_mesh, here, root) = team().await;
    let laptop = second_admin(&here, &root).await;
    let created = Integrations::of(&laptop.user).await;
    let phone = here.log_in("ann", "phone").await;
    assert_eq!(phone.change_password(PASSWORD).await, 204);
    assert_eq!(here.reset(&root.reset_code(&phone).await).await, 204);
    assert_eq!(root.user.join(&created.link).await, "ok");
    created.until_running(&root.user, true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_takes_over_the_integrations_of_a_colleague_who_has_left() {
    let (_mesh, here, root) = team().await;
    let ann = second_admin(&here, &root).await;
    let created = Integrations::of(&ann.user).await;
    assert_eq!(root.deactivate(&ann, true).await, 200);
    created.until_running(&root.user, false).await;
    let Integrations { group, bot, hook, subscription, .. } = &created;
    for path in [
        format!("/v1/bots/{}/resume", text(&bot["user_id"])),
        format!("/v1/conversations/{group}/hooks/{}/resume", text(&hook["hook_id"])),
        format!("/v1/subscriptions/{}/resume", text(&subscription["subscription_id"])),
    ] {
        root.user.request_ok("POST", &path, Value::Null).await;
    }
    created.until_running(&root.user, true).await;
    assert_eq!(root.user.get("/v1/bots").await["bots"][0]["created_by"], root.id);
    let listed = root.user.get("/v1/subscriptions").await["subscriptions"].take();
    assert_eq!(
        (listed.as_array().unwrap().len(), text(&listed[0]["created_by"])),
        (1, root.id.clone())
    );

    // They now depend on the admin who took them over.
    assert_eq!(root.deactivate(&ann, false).await, 200);
    let ann = here.log_in("ann", "laptop").await;
    assert_eq!(ann.set_roles(&root, &[]).await, 200);
    created.until_running(&ann.user, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_sees_paused_links_and_resumes_or_revokes_them() {
    let (_mesh, here, root) = team().await;
    let (ann, bob) = (second_admin(&here, &root).await, here.join(&root, "bob").await);
    let group = ann.user.group(&[]).await;
    let links = [ann.user.invite(&group).await, ann.user.invite(&group).await];
    let reset = ann.reset_code(&bob).await;
    ann.user.request_ok("POST", "/v1/users/me/sign-out", Value::Null).await;
    assert_eq!((&*bob.user.join(&links[0]).await, here.reset(&reset).await), ("not_found", 403));

    let paused = eventually("both links", || async {
        let listed = root.user.list("/v1/paused-invites?limit=9", "invites").await;
        (listed.len() == 2).then_some(listed)
    })
    .await;
    assert_eq!(bob.user.status("GET", "/v1/paused-invites", Value::Null).await, 403);
    assert_eq!(paused[0]["conversation_id"], group);
    let [kept, revoked] =
        [0, 1].map(|it| format!("/v1/groups/{group}/invites/{}", text(&paused[it]["invite_id"])));
    let resume = format!("{kept}/resume");
    assert_eq!(bob.user.code("POST", &resume, Value::Null).await, "not_a_member");
    root.user.request_ok("POST", &resume, Value::Null).await;
    root.user.delete(&revoked).await;
    assert_eq!(root.user.get("/v1/paused-invites").await["invites"], json!([]));
    assert_eq!(
        [bob.user.join(&links[1]).await, bob.user.join(&links[0]).await],
        ["not_found", "ok"]
    );

    let accounts = root.user.list("/v1/accounts?limit=9", "accounts").await;
    let paused: Vec<_> = accounts.iter().filter(|it| it["reset_paused"] == true).collect();
    assert_eq!((paused.len(), text(&paused[0]["user_id"])), (1, bob.id.clone()));
    let resume = format!("/v1/accounts/{}/reset/resume", bob.id);
    assert_eq!(bob.user.status("POST", &resume, Value::Null).await, 403);
    root.user.request_ok("POST", &resume, Value::Null).await;
    assert_eq!(here.reset(&reset).await, 204);
    assert_eq!(root.user.status("POST", &resume, Value::Null).await, 404);
}
