//! Clients that come together after the loss of an edge: TLS, token, upgrade, `hello`. Beside them as
//! many that only shake hands with a bare accept loop over rustls.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use hearth_stories::mesh::Mesh;

use crate::handshakes::Bare;
use crate::tls::{self, TlsWire};
use crate::{cpu_s, cpu_s_of, median_of, people, pid_of};

const SESSIONS: usize = 5_000;
/// So many wait for the server at any time.
const AT_ONCE: usize = 256;
const ROUNDS: usize = 3;

pub(crate) fn run() {
    println!(
        "storm: {SESSIONS} users over TLS 1.3, {AT_ONCE} at a time, {ROUNDS} rounds; {}",
        crate::machine()
    );
    let mesh = Mesh::for_load_with("one-region", &["--tls"]);
    let edge = mesh.edge(&mesh.regions()[0]);
    let pid = pid_of(mesh.dir());
    let bare = Bare::start(&mesh.dir().join("keys"));
    let (config, later) = (tls::client(), AtomicUsize::new(0));
    let tokens: Vec<_> =
        (0..SESSIONS).map(|n| people::token(mesh.dir(), &format!("user-{n}"))).collect();
    let shake_hands = |_| TlsWire::connect(&bare.addr, &config);
    let begin = |n: usize| {
        loop {
            match TlsWire::hello(&edge, &tokens[n], &config) {
                Ok(wire) => return wire,
                Err(wait) => {
                    later.fetch_add(1, Ordering::Relaxed);
                    std::thread::sleep(wait);
                }
            }
        }
    };
    // Those who come back are known.
    let first = storm(begin, || cpu_s(pid));
    println!("  users who were never here: {:.0}/s", first.0);
    later.store(0, Ordering::Relaxed);
    let mut rows = [const { Vec::new() }; 2];
    for _ in 0..ROUNDS {
        rows[0].push(storm(shake_hands, || cpu_s_of(&bare.stat)));
        rows[1].push(storm(begin, || cpu_s(pid)));
    }
    let control = median_of(&rows[0], |row| row.0);
    for (name, row) in ["bare accept loop", "sessions of an edge"].iter().zip(&rows) {
        let rate = median_of(row, |row| row.0);
        println!(
            "  {name:<20} {rate:>7.0}/s ({:.2}x)  server CPU {:.0} us each",
            rate / control,
            median_of(row, |row| row.1)
        );
    }
    println!("  told to come later: {} times", later.into_inner());
}

/// Opens all and keeps them until the last is there. How many a second, and microseconds of the
/// server for each.
#[allow(clippy::cast_precision_loss, reason = "small")]
fn storm(open: impl Fn(usize) -> TlsWire + Sync, cpu_s: impl Fn() -> f64) -> (f64, f64) {
    let (next, open_ones) = (AtomicUsize::new(0), Mutex::new(Vec::with_capacity(SESSIONS)));
    let (begun, cpu_before) = (Instant::now(), cpu_s());
    std::thread::scope(|clients| {
        for _ in 0..AT_ONCE {
            clients.spawn(|| {
                loop {
                    let n = next.fetch_add(1, Ordering::Relaxed);
                    if n >= SESSIONS {
                        return;
                    }
                    let wire = open(n);
                    open_ones.lock().unwrap().push(wire);
                }
            });
        }
    });
    let (took, cpu) = (begun.elapsed().as_secs_f64(), cpu_s() - cpu_before);
    (SESSIONS as f64 / took, cpu * 1_000_000.0 / SESSIONS as f64)
}
