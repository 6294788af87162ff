//! Tests against peers that have a certificate but are unlisted, revoked, configured with a
//! different world, sending false gossip, or duplicating a node id. Also covers unauthenticated
//! clients.

#![expect(clippy::disallowed_types, reason = "the unauthenticated client uses its own socket")]

use std::net::UdpSocket;
use std::time::Duration;

use bytes::Bytes;
use foca::State;
use quinn::{ClientConfig, ConnectionError, Endpoint, VarInt};
use tasks::clock;
use tokio::time::timeout;
use wire::stream::{Purpose, WorldDigests};
use wire::{NodeId, ZoneId};

use crate::admission::Admission;
use crate::ca::MeshCa;
use crate::codes;
use crate::gossip::Member;
use crate::hostile_peer_tests::{DEADLINE, Rogue, node, options};
use crate::node::Mesh;
use crate::tls::{SERVER_NAME, Tls};

fn admit_only(names: &[&str]) -> Admission {
    let allowlist = names.iter().map(|name| node(name)).collect();
    Admission { allowlist: Some(allowlist), ..Admission::default() }
}

pub(crate) async fn close_reason(rogue: &Rogue) -> (VarInt, String) {
    match timeout(DEADLINE, rogue.connection.closed()).await.unwrap() {
        ConnectionError::ApplicationClosed(close) => {
            (close.error_code, String::from_utf8_lossy(&close.reason).into_owned())
        }
        other => panic!("{other}"),
    }
}

async fn wait_for_liveness(mesh: &Mesh, other: &str, is_alive: bool) {
    let mut membership = mesh.membership();
    let seen = membership.wait_for(|now| now.is_alive(&node(other)) == is_alive);
    timeout(DEADLINE, seen).await.unwrap().unwrap();
}

#[tokio::test]
async fn an_unlisted_node_gets_no_link_despite_a_valid_certificate() {
    let ca = MeshCa::create().unwrap();
    let mut options = options(&ca, "r1/core/1");
    options.admission = admit_only(&["r1/core/1", "r2/core/1"]);
    let mesh = Mesh::start(options).unwrap();
    let rogue = Rogue::connect(&ca, "r1/edge/9", &mesh).await.unwrap();
    let (code, reason) = close_reason(&rogue).await;
    assert_eq!(code, codes::NOT_ADMITTED);
    assert!(reason.contains("r1/edge/9") && reason.contains("nodes.toml"), "{reason}");
    assert!(mesh.links().is_empty());
}

#[tokio::test]
async fn an_unlisted_or_revoked_node_loses_its_link_and_reconnects_when_readmitted() {
    let ca = MeshCa::create().unwrap();
    let one = Mesh::start(options(&ca, "r1/core/1")).unwrap();
    let mut peer_options = options(&ca, "r2/core/1");
    peer_options.peers = vec![(one.node().clone(), one.local_addr())];
    let serial = crate::proof::serial_of(&peer_options.identity.chain[0]).unwrap();
    let two = Mesh::start(peer_options).unwrap();
    wait_for_liveness(&one, "r2/core/1", true).await;
    one.set_admission(admit_only(&["r1/core/1"]));
    wait_for_liveness(&one, "r2/core/1", false).await;
    assert!(one.links().iter().all(|link| !link.up));
    one.set_admission(admit_only(&["r1/core/1", "r2/core/1"]));
    wait_for_liveness(&one, "r2/core/1", true).await;
    one.set_admission(Admission { revoked: [serial].into(), ..Admission::default() });
    wait_for_liveness(&one, "r2/core/1", false).await;
    one.set_admission(Admission::default());
    wait_for_liveness(&one, "r2/core/1", true).await;
    drop(two);
}

#[tokio::test]
async fn a_link_is_closed_when_its_certificate_is_no_longer_trusted() {
    let (old_ca, new_ca) = (MeshCa::create().unwrap(), MeshCa::create().unwrap());
    let one = Mesh::start(options(&old_ca, "r1/core/1")).unwrap();
    let mut peer_options = options(&old_ca, "r2/core/1");
    peer_options.peers = vec![(one.node().clone(), one.local_addr())];
    let two = Mesh::start(peer_options).unwrap();
    wait_for_liveness(&one, "r2/core/1", true).await;
    one.renew(new_ca.issue(one.node()).unwrap()).unwrap();
    wait_for_liveness(&one, "r2/core/1", false).await;
    two.renew(new_ca.issue(two.node()).unwrap()).unwrap();
    wait_for_liveness(&one, "r2/core/1", true).await;
}

#[tokio::test]
async fn links_with_expired_certificates_are_closed_one_at_a_time() {
    let ca = MeshCa::create().unwrap();
    let [one, two, three] = ["r1/core/1", "r1/core/2", "r1/core/3"]
        .map(|name| Mesh::start(options(&ca, name)).unwrap());
    for peer in [&two, &three] {
        one.add_peer(peer.node(), peer.local_addr());
        wait_for_liveness(&one, &peer.node().to_string(), true).await;
    }
    let links = one.ctx().peers.links();
    for (after_s, expected) in [(0, 0), (1, 1)] {
        crate::review::close_expired_link(one.ctx(), two.certificate_expiry() + after_s);
        let closed = links.iter().filter(|link| link.connection.close_reason().is_some());
        assert_eq!(closed.count(), expected);
    }
}

#[tokio::test]
async fn an_expiring_link_is_replaced_while_in_use_and_can_still_be_revoked() {
    let ca = MeshCa::create().unwrap();
    let [one, two] = ["r1/core/1", "r1/core/2"].map(|id| Mesh::start(options(&ca, id)).unwrap());
    one.add_peer(two.node(), two.local_addr());
    wait_for_liveness(&one, "r1/core/2", true).await;
    let _opened = one.open(two.node(), Purpose::Control).await.unwrap();
    let _accepted = timeout(DEADLINE, two.accept()).await.unwrap().unwrap();
    let active = || one.ctx().peers.link(two.node()).unwrap();
    let (old, mut changes) = (active(), one.ctx().peers.changes());

    two.renew(ca.issue(two.node()).unwrap()).unwrap();
    crate::dial::replace_expiring_links(one.ctx(), two.certificate_expiry() - 60);
    let retry_at = *old.replace_at.lock();
    assert_eq!(retry_at, Some(two.certificate_expiry() - 30), "a failed dial would be repeated");
    while active().id == old.id {
        timeout(DEADLINE, changes.changed()).await.unwrap().unwrap();
    }
    assert!(old.connection.close_reason().is_none());

    let chain = crate::review::peer_chain(&old.connection).unwrap();
    let serial = crate::proof::serial_of(&chain[0]).unwrap();
    one.set_admission(Admission { revoked: [serial].into(), ..Admission::default() });
    assert!(old.connection.close_reason().is_some());
    assert!(active().connection.close_reason().is_none());
}

#[tokio::test]
async fn a_link_is_replaced_again_while_its_certificate_awaits_renewal() {
    let ca = MeshCa::create().unwrap();
    let [one, two] = ["r1/core/1", "r1/core/2"].map(|id| Mesh::start(options(&ca, id)).unwrap());
    one.add_peer(two.node(), two.local_addr());
    wait_for_liveness(&one, "r1/core/2", true).await;
    let (link, expiry) = (one.ctx().peers.link(two.node()).unwrap(), two.certificate_expiry());
    for (left_s, next_left_s) in [(900, Some(600)), (500, Some(250)), (60, Some(30)), (10, None)] {
        let skew_ms =
            crate::wall_clock::signed_difference(clock::unix_ms(), (expiry - left_s) * 1_000);
        one.ctx().wall_clock.correct(skew_ms);
        crate::review::schedule_replacement(one.ctx(), &link);
        assert_eq!(link.replace_at.lock().map(|due| expiry - due), next_left_s);
    }
}

#[tokio::test]
async fn an_untrusted_certificate_is_a_refusal_but_a_shutdown_is_not() {
    let is_refusal = |error: ConnectionError| crate::dial::DialError::from(error).is_refusal();
    let (ca, foreign) = (MeshCa::create().unwrap(), MeshCa::create().unwrap());
    let [mesh, other] = [&ca, &foreign].map(|ca| Mesh::start(options(ca, "r1/core/1")).unwrap());
    assert!(is_refusal(Rogue::connect(&ca, "r1/core/2", &other).await.err().unwrap()));
    let (rogue, _control) = Rogue::handshake(&ca, "r1/core/2", &mesh).await;
    mesh.ctx().endpoint.close(codes::SHUTDOWN, b"shutdown");
    assert!(!is_refusal(rogue.connection.closed().await));
    assert!(!is_refusal(Rogue::connect(&ca, "r1/core/2", &mesh).await.err().unwrap()));
}

#[tokio::test]
async fn a_core_with_another_store_is_rejected_by_cores_and_by_their_edges() {
    let ca = MeshCa::create().unwrap();
    let start = |name, mesh_id| {
        let mut options = options(&ca, name);
        options.world.mesh_id = mesh_id;
        Mesh::start(options).unwrap()
    };
    let (core, edge) = (start("r1/core/1", Some(1)), start("r1/edge/1", None));
    core.set_world(WorldDigests::default());
    let stray = start("r2/core/1", Some(2));
    let dial = async |from: &Mesh, to: &Mesh| {
        from.ctx().peers.add_static(to.node(), &[to.ctx().addr]);
        crate::dial::dial(from.ctx(), to.node()).await
    };
    dial(&edge, &core).await.unwrap();
    for (from, to) in [(&edge, &stray), (&stray, &edge), (&stray, &core)] {
        let error = dial(from, to).await.unwrap_err();
        assert!(error.is_refusal() && error.to_string().contains("[store]"), "{error}");
    }
    let [new, started, established] = [0, 30, 60].map(std::time::Duration::from_secs);
    assert!(stray.foreign_reason(new).unwrap().contains("r1/core/1"));
    assert_eq!(stray.foreign_reason(started), None, "one core cannot stop a running one");

    let second = start("r1/core/2", Some(1));
    dial(&second, &core).await.unwrap();
    dial(&second, &stray).await.unwrap_err();
    dial(&stray, &second).await.unwrap_err();
    assert_eq!(second.foreign_reason(new), None);
    assert!(stray.foreign_reason(started).is_some());
    assert_eq!(stray.foreign_reason(established), None);
}

#[tokio::test]
async fn a_node_with_a_mismatched_world_or_clock_is_rejected_with_a_reason() {
    let ca = MeshCa::create().unwrap();
    let mut options = options(&ca, "r1/core/1");
    let founding = vec![(ZoneId(1), 7), (ZoneId(2), 8)];
    options.world = WorldDigests { digest: 1, founding, mesh_id: None };
    let mesh = Mesh::start(options).unwrap();
    let rogue = Rogue::connect(&ca, "r2/core/7", &mesh).await.unwrap();
    let world = WorldDigests { digest: 1, founding: vec![(ZoneId(2), 9)], mesh_id: None };
    let hello = wire::stream::Hello { world, ..rogue.hello(&node("r2/core/7")) };
    let _control = rogue.send_hello(hello).await;
    let (code, reason) = close_reason(&rogue).await;
    assert_eq!(code, codes::WORLD_MISMATCH);
    assert!(reason.contains("r2/core/7") && reason.contains("zone 2"), "{reason}");

    let rogue = Rogue::connect(&ca, "r2/core/7", &mesh).await.unwrap();
    let incarnation = clock::unix_ms() + 25 * 3_600_000;
    let _control = rogue
        .send_hello(wire::stream::Hello { incarnation, ..rogue.hello(&node("r2/core/7")) })
        .await;
    let (code, reason) = close_reason(&rogue).await;
    assert_eq!(code, codes::CLOCK);
    assert!(reason.contains("clock"), "{reason}");

    // Any other difference between the worlds is only reported.
    let rogue = Rogue::connect(&ca, "r2/core/7", &mesh).await.unwrap();
    let _control = rogue.send_hello(rogue.hello(&node("r2/core/7"))).await;
    timeout(DEADLINE, async {
        while mesh.world_mismatches() != [node("r2/core/7")] {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn the_newer_of_two_processes_with_one_id_wins_and_the_older_is_notified() {
    let ca = MeshCa::create().unwrap();
    let one = Mesh::start(options(&ca, "r1/core/1")).unwrap();
    let start = |incarnation: u64| {
        let mut options = options(&ca, "r2/core/1");
        options.peers = vec![(one.node().clone(), one.local_addr())];
        options.incarnation = incarnation;
        Mesh::start(options).unwrap()
    };
    let now = clock::unix_ms();
    let earlier = start(now - 1_000);
    wait_for_liveness(&one, "r2/core/1", true).await;
    let later = start(now);
    let notified = async {
        while earlier.superseded_reason().is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(DEADLINE, notified).await.unwrap();
    let reason = earlier.superseded_reason().unwrap();
    assert!(reason.contains(&later.local_addr().to_string()), "{reason}");
    assert_eq!(later.superseded_reason(), None);
    let known = one.membership().borrow().nodes[&node("r2/core/1")].incarnation;
    assert_eq!(known, now, "the newer incarnation wins");
}

/// Encodes a gossip datagram with the given updates, in foca's format.
fn gossip(from: &Member, to: &Member, updates: &[foca::Member<Member>]) -> Bytes {
    let header = foca::Header {
        src: from.clone(),
        src_incarnation: 0,
        dst: to.clone(),
        message: foca::Message::Gossip,
    };
    let mut bytes = [&b"w"[..], &postcard::to_stdvec(&header).unwrap()].concat();
    bytes.extend_from_slice(&u16::try_from(updates.len()).unwrap().to_be_bytes());
    for update in updates {
        bytes.extend_from_slice(&postcard::to_stdvec(update).unwrap());
    }
    bytes.into()
}

/// Regression test: any node's certificate used to be enough to declare every core down with the
/// highest incarnations.
#[tokio::test]
async fn false_gossip_cannot_remove_nodes_from_the_mesh() {
    let ca = MeshCa::create().unwrap();
    let one = Mesh::start(options(&ca, "r1/core/1")).unwrap();
    let mut peer_options = options(&ca, "r2/core/1");
    peer_options.peers = vec![(one.node().clone(), one.local_addr())];
    let two = Mesh::start(peer_options).unwrap();
    wait_for_liveness(&one, "r2/core/1", true).await;
    wait_for_liveness(&two, "r1/core/1", true).await;
    let (rogue, _control) = Rogue::handshake(&ca, "r3/edge/9", &one).await;
    let incarnation =
        |mesh: &Mesh, name: &str| mesh.membership().borrow().nodes[&node(name)].incarnation;
    let member =
        |name: &str, addr, incarnation| Member { incarnation, ..Member::unknown(node(name), addr) };
    let me = member("r3/edge/9", rogue.endpoint.local_addr().unwrap(), 1);
    let victim = member("r2/core/1", two.local_addr(), incarnation(&one, "r2/core/1"));
    let receiver = member("r1/core/1", one.local_addr(), incarnation(&one, "r1/core/1"));
    let updates: Vec<_> = [&victim, &receiver]
        .into_iter()
        .flat_map(|target| {
            let highest = Member { incarnation: u64::MAX, change: u32::MAX, ..target.clone() };
            let drained = Member { draining: true, ..target.changed() };
            [
                foca::Member::new(target.clone(), u16::MAX, State::Down),
                foca::Member::new(highest, u16::MAX, State::Down),
                foca::Member::new(drained, 0, State::Alive),
            ]
        })
        .collect();
    let mut membership = one.membership();
    membership.mark_unchanged();
    for _ in 0..20 {
        rogue.connection.send_datagram(gossip(&me, &receiver, &updates)).unwrap();
        tokio::time::sleep(Duration::from_millis(25)).await;
        let now = membership.borrow_and_update().clone();
        assert!(now.is_serving(&node("r2/core/1")), "{now:?}");
        assert!(two.membership().borrow().is_serving(&node("r1/core/1")));
    }
    assert!(
        one.declared_dead_by().contains(&node("r3/edge/9")),
        "the node records who declared it dead"
    );
    assert!(incarnation(&one, "r1/core/1") < clock::unix_ms() + 24 * 3_600_000);
}

/// Sends an initial packet from an unknown address and inspects the response.
#[tokio::test]
async fn an_unknown_address_must_pass_address_validation_before_a_handshake() {
    let ca = MeshCa::create().unwrap();
    let mesh = Mesh::start(options(&ca, "r1/core/1")).unwrap();
    let relay = UdpSocket::bind("127.0.0.1:0").unwrap();
    relay.set_read_timeout(Some(DEADLINE)).unwrap();
    let (to, relay_addr) = (mesh.local_addr(), relay.local_addr().unwrap());
    let first = std::thread::spawn(move || {
        let mut packet = [0; 2048];
        let (sent, _) = relay.recv_from(&mut packet).unwrap();
        let outside = UdpSocket::bind("127.0.0.2:0").unwrap();
        outside.set_read_timeout(Some(DEADLINE)).unwrap();
        outside.send_to(&packet[..sent], to).unwrap();
        let (received, _) = outside.recv_from(&mut packet).unwrap();
        let is_retry = packet[0] & 0xf0 == 0xf0;
        outside.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
        let more = outside.recv_from(&mut packet).is_ok();
        (sent, received, is_retry, more)
    });
    let me: NodeId = node("r2/core/1");
    let tls = Tls::new(&me, ca.issue(&me).unwrap()).unwrap();
    let endpoint = Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let config = ClientConfig::new(std::sync::Arc::new(tls.quic_client(mesh.node()).unwrap()));
    let _dialling = endpoint.connect_with(config, relay_addr, SERVER_NAME).unwrap();
    let (sent, received, is_retry, more) =
        tokio::task::spawn_blocking(|| first.join().unwrap()).await.unwrap();
    assert!(is_retry && !more, "one Retry, and no handshake");
    assert!(received < sent, "a packet of {sent} bytes triggered a response of {received} bytes");
}
