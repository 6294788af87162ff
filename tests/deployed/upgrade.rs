//! Upgrades from the last release to this build.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use hearth_stories::deployment::{Deployment, Node, NodeRole, REGIONS};
use hearth_stories::doctor::failed_checks;
use hearth_stories::load::{Load, Pace};
use hearth_stories::mesh::{Mesh, assert_fails, hearth, released_hearth};
use hearth_stories::user::User;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};

/// A single-region group in which each version writes, edits and searches.
struct Diary {
    token: String,
    id: String,
    entries: usize,
}

impl Diary {
    async fn create(edge: &str, token: String) -> Self {
        let group = json!({"name": "diary", "members": [], "durability": "region", "home_region": REGIONS[1]});
        let created = http::post(edge, "/v1/groups", &token, group).await;
        let id = created.body["conversation_id"].as_str().expect("a group").to_owned();
        Self { token, id, entries: 0 }
    }

    /// Adds an entry, and checks all earlier ones.
    async fn write(&mut self, edge: &str) {
        self.entries += 1;
        let (token, seq) = (&self.token, self.entries);
        let path = format!("/v1/conversations/{}/messages", self.id);
        // The first entry is sent again to check that deduplication works across versions.
        for seq in [1, seq] {
            let message = json!({"conversation_id": self.id, "client_msg_id": format!("m{seq}"), "body": "draft"});
            let sent = http::post(edge, "/v1/messages", token, message).await;
            assert_eq!(sent.body["seq"], seq, "{sent:?}");
        }
        let edit = json!({"client_msg_id": format!("e{seq}"), "body": format!("entry{seq}")});
        let edited = http::call("PATCH", edge, &format!("{path}/{seq}"), token, edit).await;
        assert_eq!(edited.status, 200, "{edited:?}");
        let expected: Vec<_> = (1..=seq).map(|seq| json!(format!("entry{seq}"))).collect();
        eventually("all entries in the history and the last in the index", || async {
            let history = http::history(edge, &self.id, token).await;
            let found = http::get(edge, &format!("/v1/search?q=entry{seq}"), token).await.body;
            let is_complete = history.iter().map(|it| &it["body"]).eq(&expected);
            (is_complete && found.to_string().contains(&self.id)).then_some(())
        })
        .await;
    }
}

/// Direct conversations, opened before and after the upgrade.
#[derive(Default)]
struct Pairs(Vec<String>);

impl Pairs {
    fn user(deployment: &Deployment, pair: usize, side: usize) -> User {
        let edge = deployment.edges_from(1).swap_remove((pair + side) % REGIONS.len());
        User::with_token(edge, deployment.token("demo", &format!("pair-{pair}-{side}"), &[]))
    }

    /// Adds a pair in two regions, which has the same inbox entry and sees each other's presence.
    async fn add(&mut self, deployment: &Deployment) {
        let pair = self.0.len();
        let [sender, receiver] = [0, 1].map(|side| Self::user(deployment, pair, side));
        let id = sender.direct(&format!("pair-{pair}-1")).await;
        assert_eq!(sender.send(&id, "hello").await, 1);
        eventually("an unread message", || async {
            let entry = receiver.get("/v1/inbox").await["conversations"][0].take();
            (entry["conversation_id"] == id && entry["unread"] == 1).then_some(())
        })
        .await;
        sender.show_presence("everyone").await;
        let _session = sender.connect().await;
        receiver.wait_until_sees(&format!("pair-{pair}-0"), "online").await;
        self.0.push(id);
    }

    async fn assert_found(&self, deployment: &Deployment) {
        for (pair, id) in self.0.iter().enumerate() {
            let receiver = Self::user(deployment, pair, 1);
            assert_eq!(receiver.direct(&format!("pair-{pair}-0")).await, *id);
            assert_eq!(receiver.message(id, 1).await["body"], "hello");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: upgrade"]
async fn the_data_directory_of_the_release_opens_and_the_release_then_rejects_it() {
    let release = released_hearth();
    for stop in [Mesh::kill_9, Mesh::stop] {
        let mut mesh = Mesh::up_with_program(&release);
        let mut diary = Diary::create(&mesh.edge(REGIONS[0]), mesh.token("ann")).await;
        diary.write(&mesh.edge(REGIONS[0])).await;
        stop(&mut mesh);
        mesh.start_program(hearth());
        for region in REGIONS {
            diary.write(&mesh.edge(region)).await;
        }
        stop(&mut mesh);
        let mut up = Command::new(&release);
        up.arg("up").arg("--data").arg(mesh.dir());
        assert_fails(up, "Nothing was changed").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: upgrade"]
async fn a_direct_conversation_of_the_release_keeps_its_id_and_its_blocks() {
    let release = released_hearth();
    let mut mesh = Mesh::up_with_program(&release);
    let user = |mesh: &Mesh, n: usize, name: &str| User::new(mesh, REGIONS[n], "demo", name);
    let id = user(&mesh, 0, "ann").direct("bob").await;
    assert_eq!(user(&mesh, 0, "ann").status("PUT", "/v1/blocks/cid", Value::Null).await, 204);
    mesh.stop();
    mesh.start_program(hearth());
    for n in 0..REGIONS.len() {
        let [ann, bob, cid] = ["ann", "bob", "cid"].map(|name| user(&mesh, n, name));
        assert_eq!(bob.direct("ann").await, id);
        bob.send(&id, "hello").await;
        assert_eq!(ann.status("PUT", "/v1/blocks/bob", Value::Null).await, 204);
        assert_eq!(bob.try_send(&id).await, "blocked");
        ann.delete("/v1/blocks/bob").await;
        let open = json!({"kind": "direct", "user_id": "ann"});
        assert_eq!(cid.code("POST", "/v1/conversations", open).await, "blocked");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: upgrade"]
async fn the_releases_refuse_each_other_and_a_restart_of_all_nodes_loses_nothing() {
    let release = released_hearth();
    let Some(deployment) = tokio::task::spawn_blocking(Deployment::start).await.unwrap() else {
        return;
    };
    deployment.nodes.iter().for_each(Node::kill);
    create_schema_concurrently_after_a_crash(&deployment).await;
    deploy(&deployment, &release).await;
    let load = Load::start(&deployment, Pace::default()).await;
    let token = deployment.token("demo", "ann", &[]);
    let mut diary = Diary::create(&deployment.edges_from(1)[0], token).await;
    let mut pairs = Pairs::default();
    for edge in deployment.edges_from(1) {
        diary.write(&edge).await;
        pairs.add(&deployment).await;
    }
    let world = status(&deployment.nodes[0]).await["world"].take();
    Box::pin(assert_no_link(&deployment)).await;

    deployment.nodes.iter().for_each(Node::stop);
    assert!(has_pending_migration(&deployment));
    apply_in_all_regions(&deployment);
    assert!(!has_pending_migration(&deployment));
    let is_accepted = schema(&deployment, &release, 1, "check").wait().unwrap().success();
    assert!(!is_accepted, "the release must reject the keyspaces");
    deployment.nodes.iter().for_each(|node| node.start_program(hearth()));
    deployment.until_healthy().await;
    let started = Instant::now();
    assert_eq!(status(&deployment.nodes[0]).await["world"], world, "the digest must not change");
    for (group, edge) in load.groups.iter().zip(deployment.edges_from(1)) {
        load.until_acked(group.home, started).await;
        diary.write(&edge).await;
        pairs.add(&deployment).await;
    }
    pairs.assert_found(&deployment).await;
    for node in deployment.nodes_of(1) {
        let services = node.config().with_file_name("services.toml");
        if let Ok(text) = fs::read_to_string(&services) {
            assert_eq!(doctor(&deployment, node), "bucket", "the release had no running backup");
            fs::write(services, format!("no_backups = true\n{text}")).unwrap();
        }
        assert_eq!(doctor(&deployment, node), "");
    }
    load.finish().await.assert_clean();
}

/// Upgrades only one edge, and checks that both sides log why they do not link.
async fn assert_no_link(deployment: &Deployment) {
    let edge = deployment.nodes_with(NodeRole::Edge).next().unwrap();
    let core = deployment.nodes_with(NodeRole::Core).next().unwrap();
    edge.stop();
    let marks = [edge, core].map(Node::log_mark);
    edge.start_program(hearth());
    for (node, mark) in [edge, core].into_iter().zip(marks) {
        eventually("the reason in the log", || async {
            let lines = json!(node.logged_since(mark)).to_string();
            ["same release", "same version"].iter().any(|it| lines.contains(it)).then_some(())
        })
        .await;
    }
    assert_eq!(status(edge).await["peers_up"], json!([]));
}

/// Sets up new keyspaces and starts all nodes with `program`. One core per region runs services.
async fn deploy(deployment: &Deployment, program: &Path) {
    use_new_keyspaces(deployment);
    for core in deployment.nodes_with(NodeRole::Core).filter(|core| core.n == 1) {
        let services = "[push]\n[search]\n[media]\n[hooks]\n[moderation]\n[compliance]\n";
        fs::write(core.config().with_file_name("services.toml"), services).unwrap();
        let config = fs::read_to_string(core.config()).unwrap();
        fs::write(core.config(), config + "[services]\nfile = 'services.toml'\n").unwrap();
    }
    assert!(schema(deployment, program, 1, "apply").wait().unwrap().success());
    deployment.nodes.iter().for_each(|node| node.start_program(program));
    deployment.until_healthy().await;
}

async fn status(node: &Node) -> Value {
    eventually("a status", || async { node.status().await.ok() }).await
}

async fn create_schema_concurrently_after_a_crash(deployment: &Deployment) {
    use_new_keyspaces(deployment);
    let session = crate::cql::session(&deployment.cluster).await;
    let tables = async || {
        let result = session.query_unpaged("SELECT id FROM system_schema.tables", ()).await;
        result.unwrap().into_rows_result().unwrap().rows_num()
    };
    let before = tables().await;
    let mut crashed = schema(deployment, hearth(), 1, "apply");
    eventually("two new tables", || async { (tables().await >= before + 2).then_some(()) }).await;
    crashed.kill().unwrap();
    assert!(!crashed.wait().unwrap().success(), "it finished before the crash");
    apply_in_all_regions(deployment);
    // A table with conflicting IDs is unreadable on some server.
    let names = "SELECT keyspace_name, table_name FROM system_schema.tables";
    let names = session.query_unpaged(names, ()).await.unwrap().into_rows_result().unwrap();
    for (keyspace, table) in names.rows::<(String, String)>().unwrap().flatten() {
        if keyspace.starts_with('u') {
            let mut read =
                scylla::statement::Statement::new(format!("SELECT * FROM {keyspace}.{table}"));
            read.set_consistency(scylla::statement::Consistency::All);
            session.query_unpaged(read, ()).await.unwrap();
        }
    }
}

fn has_pending_migration(deployment: &Deployment) -> bool {
    let config = deployment.nodes_of(1).next().unwrap().config();
    let mut command = deployment.hosts.command(1, hearth());
    let plan = command.args(["admin", "schema", "plan", "--config"]).arg(config).output().unwrap();
    assert!(plan.status.success(), "{plan:?}");
    !plan.stdout.is_empty()
}

fn apply_in_all_regions(deployment: &Deployment) {
    for verb in ["apply", "check"] {
        for mut process in [1, 2, 3].map(|region| schema(deployment, hearth(), region, verb)) {
            assert!(process.wait().unwrap().success(), "schema {verb} failed");
        }
    }
}

fn use_new_keyspaces(deployment: &Deployment) {
    for node in &deployment.nodes {
        let config = fs::read_to_string(node.config()).unwrap();
        fs::write(node.config(), config.replace("prefix = \"", "prefix = \"u")).unwrap();
    }
}

fn schema(deployment: &Deployment, program: &Path, region: usize, verb: &str) -> Child {
    let config = deployment.nodes_of(region).next().unwrap().config();
    let mut command = deployment.hosts.command(region, program);
    command.args(["admin", "schema", verb, "--config"]).arg(config);
    command.stdout(Stdio::null()).spawn().unwrap()
}

fn doctor(deployment: &Deployment, node: &Node) -> String {
    failed_checks(deployment.command(node.region), &["--config", node.config().to_str().unwrap()])
}
