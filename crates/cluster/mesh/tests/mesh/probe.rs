use hearth_mesh::{Mesh, MeshOptions, ProbeReport, Prober};

use crate::support::{Rig, assert_echo, echo, open};

async fn probe(rig: &Rig, name: &str, peer: &Mesh) -> Result<ProbeReport, String> {
    let MeshOptions { node, identity, net, bind, .. } = rig.options(name, &[]);
    let prober = Prober::new(node, identity, net, bind.ip()).unwrap();
    prober.probe(peer.node(), peer.local_addr()).await
}

#[tokio::test(start_paused = true)]
async fn a_probe_tests_both_directions_and_leaves_the_link_alone() {
    let rig = Rig::new();
    let nodes = rig.start_all(&["r1/core/1", "r2/core/1"]).await;
    echo(&nodes[1]);
    let channel = assert_echo(open(&nodes[0], nodes[1].node()).await, "before").await;
    let report = probe(&rig, "r1/core/1", &nodes[1]).await.unwrap();
    assert_eq!((report.clock_ahead_ms, report.inbound), (0, Ok(())));
    assert_echo(channel, "after").await;

    let untrusted = probe(&Rig::new(), "r1/core/1", &nodes[1]).await.unwrap_err();
    assert!(untrusted.contains("certificate"), "{untrusted}");
    rig.conditions.cut(1, 2);
    assert_eq!(probe(&rig, "r1/core/1", &nodes[1]).await.unwrap_err(), "no response");
}

#[tokio::test(start_paused = true)]
async fn a_probe_finds_a_wrong_address_that_a_working_link_hides() {
    let rig = Rig::new();
    let peer = rig.start("r2/core/1", &[]);
    let mut options = rig.options("r1/core/1", &[&peer]);
    options.advertise = Some("192.0.2.1:7400".parse().unwrap());
    let node = Mesh::start(options).unwrap();
    echo(&peer);
    assert_echo(open(&node, peer.node()).await, "linked").await;
    let inbound = probe(&rig, "r1/core/1", &peer).await.unwrap().inbound.unwrap_err();
    assert!(inbound.ends_with("no response"), "{inbound}");
}
