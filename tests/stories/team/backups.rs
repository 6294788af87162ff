//! The running backup of a team's server, and the restore of a lost server from it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use hearth_stories::media::servers::Server as S3;
use hearth_stories::mesh::clock_env;
use hearth_stories::stub::Stub;
use tasks::clock::unix_ms;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

struct Team {
    server: Server,
    url: String,
    destination: &'static str,
    ann: User,
    group: String,
}

impl Team {
    async fn found(mut server: Server, destination: &'static str) -> Self {
        let url = format!("http://{}", free_address().await);
        let ready = server.start(&format!("--url {url} --backup-to {destination}")).await;
        register(&url, &ready["setup_code"], "ann").await;
        let ann = log_in(&url, "ann").await;
        let group = ann.group(&[]).await;
        Self { server, url, destination, ann, group }
    }

    /// Names no destination.
    async fn start(&mut self) {
        self.server.start(&format!("--url {}", self.url)).await;
    }

    /// Kills the server, and restores it as on a new machine.
    async fn replace(&mut self, options: &str) {
        self.server.kill().await;
        for lost in ["data", "witness"] {
            fs::remove_dir_all(self.server.path(lost)).unwrap();
        }
        let restore = format!("hearth backup restore --from {} {options}", self.destination);
        self.server.run_ok(&restore).await;
        self.start().await;
    }

    async fn say(&self, text: &str) -> u64 {
        self.ann.send(&self.group, text).await
    }

    async fn texts(&self) -> Vec<String> {
        let messages = self.ann.history(&self.group, 0).await;
        let bodies = messages.iter().filter_map(|it| it["body"].as_str());
        bodies.filter(|it| !it.is_empty()).map(str::to_owned).collect()
    }

    /// Makes a manual backup, and returns its notes.
    async fn create(&self, place: &str) -> String {
        let output = self.server.run(&format!("hearth backup create --to {place}")).await;
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    async fn doctor(&self) -> (bool, String) {
        let output = self.server.run("hearth doctor").await;
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_and_an_orderly_stop_lose_nothing_and_a_restore_finds_any_second() {
    let mut team = Team::found(Server::new(), "backups").await;
    next_backup(&team.ann).await;
    let file = team.ann.upload(b"the minutes").await;
    team.ann.post(&team.group, "before the crash", &[&file]).await;
    next_backup(&team.ann).await;
    team.replace("").await;
    assert_eq!(team.texts().await, ["before the crash"]);
    assert_eq!(&team.ann.download(&file).await.body()[..], b"the minutes");

    team.say("before the stop").await;
    team.server.stop().await;
    team.replace("").await;
    assert_eq!(team.texts().await, ["before the crash", "before the stop"]);

    next_backup(&team.ann).await;
    let (edited, deleted) = (team.say("draft").await, team.say("regretted").await);
    let second = unix_ms() / 1_000 + 1;
    eventually("that second to end", || async { (unix_ms() / 1_000 > second).then_some(()) }).await;
    team.say("too late").await;
    team.ann.edit(&team.group, edited, "final").await;
    team.ann.unsend(&team.group, deleted).await;
    team.server.stop().await;
    team.replace(&format!("--at {second}")).await;
    assert_eq!(team.texts().await, ["before the crash", "before the stop", "final"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_keeps_its_choice_of_backups_and_reports_an_incomplete_stop() {
    let mut team = Team::found(Server::new(), "backups").await;
    next_backup(&team.ann).await;
    fs::rename(team.server.path("backups"), team.server.path("away")).unwrap();
    team.server.write("backups", "");
    team.say("during the outage").await;
    assert_eq!(team.server.try_stop().await.code(), Some(1));
    team.server.logs("latest changes are not in the backup").await;
    fs::remove_file(team.server.path("backups")).unwrap();
    fs::rename(team.server.path("away"), team.server.path("backups")).unwrap();

    // The data moves to a bigger disk.
    team.server.run_ok("cp -a data bigger").await;
    team.server.start(&format!("--url {} --data bigger", team.url)).await;
    team.say("after the move").await;
    team.server.stop().await;
    team.replace("").await;
    assert_eq!(team.texts().await, ["during the outage", "after the move"]);
    assert!(team.doctor().await.1.contains("the backup of zone team is current"));

    team.server.start(&format!("--url {} --no-backups", team.url)).await;
    team.start().await;
    assert_eq!(team.ann.get("/v1/backups").await, json!({"configured": false}));
    assert!(team.doctor().await.0);

    // An earlier release recorded nothing for a server without backups.
    fs::remove_file(team.server.path("data/backup-schedule.json")).unwrap();
    team.start().await;
    let (is_ok, report) = team.doctor().await;
    assert!(!is_ok && report.contains("makes no backups"), "{report}");

    // The place of its first manual backup then gets the later changes too.
    let regretted = team.say("regretted").await;
    assert!(team.create("manual").await.contains("from now on"));
    assert!(team.create("other").await.contains("do not reach"));
    team.ann.unsend(&team.group, regretted).await;
    next_backup(&team.ann).await;
    team.destination = "manual";
    team.replace("").await;
    assert_eq!(team.texts().await, ["during the outage", "after the move"]);

    team.server.stop().await;
    fs::remove_file(team.server.path("data/backup-schedule.json")).unwrap();
    assert!(team.create("offline").await.contains("from now on"));
    let leftover = team.server.path("data/main/services/drill-1");
    fs::create_dir(&leftover).unwrap();
    team.server.start(&format!("--url {} --backup-every 1", team.url)).await;
    assert!(!leftover.exists());
    let list = || team.server.run_ok("hearth backup list --from offline");
    eventually("a further backup", || async { list().await.contains("incremental").then_some(()) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn a_server_drills_by_itself_and_its_doctor_reports_a_failed_drill() {
    let mut team = Team::found(Server::new(), "backups").await;
    next_backup(&team.ann).await;
    team.server.stop().await;
    // A drill cannot make its folder where a file is.
    team.server.write("data/main/services/drill-1", "");
    team.server.env.extend(clock_env("+7h"));
    team.start().await;
    let ann = log_in(&team.url, "ann").await;
    let failed = wait_for(&ann, "/v1/backups", |it| it["drill_error"].is_string()).await;
    let (is_ok, report) = team.doctor().await;
    assert!(!is_ok && report.contains("the last drill"), "{report}");

    fs::remove_file(team.server.path("data/main/services/drill-1")).unwrap();
    team.server.env.extend(clock_env("+14h"));
    team.start().await;
    let ann = log_in(&team.url, "ann").await;
    let is_later = |it: &Value| it["last_drill_ms"].as_u64() > failed["last_drill_ms"].as_u64();
    let passed = wait_for(&ann, "/v1/backups", is_later).await;
    assert!(passed["drill_error"].is_null() && team.doctor().await.0, "{passed}");
    assert!(!team.server.read("log").contains("only verifies"));
    assert!(!team.server.path("data/main/services/drill-1").exists());
}

/// The way to a bucket.
#[derive(Default)]
struct Link {
    sent_bytes: AtomicUsize,
    is_cut: AtomicBool,
}

async fn forward(link: Arc<Link>, client: net::Stream, port: u16) -> std::io::Result<()> {
    let bucket = net::OsNet.connect(([127, 0, 0, 1], port).into()).await?;
    let (mut requests, mut to_client) = tokio::io::split(client);
    let (mut responses, mut to_bucket) = tokio::io::split(bucket);
    let send = async {
        let mut buffer = vec![0; 65_536];
        loop {
            let count = requests.read(&mut buffer).await?;
            if count == 0 || link.is_cut.load(Ordering::SeqCst) {
                return Ok(());
            }
            link.sent_bytes.fetch_add(count, Ordering::SeqCst);
            to_bucket.write_all(&buffer[..count]).await?;
        }
    };
    tokio::select! {
        sent = send => sent,
        received = tokio::io::copy(&mut responses, &mut to_client) => received.map(drop),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: object-lock"]
async fn a_bucket_gets_no_request_from_an_idle_server_and_everything_after_its_outage() {
    let Some(s3) = S3::seaweedfs().await else { return };
    s3.create_bucket("backups").await;
    let (link, port) = (Arc::<Link>::default(), s3.port);
    let shared = Arc::clone(&link);
    let proxy = Stub::tcp(move |client| forward(Arc::clone(&shared), client, port)).await;
    let mut server = Server::new();
    server.env = S3::s3_env(proxy.address.port());
    let mut team = Team::found(server, "s3://backups/team").await;
    team.say("first").await;

    // The services react to the last changes, and then the backup stays current without a request.
    let sent_bytes = || link.sent_bytes.load(Ordering::SeqCst);
    eventually("five quiet intervals", || async {
        let before = sent_bytes();
        for _ in 0..5 {
            next_backup(&team.ann).await;
        }
        (before > 0 && sent_bytes() == before).then_some(())
    })
    .await;

    link.is_cut.store(true, Ordering::SeqCst);
    team.say("during the outage").await;
    let has_failed = || async { team.ann.get("/v1/backups").await.get("error").map(drop) };
    hearth_stories::eventually_within(Duration::from_secs(240), "the failure", has_failed).await;
    team.say("chat continues").await;
    assert!(!team.doctor().await.0);
    link.is_cut.store(false, Ordering::SeqCst);
    next_backup(&team.ann).await;
    team.replace("").await;
    assert_eq!(team.texts().await, ["first", "during the outage", "chat continues"]);
}
