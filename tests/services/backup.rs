//! `hearth backup`, for the local mesh with a folder and for a deployment with buckets.

mod clocks;
mod destinations;

use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use hearth_stories::deployment::{Deployment, REGIONS};
use hearth_stories::erasure::{group, send};
use hearth_stories::media::servers::Server;
use hearth_stories::mesh::{Mesh, assert_fails, small_world, with_encryption};
use hearth_stories::user::User;
use hearth_stories::{deployment, eventually, http, markers};
use serde_json::{Value, json};
use wire::NodeRole;

const TEXT: &str = "zqbackuptext41c7";
const METRIC: &str = "hearth_backup_last_success_timestamp_seconds{zone=\"global\"}";

async fn run(mut command: Command) -> Output {
    tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap()
}

/// Runs a command that must succeed, and returns its JSON lines.
async fn succeeds(mut command: Command) -> Vec<Value> {
    command.arg("--json");
    let output = run(command).await;
    assert!(output.status.success(), "{output:?}");
    serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap).collect()
}

/// Returns bytes that do not compress.
fn noise(bytes: u64) -> Vec<u8> {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    (0..bytes / 8).flat_map(|n| hasher.hash_one(n).to_le_bytes()).collect()
}

/// A file, and a group of each durability class in which message N has the id `mN`.
struct Content {
    user: User,
    groups: Vec<String>,
    file: (String, Vec<u8>),
    sent: AtomicUsize,
}

impl Content {
    async fn new(user: User, classes: &[&str], file: Vec<u8>) -> Self {
        let mut groups = Vec::new();
        for class in classes {
            let body = json!({"name": "tea", "members": ["bob"], "durability": class});
            groups.push(group(&user, body).await);
        }
        let file = (user.upload(&file).await, file);
        let content = Self { user, groups, file, sent: 0.into() };
        content.send().await;
        content
    }

    async fn send(&self) {
        let id = format!("m{}", self.sent.load(Ordering::SeqCst) + 1);
        for group in &self.groups {
            send(&self.user, group, &id, json!({"body": TEXT})).await;
        }
        self.sent.fetch_add(1, Ordering::SeqCst);
    }

    /// Makes two backups while messages are sent and a group moves. Returns the number of messages
    /// that were acknowledged before the second.
    async fn back_up_twice(&self, create: impl Fn() -> Command, moving: impl Future) -> usize {
        let is_done = AtomicBool::new(false);
        let load = async {
            while !is_done.load(Ordering::SeqCst) && self.sent.load(Ordering::SeqCst) < 2_000 {
                self.send().await;
            }
        };
        let backups = async {
            let first = succeeds(create()).await.remove(0);
            let acknowledged = self.sent.load(Ordering::SeqCst);
            let (second, _) = tokio::join!(succeeds(create()), moving);
            is_done.store(true, Ordering::SeqCst);
            assert_eq!(
                (&first["zone"], &second[0]["incremental"]),
                (&json!("global"), &json!(true))
            );
            assert!(second[0]["bytes"].as_u64().unwrap() * 2 < first["bytes"].as_u64().unwrap());
            acknowledged
        };
        tokio::join!(Box::pin(load), Box::pin(backups)).1
    }

    async fn assert_restored(&self, acknowledged: usize) {
        let user = &self.user;
        for group in &self.groups {
            // The first is a retry, which must be deduplicated.
            for id in ["m1", "after"] {
                send(user, group, id, json!({"body": TEXT})).await;
            }
            let history = eventually("the new message", || async {
                let mut history = http::history(&user.edge, group, &user.token).await;
                let last = history.pop()?;
                (last["client_msg_id"] == "after").then_some((history, last))
            });
            let (history, last) = history.await;
            assert!(last["epoch"].as_u64().unwrap() > 1 << 21, "not in a new era: {last}");
            assert!(history.len() >= acknowledged, "{} of {acknowledged}", history.len());
            for (message, n) in history.iter().zip(1_u32..) {
                assert_eq!(message["client_msg_id"], format!("m{n}"));
            }
        }
        assert!(user.download(&self.file.0).await.body()[..] == self.file.1[..]);
        eventually("the rebuilt search index", || async {
            let page = user.request("GET", &format!("/v1/search?q={TEXT}"), Value::Null).await;
            (page.body["hits"].as_array()?.len() > self.groups.len()).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_zones_of_a_busy_mesh_are_restored_with_their_files_keys_and_tokens() {
    let mut mesh = Mesh::in_world(&with_encryption(&small_world()));
    let [folder, target] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (url, into) = (format!("file://{}", folder.path().display()), target.path().to_str());
    let create = ["backup", "create", "--to", &url];
    let restore = ["backup", "restore", "--from", &url, "--data", into.unwrap()];
    let [ann, eve] = ["demo", "demo-eu"].map(|tenant| User::new(&mesh, "eu-west", tenant, "ann"));
    let mut global = Content::new(ann, &["multi-region", "region"], noise(1 << 20)).await;
    let mut pinned = Content::new(eve, &["region"], b"zq-pinned-file-90d3".to_vec()).await;
    assert_eq!(http::counter(&mesh.admin("eu-west"), METRIC).await, 0);

    let moving = mesh.command(&["conversation", "move", &global.groups[0], "--to", "ap-south"]);
    let acknowledged = global.back_up_twice(|| mesh.command(&create), succeeds(moving)).await;
    assert!(http::counter(&mesh.admin("us-east"), METRIC).await > 0);
    markers::assert_present(&folder.path().join("eu"), &[TEXT, "zq-pinned-file"]);
    markers::assert_absent(&folder.path().join("global"), &[TEXT, "zq-pinned-file"], "sha256");
    pinned.send().await;
    mesh.kill_9();
    let stopped = succeeds(mesh.command(&[&create[..], &["--zone", "eu"]].concat())).await;
    assert_eq!((stopped.len(), &stopped[0]["incremental"]), (1, &json!(true)));
    assert_eq!(succeeds(mesh.command(&["backup", "list", "--from", &url])).await.len(), 5);

    assert_fails(mesh.command(&restore[..4]), "is not empty").await;
    let id = stopped[0]["backup_id"].as_str().unwrap();
    for lost in [folder.path().join(format!("eu/backups/{id}/logs-0")), folder.path().join("eu")] {
        fs::rename(&lost, mesh.dir().join("aside")).unwrap();
        for verb in ["list", "verify"] {
            assert_fails(mesh.command(&["backup", verb, "--from", &url]), "is missing").await;
        }
        assert_fails(mesh.command(&["backup", "drill", "--from", &url]), "is missing").await;
        let selected = ["--zone", "eu", "--backup", id];
        let restore = if lost.ends_with("eu") {
            restore.to_vec()
        } else {
            [&restore[..], &selected].concat()
        };
        assert_fails(mesh.command(&restore), "is missing").await;
        assert_eq!(fs::read_dir(target.path()).unwrap().count(), 0);
        fs::rename(mesh.dir().join("aside"), &lost).unwrap();
    }

    for folder in ["backups", "us-east/backups"] {
        let inside = format!("file://{}/{folder}", mesh.dir().display());
        let create = mesh.command(&["backup", "create", "--to", &inside]);
        assert_fails(create, "inside the data directory").await;
    }
    let key = target.path().join("keys/dev.pem");
    fs::create_dir(target.path().join("keys")).and_then(|()| fs::write(&key, "other")).unwrap();
    assert_fails(mesh.command(&restore), "differs from the backup's").await;
    fs::remove_file(key).unwrap();

    // An unusable KMS configuration interrupts the restore.
    fs::write(target.path().join("kms.toml"), "invalid").unwrap();
    assert_fails(mesh.command(&restore), "partly restored").await;
    fs::remove_file(target.path().join("kms.toml")).unwrap();
    assert_fails(mesh.command(&["up", "--supervised", "--data", restore[5]]), "has not finished")
        .await;
    assert_eq!(succeeds(mesh.command(&restore)).await.len(), 2);
    let restored = Mesh::up_on(target);
    (global.user.edge, pinned.user.edge) = (restored.edge("us-east"), restored.edge("eu-west"));
    tokio::join!(
        Box::pin(global.assert_restored(acknowledged)),
        Box::pin(pinned.assert_restored(2))
    );
}

fn services(s3: &Server, generation: &str) -> String {
    let bucket = |region| s3.bucket_config("global", region, &format!("{generation}-{region}"));
    let media = REGIONS.map(bucket).concat();
    let compliance = media.replace("media.", "compliance.");
    format!("dir = '{generation}'\n[search]\n{media}{compliance}")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: backup"]
async fn a_busy_deployment_is_restored_from_a_bucket_into_new_keyspaces_and_buckets() {
    let names = ["old", "new"].map(|it| REGIONS.map(|region| format!("{it}-{region}"))).concat();
    let names: Vec<&str> = names.iter().map(String::as_str).chain(["backups"]).collect();
    let Some(s3) = Server::s3(&names).await else { return };
    let world = with_encryption(&deployment::world());
    let deployment = Deployment::with_world(&world, &services(&s3, "old"));
    deployment.until_healthy().await;
    let core = &deployment.nodes[0];
    let backup = |verb: &str, direction: &str, zone: &str| {
        let mut command = deployment.command(1);
        command.args(["backup", verb, direction, "s3://backups/a/b", "--zone", zone, "--config"]);
        command.arg(core.config()).env("AWS_ENDPOINT", format!("http://127.0.0.1:{}", s3.port));
        command.envs([("AWS_ACCESS_KEY_ID", "story"), ("AWS_SECRET_ACCESS_KEY", "story-secret")]);
        command
    };
    let token = deployment.token("demo", "ann", &[]);
    let user = User::with_token(deployment.edges_from(2).remove(0), token);
    let content = Content::new(user, &["multi-region", "region"], noise(6 << 20)).await;
    for _ in 0..300 {
        content.send().await;
    }

    let moving = ["conversation", "move", &content.groups[0], "--to", "ap-south"];
    let moving = async { assert!(deployment.admin_command(core, &moving).await.1) };
    let acknowledged = content.back_up_twice(|| backup("create", "--to", "global"), moving).await;
    eventually("the metric in another region", || async {
        let admin = deployment.node("ap-south/core/1").admin();
        (http::counter(&admin, METRIC).await > 0).then_some(())
    })
    .await;
    // The pinned zone's egress rules list no host.
    assert_fails(backup("create", "--to", "eu"), "zone eu").await;
    assert!(!s3.bucket_dir("backups").join("a/b/eu").exists());
    succeeds(backup("verify", "--from", "global")).await;
    succeeds(backup("drill", "--from", "global")).await;
    let admin = deployment.token("demo", "root", &["tenant_admin"]);
    let state = http::get(&deployment.edges_from(2)[0], "/v1/backups", &admin).await.body;
    assert!(state["configured"] == true && state["last_success_ms"].is_u64(), "{state}");
    assert_fails(backup("restore", "--from", "global"), "not empty").await;

    deployment.nodes.iter().for_each(|node| node.kill());
    for core in deployment.nodes_with(NodeRole::Core) {
        let config = fs::read_to_string(core.config()).unwrap();
        fs::write(core.config(), config.replace("prefix = \"", "prefix = \"r")).unwrap();
    }
    let file = deployment.dir().join("services.toml");
    fs::write(&file, services(&s3, "new").replacen("s3://new", "s3://missing", 3)).unwrap();
    assert_fails(backup("restore", "--from", "global"), "cannot use s3://missing").await;
    fs::write(&file, services(&s3, "new")).unwrap();
    // If one bucket has another format, the restore does not write to the others either.
    let markers = REGIONS.map(|it| s3.bucket_dir(&format!("new-{it}")).join("hearth.format"));
    fs::write(&markers[2], "2\n").unwrap();
    assert_fails(backup("restore", "--from", "global"), "has format 2").await;
    fs::remove_file(&markers[2]).unwrap();
    assert!(!markers.iter().any(|marker| marker.exists()));
    // The server cannot store files below a key that is an object, which interrupts the restore.
    let obstacles = REGIONS.map(|region| s3.bucket_dir(&format!("new-{region}")).join("m"));
    obstacles.iter().for_each(|path| fs::write(path, "").unwrap());
    assert_fails(backup("restore", "--from", "global"), "partly restored").await;
    obstacles.iter().for_each(|path| fs::remove_file(path).unwrap());
    core.start();
    eventually("the refusal to serve", || async {
        core.log_tail().contains("has not finished").then_some(())
    })
    .await;
    core.kill();
    succeeds(backup("restore", "--from", "global")).await;
    assert_fails(backup("restore", "--from", "global"), "not empty").await;
    deployment.repair().await;
    Box::pin(content.assert_restored(acknowledged)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_backup_leaves_no_folder_at_the_destination() {
    let [owner, stranger] = [(); 2].map(|()| Mesh::in_world(&small_world()));
    let dir = tempfile::tempdir().unwrap();
    let create = |zone| ["backup", "create", "--to", dir.path().to_str().unwrap(), "--zone", zone];
    owner.run_ok(&create("eu"));
    assert_fails(stranger.command(&create("global")), "another mesh").await;
    assert!(!dir.path().join("global").exists());
}

/// Waits for the core that takes the running backup over after these offsets in the logs.
async fn next_shipper<'a>(cores: &[&'a deployment::Node], marks: &[u64]) -> &'a deployment::Node {
    let has_won = |(core, mark): &(&&deployment::Node, &u64)| {
        core.logged_since(**mark).iter().any(|it| it.to_string().contains("now ships the backup"))
    };
    let find = || cores.iter().zip(marks).find(has_won).map(|(core, _)| *core);
    eventually("a node that ships", || std::future::ready(find())).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: backup"]
async fn the_nodes_of_a_deployment_ship_everything_although_the_shipper_is_lost() {
    let names = ["old", "new"].map(|it| REGIONS.map(|region| format!("{it}-{region}"))).concat();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let Some(s3) = Server::s3(&names).await else { return };
    let folder = tempfile::tempdir().unwrap();
    let to = folder.path().to_str().unwrap();
    let shipping = format!("{}[[backup]]\nzone = 'global'\nto = '{to}'\n", services(&s3, "old"));
    let deployment = Deployment::with_world(&with_encryption(&deployment::world()), &shipping);
    deployment.until_healthy().await;
    let cores: Vec<_> = deployment.nodes_with(NodeRole::Core).collect();
    let token = deployment.token("demo", "ann", &[]);
    let user = User::with_token(deployment.edges_from(2).remove(0), token);
    let mut content = Content::new(user, &["multi-region", "region"], noise(8)).await;
    eventually("the first full backup", || async {
        (http::counter(&cores[0].admin(), METRIC).await > 0).then_some(())
    })
    .await;

    let lost = next_shipper(&cores, &vec![0; cores.len()]).await;
    let marks: Vec<_> = cores.iter().map(|core| core.log_mark()).collect();
    lost.kill();
    let shipper = next_shipper(&cores, &marks).await;
    deployment.repair().await;
    let file = noise(6 << 20);
    content.file = (content.user.upload(&file).await, file);
    for _ in 0..50 {
        content.send().await;
    }
    shipper.stop();
    deployment.nodes.iter().filter(|node| node.is_alive()).for_each(|node| node.kill());

    for core in &cores {
        let config = fs::read_to_string(core.config()).unwrap();
        fs::write(core.config(), config.replace("prefix = \"", "prefix = \"r")).unwrap();
    }
    let shipping = shipping.replace(&services(&s3, "old"), &services(&s3, "new"));
    fs::write(deployment.dir().join("services.toml"), shipping).unwrap();
    let mut restore = deployment.command(1);
    restore.args(["backup", "restore", "--from", to, "--config"]).arg(cores[0].config());
    assert_eq!(succeeds(restore).await[0]["incremental"], false);
    deployment.repair().await;
    Box::pin(content.assert_restored(51)).await;
    eventually("the takeover of the destination", || async {
        folder.path().join("global/owners/2").exists().then_some(())
    })
    .await;
}
