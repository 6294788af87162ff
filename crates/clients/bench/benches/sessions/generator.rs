//! A process that holds a share of the sessions, because one process cannot open enough files.
//! It reads each [`Step`] from stdin and responds with a [`Tally`].

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use client::Trust;
use futures_util::future::join_all;
use futures_util::{SinkExt as _, StreamExt as _, stream};
use hearth_bench::sessions::{Connected, Login, dial};
use hearth_stories::eventually_within;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tasks::clock::{unix_ms, unix_time};
use tokio::sync::Semaphore;
use tokio::task::{LocalSet, spawn_blocking, spawn_local};
use tokio::time::sleep;

use crate::people;

/// The argument that makes the suite run as a generator.
pub(crate) const COMMAND: &str = "--sessions-generator";
/// Users per group. Each user is in one group.
pub(super) const MEMBERS: usize = 10;
const CONCURRENT_DIALS: usize = 64;
const CONCURRENT_CREATIONS: usize = 8;
const STEP_TIMEOUT: Duration = Duration::from_secs(900);

#[derive(Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) index: usize,
    pub(super) edges: Vec<String>,
    /// The directory with the signing keys, or `None` for bare servers.
    pub(super) dir: Option<PathBuf>,
    pub(super) groups: usize,
    pub(super) devices: usize,
}

/// A step ends when every session is connected and has all messages of its group.
#[derive(Serialize, Deserialize)]
pub(super) enum Step {
    /// Opens the sessions of these groups.
    Open(Range<usize>),
    /// Sends evenly spaced messages to the open groups in turn.
    Send { messages: usize, duration: Duration },
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Tally {
    /// From the time at which a message was due to each of its deliveries.
    pub(super) latencies_us: Vec<u64>,
    pub(super) disconnects: usize,
    pub(super) last_synced_ms: u64,
}

struct Group {
    id: String,
    tokens: Vec<String>,
}

struct Generator {
    setup: Setup,
    groups: Vec<Group>,
    trust: Trust,
    dials: Semaphore,
    /// Number of sessions that are connected and have caught up.
    synced: Cell<usize>,
    tally: RefCell<Tally>,
}

#[derive(Deserialize)]
struct Frame<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(default, borrow)]
    payload: Payload<'a>,
}

#[derive(Default, Deserialize)]
struct Payload<'a> {
    seq: Option<u64>,
    client_msg_id: Option<&'a str>,
}

pub(crate) fn run(setup: &str) {
    // The runtime would ignore a failed assertion in a session's task.
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        std::process::exit(1);
    }));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        let setup: Setup = serde_json::from_str(setup).unwrap();
        let groups = stream::iter(0..setup.groups).map(|n| create_group(&setup, n));
        let groups = groups.buffered(CONCURRENT_CREATIONS).collect().await;
        let (trust, dials) = (Trust::system(), Semaphore::new(CONCURRENT_DIALS));
        let (synced, tally) = Default::default();
        Rc::new(Generator { setup, groups, trust, dials, synced, tally }).run_steps().await;
    });
}

async fn create_group(setup: &Setup, n: usize) -> Group {
    let Some(dir) = &setup.dir else {
        return Group { id: "none".into(), tokens: vec!["none".into(); MEMBERS] };
    };
    let users: Vec<_> = (0..MEMBERS).map(|user| format!("u-{}-{n}-{user}", setup.index)).collect();
    let tokens: Vec<_> = users.iter().map(|user| people::token(dir, user)).collect();
    let request = json!({"name": "bench", "members": users[1..], "client_group_id": "bench"});
    let created = people::post(&setup.edges, n, "/v1/groups", &tokens[0], &request).await;
    Group { id: created["conversation_id"].as_str().unwrap().to_owned(), tokens }
}

impl Generator {
    async fn run_steps(self: Rc<Self>) {
        let per_group = MEMBERS * self.setup.devices;
        let (mut open, mut sent) = (0, 0);
        while let Some(line) = spawn_blocking(|| std::io::stdin().lines().next()).await.unwrap() {
            let mut deliveries = 0;
            match serde_json::from_str(&line.unwrap()).unwrap() {
                Step::Open(groups) => {
                    open = groups.end;
                    for n in groups.start * per_group..groups.end * per_group {
                        spawn_local(self.clone().keep_session(n));
                    }
                }
                Step::Send { messages, duration } => {
                    // The generators take turns.
                    let offset = self.setup.index as f64 / self.setup.edges.len() as f64;
                    let delay = |n| duration.mul_f64((n as f64 + offset) / messages as f64);
                    let sends = (0..messages).map(|n| self.send((sent + n) % open, delay(n)));
                    tokio::join!(join_all(sends), sleep(duration));
                    sent += messages;
                    deliveries = messages * per_group;
                }
            }
            eventually_within(STEP_TIMEOUT, "all sessions and deliveries", || async {
                let is_delivered = self.tally.borrow().latencies_us.len() >= deliveries;
                (is_delivered && self.synced.get() == open * per_group).then_some(())
            })
            .await;
            let tally = self.tally.take();
            assert_eq!(tally.latencies_us.len(), deliveries, "a message was stored twice");
            println!("{}", serde_json::to_string(&tally).unwrap());
        }
    }

    /// Sends a message whose ID is the time at which it is due.
    async fn send(&self, group: usize, delay: Duration) {
        let due_us = (unix_time() + delay).as_micros().to_string();
        sleep(delay).await;
        let Group { id, tokens } = &self.groups[group];
        let body = "x".repeat(256);
        let message = json!({"conversation_id": id, "client_msg_id": due_us, "body": body});
        people::post(&self.setup.edges, group, "/v1/messages", &tokens[0], &message).await;
    }

    async fn keep_session(self: Rc<Self>, n: usize) {
        let Setup { edges, devices, .. } = &self.setup;
        let group = &self.groups[n / devices / MEMBERS];
        let token = &group.tokens[n / devices % MEMBERS];
        // The sessions of one edge move to all the others.
        let stride = 1 + n / edges.len() % (edges.len() - 1);
        let (mut seq, mut ticket) = (0, None);
        for url in edges.iter().cycle().skip(n % edges.len()).step_by(stride) {
            let login = Login { url: url.clone(), token: token.clone() };
            self.follow(&login, &group.id, &mut seq, &mut ticket).await;
            self.tally.borrow_mut().disconnects += 1;
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Connects, catches up from `seq`, and receives messages until the connection fails.
    async fn follow(
        &self,
        login: &Login,
        group: &str,
        seq: &mut u64,
        ticket: &mut Option<String>,
    ) -> Option<()> {
        let mut syncing = self.dials.acquire().await.ok();
        let Connected { mut socket, hello, .. } = Box::pin(dial(&self.trust, login)).await.ok()?;
        let after = json!({group: *seq});
        let request = match ticket.replace(hello.resume) {
            Some(ticket) => {
                json!({"type": "resume", "payload": {"ticket": ticket, "after": after}})
            }
            None => json!({"type": "sync", "payload": {"after": after}}),
        };
        socket.send(request.to_string().into()).await.ok()?;
        while let Some(Ok(message)) = socket.next().await {
            let Some(text) = message.to_text().ok().filter(|_| message.is_text()) else { continue };
            let Frame { kind, payload } = serde_json::from_str(text).unwrap();
            match kind {
                "message.new" if payload.seq == Some(*seq + 1) => {
                    *seq += 1;
                    let due_us: u64 = payload.client_msg_id.unwrap().parse().unwrap();
                    let latency_us = (unix_time().as_micros() as u64).saturating_sub(due_us);
                    self.tally.borrow_mut().latencies_us.push(latency_us);
                }
                // A live message can precede the request, whose response then repeats it.
                "message.new" => assert!(syncing.is_some(), "after seq {seq}: {text}"),
                // The bare server responds to every frame with an ack.
                "sync.done" | "message.ack" => {
                    syncing = None;
                    self.synced.set(self.synced.get() + 1);
                    self.tally.borrow_mut().last_synced_ms = unix_ms();
                }
                "error" => {
                    eprintln!("{text}");
                    break;
                }
                _ => {}
            }
        }
        self.synced.set(self.synced.get() - usize::from(syncing.is_none()));
        Some(())
    }
}
