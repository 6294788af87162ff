//! Adds a fourth region and removes the first under load, by doing what `hearth region add` and
//! `hearth region remove` ask for.

use std::io::Read as _;
use std::time::{Duration, Instant};

use hearth_stories::deployment::{Deployment, FOURTH_REGION, Node, NodeRole, REGIONS, world};
use hearth_stories::load::{Load, Pace};
use hearth_stories::media::fetch;
use hearth_stories::user::User;
use hearth_stories::{eventually_within, http};
use serde_json::{Value, json};
use wire::Durability;

const STEP_TIMEOUT: Duration = Duration::from_secs(240);
const ADD: [&str; 2] = ["add", FOURTH_REGION];
const REMOVE: [&str; 2] = ["remove", REGIONS[0]];
const TEXT: &str = "written in the first region";

fn initial_world() -> String {
    world()
        .replacen("\nshards = 2", "\nshards = 1", 1)
        .replace("name = \"eu\"", "name = \"eu\"\nshards = 1")
}

/// Returns the world with the fourth region in both zones, and with these states.
fn grown_world(first: &str, fourth: &str) -> String {
    let mut text = initial_world();
    for old in [r#""eu-west", "us-east", "ap-south""#, r#""eu-west""#] {
        let new = format!("\nregions = [{old}, '{FOURTH_REGION}']\nfounding_regions = [{old}]");
        text = text.replace(&format!("\nregions = [{old}]"), &new);
    }
    let first = format!("successors = ['{FOURTH_REGION}']\nstate = '{first}'");
    text.replace(r#"successors = ["us-east", "ap-south"]"#, &first)
        + &format!(
            "[[region]]\nid = 4\nname = '{FOURTH_REGION}'\nlat = 59.3\nlon = 18.1\nstate = '{fourth}'\n"
        )
}

struct Operator {
    deployment: Deployment,
    loads: Vec<Load>,
    step_began: Instant,
}

impl Operator {
    fn core(&self, region: usize) -> &Node {
        self.deployment.nodes_of(region).find(|node| node.role == NodeRole::Core).unwrap()
    }

    /// Runs `hearth region`, and returns its JSON lines and its error message.
    fn run(&self, args: &[&str]) -> (Vec<Value>, String) {
        // These two regions are in both zones.
        let core =
            self.core(if args[0] == "remove" && self.deployment.nodes_of(4).any(Node::is_alive) {
                4
            } else {
                1
            });
        let mut command = self.deployment.command(2);
        command.arg("region").args(args).arg("--config").arg(self.core(2).config());
        command.args(["--json", "--admin", &core.admin(), "--token-file", "admin.token"]);
        let output = command.output().unwrap();
        let [lines, error] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        println!("hearth region {args:?}: {}", error.trim());
        assert_eq!(output.status.success(), error.is_empty());
        (lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect(), error)
    }

    /// Repeats the command until it waits for `action` or has that status.
    async fn until(&mut self, args: [&str; 2], action: &str) -> Value {
        let step = eventually_within(STEP_TIMEOUT, action, || async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.run(&args).0.pop().filter(|it| it["action"] == action || it["status"] == action)
        })
        .await;
        println!("until {action}: {}", self.pauses(self.step_began));
        self.step_began = Instant::now();
        step
    }

    fn pauses(&self, since: Instant) -> String {
        let [multi, single] = [0, 1].map(|class| {
            (1..=3).map(|home| self.loads[class].longest_stall(home, since)).max().unwrap()
        });
        format!("longest pause {multi:.2?} (multi-region), {single:.2?} (single-region)")
    }

    /// Runs the printed repair commands on the servers of these regions.
    fn repair(&self, step: &Value, regions: &[usize]) {
        for command in step["commands"].as_array().unwrap() {
            let (command, _) = command.as_str().unwrap().split_once(" #").unwrap();
            let is_in_zone = |region: &&usize| command.ends_with("_1") || [1, 4].contains(*region);
            for region in regions.iter().filter(is_in_zone) {
                let server = &self.deployment.cluster.nodes[region - 1];
                server.nodetool(command.strip_prefix("nodetool ").unwrap());
            }
        }
    }

    /// Restarts the running nodes. The command must keep waiting until the last one has restarted.
    async fn roll_out(&self, args: [&str; 2], world: &str) {
        self.deployment.set_world(world);
        let running: Vec<_> = self.deployment.nodes.iter().filter(|it| it.is_alive()).collect();
        for (n, node) in running.iter().enumerate() {
            if n + 1 == running.len() {
                assert!(self.run(&args).1.contains("has another world"));
            }
            node.stop();
            start(node).await;
            let restarted = Instant::now();
            for (load, home) in self.loads.iter().flat_map(|load| [1, 2, 3].map(|it| (load, it))) {
                load.until_acked(home, restarted).await;
            }
        }
    }

    async fn assert_start_refused(&self, region: usize) {
        let core = self.core(region);
        core.start();
        let has_exited = || async { (!core.is_alive()).then_some(()) };
        eventually_within(STEP_TIMEOUT, "the core to refuse its datacenter", has_exited).await;
        assert!(core.log_tail().contains("is not in service"), "{}", core.log_tail());
    }

    async fn add(&mut self) {
        self.deployment.set_world(&grown_world("active", "joining"));
        self.deployment.enroll_fourth_region();
        for _ in 0..2 {
            let (plan, _) = self.run(&["add", FOURTH_REGION, "--dry-run"]);
            assert_eq!(plan.iter().filter(|step| step["status"] == "planned").count(), 7);
        }
        let step = self.until(ADD, "repair").await;
        self.repair(&step, &[1, 2, 3]);
        assert!(self.run(&["add", FOURTH_REGION, "--repaired", "2"]).1.contains("no full repair"));
        self.assert_start_refused(4).await;
        self.repair(&step, &[4]);
        self.until(ADD, "joining").await;
        self.roll_out(ADD, &grown_world("active", "joining")).await;
        self.until(ADD, "start-nodes").await;
        for node in self.deployment.nodes_of(4) {
            start(node).await;
        }
        self.until(ADD, "active").await;
        self.roll_out(ADD, &grown_world("active", "active")).await;
        self.until(ADD, "complete").await;
    }

    async fn remove(&mut self) {
        self.until(REMOVE, "leaving").await;
        // The opposite command cancels the removal.
        self.until(["add", REGIONS[0]], "complete").await;
        self.roll_out(REMOVE, &grown_world("leaving", "active")).await;
        self.until(REMOVE, "failover").await;
        self.until_out_of_service(false).await;
        let failover = ["region", "failover", REGIONS[0]];
        let (report, is_done) = self.deployment.admin_command(self.core(1), &failover).await;
        assert!(is_done && report["planned"] == true, "{report}");
        self.until(REMOVE, "stop-nodes").await;
        self.deployment.nodes_of(1).for_each(Node::stop);
        self.until_out_of_service(true).await;
        self.until(REMOVE, "retired").await;
        self.assert_start_refused(1).await;
        self.deployment.nodes.retain(|node| node.region != 1);
        self.deployment.list_nodes();
        self.roll_out(REMOVE, &grown_world("retired", "active")).await;
        self.until_out_of_service(true).await;
        let series = http::series(&self.core(4).admin()).await;
        assert!(!series.keys().any(|name| name.contains("datacenter=\"dc1\"")));
        for (number, regions) in [(6, &[1, 2, 3, 4][..]), (8, &[2, 3, 4][..])] {
            let step = self.until(REMOVE, "repair").await;
            assert_eq!(step["step"], number);
            self.repair(&step, regions);
        }
        self.until(REMOVE, "complete").await;
        self.deployment.cluster.nodes[0].kill();
    }

    /// Waits for the gauge that silences the alerts about the first region.
    async fn until_out_of_service(&self, expected: bool) {
        let gauge = format!("hearth_region_out_of_service{{region=\"{}\"}}", REGIONS[0]);
        eventually_within(STEP_TIMEOUT, &format!("{gauge} to be {expected}"), || async {
            let is_set = http::series(&self.core(4).admin()).await[&gauge] > 0.0;
            (is_set == expected).then_some(())
        })
        .await;
    }

    fn user(&self, tenant: &str, region: usize) -> User {
        let token = self.deployment.token(tenant, "ann", &["compliance"]);
        let edge = self.deployment.nodes_of(region).find(|it| it.role == NodeRole::Edge).unwrap();
        User::with_token(edge.url(), token)
    }
}

pub(crate) async fn start(node: &Node) {
    node.start();
    eventually_within(STEP_TIMEOUT, &node.name, || async {
        assert!(node.is_alive(), "{}", node.log_tail());
        node.status().await.ok().filter(|status| status["ready"] == true)
    })
    .await;
}

/// A group, a file and a legal hold that are created in the first region.
struct Belongings {
    group: String,
    file: String,
    hold: String,
}

impl Belongings {
    async fn create(user: &User) -> Self {
        let group =
            user.request_ok("POST", "/v1/groups", json!({"name": "old", "members": []})).await;
        let group = group["conversation_id"].as_str().unwrap().to_owned();
        send(user, &group, "before").await;
        let hold = json!({"name": "case", "conversation_ids": [group]});
        let hold = user.request_ok("POST", "/v1/legal-holds", hold).await;
        let hold = hold["legal_hold_id"].as_str().unwrap().to_owned();
        until_state(user, &format!("/v1/legal-holds/{hold}"), "active").await;
        Self { group, file: user.upload(TEXT.as_bytes()).await, hold }
    }

    async fn assert_usable(&self, user: &User) {
        assert_eq!(user.download(&self.file).await.body(), TEXT.as_bytes());
        let takeout =
            user.request_ok("POST", "/v1/takeouts", json!({"legal_hold_id": self.hold})).await;
        let path = format!("/v1/takeouts/{}", takeout["takeout_id"].as_str().unwrap());
        let archive = fetch("GET", &until_state(user, &path, "ready").await["url"], &[], b"").await;
        assert!(unzipped(archive.body()).contains(TEXT));
        send(user, &self.group, "after").await;
        let has_both = || async {
            (http::history(&user.edge, &self.group, &user.token).await.len() == 2).then_some(())
        };
        eventually_within(STEP_TIMEOUT, "both messages", has_both).await;
        let inbox = user.request_ok("GET", "/v1/inbox", Value::Null).await;
        assert!(inbox.to_string().contains(&self.group), "{inbox}");
    }
}

/// Returns the concatenated contents of an archive.
pub(crate) fn unzipped(bytes: &[u8]) -> String {
    let (zip, mut text) = (rawzip::ZipArchive::from_slice(bytes).unwrap(), String::new());
    let mut headers = zip.entries();
    while let Some(header) = headers.next_entry().unwrap() {
        let entry = zip.get_entry(header.wayfinder()).unwrap();
        flate2::bufread::DeflateDecoder::new(entry.data()).read_to_string(&mut text).unwrap();
    }
    text
}

async fn send(user: &User, group: &str, id: &str) {
    let message = json!({"client_msg_id": id, "conversation_id": group, "body": TEXT});
    user.request_ok("POST", "/v1/messages", message).await;
}

async fn until_state(user: &User, path: &str, state: &str) -> Value {
    eventually_within(STEP_TIMEOUT, path, || async {
        Some(user.request_ok("GET", path, Value::Null).await).filter(|it| it["state"] == state)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: regions"]
async fn a_fourth_region_replaces_the_first_under_load() {
    let deployment = Deployment::with_spare_datacenter(&initial_world(), "[media]\n[compliance]\n");
    deployment.until_healthy().await;
    let mut loads = Vec::new();
    for durability in [Durability::MultiRegion, Durability::Region] {
        let pace = Pace { durability, writers: 1, pause: Duration::from_secs(1) };
        loads.push(Box::pin(Load::start(&deployment, pace)).await);
    }
    let mut operator = Operator { deployment, loads, step_began: Instant::now() };
    let mut belongings = Vec::new();
    for tenant in ["demo", "demo-eu"] {
        belongings.push((tenant, Box::pin(Belongings::create(&operator.user(tenant, 1))).await));
    }
    assert!(operator.run(&REMOVE).1.contains("needs three regions"));

    let began = Instant::now();
    Box::pin(operator.add()).await;
    Box::pin(operator.remove()).await;
    println!("replaced a region in {:.0?}: {}", began.elapsed(), operator.pauses(began));

    let removed = Instant::now();
    for mut load in std::mem::take(&mut operator.loads) {
        load.until_acked(1, removed).await;
        load.read_history_at(1, operator.user("demo", 4).edge);
        let outcome = Box::pin(load.finish()).await;
        outcome.assert_clean();
        assert_eq!(outcome.recovered, 0, "a planned handover strands nothing");
    }
    for (tenant, belongings) in belongings {
        let user = operator.user(tenant, 4);
        Box::pin(belongings.assert_usable(&user)).await;
        let group =
            user.request_ok("POST", "/v1/groups", json!({"name": "new", "members": []})).await;
        assert_eq!(group["home_region"], FOURTH_REGION);
    }
}
