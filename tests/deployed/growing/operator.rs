//! Performs the steps of the guide, with the commands and the services file that it shows.

#![expect(clippy::disallowed_types, reason = "a real socket finds a free port")]

use std::fs;
use std::net::TcpListener;
use std::process::Command;
use std::time::{Duration, Instant};

use hearth_stories::deployment::{Deployment, Node};
use hearth_stories::media::servers::Server;
use hearth_stories::mesh::{Mesh, assert_fails};
use hearth_stories::user::text;
use serde_json::Value;

use crate::regions::start;

const GUIDE: &str = include_str!("../../../docs/guides/growing.md");
const ADDITION_TIMEOUT: Duration = Duration::from_secs(900);
pub(super) const REGIONS: [&str; 3] = ["main", "us-east", "ap-south"];
pub(super) const CREATE_FROM_SERVER: &str = "backup create --data";
pub(super) const CREATE_FROM_CLUSTER: &str = "backup create --config";
pub(super) const RESTORE: &str = "backup restore --config";

pub(super) struct Operator {
    pub(super) server: Mesh,
    pub(super) deployment: Deployment,
    /// Has a bucket for each region. Without it, the deployment keeps its files in folders.
    s3: Option<Server>,
}

impl Operator {
    /// Starts the team's server.
    pub(super) fn new(deployment: Deployment, world: Option<&str>, s3: Option<Server>) -> Self {
        let data = tempfile::tempdir().unwrap();
        if let Some(world) = world {
            fs::write(data.path().join("world.toml"), world).unwrap();
        }
        // The port is below the ephemeral range, so it stays free while the server is stopped.
        let port = (15_000..16_000).find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
        let url = format!("http://127.0.0.1:{}", port.unwrap());
        let backups = deployment.dir().join("backups");
        let args = ["--url", &url, "--backup-to", backups.to_str().unwrap()];
        Self { server: Mesh::up_on_with(data, &args), deployment, s3 }
    }

    /// Returns the addresses to which the team's DNS name leads over time.
    pub(super) fn edges(&self) -> Vec<String> {
        let planned = (1..=REGIONS.len()).map(|region| self.deployment.planned_edge(region));
        [text(&self.server.ready["url"])].into_iter().chain(planned).collect()
    }

    /// Returns the guide's first command that starts with these arguments.
    pub(super) fn command(&self, start: &str) -> Command {
        let mut lines = GUIDE.lines().filter_map(|line| line.trim().strip_prefix("hearth "));
        let line = lines.find(|line| line.starts_with(start)).expect("the guide has the command");
        let nodes = &self.deployment.nodes;
        // The regions may have their own networks, from which the server is unreachable.
        let mut command = if line.contains("$DATA") {
            self.server.command(&[])
        } else {
            self.deployment.command(1)
        };
        for word in line.split(' ') {
            match word {
                "$DATA" => command.arg(self.server.dir()),
                "$BACKUPS" => command.arg(self.deployment.dir().join("backups")),
                "$ADMIN" => command.arg(nodes[0].admin()),
                "core.toml" => command.arg(nodes[0].config()),
                "us-east" => command.arg(REGIONS[nodes.last().unwrap().region - 1]),
                word => command.arg(word),
            };
        }
        command
    }

    /// Runs a [command](Self::command) that must succeed, and returns its warnings.
    pub(super) fn run(&self, start: &str) -> String {
        let output = self.command(start).output().unwrap();
        let [out, warnings] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        println!("hearth {start}: {out}{warnings}");
        assert!(output.status.success(), "hearth {start}: {warnings}");
        warnings
    }

    pub(super) fn edit_world(&self, old: &str, new: &str) {
        let world = fs::read_to_string(self.deployment.dir().join("world.toml")).unwrap();
        assert!(world.contains(old), "{old} is not in {world}");
        self.deployment.set_world(&world.replacen(old, new, 1));
    }

    pub(super) fn prepare(&mut self) {
        // Without a later full backup, the restore would only replay logs and import no rows.
        assert!(self.command(CREATE_FROM_SERVER).arg("--full").status().unwrap().success());
        self.run("backup settings");
        self.enroll(1);
    }

    fn enroll(&mut self, region: usize) {
        let mut blocks = GUIDE.split("```").filter_map(|block| block.strip_prefix("toml"));
        let mut services = blocks.next().unwrap().to_owned();
        for name in &REGIONS[..region] {
            let Some(s3) = &self.s3 else { break };
            let bucket = s3.bucket_config("team", name, name);
            services += &bucket;
            services += &bucket.replace("media.", "compliance.");
        }
        self.deployment.enroll_last_region(&REGIONS[..region], &services);
    }

    /// Performs the steps that follow the server's last backup.
    pub(super) async fn finish_move(&self) {
        assert!(!self.run(RESTORE).contains("was running"));
        assert_fails(self.command(RESTORE), "already restored").await;
        assert!(!self.run(CREATE_FROM_CLUSTER).contains("was not restored from"));
        self.deployment.nodes.iter().for_each(Node::start);
        self.deployment.until_healthy().await;
    }

    pub(super) async fn add_region(&mut self, region: usize) {
        let name = REGIONS[region - 1];
        let section = format!("id = {region}\nname = {name:?}\nlat = 38.9\nlon = -77.0");
        self.edit_world("[[zone]]", &format!("[[region]]\n{section}\nstate = 'joining'\n[[zone]]"));
        let list = |count: usize| format!("\nregions = {:?}", &REGIONS[..count]);
        self.edit_world(&list(region - 1), &list(region));
        if region == 2 {
            self.edit_world("[[zone]]", "[[zone]]\nfounding_regions = ['main']");
        }
        self.enroll(region);
        let began = Instant::now();
        let mut performed = Value::Null;
        loop {
            let output = self.command("region add").arg("--json").output().unwrap();
            if output.status.success() {
                return self.deployment.until_healthy().await;
            }
            let error = String::from_utf8_lossy(&output.stderr);
            println!("hearth region add {name}: {}", error.trim());
            assert!(began.elapsed() < ADDITION_TIMEOUT, "{error}");
            let steps = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
            let step = steps.last().expect("the change is not refused").unwrap();
            if step["step"] == performed {
                tokio::time::sleep(Duration::from_secs(1)).await;
            } else {
                self.perform(&step, region).await;
                performed = step["step"].clone();
            }
        }
    }

    async fn perform(&self, step: &Value, region: usize) {
        match step["action"].as_str().unwrap() {
            "repair" => {
                for command in step["commands"].as_array().unwrap() {
                    let (command, _) = command.as_str().unwrap().split_once(" #").unwrap();
                    for server in &self.deployment.cluster.nodes[..region] {
                        server.nodetool(command.strip_prefix("nodetool ").unwrap());
                    }
                }
            }
            "joining" => self.restart_nodes().await,
            "start-nodes" => self.deployment.nodes_of(region).for_each(Node::start),
            "active" => {
                self.edit_world("'joining'", "'active'");
                if region == REGIONS.len() {
                    self.edit_world("durability = \"region\"", "durability = \"multi-region\"");
                }
                self.restart_nodes().await;
            }
            // The command or the nodes perform the other steps.
            _ => {}
        }
    }

    async fn restart_nodes(&self) {
        for node in self.deployment.nodes.iter().filter(|node| node.is_alive()) {
            node.stop();
            start(node).await;
        }
    }

    pub(super) fn destroy_first_region(&self) {
        self.deployment.nodes_of(1).for_each(Node::kill);
        self.deployment.cluster.nodes[0].kill();
        fs::remove_dir_all(self.s3.as_ref().unwrap().bucket_dir(REGIONS[0])).unwrap();
    }

    /// Restores the last backup of an encrypted deployment at the old server's place, and starts it.
    pub(super) fn return_to_server(&mut self) {
        let data = self.server.dir();
        fs::remove_dir_all(data).unwrap();
        fs::create_dir_all(data.join("keys")).unwrap();
        for name in ["kms.toml", "keys/stream.pem", "keys/zone-team.key"] {
            fs::copy(self.deployment.dir().join(name), data.join(name)).unwrap();
        }
        self.run("backup restore --data");
        self.server.start();
        assert!(self.server.ready["setup_code"].is_null());
    }
}
