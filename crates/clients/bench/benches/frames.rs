//! Compares the throughput and CPU time per frame of a mesh channel with those of a bare TCP loop,
//! in the same run and on the same thread.
//!
//! `cargo run --release -p hearth-mesh --example frames_bench [frame bytes] [seconds per case]`
//!
//! Both ends run on one thread, so the results cover the work of both on a single CPU core. The
//! baseline writes the same length-delimited frames in the same batches over an unencrypted
//! loopback TCP connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mesh::{Mesh, MeshCa, MeshOptions};
use net::{Net, OsNet};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use wire::NodeId;
use wire::stream::Purpose;

use crate::own_cpu_s;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Numbers of frames written between flushes.
const BATCHES: [u64; 3] = [1, 8, 64];

pub(crate) fn run(args: &[String]) -> Result<(), Error> {
    let mut args = args.iter();
    let frame_bytes: usize = args.next().map_or(Ok(256), |text| text.parse())?;
    let seconds: f64 = args.next().map_or(Ok(3.0), |text| text.parse())?;
    let case = Case {
        frame: Bytes::from(vec![7; frame_bytes]),
        duration: Duration::from_secs_f64(seconds),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    println!("{frame_bytes}-byte frames, both ends on one thread");
    println!("{:<28} {:>12} {:>14} {:>10}", "", "frames/s", "CPU us/frame", "to TCP");
    for batch in BATCHES {
        let tcp = runtime.block_on(case.over_tcp(batch))?;
        let mesh = runtime.block_on(case.over_mesh(batch))?;
        tcp.print(&format!("bare TCP, flush every {batch}"), None);
        mesh.print(&format!("mesh, flush every {batch}"), Some(&tcp));
    }
    Ok(())
}

struct Case {
    frame: Bytes,
    duration: Duration,
}

struct Outcome {
    frames: u64,
    wall: Duration,
    cpu_s: f64,
}

impl Outcome {
    fn rate(&self) -> f64 {
        self.frames as f64 / self.wall.as_secs_f64()
    }

    fn print(&self, label: &str, control: Option<&Self>) {
        let cpu_us = self.cpu_s * 1e6 / self.frames as f64;
        let ratio = control
            .map_or(String::new(), |control| format!("{:.2}x", self.rate() / control.rate()));
        println!("{label:<28} {:>12.0} {cpu_us:>14.2} {ratio:>10}", self.rate());
    }
}

/// Runs a sender and a receiver until the sender finishes and the receiver has read every frame.
async fn measure(
    sender: impl Future<Output = Result<u64, Error>> + Send + 'static,
    receiver: impl Future<Output = Result<u64, Error>> + Send + 'static,
) -> Result<Outcome, Error> {
    let (started_at, cpu) = (Instant::now(), own_cpu_s());
    let sending = tokio::spawn(sender);
    let received = tokio::spawn(receiver).await??;
    assert_eq!(sending.await??, received, "every frame arrives");
    Ok(Outcome { frames: received, wall: started_at.elapsed(), cpu_s: own_cpu_s() - cpu })
}

impl Case {
    async fn over_mesh(&self, batch: u64) -> Result<Outcome, Error> {
        let ca = MeshCa::create()?;
        let start = |name: &str| -> Result<Mesh, Error> {
            let node: NodeId = name.parse()?;
            let identity = ca.issue(&node)?;
            Ok(Mesh::start(MeshOptions::new(
                node,
                identity,
                "127.0.0.1:0".parse()?,
                Arc::new(OsNet),
            ))?)
        };
        let (client, server) = (start("r1/edge/1")?, start("r2/core/1")?);
        client.add_peer(server.node(), server.local_addr());
        let (mut sender, _) = client.open(server.node(), Purpose::Control).await?.split();
        let (_, _, channel) = server.accept().await.ok_or("stopped")?;
        let (_, mut receiver) = channel.split();
        let (frame, duration) = (self.frame.clone(), self.duration);
        let sending = async move {
            let (started_at, mut sent) = (Instant::now(), 0);
            while started_at.elapsed() < duration {
                for _ in 0..batch {
                    sender.feed(frame.clone()).await?;
                }
                sender.flush().await?;
                sent += batch;
            }
            sender.finish().await?;
            Ok(sent)
        };
        let receiving = async move {
            let mut received = 0;
            while receiver.recv().await?.is_some() {
                received += 1;
            }
            Ok(received)
        };
        measure(sending, receiving).await
    }

    async fn over_tcp(&self, batch: u64) -> Result<Outcome, Error> {
        let mut listener = OsNet.listen("127.0.0.1:0".parse()?).await?;
        let mut client = OsNet.connect(listener.local_addr()?).await?;
        let (server, _) = listener.accept().await?;
        let (frame, duration) = (self.frame.clone(), self.duration);
        let sending = async move {
            let (started_at, mut sent, mut buffer) = (Instant::now(), 0, Vec::new());
            while started_at.elapsed() < duration {
                buffer.clear();
                for _ in 0..batch {
                    buffer.extend_from_slice(&u32::try_from(frame.len())?.to_be_bytes());
                    buffer.extend_from_slice(&frame);
                }
                client.write_all(&buffer).await?;
                // Yield to the other tasks on this thread, as a server would.
                tokio::task::yield_now().await;
                sent += batch;
            }
            client.shutdown().await?;
            Ok(sent)
        };
        let receiving = async move {
            let (mut server, mut received, mut body) =
                (BufReader::with_capacity(64 * 1024, server), 0, Vec::new());
            while let Ok(length) = server.read_u32().await {
                body.resize(length as usize, 0);
                server.read_exact(&mut body).await?;
                received += 1;
            }
            Ok(received)
        };
        measure(sending, receiving).await
    }
}
