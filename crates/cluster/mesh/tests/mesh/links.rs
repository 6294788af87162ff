//! Link loss and recovery.

use std::collections::BTreeMap;

use crate::support::{
    DEADLINE, KillableNode, Rig, any_port, assert_echo, echo, node, open, until, wait_linked,
};
use hearth_mesh::{Identity, IdentityError, MeshCa};
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_restarted_on_its_port_is_reached_again_and_its_old_channels_are_broken() {
    restarted(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_restarted_on_another_port_is_reached_again() {
    restarted(false).await;
}

async fn restarted(same_port: bool) {
    let rig = Rig::new();
    let survivor = rig.start("r1/edge/1", &[]);
    let mut options = rig.options("r2/core/1", &[&survivor]);
    let mut victim = KillableNode::start(options.clone()).await;
    victim.echo();
    wait_linked(&survivor, &options.node).await;
    let channel = assert_echo(open(&survivor, &options.node).await, "before").await;

    let addr = victim.mesh().local_addr();
    victim.kill();
    options.bind = if same_port { addr } else { any_port() };
    options.incarnation += 1;
    let restarted_node = KillableNode::start(options.clone()).await;
    restarted_node.echo();
    assert_eq!(restarted_node.mesh().local_addr() == addr, same_port);

    let (_sender, mut receiver) = channel.split();
    assert!(
        timeout(DEADLINE, receiver.recv()).await.unwrap().is_err(),
        "the previous incarnation's channel must break"
    );
    assert_echo(open(&survivor, &options.node).await, "after").await;
    echo(&survivor);
    wait_linked(restarted_node.mesh(), survivor.node()).await;
    assert_echo(open(restarted_node.mesh(), survivor.node()).await, "and back").await;
    let incarnation = options.incarnation;
    crate::support::wait_membership(&survivor, "the new incarnation", |now| {
        now.nodes.get(&node("r2/core/1")).is_some_and(|state| state.incarnation == incarnation)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn simultaneous_dials_leave_one_link_per_pair_and_lose_no_channel() {
    let rig = Rig::new();
    let names = ["r1/core/1", "r1/core/2", "r2/core/1", "r2/edge/1", "r3/core/1"];
    let nodes: Vec<_> = names.iter().map(|name| rig.start(name, &[])).collect();
    for a in &nodes {
        echo(a);
        nodes
            .iter()
            .filter(|b| b.node() != a.node())
            .for_each(|b| a.add_peer(b.node(), b.local_addr()));
    }
    // Every node opens a channel to every other node before any link is up, and keeps it open.
    let mut channels = Vec::new();
    for a in &nodes {
        for b in nodes.iter().filter(|b| b.node() != a.node()) {
            channels.push(open(a, b.node()).await);
        }
    }
    for node in &nodes {
        crate::support::wait_members(node, &names).await;
    }
    let ports: BTreeMap<_, _> =
        nodes.iter().map(|mesh| (mesh.node().clone(), mesh.local_addr())).collect();
    until("all links up", || {
        nodes.iter().all(|mesh| mesh.links().iter().filter(|l| l.up).count() == names.len() - 1)
    })
    .await;
    assert_eq!(ports.len(), names.len());
    for channel in channels {
        assert_echo(channel, "unbroken").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_cut_for_longer_than_its_idle_timeout_recovers_when_the_cut_heals() {
    let rig = Rig::new();
    let nodes = rig.start_all(&["r1/edge/1", "r2/core/1"]).await;
    echo(&nodes[1]);
    rig.conditions.cut(1, 2);
    until("the link is lost", || nodes[0].links().iter().all(|link| link.rtt.is_none())).await;
    crate::support::wait_members(&nodes[0], &["r1/edge/1"]).await;
    rig.conditions.heal(1, 2);
    assert_echo(open(&nodes[0], nodes[1].node()).await, "healed").await;
    for node in &nodes {
        crate::support::wait_members(node, &["r1/edge/1", "r2/core/1"]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn simulated_delays_are_reflected_in_the_round_trip_time() {
    let rig = Rig { delays: true, ..Rig::new() };
    rig.conditions.set_delay(1, 2, std::time::Duration::from_millis(40));
    let nodes = rig.start_all(&["r1/edge/1", "r2/core/1"]).await;
    echo(&nodes[1]);
    assert_echo(open(&nodes[0], nodes[1].node()).await, "far away").await;
    let rtt = nodes[0].links()[0].rtt.unwrap();
    assert!(rtt.as_millis() >= 80, "{rtt:?}");
}

#[tokio::test(start_paused = true)]
async fn a_mesh_rotates_its_authority_without_a_restart_or_a_lost_channel() {
    let (old, new) = (Rig::new(), MeshCa::create().unwrap());
    let [a, b] = [old.start("r1/core/1", &[]), old.start("r1/core/2", &[])];
    echo(&b);
    a.add_peer(b.node(), b.local_addr());
    wait_linked(&a, b.node()).await;
    let channel = assert_echo(open(&a, b.node()).await, "before").await;

    let both = format!("{}{}", old.ca.cert_pem(), new.cert_pem());
    for authority in [&old.ca, &new] {
        for mesh in [&a, &b] {
            let pem = authority.issue_pem(&mesh.node().into(), 90).unwrap();
            mesh.renew(Identity::from_pem(&pem.cert, &pem.key, &both).unwrap()).unwrap();
        }
    }
    let another = new.issue(&node("r1/core/9")).unwrap();
    assert!(matches!(a.renew(another), Err(IdentityError::WrongNode { .. })));

    let mut options = old.options("r2/core/1", &[&a]);
    options.identity = new.issue(&options.node).unwrap();
    let newcomer = hearth_mesh::Mesh::start(options).unwrap();
    wait_linked(&a, newcomer.node()).await;
    wait_linked(&newcomer, b.node()).await;
    assert_echo(open(&newcomer, b.node()).await, "a new handshake").await;
    assert_echo(channel, "the old link").await;
}
