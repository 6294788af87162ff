//! Tests that fill the disk of one store server and then free it again.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use hearth_stories::deployment::{Deployment, NodeRole};
use hearth_stories::files::copy_contents;
use hearth_stories::load::{Load, Pace};
use hearth_stories::process::try_run;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};
use test_cluster::cassandra::Node as Server;

use crate::losses::console_shows;

const MIB: usize = 1024 * 1024;
/// Free space on the small file system, in addition to the server's existing files.
const FREE_MIB: usize = 96;
/// Long enough for a send that started before the outage was detected, which waits for the edge's
/// deadline.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(180);

/// A server whose directory has been moved to a small file system. Dropping it moves the directory
/// back.
struct SmallDiskServer<'a> {
    server: &'a Server,
    dir: PathBuf,
    /// Temporary location of the server's files while they are moved.
    staging: PathBuf,
}

impl<'a> SmallDiskServer<'a> {
    /// Restarts the server on a small file system. Returns `None` and reports a skipped test if
    /// mounting fails.
    fn new(server: &'a Server) -> Option<Self> {
        let dir = server.dir().expect("it is owned by this process").to_owned();
        let this = Self { server, staging: dir.with_extension("aside"), dir };
        server.kill();
        let used = try_run("du", &["-sm", this.dir.to_str().unwrap()]).unwrap();
        let used: usize = used.split_whitespace().next().unwrap().parse().unwrap();
        let size = format!("size={}m", used + FREE_MIB);
        fs::rename(&this.dir, &this.staging).unwrap();
        fs::create_dir(&this.dir).unwrap();
        let dir = this.dir.to_str().unwrap();
        let mounted = try_run("mount", &["-t", "tmpfs", "-o", &size, "tmpfs", dir]).is_some();
        if mounted {
            copy_contents(&this.staging, &this.dir);
            fs::remove_dir_all(&this.staging).unwrap();
        } else {
            fs::remove_dir(&this.dir).unwrap();
            fs::rename(&this.staging, &this.dir).unwrap();
            test_cluster::skip("mounting a tmpfs requires root");
        }
        server.start();
        mounted.then_some(this)
    }

    /// Fills all remaining space. Call it repeatedly, because the server frees some space again.
    fn fill(&self) {
        let mut ballast =
            fs::OpenOptions::new().create(true).append(true).open(self.ballast()).unwrap();
        for size in [MIB, 4096, 1] {
            while std::io::Write::write_all(&mut ballast, &vec![1; size]).is_ok() {}
        }
    }

    fn ballast(&self) -> PathBuf {
        self.dir.join("ballast")
    }
}

impl Drop for SmallDiskServer<'_> {
    fn drop(&mut self) {
        let _ = fs::remove_file(self.ballast());
        if self.server.pid().is_some() {
            self.server.kill();
        }
        fs::create_dir(&self.staging).unwrap();
        copy_contents(&self.dir, &self.staging);
        try_run("umount", &["--lazy", self.dir.to_str().unwrap()]);
        fs::remove_dir(&self.dir).unwrap();
        fs::rename(&self.staging, &self.dir).unwrap();
        self.server.start();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn a_full_server_disk_stops_only_the_writes_that_need_it_until_space_is_freed() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let server = &deployment.cluster.nodes[0];
    if !server.is_managed() {
        test_cluster::skip("cannot fill the disks of the servers in HEARTH_CQL");
        return;
    }
    let Some(disk) = SmallDiskServer::new(server) else { return };
    deployment.repair().await;
    let token = deployment.token("demo", "ann", &[]);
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
        // Use a new message each time, because a retry of a stored message is acknowledged even if
        // the disk is full.
        for n in 0.. {
            let name = format!("beside-{n}");
            let response = send(&name).await;
            let detail = response.body["detail"].as_str().unwrap_or_default();
            if detail.contains("datacenter dc1 of the store has confirmed no write") {
                return (name, response);
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        unreachable!("the loop never ends")
    };
    // Keep the disk full. A write into space that the server has freed would end the outage.
    let keep_full = async {
        loop {
            disk.fill();
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let (name, refused) = tokio::select! {
        refused = refusal => refused,
        () = keep_full => unreachable!("the loop never ends"),
        () = tokio::time::sleep(REJECTION_TIMEOUT) => panic!("no send was rejected with the expected reason"),
    };
    println!("rejected {:.1?} after the disk filled up: {}", full.elapsed(), refused.body);
    assert_eq!((refused.status, refused.code()), (503, "home_unavailable"));
    let filled = Instant::now();
    for room in &load.groups {
        load.until_acked(room.home, filled).await;
    }
    let status = core.status().await.unwrap();
    assert!(status["ready"] == false, "{}", status["reasons"]);
    println!("the core reports: {}", status["reasons"]);
    let warned = |prefix: &str| {
        let is_match = |line: &Value| {
            line["level"] == "WARN"
                && line["message"].as_str().is_some_and(|it| it.starts_with(prefix))
        };
        core.logged_since(mark).iter().any(is_match)
    };
    assert!(warned("the store is unavailable"));
    let gauge = "hearth_store_available{kind=\"zone global, region\"} 0";
    assert!(core.metrics().await.contains(gauge));
    let distant = deployment.nodes_of(2).find(|node| node.role == NodeRole::Core).unwrap();
    console_shows(distant, "/v1/mesh", |mesh| mesh["store"][0]["up"] == 0).await;

    // Free the space and restart the server, as an operator would.
    drop(disk);
    deployment.repair().await;
    eventually("the retried message to be accepted", || async {
        let response = send(&name).await;
        [200, 201].contains(&response.status).then_some(())
    })
    .await;
    let messages = http::history(&base, group.as_str().unwrap(), &token).await;
    let bodies: Vec<_> = messages.iter().filter_map(|message| message["body"].as_str()).collect();
    for expected in ["before", &name] {
        assert_eq!(
            bodies.iter().filter(|body| **body == expected).count(),
            1,
            "{expected}: {bodies:?}"
        );
    }
    load.finish().await.assert_clean();
}
