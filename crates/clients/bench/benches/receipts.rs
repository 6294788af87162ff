//! Measures the cost of read receipts by sending messages to a conversation with 100 readers, in
//! alternating rounds with and without receipts. Like the SDK, each reader sends one receipt per
//! second. A sender waits until all readers have received its previous message.

use std::time::Duration;

use hearth_bench::load::{Flow, Sends};
use hearth_bench::sessions::{Login, Role};
use hearth_stories::mesh::Mesh;
use serde_json::json;

use crate::rounds::Clients;
use crate::{cpu_s, median_of, people};

const READERS: usize = 100;
const SENDERS: usize = 16;
const ROUNDS: usize = 4;
const INTERVAL: Duration = Duration::from_secs(1);
const INTERVALS_PER_ROUND: usize = 6;

pub(crate) fn run() {
    println!("receipts: {SENDERS} senders, {READERS} readers; {}", crate::machine());
    let mesh = Mesh::for_load("one-region");
    let (edge, dir) = (mesh.edge(&mesh.regions()[0]), mesh.dir());
    let names =
        |prefix: &str, count| (0..count).map(|n| format!("{prefix}-{n}")).collect::<Vec<_>>();
    let (senders, readers) = (names("sender", SENDERS), names("reader", READERS));
    let owner = people::token(dir, "owner");
    let group = people::group(&edge, &owner, &[&senders[..], &readers[..]].concat());
    let login = |name: &String| {
        let token = people::token(dir, name);
        people::wait_for_inbox(&edge, &token, 1);
        Login { url: edge.clone(), token }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut clients = Clients::default();
    for (names, role) in [(senders, Role::Sender), (readers, Role::Receiver)] {
        let logins: Vec<_> = names.iter().map(login).collect();
        runtime.block_on(clients.open(&logins, role));
    }
    let flow =
        |session| Flow { session, sends: Sends::Messages(group.clone()), receivers: READERS };
    clients.flows = (0..SENDERS).map(flow).collect();

    let mut head_seq = 0;
    let mut rows = [const { Vec::new() }; 2];
    for round in 0..2 * ROUNDS {
        // The order without, with, with, without makes a gradual slowdown affect both variants
        // equally.
        let variant = usize::from(round % 4 == 1 || round % 4 == 2);
        for _ in 0..INTERVALS_PER_ROUND {
            if variant == 1 {
                send_receipts(&clients, &group, head_seq);
            }
            let interval = runtime.block_on(clients.round(INTERVAL, || cpu_s(mesh.pid())));
            head_seq += interval.sent;
            rows[variant].push(interval);
        }
    }
    let rates = [0, 1].map(|row| median_of(&rows[row], |outcome| outcome.acks_per_s));
    for (name, row) in ["without", "with receipts"].iter().zip(&rows) {
        println!(
            "  {name:<14} {:>8.0} acks/s  p99 {:.2} ms  server CPU {:.1} ms per 1,000",
            median_of(row, |outcome| outcome.acks_per_s),
            median_of(row, |outcome| outcome.p99_ms),
            median_of(row, |outcome| outcome.cpu_ms_per_1000),
        );
    }
    println!("  ratio with/without: {:.3}x", rates[1] / rates[0]);
}

fn send_receipts(clients: &Clients, conversation: &str, seq: u64) {
    let payload = json!({"kind": "read", "seq": seq});
    let frame =
        json!({"type": "receipt.send", "conversation_id": conversation, "payload": payload});
    for reader in SENDERS..SENDERS + READERS {
        assert!(clients.sessions.send(reader, frame.to_string()), "a reader was disconnected");
    }
}
