//! Tests of `hearth up --url`, the production server of a team.

mod app_keys;
mod backups;
mod cold_history;
mod https;
mod naming;
mod server;
mod upgrade;

use std::fs;

use hearth_stories::user::User;
use hearth_stories::{eventually, http};
use net::Net as _;
use serde_json::{Value, json};

use self::server::{Server, free_address};
use crate::text;

const PASSWORD: &str = "a lantern by the window";

async fn post(url: &str, path: &str, body: Value) -> Value {
    let attempt = || async {
        let response = http::request("POST", url, path, None, body.to_string()).await.unwrap();
        (response.status != 503).then_some(response)
    };
    let response = eventually(path, attempt).await;
    assert!(response.status < 300, "{path}: {}", response.body);
    response.body
}

async fn log_in(url: &str, name: &str) -> User {
    let login =
        json!({"tenant": "team", "username": name, "password": PASSWORD, "device_id": "laptop"});
    User::with_token(url.to_owned(), text(&post(url, "/v1/login", login).await["token"]))
}

/// Returns the new user's ID.
async fn register(url: &str, code: &Value, name: &str) -> String {
    let account = json!({"code": code, "username": name, "password": PASSWORD});
    text(&post(url, "/v1/accounts", account).await["user_id"])
}

async fn wait_for(user: &User, path: &str, is_done: impl Fn(&Value) -> bool) -> Value {
    eventually(path, || async { Some(user.get(path).await).filter(&is_done) }).await
}

async fn next_backup(admin: &User) {
    let now_ms = tasks::clock::unix_ms();
    wait_for(admin, "/v1/backups", |it| {
        it["last_success_ms"].as_u64() > Some(now_ms) && it["error"].is_null()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_starts_with_one_command_and_survives_the_loss_of_its_data_directory() {
    let mut server = Server::new();
    let url = format!("http://{}", free_address().await);
    let args = format!("--url {url} --backup-to backups");
    let ready = server.start(&args).await;
    assert_eq!((&ready["url"], &ready["tenant"]), (&json!(url), &json!("team")));
    assert_eq!(ready["setup_url"], format!("{url}/#setup={}", text(&ready["setup_code"])));
    assert_eq!(ready["regions"][0]["mqtt"], "");
    register(&url, &ready["setup_code"], "ann").await;
    let ann = log_in(&url, "ann").await;
    wait_for(&ann, "/v1/users", |it| it["users"][0]["display_name"] == "ann").await;
    let groups = wait_for(&ann, "/v1/groups", |it| it["groups"][0]["joined"] == true).await;
    assert_eq!(groups["groups"][0]["name"], "general");
    assert_eq!(groups["groups"][0]["member_count"], 1);
    let general = text(&groups["groups"][0]["conversation_id"]);
    let hooks = format!("/v1/conversations/{general}/hooks");
    assert_eq!(ann.status("GET", &hooks, Value::Null).await, 200, "the first admin is an owner");
    let invitation = ann.request_ok("POST", "/v1/invitations", json!({})).await;
    assert!(text(&invitation["url"]).starts_with(&url));
    for (name, status) in [("\u{430}nn", 400), ("\u{391}\u{39d}\u{39d}", 409)] {
        let account = json!({"code": invitation["code"], "username": name, "password": PASSWORD});
        assert_eq!(ann.status("POST", "/v1/accounts", account).await, status, "{name}");
    }
    let bob = register(&url, &invitation["code"], "bob").await;
    assert_eq!(
        log_in(&url, "bob").await.code("GET", "/v1/backups", Value::Null).await,
        "forbidden"
    );
    let me = ann.get("/v1/users/me").await;
    assert_eq!(me["roles"].as_array().unwrap().len(), 3);
    assert_eq!(me["settings"]["notify"], "mentions");
    has_no_conveniences(&server, &ann, &general).await;
    reloads_tenants(&server, &url, &ann).await;

    // A failed backup stops neither the chat nor a restart.
    next_backup(&ann).await;
    server.logs("check that the backup disk is mounted").await;
    assert_eq!(ann.get("/v1/backups").await["on_data_disk"], true);
    server.kill().await;
    fs::rename(server.path("backups"), server.path("away")).unwrap();
    server.write("backups", "");
    let ready = server.start(&args).await;
    assert!(ready["setup_code"].is_null() && ready["setup_url"].is_null());
    let failed = wait_for(&ann, "/v1/backups", |it| it["error"].is_string()).await;
    assert!(failed["last_success_ms"].is_u64(), "{failed}");
    let admin = text(&ready["regions"][0]["admin"]);
    assert!(http::counter(&admin, "hearth_backup_failures_total{zone=\"team\"}").await > 0);
    let report = server.run("hearth doctor").await;
    assert!(String::from_utf8_lossy(&report.stdout).contains("backup destination"), "{report:?}");
    let file = ann.upload(b"the minutes").await;
    let message = json!({"conversation_id": general, "client_msg_id": "m", "body": "kept", "attachments": [{"media_id": file}]});
    ann.request_ok("POST", "/v1/messages", message).await;
    // A link replaces the file atomically.
    std::os::unix::fs::symlink("away", server.path("link")).unwrap();
    fs::rename(server.path("link"), server.path("backups")).unwrap();
    next_backup(&ann).await;

    server.start(&format!("--url {url} --no-backups")).await;
    let lost = log_in(&url, "ann").await;
    server.kill().await;
    fs::remove_dir_all(server.path("data")).unwrap();
    let hint = server.fails(&format!("hearth up {args}"), "has backups").await;
    let restored = server.run(hint.split('`').nth(1).unwrap()).await;
    let advice = String::from_utf8_lossy(&restored.stderr);
    assert!(restored.status.success() && advice.contains("as before"), "{advice}");
    server.fails("hearth up", &format!("hearth up --url {url}")).await;
    assert!(server.start(&args).await["setup_code"].is_null());
    assert_eq!(lost.status("GET", "/v1/accounts", Value::Null).await, 401);
    assert_eq!(&ann.download(&file).await.body()[..], b"the minutes");
    let history = format!("/v1/conversations/{general}/messages");
    assert!(log_in(&url, "bob").await.get(&history).await.to_string().contains("kept"));
    assert_eq!(ann.get("/v1/groups").await["groups"].as_array().unwrap().len(), 1);
    next_backup(&ann).await;

    // An erasure is purged and attested without an operator, once the schedule is due.
    let erasure = ann.request_ok("POST", "/v1/erasures", json!({"user_id": bob})).await;
    let path = format!("/v1/erasures/{}", text(&erasure["erasure_id"]));
    wait_for(&ann, &path, |it| it["state"] == "hidden").await;
    server.write("data/main/services/last-purge-1", "1");
    server.start(&args).await;
    let purged = wait_for(&ann, &path, |it| it["state"] == "purged").await;
    assert!(purged["attestations"][0]["jws"].is_string(), "{purged}");
    next_backup(&ann).await;

    // A copy that has taken the destination stops the backups, but not the chat.
    server.kill().await;
    server.run_ok("hearth backup restore --from backups --data drill").await;
    server.run_ok("hearth backup create --to backups --data drill").await;
    server.start(&args).await;
    let lost = wait_for(&ann, "/v1/backups", |it| it["error"].is_string()).await;
    let take_back = text(&lost["error"]).split('`').nth(3).unwrap().to_owned();
    ann.send(&general, "since the drill").await;
    server.run_ok(&format!("hearth backup create --to backups {take_back}")).await;
    next_backup(&ann).await;
    server.fails("hearth backup create --to backups --data drill", "superseded").await;
    server.kill().await;
    fs::remove_dir_all(server.path("data")).unwrap();
    server.run_ok("hearth backup restore --from backups").await;
    server.start(&args).await;
    assert!(ann.get(&history).await.to_string().contains("since the drill"));
}

async fn has_no_conveniences(server: &Server, admin: &User, group: &str) {
    assert_eq!(admin.get("/v1/config").await["dev_login"], false);
    assert_eq!(admin.status("POST", "/v1/dev/token", json!({"user": "eve"})).await, 404);
    server.fails("hearth token --user eve", "no development key").await;
    server.fails("hearth region kill main", "simulates no failures").await;
    assert!(!server.path("data/keys/dev.pem").exists());
    assert_eq!(server.run("find data backups -perm /077").await.stdout, b"");
    let hook =
        json!({"url": "https://127.0.0.1:1/", "conversation_id": group, "events": ["message.new"]});
    let refused = admin.request("POST", "/v1/subscriptions", hook).await.body;
    assert!(refused.to_string().contains("public"), "{refused}");
    assert!(admin.get("/v1/push/vapid").await["public_key"].is_string());
}

async fn reloads_tenants(server: &Server, url: &str, admin: &User) {
    let world = server.read("data/world.toml");
    server.write("data/world.toml", &world.replace("cores = 1", "cores = 2"));
    server.reload("needs a restart").await;
    server.fails("hearth reload", "needs a restart").await;
    server.write("data/world.toml", &format!("{world}sends_burst = 76\ndisplay_name = 'Acme'\n"));
    assert!(server.run_ok("hearth reload").await.contains("world.toml"));
    assert_eq!(admin.get("/v1/config").await["team_name"], "Acme");
    assert_eq!(admin.get("/v1/limits").await["sends_burst"], 76);
    assert_eq!(server.run_ok("hearth ready").await, "ready\n");
    let guests =
        "[[tenant]]\nname = 'guests'\nzone = 'team'\ndurability = 'region'\naccounts = true\n";
    server.write(
        "data/world.toml",
        &format!("{world}sends_burst = 77\nerasure_grace_s = 0\n{guests}"),
    );
    server.reload("&tenant=guests").await;
    assert_eq!(admin.get("/v1/limits").await["sends_burst"], 77);
    let log = server.read("log");
    let code = log.split_once("#setup=").unwrap().1.split_once('&').unwrap().0;
    let account =
        json!({"tenant": "guests", "code": code, "username": "gus", "password": PASSWORD});
    post(url, "/v1/accounts", account).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mistakes_of_an_operator_harm_neither_the_data_nor_the_backups() {
    let mut server = Server::new();
    let url = format!("http://{}", free_address().await);
    let args = format!("--url {url} --backup-to backups");
    server.start(&args).await;
    let latest = server.path("backups/team/latest");
    eventually("a backup", || async { fs::read_to_string(&latest).ok() }).await;
    backs_up_the_world_in_effect(&server).await;

    let up = format!("hearth up --url http://{}", free_address().await);
    server.fails(&format!("{up} --data dtaa"), "--no-backups").await;
    let hint = server.fails(&format!("{up} --data dtaa --backup-to backups"), "Check --data").await;
    assert!(hint.contains("min old") && hint.contains("supersedes the server"), "{hint}");
    for (dir, reason) in [
        ("backups", "backup destination"),
        ("backups/team/new", "backup destination"),
        ("data/main", "inside the data directory"),
        ("data/new", "inside the data directory"),
    ] {
        server.fails(&format!("{up} --data {dir}"), reason).await;
        assert!(!server.path(dir).join("hearth.lock").exists());
    }
    // A zone's backups are in a folder with its name.
    let beside = format!("{up} --data home/team --backup-to home");
    server.fails(&beside, "inside the data directory").await;
    server.fails("hearth backup create --to missing/../data", "does not exist").await;

    // A directory in whose place a restored backup has run is refused before it starts a new era.
    server.kill().await;
    fs::rename(server.path("data"), server.path("old")).unwrap();
    server.run_ok("hearth backup restore --from backups").await;
    server.start(&format!("--url {url} --no-backups")).await;
    server.kill().await;
    server.run_ok("hearth backup create --to backups").await;
    let stale = server.run(&format!("hearth up {args} --data old --accept-loss main")).await;
    let log = String::from_utf8_lossy(&stale.stderr);
    assert!(log.contains("superseded") && !log.contains("has lost data"), "{log}");

    // Accepting the loss of everything would make an empty backup the newest one.
    server.start(&args).await;
    let has_worked = || server.read("data/backup-schedule.json").contains("\"team\"");
    eventually("a backup", || async { has_worked().then_some(()) }).await;
    server.kill().await;
    for lost in ["data/main/store", "data/main"] {
        fs::remove_dir_all(server.path(lost)).unwrap();
        for option in ["", " --accept-loss main"] {
            let emptied = server.run(&format!("hearth up {args}{option}")).await;
            let log = String::from_utf8_lossy(&emptied.stderr);
            assert!(
                log.contains("has lost its whole database") && !emptied.status.success(),
                "{log}"
            );
        }
    }
}

async fn backs_up_the_world_in_effect(server: &Server) {
    let world = server.read("data/world.toml");
    let applied = format!("{world}sends_burst = 77\n");
    server.write("data/world.toml", &applied);
    server.reload("reloaded").await;
    server.write("data/kms.toml", "bogus = ");
    for edited in [format!("{applied}bogus = "), format!("{world}sends_burst = 78\n")] {
        server.write("data/world.toml", &edited);
        server.run_ok("hearth backup create --to manual").await;
        server.run_ok("hearth backup settings --from manual --out saved").await;
        assert_eq!(server.read("saved/world.toml"), applied);
        assert!(!server.path("saved/kms.toml").exists());
    }
    fs::remove_file(server.path("data/kms.toml")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_deletes_expired_backups() {
    let mut server = Server::new();
    let world = include_str!("../../topology/worlds/team.toml");
    server.write("brief.toml", &world.replace("[[zone]]", "[[zone]]\nbackup_days = 0"));
    let url = format!("http://{}", free_address().await);
    let args = format!("--url {url} --world brief.toml --backup-to backups");
    server.start(&args).await;
    let latest = server.path("backups/team/latest");
    let id = eventually("a backup", || async { fs::read_to_string(&latest).ok() }).await;
    let manifest = server.path(&format!("backups/team/backups/{id}/manifest"));
    // A purge is followed by a new full backup.
    server.run_ok("hearth admin purge --zone team").await;
    eventually("its deletion", || async { (!manifest.exists()).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_and_the_backups_of_a_demo_are_refused() {
    let mut server = Server::new();
    server.start("--world one-region").await;
    server.run_ok("hearth backup create --to backups").await;
    server.kill().await;
    let up = format!("hearth up --url http://{}", free_address().await);
    server.fails(&up, "development key").await;
    fs::remove_file(server.path("data/keys/dev.pem")).unwrap();
    server.fails(&up, "development key").await;
    server.run_ok("hearth backup restore --from backups --data restored").await;
    server.fails(&format!("{up} --data restored"), "development key").await;
    server.fails(&format!("{up} --data new --backup-to backups"), "backups of a demo").await;
    server.fails(&format!("{up} --data new --backup-to /proc/none"), "--backup-to").await;
    server.fails(&format!("{up} --data new --backup-to backups"), "another mesh").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_addresses_count_only_from_a_trusted_proxy() {
    // An edge rejects a malformed header if it reads it.
    for (networks, status) in
        [("192.0.2.0/24", 401), ("192.0.2.1 --trusted-proxy 127.0.0.0/8", 400)]
    {
        let (mut server, address) = (Server::new(), free_address().await);
        let args = format!("--behind-proxy --listen {address} --trusted-proxy {networks}");
        server.start(&format!("--url https://chat.test --no-backups {args}")).await;
        let (url, headers) = (format!("http://{address}"), vec![("x-forwarded-for", "me".into())]);
        let login = json!({"username": "ann", "password": PASSWORD, "device_id": "d"}).to_string();
        let response = http::request_with("POST", &url, "/v1/login", headers, login.into()).await;
        assert_eq!(response.unwrap().status, status, "{networks}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_setting_stops_the_start_with_one_line() {
    let server = Server::new();
    server.certificate("good", "chat.test", 2020..2200);
    server.certificate("other", "other.test", 2020..2200);
    server.certificate("old", "chat.test", 2020..2021);
    server.certificate("early", "chat.test", 2199..2200);
    for (args, reason) in [
        ("chat.test", "expected https://"),
        ("https://chat.test/team", "without a path"),
        ("https://ann@chat.test", "without a path"),
        ("https://*.test", "cannot connect"),
        ("http://chat.test", "loopback"),
        ("http://localhost.test --behind-proxy", "loopback"),
        ("http://localhost --listen 192.0.2.1:80", "only on loopback"),
        ("http://localhost --tls-cert good.pem --tls-key good.key", "https URL"),
        ("https://192.0.2.1", "DNS name"),
        ("https://chat.test --trusted-proxy 10.0.0.0/8", "--behind-proxy"),
        ("https://chat.test --behind-proxy --trusted-proxy 10.0.0.0/33", "expected a network"),
        ("https://chat.test --dev-login", "--dev-login"),
        ("https://chat.test --acme-ca good.key", "--acme-ca"),
        ("https://chat.test --acme-email ann", "--acme-email"),
        ("https://chat.test --tls-cert good.pem", "--tls-key"),
        ("https://chat.test --tls-cert none.pem --tls-key good.key", "cannot read"),
        ("https://chat.test --tls-cert good.pem --tls-key other.key", "does not match"),
        ("https://chat.test --tls-cert other.pem --tls-key other.key", "the name chat.test"),
        ("https://chat.test --tls-cert old.pem --tls-key old.key", "expired"),
        ("https://chat.test --tls-cert early.pem --tls-key early.key", "not valid yet"),
    ] {
        server.fails(&format!("hearth up --url {args}"), reason).await;
    }
    let address = free_address().await;
    let up = format!("hearth up --url http://{address}");
    for destination in ["ftp://backups", "data/backups", "good.pem"] {
        server.fails(&format!("{up} --backup-to {destination}"), "--backup-to").await;
    }
    let _taken = net::OsNet.listen(address).await.unwrap();
    server.fails(&up, "--behind-proxy").await;
    assert!(!server.path("data/founding").exists());
}
