//! Loses servers and a region of the layout that the guide recommends, then purges and restores it.
//! Twelve hosts share the machine, so this test has no expectation of time.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use client::Trust;
use hearth_stories::load::{Load, Pace};
use hearth_stories::{eventually_within, http, markers};
use serde_json::{Value, json};
use wire::Durability;

use super::{EDGES, RECOVERY_TIMEOUT, chat_lines, script};

const REGIONS: [&str; 3] = ["eu", "us", "ap"];
const LOST_SERVERS: [&str; 3] = ["eu-db-1", "us-db-2", "ap-db-3"];
const LOST_REGION: [&str; 4] = ["ap-db-1", "ap-db-2", "ap-db-3", "ap-1"];
/// Texts that are deleted while a region is down. Some servers get the second only as a hint.
const DELETED: [&str; 2] = ["quince-before-the-loss", "walrus-during-the-loss"];
const KEPT: &str = "zither-that-stays";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: hosts"]
async fn nine_servers_survive_losses_and_are_purged_and_restored() {
    let Some(dir) = std::env::var_os("HOSTS_DIR").map(PathBuf::from) else {
        return test_cluster::skip("no hosts: run `tests/soak hosts`");
    };
    operate("install", &[]).await;
    let keys = dir.join("keys");
    let multi = start(&keys, Durability::MultiRegion).await;
    let single = start(&keys, Durability::Region).await;
    let groups = multi.groups.iter().chain(&single.groups);
    let mut groups: Vec<_> = groups.map(|group| group.conversation.to_string()).collect();
    let ann = User::new(&keys, "ann");
    let diary = ann.call("POST", "/v1/groups", json!({"name": "Diary"})).await;
    let diary = diary["conversation_id"].as_str().unwrap();
    ann.send(diary, KEPT).await;
    let first = ann.send(diary, DELETED[0]).await;

    operate("lose", &LOST_SERVERS).await;
    until_all_homes_commit(&multi).await;
    until_all_homes_commit(&single).await;
    let second = ann.send(diary, DELETED[1]).await;
    single.finish().await.assert_clean();
    operate("boot", &LOST_SERVERS).await;
    for server in servers() {
        markers::assert_present(&files_of(&dir, &server), &[KEPT, DELETED[0]]);
    }

    operate("lose", &LOST_REGION).await;
    until_all_homes_commit(&multi).await;
    for seq in [first, second] {
        ann.call("DELETE", &format!("/v1/conversations/{diary}/messages/{seq}"), Value::Null).await;
    }
    operate("boot", &LOST_REGION).await;
    until_all_homes_commit(&multi).await;
    multi.finish().await.assert_clean();

    operate("purge", &[]).await;
    for server in servers() {
        markers::assert_absent(&files_of(&dir, &server), &DELETED, KEPT);
    }
    for machine in REGIONS.map(|region| format!("{region}-1")) {
        let found = markers::find(&files_of(&dir, &machine), &DELETED);
        assert!(found.is_empty(), "{found:?}");
    }

    groups.push(diary.to_owned());
    let [multi, single] =
        ["multi-region", "region"].map(|it| User::new(&keys, &format!("watcher-{it}")));
    let readers = [&multi, &multi, &multi, &single, &single, &single, &ann];
    let mut before = Vec::new();
    for (reader, group) in readers.iter().zip(&groups) {
        before.push(reader.history(EDGES[0], group).await);
    }
    operate("restore", &[]).await;
    for edge in EDGES {
        for ((reader, group), before) in readers.iter().zip(&groups).zip(&before) {
            assert_eq!(reader.history(edge, group).await, *before, "{group} at {edge}");
        }
    }
    assert!(ann.send(diary, "after the restore").await > second);
}

async fn operate(verb: &str, hosts: &[&str]) {
    script("recommended", &[&[verb], hosts].concat()).await;
}

async fn start(keys: &Path, durability: Durability) -> Load {
    let pace = Pace { writers: 1, pause: Duration::from_secs(5), durability };
    let from = |region: usize| (0..3).map(|n| EDGES[(region + n) % 3].to_owned()).collect();
    let edges = (0..3).map(from).collect();
    Load::start_with_texts(keys, edges, Trust::system(), pace, Some(chat_lines())).await
}

async fn until_all_homes_commit(load: &Load) {
    let since = Instant::now();
    eventually_within(RECOVERY_TIMEOUT, "new messages in every home region", || async {
        (1..=3).all(|home| load.acked_since(home, since) >= 6).then_some(())
    })
    .await;
}

fn servers() -> impl Iterator<Item = String> {
    REGIONS.into_iter().flat_map(|region| (1..=3).map(move |n| format!("{region}-db-{n}")))
}

/// Returns the path of a host's /var/lib.
fn files_of(dir: &Path, host: &str) -> PathBuf {
    let pid = std::fs::read_to_string(dir.join(host).join("pid")).unwrap();
    format!("/proc/{}/root/var/lib", pid.trim()).into()
}

struct User {
    token: String,
}

impl User {
    fn new(keys: &Path, name: &str) -> Self {
        let issuer = auth::DevIssuer::load(keys).unwrap();
        let (tenant, user) = ("demo".parse().unwrap(), name.parse().unwrap());
        let now_ms = tasks::clock::unix_time().as_millis() as u64;
        Self { token: issuer.issue(&tenant, &user, None, 3_600, now_ms) }
    }

    /// Repeats a request while the deployment is unavailable.
    async fn call(&self, method: &str, path: &str, body: Value) -> Value {
        let response = eventually_within(RECOVERY_TIMEOUT, path, || async {
            let response = http::try_call(method, EDGES[0], path, &self.token, &body).await;
            response.ok().filter(|it| it.status < 500 && it.status != 429)
        })
        .await;
        assert!(response.status < 300, "{method} {path}: {}", response.body);
        response.body
    }

    /// Returns the message's `seq`.
    async fn send(&self, group: &str, text: &str) -> u64 {
        let message = json!({"conversation_id": group, "client_msg_id": &text[..1], "body": text});
        self.call("POST", "/v1/messages", message).await["seq"].as_u64().unwrap()
    }

    /// Returns the `seq`, sender and text of each message.
    async fn history(&self, edge: &str, group: &str) -> Vec<[Value; 3]> {
        let history = http::history(edge, group, &self.token).await;
        assert!(!history.is_empty(), "{group} has messages");
        history.iter().map(|it| ["seq", "sender", "body"].map(|key| it[key].clone())).collect()
    }
}
