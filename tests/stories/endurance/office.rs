//! The traffic of the endurance test that uses the services. In each round, a new guest joins a
//! long-lived group, uses every feature, and is erased.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use hearth_stories::check::Checker;
use hearth_stories::e2ee::{Offline, Online};
use hearth_stories::load::Group;
use hearth_stories::media::filler;
use hearth_stories::mesh::Mesh;
use hearth_stories::mqtt::{Connect, Mqtt};
use hearth_stories::push::Receivers;
use hearth_stories::user::{User, text};
use hearth_stories::{erasure, eventually, http};
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use wire::ConversationId;

use super::STEADY;

const PASSWORD: &str = "seven lamps in the harbour";

pub(super) struct Office {
    host: User,
    group: String,
    /// The path of the group's incoming webhook.
    hook: String,
    /// Two members of an end-to-end encrypted group.
    devices: [Online; 2],
    mls_group: ConversationId,
    pushes: Receivers,
    webhooks: Checker,
    export: PathBuf,
    _exporter: Child,
    /// The `seq` of the host's message and its file, for each round.
    posts: Vec<(u64, String)>,
}

fn token(mesh: &Mesh, user: &str, options: &[&str]) -> String {
    let args = [&["token", "--ttl", "86400", "--user", user], options].concat();
    mesh.run_ok(&args).trim().to_owned()
}

fn sign_in(mesh: &Mesh, user: &str, options: &[&str]) -> User {
    User::with_token(mesh.edge(STEADY), token(mesh, user, options))
}

fn file(round: usize) -> Vec<u8> {
    filler(50_000 + round)
}

impl Office {
    pub(super) async fn open(mesh: &Mesh, pushes: Receivers, dir: &Path) -> Self {
        let host = sign_in(mesh, "host", &["--role", "tenant_admin"]);
        sign_in(mesh, "absent", &[]).register("phone", pushes.browser("absent")).await;
        let (group, webhooks) = (host.group(&["absent"]).await, Checker::start().await);
        let subscription =
            json!({"url": webhooks.url, "events": ["message.new"], "conversation_id": group});
        host.request_ok("POST", "/v1/subscriptions", subscription).await;
        let hooks = format!("/v1/conversations/{group}/hooks");
        let hook = text(&host.request_ok("POST", &hooks, json!({"name": "CI"})).await["url"]);
        let hook = hook.strip_prefix(&host.edge).unwrap().to_owned();

        let device =
            |user| Offline::with_token(vec![host.edge.clone()], user, token(mesh, user, &[]));
        let devices = [device("kim").connect().await, device("lee").connect().await];
        let mls_group = devices[0].group(&["lee"]).await;

        let export = ["export", "file", "export.jsonl", "--zone", "global", "--cursor", "cursor"];
        let mut export = Command::from(mesh.command(&export));
        let _exporter = export.current_dir(dir).kill_on_drop(true).spawn().unwrap();
        let (export, posts) = (dir.join("export.jsonl"), Vec::new());
        Self { host, group, hook, devices, mls_group, pushes, webhooks, export, _exporter, posts }
    }

    pub(super) async fn host_guest(&mut self, mesh: &Mesh) {
        let (host, group, round) = (&self.host, &self.group, self.posts.len());
        let (guest, guest_id) = self.register(round).await;
        host.change_members(group, json!({"add": [guest_id]})).await;
        let _session = guest.connect().await;

        let (word, media_id) = (format!("round{round}"), host.upload(&file(round)).await);
        let post = json!({"body": word, "attachments": [{"media_id": media_id}]});
        let seq = host.send_fields(group, post).await["seq"].as_u64().unwrap();
        self.pushes.wait_for("absent", |push| push["payload"]["seq"] == seq).await;
        guest.expect_hits(&word, &[&word]).await;
        let reaction = format!("/v1/conversations/{group}/messages/{seq}/reactions/%F0%9F%91%8D");
        guest.request_ok("PUT", &reaction, Value::Null).await;
        let reply = guest.send_fields(group, json!({"body": "reply", "thread": seq})).await;
        let reply = reply["seq"].as_u64().unwrap();
        guest.edit(group, reply, "edited").await;
        // The host would reach the daily limit of reports.
        let report = guest.report(group, seq).await;
        assert!(report.status < 300, "{report:?}");
        assert_eq!(host.resolve(&report.body, "dismiss").await.status, 200);
        host.request_ok("POST", &self.hook, json!({"body": "built", "client_msg_id": word})).await;

        let address = text(&mesh.ready["regions"][2]["mqtt"]);
        let (mut sensor, _) = Mqtt::session(&address, &Connect::new(5, "", &guest.token)).await;
        assert_eq!(sensor.send(&format!("c/{group}"), &[], b"21").await.reason, 0);
        sensor.disconnect().await;

        let [sender, receiver] = &mut self.devices;
        sender.send(self.mls_group, &word).await;
        while receiver.next_message().await.content.body != word {}
        while sender.next_message().await.content.body != word {}

        let takeout = guest.start_job("takeout", json!({})).await;
        guest.until_job(&takeout, "ready").await;
        let erasure = erasure::request(host, json!({"user_id": guest_id})).await;
        erasure::until_state(host, &erasure, "hidden").await;
        self.posts.push((seq, media_id));
    }

    /// Creates a built-in account, and returns its login and user ID.
    async fn register(&self, round: usize) -> (User, String) {
        // An interrupted registration may have taken its name, so each attempt uses a new one.
        let username = eventually("a registration", || async {
            let invitation = self.host.request_ok("POST", "/v1/invitations", json!({})).await;
            let username = format!("guest-{round}-{}", rand::random::<u32>());
            let account =
                json!({"code": invitation["code"], "username": username, "password": PASSWORD});
            let response = self.host.attempt("POST", "/v1/accounts", &account).await?;
            assert_eq!(response.status, 201, "{response:?}");
            Some(username)
        })
        .await;
        let login = json!({"username": username, "password": PASSWORD, "device_id": "laptop"});
        let tokens = self.host.request_ok("POST", "/v1/login", login).await;
        let guest = User::with_token(self.host.edge.clone(), text(&tokens["token"]));
        (guest, text(&tokens["user_id"]))
    }

    /// Waits until each of the host's messages has been posted to the webhook and exported.
    pub(super) async fn assert_delivered(&self) {
        let has_all = |seqs: BTreeSet<Option<u64>>| {
            self.posts.iter().all(|(seq, _)| seqs.contains(&Some(*seq))).then_some(())
        };
        let seq = |event: &Value| event["payload"]["seq"].as_u64();
        eventually("all webhooks", || async {
            has_all(self.webhooks.seen(&self.group).iter().map(|it| seq(&it.json)).collect())
        })
        .await;
        eventually("the export", || async {
            let export = std::fs::read_to_string(&self.export).unwrap();
            let records = export.lines().filter(|line| line.contains(&self.group));
            has_all(
                records
                    .map(|line| serde_json::from_str(line).ok().as_ref().and_then(seq))
                    .collect(),
            )
        })
        .await;
    }

    /// Checks the host's files, and returns the bodies of all messages in the office and in `groups`.
    pub(super) async fn read_everything(&self, mesh: &Mesh, groups: &[Group]) -> Vec<Value> {
        let host = self.host.in_region(mesh, STEADY);
        for (round, (seq, media_id)) in self.posts.iter().enumerate() {
            assert_eq!(host.message(&self.group, *seq).await["body"], format!("round{round}"));
            assert!(*host.download(media_id).await.body() == file(round), "the file of {round}");
        }
        let mut messages = http::history(&host.edge, &self.group, &host.token).await;
        for group in groups {
            let token = token(mesh, &format!("writer-{}-1-0", group.home), &[]);
            messages
                .extend(http::history(&host.edge, &group.conversation.to_string(), &token).await);
        }
        messages.iter_mut().map(|message| message["body"].take()).collect()
    }
}
