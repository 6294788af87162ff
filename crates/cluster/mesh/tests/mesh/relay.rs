//! Relaying through the third region when one of three links is cut.

use std::time::Duration;

use crate::support::{
    DEADLINE, Rig, assert_echo, echo, node, open, until, wait_linked, wait_members,
};
use bytes::Bytes;
use hearth_mesh::{Admission, Identity, serials_of_pem};
use tokio::time::timeout;

const ALL: [&str; 3] = ["r1/edge/1", "r2/core/1", "r3/core/1"];

/// Waits until the first node routes to the third through the second. The link between regions 1
/// and 3 must be cut.
async fn relayed_via(rig: &Rig, nodes: &[hearth_mesh::Mesh]) {
    let target = nodes[2].node();
    until("node 1 routes through region 2", || {
        let links = nodes[0].links();
        links
            .iter()
            .any(|link| link.peer == *target && link.relayed_via.as_ref() == Some(nodes[1].node()))
    })
    .await;
    assert!(rig.conditions.link(1, 3).cut);
}

#[tokio::test(start_paused = true)]
async fn channels_are_relayed_during_a_cut_and_direct_after_it_heals() {
    let rig = Rig::new();
    let nodes = rig.start_all(&ALL).await;
    echo(&nodes[2]);
    let target = nodes[2].node().clone();
    let direct = assert_echo(open(&nodes[0], &target).await, "direct").await;
    assert!(!direct.is_relayed());

    rig.conditions.cut(1, 3);
    relayed_via(&rig, &nodes).await;
    let channel = open(&nodes[0], &target).await;
    assert_eq!((channel.peer(), channel.relay()), (&target, Some(nodes[1].node())));
    let relayed = assert_echo(channel, "through the third").await;
    // A relayed channel also carries many large frames and ends cleanly.
    let (mut sender, mut receiver) = relayed.split();
    let body = Bytes::from(vec![5; 200_000]);
    for _ in 0..20 {
        sender.send(body.clone()).await.unwrap();
        assert_eq!(timeout(DEADLINE, receiver.recv()).await.unwrap().unwrap(), Some(body.clone()));
    }

    rig.conditions.heal(1, 3);
    wait_linked(&nodes[0], &target).await;
    let channel = assert_echo(open(&nodes[0], &target).await, "healed").await;
    assert!(!channel.is_relayed());
    sender.send(body.clone()).await.unwrap();
    assert_eq!(
        timeout(DEADLINE, receiver.recv()).await.unwrap().unwrap(),
        Some(body),
        "the relayed channel stays open"
    );
    sender.finish().await.unwrap();
    assert_eq!(timeout(DEADLINE, receiver.recv()).await.unwrap().unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_node_behind_a_cut_link_is_not_declared_dead_while_a_third_region_reaches_it() {
    let rig = Rig::new();
    let nodes = rig.start_all(&ALL).await;
    let watchers: Vec<_> = [(0, 2), (2, 0), (1, 0), (1, 2)]
        .into_iter()
        .map(|(observer, observed)| {
            let (mut watch, observed) =
                (nodes[observer].membership(), nodes[observed].node().clone());
            tokio::spawn(async move {
                while watch.changed().await.is_ok() {
                    assert!(
                        watch.borrow_and_update().is_alive(&observed),
                        "{observed} was declared dead"
                    );
                }
            })
        })
        .collect();
    rig.conditions.cut(1, 3);
    until("the direct link is lost", || {
        nodes[0].links().iter().any(|link| link.peer == *nodes[2].node() && link.rtt.is_none())
    })
    .await;
    // Wait three times as long as it takes to detect a dead node.
    tokio::time::sleep(Duration::from_secs(12)).await;
    watchers.iter().for_each(|watcher| assert!(!watcher.is_finished()));
    for mesh in &nodes {
        wait_members(mesh, &ALL).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_relay_is_used_if_it_is_much_faster_than_a_healthy_direct_link() {
    let rig = Rig { delays: true, ..Rig::new() };
    for (a, b, delay) in [(1, 2, 5), (2, 3, 5), (1, 3, 150)] {
        rig.conditions.set_delay(a, b, Duration::from_millis(delay));
    }
    let nodes = rig.start_all(&ALL).await;
    echo(&nodes[2]);
    until("the detour is known", || nodes[0].links().iter().any(|link| link.relayed_via.is_some()))
        .await;
    let channel = assert_echo(open(&nodes[0], nodes[2].node()).await, "around").await;
    assert_eq!(channel.relay(), Some(nodes[1].node()));
    // The direct link is used again once it is faster.
    rig.conditions.set_delay(1, 3, Duration::from_millis(1));
    until("direct again", || nodes[0].links().iter().all(|link| link.relayed_via.is_none())).await;
    assert!(!open(&nodes[0], nodes[2].node()).await.is_relayed());
}

#[tokio::test(start_paused = true)]
async fn the_faster_of_two_relays_is_used_and_the_other_is_the_fallback() {
    let rig = Rig { delays: true, ..Rig::new() };
    for (a, b, delay) in [(1, 2, 5), (2, 3, 5), (1, 4, 30), (4, 3, 30), (1, 3, 40), (2, 4, 20)] {
        rig.conditions.set_delay(a, b, Duration::from_millis(delay));
    }
    let nodes = rig.start_all(&["r1/edge/1", "r2/core/1", "r3/core/1", "r4/core/1"]).await;
    echo(&nodes[2]);
    rig.conditions.cut(1, 3);
    relayed_via(&rig, &nodes).await;
    assert_eq!(open(&nodes[0], nodes[2].node()).await.relay(), Some(nodes[1].node()));
    rig.conditions.cut(2, 3);
    let other = node("r4/core/1");
    until("the other relay", || {
        nodes[0].links().iter().any(|link| link.relayed_via.as_ref() == Some(&other))
    })
    .await;
    let channel = assert_echo(open(&nodes[0], nodes[2].node()).await, "the long way").await;
    assert_eq!(channel.relay(), Some(&other));
}

#[tokio::test(start_paused = true)]
async fn no_channel_is_relayed_to_a_node_with_a_revoked_certificate() {
    let rig = Rig::new();
    let nodes = rig.start_all(&ALL).await;
    echo(&nodes[2]);
    let target = nodes[2].node();
    rig.conditions.cut(1, 3);
    relayed_via(&rig, &nodes).await;
    // The direct link was authenticated with the previous certificate, so it is not closed.
    let pem = rig.ca.issue_pem(&target.into(), 1).unwrap();
    nodes[2].renew(Identity::from_pem(&pem.cert, &pem.key, rig.ca.cert_pem()).unwrap()).unwrap();
    assert!(assert_echo(open(&nodes[0], target).await, "not revoked").await.is_relayed());
    let revoked = serials_of_pem(&pem.cert).unwrap().into_iter().collect();
    nodes[0].set_admission(Admission { revoked, ..Admission::default() });
    // The fallback is the silent direct link.
    let opened = nodes[0].open(target, wire::stream::Purpose::Control).await;
    assert!(!opened.is_ok_and(|channel| channel.is_relayed()));
}

#[tokio::test(start_paused = true)]
async fn a_route_has_at_most_one_relay() {
    // Only the links 1-2, 2-3 and 3-4 work. Node 1 reaches 3 through 2, but cannot reach 4.
    let rig = Rig::new();
    let nodes = rig.start_all(&["r1/edge/1", "r2/core/1", "r3/core/1", "r4/core/1"]).await;
    nodes.iter().for_each(echo);
    for (a, b) in [(1, 3), (1, 4), (2, 4)] {
        rig.conditions.cut(a, b);
    }
    relayed_via(&rig, &nodes).await;
    assert_echo(open(&nodes[0], nodes[2].node()).await, "one hop").await;
    until("no route to node 4", || {
        nodes[0].links().iter().any(|link| {
            link.peer == *nodes[3].node() && link.rtt.is_none() && link.relayed_via.is_none()
        })
    })
    .await;
    let error = nodes[0].open(nodes[3].node(), wire::stream::Purpose::Control).await.unwrap_err();
    println!("{error}");
}
