//! Follows the upgrade guide with the server of a team that the last release has set up.

use std::fs;

use hearth_stories::e2ee::{Driver, Offline};
use hearth_stories::mesh::{hearth, release_source, released_hearth};
use hearth_stories::user::User;
use serde_json::{Value, json};

use super::server::{Server, free_address};
use super::{PASSWORD, log_in, next_backup, post, register, wait_for};
use crate::text;

/// Two accounts and what they have written. Their logins and devices date from the release.
struct Team {
    url: String,
    ann: User,
    bob: User,
    ann_id: String,
    bob_id: String,
    general: String,
    direct: String,
    /// The path of an incoming webhook.
    hook: String,
    /// The message and the file of each round.
    rounds: Vec<(String, String)>,
    secret_group: String,
    devices: [Driver; 2],
    recovery_code: String,
}

impl Team {
    async fn found(url: &str, setup_code: &Value) -> Self {
        let ann_id = register(url, setup_code, "ann").await;
        let ann = log_in(url, "ann").await;
        let invitation = ann.request_ok("POST", "/v1/invitations", json!({})).await;
        let bob_id = register(url, &invitation["code"], "bob").await;
        let bob = log_in(url, "bob").await;
        let groups = wait_for(&bob, "/v1/groups", |it| it["groups"][0]["joined"] == true).await;
        let general = text(&groups["groups"][0]["conversation_id"]);
        let direct = ann.direct(&bob_id).await;
        let hooks = format!("/v1/conversations/{general}/hooks");
        let hook = text(&ann.request_ok("POST", &hooks, json!({"name": "CI"})).await["url"]);
        let hook = hook.strip_prefix(url).unwrap().to_owned();

        let mut devices = [
            Driver::typescript_of(&release_source(), &device(url, "ann", "old").await).await,
            Driver::typescript_of(&release_source(), &device(url, "bob", "old").await).await,
        ];
        let group = json!({"name": "secret", "members": [bob_id], "encryption": "mls"});
        let secret_group = ann.create_group(group).await;
        devices[1].ok(json!({"do": "send", "conversation": secret_group, "body": "first"})).await;
        devices[0].ok(json!({"do": "read", "conversation": secret_group})).await;
        let recovery_code = text(&devices[0].ok(json!({"do": "backUp"})).await["code"]);
        let url = url.to_owned();
        let rounds = Vec::new();
        Self {
            url,
            ann,
            bob,
            ann_id,
            bob_id,
            general,
            direct,
            hook,
            rounds,
            secret_group,
            devices,
            recovery_code,
        }
    }

    /// Creates a third account and a direct conversation with it, and returns both IDs.
    async fn add_member(&self) -> (String, String) {
        let invitation = self.ann.request_ok("POST", "/v1/invitations", json!({})).await;
        let user = register(&self.url, &invitation["code"], "cid").await;
        let direct = self.ann.direct(&user).await;
        self.ann.send(&direct, "welcome").await;
        (user, direct)
    }

    /// Makes the third account an admin for as long as it takes to subscribe to the whole tenant.
    async fn demote_a_subscriber(&self, cid: &str) {
        let account = format!("/v1/accounts/{cid}");
        self.ann.request_ok("PATCH", &account, json!({"roles": ["tenant_admin"]})).await;
        let subscription = json!({"url": "https://hooks.invalid/", "events": ["message.edited"]});
        log_in(&self.url, "cid").await.request_ok("POST", "/v1/subscriptions", subscription).await;
        self.ann.request_ok("PATCH", &account, json!({"roles": []})).await;
    }

    /// Uses every feature once more, and checks everything that was written.
    async fn work(&mut self, word: &str) {
        let file = self.ann.upload(word.as_bytes()).await;
        self.ann.post(&self.direct, word, &[&file]).await;
        self.bob
            .request_ok("POST", &self.hook, json!({"body": "built", "client_msg_id": word}))
            .await;
        let send = json!({"do": "send", "conversation": self.secret_group, "body": word});
        self.devices[self.rounds.len() % 2].ok(send).await;
        self.rounds.push((word.to_owned(), file));
        self.assert_complete().await;
    }

    async fn assert_complete(&mut self) {
        let bob = log_in(&self.url, "bob").await;
        assert_eq!(bob.direct(&self.ann_id).await, self.direct);
        assert_eq!(self.ann.direct(&self.bob_id).await, self.direct);
        for ((word, file), seq) in self.rounds.iter().zip(1..) {
            assert_eq!(bob.message(&self.direct, seq).await["body"], *word);
            assert_eq!(bob.download(file).await.body(), word);
            bob.expect_hits(word, &[word]).await;
            assert_eq!(bob.message(&self.general, seq).await["body"], "built");
        }
        let page = bob.get(&format!("/v1/conversations/{}/messages", self.direct)).await;
        assert_eq!(page["head_seq"], self.rounds.len());
        let words = self.rounds.iter().map(|(word, _)| word.as_str());
        let expected: Vec<_> = ["first"].into_iter().chain(words).collect();
        for device in &mut self.devices {
            assert_eq!(read(device, &self.secret_group).await, expected);
        }
    }
}

/// Logs in on a new device, which has no keys yet.
async fn device(url: &str, name: &str, label: &str) -> Offline {
    // The driver names its device after the `user` of the result.
    let login = json!({"username": name, "password": PASSWORD, "device_id": format!("ts-{label}")});
    let token = text(&post(url, "/v1/login", login).await["token"]);
    Offline::with_token(vec![url.to_owned()], label, token)
}

async fn read(device: &mut Driver, group: &str) -> Vec<Value> {
    let mut history = device.ok(json!({"do": "read", "conversation": group})).await;
    history["messages"].as_array_mut().unwrap().iter_mut().map(|it| it["body"].take()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: upgrade"]
async fn a_team_of_the_release_is_upgraded_and_restored() {
    let mut server = Server::new();
    let url = format!("http://{}", free_address().await);
    // The later starts rely on the destination that the release has recorded.
    let args = format!("--url {url} --backup-every 1");
    server.program = released_hearth();
    let ready = server.start(&format!("{args} --backup-to backups")).await;
    let mut team = Box::pin(Team::found(&url, &ready["setup_code"])).await;
    let login = json!({"username": "bob", "password": PASSWORD, "device_id": "phone"});
    let phone = post(&url, "/v1/login", login).await;
    team.work("released").await;
    let (cid, welcome) = team.add_member().await;
    team.demote_a_subscriber(&cid).await;
    team.ann.request_ok("PUT", "/v1/retention", json!({"keep_s": 86_400})).await;
    next_backup(&team.ann).await;

    server.stop().await;
    server.program = hearth().into();
    server.start(&args).await;
    team.work("upgraded").await;
    next_backup(&team.ann).await;
    server.run_ok("hearth doctor").await;
    post(&url, "/v1/login/refresh", json!({"refresh_token": phone["refresh_token"]})).await;
    assert_eq!(team.ann.get("/v1/subscriptions").await["subscriptions"][0]["state"], "demoted");
    assert_eq!(team.ann.direct(&cid).await, welcome);
    assert_eq!(log_in(&url, "cid").await.message(&welcome, 1).await["body"], "welcome");
    assert_eq!(team.ann.get("/v1/retention").await["keep_s"], 86_400);
    let mut new_device = Driver::typescript(&device(&url, "ann", "new").await).await;
    new_device.ok(json!({"do": "restore", "code": team.recovery_code})).await;
    assert_eq!(read(&mut new_device, &team.secret_group).await[0], "first");
    team.work("again").await;
    next_backup(&team.ann).await;

    // Both versions have contributed to the chain of backups.
    server.kill().await;
    server.run_ok("hearth backup drill --from backups").await;
    fs::remove_dir_all(server.path("data")).unwrap();
    server.run_ok("hearth backup restore --from backups").await;
    server.start(&args).await;
    team.work("restored").await;

    server.stop().await;
    server.program = released_hearth();
    server.fails(&format!("hearth up {args}"), "Nothing was changed").await;
    fs::remove_dir_all(server.path("data")).unwrap();
    server.fails("hearth backup restore --from backups", "Use the version that wrote it").await;
}
