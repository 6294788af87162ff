//! Counts the CQL requests between one core and one server, and the round trips of a store handle
//! whose quorum is far away.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conversation::projection::project_all;
use futures_util::future::{join_all, try_join_all};
use hearth_stories::deployment::{Deployment, NodeRole};
use hearth_stories::socket::Socket;
use hearth_stories::{eventually, http};
use serde_json::json;
use store::{Mark, Store};
use store_cql::{Scylla, ScyllaOptions};
use test_cluster::proxy::{self, Counts, Proxy};
use wire::{Durability, Epoch, RegionId, Slot, ZoneId};

use super::cost::{self, Testbed};
use super::requests::{frame, group};
use super::{options, position, shard};

const SENDERS: u32 = 64;
const MEMBERS: u32 = 5;

/// The parts share one test because each would need ten seconds to start a server.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: cassandra"]
async fn messages_take_few_requests_and_a_distant_quorum_few_round_trips() {
    // The zone has one region, so its quorum is local.
    let Some(testbed) = Testbed::start().await else { return };
    let Testbed { deployment, proxy, .. } = &testbed;
    messages_take_few_requests(deployment, proxy).await;
    cost::real_traffic_stays_within_its_counts(&testbed).await;
    deployment.nodes.iter().for_each(|node| node.kill());

    proxy.set_round_trip(Duration::from_millis(190));
    let mut options = options(&deployment.cluster, RegionId(1), deployment.prefix());
    let address = SocketAddr::new(deployment.hosts.store(1), proxy::PORT);
    options.contact_points = vec![address.to_string()];
    options.zones = vec![(ZoneId(1), vec![RegionId(1)])];
    options.access.tls = None;
    let narrow = ScyllaOptions { in_flight_max: 1, ..options.clone() };
    let connection = Scylla::connect(options).await.unwrap();
    a_tail_is_projected_in_one_round_trip(&connection, proxy).await;
    concurrent_appends_and_marks_share_requests(&connection, proxy).await;
    commits_do_not_wait_for_rows(&Scylla::connect(narrow).await.unwrap(), proxy).await;
}

/// Sums a count over the requests whose label starts with `prefix`.
pub(super) fn total(proxy: &Proxy, prefix: &str, count: fn(&Counts) -> usize) -> usize {
    let counts = proxy.counts();
    counts.iter().filter(|(label, _)| label.starts_with(prefix)).map(|(_, it)| count(it)).sum()
}

/// A user who sends to their own group.
struct Sender {
    socket: Socket,
    group: String,
    sent: u32,
}

impl Sender {
    async fn new(deployment: &Deployment, n: u32) -> Self {
        let members: Vec<_> = (0..MEMBERS).map(|member| format!("user-{n}-{member}")).collect();
        let token = deployment.token("demo", &members[0], &[]);
        let edge = &deployment.edges_from(1)[0];
        let request = json!({"name": "tea", "members": members[1..]});
        let created = http::post(edge, "/v1/groups", &token, request).await.body;
        let group = created["conversation_id"].as_str().unwrap_or_else(|| panic!("{created}"));
        Self { socket: Socket::session(edge, &token).await, group: group.to_owned(), sent: 0 }
    }

    async fn send(&mut self, messages: u32) {
        for _ in 0..messages {
            self.sent += 1;
            let id = format!("m-{}", self.sent);
            self.socket.send_message(&self.group, &id, &"x".repeat(256)).await.unwrap();
            self.socket.next_of("message.ack").await;
        }
    }
}

/// Waits until all frames are projected and consumed, and no further frame has been committed.
pub(super) async fn until_settled(deployment: &Deployment) {
    let core = deployment.nodes_with(NodeRole::Core).next().unwrap();
    eventually("the core to settle", || async {
        let before = core.status().await.ok()?;
        // Covers one write of the progress marks.
        tokio::time::sleep(Duration::from_millis(500)).await;
        let after = core.status().await.ok()?;
        let mut shards = before["shards"].as_array()?.iter().zip(after["shards"].as_array()?);
        let is_settled = shards.all(|(before, after)| {
            after["committed"] == before["committed"] && after["projected"] == before["committed"]
        });
        is_settled.then_some(())
    })
    .await;
}

async fn messages_take_few_requests(deployment: &Deployment, proxy: &Proxy) {
    let mut senders = Vec::new();
    for n in 0..SENDERS {
        senders.push(Sender::new(deployment, n).await);
    }
    until_settled(deployment).await;
    proxy.reset();
    // Includes the requests that an idle core makes too.
    let requests_per_message = async |phase: &str, messages: u32| {
        until_settled(deployment).await;
        let each = |count| total(proxy, "", count) as f64 / f64::from(messages);
        let (requests, statements) = (each(|it| it.requests), each(|it| it.statements));
        let partitions = total(proxy, "write", |it| it.partitions) as f64 / f64::from(messages);
        println!(
            "{phase}: {requests:.2} requests, {statements:.1} statements and {partitions:.1} \
             written partitions per message. In total: {:?}",
            proxy.counts()
        );
        assert!(partitions >= 1.0, "the proxy must see the projections");
        assert_eq!(proxy.warnings(), 0, "no batch exceeds the server's thresholds");
        proxy.reset();
        requests
    };
    join_all(senders.iter_mut().map(|sender| sender.send(4))).await;
    let first = requests_per_message("first four messages", SENDERS * 4).await;
    join_all(senders.iter_mut().map(|sender| sender.send(16))).await;
    let busy = requests_per_message("closed loop", SENDERS * 16).await;
    assert!(first <= 8.0 && busy <= 3.0, "{first} and {busy} requests per message");

    send_40_per_second(&mut senders, 2).await;
    // Each message now has its own frame, and the total depends on how often the timers fire.
    let marks = proxy.counts()["write shard_mark"];
    assert!(marks.statements >= 2 * marks.requests, "marks share requests: {marks:?}");
    requests_per_message("40 per second", SENDERS * 2).await;
}

/// Lets the senders take turns until each has sent `messages`.
async fn send_40_per_second(senders: &mut [Sender], messages: u32) {
    let (started, count) = (tokio::time::Instant::now(), senders.len() as u32);
    let paced = senders.iter_mut().zip(0..).map(|(sender, n)| async move {
        for turn in (0..messages).map(|round| n + round * count) {
            tokio::time::sleep_until(started + Duration::from_millis(25) * turn).await;
            sender.send(1).await;
        }
    });
    join_all(paced).await;
}

async fn a_tail_is_projected_in_one_round_trip(connection: &Scylla, proxy: &Proxy) {
    let store = connection.store().await.unwrap();
    let rows = project_all(&(0..200).map(|n| frame(group(n), 2..=2)).collect::<Vec<_>>());
    let statements = rows.len();
    // As in a takeover, an earlier request has measured the round trip.
    store.fence(group(0).shard).await.unwrap();
    proxy.reset();
    proxy.hold(true);
    let release = async {
        let all_sent = || async {
            (total(proxy, "write row", |it| it.statements) >= statements).then_some(())
        };
        eventually("all rows to be sent before the first response", all_sent).await;
        // Unlike the proxy, the connection does not count retries.
        let sent = connection.requests();
        proxy.hold(false);
        sent
    };
    let (projected, sent) = tokio::join!(store.project(group(0).shard, rows), release);
    projected.unwrap();
    assert_eq!(connection.requests(), sent, "no request follows the first response");
    assert!(sent <= 100, "{sent} requests for 200 messages");
    assert_eq!(store.messages(group(199), 1, 9).await.unwrap().len(), 1);
}

async fn concurrent_appends_and_marks_share_requests(connection: &Scylla, proxy: &Proxy) {
    let store = connection.store().await.unwrap();
    let [near, far] = [Durability::Region, Durability::MultiRegion].map(|it| shard(it, 1, 0));
    let (frame, before) = (|slot: u64| Bytes::from(format!("{slot:400}")), connection.requests());
    // The slots span two chunks of the log.
    let appends = (240..270).map(|slot| store.append(near, position(1, slot), frame(slot)));
    try_join_all(appends).await.unwrap();
    assert_eq!(connection.requests() - before, 2);
    let rows = store.read_log(near, Slot(240), 99).await.unwrap();
    assert!(rows.into_iter().map(|row| row.frame).eq((240..270).map(frame)));

    let (marks, before) = ([Mark::Committed, Mark::Checkpoint], connection.requests());
    let write = |shard, n: usize| store.write_mark(shard, &marks[n], position(1, 9 - n as u64));
    let other = shard(Durability::Region, 1, 1);
    let mut writes = [write(near, 0), write(far, 0), write(near, 1), write(other, 0)];
    proxy.hold(true);
    for write in &mut writes {
        assert!(futures_util::FutureExt::now_or_never(write).is_none());
    }
    // The local batch needs neither the caller that opened it nor another region.
    let [opener, distant, local @ ..] = writes;
    drop(opener);
    try_join_all(local).await.unwrap();
    proxy.hold(false);
    distant.await.unwrap();
    assert_eq!(connection.requests() - before, 2, "one request for each quorum");
    for (shard, n) in [(far, 0), (near, 1), (other, 0)] {
        assert_eq!(store.mark(shard, &marks[n]).await, Ok(Some(position(1, 9 - n as u64))));
    }
}

/// `connection` allows one request per local lane, and four per cross-region lane.
async fn commits_do_not_wait_for_rows(connection: &Scylla, proxy: &Proxy) {
    let store: Arc<dyn Store> = connection.store().await.unwrap();
    let (shard, local) = (group(0).shard, store.local());
    proxy.hold(true);
    let reads = try_join_all((0..8).map(|n| store.outline(group(n))));
    let commits = async {
        tokio::try_join!(
            store.append(shard, position(1, 0), Bytes::from_static(b"frame")),
            store.fence(shard),
            store.mark(shard, &Mark::Checkpoint),
            store.lease(shard),
        )
    };
    let release = async {
        let are_full = || async { (connection.requests() >= 8).then_some(()) };
        eventually("both cross-region lanes to fill", are_full).await;
        assert_eq!(local.fence(shard).await, Ok(Epoch(0)));
        local.outline(group(0)).await.unwrap();
        assert_eq!(connection.requests(), 10, "four reads are still waiting");
        proxy.hold(false);
    };
    let (reads, commits, ()) = tokio::join!(reads, commits, release);
    reads.and(commits).unwrap();
}
