//! The disk of one server of the store runs full, and has room again.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use auth::DevIssuer;
use hearth_stories::deployment::{Deployment, NodeRole};
use hearth_stories::load::{Load, Pace};
use hearth_stories::{eventually, http};
use serde_json::{Value, json};
use test_cluster::cassandra::Node as Server;
use wire::{TenantId, UserId};

const MIB: usize = 1024 * 1024;
/// What it has beyond its files of now.
const ROOM_MIB: usize = 96;
/// A send that was begun before it was known waits for the deadline of its edge.
const MINUTES: Duration = Duration::from_secs(180);

/// A server whose whole folder lies on a small file system. Dropped, it is as before.
struct Cramped<'a> {
    server: &'a Server,
    folder: PathBuf,
    /// Its files, while they are moved.
    aside: PathBuf,
}

impl<'a> Cramped<'a> {
    /// Starts it again there. None: it cannot be mounted here; a line says so.
    fn new(server: &'a Server) -> Option<Self> {
        let folder = server.folder().expect("it is ours").to_owned();
        let this = Self { server, aside: folder.with_extension("aside"), folder };
        server.kill();
        let used = run("du", &["-sm", this.folder.to_str().unwrap()]).unwrap();
        let used: usize = used.split_whitespace().next().unwrap().parse().unwrap();
        let size = format!("size={}m", used + ROOM_MIB);
        fs::rename(&this.folder, &this.aside).unwrap();
        fs::create_dir(&this.folder).unwrap();
        let folder = this.folder.to_str().unwrap();
        let mounted = run("mount", &["-t", "tmpfs", "-o", &size, "tmpfs", folder]).is_some();
        if mounted {
            this.copy(&this.aside, &this.folder);
            fs::remove_dir_all(&this.aside).unwrap();
        } else {
            fs::remove_dir(&this.folder).unwrap();
            fs::rename(&this.aside, &this.folder).unwrap();
            test_cluster::skip("a small file system can be mounted by root alone");
        }
        server.start();
        mounted.then_some(this)
    }

    fn copy(&self, from: &std::path::Path, to: &std::path::Path) {
        let from = from.join(".");
        run("cp", &["-a", from.to_str().unwrap(), to.to_str().unwrap()]).expect("it has room");
    }

    /// Takes all that is left. The server frees some of it again: to be repeated.
    fn fill(&self) {
        let mut ballast =
            fs::OpenOptions::new().create(true).append(true).open(self.ballast()).unwrap();
        for size in [MIB, 4096, 1] {
            while std::io::Write::write_all(&mut ballast, &vec![1; size]).is_ok() {}
        }
    }

    fn ballast(&self) -> PathBuf {
        self.folder.join("ballast")
    }
}

impl Drop for Cramped<'_> {
    fn drop(&mut self) {
        let _ = fs::remove_file(self.ballast());
        if self.server.pid().is_some() {
            self.server.kill();
        }
        fs::create_dir(&self.aside).unwrap();
        self.copy(&self.folder, &self.aside);
        run("umount", &["--lazy", self.folder.to_str().unwrap()]);
        fs::remove_dir(&self.folder).unwrap();
        fs::rename(&self.aside, &self.folder).unwrap();
        self.server.start();
    }
}

/// What a command says when it succeeds.
fn run(program: &str, args: &[&str]) -> Option<String> {
    let output = Command::new(program).args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn a_full_disk_of_a_server_stops_what_needs_it_and_nothing_else_until_there_is_room() {
    let Some(deployment) = Deployment::whole().await else { return };
    let server = &deployment.cluster.nodes[0];
    if !server.is_ours() {
        test_cluster::skip("the disks of HEARTH_CQL are not ours to fill");
        return;
    }
    let Some(disk) = Cramped::new(server) else { return };
    deployment.mend().await;
    let issuer = DevIssuer::load(&deployment.dir().join("keys")).unwrap();
    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap();
    let (tenant, ann) = (TenantId::new("demo").unwrap(), UserId::new("ann").unwrap());
    let token = issuer.issue(&tenant, &ann, None, 3_600, now_ms);
    let base = deployment.edges_from(1).remove(0);
    let group =
        json!({"name": "here", "members": [], "home_region": "eu-west", "durability": "region"});
    let group =
        http::post(&base, "/v1/groups", &token, group).await.body["conversation_id"].clone();
    let send = async |name: &str| {
        let message = json!({"conversation_id": group, "client_msg_id": name, "body": name});
        http::post(&base, "/v1/messages", &token, message).await
    };
    assert_eq!(send("before").await.status, 201);
    let load = Load::start(&deployment, Pace::default()).await;
    let core = deployment.nodes_of(1).find(|node| node.role == NodeRole::Core).unwrap();
    let mark = core.log_mark();

    disk.fill();
    let full = Instant::now();
    let refusal = async {
        // A new message each time: one that is stored is acknowledged again, whatever the disk.
        for n in 0.. {
            let name = format!("beside-{n}");
            let answer = send(&name).await;
            let said = answer.body["detail"].as_str().unwrap_or_default();
            if said.contains("datacenter dc1 of the store has confirmed no write") {
                return (name, answer);
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        unreachable!("it goes on for ever")
    };
    // A write that finds what the server has freed meanwhile would end the outage.
    let keep_full = async {
        loop {
            disk.fill();
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let (name, refused) = tokio::select! {
        refused = refusal => refused,
        () = keep_full => unreachable!("it goes on for ever"),
        () = tokio::time::sleep(MINUTES) => panic!("nobody refuses with the reason"),
    };
    println!("refused {:.1?} after the disk was full: {}", full.elapsed(), refused.body);
    assert_eq!((refused.status, refused.code()), (503, "home_unavailable"));
    let filled = Instant::now();
    for room in &load.rooms {
        load.until_acked(room.home, filled).await;
    }
    let status = core.status().await.unwrap();
    assert!(status["ready"] == false, "{}", status["reasons"]);
    println!("its cores say: {}", status["reasons"]);
    let warned = |begin: &str| {
        let is = |line: &Value| {
            line["level"] == "WARN"
                && line["message"].as_str().is_some_and(|it| it.starts_with(begin))
        };
        core.logged_since(mark).iter().any(is)
    };
    assert!(warned("the store does not answer"));
    let gauge = "hearth_store_answers{kind=\"zone global, region\"} 0";
    assert!(core.metrics().await.contains(gauge));

    // There is room again, and its operator starts it again.
    drop(disk);
    deployment.mend().await;
    eventually("the same message", || async {
        let answer = send(&name).await;
        [200, 201].contains(&answer.status).then_some(())
    })
    .await;
    let messages = http::history(&base, group.as_str().unwrap(), &token).await;
    let bodies: Vec<_> = messages.iter().filter_map(|message| message["body"].as_str()).collect();
    for once in ["before", &name] {
        assert_eq!(bodies.iter().filter(|body| **body == once).count(), 1, "{once}: {bodies:?}");
    }
    load.end().await.must_be_clean();
}
