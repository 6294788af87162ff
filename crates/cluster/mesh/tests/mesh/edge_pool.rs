//! Edges that join by pattern, with every node using a wildcard certificate.

use hearth_mesh::{Identity, Mesh};
use wire::{NodePattern, RegionId};

use crate::support::{
    DEADLINE, Rig, assert_echo, echo, node, open, until, wait_linked, wait_members,
};

const CORE: &str = "r2/core/1";

fn start(rig: &Rig, name: &str, peers: &[&Mesh]) -> Mesh {
    let mut options = rig.options(name, peers);
    let wildcard = NodePattern { name: None, ..(&options.node).into() };
    let pem = rig.ca.issue_pem(&wildcard, 1).unwrap();
    options.identity = Identity::from_pem(&pem.cert, &pem.key, rig.ca.cert_pem()).unwrap();
    options.admission.allowlist = Some([node(CORE)].into());
    options.admission.edge_pools = [RegionId(1), RegionId(3)].into();
    Mesh::start(options).unwrap()
}

#[tokio::test(start_paused = true)]
async fn pooled_edges_discover_each_other_and_are_forgotten_after_a_shutdown_or_crash() {
    let rig = Rig::new();
    let core = start(&rig, CORE, &[]);
    let [stays, leaves, crashes] =
        ["r1/edge/a", "r1/edge/b", "r3/edge/c"].map(|name| start(&rig, name, &[&core]));
    for (from, to) in [(&stays, &leaves), (&leaves, &crashes), (&crashes, &stays)] {
        wait_linked(from, to.node()).await;
    }
    leaves.shutdown(DEADLINE).await;
    crashes.crash();
    for mesh in [&core, &stays] {
        wait_members(mesh, &[CORE, "r1/edge/a"]).await;
        until("both edges are forgotten", || mesh.links().len() == 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn pooled_edges_use_a_relay_and_rejoin_after_they_were_forgotten_in_a_partition() {
    let rig = Rig::new();
    let core = start(&rig, CORE, &[]);
    let [near, far] = ["r1/edge/a", "r3/edge/b"].map(|name| start(&rig, name, &[&core]));
    echo(&far);
    wait_linked(&near, far.node()).await;
    rig.conditions.cut(1, 3);
    until("a relayed route", || near.links().iter().any(|link| link.relayed_via.is_some())).await;
    assert!(assert_echo(open(&near, far.node()).await, "relayed").await.is_relayed());

    rig.conditions.cut(2, 3);
    wait_members(&far, &["r3/edge/b"]).await;
    for mesh in [&core, &near, &far] {
        until("the other side is forgotten", || mesh.links().len() == 1).await;
    }
    rig.conditions.heal(1, 3);
    rig.conditions.heal(2, 3);
    for mesh in [&core, &near, &far] {
        wait_members(mesh, &[CORE, "r1/edge/a", "r3/edge/b"]).await;
    }
    wait_linked(&near, far.node()).await;
}
