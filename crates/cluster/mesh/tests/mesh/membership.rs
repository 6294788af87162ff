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
    let known = nodes[2].membership().borrow().nodes[&node(all[3])].clone();
    assert_eq!(
        (known.incarnation, known.addr),
        (options.incarnation, restarted.mesh().local_addr())
    );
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
