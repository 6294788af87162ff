//! `controls`: measures each step of a message's path on this machine, without a mesh. Operations
//! run one at a time, and the echo server runs on another thread.

use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use mesh::{Mesh, MeshCa, MeshOptions};
use net::{Net as _, OsNet, Stream};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::json;
use store::embedded::{Embedded, EmbeddedOptions};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::runtime::Handle;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use wire::stream::Purpose;
use wire::{Durability, Epoch, NodeId, Position, RegionId, ShardId, Slot, ZoneId};

use super::control::server::self_signed;
use super::load::BODY;
use super::progress::Progress;
use super::report::{Column, Plot, Report};
use super::samples::{Samples, ratio, spread};
use super::warnings;

const ROUNDS: u32 = 3;
const LOOPBACK: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

const COLUMNS: &[Column] = &[
    ("what", "what"),
    ("ratio_p50", "ratio"),
    ("over", "over"),
    ("p50_us", "p50 us"),
    ("p99_us", "p99 us"),
    ("n", "n"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Baseline {
    Tcp,
    Tls,
    Quic,
    Sync,
    Quorum,
}

impl Baseline {
    /// Ordered so that each baseline comes after the one it is compared with.
    const ALL: [Self; 5] = [Self::Tcp, Self::Tls, Self::Quic, Self::Sync, Self::Quorum];

    fn name(self) -> &'static str {
        match self {
            Self::Tcp => "TCP echo",
            Self::Tls => "TLS echo",
            Self::Quic => "QUIC echo",
            Self::Sync => "fdatasync",
            Self::Quorum => "two quorum statements",
        }
    }

    fn control(self) -> Self {
        match self {
            Self::Tcp | Self::Tls | Self::Quic => Self::Tcp,
            Self::Sync | Self::Quorum => Self::Sync,
        }
    }

    async fn measure(self, server_runtime: &Handle, duration: Duration) -> anyhow::Result<Samples> {
        match self {
            Self::Tcp => tcp(server_runtime, duration).await,
            Self::Tls => tls(server_runtime, duration).await,
            Self::Quic => quic(server_runtime, duration).await,
            Self::Sync => sync(duration).await,
            Self::Quorum => quorum(duration).await,
        }
    }
}

/// Measures each baseline for `duration`. The echo servers run on the `server_runtime` runtime.
pub(super) async fn run(
    server_runtime: &Handle,
    duration: Duration,
    progress: &Progress,
    report: &mut Report,
) -> anyhow::Result<()> {
    report.set_load(json!({"seconds": duration.as_secs_f64(), "bytes": BODY.len()}));
    report.note(
        "Echoes use the loopback interface. The quorum statements are an append and a fence \
     read on two of three replicas of the embedded store, under TMPDIR.",
    );
    let (mut measured, mut noise) = (Vec::<(Baseline, Samples)>::new(), None::<f64>);
    for baseline in Baseline::ALL {
        progress.step(baseline.name());
        let (mut times, mut rounds) = (Samples::default(), Vec::new());
        for _ in 0..ROUNDS {
            let round = baseline
                .measure(server_runtime, duration / ROUNDS)
                .await
                .context(baseline.name())?;
            rounds.extend(round.p50());
            times.add(&round);
        }
        noise = noise.into_iter().chain(spread(&rounds)).reduce(f64::max);
        report.warn(warnings::check_sample_count(times.len()));
        let earlier = measured.iter().find(|(earlier, _)| *earlier == baseline.control());
        let control = earlier.map_or(&times, |(_, times)| times).p50();
        let micros = |ms: Option<f64>| ms.map(|ms| ms * 1e3);
        let row = json!({
            "what": baseline.name(), "over": baseline.control().name(), "n": times.len(),
            "p50_us": micros(times.p50()), "p99_us": micros(times.p99()),
            "control_p50_us": micros(control), "ratio_p50": ratio(times.p50(), control),
        });
        let what = format!("{}, p50 us", baseline.name());
        report.add_headline(&what, &row, ["p50_us", "control_p50_us"]);
        report.add_row(COLUMNS, row);
        measured.push((baseline, times));
    }
    report.control_spread(noise);
    let curves = measured.iter().map(|(baseline, times)| (baseline.name(), times));
    report.plots.push(Plot::of_percentiles("Latency of one operation", curves));
    Ok(())
}

/// Runs `operation` repeatedly for `duration` and times each call. Yields between calls so that
/// Ctrl-C is handled.
async fn repeat(
    duration: Duration,
    mut operation: impl AsyncFnMut() -> anyhow::Result<()>,
) -> anyhow::Result<Samples> {
    let (mut times, started_at) = (Samples::default(), Instant::now());
    while started_at.elapsed() < duration {
        let sent_at = Instant::now();
        operation().await?;
        times.record(sent_at.elapsed());
        tokio::task::yield_now().await;
    }
    Ok(times)
}

async fn tcp(server_runtime: &Handle, duration: Duration) -> anyhow::Result<Samples> {
    let (client, server) = sockets(server_runtime).await?;
    server_runtime.spawn(serve_echo(server));
    measure_echo(client, duration).await
}

async fn tls(server_runtime: &Handle, duration: Duration) -> anyhow::Result<Samples> {
    let ((near, other), (server, pem)) = (sockets(server_runtime).await?, self_signed()?);
    server_runtime
        .spawn(async move { serve_echo(TlsAcceptor::from(server).accept(other).await?).await });
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(pem.as_bytes())?)?;
    let client =
        ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
    let name = ServerName::from(LOOPBACK.ip());
    measure_echo(TlsConnector::from(Arc::new(client)).connect(name, near).await?, duration).await
}

/// Returns both ends of a TCP connection. The second is registered with the `server_runtime`
/// runtime.
async fn sockets(server_runtime: &Handle) -> anyhow::Result<(Stream, Stream)> {
    let mut listener = server_runtime.spawn(OsNet.listen(LOOPBACK)).await??;
    let client = OsNet.connect(listener.local_addr()?).await?;
    let (server, _) = server_runtime.spawn(async move { listener.accept().await }).await??;
    Ok((client, server))
}

async fn measure_echo(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    duration: Duration,
) -> anyhow::Result<Samples> {
    let mut echo = [0; BODY.len()];
    repeat(duration, async || {
        stream.write_all(BODY.as_bytes()).await?;
        stream.flush().await?;
        stream.read_exact(&mut echo).await?;
        Ok(())
    })
    .await
}

/// Echoes data until the peer disconnects.
async fn serve_echo(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> std::io::Result<()> {
    let mut buffer = [0; BODY.len()];
    loop {
        stream.read_exact(&mut buffer).await?;
        stream.write_all(&buffer).await?;
        stream.flush().await?;
    }
}

/// Measures an echo on one QUIC stream between two otherwise idle nodes.
async fn quic(server_runtime: &Handle, duration: Duration) -> anyhow::Result<Samples> {
    let authority = MeshCa::create()?;
    let start = |name: &str, runtime: &Handle| {
        let (node, _entered): (NodeId, _) = (name.parse()?, runtime.enter());
        let identity = authority.issue(&node)?;
        anyhow::Ok(Mesh::start(MeshOptions::new(node, identity, LOOPBACK, Arc::new(OsNet)))?)
    };
    let (client, server) =
        (start("r1/edge/1", &Handle::current())?, start("r1/core/1", server_runtime)?);
    client.add_peer(server.node(), server.local_addr());
    let mut channel = client.open(server.node(), Purpose::Control).await?;
    server_runtime.spawn(async move {
        let (_, _, mut channel) = server.accept().await?;
        while let Ok(Some(frame)) = channel.recv().await {
            channel.send(frame).await.ok()?;
        }
        Some(())
    });
    repeat(duration, async || {
        channel.send(BODY.into()).await?;
        channel.recv().await?.map(drop).context("the echo server disconnected")
    })
    .await
}

async fn sync(duration: Duration) -> anyhow::Result<Samples> {
    let mut file = tempfile::tempfile()?;
    repeat(duration, async || {
        Ok(file.write_all(BODY.as_bytes()).and_then(|()| file.sync_data())?)
    })
    .await
}

async fn quorum(duration: Duration) -> anyhow::Result<Samples> {
    let (dir, zone, ids) = (tempfile::tempdir()?, ZoneId(1), [1, 2, 3].map(RegionId));
    let regions = ids.map(|id| (id, format!("region-{}", id.0))).into();
    let options = EmbeddedOptions::new(dir.path(), regions, vec![(zone, ids.into())]);
    let (embedded, _) = Embedded::open(options)?;
    let shard = ShardId { zone, home: ids[0], durability: Durability::MultiRegion, n: 0 };
    let (store, mut slot) = (embedded.store(shard.home), 0);
    let times = repeat(duration, async || {
        store.append(shard, Position { epoch: Epoch(1), slot: Slot(slot) }, BODY.into()).await?;
        slot += 1;
        Ok(store.fence(shard).await.map(drop)?)
    })
    .await;
    embedded.close();
    times
}
