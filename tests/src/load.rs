//! Generates and verifies load on a deployment while faults are injected.
//!
//! There is one group per home region. Each region has one writer per group: an SDK client that
//! sends messages one at a time, retries, and switches edges. Each region also has a watcher that
//! follows all groups. At the end, all sends, acks, live events and the history of every region go
//! to the checker that the replay and the simulator also use.

mod ledger;

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use auth::DevIssuer;
use checker::Report;
use client::{Client, Event, Events, Http, Read, TokenError, Tokens};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use wire::client::MessageContent;
use wire::client::http::CreateGroup;
use wire::{ClientMsgId, ConversationId, DeviceId, Durability, TenantId, UserId};

use self::ledger::{Ledger, WriterState};
use crate::deployment::{Deployment, REGIONS};
use crate::{eventually, eventually_within};

/// Maximum time for live delivery to bring every watcher up to date. After that, the test fails.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time to wait for the last acknowledgements once the deployment has recovered.
const ACK_TIMEOUT: Duration = Duration::from_secs(60);
const TENANT: &str = "demo";
const TOKEN_TTL_S: u64 = 3_600;

/// A group and its home region.
#[derive(Clone, Debug)]
pub struct Group {
    /// Number of the home region, starting at 1.
    pub home: usize,
    /// The group's conversation id.
    pub conversation: ConversationId,
}

impl Group {
    /// Returns the name of the group's shard, such as `z1-r1-multi-region-0`.
    #[must_use]
    pub fn shard(&self) -> String {
        self.conversation.shard.to_string()
    }
}

/// The timing of an acknowledged message.
#[derive(Clone, Debug)]
pub struct Acked {
    /// Number of the group's home region, starting at 1.
    pub home: usize,
    /// Number of the writer's region, starting at 1.
    pub from: usize,
    /// When the writer passed the message to its client.
    pub sent: Instant,
    /// When the client received the acknowledgement.
    pub acked: Instant,
}

/// A running load of writers and watchers.
pub struct Load {
    /// One group per home region.
    pub groups: Vec<Group>,
    ledger: Arc<Ledger>,
    stop: CancellationToken,
    writers: JoinSet<()>,
    watchers: JoinSet<()>,
    readers: Vec<Client>,
    histories: Vec<(String, Http)>,
}

/// The rate and kind of the messages.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Number of writers per region and group.
    pub writers: usize,
    /// Pause between an acknowledgement and the next message.
    pub pause: Duration,
    pub durability: Durability,
}

impl Default for Pace {
    /// About 27 messages per second, or 75 if [`Pace::is_saturating`].
    fn default() -> Self {
        let pause = Duration::from_millis(if Self::is_saturating() { 100 } else { 300 });
        Self { writers: 1, pause, durability: Durability::MultiRegion }
    }
}

impl Pace {
    /// Returns whether `HEARTH_SATURATE=1` selects a rate at which three Cassandra servers saturate
    /// two cores.
    #[must_use]
    pub fn is_saturating() -> bool {
        std::env::var("HEARTH_SATURATE").is_ok_and(|value| value == "1")
    }
}

/// The outcome of the load.
#[derive(Debug)]
pub struct Outcome {
    pub report: Report,
    /// All acknowledgements.
    pub acks: Vec<Acked>,
    /// Number of messages that were salvaged from a lost region and marked as recovered.
    pub recovered: usize,
    /// When the earliest recovered message was originally sequenced, in Unix milliseconds. `None`
    /// if none of them had been acknowledged.
    pub missing_since_ms: Option<u64>,
    pub reconnects: u64,
    /// The errors that clients reported to their application, other than failed sends.
    pub client_errors: Vec<String>,
}

impl Load {
    /// Creates the groups, and starts the writers and watchers.
    ///
    /// # Panics
    /// Panics if the deployment rejects the setup.
    pub async fn start(deployment: &Deployment, pace: Pace) -> Self {
        let edges = (1..=REGIONS.len()).map(|region| deployment.edges_from(region)).collect();
        Self::start_at(&deployment.dir().join("keys"), edges, pace).await
    }

    /// Starts the load on any mesh that accepts the development key in the directory `keys`. For
    /// each region, `edges` lists the URLs that its clients use, in order of preference.
    ///
    /// # Panics
    /// Panics if the mesh rejects the setup.
    pub async fn start_at(keys: &Path, edges: Vec<Vec<String>>, pace: Pace) -> Self {
        let issuer = DevIssuer::load(keys).expect("the development key exists");
        let clients = ClientFactory { issuer, edges };
        let ledger = Arc::new(Ledger::default());
        let mut load = Self {
            groups: Vec::new(),
            ledger,
            stop: CancellationToken::new(),
            writers: JoinSet::new(),
            watchers: JoinSet::new(),
            readers: Vec::new(),
            histories: Vec::new(),
        };
        load.create_groups(&clients, pace).await;
        load.watch(&clients, pace).await;
        for group in &load.groups {
            for from in 1..=REGIONS.len() {
                for n in 0..pace.writers {
                    let user = writer(group.home, from, n);
                    let options = client::Options {
                        read: Read::Acks,
                        ..clients.options(user.as_str(), from)
                    };
                    let lane =
                        u64::try_from((group.home * REGIONS.len() + from) * pace.writers + n)
                            .expect("the lane number fits");
                    load.ledger
                        .lock()
                        .lanes
                        .insert(lane, WriterState { home: group.home, sent_last_acked: None });
                    let writer = Writer {
                        user,
                        lane,
                        group: group.clone(),
                        from,
                        pause: pace.pause,
                        ledger: Arc::clone(&load.ledger),
                        stop: load.stop.clone(),
                    };
                    load.writers.spawn(writer.write(options));
                }
            }
        }
        let started = Instant::now();
        for home in 1..=REGIONS.len() {
            load.until_acked(home, started).await;
        }
        load
    }

    async fn create_groups(&mut self, clients: &ClientFactory, pace: Pace) {
        for home in 1..=REGIONS.len() {
            let writers = (1..=REGIONS.len())
                .flat_map(|from| (0..pace.writers).map(move |n| writer(home, from, n)));
            let request = CreateGroup {
                encryption: None,
                history_visibility: None,
                name: format!("room {home}"),
                kind: None,
                members: writers.map(|user| user.to_string()).collect(),
                home_region: Some(REGIONS[home - 1].to_owned()),
                durability: Some(pace.durability),
            };
            let http = Http::new(&clients.options(&watcher(pace), home));
            let created = http.create_group(&request).await.expect("a group");
            if pace.durability == Durability::Region {
                self.ledger.lock().checker.may_fork(created.conversation_id);
            }
            self.groups.push(Group { home, conversation: created.conversation_id });
        }
    }

    async fn watch(&mut self, clients: &ClientFactory, pace: Pace) {
        for (n, region) in REGIONS.iter().enumerate() {
            let options = client::Options {
                device: DeviceId::new(format!("watch-{n}")).ok(),
                ..clients.options(&watcher(pace), n + 1)
            };
            self.histories.push((
                (*region).to_owned(),
                Http::new(&options).at(client::fixed(vec![clients.edges(n + 1)[0].clone()])),
            ));
            let (client, events) = Client::connect(options);
            for group in &self.groups {
                client.follow(group.conversation, 0).expect("a new client accepts a follow");
            }
            client.ready().await.expect("an edge accepts the watcher");
            self.watchers.spawn(watch(n, (*region).to_owned(), events, Arc::clone(&self.ledger)));
            self.readers.push(client);
        }
    }

    /// Waits until every writer in the group of `home` has an acknowledgement for a message sent
    /// after `since`.
    pub async fn until_acked(&self, home: usize, since: Instant) {
        let description =
            format!("acknowledgements of all writers in the group of {}", REGIONS[home - 1]);
        eventually(&description, || async {
            self.ledger
                .lock()
                .writers(home)
                .all(|writer| writer.sent_last_acked >= Some(since))
                .then_some(())
        })
        .await;
    }

    /// Returns the longest wait for an acknowledgement in the group of `home` after `since`. For
    /// messages sent earlier, the wait is measured from `since`.
    #[must_use]
    pub fn longest_stall(&self, home: usize, since: Instant) -> Duration {
        let ledger = self.ledger.lock();
        let waited = ledger.acks.iter().filter(|ack| ack.home == home && ack.acked > since);
        waited.map(|ack| ack.acked - ack.sent.max(since)).max().unwrap_or_default()
    }

    /// Returns the number of messages acknowledged so far.
    #[must_use]
    pub fn acked(&self) -> usize {
        self.ledger.lock().acks.len()
    }

    /// Returns the number of acknowledged messages in the group of `home` that were sent after
    /// `since`.
    #[must_use]
    pub fn acked_since(&self, home: usize, since: Instant) -> usize {
        self.ledger.lock().acks.iter().filter(|ack| ack.home == home && ack.sent > since).count()
    }

    /// Reads the final history of a region's watcher at another edge, because its own is gone.
    pub fn read_history_at(&mut self, region: usize, edge: String) {
        let (_, http) = &mut self.histories[region - 1];
        *http = http.at(client::fixed(vec![edge]));
    }

    /// Stops the writers, waits for all acknowledgements and live deliveries, and reads the history
    /// in every region. The deployment must have recovered.
    ///
    /// # Panics
    /// Panics if an acknowledgement or delivery is still missing after a minute.
    pub async fn finish(mut self) -> Outcome {
        self.stop.cancel();
        let writers = async { while self.writers.join_next().await.is_some() {} };
        if tokio::time::timeout(ACK_TIMEOUT, writers).await.is_err() {
            panic!("messages were never acknowledged: {:?}", self.ledger.lock().errors);
        }
        let conversations: Vec<_> = self.groups.iter().map(|group| group.conversation).collect();
        let mut observers: Vec<String> = REGIONS.iter().map(|region| watcher_in(region)).collect();
        for (region, http) in &self.histories {
            let observer = format!("the history at {region}");
            for &conversation in &conversations {
                let messages = http
                    .history_after(conversation, 0)
                    .await
                    .unwrap_or_else(|error| panic!("{observer}: {error}"));
                for message in &messages {
                    self.ledger.observe(&observer, conversation, message);
                }
            }
            observers.push(observer);
        }
        // Every watcher must have seen everything in the histories.
        eventually_within(DELIVERY_TIMEOUT, "every watcher to receive all messages", || async {
            let ledger = self.ledger.lock();
            let seen = |n: usize, of| ledger.seen.get(&(n, of)) >= ledger.heads.get(&of);
            conversations.iter().all(|&of| (0..REGIONS.len()).all(|n| seen(n, of))).then_some(())
        })
        .await;
        for reader in &self.readers {
            reader.close().await;
        }
        while self.watchers.join_next().await.is_some() {}
        let mut ledger = self.ledger.lock();
        for &conversation in &conversations {
            for observer in &observers {
                ledger.checker.complete(observer, conversation, 1);
            }
        }
        Outcome {
            report: ledger.checker.report(),
            acks: std::mem::take(&mut ledger.acks),
            recovered: ledger.recovered.len(),
            missing_since_ms: ledger
                .recovered
                .iter()
                .filter_map(|id| ledger.acked_ms.get(id))
                .min()
                .copied(),
            reconnects: ledger.reconnects,
            client_errors: std::mem::take(&mut ledger.client_errors),
        }
    }
}

impl Outcome {
    /// Prints a one-line summary, and asserts that the checker found no violations.
    ///
    /// # Panics
    /// Panics if a message was lost, duplicated, reordered or not acknowledged.
    pub fn assert_clean(&self) {
        println!("{self}");
        let is_clean = self.report.is_clean() && self.report.sent == self.report.acked;
        assert!(
            is_clean,
            "messages were lost, duplicated, reordered or not acknowledged: {}",
            self.report
        );
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {} recovered, {} reconnects", self.report, self.recovered, self.reconnects)
    }
}

fn writer(home: usize, from: usize, n: usize) -> UserId {
    UserId::new(format!("writer-{home}-{from}-{n}")).expect("a short name")
}

/// Each durability class has its own user, so that two loads can run at once.
fn watcher(pace: Pace) -> String {
    format!("watcher-{}", pace.durability)
}

fn watcher_in(region: &str) -> String {
    format!("the watcher in {region}")
}

/// Creates client options and tokens for the load's users.
struct ClientFactory {
    issuer: DevIssuer,
    /// For each region, the edge URLs in order of preference.
    edges: Vec<Vec<String>>,
}

impl ClientFactory {
    fn edges(&self, region: usize) -> &[String] {
        &self.edges[region - 1]
    }

    fn options(&self, user: &str, region: usize) -> client::Options {
        let endpoints = client::fixed(self.edges(region).to_vec());
        client::Options::new(Arc::new(net::OsNet), endpoints, self.tokens(user))
    }

    fn tokens(&self, user: &str) -> Arc<dyn Tokens> {
        let issuer = self.issuer.clone();
        let tenant = TenantId::new(TENANT).expect("the tenant id is valid");
        let user = UserId::new(user).expect("a short name");
        Arc::new(move || {
            let token = issuer.issue(&tenant, &user, None, TOKEN_TTL_S, now_ms());
            std::future::ready(Ok::<_, TokenError>(token))
        })
    }
}

fn now_ms() -> u64 {
    let now =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

struct Writer {
    user: UserId,
    lane: u64,
    group: Group,
    from: usize,
    pause: Duration,
    ledger: Arc<Ledger>,
    stop: CancellationToken,
}

impl Writer {
    async fn write(self, options: client::Options) {
        let (client, mut events) = Client::connect(options);
        let listening = async {
            while let Some(event) = events.next().await {
                self.ledger.record_event(self.user.as_str(), &event);
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = self.send_all(&client) => {}
            () = listening => {}
        }
        client.close().await;
    }

    async fn send_all(&self, client: &Client) {
        let mut n = 0u64;
        while !self.stop.is_cancelled() {
            n += 1;
            let body = format!("{} says {n}", self.user);
            let id =
                ClientMsgId::new(format!("{}-{n}", self.user)).expect("the message id is valid");
            let sent = self.ledger.record_send(self, &id, &body);
            let payload = MessageContent::text(body);
            let acked = match client.queue(self.group.conversation, id.clone(), payload).await {
                Ok(pending) => pending.await,
                Err(error) => Err(error),
            };
            match acked {
                Ok(ack) => self.ledger.record_ack(self, &id, sent, &ack),
                Err(error) => return self.ledger.record_error(format!("{}: {error}", self.user)),
            }
            _ = tokio::time::timeout(self.pause, self.stop.cancelled()).await;
        }
    }
}

async fn watch(watcher: usize, region: String, mut events: Events, ledger: Arc<Ledger>) {
    let name = watcher_in(&region);
    while let Some(event) = events.next().await {
        ledger.record_event(&name, &event);
        if let Event::Message { conversation, message } = event {
            ledger.observe(&name, conversation, &message);
            let mut ledger = ledger.lock();
            let seen = ledger.seen.entry((watcher, conversation)).or_default();
            *seen = (message.epoch, message.seq).max(*seen);
        }
    }
}
