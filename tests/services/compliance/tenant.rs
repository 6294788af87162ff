//! The erasure of a whole tenant, and its removal from the world.

use std::fs;

use hearth_stories::backups::Backups;
use hearth_stories::erasure::{self, ADMIN, DEVICE, MARKERS, Scenario, USER, group, send};
use hearth_stories::mesh::{Mesh, assert_fails, load_world, small_world};
use hearth_stories::user::{User, text};
use hearth_stories::{eventually, markers};
use serde_json::{Value, json};

const ERASE: [&str; 7] = ["admin", "tenant", "erase", "acme", "--confirm", "acme", "--json"];
const STATUS: [&str; 5] = ["admin", "tenant", "status", "acme", "--json"];
const ROLES: [&str; 3] = ["tenant_admin", "compliance", "moderator"];
/// The text, file and display name of a user of another tenant in the same zone.
const CONTROL: &str = "zqneighbour";

fn with_acme(world: &str, zone: &str, grace_s: u32) -> String {
    format!(
        "{world}\n[[tenant]]\nname = 'acme'\nzone = '{zone}'\ndurability = 'region'\n\
         directory = 'on'\nerasure_grace_s = {grace_s}\n"
    )
}

fn run(mesh: &Mesh, args: &[&str]) -> Value {
    serde_json::from_str(&mesh.run_ok(args)).unwrap()
}

async fn until_inbox(user: &User, code: &str) {
    eventually(&format!("the code {code:?}"), || async {
        (user.request("GET", "/v1/inbox", Value::Null).await.code() == code).then_some(())
    })
    .await;
}

fn set_world(mesh: &Mesh, world: &str) {
    fs::write(mesh.dir().join("world.toml"), world).unwrap();
}

/// Uses every feature in the tenant, and returns the texts that must disappear with it.
async fn plant(mesh: &Mesh, admin: &User) -> Vec<&'static str> {
    let token = mesh.run_ok(&["token", "--tenant", "acme", "--user", USER, "--device", DEVICE]);
    let user = User::with_token(admin.edge.clone(), token.trim().to_owned());
    let subscription = json!({"url": "http://127.0.0.1:9/zq-url", "events": ["message.new"]});
    for (method, path, body) in [
        ("POST", "/v1/bots", json!({"name": "zq-bot"})),
        ("POST", "/v1/subscriptions", subscription),
        ("PUT", "/v1/moderation/suspensions/zq-troll", json!({"reason": "zq-reason"})),
    ] {
        admin.request_ok(method, path, body).await;
    }
    Box::pin(Scenario::plant(user, admin.clone())).await;
    let users = [ADMIN, "stranger", "forgiven", "zq-troll"];
    let planted = [MARKERS, &users, &[erasure::CONTROL, "zq-url", "zq-bot", "zq-reason"]].concat();
    markers::assert_present(mesh.dir(), &planted);
    planted
}

/// A user of another tenant, with data in each kind of conversation.
struct Neighbour {
    user: User,
    group: String,
    file: String,
}

impl Neighbour {
    async fn new(mesh: &Mesh) -> Self {
        let user = User::with_roles(mesh, "demo", "ann", &[]);
        let group = group(&user, json!({"name": "g", "members": []})).await;
        send(&user, &group, "1", json!({"body": CONTROL})).await;
        user.request_ok("PATCH", "/v1/users/me", json!({"display_name": CONTROL})).await;
        user.request_ok("PUT", "/v1/blocks/bob", Value::Null).await;
        user.delete("/v1/blocks/bob").await;
        let file = user.upload(CONTROL.as_bytes()).await;
        Self { user, group, file }
    }

    async fn assert_untouched(&self) {
        let history = format!("/v1/conversations/{}/messages", self.group);
        for path in [history, format!("/v1/users?query={CONTROL}")] {
            assert!(self.user.get(&path).await.to_string().contains(CONTROL), "{path}");
        }
        assert_eq!(self.user.download(&self.file).await.body(), CONTROL);
        let direct = json!({"kind": "direct", "user_id": "bob"});
        self.user.request_ok("POST", "/v1/conversations", direct).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_tenant_leaves_no_data_and_can_be_removed_from_the_world() {
    let world = load_world("one-region");
    let mut mesh = Mesh::in_world(&with_acme(&world, "eu", 0));
    let admin = User::with_roles(&mesh, "acme", ADMIN, &ROLES);
    let (planted, neighbour) = (plant(&mesh, &admin).await, Neighbour::new(&mesh).await);
    let mistyped = mesh.command(&["admin", "tenant", "erase", "demo", "--confirm", "acme"]);
    assert_fails(mistyped, "--confirm").await;

    let backups = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backups.path().display());
    mesh.run_ok(&["backup", "create", "--to", &url]);
    let regional = mesh.dir().join("eu-west/founding");
    let older = fs::read(&regional).unwrap();
    let takeout = admin.start_job("takeout", json!({})).await;
    let ready = admin.until_job(&takeout, "ready").await;
    let mut session = admin.connect().await;
    let hidden = run(&mesh, &ERASE);
    assert_eq!((&hidden["state"], &hidden["counts"]["messages"]), (&json!("hidden"), &json!(16)));
    assert_eq!(session.until_closed().await, Some(4003));
    assert_eq!(admin.code("POST", "/v1/takeouts", json!({})).await, "erased");
    assert_eq!(admin.code("GET", &takeout, Value::Null).await, "erased");
    assert_eq!(hearth_stories::media::fetch("GET", &ready["url"], &[], b"").await.status(), 403);
    let hold = json!({"name": "late", "user_ids": [USER]});
    assert_eq!(admin.code("POST", "/v1/legal-holds", hold).await, "erased");
    // An incremental backup must not report the tenant's files as lost.
    mesh.run_ok(&["backup", "create", "--to", &url]);
    let proof = tempfile::NamedTempFile::new().unwrap();
    let path = proof.path().to_str().unwrap();
    let verify = ["admin", "verify", path, "--keys", path];
    fs::write(path, hidden.to_string()).unwrap();
    assert_fails(mesh.command(&verify), "not purged yet").await;
    mesh.purge("eu");
    markers::assert_absent(mesh.dir(), &planted, CONTROL);
    assert_eq!(erasure::show(&admin, &hidden).await["state"], "purged");
    let mut status = run(&mesh, &STATUS);
    fs::write(path, status.to_string()).unwrap();
    mesh.run_ok(&verify);
    status["tenant"] = json!("demo");
    fs::write(path, status.to_string()).unwrap();
    assert_fails(mesh.command(&verify), "signed for another tenant").await;

    for next in [world.clone(), with_acme(&world, "eu", 0)] {
        mesh.kill_9();
        set_world(&mesh, &next);
        mesh.start();
        neighbour.assert_untouched().await;
    }
    let newcomer = User::with_roles(&mesh, "acme", "new", &[]);
    assert_eq!(newcomer.code("POST", "/v1/groups", json!({"name": "g"})).await, "erased");

    mesh.kill_9();
    fs::write(regional, older).unwrap();
    set_world(&mesh, &world);
    assert_fails(mesh.command(&["up"]), "older than the erasure of a tenant").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_hold_stops_the_erasure_of_a_tenant_which_can_then_still_be_cancelled() {
    let mut mesh = Mesh::in_world(&with_acme(&load_world("one-region"), "eu", 10));
    let admin = User::with_roles(&mesh, "acme", "zq-admin", &ROLES);
    let (ann, neighbour) =
        (User::with_roles(&mesh, "acme", "zq-ann", &[]), Neighbour::new(&mesh).await);
    let id = group(&ann, json!({"name": "g", "members": []})).await;
    send(&ann, &id, "1", json!({"body": "zq-text"})).await;

    let backups = Backups::of(&mesh);
    let pending = run(&mesh, &ERASE);
    until_inbox(&ann, "erased").await;
    let hold = json!({"name": "case", "user_ids": ["zq-ann"]});
    let hold = text(&admin.request_ok("POST", "/v1/legal-holds", hold).await["legal_hold_id"]);
    assert_eq!(ann.code("DELETE", "/v1/users/me", Value::Null).await, "erased");
    assert_eq!(admin.code("DELETE", &super::grace::path(&pending), Value::Null).await, "erased");
    // Nothing marks the end of the grace period while a hold exists.
    tokio::time::sleep(std::time::Duration::from_secs(12)).await;
    assert_eq!(run(&mesh, &STATUS)["legal_hold_ids"], json!([hold]));
    admin.request_ok("POST", "/v1/takeouts", json!({"user_id": "zq-ann"})).await;
    let takeout = admin.request_ok("POST", "/v1/takeouts", json!({"legal_hold_id": hold})).await;
    let path = format!("/v1/takeouts/{}", text(&takeout["takeout_id"]));
    let url =
        eventually("the takeout", || async { admin.get(&path).await.get("url").cloned() }).await;
    assert_eq!(hearth_stories::media::fetch("GET", &url, &[], b"").await.status(), 200);
    mesh.run_ok(&["admin", "erasure", "cancel", &text(&pending["erasure_id"])]);
    until_inbox(&ann, "").await;
    let history = ann.get(&format!("/v1/conversations/{id}/messages")).await;
    assert_eq!(history["messages"][0]["body"], "zq-text");
    assert_fails(mesh.command(&ERASE), &hold).await;

    admin.delete(&format!("/v1/legal-holds/{hold}")).await;
    let of_ann = erasure::request(&admin, json!({"user_id": "zq-ann"})).await;
    erasure::until_state(&admin, &run(&mesh, &ERASE), "hidden").await;
    backups.add(&mesh);
    mesh.purge("eu");
    assert_eq!(erasure::show(&admin, &of_ann).await["state"], "purged");
    markers::assert_absent(mesh.dir(), &["zq-admin", "zq-ann", "zq-text"], CONTROL);
    neighbour.assert_untouched().await;

    mesh.kill_9();
    fs::remove_dir_all(mesh.dir()).unwrap();
    let skip = format!("--skip-decisions-since={}", pending["requested_ms"]);
    let restore = ["backup", "restore", "--from", backups.url(), "--backup", &backups.id, &skip];
    assert_fails(mesh.command(&restore), "pass --tenant acme").await;
    mesh.run_ok(&[&restore[..], &["--tenant", "acme"]].concat());
    mesh.start();
    until_inbox(&ann, "").await;
    admin.until_job(&format!("/v1/legal-holds/{hold}"), "active").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_restore_erases_a_removed_tenant_again_before_it_can_be_removed_again() {
    let world = small_world();
    let mut mesh = Mesh::in_world(&with_acme(&world, "global", 0));
    let admin = User::with_roles(&mesh, "acme", ADMIN, &ROLES);
    let (planted, neighbour) = (plant(&mesh, &admin).await, Neighbour::new(&mesh).await);
    let backups = Backups::of(&mesh);
    let (url, erased) = (backups.url(), run(&mesh, &ERASE));
    backups.add(&mesh);
    mesh.purge("global");
    markers::assert_absent(mesh.dir(), &planted, CONTROL);
    mesh.stop();
    set_world(&mesh, &world);
    mesh.start();
    // The newest backup has the new world, but that of the tenant's zone has its data.
    mesh.run_ok(&["backup", "create", "--to", url, "--zone", "eu"]);

    mesh.kill_9();
    fs::remove_dir_all(mesh.dir()).unwrap();
    mesh.run_ok(&["backup", "restore", "--from", url]);
    let restored = fs::read_to_string(mesh.dir().join("world.toml")).unwrap();
    set_world(&mesh, &world);
    assert_fails(mesh.command(&["up"]), "hearth admin tenant erase acme").await;
    set_world(&mesh, &restored);
    mesh.start();
    assert_eq!(admin.code("GET", "/v1/inbox", Value::Null).await, "erased");
    let repeated = run(&mesh, &ERASE);
    assert_eq!(repeated["requested_ms"], erased["requested_ms"]);
    mesh.purge("global");
    markers::assert_absent(mesh.dir(), &planted, CONTROL);
    mesh.stop();
    set_world(&mesh, &world);
    mesh.start();
    neighbour.assert_untouched().await;
}
