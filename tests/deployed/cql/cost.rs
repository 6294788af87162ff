//! Measures what real traffic costs the database: a few messages in each of many cold
//! conversations, with receipts, pushes and reconnecting phones.
//!
//! Users form circles of ten, each with 21 direct conversations and 9 groups of five. The nodes
//! restart, so that everything is cold. Six phones of each circle then resume, and send bursts of
//! one to five messages to seven direct conversations and three groups. The other four phones get
//! pushes, and resume after the six have left.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt as _};
use hearth_stories::deployment::{Deployment, NodeRole};
use hearth_stories::mesh::load_world;
use hearth_stories::push::Receivers;
use hearth_stories::socket::Socket;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};
use test_cluster::Proxy;
use tokio::time::{Instant, sleep};

use super::traffic::{total, until_settled};

const PHONES: usize = 10;
const ONLINE: usize = 6;
/// The conversations with a burst, as indexes into [`memberships`]. Every third has no earlier
/// message, so it causes inbox notes as the first message of a day does.
const ACTIVE: [usize; 10] = [0, 21, 2, 5, 24, 4, 14, 25, 15, 20];
const MESSAGES_PER_CIRCLE: usize = 30;
/// A receipt needs two seconds to cancel a push.
const PUSH_GRACE_MS: u64 = 3_000;

/// A core with all services and an edge, on one server.
pub(super) struct Testbed {
    pub(super) deployment: Deployment,
    pub(super) proxy: Proxy,
    receivers: Receivers,
}

impl Testbed {
    pub(super) async fn start() -> Option<Self> {
        let receivers = Receivers::start(&[])?;
        let services = format!(
            "[compliance]\n[hooks]\n[media]\n[moderation]\n[search]\n\
             [push]\ngrace_ms = {PUSH_GRACE_MS}\n{}",
            receivers.services("")
        );
        let start = move || {
            // Cassandra's idle workers poll every 10 µs, which takes half a core at any load and
            // would hide the cost of the requests. The server inherits this slack.
            nix::sys::prctl::set_timerslack(1_000_000).unwrap();
            Deployment::behind_proxy(&services)
        };
        let (deployment, proxy) = tokio::task::spawn_blocking(start).await.unwrap()?;
        deployment.until_healthy().await;
        Some(Self { deployment, proxy, receivers })
    }

    /// Waits until no row has been accessed for a second.
    async fn until_quiet(&self) {
        let rows = || ["read row", "write row"].map(|it| total(&self.proxy, it, |it| it.requests));
        eventually("the services to finish", || async {
            let before = rows();
            sleep(Duration::from_secs(1)).await;
            (rows() == before).then_some(())
        })
        .await;
    }

    fn database_cpu_ms(&self) -> f64 {
        cpu_ms(self.deployment.cluster.nodes[0].pid().unwrap())
    }

    fn hearth_cpu_ms(&self) -> f64 {
        self.deployment.nodes.iter().map(|node| cpu_ms(node.pid())).sum()
    }
}

/// Returns the user and system time of a process, which the kernel counts in ticks of 10 ms.
fn cpu_ms(pid: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
    fields.skip(11).take(2).map(|ticks| ticks.parse::<f64>().unwrap() * 10.0).sum()
}

/// Returns the members of each conversation of a circle.
fn memberships() -> Vec<Vec<usize>> {
    let direct = (0..2 * PHONES).map(|n| vec![n % PHONES, (n + 1 + n / PHONES) % PHONES]);
    let groups = (0..9).map(|first| (first..first + 5).map(|n| n % PHONES).collect());
    direct.chain([vec![3, 8]]).chain(groups).collect()
}

struct Phone {
    user: String,
    token: String,
    edge: String,
    ticket: Value,
    /// The positions from the last `sync.done`.
    synced: Value,
    socket: Option<Socket>,
    receipts: usize,
}

impl Phone {
    /// Connects, and sends receipts for what it has missed.
    async fn resume(&mut self) {
        let authorization = [("authorization", &*format!("Bearer {}", self.token))];
        let socket = Socket::open_with_query(&self.edge, "?resume=1", &authorization).await;
        let socket = self.socket.insert(socket.unwrap());
        let hello = socket.next_of("hello").await;
        let request = match std::mem::replace(&mut self.ticket, hello["payload"]["resume"].clone())
        {
            Value::Null => json!({"type": "sync", "payload": {"after": {}}}),
            ticket => {
                let payload = json!({"ticket": ticket, "after_ver": self.synced["vers"]});
                json!({"type": "resume", "payload": payload})
            }
        };
        socket.send(request).await.unwrap();
        let done = socket.next_of("sync.done").await["payload"].take();
        let before = std::mem::replace(&mut self.synced, done.clone());
        for (id, seq) in before["heads"].as_object().into_iter().flatten() {
            if done["heads"][id] != *seq {
                self.acknowledge(id, "delivered", &done["heads"][id]).await;
                self.acknowledge(id, "read", &done["heads"][id]).await;
            }
        }
    }

    async fn acknowledge(&mut self, id: &str, kind: &str, seq: &Value) {
        let payload = json!({"kind": kind, "seq": seq});
        let frame = json!({"type": "receipt.send", "conversation_id": id, "payload": payload});
        self.socket.as_mut().unwrap().send(frame).await.unwrap();
        self.receipts += 1;
    }
}

struct Circle {
    phones: Vec<Phone>,
    /// The ID and the members of each conversation.
    conversations: Vec<(String, Vec<usize>)>,
}

impl Circle {
    async fn create(deployment: &Deployment, number: usize) -> Self {
        let edge = &deployment.edges_from(1)[0];
        let phone = |n| {
            let user = format!("phone-{number}-{n}");
            let (token, edge) = (deployment.token("demo", &user, &[]), edge.clone());
            let (ticket, synced) = Default::default();
            Phone { user, token, edge, ticket, synced, socket: None, receipts: 0 }
        };
        let mut circle =
            Self { phones: (0..PHONES).map(phone).collect(), conversations: Vec::new() };
        let phones = &circle.phones;
        for (n, members) in memberships().into_iter().enumerate() {
            let others: Vec<_> = members[1..].iter().map(|it| &phones[*it].user).collect();
            let (path, request) = match others[..] {
                [other] => ("/v1/conversations", json!({"kind": "direct", "user_id": other})),
                _ => ("/v1/groups", json!({"name": "tea", "members": others})),
            };
            let created = http::post(edge, path, &phones[members[0]].token, request).await.body;
            let id = created["conversation_id"].as_str().unwrap_or_else(|| panic!("{created}"));
            let has_history = ACTIVE.iter().position(|it| *it == n).is_some_and(|it| it % 3 != 0);
            for sent in 0..if has_history { 5 } else { 0 } {
                let message = json!({"conversation_id": id, "client_msg_id": format!("old-{sent}"), "body": "hi"});
                let token = &phones[members[sent % members.len()]].token;
                assert_eq!(http::post(edge, "/v1/messages", token, message).await.status, 201);
            }
            circle.conversations.push((id.to_owned(), members));
        }
        circle
    }

    async fn sign_in(&mut self) {
        for phone in &mut self.phones {
            phone.resume().await;
            phone.socket = None;
            let address = json!({"provider": "fcm", "token": phone.user});
            let path = "/v1/devices/phone/push";
            let response = http::call("PUT", &phone.edge, path, &phone.token, address).await;
            assert!(response.status < 300, "{}", response.body);
        }
    }

    /// Sends one message in each `gap`. Receivers confirm each message, and read the last of a burst.
    async fn talk(&mut self, gap: Duration) {
        let mut ticks = tokio::time::interval(gap);
        for (turn, n) in ACTIVE.into_iter().enumerate() {
            let (id, members) = &self.conversations[n];
            let mut online = members.iter().copied().filter(|it| *it < ONLINE);
            let (sender, length) = (online.next().unwrap(), turn % 5 + 1);
            for sent in 1..=length {
                ticks.tick().await;
                let socket = self.phones[sender].socket.as_mut().unwrap();
                socket.send_message(id, &format!("new-{sent}"), &"x".repeat(100)).await.unwrap();
                let seq = &socket.next_of("message.ack").await["payload"]["seq"];
                for receiver in online.clone() {
                    let phone = &mut self.phones[receiver];
                    let is_new =
                        |it: &Value| it["type"] == "message.new" && it["conversation_id"] == **id;
                    phone.socket.as_mut().unwrap().next_where("the message", is_new).await;
                    phone.acknowledge(id, "delivered", seq).await;
                    if sent == length {
                        phone.acknowledge(id, "read", seq).await;
                    }
                }
            }
        }
    }
}

/// The cost of one run. Unless noted, for each message.
#[derive(Debug)]
struct Cost {
    requests: f64,
    partitions_read: f64,
    partitions_written: f64,
    /// The requests that read conversations, whose number does not depend on timers.
    row_reads: f64,
    /// The row reads of a session whose conversations are all cold.
    cold_resume_reads: f64,
    /// The row reads of a session that has missed messages.
    late_resume_reads: f64,
    receipts: f64,
    hearth_cpu_ms: f64,
    database_cpu_ms: f64,
    elapsed: Duration,
}

async fn measure(testbed: &Testbed, circles: usize, gap: Duration) -> Cost {
    let Testbed { deployment, proxy, receivers } = testbed;
    let creations = stream::iter(0..circles).map(|n| Circle::create(deployment, n));
    let mut circles: Vec<_> = creations.buffered(16).collect().await;
    until_settled(deployment).await;
    stream::iter(&mut circles).for_each_concurrent(8, Circle::sign_in).await;
    sleep(Duration::from_millis(PUSH_GRACE_MS)).await;
    testbed.until_quiet().await;
    deployment.nodes.iter().for_each(|node| node.stop());
    deployment.repair().await;
    testbed.until_quiet().await;
    let offline = format!("phone-0-{ONLINE}");
    _ = receivers.take(&offline);

    proxy.reset();
    let (started, cpu_ms) = (Instant::now(), (testbed.hearth_cpu_ms(), testbed.database_cpu_ms()));
    let row_reads = || total(proxy, "read row", |it| it.requests) as f64;
    let resume = async |circles: &mut [Circle], phones: std::ops::Range<usize>| {
        let (before, count) = (row_reads(), circles.len() * phones.len());
        let phones = circles.iter_mut().flat_map(|it| &mut it.phones[phones.clone()]);
        stream::iter(phones).for_each_concurrent(4, Phone::resume).await;
        (row_reads() - before) / count as f64
    };
    let cold_resume_reads = resume(&mut circles, 0..ONLINE).await;
    let offset = gap / circles.len() as u32;
    join_all(circles.iter_mut().zip(0..).map(|(circle, n)| async move {
        sleep(offset * n).await;
        circle.talk(gap).await;
        sleep(Duration::from_millis(PUSH_GRACE_MS)).await;
        circle.phones.iter_mut().for_each(|phone| phone.socket = None);
    }))
    .await;
    testbed.until_quiet().await;
    // The edge still has their conversations, unlike most edges of a large region.
    let edge = deployment.nodes_with(NodeRole::Edge).next().unwrap();
    let edge_cpu_ms = self::cpu_ms(edge.pid());
    edge.stop();
    deployment.repair().await;
    let late_resume_reads = resume(&mut circles, ONLINE..PHONES).await;
    sleep(Duration::from_millis(PUSH_GRACE_MS)).await;
    testbed.until_quiet().await;
    assert!(!receivers.take(&offline).is_empty(), "an offline phone gets pushes");

    let messages = (circles.len() * MESSAGES_PER_CIRCLE) as f64;
    let each = |count: usize| count as f64 / messages;
    println!("{:30} requests statements partitions", "for each message");
    for (label, it) in proxy.counts() {
        let [requests, statements, partitions] =
            [it.requests, it.statements, it.partitions].map(each);
        println!("{label:30} {requests:8.2} {statements:10.2} {partitions:10.2}");
    }
    Cost {
        requests: each(total(proxy, "", |it| it.requests)),
        partitions_read: each(total(proxy, "read", |it| it.partitions)),
        partitions_written: each(total(proxy, "write", |it| it.partitions)),
        row_reads: row_reads() / messages,
        cold_resume_reads,
        late_resume_reads,
        receipts: each(circles.iter().flat_map(|it| &it.phones).map(|it| it.receipts).sum()),
        hearth_cpu_ms: (testbed.hearth_cpu_ms() + edge_cpu_ms - cpu_ms.0) / messages,
        database_cpu_ms: (testbed.database_cpu_ms() - cpu_ms.1) / messages,
        elapsed: started.elapsed(),
    }
}

/// Writes `rows` rows evenly within `duration`, one for each request and partition. Returns the
/// database's CPU time in milliseconds.
async fn control(testbed: &Testbed, rows: u32, duration: Duration) -> f64 {
    let deployment = &testbed.deployment;
    deployment.nodes.iter().for_each(|node| node.kill());
    let session = super::session(&deployment.cluster).await;
    let table = format!("{}z_1.row_by_conversation", deployment.prefix());
    let insert = format!("INSERT INTO {table} (conv, kind, key, value) VALUES (?, 0, 0x00, ?)");
    let insert = session.prepare(insert).await.unwrap();
    let (mut ticks, before) = (tokio::time::interval(duration / rows), testbed.database_cpu_ms());
    for row in 0..rows {
        ticks.tick().await;
        session.execute_unpaged(&insert, (row.to_be_bytes(), [0_u8; 100])).await.unwrap();
    }
    testbed.database_cpu_ms() - before
}

/// Part of a test in [`super::traffic`].
pub(super) async fn real_traffic_stays_within_its_counts(testbed: &Testbed) {
    let cost = measure(testbed, 4, Duration::from_millis(100)).await;
    println!("{cost:#.2?}");
    assert!(cost.row_reads <= 9.0 && cost.partitions_written <= 11.0, "{cost:#?}");
    assert!(cost.cold_resume_reads <= 6.0 && cost.late_resume_reads <= 2.0, "{cost:#?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cost"]
async fn real_traffic_beside_one_row_for_each_message_and_receipt() {
    let Some(testbed) = Testbed::start().await else { return };
    let circles = 50;
    let cost = measure(&testbed, circles, Duration::from_secs(1)).await;
    let messages = (circles * MESSAGES_PER_CIRCLE) as f64;
    let rows = (messages * (1.0 + cost.receipts)) as u32;
    let control_ms = control(&testbed, rows, cost.elapsed).await / messages;
    println!("{cost:#.2?}");
    println!(
        "CPU time for each message: Hearth {:.2} ms, the database {:.2} ms, which is {:.2} times \
         the control's {control_ms:.2} ms",
        cost.hearth_cpu_ms,
        cost.database_cpu_ms,
        cost.database_cpu_ms / control_ms
    );
    // These include requests from timers, which would dominate the short run in CI.
    assert!(cost.requests <= 19.0 && cost.partitions_read <= 16.0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cost"]
async fn a_retention_sweep_reads_no_conversation_of_another_tenant() {
    let Some(testbed) = Testbed::start().await else { return };
    let Testbed { deployment, proxy, .. } = &testbed;
    let tenant = |n| {
        format!(
            "[[tenant]]\nname = 'empty-{n}'\nzone = 'eu'\ndurability = 'region'\nretention_grace_s = 0\n"
        )
    };
    deployment.set_world(&(load_world("one-region") + &String::from_iter((0..10).map(tenant))));
    let edge = &deployment.edges_from(1)[0];
    let sweep = async |tenants: std::ops::Range<u32>| {
        deployment.nodes.iter().for_each(|node| node.stop());
        deployment.repair().await;
        testbed.until_quiet().await;
        proxy.reset();
        for n in tenants {
            let token = deployment.token(&format!("empty-{n}"), "ada", &["tenant_admin"]);
            let policy = json!({"keep_s": 86_400});
            assert_eq!(http::call("PUT", edge, "/v1/retention", &token, policy).await.status, 200);
        }
        testbed.until_quiet().await;
        total(proxy, "read row", |it| it.requests)
    };
    let alone = sweep(0..5).await;
    let create = |n| async move {
        let token = deployment.token("demo", &format!("user-{}", n % 200), &[]);
        assert_eq!(
            http::post(edge, "/v1/groups", &token, json!({"name": "tea"})).await.status,
            201
        );
    };
    stream::iter(0..2_000).for_each_concurrent(16, create).await;
    testbed.until_quiet().await;
    let beside = sweep(5..10).await;
    println!("row reads of five empty tenants: {alone} alone, {beside} beside 2,000 groups");
    assert!(beside < 2 * alone);
}
