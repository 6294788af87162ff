//! Measures an edge's TLS handshakes per second against a minimal rustls accept loop. Every
//! handshake is a full handshake. The clients skip certificate verification, so that they take
//! little CPU away from the server.

use std::io::Write as _;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hearth_stories::mesh::Mesh;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ServerConfig};
use tokio::io::AsyncReadExt as _;
use tokio_rustls::TlsAcceptor;

use crate::tls::{self, TlsConnection};
use crate::{cpu_s, median_of};

const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(4);
const CLIENTS: usize = 4;

pub(crate) fn run() {
    println!(
        "handshakes: {CLIENTS} clients, full handshakes of TLS 1.3, P-256, {ROUNDS} rounds of {ROUND:?}; {}",
        crate::machine()
    );
    let mesh = Mesh::for_load_with("one-region", &["--tls"]);
    let edge = mesh.edge(&mesh.regions()[0]);
    let edge = edge.trim_start_matches("https://");
    let pid = mesh.pid();
    let bare = Bare::start(&mesh.dir().join("keys"));
    let mut rows = [const { Vec::new() }; 2];
    for _ in 0..ROUNDS {
        rows[0].push(round(&bare.addr, || crate::cpu_s_of(&bare.stat)));
        rows[1].push(round(edge, || cpu_s(pid)));
    }
    let control = median_of(&rows[0], |row| row.0);
    for (name, row) in ["plain accept loop", "an edge"].iter().zip(&rows) {
        let rate = median_of(row, |row| row.0);
        println!(
            "  {name:<18} {rate:>7.0} handshakes/s ({:.2}x)  server CPU {:.0} us each",
            rate / control,
            median_of(row, |row| row.1)
        );
    }
}

/// Returns handshakes per second, and the server's CPU microseconds per handshake.
#[allow(clippy::cast_precision_loss, reason = "far from 2^52")]
fn round(server: &str, cpu_s: impl Fn() -> f64) -> (f64, f64) {
    let (config, done, stop) = (tls::client(), AtomicU64::new(0), AtomicBool::new(false));
    let (started_at, cpu_before) = (Instant::now(), cpu_s());
    std::thread::scope(|clients| {
        for _ in 0..CLIENTS {
            clients.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    handshake(server, &config);
                    done.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        std::thread::park_timeout(ROUND);
        while started_at.elapsed() < ROUND {
            std::thread::park_timeout(ROUND - started_at.elapsed());
        }
        stop.store(true, Ordering::Relaxed);
    });
    let (done, cpu) = (done.load(Ordering::Relaxed) as f64, cpu_s() - cpu_before);
    (done / started_at.elapsed().as_secs_f64(), cpu * 1_000_000.0 / done)
}

fn handshake(server: &str, config: &Arc<ClientConfig>) {
    let mut connection = TlsConnection::connect(server, config);
    connection.0.conn.send_close_notify();
    let _ = connection.0.flush();
}

/// The control: a single thread that accepts a connection, completes the handshake and waits for
/// the client to disconnect.
struct Bare {
    addr: String,
    /// Path of the thread's `stat` file in `/proc`, which reports its CPU time.
    stat: PathBuf,
}

impl Bare {
    fn start(keys: &Path) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        // Use the same type of key and certificate as the edge.
        let chain = CertificateDer::from_pem_file(keys.join("edge-ca.pem")).unwrap();
        let key = PrivateKeyDer::from_pem_file(keys.join("edge-ca.key.pem")).unwrap();
        let config = ServerConfig::builder_with_provider(tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![chain], key)
            .unwrap();
        let (stat_tx, stat) = std::sync::mpsc::sync_channel(1);
        std::thread::spawn(move || {
            stat_tx
                .send(Path::new("/proc").join(std::fs::read_link("/proc/thread-self").unwrap()))
                .unwrap();
            serve(listener, Arc::new(config));
        });
        Self { addr, stat: stat.recv().unwrap().join("stat") }
    }
}

fn serve(listener: TcpListener, config: Arc<ServerConfig>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        listener.set_nonblocking(true).unwrap();
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let acceptor = TlsAcceptor::from(config);
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                if let Ok(mut stream) = acceptor.accept(stream).await {
                    let _ = stream.read_to_end(&mut Vec::new()).await;
                }
            });
        }
    });
}
