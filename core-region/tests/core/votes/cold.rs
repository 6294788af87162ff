//! Counts the round trips of the first messages after a restart.

use super::*;

impl Scene {
    async fn restart_home(&mut self) {
        let home = node("r1/core/1");
        self.harness.kill(&home);
        sleep(SETTLE).await;
        self.harness.add(&home);
        sleep(SETTLE).await;
    }

    async fn assert_duplicate(&self, name: &str, seq: u64) {
        let retried = self.edge.send(&ann(), self.id, name, "x").await;
        assert_eq!((retried.seq, retried.duplicate), (seq, true));
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_message_to_a_recently_active_conversation_takes_one_round_trip() {
    let mut scene = Scene::start(THREE).await;
    scene.restart_home().await;
    assert_eq!(scene.commit_round_trips("a").await, 1.0);
    scene.assert_duplicate("first", 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_quiet_conversation_takes_one_round_trip_if_it_is_watched_and_two_otherwise() {
    let mut scene = Scene::start(THREE).await;
    let watched = scene.edge.group_in(scene.id.shard);
    scene.edge.create(&ann(), watched, &[]).await;
    scene.edge.send(&ann(), watched, "first", "x").await;
    // More recent conversations displace both from the prefetch.
    let others: Vec<_> = (0..64).map(|_| scene.edge.group_in(watched.shard)).collect();
    let creator = ann();
    futures_util::future::join_all(others.iter().map(|id| scene.edge.create(&creator, *id, &[])))
        .await;
    scene.restart_home().await;
    assert_eq!(scene.commit_round_trips("a").await, 2.0);
    scene.id = watched;
    scene.edge.open(watched.shard).await.watch(watched, None, &["ann"]).await.unwrap().unwrap();
    assert_eq!(scene.commit_round_trips("a").await, 1.0);
}

#[tokio::test(start_paused = true)]
async fn a_sender_of_thousands_of_messages_needs_one_round_trip() {
    let mut scene = Scene::start(THREE).await;
    let mut stream = scene.edge.open(scene.id.shard).await;
    for batch in 0..6 {
        for n in 0..700 {
            stream.start(&ann(), scene.id, send(&format!("m-{batch}-{n}"), "x")).await;
        }
        stream.flush().await;
        assert_eq!(stream.recv_replies(700).await.into_values().flatten().count(), 700);
    }
    scene.restart_home().await;
    // The first message also waits for 40 local reads.
    assert!(scene.commit_round_trips("a").await < 2.0);
    assert_eq!(scene.commit_round_trips("b").await, 1.0);
    for (name, seq) in [("first", 1), ("m-3-0", 2_102), ("m-5-699", 4_201)] {
        scene.assert_duplicate(name, seq).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_is_recognized_although_the_home_region_has_missed_its_rows() {
    let mut scene = Scene::start(THREE).await;
    let lossy = ReplicaFaults { loss_rate: 1.0, ..ReplicaFaults::default() };
    scene.harness.simulated().set_replica_faults(RegionId(1), lossy);
    scene.edge.send(&ann(), scene.id, "missed", "x").await;
    sleep(SETTLE).await;
    scene.harness.simulated().set_replica_faults(RegionId(1), ReplicaFaults::default());
    scene.edge.send(&ann(), scene.id, "later", "x").await;
    scene.restart_home().await;
    let local = scene.harness.store(RegionId(1)).local();
    assert!(local.messages(scene.id, 2, 2).await.unwrap().is_empty());
    scene.assert_duplicate("missed", 2).await;
    sleep(SETTLE).await;
    assert_eq!(scene.commit_round_trips("a").await, 1.0, "the quorum has completed the preload");
    scene.assert_duplicate("missed", 2).await;
}
