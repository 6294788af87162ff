use wire::RegionId;
use wire::stream::{Notice, StreamHeader};

use super::*;
use crate::ca::{Identity, MeshCa};
use crate::channel::Channel;
use crate::codes;
use crate::hostile_peer_tests::{DEADLINE, Rogue, node, options};
use crate::liar_tests::close_reason;
use crate::node::Mesh;

fn start_core(ca: &MeshCa) -> Mesh {
    let mut options = options(ca, "r1/core/1");
    options.admission.allowlist = Some(["r1/core/1", "r1/core/2"].map(node).into());
    options.admission.edge_pools = [RegionId(1), RegionId(2)].into();
    Mesh::start(options).unwrap()
}

#[tokio::test]
async fn a_wildcard_certificate_grants_no_other_region_role_or_unlisted_core() {
    let ca = MeshCa::create().unwrap();
    for (subject, origin, target, expected) in [
        ("r1/edge/*", "r2/edge/a", "r1/core/1", codes::ID_MISMATCH),
        ("r1/edge/*", "r1/core/2", "r1/core/1", codes::ID_MISMATCH),
        ("r1/edge/a", "r1/edge/b", "r1/core/1", codes::ID_MISMATCH),
        ("r1/edge/*", "r1/edge/a", "r1/core/2", codes::ID_MISMATCH),
        ("r3/edge/*", "r3/edge/a", "r1/core/1", codes::NOT_ADMITTED),
        ("r1/core/*", "r1/core/3", "r1/core/1", codes::NOT_ADMITTED),
    ] {
        let core = start_core(&ca);
        let pem = ca.issue_pem(&subject.parse().unwrap(), 1).unwrap();
        let identity = Identity::from_pem(&pem.cert, &pem.key, ca.cert_pem()).unwrap();
        let rogue = Rogue::connect_with(identity, &subject.replace('*', "a"), &core).await.unwrap();
        let (send, recv) = rogue.connection.open_bi().await.unwrap();
        let mut control = Channel::direct(node(target), send, recv, None);
        let between = StreamHeader::Between { origin: node(origin), target: node(target) };
        control.halves().0.feed(between.to_bytes()).await.unwrap();
        control.send(StreamHeader::Control.to_bytes()).await.unwrap();
        assert_eq!(close_reason(&rogue).await.0, expected, "{subject} as {origin} to {target}");
    }
}

#[tokio::test]
async fn a_full_pool_rejects_only_its_own_new_edges() {
    let ca = MeshCa::create().unwrap();
    let core = start_core(&ca);
    for n in 0..EDGES_MAX {
        core.ctx().peers.add_learned(&node(&format!("r1/edge/{n}")), 1, core.local_addr());
    }
    let rogue = Rogue::connect(&ca, "r1/edge/new", &core).await.unwrap();
    assert!(close_reason(&rogue).await.1.contains("maximum number of edges"));
    for name in ["r1/edge/0", "r2/edge/new", "r1/core/2"] {
        assert!(has_room(core.ctx(), &node(name)), "{name}");
    }
}

#[tokio::test]
async fn only_a_core_can_confirm_that_a_pooled_edge_exists() {
    let ca = MeshCa::create().unwrap();
    let edge = node("r2/edge/b");
    for (reporter, expected) in [("r1/edge/a", false), ("r1/core/2", true)] {
        let core = start_core(&ca);
        let (_rogue, mut control) = Rogue::handshake(&ca, reporter, &core).await;
        // Notices are handled in order, so the clock shows that the report has arrived.
        for notice in [Notice::Links(vec![(edge.clone(), 1)]), Notice::Clock(1)] {
            control.send(notice.to_bytes()).await.unwrap();
        }
        let arrived = async {
            while core.ctx().peers.links().iter().all(|link| link.clock_difference().is_none()) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(DEADLINE, arrived).await.unwrap();
        assert_eq!(is_confirmed(core.ctx(), &edge), expected, "{reporter}");
    }
}
