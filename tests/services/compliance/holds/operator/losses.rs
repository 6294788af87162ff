//! A randomised operator who loses a server under load, and restores it from its running backup.
//!
//! Each writer makes one change at a time in conversations of their own. The restored server must
//! show a prefix of those changes, which includes all that were acknowledged 5 s before the loss, or
//! before the time that the server reported as backed up.

use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use hearth_stories::media::servers::Server;
use hearth_stories::mesh::load_world;
use rand::Rng as _;
use tasks::clock::unix_ms;
use tokio::time::sleep;

use super::*;

const LOSS_MAX_MS: u64 = 5_000;
const ROUNDS: usize = 2;
const LOAD_MS: RangeInclusive<u64> = 2_000..=9_000;
const PAUSE_MS: RangeInclusive<u64> = 0..=160;

/// A send adds a message, a deletion removes one, and an edit does both.
#[derive(Debug)]
struct Change {
    removed: Option<Message>,
    added: Option<Message>,
    started_ms: u64,
    /// `u64::MAX` until it is acknowledged.
    acked_ms: u64,
}

/// The changes that a restore must show.
#[derive(Clone, Copy, Debug)]
struct Promise {
    /// Everything that was acknowledged before this time has reached the destination.
    shipped_ms: u64,
    /// The start of the second that `--at` names.
    at_ms: Option<u64>,
}

struct Writer {
    name: &'static str,
    user: User,
    rng: SmallRng,
    conversations: Vec<String>,
    /// The messages at the start of the round.
    base: BTreeSet<Message>,
    changes: Vec<Change>,
    /// The current messages, with their seqs.
    messages: Vec<(u64, Message)>,
    /// The ID and the content of the file of each message that has one.
    files: BTreeMap<(String, u64), (String, String)>,
    texts_made: u64,
}

impl Writer {
    async fn work(&mut self) {
        loop {
            sleep(Duration::from_millis(self.rng.random_range(PAUSE_MS))).await;
            self.texts_made += 1;
            let body = format!("text-of-{}-{}.", self.name, self.texts_made);
            match self.rng.random_range(0..20) {
                kind @ 0..6 if !self.messages.is_empty() => {
                    self.alter((kind < 3).then_some(body)).await;
                }
                kind => self.send(body, kind == 6).await,
            }
            self.changes.last_mut().unwrap().acked_ms = unix_ms();
        }
    }

    fn begin(&mut self, removed: Option<Message>, added: Option<Message>) {
        self.changes.push(Change { removed, added, started_ms: unix_ms(), acked_ms: u64::MAX });
    }

    async fn send(&mut self, body: String, has_file: bool) {
        let file = if has_file { Some(self.user.upload(body.as_bytes()).await) } else { None };
        let conversation = self.conversations.choose(&mut self.rng).unwrap().clone();
        let message = Message { conversation, sender: self.name, body };
        self.begin(None, Some(message.clone()));
        let attachments: Vec<_> = file.iter().map(|id| json!({"media_id": id})).collect();
        let fields = json!({"body": message.body, "attachments": attachments});
        let ack = self.user.send_fields(&message.conversation, fields).await;
        let seq = ack["seq"].as_u64().unwrap();
        let key = (message.conversation.clone(), seq);
        self.files.extend(file.map(|id| (key, (id, message.body.clone()))));
        self.messages.push((seq, message));
    }

    /// Gives a message a new text, or deletes it.
    async fn alter(&mut self, body: Option<String>) {
        let index = self.rng.random_range(0..self.messages.len());
        let (seq, old) = self.messages.swap_remove(index);
        let new = body.map(|body| Message { body, ..old.clone() });
        self.begin(Some(old.clone()), new.clone());
        match &new {
            Some(new) => self.user.edit(&old.conversation, seq, &new.body).await,
            None => self.user.unsend(&old.conversation, seq).await,
        }
        self.messages.extend(new.map(|new| (seq, new)));
    }

    /// Returns the messages after some changes, and the later edits and deletions before `carried`.
    fn after(&self, count: usize, carried: usize) -> BTreeSet<Message> {
        let mut state = self.base.clone();
        for (index, Change { removed, added, .. }) in self.changes.iter().enumerate() {
            let is_carried =
                index < carried && removed.as_ref().is_some_and(|it| state.contains(it));
            if index < count || is_carried {
                state.retain(|it| Some(it) != removed.as_ref());
                state.extend(added.clone());
            }
        }
        state
    }

    /// Compares the restored server with the changes, and starts the next round from it.
    async fn check(&mut self, mesh: &Mesh, promise: Promise) {
        self.user = self.user.in_region(mesh, EU);
        self.messages.clear();
        for id in &self.conversations {
            let message = |body| Message { conversation: id.clone(), sender: self.name, body };
            let found = messages(&self.user, id).await.into_iter();
            self.messages.extend(found.map(|(seq, body)| (seq, message(body))));
        }
        let found: BTreeSet<_> = self.messages.iter().map(|(_, it)| it.clone()).collect();
        let until_ms = promise.at_ms.unwrap_or(promise.shipped_ms);
        let least = self.changes.iter().filter(|it| it.acked_ms < until_ms).count();
        let is_possible = |it: &&Change| promise.at_ms.is_none_or(|ms| it.started_ms < ms + 1_000);
        let most = self.changes.iter().filter(is_possible).count();
        // The last request may have been abandoned before it reached the server.
        let acked = self.changes.iter().filter(|it| it.acked_ms != u64::MAX).count();
        let carried = if promise.at_ms.is_some() { acked..=self.changes.len() } else { 0..=0 };
        let is_found = |count| carried.clone().any(|carried| self.after(count, carried) == found);
        if !(least..=most).any(is_found) {
            let expected = self.after(least, *carried.start());
            let differences: Vec<_> = expected.symmetric_difference(&found).collect();
            panic!("{promise:?}: {differences:#?} differ after {least} of {:#?}", self.changes);
        }
        let is_visible = |(id, seq): &(String, u64)| {
            self.messages.iter().any(|(found, it)| found == seq && it.conversation == *id)
        };
        self.files.retain(|key, _| is_visible(key));
        for (id, content) in self.files.values() {
            assert_eq!(&self.user.download(id).await.body()[..], content.as_bytes());
        }
        (self.base, self.changes) = (found, Vec::new());
    }
}

#[derive(Clone, Copy, Debug)]
enum Sanction {
    Erasure,
    Removal,
    Hold,
}

/// A member of a group who has written one message, and is then subject to a sanction.
struct Subject {
    name: String,
    user: User,
    group: String,
    sanction: Sanction,
    /// When it was acknowledged, and the path of a hold.
    outcome: RefCell<Option<(u64, String)>>,
}

impl Subject {
    async fn sanction(&self, officer: &User) {
        let (name, mut hold) = (&self.name, String::new());
        match self.sanction {
            Sanction::Erasure => _ = request(officer, json!({"user_id": name})).await,
            Sanction::Removal => {
                officer.change_members(&self.group, json!({"remove": [name]})).await
            }
            Sanction::Hold => {
                let case = json!({"name": "case", "user_ids": [name]});
                hold = officer.start_job("legal_hold", case).await;
            }
        }
        self.outcome.replace(Some((unix_ms(), hold)));
    }

    async fn check(&self, mesh: &Mesh, officer: &User, promise: Promise) {
        let outcome = self.outcome.borrow().clone();
        let Some((_, hold)) = outcome.filter(|(ms, _)| *ms < promise.shipped_ms) else { return };
        let user = self.user.in_region(mesh, EU);
        match self.sanction {
            Sanction::Erasure => {
                assert_eq!(user.code("GET", "/v1/inbox", Value::Null).await, "erased");
                assert_eq!(bodies(officer, &self.group).await, BTreeSet::new());
            }
            Sanction::Removal => assert_eq!(user.try_send(&self.group).await, "not_a_member"),
            Sanction::Hold => _ = officer.until_job(&hold, "active").await,
        }
    }
}

struct Team {
    rng: SmallRng,
    mesh: Mesh,
    destination: String,
    /// Holds the external witnesses, and the backups unless they are in a bucket.
    shelf: TempDir,
    officer: User,
    writers: Vec<Writer>,
    /// Those of each round.
    subjects: Vec<Vec<Subject>>,
}

impl Team {
    async fn new(seed: u64, bucket_port: Option<u16>) -> Self {
        let (dir, shelf) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(dir.path().join("world.toml"), load_world("one-region")).unwrap();
        let mut env = bucket_port.map(Server::s3_env).unwrap_or_default();
        env.push(("HEARTH_WITNESS_DIR", format!("{}/witness", shelf.path().display())));
        let destination = match bucket_port {
            Some(_) => format!("s3://backups/{seed}"),
            None => format!("{}/backups", shelf.path().display()),
        };
        let mesh = Mesh::up_once_with(dir, &["--backup-to", &destination], &env);
        let officer = User::with_roles(&mesh, "demo", "olga", &["tenant_admin", "compliance"]);
        let (mut rng, mut writers) = (SmallRng::seed_from_u64(seed), Vec::new());
        for name in USERS {
            let user = User::new(&mesh, EU, "demo", name);
            writers.push(Writer {
                name,
                conversations: vec![user.group(&[]).await, user.group(&[]).await],
                user,
                rng: SmallRng::from_rng(&mut rng),
                base: BTreeSet::new(),
                changes: Vec::new(),
                messages: Vec::new(),
                files: BTreeMap::new(),
                texts_made: 0,
            });
        }
        let mut team =
            Self { rng, mesh, destination, shelf, officer, writers, subjects: Vec::new() };
        for round in 0..ROUNDS {
            let subjects = team.add_subjects(round).await;
            team.subjects.push(subjects);
        }
        team
    }

    async fn add_subjects(&self, round: usize) -> Vec<Subject> {
        let mut subjects = Vec::new();
        for sanction in [Sanction::Erasure, Sanction::Removal, Sanction::Hold] {
            let name = format!("{sanction:?}-{round}");
            let user = User::new(&self.mesh, EU, "demo", &name);
            let group = self.officer.group(&[&name]).await;
            user.send(&group, "evidence").await;
            subjects.push(Subject { name, user, group, sanction, outcome: RefCell::default() });
        }
        subjects
    }

    /// Returns the time that the server reports as backed up, or 0.
    async fn shipped_ms(&self) -> u64 {
        self.officer.get("/v1/backups").await["last_success_ms"].as_u64().unwrap_or(0)
    }

    /// Waits until the backup has everything up to now.
    async fn catch_up(&self) {
        let now_ms = unix_ms();
        eventually("the backup", || async { (self.shipped_ms().await > now_ms).then_some(()) })
            .await;
    }

    /// Runs the load, and abandons the requests that are in progress at its end.
    async fn load(&mut self, round: usize) -> u64 {
        let load_ms = self.rng.random_range(LOAD_MS);
        let mut moment = || Duration::from_millis(self.rng.random_range(0..load_ms));
        let delays = [moment(), moment(), moment(), moment()];
        let chores: [&[&str]; 4] = [
            &["admin", "purge", "--zone", "eu"],
            &["backup", "create", "--to", &self.destination],
            &["backup", "create", "--full", "--to", &self.destination],
            &["ready"],
        ];
        let chore = self.mesh.command(chores.choose(&mut self.rng).unwrap());
        let (officer, shipped_ms) = (&self.officer, Cell::new(0));
        let sanctions =
            self.subjects[round].iter().zip(delays).map(|(subject, delay)| async move {
                sleep(delay).await;
                subject.sanction(officer).await;
            });
        let chore = async {
            sleep(delays[3]).await;
            let output = tokio::process::Command::from(chore).kill_on_drop(true).output().await;
            assert!(output.as_ref().unwrap().status.success(), "{output:?}");
        };
        let watch = async {
            loop {
                let status = officer.get("/v1/backups").await;
                shipped_ms.set(status["last_success_ms"].as_u64().unwrap_or(0));
                sleep(Duration::from_millis(200)).await;
            }
        };
        let writers = join_all(self.writers.iter_mut().map(Writer::work));
        let all = Box::pin(async { tokio::join!(writers, join_all(sanctions), chore, watch) });
        _ = tokio::time::timeout(Duration::from_millis(load_ms), all).await;
        shipped_ms.get()
    }

    async fn lose_and_restore(&mut self, round: usize) {
        let ending = self.rng.random_range(0..8);
        // A time can be restored once a backup precedes it. The first round also needs its groups.
        if round == 0 || ending == 0 {
            self.catch_up().await;
        }
        let started_ms = unix_ms();
        let reported_ms = Box::pin(self.load(round)).await;
        let mut promise = Promise { shipped_ms: u64::MAX, at_ms: None };
        if ending < 2 {
            let second = self.rng.random_range(started_ms / 1_000 + 1..=unix_ms() / 1_000);
            promise.at_ms = (ending == 0).then_some(second * 1_000);
            self.mesh.stop();
        } else {
            promise.shipped_ms = reported_ms.max(unix_ms() - LOSS_MAX_MS);
            self.mesh.kill_9();
        }
        self.restore(promise.at_ms);
        self.officer = self.officer.in_region(&self.mesh, EU);
        for writer in &mut self.writers {
            writer.check(&self.mesh, promise).await;
        }
        for subject in self.subjects[..=round].iter().flatten() {
            subject.check(&self.mesh, &self.officer, promise).await;
            // One that was too recent may be lost.
            subject.outcome.borrow_mut().take_if(|(ms, _)| *ms >= promise.shipped_ms);
        }
        if promise.at_ms.is_some() {
            // Until then, the next restore would return to the abandoned changes.
            self.catch_up().await;
        }
    }

    fn restore(&mut self, at_ms: Option<u64>) {
        fs::remove_dir_all(self.mesh.dir()).unwrap();
        let witnesses = self.shelf.path().join("witness");
        if self.rng.random() {
            fs::remove_dir_all(&witnesses).unwrap();
        }
        let mut restore = self.mesh.command(&["backup", "restore", "--from", &self.destination]);
        restore.args(at_ms.iter().flat_map(|ms| ["--at".to_owned(), (ms / 1_000).to_string()]));
        hearth_stories::process::run_ok(restore.env("HEARTH_WITNESS_DIR", witnesses));
        self.mesh.start();
    }
}

/// Returns whether the seed passes. A thread of its own lets it block.
fn run_seed(seed: u64, bucket_port: Option<u16>) -> bool {
    let story = async move {
        let mut team = Box::pin(Team::new(seed, bucket_port)).await;
        for round in 0..ROUNDS {
            Box::pin(team.lose_and_restore(round)).await;
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let run = std::panic::AssertUnwindSafe(|| runtime.block_on(story));
    let has_passed = std::panic::catch_unwind(run).is_ok();
    println!("HEARTH_SEED={seed} has {}", if has_passed { "passed" } else { "FAILED" });
    has_passed
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: operator"]
async fn a_server_that_is_lost_under_load_returns_from_a_folder_or_a_bucket() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let (count, at_once) = (number("HEARTH_LOSS_SEEDS", 10), number("HEARTH_LOSS_AT_ONCE", 4));
    let Some(s3) = Server::seaweedfs().await else { return };
    s3.create_bucket("backups").await;
    let (first, port) = (hearth_stories::seed(), s3.port);
    let next = AtomicU64::new(first);
    let failures = || {
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let seeds = seeds.take_while(|seed| *seed < first + count);
        // Odd seeds use the bucket.
        seeds.filter(|seed| !run_seed(*seed, (seed % 2 == 1).then_some(port))).collect::<Vec<_>>()
    };
    let failed: Vec<u64> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..at_once).map(|_| scope.spawn(failures)).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}
