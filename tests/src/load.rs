//! Generates and verifies load on a deployment while faults are injected.
//!
//! There is one group per home region. Each region has one writer per group: an SDK client that
//! sends messages one at a time, retries, and switches edges. Each region also has a watcher that
//! follows all groups. The clients and their verification are those of `hearth replay`; see
//! [`workload`].

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use auth::DevIssuer;
use checker::Report;
use client::{Http, TokenError, Tokens, Trust};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use wire::client::http::CreateGroup;
use wire::{ClientMsgId, ConversationId, Durability, TenantId, UserId};
use workload::{Acked, Ledger, Message, Sender, Watchers};

use crate::deployment::{Deployment, REGIONS};
use crate::{HANG_TIMEOUT, eventually, eventually_within};

/// Maximum time for live delivery to bring every watcher up to date. After that, the test fails.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time to wait for the last acknowledgements once the deployment has recovered.
const ACK_TIMEOUT: Duration = Duration::from_secs(60);
const TENANT: &str = "demo";
const TOKEN_TTL_S: u64 = 3_600;

/// Returns the body of the next message.
pub type Texts = Arc<dyn Fn() -> String + Send + Sync>;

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

/// A running load of writers and watchers.
pub struct Load {
    /// One group per home region.
    pub groups: Vec<Group>,
    ledger: Arc<Ledger>,
    stop: CancellationToken,
    writers: JoinSet<()>,
    writers_per_group: usize,
    watchers: Watchers,
    /// The client that reads the final history in each region.
    histories: Vec<Http>,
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
        Self::start_at(&deployment.dir().join("keys"), edges, Trust::system(), pace).await
    }

    /// Starts the load on any mesh that accepts the development key in the directory `keys`. For
    /// each region, `edges` lists the URLs that its clients use, in order of preference.
    ///
    /// # Panics
    /// Panics if the mesh rejects the setup.
    pub async fn start_at(keys: &Path, edges: Vec<Vec<String>>, trust: Trust, pace: Pace) -> Self {
        Self::start_with_texts(keys, edges, trust, pace, None).await
    }

    /// Like [`Load::start_at`], with the bodies of the messages from `texts`.
    pub async fn start_with_texts(
        keys: &Path,
        edges: Vec<Vec<String>>,
        trust: Trust,
        pace: Pace,
        texts: Option<Texts>,
    ) -> Self {
        let issuer = DevIssuer::load(keys).expect("the development key exists");
        let clients = ClientFactory { issuer, edges, trust };
        let groups = create_groups(&clients, pace).await;
        let ledger = Arc::new(Ledger::new(groups.iter().map(|group| group.conversation).collect()));
        if pace.durability == Durability::Region {
            ledger.allow_forks();
        }
        let options = |index: usize, device| client::Options {
            device: Some(device),
            ..clients.options(&watcher(pace), index + 1)
        };
        let watchers = Watchers::connect(&ledger, &REGIONS, HANG_TIMEOUT, options).await;
        let history = |region| {
            let edge = clients.edges(region)[0].clone();
            Http::new(&clients.options(&watcher(pace), region)).at(client::fixed(vec![edge]))
        };
        let mut load = Self {
            groups,
            ledger,
            stop: CancellationToken::new(),
            writers: JoinSet::new(),
            writers_per_group: REGIONS.len() * pace.writers,
            watchers: watchers.expect("an edge accepts each watcher"),
            histories: (1..=REGIONS.len()).map(history).collect(),
        };
        load.start_writers(&clients, pace, texts.as_ref());
        let started = Instant::now();
        for home in 1..=REGIONS.len() {
            load.until_acked(home, started).await;
        }
        load
    }

    fn start_writers(&mut self, clients: &ClientFactory, pace: Pace, texts: Option<&Texts>) {
        for group in &self.groups {
            for from in 1..=REGIONS.len() {
                for n in 0..pace.writers {
                    let user = writer(group.home, from, n);
                    let options = clients.options(user.as_str(), from);
                    let writer = Writer {
                        user,
                        lane: self.writers.len() as u64,
                        conversation: group.conversation,
                        pause: pace.pause,
                        texts: texts.cloned(),
                        ledger: Arc::clone(&self.ledger),
                        stop: self.stop.clone(),
                    };
                    self.writers.spawn(writer.write(options));
                }
            }
        }
    }

    /// Waits until every writer in the group of `home` has an acknowledgement for a message sent
    /// after `since`.
    pub async fn until_acked(&self, home: usize, since: Instant) {
        let description =
            format!("acknowledgements of all writers in the group of {}", REGIONS[home - 1]);
        eventually(&description, || async {
            let acks = self.acks_after(home, since).filter(|ack| ack.sent >= since);
            let lanes: BTreeSet<u64> = acks.map(|ack| ack.lane).collect();
            (lanes.len() == self.writers_per_group).then_some(())
        })
        .await;
    }

    /// Returns the longest wait for an acknowledgement in the group of `home` after `since`. For
    /// messages sent earlier, the wait is measured from `since`.
    #[must_use]
    pub fn longest_stall(&self, home: usize, since: Instant) -> Duration {
        let waited = self.acks_after(home, since);
        waited.map(|ack| ack.acked - ack.sent.max(since)).max().unwrap_or_default()
    }

    /// Returns the number of messages acknowledged so far.
    #[must_use]
    pub fn acked(&self) -> usize {
        self.ledger.counts().acked as usize
    }

    /// Returns the number of acknowledged messages in the group of `home` that were sent after
    /// `since`.
    #[must_use]
    pub fn acked_since(&self, home: usize, since: Instant) -> usize {
        self.acks_after(home, since).filter(|ack| ack.sent > since).count()
    }

    fn acks_after(&self, home: usize, since: Instant) -> impl Iterator<Item = Acked> {
        self.ledger.acks_after(self.groups[home - 1].conversation, since).into_iter()
    }

    /// Reads the final history of a region's watcher at another edge, because its own is gone.
    pub fn read_history_at(&mut self, region: usize, edge: String) {
        let http = &mut self.histories[region - 1];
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
            panic!("messages were never acknowledged: {:?}", self.ledger.errors());
        }
        let ledger = self.ledger;
        for (region, http) in REGIONS.iter().zip(&self.histories) {
            let read = ledger.read_history(region, http).await;
            read.unwrap_or_else(|error| panic!("the history at {region}: {error}"));
        }
        // Every watcher must receive everything in the histories, without requesting it again.
        eventually_within(DELIVERY_TIMEOUT, "every watcher to receive all messages", || async {
            ledger.is_delivered().then_some(())
        })
        .await;
        self.watchers.close().await;
        let counts = ledger.counts();
        assert_eq!(counts.malformed, 0, "every message has an id and a sender");
        Outcome {
            report: ledger.report(),
            acks: ledger.acks(),
            recovered: counts.recovered,
            missing_since_ms: ledger.earliest_recovered_ms(),
            reconnects: counts.reconnects,
            client_errors: ledger.client_errors(),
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

async fn create_groups(clients: &ClientFactory, pace: Pace) -> Vec<Group> {
    let mut groups = Vec::new();
    for home in 1..=REGIONS.len() {
        let writers = (1..=REGIONS.len())
            .flat_map(|from| (0..pace.writers).map(move |n| writer(home, from, n)));
        let request = CreateGroup {
            name: format!("room {home}"),
            members: writers.map(|user| user.to_string()).collect(),
            home_region: Some(REGIONS[home - 1].to_owned()),
            durability: Some(pace.durability),
            ..CreateGroup::default()
        };
        let http = Http::new(&clients.options(&watcher(pace), home));
        let created = http.create_group(&request).await.expect("a group");
        groups.push(Group { home, conversation: created.conversation_id });
    }
    groups
}

fn writer(home: usize, from: usize, n: usize) -> UserId {
    UserId::new(format!("writer-{home}-{from}-{n}")).expect("a short name")
}

/// Each durability class has its own user, so that two loads can run at once.
fn watcher(pace: Pace) -> String {
    format!("watcher-{}", pace.durability)
}

/// Creates client options and tokens for the load's users.
struct ClientFactory {
    issuer: DevIssuer,
    /// For each region, the edge URLs in order of preference.
    edges: Vec<Vec<String>>,
    trust: Trust,
}

impl ClientFactory {
    fn edges(&self, region: usize) -> &[String] {
        &self.edges[region - 1]
    }

    fn options(&self, user: &str, region: usize) -> client::Options {
        let endpoints = client::fixed(self.edges(region).to_vec());
        let options = client::Options::new(Arc::new(net::OsNet), endpoints, self.tokens(user));
        client::Options { trust: self.trust.clone(), discovery: false, ..options }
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
    conversation: ConversationId,
    pause: Duration,
    texts: Option<Texts>,
    ledger: Arc<Ledger>,
    stop: CancellationToken,
}

impl Writer {
    async fn write(self, options: client::Options) {
        let (sender, events) = Sender::connect(&self.user, options, &self.ledger);
        sender.run(events, self.send_all(&sender)).await;
    }

    async fn send_all(&self, sender: &Sender<'_>) {
        let mut n = 0u64;
        while !self.stop.is_cancelled() {
            n += 1;
            let body =
                self.texts.as_ref().map_or_else(|| format!("{} says {n}", self.user), |it| it());
            let id =
                ClientMsgId::new(format!("{}-{n}", self.user)).expect("the message id is valid");
            let message =
                Message { lane: self.lane, conversation: self.conversation, id: &id, text: &body };
            if let Err(error) = sender.send(message).await {
                return self.ledger.record_error(format!("{}: {error}", self.user));
            }
            _ = tokio::time::timeout(self.pause, self.stop.cancelled()).await;
        }
    }
}
