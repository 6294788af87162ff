//! Membership as seen by each node.

use std::time::{Duration, Instant};

use crate::support::{KillableNode, Rig, node, wait_members, wait_membership};

#[tokio::test(start_paused = true)]
async fn nodes_in_three_regions_discover_each_other_from_one_seed() {
    let names =
        ["r1/core/1", "r1/core/2", "r1/edge/1", "r2/core/1", "r2/edge/1", "r3/core/1", "r3/core/2"];
    let nodes = Rig::new().start_all(&names).await;
    for mesh in &nodes {
        let membership = mesh.membership().borrow().clone();
        for other in &nodes {
            let state = &membership.nodes[other.node()];
            assert_eq!((state.addr, state.draining), (other.local_addr(), false));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_node_is_declared_down_everywhere_and_rejoins_after_a_restart() {
    let rig = Rig::new();
    let all = ["r1/core/1", "r1/edge/1", "r2/core/1", "r3/core/1"];
    let nodes = rig.start_all(&all[..3]).await;
    let mut options = rig.options(all[3], &[&nodes[0]]);
    let mut doomed = KillableNode::start(options.clone()).await;
    for mesh in &nodes {
        wait_members(mesh, &all).await;
    }
    let killed = Instant::now();
    doomed.kill();
    for mesh in &nodes {
        wait_members(mesh, &all[..3]).await;
        println!("{} detected the failure after {:?}", mesh.node(), killed.elapsed());
    }
    options.incarnation += 1;
    let restarted = KillableNode::start(options.clone()).await;
    for mesh in nodes.iter().chain([restarted.mesh()]) {
        wait_members(mesh, &all).await;
    }
    // A peer's link shows that the node is alive before gossip brings its new identity.
    let expected = (options.incarnation, restarted.mesh().local_addr());
    wait_membership(&nodes[2], "the new identity", |now| {
        now.nodes.get(&node(all[3])).is_some_and(|it| (it.incarnation, it.addr) == expected)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_node_is_declared_down_within_its_region() {
    let rig = Rig::new();
    let all = ["r1/core/1", "r1/core/2", "r1/edge/1"];
    let nodes = rig.start_all(&all[..2]).await;
    let mut doomed = KillableNode::start(rig.options(all[2], &[&nodes[0]])).await;
    for mesh in &nodes {
        wait_members(mesh, &all).await;
    }
    let killed = Instant::now();
    doomed.kill();
    for mesh in &nodes {
        wait_members(mesh, &all[..2]).await;
        println!("{} detected the failure after {:?}", mesh.node(), killed.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn draining_propagates_and_can_be_cancelled_while_the_node_stays_a_member() {
    let rig = Rig::new();
    let all = ["r1/core/1", "r1/core/2", "r2/core/1"];
    let nodes = rig.start_all(&all).await;
    let drained = nodes[1].node().clone();
    let watchers: Vec<_> = [&nodes[0], &nodes[2]]
        .into_iter()
        .map(|mesh| {
            let (mut watch, drained) = (mesh.membership(), drained.clone());
            tokio::spawn(async move {
                while watch.changed().await.is_ok() {
                    assert!(
                        watch.borrow_and_update().is_alive(&drained),
                        "the draining node left the membership"
                    );
                }
            })
        })
        .collect();
    for draining in [true, false, true] {
        nodes[1].set_draining(draining);
        for mesh in &nodes {
            wait_membership(mesh, "the flag", |now| {
                now.nodes.get(&drained).is_some_and(|state| state.draining == draining)
            })
            .await;
        }
        assert_eq!(nodes[0].membership().borrow().is_serving(&drained), !draining);
    }
    watchers.iter().for_each(|watcher| assert!(!watcher.is_finished()));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_shuts_down_is_removed_without_suspicion_and_can_rejoin() {
    let rig = Rig::new();
    let all = ["r1/core/1", "r2/core/1", "r2/core/2"];
    let nodes = rig.start_all(&all).await;
    nodes[2].shutdown(crate::support::DEADLINE).await;
    for mesh in &nodes[..2] {
        wait_members(mesh, &all[..2]).await;
    }
    let mut options = rig.options(all[2], &[&nodes[0]]);
    options.incarnation += 1_000_000;
    let restarted = hearth_mesh::Mesh::start(options).unwrap();
    for mesh in nodes[..2].iter().chain([&restarted]) {
        wait_members(mesh, &all).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_once_started_with_a_fast_clock_rejoins_without_being_declared_dead() {
    let rig = Rig::new();
    let all = ["r1/core/1", "r2/core/1", "r2/core/2"];
    let nodes = rig.start_all(&all[..2]).await;
    for (run, lead_hours) in (0..).zip([14, 0, 0]) {
        let mut options = rig.options(all[2], &[&nodes[0]]);
        options.incarnation += lead_hours * 3_600_000 + run;
        let restarted = hearth_mesh::Mesh::start(options).unwrap();
        for mesh in nodes.iter().chain([&restarted]) {
            wait_members(mesh, &all).await;
        }
        assert_eq!(restarted.declared_dead_by(), []);
        restarted.shutdown(crate::support::DEADLINE).await;
        for mesh in &nodes {
            wait_members(mesh, &all[..2]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_of_a_failed_region_are_declared_down() {
    let rig = Rig::new();
    let all = [
        "r1/core/1",
        "r1/core/2",
        "r1/edge/1",
        "r2/core/1",
        "r2/core/2",
        "r2/edge/1",
        "r3/core/1",
        "r3/core/2",
        "r3/edge/1",
    ];
    let nodes = rig.start_all(&all[..6]).await;
    let mut doomed = Vec::new();
    for name in &all[6..] {
        doomed.push(KillableNode::start(rig.options(name, &[&nodes[0]])).await);
    }
    for mesh in nodes.iter().chain(doomed.iter().map(KillableNode::mesh)) {
        wait_members(mesh, &all).await;
    }
    let killed = Instant::now();
    doomed.iter_mut().for_each(KillableNode::kill);
    for mesh in &nodes {
        wait_members(mesh, &all[..6]).await;
        println!("{} detected the region's failure after {:?}", mesh.node(), killed.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn aligned_timers_detect_a_crash_within_the_same_virtual_time() {
    let all = ["r1/core/1", "r2/core/1", "r3/core/1"];
    for phase_ms in (0..1_000).step_by(130) {
        for origin in [None, Some(tokio::time::Instant::now())] {
            let (rig, mut nodes) = (Rig::new(), Vec::new());
            for name in all {
                let mut options = rig.options(name, &Vec::from_iter(&nodes));
                options.timings.origin = origin;
                nodes.push(hearth_mesh::Mesh::start(options).unwrap());
                tokio::time::sleep(Duration::from_millis(70)).await;
            }
            tokio::time::sleep(Duration::from_millis(5_000 + phase_ms)).await;
            wait_members(&nodes[0], &all).await;
            nodes[2].crash();
            let crashed = tokio::time::Instant::now();
            wait_members(&nodes[0], &all[..2]).await;
            println!("aligned: {}, {:?}", origin.is_some(), crashed.elapsed());
            // One check to see the last packet, four of silence, and the grace period.
            assert!(crashed.elapsed() <= Duration::from_millis(1_410));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_keeps_stalling_gets_more_time_until_it_has_recovered() {
    let all = ["r1/core/1", "r1/core/2", "r2/core/1"];
    let rig = Rig::new();
    let nodes = rig.start_all(&all).await;
    // The cut spares the packets to the node. Like a stalled node, it then measures no silence.
    let _moved = rig.conditions.register(nodes[2].local_addr(), 4);
    let stall = async || {
        rig.conditions.cut(1, 2);
        tokio::time::sleep(Duration::from_millis(1_600)).await;
        let is_alive = nodes[0].membership().borrow().is_alive(nodes[2].node());
        rig.conditions.heal(1, 2);
        tokio::time::sleep(Duration::from_secs(3)).await;
        is_alive
    };
    assert!(!stall().await);
    for _ in 0..4 {
        stall().await;
    }
    let views = Vec::from_iter(nodes.iter().map(|mesh| {
        let mut view = mesh.membership();
        view.mark_unchanged();
        view
    }));
    for _ in 0..20 {
        assert!(stall().await);
    }
    assert!(views.iter().all(|view| !view.has_changed().unwrap()));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(!stall().await);
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_packets_are_lost_does_not_declare_its_peers_down() {
    let rig = Rig::new();
    let nodes = rig.start_all(&["r1/core/1", "r1/core/2", "r2/core/1"]).await;
    // The cut spares the packets to the node.
    let _moved = rig.conditions.register(nodes[2].local_addr(), 4);
    let mut view = nodes[2].membership();
    let peer_lost = view.wait_for(|view| view.nodes.len() < nodes.len());
    let outages = async {
        // Each outlasts a failed probe and its suspicion, but not the idle timeout of a link.
        for pause_ms in (3_000..4_000).step_by(25) {
            rig.conditions.cut(1, 2);
            tokio::time::sleep(Duration::from_millis(2_200)).await;
            rig.conditions.heal(1, 2);
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
    };
    tokio::select! {
        view = peer_lost => panic!("a peer was declared down: {:?}", *view.unwrap()),
        () = outages => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_sends_but_no_longer_receives_is_declared_down_before_its_links_time_out() {
    let all = ["r1/core/1", "r2/core/1", "r3/core/1"];
    let rig = Rig::new();
    let nodes = rig.start_all(&all).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    // Conditions apply when a packet is sent, so this affects only the packets to the node.
    let _moved = rig.conditions.register(nodes[2].local_addr(), 4);
    rig.conditions.cut(1, 4);
    rig.conditions.cut(2, 4);
    let cut = tokio::time::Instant::now();
    wait_members(&nodes[0], &all[..2]).await;
    println!("detected after {:?}", cut.elapsed());
    assert!(cut.elapsed() <= Duration::from_millis(1_850));
}

#[tokio::test(start_paused = true)]
async fn repeated_partitions_delay_the_detection_of_neither_the_next_one_nor_a_crash() {
    let all = ["r1/core/1", "r1/core/2", "r2/core/1"];
    let rig = Rig::new();
    let nodes = rig.start_all(&all).await;
    let is_detected = async || {
        tokio::time::sleep(Duration::from_millis(1_450)).await;
        !nodes[0].membership().borrow().is_alive(nodes[2].node())
    };
    tokio::time::sleep(Duration::from_secs(30)).await;
    for drill in 0..8 {
        rig.conditions.cut(1, 2);
        assert!(is_detected().await, "partition {drill}");
        tokio::time::sleep(Duration::from_millis(130) * drill).await;
        rig.conditions.heal(1, 2);
        wait_members(&nodes[0], &all).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    nodes[2].crash();
    assert!(is_detected().await);
}

#[tokio::test(start_paused = true)]
async fn joins_drains_and_leaves_do_not_wait_for_the_probes_of_an_idle_mesh() {
    let rig = Rig::new();
    let nodes = rig.start_all(&["r1/core/1", "r1/core/2", "r2/core/1", "r3/core/1"]).await;
    let idle = || tokio::time::sleep(Duration::from_secs(31));
    let assert_draining = async |expected: Option<bool>| {
        tokio::time::sleep(Duration::from_millis(500)).await;
        for mesh in &nodes {
            let view = mesh.membership().borrow().clone();
            assert_eq!(view.nodes.get(&node("r2/core/2")).map(|it| it.draining), expected);
        }
    };
    idle().await;
    let joined = rig.start("r2/core/2", &[&nodes[0]]);
    assert_draining(Some(false)).await;
    idle().await;
    joined.set_draining(true);
    assert_draining(Some(true)).await;
    idle().await;
    joined.shutdown(crate::support::DEADLINE).await;
    assert_draining(None).await;
}
