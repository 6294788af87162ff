//! Measures a restart after `kill -9`, and a purge with nothing to remove, in a mesh with a long
//! history. The control is a mesh with a twentieth of it.
//!
//! Arguments: the number of messages (200,000) and the world (`three-regions`).

use std::time::{Duration, Instant};

use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::user::{User, text};
use serde_json::json;

use crate::cpu_s;

const MESSAGES_PER_BATCH: usize = 100;
/// Time for the background work that follows the load or a restart.
const PAUSE: Duration = Duration::from_secs(15);

pub(crate) fn run(args: &[String]) {
    let messages: usize = args.first().map_or(200_000, |it| it.parse().unwrap());
    let world = args.get(1).map_or("three-regions", String::as_str);
    let control = messages / 20;
    println!("restart: {messages} messages against {control} in {world}; {}", crate::machine());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let [short, long] = [control, messages].map(|messages| {
        let mut mesh = Mesh::for_load(world);
        runtime.block_on(fill(&mesh, messages));
        std::thread::sleep(PAUSE);
        let [ready, later] = restart(&mut mesh);
        [ready, later, purge(&mesh), purge(&mesh)]
    });
    for (n, label) in ["ready", "later", "first purge", "empty purge"].iter().enumerate() {
        println!("  {label}: {} (control: {})", long[n], short[n]);
    }
}

fn restart(mesh: &mut Mesh) -> [String; 2] {
    mesh.kill_9();
    let started_at = Instant::now();
    mesh.start();
    let report = || {
        format!(
            "{:.1} s, {:.1} CPU s, {:.0} MB read, peak memory {:.0} MiB",
            started_at.elapsed().as_secs_f64(),
            cpu_s(mesh.pid()),
            counter(mesh, "io", "rchar:") / 1e6,
            counter(mesh, "status", "VmHWM:") / 1024.0
        )
    };
    let ready = report();
    std::thread::sleep(PAUSE);
    [ready, report()]
}

fn purge(mesh: &Mesh) -> String {
    let totals = || (cpu_s(mesh.pid()), counter(mesh, "io", "wchar:") / 1e6);
    let (cpu_before_s, before_mb) = totals();
    mesh.purge(&text(&mesh.ready["tenants"][0]["zone"]));
    let (cpu_after_s, after_mb) = totals();
    format!("{:.1} CPU s, {:.1} MB written", cpu_after_s - cpu_before_s, after_mb - before_mb)
}

/// Reads a number from one of Linux's files about the mesh's process.
fn counter(mesh: &Mesh, file: &str, name: &str) -> f64 {
    let lines = std::fs::read_to_string(format!("/proc/{}/{file}", mesh.pid())).unwrap();
    lines.split_whitespace().skip_while(|word| *word != name).nth(1).unwrap().parse().unwrap()
}

async fn fill(mesh: &Mesh, messages: usize) {
    let user = User::new(mesh, &mesh.regions()[0], "demo", "ann");
    let group = user.group(&[]).await;
    let mut socket = Socket::session(&user.edge, &user.token).await;
    let frame = |n: usize| {
        let payload = json!({"body": format!("{n:.<100}")});
        json!({"type": "message.send", "conversation_id": group, "client_msg_id": n.to_string(), "payload": payload})
    };
    for first in (0..messages).step_by(MESSAGES_PER_BATCH) {
        let mut acks = 0;
        // A takeover on a busy machine rejects some sends, and retries are deduplicated.
        while acks < MESSAGES_PER_BATCH {
            let batch = (first..first + MESSAGES_PER_BATCH).map(frame).collect();
            socket.send_together(batch).await.unwrap();
            acks = count_acks(&mut socket).await;
        }
    }
}

/// Waits for the responses to a batch, and returns how many are acks.
async fn count_acks(socket: &mut Socket) -> usize {
    let (mut acks, mut errors) = (0, 0);
    while acks + errors < MESSAGES_PER_BATCH {
        // `next_of` would buffer the other frames.
        let frame = socket.next_where("a frame", |_| true).await;
        acks += usize::from(frame["type"] == "message.ack");
        errors += usize::from(frame["type"] == "error");
    }
    acks
}
