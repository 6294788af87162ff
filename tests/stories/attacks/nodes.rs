//! Attacks on the ports between nodes. Some attackers have no valid certificate. Others have a
//! certificate from the mesh's own CA, for a node that is not in the world.

#![expect(clippy::disallowed_types, reason = "the unauthenticated client uses its own socket")]

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

use hearth_stories::HANG_TIMEOUT;
use hearth_stories::mesh::Mesh;
use mesh::{MeshCa, MeshOptions};
use serde_json::Value;
use tokio::task::JoinSet;
use wire::NodeId;

use super::crowd::LegitimateUsers;
use super::{SERIAL, run_attack, start_target};

/// Number of source addresses of the QUIC Initial packets.
const ADDRESSES: u8 = 50;
/// Number of rogue nodes that continuously dial all real nodes.
const ROGUES: u32 = 8;

/// Returns the id and mesh address of each node.
fn nodes(mesh: &Mesh) -> Vec<(NodeId, SocketAddr)> {
    let ports = fs::read(mesh.dir().join("ports.json")).unwrap();
    let ports: Value = serde_json::from_slice(&ports).unwrap();
    let ports = ports["mesh"].as_object().unwrap().iter();
    let address = |port: &Value| ([127, 0, 0, 1], u16::try_from(port.as_u64().unwrap()).unwrap());
    ports.map(|(node, port)| (node.parse().unwrap(), address(port).into())).collect()
}

/// Starts rogue nodes with certificates from `ca`, which dial all `peers`.
fn rogues(ca: &MeshCa, peers: &[(NodeId, SocketAddr)]) -> Vec<mesh::Mesh> {
    let start = |n: u32| {
        let node: NodeId = format!("r1/edge/{}", 90 + n).parse().unwrap();
        let identity = ca.issue(&node).unwrap();
        let any = "127.0.0.1:0".parse().unwrap();
        let mut options = MeshOptions::new(node, identity, any, Arc::new(net::OsNet));
        options.peers = peers.to_vec();
        options.timings.redial_max = options.timings.redial_min;
        mesh::Mesh::start(options).unwrap()
    };
    (0..ROGUES).map(start).collect()
}

async fn dial(rogues: Vec<mesh::Mesh>) {
    let _rogues = rogues;
    std::future::pending().await
}

/// Captures the first packet that a node sends to a new peer.
async fn initial_packet(peer: &NodeId) -> Vec<u8> {
    let listener = UdpSocket::bind("127.0.0.1:0").unwrap();
    listener.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
    let listen_addr = listener.local_addr().unwrap();
    let _dials = rogues(&MeshCa::create().unwrap(), &[(peer.clone(), listen_addr)]);
    let read = move || {
        let mut packet = vec![0; 2_048];
        let (len, _) = listener.recv_from(&mut packet).unwrap();
        packet.truncate(len);
        packet
    };
    tokio::task::spawn_blocking(read).await.unwrap()
}

async fn flood(packet: Vec<u8>, nodes: Vec<(NodeId, SocketAddr)>) {
    let bind = |n| UdpSocket::bind(SocketAddr::from(([127, 0, 4, n], 0))).unwrap();
    let sockets: Vec<_> = (0..ADDRESSES).map(bind).collect();
    let mut next = sockets.iter().cycle();
    loop {
        tokio::task::yield_now().await;
        for (_, node) in nodes.iter().cycle().take(10 * nodes.len()) {
            let _ = next.next().unwrap().send_to(&packet, node);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "soak: attacks"]
async fn legitimate_users_are_served_during_attacks_by_unauthorized_nodes() {
    let _serial = SERIAL.lock().await;
    let (mesh, edge) = start_target();
    let mut users = LegitimateUsers::connect(&mesh, &edge).await;
    let nodes = nodes(&mesh);
    let packet = initial_packet(&nodes[0].0).await;
    run_attack(&mesh, &mut users, "QUIC Initial packets to each node", async || {
        let mut attackers = JoinSet::new();
        attackers.spawn(flood(packet, nodes.clone()));
        attackers.spawn(dial(rogues(&MeshCa::create().unwrap(), &nodes)));
        attackers
    })
    .await;
    let keys = mesh.dir().join("keys");
    let read = |file| fs::read_to_string(keys.join(file)).unwrap();
    let stolen = MeshCa::load(&read("ca.pem"), &read("ca.key.pem")).unwrap();
    run_attack(&mesh, &mut users, "valid mesh certificates for unknown nodes", async || {
        let mut attackers = JoinSet::new();
        attackers.spawn(dial(rogues(&stolen, &nodes)));
        attackers
    })
    .await;
    users.assert_unharmed().await;
}
