//! Emulated power cuts: the mesh is killed under load, and its file system discards what was not
//! synced. `HEARTH_POWER_CUTS` sets the number of cuts.

mod disk;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use futures_util::future::join_all;
use hearth_stories::mesh::{self, Mesh, small_world};
use hearth_stories::user::User;
use hearth_stories::{erasure, eventually, http};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use self::disk::VolatileDisk;

const WRITERS_PER_GROUP: usize = 4;
/// The commands that a cut interrupts, in turn.
const COMMANDS: [&[&str]; 4] = [
    &["region", "status"],
    &["admin", "purge", "--zone", "global"],
    &["region", "kill", "us-east"],
    &["admin", "purge", "--zone", "eu"],
];

/// The `seq`, `epoch` and body of a message.
type Message = (u64, u64, String);

struct Group {
    id: String,
    writer: User,
    acknowledged: RefCell<BTreeSet<Message>>,
}

impl Group {
    /// Sends messages until the mesh is gone.
    async fn write(&self, prefix: String) {
        let User { edge, token, .. } = &self.writer;
        for n in 0..u32::MAX {
            let body = format!("{prefix}-{n}");
            let send = json!({"conversation_id": self.id, "client_msg_id": body, "body": body});
            let sent = http::try_call("POST", edge, "/v1/messages", token, &send).await;
            let Ok(response) = sent else { return };
            if response.status == 201 {
                self.acknowledged.borrow_mut().insert(message(&response.body, body));
            }
        }
    }

    /// Returns the number of acknowledged messages that are missing or have another position.
    async fn lost(&self) -> usize {
        self.writer.get(&format!("/v1/conversations/{}/messages", self.id)).await;
        let history = http::history(&self.writer.edge, &self.id, &self.writer.token).await;
        let stored = history.iter().map(|it| message(it, crate::text(&it["body"]))).collect();
        self.acknowledged.borrow().difference(&stored).count()
    }
}

fn message(position: &Value, body: String) -> Message {
    (position["seq"].as_u64().unwrap(), position["epoch"].as_u64().unwrap(), body)
}

/// A mesh on a volatile disk, with a group for each way in which a message is replicated.
struct Drill {
    mesh: Mesh,
    groups: Vec<Group>,
    disk: VolatileDisk,
}

impl Drill {
    async fn start() -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let disk = VolatileDisk::create(dir.path())?;
        fs::write(dir.path().join("world.toml"), small_world()).unwrap();
        disk.sync();
        let (mesh, mut groups) = (Mesh::up_on(dir), Vec::new());
        for (tenant, durability, home) in [
            ("demo", "multi-region", "us-east"),
            ("demo", "region", "eu-west"),
            ("demo-eu", "region", "eu-west"),
        ] {
            let writer = User::new(&mesh, "eu-west", tenant, "ann");
            let group =
                json!({"name": "g", "members": [], "durability": durability, "home_region": home});
            let id = erasure::group(&writer, group).await;
            groups.push(Group { id, writer, acknowledged: RefCell::default() });
        }
        Some(Self { mesh, groups, disk })
    }

    /// Starts the round's command, and kills the mesh after `count` more acknowledgements.
    async fn kill_under_load(&mut self, round: usize, count: usize) {
        let Self { mesh, groups, .. } = self;
        // A purge copies the replicas only if it has something to remove.
        for Group { id, writer, .. } in groups.iter() {
            let renamed = json!({"name": format!("round {round}")});
            writer.request_ok("PATCH", &format!("/v1/groups/{id}"), renamed).await;
        }
        let acknowledged = || groups.iter().map(|it| it.acknowledged.borrow().len()).sum::<usize>();
        let target = acknowledged() + count;
        let writers = groups.iter().flat_map(|group| {
            (0..WRITERS_PER_GROUP).map(move |writer| group.write(format!("{round}-{writer}")))
        });
        let kill = async {
            let mut command = mesh.command(COMMANDS[round % COMMANDS.len()]);
            let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
            eventually("acknowledgements", || async { (acknowledged() >= target).then_some(()) })
                .await;
            mesh.kill_9();
            child.kill().unwrap();
            child.wait().unwrap();
        };
        tokio::join!(join_all(writers), kill);
        println!("cut {round} after {} acknowledgements", acknowledged());
    }

    async fn lost(&self) -> Vec<usize> {
        join_all(self.groups.iter().map(Group::lost)).await
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: power-loss"]
async fn power_cuts_lose_no_acknowledged_message() {
    let mut random = StdRng::seed_from_u64(hearth_stories::seed());
    let cuts = std::env::var("HEARTH_POWER_CUTS").map_or(12, |cuts| cuts.parse().unwrap());
    let Some(mut drill) = Drill::start().await else { return };
    for round in 0..cuts {
        drill.kill_under_load(round, random.random_range(50..1_000)).await;
        if random.random() {
            println!("{} unsynced sectors survive", drill.disk.cut_power_and_tear(&mut random));
        } else {
            drill.disk.cut_power();
        }
        drill.mesh.start();
        assert_eq!(drill.lost().await, [0; 3], "after cut {round}");
    }
    for group in &drill.groups {
        let (_, epoch, _) = group.acknowledged.borrow().last().unwrap().clone();
        assert!(epoch < wire::Era(1).floor().0, "a cut was mistaken for a restore");
    }
}

/// The control, which shows that the emulation and the check detect a missing sync.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: power-loss"]
async fn a_power_cut_loses_acknowledged_messages_without_fsync() {
    let Some(mut drill) = Drill::start().await else { return };
    let library = drill.disk.compile("no_fsync", &["-shared", "-fPIC"]);
    let program = drill.disk.scratch.path().join("hearth");
    let script = format!("#!/bin/sh\nLD_PRELOAD={library:?} exec {:?} \"$@\"\n", mesh::hearth());
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    drill.mesh.stop();
    drill.mesh.start_program(&program);
    drill.disk.sync();
    drill.kill_under_load(0, 100).await;
    drill.disk.cut_power();
    // The sync above is not atomic, so the store may notice a part of the loss.
    let regions = drill.mesh.regions();
    let accepted: Vec<_> = regions.iter().flat_map(|it| ["--accept-loss", it.as_str()]).collect();
    drill.mesh.start_adding(&accepted);
    let lost = drill.lost().await;
    assert!(lost.iter().all(|count| *count > 0), "lost only {lost:?}");
}
