//! Fills a zone of one region with all services, restarts it, and measures reads of users who are
//! spread over all its data. The control is a zone with a fiftieth of the users, each with as much
//! data. Requests alternate between the two.
//!
//! Arguments: the number of messages (10,000,000) and of conversations (100,000). The summary goes
//! to stdout, and each step to stderr.

use std::fmt::Write as _;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::process::Command;
use std::time::{Duration, Instant};

use client::Trust;
use futures_util::future::join_all;
use futures_util::{SinkExt as _, StreamExt as _, stream};
use hearth_bench::samples::Samples;
use hearth_bench::sessions::{Connected, Login, dial};
use hearth_stories::mesh::Mesh;
use hearth_stories::{HANG_TIMEOUT, eventually_within, http};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::{cpu_s, number, people};

const GROUPS_PER_USER: usize = 20;
const CONTROL_DIVISOR: usize = 50;
const CONCURRENT_USERS: usize = 16;
/// Below the number of unanswered frames that an edge allows per session.
const MESSAGES_PER_BATCH: usize = 50;
const BODY_BYTES: usize = 100;
const PAGE: usize = 50;
/// A search for a word that about half of the messages contain.
const SEARCH: &str = "/v1/search?q=word0&limit=20";
const INDEX_TIMEOUT: Duration = Duration::from_secs(1_800);
const OPERATIONS: [&str; 7] =
    ["inbox", "newest page", "oldest page", "changes", "search", "connect", "send"];

struct Zone {
    mesh: Mesh,
    users: Vec<User>,
    messages_per_group: usize,
}

struct User {
    token: String,
    groups: Vec<String>,
}

pub(crate) fn run(args: &[String]) {
    let (messages, conversations) = (number(args, 0, 10_000_000), number(args, 1, 100_000));
    let (users, per_group) = (conversations / GROUPS_PER_USER, messages / conversations);
    assert!(users > 0 && per_group >= PAGE, "too few conversations, or messages in each");
    println!("zone: {messages} messages in {conversations} conversations; {}", crate::machine());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let zones = [users.div_ceil(CONTROL_DIVISOR), users].map(|users| {
        let mut zone = runtime.block_on(Zone::fill(users, per_group));
        runtime.block_on(zone.restart());
        zone
    });
    for pass in ["first", "repeated"] {
        runtime.block_on(compare(&zones, pass));
    }
}

async fn compare(zones: &[Zone; 2], pass: &str) {
    let samples = zones[0].users.len();
    eprintln!("  {pass} requests of {samples} users, p50 and p99 in ms");
    let mut ratios = Vec::new();
    for (index, operation) in OPERATIONS.into_iter().enumerate() {
        let mut times = <[Samples; 2]>::default();
        for sample in 0..samples {
            for (zone, times) in zones.iter().zip(&mut times) {
                let user = &zone.users[sample * zone.users.len() / samples];
                let started = Instant::now();
                // Each operation has its own group, so that it finds no rows in the cache.
                zone.perform(operation, user, &user.groups[index], pass).await;
                times.record(started.elapsed());
            }
        }
        let [control, full] = times.map(|times| [times.p50().unwrap(), times.p99().unwrap()]);
        let ratio = full[0] / control[0];
        eprintln!("    {operation:<12} {full:.1?}, control {control:.1?}");
        ratios.push(format!("{operation} {ratio:.2}x"));
    }
    println!("  {pass} requests, p50 against the control: {}", ratios.join(", "));
}

impl Zone {
    async fn fill(users: usize, messages_per_group: usize) -> Self {
        let mesh = Mesh::for_load("one-region");
        let mut zone = Self { mesh, users: Vec::new(), messages_per_group };
        let (started, messages) = (Instant::now(), users * GROUPS_PER_USER * messages_per_group);
        eprintln!("  {messages} messages");
        let filled = stream::iter(0..users).map(|n| zone.fill_user(n));
        let filled = filled.buffer_unordered(CONCURRENT_USERS).enumerate().map(|(done, user)| {
            if done % 500 == 499 {
                zone.report(&format!("{} users", done + 1), started);
            }
            user
        });
        zone.users = filled.collect().await;
        let rate = messages as f64 / started.elapsed().as_secs_f64();
        zone.report(&format!("filled at {rate:.0} a second"), started);
        zone.until_searchable().await;
        zone.report("indexed", started);
        zone
    }

    async fn fill_user(&self, n: usize) -> User {
        let token = people::token(self.mesh.dir(), &format!("user-{n}"));
        let create = async |group: usize| {
            let (peer, id) = (format!("peer-{n}"), group.to_string());
            let request = json!({"name": "bench", "members": [peer], "client_group_id": id});
            let created = people::post(&[self.edge()], 0, "/v1/groups", &token, &request).await;
            created["conversation_id"].as_str().unwrap().to_owned()
        };
        let groups = join_all((0..GROUPS_PER_USER).map(create)).await;
        let mut session = self.connect(&token).await;
        for first in (0..self.messages_per_group).step_by(MESSAGES_PER_BATCH) {
            let batch = first..self.messages_per_group.min(first + MESSAGES_PER_BATCH);
            for group in &groups {
                // Overload rejects some sends, and retries are deduplicated.
                while let Err(error) = send_batch(&mut session, group, batch.clone()).await {
                    eprintln!("retrying: {error}");
                    sleep(Duration::from_secs(1)).await;
                    session = self.connect(&token).await;
                }
            }
        }
        User { token, groups }
    }

    async fn restart(&mut self) {
        self.mesh.kill_9();
        let started = Instant::now();
        self.mesh.start();
        self.report("ready after kill -9", started);
        self.until_searchable().await;
        self.report("searchable", started);
    }

    /// Waits until the index has reached the groups that were filled last.
    async fn until_searchable(&self) {
        let User { token, groups } = self.users.last().unwrap();
        for group in groups {
            let path = format!("{SEARCH}&conversation_id={group}");
            eventually_within(INDEX_TIMEOUT, "the search index", || async {
                let found = http::get(&self.edge(), &path, token).await.body;
                if found["complete"] == true && found["hits"][0].is_object() {
                    return Some(());
                }
                sleep(Duration::from_secs(1)).await;
                None
            })
            .await;
        }
    }

    fn report(&self, label: &str, started: Instant) {
        let disk = Command::new("du").arg("-sm").arg(self.mesh.dir()).output().unwrap().stdout;
        eprintln!(
            "    {label}: {:.1?}, {:.1} CPU s, {} MiB of memory, {} MiB on disk",
            started.elapsed(),
            cpu_s(self.mesh.pid()),
            self.mesh.memory_bytes() >> 20,
            String::from_utf8_lossy(&disk).split('\t').next().unwrap(),
        );
    }

    async fn perform(&self, operation: &str, user: &User, group: &str, pass: &str) {
        let base = format!("/v1/conversations/{group}");
        let read = async |path: &str, field: &str, length: usize| -> Value {
            let page = http::get(&self.edge(), path, &user.token).await.body;
            assert_eq!(page[field].as_array().map(Vec::len), Some(length), "{path}: {page}");
            page
        };
        match operation {
            "inbox" => _ = read("/v1/inbox", "conversations", GROUPS_PER_USER).await,
            "newest page" => {
                let page = read(&format!("{base}/messages"), "messages", PAGE).await;
                assert_eq!(page["head_seq"], self.messages_per_group);
            }
            "oldest page" => _ = read(&format!("{base}/messages?after=0"), "messages", PAGE).await,
            "changes" => {
                read(&format!("{base}/changes?after_ver=10&limit=20"), "changes", 20).await;
            }
            "search" => _ = read(SEARCH, "hits", 20).await,
            "connect" => _ = self.connect(&user.token).await,
            "send" => {
                let message = json!({"conversation_id": group, "client_msg_id": pass, "body": "a"});
                people::post(&[self.edge()], 0, "/v1/messages", &user.token, &message).await;
            }
            _ => unreachable!("{operation}"),
        }
    }

    fn edge(&self) -> String {
        self.mesh.edge("eu-west")
    }

    async fn connect(&self, token: &str) -> Connected {
        let login = Login { url: self.edge(), token: token.to_owned() };
        Box::pin(dial(&Trust::system(), &login)).await.unwrap()
    }
}

/// Sends the messages in one write, and waits for their acks.
async fn send_batch(
    session: &mut Connected,
    group: &str,
    batch: Range<usize>,
) -> anyhow::Result<()> {
    let mut missing = batch.len();
    for n in batch {
        let body = body(group, n);
        let frame = format!(
            r#"{{"type":"message.send","conversation_id":"{group}","client_msg_id":"{n}","payload":{{"body":"{body}"}}}}"#
        );
        session.socket.feed(frame.into()).await?;
    }
    session.socket.flush().await?;
    while missing > 0 {
        let frame = timeout(HANG_TIMEOUT, session.socket.next()).await?;
        let frame = frame.ok_or_else(|| anyhow::anyhow!("the session was closed"))??;
        let text = frame.to_text().unwrap_or_default();
        // Parsing the whole frame would cost as much as the server's work.
        let kind = text.split('"').skip_while(|part| *part != "type").nth(2);
        anyhow::ensure!(kind != Some("error"), "{text}");
        missing -= usize::from(kind == Some("message.ack"));
    }
    Ok(())
}

/// Returns words from a vocabulary of 65,536, whose frequencies roughly follow Zipf's law.
fn body(group: &str, n: usize) -> String {
    let mut state = BuildHasherDefault::<DefaultHasher>::default().hash_one((group, n));
    let mut body = String::with_capacity(BODY_BYTES * 2);
    while body.len() < BODY_BYTES {
        // Knuth's MMIX linear congruential generator.
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        write!(body, "word{:x} ", (state >> 48) >> ((state >> 44) & 15)).unwrap();
    }
    body.truncate(BODY_BYTES);
    body
}
