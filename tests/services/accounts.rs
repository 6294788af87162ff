//! Built-in accounts in three regions. The unit tests of the service cover the passage of time.

mod deactivation;
mod integrations;
mod revocation;

use std::iter::zip;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::{join_all, select_all};
use hearth_stories::backups::Backups;
use hearth_stories::mesh::{Mesh, assert_fails, small_world};
use hearth_stories::user::{User, text};
use hearth_stories::{eventually, markers};
use serde_json::{Value, json};
use wire::client::accounts::LoginRequest;

const PASSWORD: &str = "correct horse battery staple";
const NEW_PASSWORD: &str = "seven lamps in the harbour";

/// A client without a token.
struct Visitor(User);

struct Login {
    user: User,
    id: String,
    refresh_token: String,
}

impl Visitor {
    fn at(mesh: &Mesh, region: &str) -> Self {
        Self(User::with_token(mesh.edge(region), String::new()))
    }

    async fn register(&self, code: &str, name: &str) -> u16 {
        let body = json!({"code": code, "username": name, "password": PASSWORD});
        self.0.status("POST", "/v1/accounts", body).await
    }

    async fn try_password(&self, name: &str, password: &str) -> u16 {
        let body = json!({"username": name, "password": password, "device_id": "other"});
        self.0.status("POST", "/v1/login", body).await
    }

    async fn log_in(&self, name: &str, device: &str) -> Login {
        self.obtain(
            "/v1/login",
            json!({"username": name, "password": PASSWORD, "device_id": device}),
        )
        .await
    }

    async fn join(&self, admin: &Login, name: &str) -> Login {
        assert_eq!(self.register(&admin.invite().await, name).await, 201);
        self.log_in(name, "laptop").await
    }

    async fn refresh(&self, login: &Login) -> Login {
        self.obtain("/v1/login/refresh", login.body()).await
    }

    async fn obtain(&self, path: &str, body: Value) -> Login {
        let tokens = self.0.request_ok("POST", path, body).await;
        let user = User::with_token(self.0.edge.clone(), text(&tokens["token"]));
        Login { user, id: text(&tokens["user_id"]), refresh_token: text(&tokens["refresh_token"]) }
    }

    async fn reset(&self, code: &str) -> u16 {
        self.0
            .status("POST", "/v1/password-resets", json!({"code": code, "password": PASSWORD}))
            .await
    }

    async fn assert_ended(&self, login: &Login) {
        assert_eq!(self.0.status("POST", "/v1/login/refresh", login.body()).await, 401);
        self.until_status(login, "/v1/users/me", 401).await;
    }

    async fn until_status(&self, login: &Login, path: &str, status: u16) {
        let user = User::with_token(self.0.edge.clone(), login.user.token.clone());
        eventually(path, || async {
            (user.status("GET", path, Value::Null).await == status).then_some(())
        })
        .await;
    }
}

impl Login {
    fn body(&self) -> Value {
        json!({"refresh_token": self.refresh_token})
    }

    async fn invite(&self) -> String {
        text(&self.user.request_ok("POST", "/v1/invitations", json!({})).await["code"])
    }

    async fn reset_code(&self, other: &Self) -> String {
        let path = format!("/v1/accounts/{}/reset", other.id);
        text(&self.user.request_ok("POST", &path, Value::Null).await["code"])
    }

    async fn set_roles(&self, other: &Self, roles: &[&str]) -> u16 {
        self.user
            .status("PATCH", &format!("/v1/accounts/{}", other.id), json!({"roles": roles}))
            .await
    }

    async fn deactivate(&self, other: &Self, deactivated: bool) -> u16 {
        let path = format!("/v1/accounts/{}", other.id);
        self.user.status("PATCH", &path, json!({"deactivated": deactivated})).await
    }

    async fn change_password(&self, current: &str) -> u16 {
        let body = json!({"current": current, "password": NEW_PASSWORD});
        self.user.status("PUT", "/v1/accounts/me/password", body).await
    }
}

/// Starts a mesh in which this many tenants have accounts.
fn mesh_with_accounts(tenants: usize) -> Mesh {
    mesh_with_accounts_and(tenants, &[])
}

fn mesh_with_accounts_and(tenants: usize, args: &[&str]) -> Mesh {
    let world = small_world().replacen("[[tenant]]\n", "[[tenant]]\naccounts = true\n", tenants);
    Mesh::in_world_with(&world, args)
}

fn operator_code(mesh: &Mesh, args: &[&str]) -> String {
    let link = mesh.run_ok(&[&["admin", "account"][..], args].concat());
    let mut link = link.trim();
    if let ["reset", username] = args {
        link = link.strip_suffix(&format!("&username={username}")).unwrap();
    }
    link.split_once('=').unwrap().1.to_owned()
}

/// Restores a backup that all later changes have followed, and returns the command's report.
fn restore(mesh: &Mesh, backups: &Backups, target: &Path) -> String {
    backups.add(mesh);
    hearth_stories::process::run_ok(&mut backups.command(mesh, target))
}

fn sorted((a, b): (u16, u16)) -> [u16; 2] {
    [a.min(b), a.max(b)]
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_work_across_regions_and_a_restore_revives_no_access() {
    let mesh = mesh_with_accounts(1);
    let [here, there] = ["eu-west", "us-east"].map(|region| Visitor::at(&mesh, region));
    let config = here.0.get("/v1/config").await;
    assert_eq!((&config["accounts"], &config["dev_login"]), (&json!(["demo"]), &json!(false)));

    let [replaced, setup] = [(); 2].map(|()| operator_code(&mesh, &["setup"]));
    assert_eq!(here.register(&replaced, "root").await, 403);
    let check = || there.0.status("POST", "/v1/invitations/check", json!({"code": setup}));
    assert_eq!(check().await, 204);
    assert_eq!(here.register(&setup, "root").await, 201);
    assert_eq!((check().await, there.register(&setup, "second").await), (403, 403));
    assert_fails(mesh.command(&["admin", "account", "setup"]), "already has an admin").await;
    let root = here.log_in("ROOT", "laptop").await;
    tokio::join!(
        Box::pin(races_have_one_winner(&here, &there, &root)),
        Box::pin(logins_end_with_their_tokens(&here, &there, &root)),
        Box::pin(guessing_spares_the_owner(&here, &root)),
        Box::pin(roles_apply_to_existing_tokens(&here, &there, &root)),
        Box::pin(suspension_and_erasure_apply(&here, &root)),
        Box::pin(a_deactivated_account_is_out_of_reach(&here, &there, &root)),
        Box::pin(the_sdk_refreshes_its_token(&here)),
    );
    let failures = r#"hearth_accounts_failures_total{kind="password"}"#;
    assert!(mesh.counter(failures).await >= 20);
    Box::pin(a_renamed_account_is_found_by_its_username(&root.user)).await;
    let listed = root.user.list("/v1/accounts?limit=3", "accounts").await;
    assert_eq!(listed.len(), 8, "{listed:?}");
    Box::pin(invitations_pause_with_a_sign_out(&here, &root)).await;
    Box::pin(reset_codes_survive_a_logout_but_not_a_lost_device(&here, &root)).await;
    let secret = root.refresh_token.split('.').nth(1).unwrap();
    markers::assert_absent(mesh.dir(), &[PASSWORD, &setup, secret], "argon2id");
    Box::pin(a_restore_keeps_logins_and_repeats_decisions(mesh, &here, &root)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_tenant_gets_no_setup_code() {
    let mesh = mesh_with_accounts(1);
    mesh.run_ok(&["admin", "tenant", "erase", "demo", "--confirm", "demo"]);
    assert_fails(mesh.command(&["admin", "account", "setup"]), "has been erased").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_warns_if_the_only_admin_registered_after_the_backup() {
    let mut mesh = mesh_with_accounts(1);
    let here = Visitor::at(&mesh, "eu-west");
    assert_eq!(here.register(&operator_code(&mesh, &["setup"]), "root").await, 201);
    let root = here.log_in("root", "laptop").await;
    let (backups, target) = (Backups::of(&mesh), tempfile::tempdir().unwrap());

    let heir = here.join(&root, "heir").await;
    assert_eq!(root.set_roles(&heir, &["tenant_admin"]).await, 200);
    assert_eq!(root.set_roles(&root, &[]).await, 200);
    mesh.kill_9();
    let warnings = restore(&mesh, &backups, target.path());
    assert!(warnings.contains("tenant demo may have no admin account"), "{warnings}");
    let mesh = Mesh::up_on(target);
    let here = Visitor::at(&mesh, "eu-west");
    assert_eq!(here.try_password("heir", PASSWORD).await, 401);
    assert_eq!(here.register(&operator_code(&mesh, &["setup"]), "heir").await, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_names_its_tenant_if_several_have_accounts() {
    let mesh = mesh_with_accounts(2);
    let link = mesh.run_ok(&["admin", "account", "setup", "--tenant", "demo"]);
    assert!(link.trim().ends_with("&tenant=demo"), "{link}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demotion_that_a_crash_interrupts_reaches_the_edges() {
    let mut mesh = mesh_with_accounts(1);
    let here = Visitor::at(&mesh, "eu-west");
    assert_eq!(here.register(&operator_code(&mesh, &["setup"]), "root").await, 201);
    let root = here.log_in("root", "laptop").await;
    let promote = async |number: u8| {
        let login = here.join(&root, &format!("admin {number}")).await;
        assert_eq!(root.set_roles(&login, &["tenant_admin"]).await, 200);
        here.refresh(&login).await
    };
    let admins = join_all((0..6).map(promote)).await;
    // When the first demotion returns, others are stored but not yet published.
    select_all(admins.iter().map(|admin| Box::pin(root.set_roles(admin, &[])))).await;
    mesh.kill_9();
    mesh.start();

    let here = Visitor::at(&mesh, "eu-west");
    for admin in &admins {
        let user = User::with_token(here.0.edge.clone(), admin.user.token.clone());
        // An invitation needs the stored role, whereas the list of bots trusts the edge.
        if user.status("POST", "/v1/invitations", json!({})).await == 403 {
            here.until_status(admin, "/v1/bots", 403).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registration_that_a_crash_interrupts_does_not_use_up_its_invitation() {
    let mut mesh = mesh_with_accounts_and(1, &["--wan"]);
    let here = Visitor::at(&mesh, "eu-west");
    assert_eq!(here.register(&operator_code(&mesh, &["setup"]), "root").await, 201);
    let root = here.log_in("root", "laptop").await;
    let codes = join_all((0..16).map(|_| root.invite())).await;
    let names = Vec::from_iter((0..codes.len()).map(|number| format!("user {number}")));
    // When the first registration returns, the others are at various steps.
    select_all(zip(&codes, &names).map(|(code, name)| Box::pin(here.register(code, name)))).await;
    mesh.kill_9();
    mesh.start();

    let here = Visitor::at(&mesh, "eu-west");
    let complete = async |(code, name): (&String, &String)| {
        // This is refused if the first attempt was committed.
        here.register(code, name).await;
        here.log_in(name, "laptop").await;
    };
    join_all(zip(&codes, &names).map(complete)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn demotions_and_logouts_do_not_need_disabled_services() {
    let mesh = mesh_with_accounts_and(1, &["--no-services"]);
    let here = Visitor::at(&mesh, "eu-west");
    assert_eq!(here.register(&operator_code(&mesh, &["setup"]), "root").await, 201);
    let root = here.log_in("root", "laptop").await;
    let ann = here.join(&root, "ann").await;
    assert_eq!(root.set_roles(&ann, &["tenant_admin"]).await, 200);
    assert_eq!(root.set_roles(&ann, &[]).await, 200);
    assert_eq!(here.0.status("POST", "/v1/logout", ann.body()).await, 204);
    here.assert_ended(&ann).await;
}

async fn races_have_one_winner(here: &Visitor, there: &Visitor, root: &Login) {
    let (a, b) = tokio::join!(root.invite(), root.invite());
    let statuses = tokio::join!(here.register(&a, "Straße"), there.register(&b, "STRASSE"));
    assert_eq!(sorted(statuses), [201, 409]);
    let unused = if statuses.0 == 201 { b } else { a };
    let statuses = tokio::join!(here.register(&unused, "one"), there.register(&unused, "two"));
    assert_eq!(sorted(statuses), [201, 403]);
    let login = here.log_in("strasse", "phone").await;
    let code = root.reset_code(&login).await;
    assert_eq!(sorted(tokio::join!(here.reset(&code), there.reset(&code))), [204, 403]);
    here.log_in("strasse", "phone").await.user.get("/v1/users/me").await;
    there.assert_ended(&login).await;
}

async fn logins_end_with_their_tokens(here: &Visitor, there: &Visitor, root: &Login) {
    let first = here.join(root, "ann").await;
    let (laptop, tab) = tokio::join!(here.refresh(&first), there.refresh(&first));
    assert_eq!(laptop.refresh_token, tab.refresh_token);
    assert_ne!(laptop.refresh_token, first.refresh_token);

    let (lost, kiosk) = tokio::join!(there.log_in("ann", "phone"), there.log_in("ann", "kiosk"));
    let mut socket = kiosk.user.connect().await;
    here.0.request_ok("POST", "/v1/logout", kiosk.body()).await;
    assert!(laptop.user.get("/v1/devices").await.to_string().contains("phone"));
    laptop.user.delete("/v1/devices/phone").await;
    let phone = here.log_in("ann", "phone").await;
    phone.user.get("/v1/users/me").await;
    tokio::join!(socket.until_closed(), there.assert_ended(&kiosk), there.assert_ended(&lost));

    let mut socket = here.log_in("ann", "desk").await.user.connect().await;
    let second = here.log_in("ann", "desk").await;
    let renewal = json!({"type": "token.renew", "payload": {"token": second.user.token}});
    socket.send(renewal).await.unwrap();
    socket.next_of("token.renewed").await;
    here.0.request_ok("POST", "/v1/logout", second.body()).await;
    socket.until_closed().await;

    let stolen = here.log_in("ann", "tablet").await;
    laptop.user.delete("/v1/devices/tablet").await;
    assert_eq!(laptop.change_password(NEW_PASSWORD).await, 403);
    assert_eq!(laptop.change_password(PASSWORD).await, 204);
    here.assert_ended(&phone).await;
    let refused = here.0.request("POST", "/v1/login/refresh", phone.body()).await;
    assert_ne!(refused.body["detail"], "this device was signed out", "it keeps its keys");
    let refused = here.0.request("POST", "/v1/login/refresh", stolen.body()).await;
    assert_eq!(refused.body["detail"], "this device was signed out");
    let refreshed = here.refresh(&laptop).await;
    laptop.user.request_ok("POST", "/v1/users/me/sign-out", Value::Null).await;
    there.assert_ended(&refreshed).await;
}

async fn invitations_pause_with_a_sign_out(here: &Visitor, root: &Login) {
    let laptop = here.join(root, "gus").await;
    assert_eq!(root.set_roles(&laptop, &["tenant_admin"]).await, 200);
    let revoked = laptop.invite().await;
    let listed = root.user.list("/v1/invitations?limit=9", "invitations").await;
    let id = text(&listed.iter().find(|it| it["paused"] == false).unwrap()["invitation_id"]);
    root.user.delete(&format!("/v1/invitations/{id}")).await;
    assert_eq!(here.register(&revoked, "gus").await, 403);
    let kiosk = here.log_in("gus", "kiosk").await;
    let (own, other) = tokio::join!(laptop.invite(), kiosk.invite());
    // With a taken name, a valid code gives 409 and stays unused.
    let statuses = || join_all([here.register(&own, "gus"), here.register(&other, "gus")]);
    here.0.request_ok("POST", "/v1/logout", kiosk.body()).await;
    assert_eq!(statuses().await, [409, 409]);
    assert_eq!(laptop.change_password(PASSWORD).await, 204);
    assert_eq!(statuses().await, [409, 409]);
    laptop.user.request_ok("POST", "/v1/users/me/sign-out", Value::Null).await;
    assert_eq!(statuses().await, [403, 403]);
    for listed in root.user.list("/v1/invitations?limit=9", "invitations").await {
        assert_eq!(listed["paused"], true);
        let path = format!("/v1/invitations/{}/resume", text(&listed["invitation_id"]));
        root.user.request_ok("POST", &path, Value::Null).await;
    }
    assert_eq!(statuses().await, [409, 409]);
    assert_eq!(root.set_roles(&laptop, &[]).await, 200);
}

async fn reset_codes_survive_a_logout_but_not_a_lost_device(here: &Visitor, root: &Login) {
    let (hal, browser, phone) = tokio::join!(
        here.join(root, "hal"),
        here.log_in("root", "browser"),
        here.log_in("root", "phone"),
    );
    let code = browser.reset_code(&hal).await;
    browser.user.delete("/v1/devices/browser").await;
    let account = format!("/v1/accounts/{}", hal.id);
    assert_eq!(root.user.get(&account).await["username"], "hal");
    assert_eq!(hal.user.status("GET", &account, Value::Null).await, 403);
    let body = json!({"code": code});
    let check = || here.0.status("POST", "/v1/password-resets/check", body.clone());
    assert_eq!([check().await, here.reset(&code).await, check().await], [204, 204, 403]);
    let code = phone.reset_code(&hal).await;
    root.user.delete("/v1/devices/phone").await;
    assert_eq!(here.reset(&code).await, 403);
}

async fn guessing_spares_the_owner(here: &Visitor, root: &Login) {
    here.join(root, "bob").await;
    for name in ["bob", "nobody"] {
        let statuses = join_all((0..10).map(|_| here.try_password(name, NEW_PASSWORD))).await;
        assert_eq!(statuses, [401; 10]);
        assert_eq!(here.try_password(name, PASSWORD).await, 429);
    }
    here.log_in("bob", "laptop").await;
}

async fn roles_apply_to_existing_tokens(here: &Visitor, there: &Visitor, root: &Login) {
    let cat = here.join(root, "cat").await;
    assert_eq!(cat.set_roles(&cat, &["tenant_admin"]).await, 403);
    assert_eq!(root.set_roles(&cat, &["tenant_admin"]).await, 200);
    let (invitation, reset) = tokio::join!(cat.invite(), cat.reset_code(root));
    let subscription = json!({"url": "http://127.0.0.1:9/", "events": ["message.new"]});
    cat.user.request_ok("POST", "/v1/subscriptions", subscription.clone()).await;
    let cat = here.refresh(&cat).await;
    assert_eq!(root.set_roles(&cat, &["moderator"]).await, 200);
    // The other edge may not have polled the demotion yet.
    let remote = User::with_token(there.0.edge.clone(), cat.user.token.clone());
    assert_eq!(remote.status("POST", "/v1/subscriptions", subscription).await, 403);
    assert_eq!(root.user.get("/v1/subscriptions").await["subscriptions"][0]["state"], "demoted");
    assert_eq!(tokio::join!(here.register(&invitation, "friend"), here.reset(&reset)), (403, 403));

    let suspension = format!("/v1/moderation/suspensions/{}", root.id);
    let statuses = tokio::join!(
        root.set_roles(root, &[]),
        cat.user.status("PUT", &suspension, json!({"reason": "coup"})),
        root.user.status("DELETE", "/v1/users/me", Value::Null),
    );
    assert_eq!(statuses, (409, 409, 409));
    there.until_status(&cat, "/v1/bots", 403).await;
}

async fn suspension_and_erasure_apply(here: &Visitor, root: &Login) {
    let dan = here.join(root, "dan").await;
    let suspension = format!("/v1/moderation/suspensions/{}", dan.id);
    root.user.request_ok("PUT", &suspension, json!({"reason": "spam"})).await;
    assert_eq!(here.try_password("dan", PASSWORD).await, 403);
    root.user.delete(&suspension).await;
    here.refresh(&dan).await;
    let erasure = root.user.start_job("erasure", json!({"user_id": dan.id})).await;
    root.user.until_job(&erasure, "hidden").await;
    assert_eq!(here.try_password("dan", PASSWORD).await, 401);
    assert_ne!(here.join(root, "dan").await.id, dan.id);
    eventually("the erased user's device to be told to delete its data", || async {
        let refused = here.0.request("POST", "/v1/login/refresh", dan.body()).await;
        (refused.body["detail"] == "this device was signed out").then_some(())
    })
    .await;
}

async fn a_deactivated_account_is_out_of_reach(here: &Visitor, there: &Visitor, root: &Login) {
    let ned = here.join(root, "ned").await;
    let (direct, profile) = (root.user.direct(&ned.id).await, format!("/v1/users/{}", ned.id));
    ned.user.send(&direct, "farewell").await;
    let reply = json!({"conversation_id": direct, "client_msg_id": "last", "body": "good luck"});
    root.user.request_ok("POST", "/v1/messages", reply.clone()).await;
    assert_eq!((ned.deactivate(root, true).await, root.deactivate(root, true).await), (403, 409));
    assert_eq!(root.deactivate(&ned, true).await, 200);
    assert_eq!(root.user.try_send(&direct).await, "forbidden");
    assert_eq!(root.user.request_ok("POST", "/v1/messages", reply).await["duplicate"], true);
    let mut socket = root.user.connect().await;
    socket.send_message(&direct, "m", "are you there?").await.unwrap();
    assert_eq!(socket.next_of("error").await["payload"]["code"], "forbidden");
    assert_eq!(root.user.get("/v1/users?query=ned").await["users"], json!([]));
    assert_eq!(root.user.history(&direct, 0).await[0]["body"], "farewell");
    assert_eq!(here.try_password("ned", PASSWORD).await, 403);
    let elsewhere = User::with_token(there.0.edge.clone(), root.user.token.clone());
    eventually("the profile at another edge", || async {
        (elsewhere.get(&profile).await["deactivated"] == true).then_some(())
    })
    .await;
    let group = json!({"name": "new", "members": [ned.id]});
    assert_eq!(root.user.code("POST", "/v1/groups", group).await, "forbidden");

    assert_eq!(root.deactivate(&ned, false).await, 200);
    assert!(root.user.get(&profile).await["deactivated"].is_null());
    root.user.send(&direct, "welcome back").await;
    here.assert_ended(&ned).await;
    assert_eq!(here.try_password("ned", PASSWORD).await, 200);
}

async fn a_renamed_account_is_found_by_its_username(root: &User) {
    assert_eq!(root.status("PATCH", "/v1/users/me", json!({"username": "other"})).await, 400);
    let me = root.request_ok("PATCH", "/v1/users/me", json!({"display_name": "Zoe Quill"})).await;
    assert_eq!(me["username"], "root");
    for path in ["/v1/users?query=quill", "/v1/users?query=ROO"] {
        eventually(path, || async {
            (root.get(path).await["users"][0]["username"] == "root").then_some(())
        })
        .await;
    }
}

async fn the_sdk_refreshes_its_token(here: &Visitor) {
    let http = |tokens: Arc<dyn client::Tokens>| {
        let edges = client::fixed(vec![here.0.edge.clone()]);
        client::Http::new(&client::Options::new(Arc::new(net::OsNet), edges, tokens))
    };
    let anonymous = http(client::fixed_token(String::new()));
    let request = LoginRequest {
        username: "root".into(),
        password: PASSWORD.into(),
        device_id: "sdk".into(),
        tenant: None,
    };
    let mut tokens = anonymous.log_in(&request).await.unwrap();
    tokens.token = "stale".into();
    let login = client::Login::new(anonymous, None, tokens, |_| {});
    let admin = http(login.clone());
    assert!(!admin.accounts(None).await.unwrap().accounts.is_empty());
    login.log_out().await.unwrap();
    let error = admin.me().await.unwrap_err().to_string();
    assert!(error.starts_with("unauthenticated"), "{error}");
}

async fn a_restore_keeps_logins_and_repeats_decisions(
    mut mesh: Mesh,
    here: &Visitor,
    root: &Login,
) {
    let (cat, kiosk, invitation) =
        tokio::join!(here.log_in("cat", "laptop"), here.log_in("root", "kiosk"), root.invite());
    let (phone, lost) = tokio::join!(here.log_in("cat", "phone"), here.log_in("cat", "tablet"));
    let (reset, _) = tokio::join!(root.reset_code(&cat), root.set_roles(&cat, &["tenant_admin"]));
    let ned = here.log_in("ned", "phone").await;
    let stolen = here.log_in("root", "desk").await;
    let (backups, target) = (Backups::of(&mesh), tempfile::tempdir().unwrap());

    here.refresh(&here.refresh(&stolen).await).await;
    assert_eq!(root.deactivate(&ned, true).await, 200);
    cat.user.delete("/v1/devices/tablet").await;
    let statuses = tokio::join!(
        root.set_roles(&cat, &[]),
        cat.change_password(PASSWORD),
        here.0.status("POST", "/v1/logout", kiosk.body()),
        here.register(&invitation, "eve"),
    );
    assert_eq!(statuses, (200, 204, 204, 201));
    let root = here.refresh(root).await;
    mesh.kill_9();
    let warnings = restore(&mesh, &backups, target.path());
    assert!(!warnings.contains("no admin account"), "{warnings}");

    let mesh = Mesh::up_on(target);
    let here = Visitor::at(&mesh, "us-east");
    let (root, cat) = tokio::join!(here.refresh(&root), here.refresh(&cat));
    here.assert_ended(&kiosk).await;
    assert_eq!(here.0.status("POST", "/v1/login/refresh", stolen.body()).await, 401);
    assert_eq!(root.user.get(&format!("/v1/users/{}", ned.id)).await["deactivated"], true);
    let refused = here.0.request("POST", "/v1/login/refresh", phone.body()).await;
    assert_eq!(refused.body["detail"], "this login has ended; sign in again", "it keeps its keys");
    let refused = here.0.request("POST", "/v1/login/refresh", lost.body()).await;
    assert_eq!(refused.body["detail"], "this device was signed out");
    assert_eq!(cat.user.status("GET", "/v1/bots", Value::Null).await, 403);
    assert_eq!(here.try_password("cat", PASSWORD).await, 401);
    assert_eq!(here.try_password("cat", NEW_PASSWORD).await, 200);
    assert_eq!(tokio::join!(here.reset(&reset), here.register(&invitation, "fay")), (403, 403));
    assert_eq!(root.set_roles(&cat, &["tenant_admin"]).await, 200);
    let resignations = tokio::join!(root.set_roles(&root, &[]), cat.set_roles(&cat, &[]));
    assert_eq!(sorted(resignations), [200, 409]);
    assert_eq!(here.reset(&operator_code(&mesh, &["reset", "Cat"])).await, 204);

    mesh.run_ok(&["region", "kill", "eu-west"]);
    tokio::join!(here.refresh(&root), here.log_in("cat", "laptop"));
}
