//! Test nodes that share one certificate authority and one table of network conditions.
//!
//! A `start_paused` test runs on an in-memory network, and a `multi_thread` test on loopback
//! sockets.

#![allow(unreachable_pub)]

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hearth_mesh::{Channel, Membership, Mesh, MeshCa, MeshOptions};
use net::{ConditionedNet, Conditions, MemoryNet, Net};
use tokio::runtime::{Handle, RuntimeFlavor};
use wire::NodeId;
use wire::stream::Purpose;

/// Upper bound on every wait. The tests make no assertions about speed.
pub const DEADLINE: Duration = Duration::from_secs(30);

/// The authority and network conditions shared by a test's nodes.
pub struct Rig {
    pub ca: MeshCa,
    pub conditions: Conditions,
    /// Whether to apply the configured delays.
    pub delays: bool,
}

impl Rig {
    pub fn new() -> Self {
        if std::env::var_os("RUST_LOG").is_some() {
            let filter = tracing_subscriber::EnvFilter::from_default_env();
            let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
        }
        Self { ca: MeshCa::create().unwrap(), conditions: Conditions::new(7), delays: false }
    }

    pub fn options(&self, name: &str, peers: &[&Mesh]) -> MeshOptions {
        let node = node(name);
        let (conditions, region) = (self.conditions.clone(), node.region.0);
        let net: Arc<dyn Net> = match Handle::current().runtime_flavor() {
            RuntimeFlavor::CurrentThread => Arc::new(MemoryNet::new(conditions, region)),
            _ => Arc::new(ConditionedNet::new(conditions, region, self.delays)),
        };
        let identity = self.ca.issue(&node).unwrap();
        let mut options = MeshOptions::new(node, identity, any_port(), net);
        options.peers = peers.iter().map(|peer| (peer.node().clone(), peer.local_addr())).collect();
        options
    }

    pub fn start(&self, name: &str, peers: &[&Mesh]) -> Mesh {
        Mesh::start(self.options(name, peers)).unwrap()
    }

    /// Starts nodes with the first one as their seed, and waits until each sees all the others.
    pub async fn start_all(&self, names: &[&str]) -> Vec<Mesh> {
        let mut nodes: Vec<Mesh> = Vec::new();
        for name in names {
            let first: Vec<&Mesh> = nodes.first().into_iter().collect();
            nodes.push(self.start(name, &first));
        }
        for node in &nodes {
            wait_members(node, names).await;
            for other in nodes.iter().filter(|other| other.node() != node.node()) {
                wait_linked(node, other.node()).await;
            }
        }
        nodes
    }
}

pub fn node(name: &str) -> NodeId {
    name.parse().unwrap()
}

pub fn any_port() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

/// Waits until `condition` returns `true`.
pub async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(tokio::time::timeout(DEADLINE, waiting).await.is_ok(), "timed out waiting for: {what}");
}

/// Waits until the node's membership satisfies `condition`.
pub async fn wait_membership(
    mesh: &Mesh,
    what: &str,
    mut condition: impl FnMut(&Membership) -> bool,
) {
    let mut watch = mesh.membership();
    let waiting = watch.wait_for(|membership| condition(membership));
    let done = tokio::time::timeout(DEADLINE, waiting).await.map(|seen| seen.is_ok());
    assert!(
        done.unwrap_or(false),
        "timed out waiting until {} sees {what}; {:?}",
        mesh.node(),
        mesh.membership().borrow()
    );
}

/// Waits until the node's membership consists of exactly these nodes.
pub async fn wait_members(mesh: &Mesh, names: &[&str]) {
    let mut names: Vec<String> = names.iter().map(ToString::to_string).collect();
    names.sort();
    wait_membership(mesh, &names.join(" "), |now| {
        let mut live: Vec<String> = now.nodes.keys().map(ToString::to_string).collect();
        live.sort();
        live == names
    })
    .await;
}

pub async fn wait_linked(from: &Mesh, to: &NodeId) {
    until(&format!("link {} to {to}", from.node()), || {
        from.links().iter().any(|link| link.peer == *to && link.up)
    })
    .await;
}

/// Echoes every frame on every incoming channel, until the mesh stops.
pub fn echo(mesh: &Mesh) {
    let mesh = mesh.clone();
    tokio::spawn(async move {
        while let Some((_, _, channel)) = mesh.accept().await {
            tokio::spawn(async move {
                let (mut sender, mut receiver) = channel.split();
                while let Ok(Some(frame)) = receiver.recv().await {
                    if sender.send(frame).await.is_err() {
                        break;
                    }
                }
            });
        }
    });
}

/// Sends one frame and expects it back.
pub async fn assert_echo(mut channel: Channel, text: &'static str) -> Channel {
    let round_trip = async {
        channel.send(Bytes::from_static(text.as_bytes())).await.unwrap();
        assert_eq!(channel.recv().await.unwrap().as_deref(), Some(text.as_bytes()));
    };
    tokio::time::timeout(DEADLINE, round_trip).await.expect("the echo arrives before the deadline");
    channel
}

pub async fn open(from: &Mesh, to: &NodeId) -> Channel {
    let opening = async {
        loop {
            match from.open(to, Purpose::Control).await {
                Ok(channel) => return channel,
                Err(error) => println!("{} to {to}: {error}; retrying", from.node()),
            }
        }
    };
    tokio::time::timeout(DEADLINE, opening).await.expect("the channel opens before the deadline")
}

/// A node on its own runtime, which can be killed abruptly like a process.
pub struct KillableNode {
    runtime: Option<tokio::runtime::Runtime>,
    pub mesh: Option<Mesh>,
}

impl KillableNode {
    /// Starts the node. If a fixed port is configured, waits until that port is free.
    pub async fn start(options: MeshOptions) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let mesh = {
            let _guard = runtime.enter();
            let mut started = None;
            until("a free port", || {
                started = Mesh::start(options.clone()).ok();
                started.is_some()
            })
            .await;
            started.unwrap()
        };
        Self { runtime: Some(runtime), mesh: Some(mesh) }
    }

    pub fn mesh(&self) -> &Mesh {
        self.mesh.as_ref().unwrap()
    }

    pub fn echo(&self) {
        let _guard = self.runtime.as_ref().unwrap().enter();
        echo(self.mesh());
    }

    pub fn kill(&mut self) {
        self.mesh().crash();
        self.runtime.take().unwrap().shutdown_background();
        self.mesh = None;
    }
}

impl Drop for KillableNode {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
