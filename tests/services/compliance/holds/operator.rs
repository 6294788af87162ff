//! A randomised operator. Each seed is a sequence of backups, restores, edits of the world, damaged
//! and replaced folders, cold history, holds, retention, erasures, purges, region kills, jumps of
//! the clock, long downtimes and full disks. After every step, the mesh is compared with a model of
//! what must exist and what must be gone.

mod losses;

use std::collections::BTreeSet;
use std::os::unix::fs::FileExt as _;

use hearth_stories::disk::SmallDisk;
use hearth_stories::erasure::{request, until_state};
use hearth_stories::files::{self, replace};
use hearth_stories::mesh::{assert_fails, small_world, with_cold_history};
use hearth_stories::user::text;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use tempfile::TempDir;

use super::*;
use crate::compliance::cold_history::{self, MESSAGES, fill};

const USERS: [&str; 3] = ["zq-ann", "zq-bob", "zq-cem"];
/// The regions whose data all exists elsewhere too.
const REPLACEABLE: [&str; 2] = ["us-east", "ap-south"];
/// The name of every group, which shows that a search of the files works.
const CONTROL: &str = "zq-control";
/// The text of the messages that fill a bucket.
const FILLER: &str = "filler";
const DISK_MIB: usize = 1_000;
const SIGN_OUT: &str = "/v1/users/me/sign-out";
const PASSWORD: &str = "a lantern by the window";
/// The lengths of downtimes and the errors of clocks.
const JUMPS_H: [i64; 5] = [1, 10, 64, 24 * 40, 24 * 365];

#[derive(Clone, Copy, Debug)]
enum Step {
    Backup,
    Restore,
    ChangeDurability,
    MoveTenant,
    RollBackFolder,
    DeleteFolder,
    FlipBit,
    Archive,
    Delete,
    Hold,
    Expire,
    Erase,
    Purge,
    KillRegion,
    JumpClock,
    Downtime,
    FillDisk,
}

/// A seed shuffles these steps.
const STEPS: [Step; 21] = [
    Step::Archive,
    Step::Delete,
    Step::Delete,
    Step::Backup,
    Step::Restore,
    Step::Restore,
    Step::ChangeDurability,
    Step::MoveTenant,
    Step::RollBackFolder,
    Step::DeleteFolder,
    Step::FlipBit,
    Step::Hold,
    Step::Hold,
    Step::Expire,
    Step::Erase,
    Step::Erase,
    Step::Purge,
    Step::KillRegion,
    Step::JumpClock,
    Step::Downtime,
    Step::FillDisk,
];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Message {
    conversation: String,
    sender: &'static str,
    body: String,
}

#[derive(Default)]
struct Model {
    /// The histories must have exactly these messages.
    visible: BTreeSet<Message>,
    /// The messages that were sent before the last backup.
    backed_up: BTreeSet<Message>,
    backup_id: String,
    /// Every message that was acknowledged, by its conversation, `seq` and `epoch`.
    issued: BTreeMap<String, Message>,
    /// The messages that each hold must keep, by its path.
    holds: BTreeMap<String, BTreeSet<Message>>,
    held_users: BTreeSet<&'static str>,
    /// The erasure of each erased user.
    erased: BTreeMap<&'static str, Value>,
    /// The groups whose messages expire after a second. They get no new ones.
    expiring: BTreeSet<String>,
    deleted: BTreeSet<Message>,
}

struct Operator {
    rng: SmallRng,
    mesh: Mesh,
    /// Holds the mesh's directory.
    disk: (SmallDisk, TempDir),
    /// Holds the backups, and early copies of the regions' folders.
    shelf: TempDir,
    /// Each user's group and direct conversation with the officer.
    conversations: BTreeMap<&'static str, [String; 2]>,
    model: Model,
    /// The sum of the downtimes, by which the correct time is ahead of this process.
    downtime_h: i64,
}

impl Operator {
    async fn new(seed: u64, disk: (SmallDisk, TempDir)) -> Self {
        let keys = "[[tenant]]\nretention_grace_s = 0\nsweep_s = 1\n";
        let world = with_cold_history(&small_world()).replacen("[[tenant]]\n", keys, 1);
        let world = world.replace("name = \"demo-eu\"\n", "name = \"demo-eu\"\naccounts = true\n");
        let dir = tempfile::tempdir_in(disk.1.path()).unwrap();
        fs::write(dir.path().join("world.toml"), world).unwrap();
        let mut operator = Self {
            rng: SmallRng::seed_from_u64(seed),
            mesh: Mesh::up_on(dir),
            disk,
            shelf: tempfile::tempdir().unwrap(),
            conversations: BTreeMap::new(),
            model: Model::default(),
            downtime_h: 0,
        };
        let admin = operator.account_admin();
        let code = &admin.request_ok("POST", "/v1/invitations", json!({})).await["code"];
        let account = json!({"code": code, "username": "dora", "password": PASSWORD});
        admin.request_ok("POST", "/v1/accounts", account).await;
        let officer = operator.officer();
        for user in USERS {
            let group = officer.create_group(json!({"name": CONTROL, "members": [user]})).await;
            operator.conversations.insert(user, [group, officer.direct(user).await]);
        }
        operator.send().await;
        let user = *USERS.choose(&mut operator.rng).unwrap();
        operator.archive(user).await;
        operator.mesh.stop();
        operator.copy_folders();
        operator.mesh.start();
        operator.back_up();
        operator
    }

    fn officer(&self) -> User {
        User::with_roles(&self.mesh, "demo", "olga", &["tenant_admin", "compliance"])
    }

    fn account_admin(&self) -> User {
        User::with_roles(&self.mesh, "demo-eu", "olga", &["tenant_admin"])
    }

    fn remaining_users(&self) -> Vec<&'static str> {
        USERS.into_iter().filter(|user| !self.model.erased.contains_key(user)).collect()
    }

    async fn send(&mut self) {
        for sender in self.remaining_users() {
            let (user, model) = (User::new(&self.mesh, EU, "demo", sender), &mut self.model);
            let ids = &self.conversations[sender];
            for id in ids.iter().filter(|id| !model.expiring.contains(*id)) {
                let body = format!("text-of-{sender}-{}.", model.issued.len());
                let ack = user.send_fields(id, json!({"body": body})).await;
                let position = format!("{id} {} {}", ack["seq"], ack["epoch"]);
                let message = Message { conversation: id.clone(), sender, body };
                assert_eq!(model.issued.insert(position, message.clone()), None, "reused: {ack}");
                model.visible.insert(message);
            }
        }
    }

    async fn perform(&mut self, step: Step) {
        let user = *self.remaining_users().choose(&mut self.rng).unwrap();
        let region = *REPLACEABLE.choose(&mut self.rng).unwrap();
        println!("{step:?} ({user}, {region})");
        match step {
            Step::Backup => self.back_up(),
            Step::Restore => self.restore(),
            Step::ChangeDurability => {
                self.edit_world("durability = \"multi-region\"", "durability = \"region\"");
                self.mesh.start();
            }
            Step::MoveTenant => {
                let original = self.edit_world("zone = \"eu\"", "zone = \"global\"");
                assert_fails(self.mesh.command(&["up"]), "`zone`").await;
                fs::write(self.mesh.dir().join("world.toml"), original).unwrap();
                self.mesh.start();
            }
            Step::RollBackFolder => {
                let old = self.shelf.path().join(region);
                self.damage(region, |folder| replace(&old, folder)).await;
            }
            Step::DeleteFolder => self.damage(region, |it| fs::remove_dir_all(it).unwrap()).await,
            Step::FlipBit => {
                let mut rng = SmallRng::from_rng(&mut self.rng);
                self.damage(region, |folder| flip_bit(folder, &mut rng)).await;
            }
            Step::Archive => self.archive(user).await,
            Step::Delete => {
                self.delete_oldest(user).await;
                self.back_up();
            }
            Step::Hold => self.hold(user).await,
            Step::Expire => {
                let group = &self.conversations[user][0];
                let policy = json!({"keep_s": null, "conversations": {group: 1}});
                self.officer().request_ok("PUT", "/v1/retention", policy).await;
                self.model.visible.retain(|message| message.conversation != *group);
                self.model.expiring.insert(group.clone());
            }
            Step::Erase => {
                let officer = self.officer();
                let erasure = request(&officer, json!({"user_id": user})).await;
                until_state(&officer, &erasure, "hidden").await;
                self.model.visible.retain(|message| message.sender != user);
                self.model.erased.insert(user, erasure);
            }
            Step::Purge => self.purge().await,
            Step::KillRegion => {
                self.mesh.run_ok(&["region", "kill", region]);
                self.send().await;
                self.mesh.run_ok(&["region", "restore", region]);
            }
            Step::JumpClock => {
                let sign = [1, 1, -1].choose(&mut self.rng).unwrap();
                let error_h = sign * JUMPS_H.choose(&mut self.rng).unwrap();
                Box::pin(self.change_clock(error_h, 0)).await;
            }
            Step::Downtime => {
                let downtime_h = *JUMPS_H.choose(&mut self.rng).unwrap();
                Box::pin(self.change_clock(0, downtime_h)).await;
            }
            Step::FillDisk => self.delete_on_full_disk(user).await,
        }
    }

    /// Uses the mesh with this error of its clock, and restarts it with the correct time after a
    /// downtime. Deletions must then resume, and revocations must hold.
    async fn change_clock(&mut self, error_h: i64, downtime_h: i64) {
        println!("the clock is off by {error_h} h, and the mesh is then down for {downtime_h} h");
        let mut revoked = vec![self.sign_in("tablet").await];
        let provider_token = self.guest();
        self.mesh.restart_with_clock(&format!("{:+}h", self.downtime_h + error_h));
        self.send().await;
        let probe = self.officer().group(&[]).await;
        self.officer().send(&probe, "probe").await;
        assert_eq!(self.guest().status("POST", SIGN_OUT, Value::Null).await, 204);
        revoked.push(self.sign_in("tablet").await);
        self.revoke("tablet").await;
        let early = self.sign_in("pc").await;
        self.back_up();
        self.downtime_h += downtime_h;
        self.mesh.restart_with_clock(&format!("{:+}h", self.downtime_h));

        self.assert_ended(&revoked).await;
        let logins = [early, self.sign_in("pc").await];
        self.revoke("pc").await;
        self.assert_ended(&logins).await;
        let guest = eventually("a provider's new token to work", || async {
            let guest = self.guest();
            (guest.status("GET", "/v1/inbox", Value::Null).await == 200).then_some(guest)
        })
        .await;
        until_revoked(&provider_token.in_region(&self.mesh, EU)).await;
        assert_eq!(guest.status("POST", SIGN_OUT, Value::Null).await, 204);
        until_revoked(&guest).await;
        self.assert_deletions_resume(&probe).await;
    }

    async fn assert_deletions_resume(&mut self, probe: &String) {
        let officer = self.officer();
        let expiring = self.model.expiring.iter().chain([probe]);
        let periods: BTreeMap<_, _> = expiring.map(|id| (id, 1)).collect();
        let policy = json!({"keep_s": null, "conversations": periods});
        officer.request_ok("PUT", "/v1/retention", policy).await;
        let is_empty = || async { bodies(&officer, probe).await.is_empty().then_some(()) };
        eventually("retention to resume", is_empty).await;
        let erasure = request(&officer, json!({"conversation_id": probe})).await;
        until_state(&officer, &erasure, "hidden").await;
        self.mesh.run_ok(&["backup", "create", "--full", "--to", &self.backups()]);
        self.mesh.run_ok(&["backup", "prune", "--from", &self.backups(), "--keep-days", "0"]);
        let kept = fs::read_dir(self.shelf.path().join("backups/global/backups")).unwrap();
        assert_eq!(kept.count(), 1);
        self.back_up();
    }

    /// Returns a user of an identity provider, with a new token.
    fn guest(&self) -> User {
        User::new(&self.mesh, EU, "demo", "guest")
    }

    fn user_of(&self, login: &Value) -> User {
        User::with_token(self.mesh.edge(EU), text(&login["token"]))
    }

    async fn sign_in(&self, device: &str) -> Value {
        let login = json!({
            "tenant": "demo-eu", "username": "dora", "password": PASSWORD, "device_id": device,
        });
        let login = self.account_admin().request_ok("POST", "/v1/login", login).await;
        self.user_of(&login).get("/v1/inbox").await;
        login
    }

    /// Ends the logins of a device, by its removal or by a sign-out.
    async fn revoke(&mut self, device: &str) {
        let (user, removal) =
            (self.user_of(&self.sign_in("desk").await), format!("/v1/devices/{device}"));
        let revocations = [("POST", SIGN_OUT), ("DELETE", removal.as_str())];
        let (method, path) = *revocations.choose(&mut self.rng).unwrap();
        assert_eq!(user.status(method, path, Value::Null).await, 204);
    }

    async fn assert_ended(&self, logins: &[Value]) {
        for login in logins {
            until_revoked(&self.user_of(login)).await;
            let refresh = json!({"refresh_token": login["refresh_token"]});
            assert_eq!(
                self.account_admin().status("POST", "/v1/login/refresh", refresh).await,
                401
            );
        }
    }

    /// Moves the messages in one of the user's conversations to cold history.
    async fn archive(&mut self, user: &str) {
        let mut ids = self.conversations[user].to_vec();
        ids.retain(|id| !self.model.expiring.contains(id));
        let Some(id) = ids.choose(&mut self.rng) else { return };
        fill(&self.officer(), id, &vec![FILLER; MESSAGES]).await;
        self.purge().await;
        assert!(!files::list(&cold_history::folder(&self.mesh, EU).join("z1").join(id)).is_empty());
    }

    async fn delete_oldest(&mut self, sender: &'static str) {
        let user = User::new(&self.mesh, EU, "demo", sender);
        for id in self.conversations[sender].clone() {
            if let Some((seq, body)) = messages(&user, &id).await.pop_first() {
                user.unsend(&id, seq).await;
                let message = Message { conversation: id, sender, body };
                assert!(self.model.visible.remove(&message));
                self.model.deleted.insert(message);
            }
        }
    }

    async fn delete_on_full_disk(&mut self, user: &'static str) {
        // The store's reserve is a twentieth of the disk.
        self.disk.0.fill(DISK_MIB / 25);
        let status = || self.mesh.run_ok(&["region", "status", "--json"]);
        let is_full = || async { status().contains(r#""state":"full""#).then_some(()) };
        eventually("a full disk", is_full).await;
        self.delete_oldest(user).await;
        fs::remove_file(self.disk.0.filler_file()).unwrap();
        self.back_up();
    }

    fn backups(&self) -> String {
        format!("file://{}/backups", self.shelf.path().display())
    }

    fn back_up(&mut self) {
        let output = self.mesh.run_ok(&["backup", "create", "--json", "--to", &self.backups()]);
        assert!(!output.contains("prune_error"), "{output}");
        let first: Value = output.lines().next().unwrap().parse().unwrap();
        self.model.backup_id = first["backup_id"].as_str().unwrap().to_owned();
        self.model.backed_up = self.model.issued.values().cloned().collect();
    }

    /// Loses every region, restores the last backup although the later log has reached its
    /// destination, and takes that over.
    fn restore(&mut self) {
        self.mesh.kill_9();
        let (url, id) = (self.backups(), &self.model.backup_id);
        self.mesh.run_ok(&["backup", "create", "--to", &url]);
        fs::remove_dir_all(self.mesh.dir()).unwrap();
        self.mesh.run_ok(&["backup", "restore", "--from", &url, "--backup", id]);
        self.copy_folders();
        self.mesh.start();
        let Model { visible, backed_up, .. } = &mut self.model;
        visible.retain(|message| backed_up.contains(message));
        self.back_up();
    }

    fn copy_folders(&self) {
        for region in REPLACEABLE {
            replace(&self.mesh.dir().join(region), &self.shelf.path().join(region));
        }
    }

    /// Kills the mesh and edits its world. Returns the original text.
    fn edit_world(&mut self, from: &str, to: &str) -> String {
        self.mesh.kill_9();
        let file = self.mesh.dir().join("world.toml");
        let original = fs::read_to_string(&file).unwrap();
        assert!(original.contains(from));
        fs::write(file, original.replacen(from, to, 1)).unwrap();
        original
    }

    async fn damage(&mut self, region: &str, damage: impl FnOnce(&Path)) {
        // This also replaces the copies of holds that were lost with an earlier folder.
        self.purge().await;
        self.mesh.stop();
        damage(&self.mesh.dir().join(region));
        self.mesh.start();
    }

    async fn hold(&mut self, user: &'static str) {
        let officer = self.officer();
        let hold =
            officer.start_job("legal_hold", json!({"name": "case", "user_ids": [user]})).await;
        officer.until_job(&hold, "active").await;
        let evidence = self.model.visible.iter().filter(|message| message.sender == user);
        self.model.holds.insert(hold, evidence.cloned().collect());
        self.model.held_users.insert(user);
    }

    async fn purge(&mut self) {
        self.mesh.purge("global");
        // The purge has emptied the logs, which no running backup has shipped.
        self.back_up();
        let unheld =
            self.model.deleted.iter().filter(|it| !self.model.held_users.contains(it.sender));
        let deleted: Vec<&str> = unheld.map(|it| it.body.as_str()).collect();
        markers::assert_absent(self.mesh.dir(), &deleted, CONTROL);
        for (user, erasure) in &self.model.erased {
            until_state(&self.officer(), erasure, "purged").await;
            if !self.model.held_users.contains(user) {
                markers::assert_absent(self.mesh.dir(), &[user], CONTROL);
            }
        }
    }

    async fn check(&self) {
        let (officer, model) = (self.officer(), &self.model);
        for (user, ids) in &self.conversations {
            if model.erased.contains_key(user) {
                let erased = User::new(&self.mesh, EU, "demo", user);
                assert_eq!(erased.code("GET", "/v1/inbox", Value::Null).await, "erased");
                let group = officer.get(&format!("/v1/groups/{}", ids[0])).await;
                assert_eq!(group["member_count"], 1, "{group}");
            }
            for id in ids {
                officer.until_joined(id).await;
                if model.expiring.contains(id) {
                    let is_empty = || async { bodies(&officer, id).await.is_empty().then_some(()) };
                    eventually("the messages to expire", is_empty).await;
                }
                let expected = model.visible.iter().filter(|it| it.conversation == *id);
                let expected: BTreeSet<_> = expected.map(|it| it.body.clone()).collect();
                assert_eq!(bodies(&officer, id).await, expected);
            }
        }
    }

    async fn check_holds(&self) {
        let officer = self.officer();
        for (hold, evidence) in &self.model.holds {
            let copy = copy_of(&officer, hold).await;
            for Message { conversation, body, .. } in evidence {
                assert!(copy.texts(conversation).contains(body), "{hold} lacks {body}");
            }
        }
    }
}

async fn until_revoked(user: &User) {
    eventually("a token to be rejected", || async {
        [401, 403].contains(&user.status("GET", "/v1/inbox", Value::Null).await).then_some(())
    })
    .await;
}

async fn bodies(reader: &User, conversation: &str) -> BTreeSet<String> {
    messages(reader, conversation).await.into_values().collect()
}

/// Reads a whole history, which must have no gap. Returns the texts that the model tracks, by seq.
async fn messages(reader: &User, conversation: &str) -> BTreeMap<u64, String> {
    let (mut found, mut after) = (BTreeMap::new(), 0);
    loop {
        let path = format!("/v1/conversations/{conversation}/messages?after={after}&limit=200");
        let page = reader.get(&path).await;
        after = after.max(page["first_seq"].as_u64().unwrap_or(1) - 1);
        for message in page["messages"].as_array().unwrap() {
            after += 1;
            assert_eq!(message["seq"], after);
            if message["body"].as_str().is_some_and(|body| !["", FILLER].contains(&body)) {
                found.insert(after, text(&message["body"]));
            }
        }
        if page["has_more"] == false {
            return found;
        }
    }
}

/// Damages a file of the region's database that holds rows.
fn flip_bit(folder: &Path, rng: &mut SmallRng) {
    let mut files = markers::find(folder, &[CONTROL]).remove(CONTROL).unwrap();
    files.retain(|file| !file.starts_with(folder.join("services")));
    files.sort();
    let file = files.choose(rng).unwrap();
    let bytes = markers::read_used(file).unwrap();
    let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
    let at = *used.choose(rng).unwrap();
    println!("flipping byte {at} of {}", file.display());
    let file = fs::OpenOptions::new().write(true).open(file).unwrap();
    file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: operator"]
async fn random_operations_keep_what_must_exist_and_remove_what_must_be_gone() {
    let count = std::env::var("HEARTH_OPERATOR_SEEDS").map_or(5, |it| it.parse().unwrap());
    for seed in (hearth_stories::seed()..).take(count) {
        println!("HEARTH_SEED={seed}");
        let Some(disk) = SmallDisk::mount(DISK_MIB) else { return };
        let (mut operator, mut steps) = (Box::pin(Operator::new(seed, disk)).await, STEPS);
        steps.shuffle(&mut operator.rng);
        for step in steps {
            Box::pin(operator.perform(step)).await;
            operator.check().await;
            operator.send().await;
        }
        operator.check_holds().await;
        operator.purge().await;
    }
}
