//! Measures the cost of read receipts by sending messages to a conversation with 100 readers, in
//! alternating rounds with and without receipts. Like the SDK, each reader sends one receipt per
//! second.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hearth_stories::mesh::Mesh;

use crate::senders::Senders;
use crate::wires::WsClient;
use crate::{cpu_s, median_of, people};

const READERS: usize = 100;
const SENDERS: usize = 16;
const ROUNDS: usize = 4;
const INTERVAL: Duration = Duration::from_secs(1);
/// Pause between two polls of all readers' sockets.
const POLL_PAUSE: Duration = Duration::from_millis(10);

pub(crate) fn run() {
    println!("receipts: {SENDERS} senders, {READERS} readers; {}", crate::machine());
    let mesh = Mesh::for_load("one-region");
    let (edge, dir) = (mesh.edge(&mesh.regions()[0]), mesh.dir());
    let names =
        |prefix: &str, count| (0..count).map(|n| format!("{prefix}-{n}")).collect::<Vec<_>>();
    let (senders, readers) = (names("sender", SENDERS), names("reader", READERS));
    let owner = people::token(dir, "owner");
    let group = people::group(&edge, &owner, &[&senders[..], &readers[..]].concat());
    let open = |name: &String| {
        let token = people::token(dir, name);
        people::wait_for_inbox(&edge, &token, 1);
        WsClient::open(&edge, &token)
    };
    let mut senders = Senders::in_conversation(senders.iter().map(open).collect(), &group);
    let send_receipts = Arc::new(AtomicBool::new(false));
    let (sockets, flag) = (readers.iter().map(open).collect(), send_receipts.clone());
    let reading = std::thread::spawn(move || read(sockets, &group, &flag));

    let mut rows = [const { Vec::new() }; 2];
    for round in 0..2 * ROUNDS {
        // The order without, with, with, without makes a gradual slowdown affect both variants
        // equally.
        let variant = usize::from(round % 4 == 1 || round % 4 == 2);
        send_receipts.store(variant == 1, Ordering::Relaxed);
        rows[variant].push(senders.round(|| cpu_s(mesh.pid())));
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
    drop(send_receipts);
    reading.join().unwrap();
}

/// Reads messages, and sends receipts while `send_receipts` is set. Returns when all other
/// references to the flag have been dropped.
fn read(mut sockets: Vec<WsClient>, conversation: &str, send_receipts: &Arc<AtomicBool>) {
    let mut seen = vec![(0, 0); sockets.len()];
    let mut next = Instant::now();
    while Arc::strong_count(send_receipts) > 1 {
        for (socket, (last, _)) in sockets.iter_mut().zip(&mut seen) {
            socket.drain(|text| *last = seq(text).unwrap_or(0).max(*last));
        }
        if Instant::now() >= next {
            next += INTERVAL;
            for (socket, (last, reported)) in sockets.iter_mut().zip(&mut seen) {
                if send_receipts.load(Ordering::Relaxed) && last > reported {
                    *reported = *last;
                    socket.send(&format!(
                        r#"{{"type":"receipt.send","conversation_id":"{conversation}","payload":{{"kind":"read","seq":{last}}}}}"#
                    ));
                }
            }
        }
        std::thread::sleep(POLL_PAUSE);
    }
}

/// Extracts the seq from a `message.new` frame.
fn seq(text: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(text).ok()?;
    let (_, rest) = text.split_once("\"message.new\"")?.1.split_once("\"seq\":")?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}
